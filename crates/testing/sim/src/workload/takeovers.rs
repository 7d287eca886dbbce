//! Stories in which an intruder has a password, a refresh token or a whole account.
//!
//! Each story has its own accounts and one client, which repeats a request until it has a definite
//! answer. So each answer is judged at once, by the judge named "intruder":
//!
//! - One factor gives no session, a pending login gives only one, and wrong codes lock the account.
//! - The reuse of a rotated token ends its session, however often the thief rotates.
//! - After SecureAccount nothing of the intruder works, not after an undone merge or a restore.
//!
//! Ordinary runs tell the stories during faults, in a realm with the default rules. A long life
//! tells them before each checkpoint, and lets the intruder try again after each restore.

mod reuse;
mod second_factor;
mod secure;

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use holdfast_client::{CallOptions, Client, ClientError, v1};
use tokio::time::{Instant, sleep};

pub(crate) use self::reuse::StolenToken;
pub(crate) use self::secure::Victim;
use super::Recorder;
use super::convert::duration;
use super::dice::Dice;
use super::request::request_id;
use super::retries::DeferredRetry;
use super::sessions::{COLLECTION, collection_rules};
use crate::cluster::Cluster;
use crate::config::Configuration;
use crate::history::LOGIN_ACCOUNT_PREFIX;

/// The id of this module's random number stream, which keeps its choices independent of other
/// modules.
const RNG_STREAM: u64 = 900;
const OWN_REALM: &str = "realms/guarded";
pub(crate) const TOKEN_COLLECTION: &str = "api_tokens";
/// Longer than any clock jump.
const LOCKOUT_MS: u64 = 100 * 86_400_000;
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The answers that the stories judge. After any other, the request is repeated.
const REFUSALS: [&str; 14] = [
    "ACCOUNT_NOT_FOUND",
    "IDENTIFIER_NOT_FOUND",
    "ITEM_NOT_FOUND",
    "MERGE_CONFLICT",
    "MERGE_FORBIDDEN",
    "PENDING_LOGIN_NOT_FOUND",
    "REALM_EXISTS",
    "SECOND_FACTOR_REQUIRED",
    "SESSION_STAMP_OUTDATED",
    "SESSION_TOKEN_REUSED",
    "STATE_FORBIDS",
    "VERIFICATION_CODE_EXPIRED",
    "VERIFICATION_CODE_NOT_FOUND",
    "VERIFICATION_CODE_USED",
];

/// Why a story ends early.
pub(crate) enum Stop {
    /// The time is over, or a jump of the clocks has ended something that the story needs.
    Undecided(String),
    Violation(String),
}

pub(crate) type Story<T = ()> = Result<T, Stop>;

/// Sends a request with these fields until it has a definite answer, which may be a refusal.
macro_rules! ask {
    ($teller:expr, $method:ident, $request:ident { $($field:ident: $value:expr),* $(,)? }) => {{
        #[allow(clippy::needless_update, reason = "only some callers name all fields")]
        let request = v1::$request { $($field: $value,)* ..Default::default() };
        loop {
            let answer = Box::pin($teller.client.$method(request.clone(), &$teller.options)).await;
            if let Some(answer) = $teller.definite(stringify!($method), answer).await? {
                break answer;
            }
        }
    }};
}
use ask;

/// Like [`ask!`], for a change that must succeed. All attempts have one request id.
macro_rules! must {
    ($teller:expr, $method:ident, $request:ident { $($field:ident: $value:expr),* $(,)? }) => {
        $crate::workload::takeovers::ask!($teller, $method, $request {
            $($field: $value,)*
            request_id: $teller.request_id()
        })
        .map_err(|reason| $crate::workload::takeovers::refused(stringify!($method), &reason))?
    };
}
use must;

fn refused(method: &str, reason: &str) -> Stop {
    let what = format!("{method} was refused with {reason}");
    match reason {
        "PENDING_LOGIN_NOT_FOUND" => Stop::Undecided(what),
        _ => Stop::Violation(what),
    }
}

