//! The settings of a move, usually in `move.toml`.

use std::collections::BTreeMap;
use std::num::{NonZeroU16, NonZeroU32};
use std::path::{Path, PathBuf};

use holdfast_external::Error;
use serde::Deserialize;

use crate::restrictions;

/// The field paths that the setting `accept` may name, besides attributes. Any other difference
/// could mean a lost account, password, ban, consent withdrawal or deletion.
const PATHS_ALLOWED_TO_DIFFER: &str = "activity create_time display_name labels locale time_zone \
    consents.history consents.missing consents.origin consents.source consents.text_version consents.time \
    credentials.display_name credentials.passkey credentials.recovery_codes credentials.times credentials.totp \
    identifiers.create_time identifiers.login_enabled identifiers.secondary identifiers.spelling \
    identifiers.verification restrictions.case_reference restrictions.code restrictions.expire_time";

/// Whether the setting `accept` may name this path.
pub(crate) fn is_path_allowed_to_differ(path: &str) -> bool {
    path.starts_with("attributes.") || PATHS_ALLOWED_TO_DIFFER.split(' ').any(|one| one == path)
}

/// The content of `move.toml`. `docs/reference/moves.md` describes the fields.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Settings {
    pub(crate) source: String,
    pub(crate) view: String,
    pub(crate) put_back: String,
    pub(crate) mapping: PathBuf,
    pub(crate) tables: BTreeMap<String, String>,
    #[serde(default)]
    pub(crate) accept: Vec<String>,
    pub(crate) users_per_second_max: Option<NonZeroU32>,
    deletions_per_minute_max: Option<usize>,
    pause_seconds_max: Option<NonZeroU16>,
}

impl Settings {
    pub(crate) fn read(file: &Path) -> Result<Self, Error> {
        let text = holdfast_text::read_file(file).map_err(|error| Error::io(file.display(), &error))?;
        let mut settings =
            Self::parse(&text).map_err(|why| Error::invalid(format!("{}: {why}", file.display())))?;
        settings.mapping = file.with_file_name("").join(&settings.mapping);
        Ok(settings)
    }

    fn parse(text: &str) -> Result<Self, String> {
        // Do not show the whole TOML error, because it quotes the line, which may contain a
        // password.
        let mut settings: Self = toml::from_str(text).map_err(|error| {
            let before = text.bytes().take(error.span().map_or(0, |span| span.start));
            let line = 1 + before.filter(|byte| *byte == b'\n').count();
            format!("line {line}: {}", error.message())
        })?;
        if settings.tables.is_empty() {
            return Err("[tables] needs each table of the view, with the column of the user's ID".to_owned());
        }
        if let Some(field) = settings
            .accept
            .iter()
            .find(|field| !is_path_allowed_to_differ(field))
        {
            return Err(format!(
                "accept: `{field}` cannot be accepted for all users; these can: attributes.NAME {PATHS_ALLOWED_TO_DIFFER}"
            ));
        }
        // Always accept different ban codes, because most sources have one flag for all bans. A
        // rollback warns of each code that it replaces.
        settings.accept.push(restrictions::BAN_CODE_PATH.to_owned());
        Ok(settings)
    }

    pub(crate) fn deletions_per_minute_max(&self) -> usize {
        self.deletions_per_minute_max.unwrap_or(1_000)
    }

    pub(crate) fn pause_seconds_max(&self) -> f64 {
        self.pause_seconds_max.map_or(10, NonZeroU16::get).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistake_is_named_without_the_password() {
        let why = Settings::parse("\nsource = \"postgres://me:hunter2@db")
            .err()
            .unwrap();
        assert!(why.starts_with("line 2") && !why.contains("hunter2"), "{why}");
        assert!(Settings::parse("veiw = 'v'").err().unwrap().contains("veiw"));
    }

    #[test]
    fn no_lost_login_can_be_accepted_for_all_users() {
        let with = |field| {
            let names = "source = ''\nview = ''\nput_back = ''\nmapping = ''\ntables = { users = 'id' }";
            Settings::parse(&format!("{names}\naccept = ['{field}']"))
        };
        assert!(with("credentials.display_name").is_ok());
        for field in ["credentials", "consents", "the source has no such user"] {
            assert!(with(field).err().unwrap().contains("cannot be accepted"));
        }
    }
}
