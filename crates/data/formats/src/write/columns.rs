//! The columns of an exported table, and the values of accounts in them.

use holdfast_wire::convert::read_mask::READ_PATHS_MAX;
use holdfast_wire::v1;
use prost_types::FieldMask;
use v1::attribute::Value;

use crate::json::state_name;
use crate::table::{Column, cell, restriction_ends};

/// The default columns. An import of such a table reads the main fields again. `restrictions` is
/// among them because an import rejects a suspended account that has none. `restriction_ends` keeps
/// an import from making them permanent.
pub const DEFAULT_COLUMNS: &str = "account_id, state, restrictions, display_name, email, email_verified, phone, \
                                phone_verified, username, locale, time_zone, revision, create_time, update_time, \
                                restriction_ends";

/// The columns of a table.
pub struct Columns {
    pub(super) columns: Vec<Column>,
    /// For each column, the number of values that were omitted because their type differs from the
    /// column's.
    left_out: Vec<u64>,
}

impl Columns {
    /// Uses these columns, or [`DEFAULT_COLUMNS`] if `columns` is empty.
    pub fn new(mut columns: Vec<Column>) -> Self {
        if columns.is_empty() {
            columns.extend(
                DEFAULT_COLUMNS
                    .split(',')
                    .filter_map(|name| Column::parse_exact(name).ok()),
            );
        }
        let left_out = vec![0; columns.len()];
        Columns { columns, left_out }
    }

    /// The mask of the account fields that the columns need. `None` (read all fields) if they
    /// exceed the size limit of a mask.
    pub fn read_mask(&self) -> Option<FieldMask> {
        let paths: Vec<String> = self.columns.iter().map(field_path).collect();
        (paths.len() <= READ_PATHS_MAX).then_some(FieldMask { paths })
    }

    /// The values of an account, one for each column. They have the type of their column.
    pub(super) fn row_values(&mut self, account: &v1::Account) -> Vec<Option<Value>> {
        let columns = self.columns.iter().zip(&mut self.left_out);
        let values = columns.map(|(column, left_out)| {
            let value = cast_value(column_value(column, account)?, column.value_type());
            *left_out += u64::from(value.is_none());
            value
        });
        values.collect()
    }

    /// The columns whose values of another type were left out, each with the number of such values.
    pub(super) fn left_out(&self) -> Vec<(String, u64)> {
        let columns = self.columns.iter().zip(&self.left_out);
        let lacking = columns.filter(|(_, count)| **count > 0);
        lacking.map(|(column, count)| (column.name(), *count)).collect()
    }
}

/// The field of an account that has the values of a column.
fn field_path(column: &Column) -> String {
    match column {
        Column::Identifier(..) | Column::Identifiers(_) | Column::Verified(_) => "identifiers".to_owned(),
        Column::RestrictionEnds => "restrictions".to_owned(),
        // All other columns have the name of their field. Exports have no passwords and no columns
        // without a name.
        column => column.field(),
    }
}

/// The value of an account in a column.
fn column_value(column: &Column, account: &v1::Account) -> Option<Value> {
    let text = |text: &str| (!text.is_empty()).then(|| Value::StringValue(text.to_owned()));
    let list = |values: Vec<String>| Some(Value::StringListValue(v1::StringList { values }));
    match column {
        Column::AccountId => text(&account.account_id),
        Column::State => text(state_name(account.state())),
        Column::DisplayName => text(&account.display_name),
        Column::Locale => text(&account.locale),
        Column::TimeZone => text(&account.time_zone),
        Column::Identifier(kind, issuer) => text(&identifiers(account, kind, issuer).first()?.value),
        Column::Identifiers(kind) => {
            let identifiers = identifiers(account, kind, "");
            list(identifiers.iter().map(|one| one.value.clone()).collect())
        }
        Column::Verified(kind) => {
            let primary = identifiers(account, kind, "").first().copied()?;
            let verification = primary.verification.as_ref();
            let is_verified = |one: &v1::Verification| one.state() == v1::VerificationState::Verified;
            Some(Value::BoolValue(verification.is_some_and(is_verified)))
        }
        Column::Attribute(name, _) => account.attributes.get(name)?.value.clone(),
        Column::Label(name) => text(account.labels.get(name)?),
        Column::Restrictions => list(account.restrictions.iter().map(|one| one.code.clone()).collect()),
        Column::RestrictionEnds => list(restriction_ends::format_expiry_times(&account.restrictions)),
        Column::Revision => i64::try_from(account.revision).ok().map(Value::Int64Value),
        Column::Time(field) => {
            let time = match *field {
                "create_time" => account.create_time,
                "update_time" => account.update_time,
                "delete_time" => account.delete_time,
                _ => account.purge_time,
            };
            time.map(Value::TimestampValue)
        }
        Column::Nameless => None,
    }
}

/// The identifiers of this kind and issuer, the primary one first.
fn identifiers<'a>(account: &'a v1::Account, kind: &str, issuer: &str) -> Vec<&'a v1::Identifier> {
    let is_wanted = |one: &&v1::Identifier| {
        let name = one.kind().as_str_name().strip_prefix("IDENTIFIER_KIND_");
        name.is_some_and(|name| name.eq_ignore_ascii_case(kind)) && one.issuer == issuer
    };
    let mut found: Vec<_> = account.identifiers.iter().filter(is_wanted).collect();
    found.sort_by_key(|one| one.primary != Some(true));
    found
}

