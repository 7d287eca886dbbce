//! The import modes, and their requirements on the input.

use clap::ValueEnum;
use holdfast_client::v1;
use holdfast_formats::Error;
use holdfast_formats::read::Records;

/// What to do with accounts that already exist. They are found by `account_id` only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub enum Mode {
    /// Reject the line.
    #[default]
    Create,
    /// Replace the account by the line. Everything that the line lacks is removed. For
    /// restrictions, that needs --lift-restrictions.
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
    /// Whether the mode treats a line as the account's complete state in another database.
    pub fn mirrors(self) -> bool {
        matches!(self, Mode::Mirror | Mode::Compare)
    }

    /// Refuses a CSV table of accounts if this mode would have an effect that the user probably
    /// does not intend.
    pub(super) fn check_suits_csv_table(self, records: Records, replace: bool) -> Result<Records, Error> {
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
            let add = if records.column_meanings().is_some() {
                "name the column with --map account_id=COLUMN"
            } else {
                "add the column"
            };
            return Err(Error::invalid(format!(
                "the table has no column account_id, and --mode {mode} finds existing accounts only by it"
            ))
            .hint(match self {
                Mode::Patch | Mode::Mirror | Mode::Compare => add.to_owned(),
                _ => format!("{add}, or use --mode create, which rejects rows whose identifiers are taken"),
            }));
        }
        if self == Mode::Upsert && !replace {
            return Err(Error::invalid(
                "--mode upsert replaces whole accounts: they would lose everything that the table has no \
                 column for",
            )
            .hint(
                "to change only what the table has, use --mode patch; if each row is a complete account, add \
                 --replace",
            ));
        }
        Ok(records)
    }
}
