//! Reads a mapping file, which [`MappingStats`](crate::providers::MappingStats) has drafted and a
//! person has confirmed.

use std::collections::BTreeMap;
use std::path::Path;

use serde::Deserialize;
use toml::Spanned;

use super::Mapping;
use crate::providers::meaning::FieldMeaning;
use crate::{Error, text};

/// The placeholder in a drafted mapping file for a meaning that the user must choose.
pub(in crate::providers) const UNDECIDED: &str = "undecided";
/// Maximum number of columns of a mapping. Each is compared with all others.
pub(crate) const MAPPED_COLUMNS_MAX: usize = 2_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    users_in: Option<String>,
    #[serde(default)]
    phones_lack_plus: bool,
    #[serde(default)]
    hash: toml::Table,
    columns: BTreeMap<Spanned<String>, toml::Value>,
}

impl Mapping {
    /// Reads a mapping file in any Unicode encoding. The mapping guesses nothing.
    pub fn load(path: &Path) -> Result<Self, Error> {
        Self::parse(&path.display().to_string(), &text::read_stored(path)?)
    }

    /// Like [`Mapping::load`], for the text of the file `name`.
    pub fn parse(name: &str, text: &str) -> Result<Self, Error> {
        let text = text.replace("\r\n", "\n").replace('\r', "\n");
        let text = text.trim_end_matches('\u{1a}');
        let wrong = |at: usize, why: &str| {
            let line = text.bytes().take(at).filter(|byte| *byte == b'\n').count() + 1;
            Error::invalid(format!("{name}, line {line}: {why}"))
        };
        let form =
            r#"below [columns], each line has the form "COLUMN" = "MEANING", with straight quotation marks"#;
        // Do not show the TOML parser's report. It quotes the line, and the user may have passed
        // the data file by mistake.
        let file: File = toml::from_str(text)
            .map_err(|error| wrong(error.span().map_or(0, |span| span.start), error.message()).hint(form))?;
        if !(1..=MAPPED_COLUMNS_MAX).contains(&file.columns.len()) {
            return Err(
                Error::invalid(format!("{name} must have 1 to {MAPPED_COLUMNS_MAX} columns")).hint(form),
            );
        }
        let mut mapping = Mapping {
            is_confirmed: true,
            omits_plus: file.phones_lack_plus,
            users_in: file.users_in,
            ..Mapping::default()
        };
        for (setting, value) in &file.hash {
            let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            let said = mapping.hash.set_by_name(setting, &value);
            said.map_err(|why| Error::invalid(format!("{name}, [hash]: {why}")))?;
        }
        let mut columns: Vec<_> = file.columns.iter().collect();
        columns.sort_by_key(|(column, _)| column.span().start);
        let mut undecided = Vec::new();
        for (column, field) in columns {
            let (at, column) = (column.span().start, column.get_ref().as_str());
            match field.as_str().map(str::trim) {
                None => return Err(wrong(at, &format!("the meaning of {column} is no text")).hint(form)),
                Some(UNDECIDED) => undecided.push(column),
                Some(field) => {
                    let meaning =
                        FieldMeaning::parse(field).map_err(|why| wrong(at, &format!("`{field}`: {why}")))?;
                    mapping
                        .assign(meaning, column)
                        .map_err(|why| wrong(at, &format!("there are {why}")))?;
                }
            }
        }
        if !undecided.is_empty() {
            let what = format!("{name} has undecided columns: {}", undecided.join(", "));
            return Err(
                Error::invalid(what).hint("give each a meaning; the top of the file lists the usual ones")
            );
        }
        Ok(mapping)
    }

    /// A hash of the meanings and settings. The file's comments do not affect it.
    pub fn digest(&self) -> String {
        let columns: Vec<_> = self
            .given
            .iter()
            .map(|(meaning, column)| (column, meaning.name()))
            .collect();
        let hash: Vec<_> = self.hash.settings().collect();
        let all = serde_json::json!([columns, hash, self.omits_plus, self.users_in]);
        blake3::hash(all.to_string().as_bytes()).to_hex().to_string()
    }
}