fn forbid(has_happened: bool, id: &str, what: &str) -> Story {
    match has_happened {
        true => Err(Stop::Violation(format!("{id}: {what}"))),
        false => Ok(()),
    }
}

pub(crate) fn token_rules() -> v1::Collection {
    v1::Collection {
        unique_keys: Some(true),
        tokens: Some(true),
        ..Default::default()
    }
}

/// Tells the stories side by side until the given time. Leaves no requests to retry.
pub(super) fn run(
    configuration: &Configuration,
    cluster: &Arc<Cluster>,
    recorder: &Recorder,
    until: Instant,
) -> impl Future<Output = Vec<DeferredRetry>> + use<> {
    let (cluster, recorder) = (Arc::clone(cluster), recorder.clone());
    let (seed, deadline) = (
        configuration.seed,
        Duration::from_millis(configuration.workload.deadline_ms),
    );
    async move {
        let teller = |number| Teller {
            client: cluster.operators_client(),
            options: CallOptions::deadline(deadline),
            realm: OWN_REALM,
            dice: Dice::new(seed, RNG_STREAM + number),
            until,
        };
        // This needs the rule `tokens`, so no story begins before an upgrade is final.
        if Box::pin(teller(0).create_realm()).await.is_ok() {
            let recorder = &recorder;
            join_all((1..=3).map(|kind| teller(kind).tell_again_and_again(kind, recorder))).await;
        }
        Vec::new()
    }
}

/// The client of one story at a time.
pub(crate) struct Teller {
    pub(crate) client: Client,
    pub(crate) options: CallOptions,
    pub(crate) realm: &'static str,
    pub(crate) dice: Dice,
    pub(crate) until: Instant,
}

impl Teller {
    async fn create_realm(&self) -> Story {
        let config = v1::RealmConfig {
            collections: [
                (COLLECTION.into(), collection_rules()),
                (TOKEN_COLLECTION.into(), token_rules()),
            ]
            .into(),
            login_lockout: Some(duration(LOCKOUT_MS)),
            ..Default::default()
        };
        let realm = v1::Realm {
            name: self.realm.into(),
            config: Some(config),
            ..Default::default()
        };
        let paths = ["config.collections", "config.login_lockout"]
            .map(Into::into)
            .into();
        let mask = prost_types::FieldMask { paths };
        let _ = ask!(
            self,
            create_realm,
            CreateRealmRequest {
                realm: Some(realm),
                update_mask: Some(mask)
            }
        );
        Ok(())
    }

    async fn tell_again_and_again(mut self, kind: u64, recorder: &Recorder) {
        while Instant::now() < self.until {
            let told = match kind {
                1 => Box::pin(self.attack_second_factor()).await,
                2 => Box::pin(self.steal_and_reuse_token()).await,
                _ => Box::pin(self.take_over_and_secure()).await.map(drop),
            };
            match told {
                Err(Stop::Violation(what)) => return recorder.record_violation(format!("intruder: {what}")),
                Err(Stop::Undecided(why)) => crate::trace::event("story-undecided", &why),
                Ok(()) => crate::trace::event("story-told", &format!("kind={kind}")),
            }
            sleep(Duration::from_millis(self.dice.between(500, 2_000))).await;
        }
    }

    /// The response or the reason of a refusal. `None`, after a pause, if the answer is neither.
    async fn definite<T>(
        &self,
        method: &str,
        answer: Result<T, ClientError>,
    ) -> Story<Option<Result<T, String>>> {
        match answer {
            Ok(response) => Ok(Some(Ok(response))),
            Err(error) if REFUSALS.contains(&error.reason.as_str()) => Ok(Some(Err(error.reason.clone()))),
            Err(error) if Instant::now() >= self.until => Err(Stop::Undecided(format!("{method}: {error}"))),
            Err(_) => {
                sleep(RETRY_PAUSE).await;
                Ok(None)
            }
        }
    }

