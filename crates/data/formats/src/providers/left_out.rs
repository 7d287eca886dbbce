//! The imported data that is not part of the account itself: credentials, which are stored
//! separately, and remarks for the import's summary on values that were left out or changed.

use std::borrow::Cow;
use std::collections::BTreeMap;

use holdfast_types::{FieldViolation, counted};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::credential::Credential;
use super::fields::is_empty;
use super::suspect::{AmbiguousField, SuspectedContent, is_secret};
use crate::json::{AccountJson, AttributeForm, ServerFields};

/// The default reason why a value is left out.
pub(super) const NO_MATCHING_FIELD_REASON: &str = "Holdfast has no field for it";
/// The remark about a field that blocks the login.
pub(super) const RESTRICTED_REMARK: &str = "the account is restricted";
/// The reason given for a field that `--map ignore` names.
pub(super) const IGNORED_REASON: &str = "it is ignored";

/// Maximum number of fields that a report lists by name.
const LISTED_FIELDS_MAX: usize = 1_000;
/// Name under which the report counts all further fields.
const OTHER_FIELDS_LABEL: &str = "(other fields)";
/// Maximum length of a masked example value, in characters.
const EXAMPLE_CHARS_MAX: usize = 24;
/// Shown instead of a password or its hash.
const SECRET_PLACEHOLDER: &str = "(secret)";

/// A value that was left out or changed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Remark {
    pub(super) field: String,
    /// The masked value that was left out, such as `xxxx@xxxxxxx.xxx`. `None` if the value was
    /// changed instead.
    pub(super) example: Option<String>,
    pub(super) why: Cow<'static, str>,
    /// Whether the remark reports the loss of data that should have been imported.
    pub(super) is_loss: bool,
}

/// The data in a record that is not part of the account.
#[derive(Debug, Default, PartialEq)]
pub struct ExtraRecordData {
    /// When the service created the user, in RFC 3339.
    pub(super) create_time: Option<String>,
    /// The credentials to store with the account.
    pub credentials: Vec<Credential>,
    /// The column that the password hash came from.
    pub(super) password_field: Option<String>,
    /// The credentials that cannot be stored, each as its field and the reason.
    pub lost: Vec<FieldViolation>,
    /// The ambiguous fields, which keep the account from being imported until they are mapped.
    pub ambiguous_fields: Vec<AmbiguousField>,
    /// What was left out or changed.
    pub remarks: Vec<Remark>,
    /// The claim (canonical bytes) of each identifier of the account, in the same order. Equal
    /// claims mean the same identifier. A claim is empty if only the cluster can validate it.
    pub claims: Vec<Vec<u8>>,
    /// All suspicious fields, including those that are not reported as ambiguous for this user.
    pub(super) findings: Vec<(String, SuspectedContent)>,
    /// The class of each column's value, such as empty or true. Filled only while a mapping file is
    /// drafted.
    pub(super) shapes: Vec<&'static str>,
}

impl ExtraRecordData {
    /// Records that a value is left out because Holdfast cannot store it. A value without
    /// information, such as `false`, is not recorded.
    pub(super) fn leave_out(&mut self, field: &str, value: &Value, why: &'static str) {
        let says_nothing = match value {
            Value::Bool(truth) => !truth,
            Value::Number(number) => number.as_f64() == Some(0.0),
            Value::String(text) => text.eq_ignore_ascii_case("false") || text == "0",
            _ => false,
        };
        if !says_nothing && !is_empty(value) {
            let example = if is_secret(field) {
                SECRET_PLACEHOLDER.to_owned()
            } else {
                mask_value(value)
            };
            self.push_remark(field, Some(example), why, why != IGNORED_REASON);
        }
    }

    /// Records a value that `--map ignore` leaves out.
    pub(super) fn ignore(&mut self, field: &str, value: &Value) {
        self.leave_out(field, value, IGNORED_REASON);
    }

    pub(super) fn leave_out_secret(&mut self, field: &str) {
        self.leave_out_credential(field, "it may be a secret; --map attributes.NAME=FIELD keeps it");
    }

