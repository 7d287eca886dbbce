//! A person's data as one HTML page, for a reader who does not know Holdfast.
//!
//! The page is made from the JSON entries, so a new field appears without a change here.
//! [`FIELD_LABELS`] only gives fields better names and their order. All stored text goes through
//! [`Escaped`]. The page has no script and loads nothing, and its policy forbids both.

use std::fmt::{self, Display, Formatter, Write as _};
use std::io::{self, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};

use super::{DocumentFormat, ExportHeader, Section};

const PAGE_START: &str = r#"<!DOCTYPE html>
<html lang="en">
<meta charset="utf-8">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>Your data</title>
<style>
body { font: 16px/1.45 system-ui, sans-serif; color: #1b1f24; max-width: 62rem; margin: 2rem auto; padding: 0 1rem }
h2 { margin-top: 2.5rem }
table { border-collapse: collapse; width: 100% }
th, td { border-top: 1px solid #d5d9de; padding: .35rem .8rem .35rem 0; text-align: left; vertical-align: top }
th { font-weight: 600 }
tbody th { width: 13rem }
td { white-space: pre-wrap; overflow-wrap: anywhere; unicode-bidi: plaintext; min-width: 7rem }
td div + div { margin-top: .5rem }
small { color: #59636e }
.incomplete { background: #ffe1de; padding: .8rem }
body:has(#end) .incomplete { display: none }
</style>
<body>
<h1>Your data</h1>
<p class="incomplete">This page is incomplete unless its last line says that the export ends there.</p>
"#;

pub(super) const PAGE_END: &str = "<p id=\"end\">The export ends here.</p>";

/// The display label of each field, in display order. Unlisted fields follow under their own names.
const FIELD_LABELS: &[(&str, &str)] = &[
    ("account_id", "Account"),
    ("display_name", "Name"),
    ("state", "State"),
    ("kind", "Kind"),
    ("purpose", "Purpose"),
    ("decision", "Decision"),
    ("value", "Value"),
    ("string", "Value"),
    ("int64", "Value"),
    ("double", "Value"),
    ("bool", "Value"),
    ("timestamp", "Value"),
    ("string_list", "Values"),
    ("bytes", "Bytes in Base64"),
    ("canonical_value", "Compared as"),
    ("identifiers", "Addresses and user names"),
    ("pending_identifiers", "Not confirmed yet"),
    ("locale", "Language"),
    ("time_zone", "Time zone"),
    ("attributes", "Details"),
    ("labels", "Labels"),
    ("restrictions", "Restrictions"),
    ("credentials", "Ways to sign in"),
    ("activity", "Sign-ins"),
    ("consents", "Consent"),
    ("last_success", "Last sign-in"),
    ("last_failure", "Last failed attempt"),
    (
        "second_factor_failures",
        "Wrong second factors since the last right one",
    ),
    ("failures_since_success", "Failed attempts since the last sign-in"),
    ("login_enabled", "Can be used to sign in"),
    ("fields", "Changed"),
    ("actor", "Asked by"),
    ("caller", "Through"),
    ("text_version", "Version of the text"),
    ("create_time", "Created"),
    ("update_time", "Last changed"),
    ("last_use_time", "Last used"),
    ("verify_time", "Confirmed"),
    ("expire_time", "Expires"),
    ("delete_time", "Deletion requested"),
    ("purge_time", "Time of erasure"),
];

/// Technical fields that say nothing about the person. Only the JSON export includes them.
const HIDDEN_FIELDS: [&str; 7] = [
    "name",
    "etag",
    "revision",
    "normalizer_version",
    "credential_id",
    "request_id",
    "trace_id",
];
/// Map fields. Applications choose their keys, so the keys are shown unchanged.
const MAP_FIELDS: [&str; 2] = ["attributes", "labels"];
/// Fields whose values are enum names of the API, such as `PENDING_DELETION`.
const ENUM_FIELDS: [&str; 3] = ["state", "kind", "decision"];

pub(super) struct Html;

impl DocumentFormat for Html {
    fn write_header(&self, out: &mut dyn Write, head: &ExportHeader) -> io::Result<()> {
        writeln!(
            out,
            "{PAGE_START}<p>This is what the account store had about the account <strong>{}</strong> at {}. All \
             times are in UTC. Passwords and other secrets are left out.</p>",
            Escaped(&head.account_id),
            Escaped(&head.export_time)
        )?;
        if !head.withheld_collections.is_empty() {
            let names = head.withheld_collections.join(", ");
            let why = "because they may let someone into the account";
            writeln!(
                out,
                "<p>The contents of these collections are withheld, {why}: {}.</p>",
                Escaped(&names)
            )?;
        }
        Ok(())
    }

    fn begin_section(&self, out: &mut dyn Write, section: Section) -> io::Result<()> {
        match section {
            Section::Accounts => Ok(()),
            Section::Changes => writeln!(out, "<h2>History</h2>"),
            Section::Items => writeln!(out, "<h2>What services have stored with the account</h2>"),
        }
    }

    fn write_entry(
        &self,
        out: &mut dyn Write,
        section: Section,
        before: u64,
        entry: Value,
    ) -> io::Result<()> {
        let Value::Object(mut fields) = entry else {
            return Ok(());
        };
        let columns: &[(&str, &str)] = match section {
            Section::Accounts => return write_account_table(out, before == 0, fields),
            Section::Changes => &[("change_time", "Time"), ("kind", "What happened")],
            Section::Items => {
                let content = take_item_value(&mut fields);
                fields.insert("content".to_owned(), content.into());
                &[
                    ("collection", "Collection"),
                    ("key", "Key"),
                    ("content", "Content"),
                ]
            }
        };
        if before == 0 {
            let head: String = columns
                .iter()
                .map(|(_, label)| format!("<th>{label}</th>"))
                .collect();
            writeln!(out, "<table><thead><tr>{head}<th>More</th></tr></thead>")?;
        }
        write!(out, "<tr>")?;
        for (name, _) in columns {
            write!(
                out,
                "<td>{}</td>",
                FieldHtml(name, &fields.remove(*name).unwrap_or_default())
            )?;
        }
        writeln!(out, "<td>{}</td></tr>", FieldHtml("", &fields.into()))
    }

    fn end_section(&self, out: &mut dyn Write, section: Section, entries: u64) -> io::Result<()> {
        match (section, entries) {
            (Section::Accounts, _) => Ok(()),
            (_, 0) => writeln!(out, "<p>Nothing is stored.</p>"),
            _ => writeln!(out, "</table>"),
        }
    }

    fn write_end_marker(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{PAGE_END}\n</body>\n</html>")
    }
}

/// Writes one table with the account's fields, credentials, logins and consents.
fn write_account_table(
    out: &mut dyn Write,
    is_first: bool,
    mut fields: Map<String, Value>,
) -> io::Result<()> {
    if let Some(Value::Object(own)) = fields.remove("account") {
        fields.extend(own);
    }
    let title = if is_first {
        "Your account"
    } else {
        "An account that was merged into it"
    };
    writeln!(out, "<h2>{title}</h2>\n<table>")?;
    for (name, value) in visible_fields(&fields) {
        writeln!(
            out,
            "<tr><th>{}</th><td>{}</td></tr>",
            Escaped(&field_label(name)),
            FieldHtml(name, value)
        )?;
    }
    writeln!(out, "</table>")
}

/// Removes an item's value from its fields and returns it. Bytes are shown as text if they are
/// printable UTF-8.
fn take_item_value(item: &mut Map<String, Value>) -> String {
    match (item.remove("json"), item.remove("data")) {
        (Some(Value::String(json)), _) => json,
        (_, Some(Value::String(data))) => {
            let text = STANDARD
                .decode(&data)
                .ok()
                .and_then(|bytes| String::from_utf8(bytes).ok());
            let text = text.filter(|text| !text.contains(is_invisible));
            text.unwrap_or_else(|| format!("Bytes in Base64: {data}"))
        }
        _ => "(withheld)".to_owned(),
    }
}

/// The non-empty, non-technical fields, in display order.
fn visible_fields(fields: &Map<String, Value>) -> Vec<(&str, &Value)> {
    let is_empty =
        |value: &Value| value.is_null() || value == "" || value.as_array().is_some_and(Vec::is_empty);
    let all = fields.iter().map(|(name, value)| (name.as_str(), value));
    let mut shown: Vec<_> = all
        .filter(|(name, value)| !HIDDEN_FIELDS.contains(name) && !is_empty(value))
        .collect();
    shown.sort_by_key(|(name, _)| {
        FIELD_LABELS
            .iter()
            .position(|(known, _)| known == name)
            .unwrap_or(usize::MAX)
    });
    shown
}

fn field_label(name: &str) -> String {
    let known = FIELD_LABELS.iter().find(|(known, _)| *known == name);
    known.map_or_else(|| sentence_case(name), |(_, label)| (*label).to_owned())
}

/// Converts `PENDING_DELETION` to `Pending deletion`.
fn sentence_case(name: &str) -> String {
    let mut words = name.replace(['_', '-'], " ").to_lowercase();
    if let Some(first) = words.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    words
}

/// The value of the field with this name, as HTML.
struct FieldHtml<'v>(&'v str, &'v Value);

impl Display for FieldHtml<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let FieldHtml(name, value) = *self;
        match value {
            Value::Null => Ok(()),
            Value::Bool(is_so) => f.write_str(if *is_so { "yes" } else { "no" }),
            Value::Number(number) => number.fmt(f),
            Value::String(text) if ENUM_FIELDS.contains(&name) => Escaped(&sentence_case(text)).fmt(f),
            Value::String(text) => Escaped(text).fmt(f),
            Value::Array(all) if all.iter().any(Value::is_object) => all
                .iter()
                .try_for_each(|one| write!(f, "<div>{}</div>", FieldHtml("", one))),
            Value::Array(all) => all.iter().enumerate().try_for_each(|(at, one)| {
                write!(f, "{}{}", if at == 0 { "" } else { ", " }, FieldHtml("", one))
            }),
            Value::Object(entries) if MAP_FIELDS.contains(&name) => {
                entries.iter().try_for_each(|(key, one)| {
                    write!(
                        f,
                        "<div><strong>{}</strong> {}</div>",
                        Escaped(key),
                        FieldHtml("", one)
                    )
                })
            }
            Value::Object(fields) => {
                visible_fields(fields)
                    .into_iter()
                    .enumerate()
                    .try_for_each(|(at, (name, one))| {
                        let gap = if at == 0 { "" } else { "<br>" };
                        write!(
                            f,
                            "{gap}<small>{}:</small> {}",
                            Escaped(&field_label(name)),
                            FieldHtml(name, one)
                        )
                    })
            }
        }
    }
}

/// Stored text, escaped for HTML. Control characters are shown as Unicode escapes.
struct Escaped<'t>(&'t str);

impl Display for Escaped<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.0.chars().try_for_each(|character| match character {
            '&' => f.write_str("&amp;"),
            '<' => f.write_str("&lt;"),
            '>' => f.write_str("&gt;"),
            '"' => f.write_str("&quot;"),
            '\'' => f.write_str("&#39;"),
            _ if is_invisible(character) => character.escape_unicode().fmt(f),
            _ => f.write_char(character),
        })
    }
}

fn is_invisible(character: char) -> bool {
    character.is_control() && !matches!(character, '\n' | '\r' | '\t')
}
