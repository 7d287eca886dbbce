//! Lets the suite use a client library of any language.
//!
//! Each library has a small program with one client, which it configures from the `HOLDFAST_`
//! variables. The program reads lines `TAG COMMAND` and carries them out concurrently. It answers
//! `TAG ok RESULT`, or `TAG error OUTCOME CODE REASON MESSAGE`, where the outcome is `refused` or
//! `unknown`. [`Native`] does the same with the Rust client, and so defines the commands.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_client::{
    CallOptions, Client, ClientConfig, ClientError, Gather, Near, Outcome, TlsOptions, v1,
};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::toolkit::Recipe;

/// The collection of all items.
pub(super) const COLLECTION: &str = "things";

/// A driver has hung if it is silent for this long, which is more than any timeout of the suite.
const SILENCE_MAX: Duration = Duration::from_secs(150);

/// `RESULT`, or `OUTCOME CODE REASON MESSAGE`.
pub(super) type Answer = Result<String, String>;

/// The settings of a client.
#[derive(Clone)]
pub(super) struct Settings {
    pub(super) endpoints: Vec<String>,
    pub(super) realm: String,
    pub(super) timeout: Duration,
    pub(super) ca: String,
    /// The path of the certificate and its key, without `.pem` and `.key`.
    pub(super) identity: String,
    pub(super) server_name: Option<&'static str>,
    /// Empty: none.
    pub(super) zone: String,
    pub(super) spreads_reads: bool,
}

impl Settings {
    pub(super) fn config(&self) -> ClientConfig {
        let read = |end: &str| fs::read_to_string(format!("{}.{end}", self.identity)).unwrap();
        ClientConfig {
            endpoints: self.endpoints.clone(),
            admin_endpoints: Vec::new(),
            deadline: self.timeout,
            attempts_max: u32::MAX,
            tls: Some(TlsOptions {
                ca_pem: fs::read_to_string(&self.ca).unwrap(),
                identity_pem: Some((read("pem"), read("key"))),
                server_name: self.server_name.map(str::to_owned),
            }),
            ..ClientConfig::default()
        }
    }
}

/// A client library, and its driver program. The Rust client has none.
pub(super) struct Library {
    pub(super) name: &'static str,
    pub(super) program: Option<Recipe>,
}

/// A running client.
pub(super) enum Driver {
    Native(Arc<Native>),
    /// The process, and who waits for the answers with each tag.
    Program(Mutex<Child>, Arc<Mutex<Vec<UnboundedSender<Answer>>>>),
}