    pub(super) fn leave_out_credential(&mut self, field: &str, why: &'static str) {
        self.push_remark(field, Some(SECRET_PLACEHOLDER.to_owned()), why, false);
    }

    /// Records a credential that the user chose to leave out. `is_any` is true if the reason is
    /// `--without-credentials`, and false if it is `--map ignore`.
    pub(super) fn ignore_credential(&mut self, field: &str, is_any: bool) {
        self.leave_out_credential(
            field,
            if is_any {
                "--without-credentials was given"
            } else {
                IGNORED_REASON
            },
        );
    }

    /// Records a remark on how the import changed or used a field.
    pub fn note(&mut self, field: &str, what: &'static str) {
        self.push_remark(field, None, what, false);
    }

    /// Like [`ExtraRecordData::note`], for a change that loses data, such as a truncated name.
    pub(super) fn note_data_loss(&mut self, field: &str, what: &'static str) {
        self.push_remark(field, None, what, true);
    }

    fn push_remark(&mut self, field: &str, example: Option<String>, why: &'static str, is_loss: bool) {
        let field = field.to_owned();
        self.remarks.push(Remark {
            field,
            example,
            why: why.into(),
            is_loss,
        });
    }

    /// Adds the time of creation to the account: as an attribute, unless the import is a restore.
    pub(super) fn store_create_time(&mut self, account: &mut AccountJson, take: ServerFields) {
        match (self.create_time.take(), take) {
            (None, _) => {}
            (Some(time), ServerFields::All) => account.create_time = Some(time),
            (Some(time), ServerFields::State) => {
                let created = account.attributes.entry("created_at".to_owned());
                created.or_insert(AttributeForm::timestamp(time));
            }
        }
    }
}

/// Masks a value, as in `xxxx@xxxxxxx.xxx` or `0000-00-00`, so that it shows no personal data.
fn mask_value(value: &Value) -> String {
    let text = match value {
        Value::String(text) => text.clone(),
        Value::Number(number) => number.to_string(),
        Value::Array(list) => return format!("a list of {}", list.len()),
        Value::Object(fields) => {
            return format!("an object with {}", counted(fields.len(), "field", "fields"));
        }
        Value::Null | Value::Bool(_) => return value.to_string(),
    };
    let masked = text.chars().take(EXAMPLE_CHARS_MAX).map(|c| match c {
        _ if c.is_ascii_digit() => '0',
        _ if c.is_ascii_punctuation() || c == ' ' => c,
        _ => 'x',
    });
    let mut form: String = masked.collect();
    if text.chars().count() > EXAMPLE_CHARS_MAX {
        form.push('…');
    }
    form
}

/// Counts remarks by field and reason.
#[derive(Default)]
pub struct RemarkTally {
    /// Values that were not imported.
    pub left_out: RemarkCounts,
    /// Values that were changed, or had an effect on the account.
    pub changed: RemarkCounts,
}

/// For each field and reason, the count and an example.
#[derive(Default)]
pub struct RemarkCounts(BTreeMap<FieldAndReason, (u64, Option<String>)>);

