//! `holdfast purpose …`

use clap::{Args, Subcommand};
use holdfast_client::v1;

use crate::commands::realm::{change_rules, fetch_realm, rules};
use crate::terminal::args::{AuditArgs, Global, not_empty};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output;

/// Declare the purposes to which people can consent.
#[derive(Debug, Subcommand)]
pub(crate) enum Purpose {
    /// List the purposes of the realm.
    List,
    Set(Set),
    Remove(Remove),
}

/// Declare a purpose, or change who may read its keys.
#[derive(Debug, Args)]
pub(crate) struct Set {
    /// Name of the purpose: lower-case letters, digits, _ and -.
    name: String,
    /// The callers that may read its keys, besides operators [initially: none].
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', value_parser = not_empty)]
    callers: Vec<String>,
    /// Only operators may read its keys.
    #[arg(long, conflicts_with = "callers")]
    no_callers: bool,
    #[command(flatten)]
    why: AuditArgs,
}

/// Remove a purpose from the realm's rules.
///
/// Its keys are no longer returned. They stay until consent is withdrawn or their accounts are
/// purged. Declare the purpose again to access them.
#[derive(Debug, Args)]
pub(crate) struct Remove {
    /// Name of the purpose.
    name: String,
    #[command(flatten)]
    why: AuditArgs,
}

/// Runs the command.
pub(crate) async fn run(command: &Purpose, global: &Global) -> Result<(), Failure> {
    let realm = match command {
        Purpose::List => fetch_realm(global).await?,
        Purpose::Set(set) => {
            let declare = |config: &mut v1::RealmConfig| {
                let purpose = config.purposes.entry(set.name.clone()).or_default();
                if set.no_callers || !set.callers.is_empty() {
                    purpose.callers.clone_from(&set.callers);
                }
                Ok(())
            };
            change_rules(global, "purposes", &set.why, declare).await?
        }
        Purpose::Remove(Remove { name, why }) => {
            let missing = || Failure::new(Exit::NotFound, format!("the realm has no purpose {name}"));
            change_rules(global, "purposes", why, |config| {
                config.purposes.remove(name).map(drop).ok_or_else(missing)
            })
            .await?
        }
    };
    let config = realm.config.unwrap_or_default();
    let document = serde_json::json!({ "purposes": rules::to_json(&config)["purposes"] });
    let row = |(name, purpose): (&String, &v1::Purpose)| match purpose.callers.is_empty() {
        true => vec![name.clone(), "-".to_owned()],
        false => vec![name.clone(), purpose.callers.join(",")],
    };
    output::print_result(global.output, &document, || match config.purposes.is_empty() {
        true => "the realm has no purposes".to_owned(),
        false => output::format_table(&["NAME", "CALLERS"], config.purposes.iter().map(row).collect()),
    })
}
