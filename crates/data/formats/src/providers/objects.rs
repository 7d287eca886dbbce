//! Reads the JSON objects of any program as the rows of a table.
//!
//! A column is the path of a value, such as `profile.city` or `emails[0].address`. In a list of
//! logins at well-known providers, the provider stands for the position: `identities[google].id`.
//! So can a key's value: `identities[signInType=userName].issuerAssignedId`.
//! The column `profile.*` has the fields of `profile` that no other column names.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Once;

use serde_json::{Map, Value};

use super::keys::{CATCH_ALL_COLUMN_SUFFIX, RowCountsByJsonKey};
use super::layout::TableLayout;
use super::left_out::ExtraRecordData;
use super::mapping::{MAPPED_COLUMNS_MAX, Mapping, is_nested_in};
use super::meaning::FieldMeaning;
use super::suspect::{self, AmbiguousField};
use super::{fields, names};
use crate::json::AccountJson;

/// The hint for a file whose only object is not a user, but contains the users.
pub(crate) const USERS_IN_OPTION_HINT: &str =
    "if the users are in a list inside it, name that with --users-in";

/// The JSON paths in a file's objects, treated as columns, with their meanings.
#[derive(Debug)]
pub struct JsonLayout {
    pub(crate) layout: TableLayout,
    /// The columns, keyed by their JSON path in lower case.
    columns: HashMap<String, JsonPathColumn>,
    /// The paths that are columns or lead to one, in lower case.
    named: HashSet<String>,
}

#[derive(Debug)]
struct JsonPathColumn {
    at: usize,
    /// Whether the column is ignored. Paths inside it can then be columns, too.
    is_ignored: bool,
    met: Once,
}

/// The values of a JSON object, arranged by column.
#[derive(Default)]
struct FlattenedObject {
    values: Vec<Value>,
    /// The paths that are not columns, each with whether it has a value.
    unknown: Vec<(String, bool)>,
    /// For each path in `unknown`, the length of its first key, which may contain dots.
    starts: Vec<usize>,
    /// The name of a column for which the object has two values, if any.
    twice: Option<String>,
}

/// The paths that were found in a file.
#[derive(Default)]
pub(crate) struct JsonPaths {
    /// Keyed by the path in lower case: the path, the length of its first key, and whether it ever
    /// has a value.
    all: BTreeMap<String, (String, usize, bool)>,
    keys: RowCountsByJsonKey,
    rows: u64,
}

impl JsonPaths {
    /// Records the JSON paths of `object` that are not columns of `known`. Returns `false` if the
    /// number of paths exceeds the limit.
    pub(crate) fn add(&mut self, known: &JsonLayout, object: Map<String, Value>) -> bool {
        self.rows += 1;
        let row = known.to_row(object);
        for ((path, has_value), start) in row.unknown.into_iter().zip(row.starts) {
            self.keys.add(&path, start, self.rows);
            self.all
                .entry(path.to_lowercase())
                .or_insert((path, start, false))
                .2 |= has_value;
        }
        self.all.len() <= MAPPED_COLUMNS_MAX
    }

    /// The paths, cut off before any key that may be a secret, each with whether it ever has a
    /// value.
    fn paths_without_secret_keys(&self) -> Vec<(String, bool)> {
        let mut shown = BTreeMap::new();
        for (path, start, has_value) in self.all.values() {
            let outer = self.keys.path_before_possibly_secret_key(path, *start);
            let path = outer.map_or_else(
                || path.clone(),
                |outer| format!("{outer}{CATCH_ALL_COLUMN_SUFFIX}"),
            );
            shown.entry(path.to_lowercase()).or_insert((path, false)).1 |= *has_value;
        }
        shown.into_values().collect()
    }
}