/// The value with the type of its column, or `None` if it has another type.
fn cast_value(value: Value, of_type: &str) -> Option<Value> {
    /// The largest integer up to which a double represents every integer exactly.
    const EXACT_DOUBLE_INTEGER_MAX: u64 = 1 << 53;
    match (of_type, value) {
        ("string", Value::StringValue(text)) => Some(Value::StringValue(text)),
        ("string", value) => Some(Value::StringValue(cell::value_text(&value))),
        // JSON does not distinguish 3 and 3.0, so many programs store both.
        ("double", Value::Int64Value(number)) if number.unsigned_abs() <= EXACT_DOUBLE_INTEGER_MAX => {
            Some(Value::DoubleValue(number as f64))
        }
        ("int64", value @ Value::Int64Value(_))
        | ("double", value @ Value::DoubleValue(_))
        | ("bool", value @ Value::BoolValue(_))
        | ("bytes", value @ Value::BytesValue(_))
        | ("timestamp", value @ Value::TimestampValue(_))
        | ("string_list", value @ Value::StringListValue(_)) => Some(value),
        _ => None,
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::json::{self, ServerFields};

    /// An account in the form of the API, with these attributes in JSON.
    pub(in crate::write) fn account(attributes: &str) -> v1::Account {
        let line = format!(
            r#"{{"display_name":"Zoë","identifiers":[
                {{"kind":"email","value":"a@b.example"}},
                {{"kind":"email","value":"c@d.example","primary":true,
                  "verification":{{"state":"VERIFIED","method":"import"}}}},
                {{"kind":"phone","value":"+44 20 7946 0018"}},
                {{"kind":"external","issuer":"https://id.example","value":"4711"}}],
                "attributes":{attributes},"labels":{{"team":"blue"}},
                "restrictions":[{{"code":"fraud"}},{{"code":"spam","expire_time":"2026-02-01T12:00:00Z"}}],
                "create_time":"1969-12-31T23:59:59.5Z"}}"#
        );
        v1::Account {
            account_id: "zoe".to_owned(),
            state: v1::AccountState::Suspended.into(),
            revision: 3,
            ..json::read(&line)
                .unwrap()
                .into_account(ServerFields::All)
                .unwrap()
        }
    }

    pub(in crate::write) fn columns(names: &str) -> Columns {
        Columns::new(
            names
                .split(',')
                .map(|name| Column::parse_exact(name).unwrap())
                .collect(),
        )
    }

    fn cells(row: &[Option<Value>]) -> Vec<String> {
        let text = |value: &Option<Value>| value.as_ref().map_or("-".to_owned(), cell::value_text);
        row.iter().map(text).collect()
    }

    #[test]
    fn every_column_finds_its_value() {
        let mut columns = columns(
            "account_id,state,email,emails,email_verified,phone,phone_verified,username,usernames,\
             external:https://id.example,labels.team,labels.none,restrictions,restriction_ends,revision,\
             create_time,purge_time",
        );
        let row = columns.row_values(&account("{}"));
        let expected = [
            "zoe",
            "SUSPENDED",
            "c@d.example",
            "c@d.example;a@b.example",
            "true",
            "+44 20 7946 0018",
            "false",
            "-",
            "[]",
            "4711",
            "blue",
            "-",
            "fraud;spam",
            "spam=2026-02-01T12:00:00Z",
            "3",
            "1969-12-31T23:59:59.5Z",
            "-",
        ];
        assert_eq!(cells(&row), expected);
    }

    #[test]
    fn a_table_reads_only_the_fields_of_its_columns() {
        let mask = columns("account_id,email,phone_verified,attributes.a:int64,labels.team,restriction_ends")
            .read_mask();
        let expected = [
            "account_id",
            "identifiers",
            "identifiers",
            "attributes.a",
            "labels.team",
            "restrictions",
        ];
        assert_eq!(mask.unwrap().paths, expected);
        let many: Vec<String> = (0..=READ_PATHS_MAX)
            .map(|at| format!("attributes.a{at}"))
            .collect();
        assert_eq!(columns(&many.join(",")).read_mask(), None);
    }

    #[test]
    fn a_table_has_the_usual_columns_if_none_are_named() {
        let columns = Columns::new(Vec::new());
        let names: Vec<String> = columns.columns.iter().map(Column::name).collect();
        assert_eq!(names.join(", "), DEFAULT_COLUMNS);
    }

    #[test]
    fn values_of_another_type_are_text_or_left_out_and_counted() {
        let account = account(r#"{"a":3,"b":"x","c":1.5,"d":true}"#);
        let mut text = columns("attributes.a,attributes.b,attributes.c,attributes.d,attributes.e");
        assert_eq!(cells(&text.row_values(&account)), ["3", "x", "1.5", "true", "-"]);
        assert!(text.left_out().is_empty());

        let mut typed =
            columns("attributes.a:double,attributes.b:int64,attributes.c:int64,attributes.d:bool");
        assert_eq!(cells(&typed.row_values(&account)), ["3.0", "-", "-", "true"]);
        typed.row_values(&account);
        let left_out = [
            ("attributes.b:int64".to_owned(), 2),
            ("attributes.c:int64".to_owned(), 2),
        ];
        assert_eq!(typed.left_out(), left_out);
    }
}