    /// Creates an account with a verified address and a password. Returns its id.
    async fn sign_up(&mut self, attributes: &[&str]) -> Story<String> {
        let id = format!("{LOGIN_ACCOUNT_PREFIX}{:x}", self.dice.below(1 << 60));
        let attribute = v1::Attribute {
            value: Some(v1::attribute::Value::StringValue(id.clone())),
            ..Default::default()
        };
        let account = v1::Account {
            identifiers: vec![verified_email(&owners_email(&id))],
            attributes: attributes
                .iter()
                .map(|name| ((*name).to_owned(), attribute.clone()))
                .collect(),
            ..Default::default()
        };
        must!(
            self,
            create_account,
            CreateAccountRequest {
                parent: self.realm.into(),
                account_id: id.clone(),
                account: Some(account)
            }
        );
        let hash = format!(
            "$argon2id$v=19$m=19456,t=2,p=1$c2FsdA{:010x}$c3RhbmQtaW4gZm9yIGEgaGFzaA",
            self.dice.below(1 << 40)
        );
        self.add_credential(
            &id,
            v1::credential::Value::PasswordHash(v1::PasswordHash { hash }),
        )
        .await?;
        Ok(id)
    }

    async fn add_credential(&mut self, id: &str, value: v1::credential::Value) -> Story<v1::Credential> {
        let credential = v1::Credential {
            value: Some(value),
            ..Default::default()
        };
        let added = must!(
            self,
            add_credential,
            AddCredentialRequest {
                name: self.name(id),
                credential: Some(credential)
            }
        );
        Ok(added.credential.unwrap_or_default())
    }

    async fn session_stamp(&self, id: &str) -> Story<String> {
        let record = ask!(
            self,
            get_login_record,
            GetLoginRecordRequest { name: self.name(id) }
        );
        Ok(record
            .map_err(|reason| refused("get_login_record", &reason))?
            .session_stamp)
    }

    async fn begin_login(&self, id: &str) -> Story<String> {
        let stamp = self.session_stamp(id).await?;
        let begun = ask!(
            self,
            begin_login,
            BeginLoginRequest {
                name: self.name(id),
                method: "password".into(),
                session_stamp: stamp
            }
        );
        Ok(begun
            .map_err(|reason| refused("begin_login", &reason))?
            .pending_login)
    }

    /// Stores a session or a token. Returns its key, or the reason of the refusal.
    async fn put(&mut self, id: &str, collection: &str) -> Story<Result<String, String>> {
        let stamp = match collection {
            COLLECTION => self.session_stamp(id).await?,
            _ => String::new(),
        };
        let key = self.request_id();
        let put = ask!(
            self,
            put_item,
            PutItemRequest {
                name: format!("{}/collections/{collection}/items/{key}", self.name(id)),
                value: Some(v1::put_item_request::Value::Json("1".into())),
                session_stamp: stamp,
                request_id: self.request_id(),
            }
        );
        Ok(put.map(|_| key))
    }

    async fn finds(&self, collection: &str, key: &str) -> Story<bool> {
        let found = ask!(
            self,
            lookup_item,
            LookupItemRequest {
                parent: self.realm.into(),
                collection: collection.into(),
                key: key.into(),
                include_inactive: true,
            }
        );
        Ok(found.is_ok())
    }

    fn name(&self, id: &str) -> String {
        format!("{}/accounts/{id}", self.realm)
    }

    fn request_id(&mut self) -> String {
        request_id(&mut self.dice, 0).to_string()
    }
}

fn owners_email(id: &str) -> String {
    format!("{id}@example.org")
}

/// An address that its owner has verified, so that no code for it is a first proof.
pub(super) fn verified_email(address: &str) -> v1::Identifier {
    v1::Identifier {
        kind: v1::IdentifierKind::Email.into(),
        value: address.into(),
        verification: Some(v1::Verification {
            state: v1::VerificationState::Verified.into(),
            method: "email_link".into(),
            verify_time: None,
        }),
        ..Default::default()
    }
}