impl JsonLayout {
    /// Builds a layout whose columns are the JSON paths in `mapping` and those `found` in the file.
    pub(crate) fn new(mapping: &Mapping, found: &JsonPaths) -> Self {
        let found = found.paths_without_secret_keys();
        // Drop a path that is always empty but has nested paths. Programs write `null` or `[]` for
        // some users where others have an object or a list.
        let all = || {
            found
                .iter()
                .map(|(path, _)| path.as_str())
                .chain(mapping.columns())
        };
        let has_inner = |path: &str| all().any(|other| is_nested_in(other, path));
        let found = found
            .iter()
            .filter(|(path, has_value)| *has_value || !has_inner(path));
        let all: Vec<&str> = mapping
            .columns()
            .chain(found.map(|(path, _)| path.as_str()))
            .collect();
        let is_ignored = |path: &str| mapping.assigned_meaning(path) == Some(&FieldMeaning::Ignore);
        let is_column = |path: &&str| {
            !all.iter()
                .any(|outer| is_nested_in(path, outer) && !is_ignored(outer))
        };
        let mut paths: Vec<String> = all.iter().copied().filter(is_column).map(str::to_owned).collect();
        // Sort the path `id` first. If several paths may be the account's id, the first one is
        // used.
        paths.sort_by_key(|path| names::normalize(path) != "id");
        let place = |(at, path): (usize, &String)| {
            (
                path.to_lowercase(),
                JsonPathColumn {
                    at,
                    is_ignored: is_ignored(path),
                    met: Once::new(),
                },
            )
        };
        let mut named = HashSet::new();
        for path in &paths {
            let ends = path
                .match_indices(['.', '['])
                .map(|(end, _)| end)
                .chain([path.len()]);
            named.extend(ends.map(|end| path[..end].to_lowercase()));
        }
        JsonLayout {
            named,
            columns: paths.iter().enumerate().map(place).collect(),
            layout: TableLayout::new(mapping, &paths),
        }
    }

    /// Converts a JSON object to an account, and the extra data such as credentials.
    pub(crate) fn convert_to_account(
        &self,
        object: Map<String, Value>,
    ) -> Result<(AccountJson, ExtraRecordData), String> {
        let row = self.to_row(object);
        let unknown = row.unknown.iter().filter(|(_, has_value)| *has_value);
        let ambiguity = |(path, _): &(String, bool)| {
            AmbiguousField::new(path, "is not in the mapping", "Give it a meaning there")
        };
        let ambiguous_fields: Vec<AmbiguousField> = unknown.map(ambiguity).collect();
        if !ambiguous_fields.is_empty() {
            return Ok((
                AccountJson::default(),
                ExtraRecordData {
                    ambiguous_fields,
                    ..ExtraRecordData::default()
                },
            ));
        }
        if let Some(path) = row.twice {
            return Err(format!("{path}: two fields have this path"));
        }
        let (account, rest) = self.layout.convert_values(row.values)?;
        if account.account_id.is_empty() && account.identifiers.is_empty() {
            return Err(format!(
                "this object has neither an id nor an identifier; give a path that meaning, or {USERS_IN_OPTION_HINT}"
            ));
        }
        Ok((account, rest))
    }

    /// The account's id in an object.
    pub(crate) fn extract_account_id(&self, object: Map<String, Value>) -> Option<String> {
        fields::scalar_text(&self.to_row(object).values[self.layout.id_column()?])
    }

    fn to_row(&self, object: Map<String, Value>) -> FlattenedObject {
        let mut row = FlattenedObject {
            values: vec![Value::Null; self.columns.len()],
            ..FlattenedObject::default()
        };
        for (name, value) in object {
            let start = name.len();
            self.flatten_into(&mut row, name, value, false);
            row.starts.resize(row.unknown.len(), start);
        }
        row
    }

