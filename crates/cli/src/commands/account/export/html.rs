//! A person's data as one page, for a reader who does not know Holdfast.
//!
//! The page is made from the JSON entries, so a new field appears without a change here. [`LABELS`]
//! only gives fields better names and their order. All stored text goes through [`Text`]. The page
//! has no script and loads nothing, and its policy forbids both.

use std::fmt::{self, Display, Formatter, Write as _};
use std::io::{self, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};

use super::{Document, Head, Section};

const START: &str = r#"<!DOCTYPE html>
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

pub(super) const END: &str = "<p id=\"end\">The export ends here.</p>";

/// Fields in the order in which they are shown. Others follow under their own names.
const LABELS: &[(&str, &str)] = &[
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

/// Fields that say nothing about the person. The JSON has them.
const TECHNICAL: [&str; 7] = [
    "name",
    "etag",
    "revision",
    "normalizer_version",
    "credential_id",
    "request_id",
    "trace_id",
];
/// Fields whose keys were chosen by a service, and are shown as they are.
const MAPS: [&str; 2] = ["attributes", "labels"];
/// Fields whose values are constants of the API, such as `PENDING_DELETION`.
const CONSTANTS: [&str; 3] = ["state", "kind", "decision"];

pub(super) struct Html;

impl Document for Html {
    fn begin(&self, out: &mut dyn Write, head: &Head) -> io::Result<()> {
        writeln!(
            out,
            "{START}<p>This is what the account store had about the account <strong>{}</strong> at {}. All \
             times are in UTC. Passwords and other secrets are left out.</p>",
            Text(&head.account_id),
            Text(&head.export_time)
        )?;
        if !head.withheld_collections.is_empty() {
            let names = head.withheld_collections.join(", ");
            let why = "because they may let someone into the account";
            writeln!(
                out,
                "<p>The contents of these collections are withheld, {why}: {}.</p>",
                Text(&names)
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

    fn entry(&self, out: &mut dyn Write, section: Section, before: u64, entry: Value) -> io::Result<()> {
        let Value::Object(mut fields) = entry else {
            return Ok(());
        };
        let columns: &[(&str, &str)] = match section {
            Section::Accounts => return account(out, before == 0, fields),
            Section::Changes => &[("change_time", "Time"), ("kind", "What happened")],
            Section::Items => {
                let content = content(&mut fields);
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
                Field(name, &fields.remove(*name).unwrap_or_default())
            )?;
        }
        writeln!(out, "<td>{}</td></tr>", Field("", &fields.into()))
    }

    fn end_section(&self, out: &mut dyn Write, section: Section, entries: u64) -> io::Result<()> {
        match (section, entries) {
            (Section::Accounts, _) => Ok(()),
            (_, 0) => writeln!(out, "<p>Nothing is stored.</p>"),
            _ => writeln!(out, "</table>"),
        }
    }

    fn end(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{END}\n</body>\n</html>")
    }
}

/// One table for the account and the rows beside it.
fn account(out: &mut dyn Write, is_first: bool, mut fields: Map<String, Value>) -> io::Result<()> {
    if let Some(Value::Object(own)) = fields.remove("account") {
        fields.extend(own);
    }
    let title = if is_first {
        "Your account"
    } else {
        "An account that was merged into it"
    };
    writeln!(out, "<h2>{title}</h2>\n<table>")?;
    for (name, value) in shown(&fields) {
        writeln!(
            out,
            "<tr><th>{}</th><td>{}</td></tr>",
            Text(&label(name)),
            Field(name, value)
        )?;
    }
    writeln!(out, "</table>")
}

/// Takes an item's value out of its fields. Bytes are shown as text if they are text.
fn content(item: &mut Map<String, Value>) -> String {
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

/// The fields that are worth showing, in their order.
fn shown(fields: &Map<String, Value>) -> Vec<(&str, &Value)> {
    let is_empty =
        |value: &Value| value.is_null() || value == "" || value.as_array().is_some_and(Vec::is_empty);
    let all = fields.iter().map(|(name, value)| (name.as_str(), value));
    let mut shown: Vec<_> = all
        .filter(|(name, value)| !TECHNICAL.contains(name) && !is_empty(value))
        .collect();
    shown.sort_by_key(|(name, _)| {
        LABELS
            .iter()
            .position(|(known, _)| known == name)
            .unwrap_or(usize::MAX)
    });
    shown
}

fn label(name: &str) -> String {
    let known = LABELS.iter().find(|(known, _)| *known == name);
    known.map_or_else(|| in_words(name), |(_, label)| (*label).to_owned())
}

/// `PENDING_DELETION` as `Pending deletion`.
fn in_words(name: &str) -> String {
    let mut words = name.replace(['_', '-'], " ").to_lowercase();
    if let Some(first) = words.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    words
}

/// The value of the field with this name, as HTML.
struct Field<'v>(&'v str, &'v Value);

impl Display for Field<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Field(name, value) = *self;
        match value {
            Value::Null => Ok(()),
            Value::Bool(is_so) => f.write_str(if *is_so { "yes" } else { "no" }),
            Value::Number(number) => number.fmt(f),
            Value::String(text) if CONSTANTS.contains(&name) => Text(&in_words(text)).fmt(f),
            Value::String(text) => Text(text).fmt(f),
            Value::Array(all) if all.iter().any(Value::is_object) => all
                .iter()
                .try_for_each(|one| write!(f, "<div>{}</div>", Field("", one))),
            Value::Array(all) => all
                .iter()
                .enumerate()
                .try_for_each(|(at, one)| write!(f, "{}{}", if at == 0 { "" } else { ", " }, Field("", one))),
            Value::Object(entries) if MAPS.contains(&name) => entries.iter().try_for_each(|(key, one)| {
                write!(f, "<div><strong>{}</strong> {}</div>", Text(key), Field("", one))
            }),
            Value::Object(fields) => {
                shown(fields)
                    .into_iter()
                    .enumerate()
                    .try_for_each(|(at, (name, one))| {
                        let gap = if at == 0 { "" } else { "<br>" };
                        write!(
                            f,
                            "{gap}<small>{}:</small> {}",
                            Text(&label(name)),
                            Field(name, one)
                        )
                    })
            }
        }
    }
}

/// Stored text as HTML. Control characters are spelled out.
struct Text<'t>(&'t str);

impl Display for Text<'_> {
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