type FieldAndReason = (String, Cow<'static, str>);

impl RemarkTally {
    /// Counts the remarks about one record.
    pub fn add(&mut self, remarks: &[Remark]) {
        for remark in remarks {
            let RemarkCounts(counts) = match remark.example {
                Some(_) => &mut self.left_out,
                None => &mut self.changed,
            };
            let mut key = (remark.field.clone(), remark.why.clone());
            if counts.len() >= LISTED_FIELDS_MAX && !counts.contains_key(&key) {
                OTHER_FIELDS_LABEL.clone_into(&mut key.0);
            }
            counts.entry(key).or_insert_with(|| (0, remark.example.clone())).0 += 1;
        }
    }
}

impl RemarkCounts {
    /// The counts as the header and the rows of a table to print. `None` if there are none.
    pub fn table(&self) -> Option<(&'static [&'static str], Vec<Vec<String>>)> {
        let rows = self.0.iter().map(|((field, why), (count, example))| {
            let cells = [field.clone(), count.to_string()].into_iter();
            cells.chain(example.clone()).chain([why.to_string()]).collect()
        });
        let header: &[&str] = match self.0.values().next()? {
            (_, Some(_)) => &["FIELD", "COUNT", "FORM", "REASON"],
            (_, None) => &["FIELD", "COUNT", "REMARK"],
        };
        Some((header, rows.collect()))
    }

    /// The counts as a JSON array. `None` if there are none.
    pub fn to_json(&self) -> Option<Value> {
        let entries = self.0.iter().map(|((field, why), (count, example))| {
            let mut entry = json!({ "field": field, "count": count, "reason": why });
            if let Some(example) = example {
                entry["example"] = json!(example);
            }
            entry
        });
        (!self.0.is_empty()).then(|| entries.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_example_shows_no_personal_data() {
        for (value, expected) in [
            (json!("ann.smith@example.org"), "xxx.xxxxx@xxxxxxx.xxx"),
            (json!("1984-02-29"), "0000-00-00"),
            (json!("Zoë 👩 李"), "xxx x x"),
            (json!(4915), "0000"),
            (json!(["ann"]), "a list of 1"),
            (json!({ "name": "ann" }), "an object with 1 field"),
            (json!("a".repeat(25)), "xxxxxxxxxxxxxxxxxxxxxxxx…"),
        ] {
            assert_eq!(mask_value(&value), expected);
        }
    }

    #[test]
    fn values_without_a_place_are_counted_by_field() {
        let mut tally = RemarkTally::default();
        assert_eq!(tally.left_out.table(), None);
        for address in ["198.51.100.7", "203.0.113.20"] {
            let mut rest = ExtraRecordData::default();
            rest.leave_out("last_ip", &json!(address), NO_MATCHING_FIELD_REASON);
            rest.leave_out("multifactor", &json!([]), NO_MATCHING_FIELD_REASON);
            rest.leave_out("notBefore", &json!(0), NO_MATCHING_FIELD_REASON);
            rest.ignore_credential("password_hash", false);
            rest.note("name", "it was changed");
            tally.add(&rest.remarks);
        }
        let expected = json!([
            { "field": "last_ip", "count": 2, "example": "000.00.000.0", "reason": NO_MATCHING_FIELD_REASON },
            { "field": "password_hash", "count": 2, "example": "(secret)", "reason": IGNORED_REASON },
        ]);
        assert_eq!(tally.left_out.to_json(), Some(expected));
        let changed = json!([{ "field": "name", "count": 2, "reason": "it was changed" }]);
        assert_eq!(tally.changed.to_json(), Some(changed));
        assert_eq!(tally.left_out.table().unwrap().1[0][0], "last_ip");
    }

    #[test]
    fn a_report_of_very_many_fields_stays_short() {
        let mut tally = RemarkTally::default();
        for number in 0..LISTED_FIELDS_MAX as u64 + 5 {
            let mut rest = ExtraRecordData::default();
            rest.leave_out(&format!("field {number}"), &json!(1), NO_MATCHING_FIELD_REASON);
            tally.add(&rest.remarks);
        }
        assert_eq!(tally.left_out.0.len(), LISTED_FIELDS_MAX + 1);
        assert_eq!(
            tally.left_out.0[&(OTHER_FIELDS_LABEL.to_owned(), NO_MATCHING_FIELD_REASON.into())].0,
            5
        );
    }

    #[test]
    fn the_time_of_creation_is_kept() {
        let rest = || ExtraRecordData {
            create_time: Some("2020-10-06T15:35:35Z".to_owned()),
            ..ExtraRecordData::default()
        };
        let mut account = AccountJson::default();
        rest().store_create_time(&mut account, ServerFields::All);
        assert_eq!(account.create_time.as_deref(), Some("2020-10-06T15:35:35Z"));
        let mut account = AccountJson::default();
        rest().store_create_time(&mut account, ServerFields::State);
        assert!(account.attributes.contains_key("created_at") && account.create_time.is_none());
    }
}
