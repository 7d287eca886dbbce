//! `holdfast consent …`

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::{Args, Subcommand};
use holdfast_client::v1;
use holdfast_formats::json::{account_id, time_text};
use serde_json::{Value, json};

use crate::terminal::args::{ChangeArgs, Freshness, Global, consistency_token_text, not_empty};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output;

/// Record and list consent, and read the keys of purposes.
#[derive(Debug, Subcommand)]
pub(crate) enum Consent {
    /// Record that a person consents to a purpose. The account gets a key for it.
    #[command(mut_arg("text_version", |option| option.required(true)))]
    Grant(Decision),
    /// Record that a person withdraws consent, and destroy their keys for the purpose
    /// (crypto-shredding).
    ///
    /// Data that services have encrypted with these keys can never be read again, even after a new
    /// grant.
    Withdraw(Decision),
    List(List),
    Key(Key),
}

#[derive(Debug, Args)]
pub(crate) struct Decision {
    /// ID of the account.
    account: String,
    /// The purpose, as `holdfast purpose list` shows it.
    purpose: String,
    /// Version of the text that the person was shown.
    #[arg(long, value_name = "VERSION", value_parser = not_empty)]
    text_version: Option<String>,
    /// Where the person decided, such as "sign-up form".
    #[arg(long, value_name = "TEXT")]
    source: Option<String>,
    #[command(flatten)]
    change: ChangeArgs,
}

/// List the consent decisions of an account, oldest first.
#[derive(Debug, Args)]
pub(crate) struct List {
    /// ID of the account.
    account: String,
    #[command(flatten)]
    freshness: Freshness,
}

/// Print the keys of accounts for a purpose, in Base64. They are secret: do not store them.
///
/// Exits with code 3 if no account has a key, and with 7 if only some have one.
#[derive(Debug, Args)]
pub(crate) struct Key {
    /// IDs of up to 100 accounts.
    #[arg(required = true, value_name = "ACCOUNT")]
    accounts: Vec<String>,
    /// The purpose.
    purpose: String,
}

/// Runs the command.
pub(crate) async fn run(command: &Consent, global: &Global) -> Result<(), Failure> {
    match command {
        Consent::Grant(decision) => decision.record(v1::ConsentDecision::Granted, global).await,
        Consent::Withdraw(decision) => decision.record(v1::ConsentDecision::Withdrawn, global).await,
        Consent::List(list) => list.run(global).await,
        Consent::Key(key) => key.run(global).await,
    }
}

impl Decision {
    async fn record(&self, decision: v1::ConsentDecision, global: &Global) -> Result<(), Failure> {
        let request = v1::RecordConsentRequest {
            name: global.account_name(&self.account),
            purpose: self.purpose.clone(),
            decision: decision.into(),
            text_version: self.text_version.clone().unwrap_or_default(),
            source: self.source.clone().unwrap_or_default(),
            request_id: self.change.request_id(),
            context: self.change.why.request_context(),
        };
        let response = global
            .client()?
            .record_consent(request, &global.call_options())
            .await?;
        let document = json!({
            "purpose": self.purpose,
            "decision": decision_name(decision),
            "revision": response.revision,
            "consistency_token": consistency_token_text(&response.consistency_token),
        });
        let decided = decision_name(decision).to_lowercase();
        let done = format!("the consent of {} to {} is {decided}", self.account, self.purpose);
        output::print_result(global.output, &document, || done.clone())
            .map_err(|failure| failure.after_successful_change(done))
    }
}

impl List {
    async fn run(&self, global: &Global) -> Result<(), Failure> {
        let request = v1::ListConsentsRequest {
            name: global.account_name(&self.account),
            consistency: self.freshness.consistency()?,
        };
        let list = global
            .client()?
            .list_consents(request, &global.call_options())
            .await?;
        let document = json!({
            "records": list.records.iter().map(record_json).collect::<Value>(),
            "granted_purposes": list.granted_purposes,
            "consistency_token": consistency_token_text(&list.consistency_token),
        });
        let row = |record: &v1::ConsentRecord| {
            vec![
                record.time.map(time_text).unwrap_or_default(),
                record.purpose.clone(),
                decision_name(record.decision()).to_owned(),
                record.text_version.escape_debug().to_string(),
                record.source.escape_debug().to_string(),
                account_id(&record.merged_account),
            ]
        };
        output::print_result(global.output, &document, || {
            if list.records.is_empty() {
                return "the account has no decisions".to_owned();
            }
            let head = ["TIME", "PURPOSE", "DECISION", "TEXT", "SOURCE", "MERGED ACCOUNT"];
            let table = output::format_table(&head, list.records.iter().map(row).collect());
            match list.granted_purposes.join(", ").as_str() {
                "" => format!("{table}\n\nconsents to nothing now"),
                purposes => format!("{table}\n\nconsents now to: {purposes}"),
            }
        })
    }
}

impl Key {
    async fn run(&self, global: &Global) -> Result<(), Failure> {
        let request = v1::BatchGetPurposeKeysRequest {
            parent: global.realm_name(),
            names: self.accounts.iter().map(|id| global.account_name(id)).collect(),
            purpose: self.purpose.clone(),
        };
        let found = global
            .client()?
            .batch_get_purpose_keys(request, &global.call_options())
            .await?;
        let missing: Vec<String> = found
            .not_found_names
            .iter()
            .map(|name| account_id(name))
            .collect();
        let texts = |key: &v1::PurposeKey| {
            [
                account_id(&key.name),
                STANDARD.encode(&key.id),
                STANDARD.encode(&key.key),
            ]
        };
        let to_json = |key: &v1::PurposeKey| {
            let [account, id, secret] = texts(key);
            json!({ "account_id": account, "id": id, "key": secret, "decrypt_only": key.decrypt_only })
        };
        let row = |key: &v1::PurposeKey| {
            let uses = if key.decrypt_only {
                "decrypt"
            } else {
                "encrypt, decrypt"
            };
            [&texts(key)[..], &[uses.to_owned()]].concat()
        };
        if !found.keys.is_empty() {
            let document = json!({
                "keys": found.keys.iter().map(to_json).collect::<Value>(),
                "not_found": missing,
                "consistency_token": consistency_token_text(&found.consistency_token),
            });
            output::print_result(global.output, &document, || {
                output::format_table(
                    &["ACCOUNT", "KEY ID", "KEY", "USE"],
                    found.keys.iter().map(row).collect(),
                )
            })?;
        }
        if missing.is_empty() {
            return Ok(());
        }
        let why = format!("no key for {}: {}", self.purpose, missing.join(", "));
        let exit = if found.keys.is_empty() {
            Exit::NotFound
        } else {
            Exit::PartlyRejected
        };
        Err(Failure::new(exit, why).hint("an account has a key only while it consents"))
    }
}

fn decision_name(decision: v1::ConsentDecision) -> &'static str {
    decision.as_str_name().trim_start_matches("CONSENT_DECISION_")
}

/// A consent record as JSON.
pub(crate) fn record_json(record: &v1::ConsentRecord) -> Value {
    json!({
        "purpose": record.purpose,
        "decision": decision_name(record.decision()),
        "time": record.time.map(time_text),
        "text_version": record.text_version,
        "source": record.source,
        "merged_account_id": account_id(&record.merged_account),
    })
}
