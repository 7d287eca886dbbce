//! The modes of an import, and what each one asks of its input and its realm.

use std::time::Duration;

use clap::ValueEnum;
use holdfast_client::{CallOptions, Client, ClientError, v1};
use holdfast_formats::read::Records;

use crate::terminal::args::Global;
use crate::terminal::exit::{Exit, Failure};

/// How long an import waits for the realm's rules if it can do without them.
pub(super) const PATIENCE: Duration = Duration::from_secs(2);

/// Whether the cluster says that the realm does not exist.
pub(super) fn lacks_realm(error: &ClientError) -> bool {
    matches!(error.reason.as_str(), "REALM_NOT_FOUND" | "REALM_DELETED")
}

/// What to do with accounts that already exist. They are found by `account_id` only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(super) enum Mode {
    /// Reject the line.
    #[default]
    Create,
    /// Replace the account by the line. Everything that the line lacks is removed.
    Upsert,
    /// Leave the account unchanged.
    Skip,
    /// Change the account only where the line has something. A line whose account does not exist is
    /// rejected.
    Patch,
    /// Make the account exactly the line, with its credentials. The realm must be a mirror
    /// (`holdfast realm mirror`). A line with the state DELETED deletes the account.
    Mirror,
    /// Change nothing, but reject each line that `mirror` would apply, and name the fields that
    /// differ.
    Compare,
}

impl From<Mode> for v1::ImportMode {
    fn from(mode: Mode) -> Self {
        match mode {
            Mode::Create => v1::ImportMode::Create,
            Mode::Upsert => v1::ImportMode::Upsert,
            Mode::Skip => v1::ImportMode::Skip,
            Mode::Patch => v1::ImportMode::Patch,
            Mode::Mirror => v1::ImportMode::Mirror,
            Mode::Compare => v1::ImportMode::Compare,
        }
    }
}

impl Mode {
    /// Whether a line is all that another database has for an account.
    pub(super) fn mirrors(self) -> bool {
        matches!(self, Mode::Mirror | Mode::Compare)
    }

    /// Reads the realm. `None` if the cluster does not tell, and this mode can do without it.
    pub(super) async fn realm(self, client: &Client, global: &Global) -> Result<Option<v1::Realm>, Failure> {
        let request = v1::GetRealmRequest {
            name: global.realm_name(),
            consistency: None,
        };
        let options = match self.mirrors() {
            true => global.call(),
            false => CallOptions::deadline(PATIENCE),
        };
        match client.get_realm(request, &options).await {
            Ok(answer) => Ok(answer.realm),
            Err(error) if self.mirrors() || lacks_realm(&error) => Err(error.into()),
            Err(_) => {
                note!(
                    "the cluster does not answer on its admin port, so the lines are read with the usual rules of a realm"
                );
                Ok(None)
            }
        }
    }

    /// The generation of the realm's mirror, or 0 if this mode needs none.
    pub(super) fn generation(self, realm: Option<&v1::Realm>) -> Result<u64, Failure> {
        match realm.and_then(|realm| realm.mirror.as_ref()) {
            _ if self != Mode::Mirror => Ok(0),
            Some(mirror) if !mirror.switched => Ok(mirror.generation),
            _ => Err(Failure::new(
                Exit::Conflict,
                "this realm takes writes itself, so --mode mirror must not overwrite it",
            )
            .hint("`holdfast realm mirror --source NAME` makes it a mirror")),
        }
    }

    /// Refuses a table with which this mode would not do what its user expects.
    pub(super) fn checked(self, records: Records, replace: bool) -> Result<Records, Failure> {
        let mode = match self {
            Mode::Create => return Ok(records),
            Mode::Upsert => "upsert",
            Mode::Skip => "skip",
            Mode::Patch => "patch",
            Mode::Mirror => "mirror",
            Mode::Compare => "compare",
        };
        if !records.is_table_of_accounts() {
            return Ok(records);
        }
        if !records.has_account_ids() {
            let add = if records.meanings().is_some() {
                "name the column with --map account_id=COLUMN"
            } else {
                "add the column"
            };
            return Err(Failure::usage(format!(
                "the table has no column account_id, and --mode {mode} finds existing accounts only by it"
            ))
            .hint(match self {
                Mode::Patch | Mode::Mirror | Mode::Compare => add.to_owned(),
                _ => format!("{add}, or use --mode create, which rejects rows whose identifiers are taken"),
            }));
        }
        if self == Mode::Upsert && !replace {
            return Err(Failure::usage(
                "--mode upsert replaces whole accounts: they would lose everything that the table has no \
                 column for, and a suspended account without its restrictions could be used again",
            )
            .hint(
                "to change only what the table has, use --mode patch; if each row is a complete account, add \
                 --replace",
            ));
        }
        Ok(records)
    }
}