impl Driver {
    pub(super) fn start(library: &Library, settings: &Settings) -> Self {
        let Some(program) = &library.program else {
            return Self::Native(Arc::new(Native::new(settings)));
        };
        let mut child = (program.command())
            .env("HOLDFAST_ENDPOINTS", settings.endpoints.join(","))
            .env("HOLDFAST_REALM", &settings.realm)
            .env("HOLDFAST_ZONE", &settings.zone)
            .env("HOLDFAST_SPREAD_READS", settings.spreads_reads.to_string())
            .env("HOLDFAST_TIMEOUT", format!("{}s", settings.timeout.as_secs()))
            .env("HOLDFAST_TLS_CA", &settings.ca)
            .env("HOLDFAST_TLS_CERT", format!("{}.pem", settings.identity))
            .env("HOLDFAST_TLS_KEY", format!("{}.key", settings.identity))
            .envs(
                settings
                    .server_name
                    .map(|name| ("HOLDFAST_TLS_SERVER_NAME", name)),
            )
            // gRPC in Python would log each failed handshake.
            .env("GRPC_VERBOSITY", "ERROR")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let waiting = Arc::new(Mutex::new(Vec::<UnboundedSender<Answer>>::new()));
        let (output, all) = (BufReader::new(child.stdout.take().unwrap()), waiting.clone());
        std::thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                let (tag, rest) = line.split_once(' ').unwrap();
                let answer = match rest.strip_prefix("ok") {
                    Some(result) => Ok(result.trim().to_owned()),
                    None => Err(rest.trim_start_matches("error ").to_owned()),
                };
                let _ = all.lock().unwrap()[tag.parse::<usize>().unwrap()].send(answer);
            }
            all.lock().unwrap().clear();
        });
        Self::Program(Mutex::new(child), waiting)
    }

    /// Sends a command. Only `watch` has more than one answer.
    pub(super) fn send(&self, command: &str) -> Answers {
        let (sender, answers) = unbounded_channel();
        match self {
            Self::Native(native) => {
                let (native, command) = (native.clone(), command.to_owned());
                tokio::spawn(async move {
                    let answer = native.carry_out(&command, &sender).await;
                    let _ = sender.send(answer.map_err(|error| text_of(&error)));
                });
            }
            Self::Program(child, waiting) => {
                let tag = {
                    let mut waiting = waiting.lock().unwrap();
                    waiting.push(sender);
                    waiting.len() - 1
                };
                let input = &mut child.lock().unwrap().stdin;
                let line = format!("{tag} {command}\n");
                input.as_mut().unwrap().write_all(line.as_bytes()).unwrap();
            }
        }
        Answers(answers)
    }

    pub(super) async fn ask(&self, command: &str) -> Answer {
        self.send(command).next().await
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        if let Self::Program(child, _) = self
            && let Ok(child) = child.get_mut()
        {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// The answers to one command.
pub(super) struct Answers(UnboundedReceiver<Answer>);

impl Answers {
    pub(super) async fn next(&mut self) -> Answer {
        let answer = tokio::time::timeout(SILENCE_MAX, self.0.recv()).await;
        answer
            .expect("the driver does not answer")
            .expect("the driver has ended")
    }
}

fn text_of(error: &ClientError) -> String {
    let outcome = match error.outcome {
        Outcome::NotApplied => "refused",
        Outcome::Unknown => "unknown",
    };
    let mut code = String::new();
    for letter in format!("{:?}", error.code).chars() {
        code.extend((letter.is_uppercase() && !code.is_empty()).then_some('_'));
        code.push(letter.to_ascii_uppercase());
    }
    let reason = if error.reason.is_empty() {
        "-"
    } else {
        &error.reason
    };
    let id = error.request_id.as_deref().unwrap_or_default();
    format!("{outcome} {code} {reason} {error} {id}")
}

/// The attribute that `bump` counts up.
pub(super) fn count(account: &v1::Account) -> i64 {
    match account
        .attributes
        .get("count")
        .and_then(|count| count.value.as_ref())
    {
        Some(v1::attribute::Value::Int64Value(count)) => *count,
        _ => 0,
    }
}

/// The driver of the Rust client.
pub(super) struct Native {
    pub(super) client: Client,
    gather: Gather,
    realm: String,
}

impl Native {
    pub(super) fn new(settings: &Settings) -> Self {
        let near = Near {
            zone: settings.zone.clone(),
            ..Near::default()
        };
        let mut client = Client::connect_near(settings.config(), near).unwrap();
        if settings.spreads_reads {
            client = client.spreading_reads();
        }
        let realm = format!("realms/{}", settings.realm);
        let gather = client.gather(&realm, CallOptions::default());
        Self {
            client,
            gather,
            realm,
        }
    }

    async fn carry_out(&self, command: &str, more: &UnboundedSender<Answer>) -> Result<String, ClientError> {
        let found = match command.split(' ').collect::<Vec<_>>()[..] {
            ["create", id, email] => {
                let request = v1::CreateAccountRequest {
                    parent: self.realm.clone(),
                    ..holdfast_tests::api::create(id, email, "")
                };
                let created = self.gather.create_account(request).await?;
                created.account.map(|account| account.account_id)
            }
            ["get", id] => (self.gather.get_account(id).await?).map(|account| count(&account).to_string()),
            ["lookup", email] => {
                let request = v1::LookupAccountRequest {
                    parent: self.realm.clone(),
                    ..holdfast_tests::api::lookup(email)
                };
                match self.client.lookup_account(request, &CallOptions::default()).await {
                    Err(error) if error.reason == "IDENTIFIER_NOT_FOUND" => None,
                    found => found?.account.map(|account| account.account_id),
                }
            }
            ["bump", id] => Some(self.bump(id).await?.to_string()),
            ["add", id, key] => Some(self.add(id, key, "").await?.to_string()),
            ["put", id, key, text] => {
                let write = v1::ItemWrite {
                    collection: COLLECTION.to_owned(),
                    key: key.to_owned(),
                    change: Some(v1::item_write::Change::Json(format!("\"{text}\""))),
                    ..Default::default()
                };
                let request = v1::TransactRequest {
                    name: format!("{}/accounts/{id}", self.realm),
                    writes: vec![write],
                    ..Default::default()
                };
                self.gather.transact(request).await?;
                Some("stored".to_owned())
            }
            ["item", id, key] => self.item(id, key).await?,
            ["list"] => Some(self.list().await?.into_keys().collect::<Vec<_>>().join(",")),
            ["watch"] => self.watch(more).await.map(|()| None)?,
            _ => panic!("unknown command: {command}"),
        };
        Ok(found.unwrap_or_else(|| "none".to_owned()))
    }

    /// Adds 1 to the account's count, with an update that repeats after an etag conflict.
    async fn bump(&self, id: &str) -> Result<i64, ClientError> {
        loop {
            let account = self.gather.get_account(id).await?.unwrap();
            let value = Some(v1::attribute::Value::Int64Value(count(&account) + 1));
            let attribute = v1::Attribute {
                value,
                ..Default::default()
            };
            let request = v1::UpdateAccountRequest {
                account: Some(v1::Account {
                    name: account.name.clone(),
                    ..Default::default()
                }),
                set_attributes: [("count".to_owned(), attribute)].into(),
                etag: account.etag,
                ..Default::default()
            };
            match self.gather.update_account(request).await {
                Err(error) if error.reason == "ETAG_MISMATCH" => {}
                updated => return Ok(count(&updated?.account.unwrap())),
            }
        }
    }

    /// Adds 1 to a counter, and returns its value.
    pub(super) async fn add(&self, id: &str, key: &str, request_id: &str) -> Result<i64, ClientError> {
        let request = v1::IncrementItemRequest {
            name: format!(
                "{}/accounts/{id}/collections/{COLLECTION}/items/{key}",
                self.realm
            ),
            delta: 1,
            request_id: request_id.to_owned(),
            ..Default::default()
        };
        Ok(self
            .client
            .increment_item(request, &CallOptions::default())
            .await?
            .value)
    }

    /// The JSON text of an item, without the quotes of a string.
    pub(super) async fn item(&self, id: &str, key: &str) -> Result<Option<String>, ClientError> {
        let item = self.gather.get_item(id, COLLECTION, key).await?;
        Ok(item.and_then(|item| match item.value? {
            v1::item::Value::Json(text) => Some(text.trim_matches('"').to_owned()),
            v1::item::Value::Data(_) => None,
        }))
    }

    /// All accounts by their ids, from pages of seven.
    pub(super) async fn list(&self) -> Result<BTreeMap<String, v1::Account>, ClientError> {
        let mut request = v1::ListAccountsRequest {
            parent: self.realm.clone(),
            page_size: 7,
            ..Default::default()
        };
        let mut all = BTreeMap::new();
        loop {
            let page = self
                .client
                .list_accounts(request.clone(), &CallOptions::default())
                .await?;
            all.extend(page.accounts.into_iter().map(|one| (one.account_id.clone(), one)));
            if page.next_page_token.is_empty() {
                return Ok(all);
            }
            request.page_token = page.next_page_token;
        }
    }

    /// Answers `ID:REVISION,ID:REVISION` for each message from now on, even for an empty one.
    async fn watch(&self, answers: &UnboundedSender<Answer>) -> Result<(), ClientError> {
        let request = v1::WatchAccountsRequest {
            parent: self.realm.clone(),
            ..Default::default()
        };
        let mut watch = self
            .client
            .watch_accounts(request, &CallOptions::default())
            .await?;
        while !answers.is_closed() {
            let changes = watch.next().await?.changes.into_iter();
            let changes =
                changes.map(|one| format!("{}:{}", one.name.split('/').nth(3).unwrap(), one.revision));
            let _ = answers.send(Ok(changes.collect::<Vec<_>>().join(",")));
        }
        Ok(())
    }
}