    fn flatten_into(&self, row: &mut FlattenedObject, path: String, value: Value, mut is_ignored: bool) {
        let value = unwrap_mongo_value(value);
        let others = value
            .is_object()
            .then(|| format!("{path}{CATCH_ALL_COLUMN_SUFFIX}"));
        let others = others.filter(|others| self.columns.contains_key(&others.to_lowercase()));
        let has_paths = match &value {
            _ if others.is_some() => true,
            Value::Object(fields) => {
                let is_open =
                    || self.layout.mapping.maps_nested_field(&path) || !suspect::may_have_secret_keys(&path);
                !fields.is_empty()
                    && (is_ignored
                        || (fields.keys().all(|key| names::looks_like_field_name(key)) && is_open()))
            }
            Value::Array(list) => list.iter().any(Value::is_object),
            _ => false,
        };
        if let Some(place) = self.columns.get(&path.to_lowercase()) {
            place.met.call_once(|| {
                self.layout.mapping.mark_seen_and_get_meaning(&path);
            });
            if !(place.is_ignored && has_paths) {
                if !std::mem::replace(&mut row.values[place.at], value).is_null() {
                    row.twice = Some(path);
                }
                return;
            }
            is_ignored = true;
        }
        match value {
            Value::Object(fields) if has_paths => {
                let mut rest = Map::new();
                for (name, value) in fields {
                    let inner = format!("{path}.{name}");
                    if others
                        .as_ref()
                        .is_some_and(|others| *others == inner || !self.named.contains(&inner.to_lowercase()))
                    {
                        rest.insert(name, value);
                    } else {
                        self.flatten_into(row, inner, value, is_ignored);
                    }
                }
                if let Some(others) = others {
                    self.flatten_into(row, others, rest.into(), is_ignored);
                }
            }
            Value::Array(list) if has_paths => {
                let mut labels = BTreeSet::new();
                for (at, value) in list.into_iter().enumerate() {
                    let label = self.list_entry_label(&path, at, &value);
                    let label = label.filter(|label| labels.insert(label.to_lowercase()));
                    let label = label.unwrap_or_else(|| at.to_string());
                    self.flatten_into(row, format!("{path}[{label}]"), value, is_ignored);
                }
            }
            _ if is_ignored => {}
            value => row.unknown.push((path, !fields::is_empty(&value))),
        }
    }

    /// The label that replaces an entry's index in the list at `path`, as in `identities[google]`.
    fn list_entry_label(&self, path: &str, at: usize, entry: &Value) -> Option<String> {
        let is_named = |label: &String| self.named.contains(&format!("{path}[{label}]").to_lowercase());
        let choice = |(key, value): (&String, &Value)| Some(format!("{key}={}", fields::scalar_text(value)?));
        let chosen = entry.as_object()?.iter().filter_map(choice).find(is_named);
        // Keep the index if the mapping names this entry by its index and not by its sign-in type.
        let guessed =
            || entra_identity_label(entry).filter(|label| is_named(label) || !is_named(&at.to_string()));
        chosen.or_else(|| known_identity_provider(entry)).or_else(guessed)
    }
}

/// The well-known identity provider, such as Google, that a list entry refers to.
fn known_identity_provider(entry: &Value) -> Option<String> {
    let name = ["provider", "providerId"]
        .iter()
        .find_map(|key| entry[key].as_str())?;
    let name = name.trim_start_matches("oauth_");
    names::known_issuer(name).map(|_| name.to_owned())
}

/// The path label of a Microsoft Entra identity: its sign-in type, or its well-known provider.
fn entra_identity_label(entry: &Value) -> Option<String> {
    let kind = entry["signInType"]
        .as_str()
        .filter(|kind| names::looks_like_field_name(kind))?;
    let issuer = entry["issuer"]
        .as_str()
        .filter(|issuer| names::known_issuer(issuer).is_some());
    Some(match issuer.filter(|_| kind == "federated") {
        Some(issuer) => issuer.trim_end_matches(".com").to_owned(),
        None => format!("signInType={kind}"),
    })
}

/// Unwraps the value in MongoDB's extended JSON, such as `{"$oid":…}`.
fn unwrap_mongo_value(mut value: Value) -> Value {
    let inner = value.as_object_mut().filter(|fields| fields.len() == 1);
    let inner = inner.and_then(|fields| {
        ["$oid", "$date", "$numberLong", "$numberInt"]
            .iter()
            .find_map(|key| fields.remove(*key))
    });
    inner.map_or(value, unwrap_mongo_value)
}
