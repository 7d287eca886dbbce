//! Converts the rows of an SQL view into import items, to keep a realm equal to that view.
//!
//! The values are exact: only SQL's NULL and a blank text mean no value. The same row always gives
//! the same item, because a comparison would otherwise find differences that no person has made.

use holdfast_types::{FieldViolation, Secret};
use holdfast_wire::v1;
use serde_json::Value;

use super::layout::TableLayout;
use super::left_out::{ExtraRecordData, IGNORED_REASON};
use super::login_block::LoginBlock;
use super::mapping::Mapping;
use super::mapping_stats::{MappingStats, classify_value};
use super::meaning::FieldMeaning;
use crate::Error;
use crate::json::{AccountJson, ServerFields};

/// The columns of an SQL view, with their meanings.
#[derive(Debug)]
pub struct SqlViewLayout(TableLayout);

/// A database row, converted to an import item for the modes MIRROR and COMPARE.
#[derive(Debug, PartialEq)]
pub struct ConvertedSourceRow {
    /// The import item. Its `index` is left at 0.
    pub item: v1::ImportItem,
    /// The row's values that were lost in the conversion, by column. The descriptions never quote a
    /// value.
    pub losses: Vec<FieldViolation>,
    /// How many of the `losses` are credentials.
    pub lost_credentials: usize,
    /// The changes to the row's values that do not count as `losses`, by column. They include
    /// suspected secrets that were left out. The descriptions never quote a value.
    pub remarks: Vec<FieldViolation>,
    /// The password's hash as the row has it. The item may have it in another form.
    pub original_hash: Option<Secret<String>>,
    /// The canonical bytes of each of the item's identifiers. Equal bytes mean the same identifier.
    pub claims: Vec<Vec<u8>>,
}

impl SqlViewLayout {
    /// A view with these columns, for a realm with these rules.
    ///
    /// # Errors
    /// If the mapping has other columns, or meanings that a mirror cannot follow.
    pub fn new(mapping: &Mapping, columns: &[String], rules: &v1::RealmConfig) -> Result<Self, Error> {
        let mut mapping = mapping.clone();
        mapping.set_realm_rules(rules);
        (mapping.mirrors, mapping.is_view) = (true, true);
        mapping.check_columns("the view", columns)?;
        for column in columns {
            mapping.mark_seen_and_get_meaning(column);
        }
        let layout = TableLayout::new(&mapping, columns);
        if mapping.is_confirmed && layout.id_column().is_none() {
            return Err(Error::invalid("no column of the mapping is the account_id"));
        }
        if mapping.columns().any(|column| {
            mapping.assigned_meaning(column) == Some(&FieldMeaning::LoginBlock(LoginBlock::ActiveUntil))
        }) {
            return Err(Error::invalid(
                "a move cannot follow active_until, because no row changes when that time passes",
            )
            .hint("keep the time as an attribute that the login service checks, or let a job set a flag"));
        }
        Ok(SqlViewLayout(layout))
    }

    /// The position of the column with the account's id.
    pub fn id_column(&self) -> Option<usize> {
        self.0.id_column()
    }

    /// Converts a row in PostgreSQL's text output.
    ///
    /// # Errors
    /// The column that cannot be read, and why. The text repeats no value.
    pub fn convert(&self, row: &[Option<&str>]) -> Result<ConvertedSourceRow, String> {
        self.to_converted_row(row, self.0.convert_values(json_values(row).collect()))
    }

    /// Empty statistics for the view's columns.
    pub fn mapping_stats(&self) -> MappingStats {
        self.0.mapping_stats()
    }

    /// Like [`SqlViewLayout::convert`], and adds the row to the column statistics in
    /// `mapping_stats`.
    pub fn convert_and_count(
        &self,
        mapping_stats: &mut MappingStats,
        row: &[Option<&str>],
    ) -> Result<ConvertedSourceRow, String> {
        let mut read = self.0.convert_values(json_values(row).collect());
        if let Ok((_, rest)) = &mut read {
            rest.shapes = json_values(row).map(|value| classify_value(&value)).collect();
        }
        mapping_stats.add(read.as_ref().map(|(_, rest)| rest).map_err(String::as_str));
        self.to_converted_row(row, read)
    }

    fn to_converted_row(
        &self,
        row: &[Option<&str>],
        read: Result<(AccountJson, ExtraRecordData), String>,
    ) -> Result<ConvertedSourceRow, String> {
        let (account, mut rest) = read.map_err(redact_value_in_error)?;
        if let Some(ambiguity) = rest.ambiguous_fields.first() {
            return Err(format!("{}: {}", ambiguity.field, ambiguity.what));
        }
        if account.account_id.is_empty() {
            return Err("account_id: has no value".to_owned());
        }
        if let Some((invalid, _)) = account
            .identifiers
            .iter()
            .zip(&rest.claims)
            .find(|(_, claim)| claim.is_empty())
        {
            return Err(format!("{}: is not a valid identifier", invalid.kind));
        }
        let item = rest
            .build_import_item(account, ServerFields::All, true)
            .map_err(redact_value_in_error)?;
        let (mut remarks, lost_credentials) = (Vec::new(), rest.lost.len());
        for remark in rest.remarks.iter().filter(|remark| remark.why != IGNORED_REASON) {
            let list = if remark.is_loss {
                &mut rest.lost
            } else {
                &mut remarks
            };
            list.push(FieldViolation::new(&remark.field, &*remark.why));
        }
        let hash = rest.password_field.and_then(|name| row[self.0.position(&name)?]);
        Ok(ConvertedSourceRow {
            item,
            losses: rest.lost,
            lost_credentials,
            remarks,
            original_hash: hash.map(|hash| Secret(hash.to_owned())),
            claims: rest.claims,
        })
    }
}

fn json_values(row: &[Option<&str>]) -> impl Iterator<Item = Value> {
    row.iter().map(|text| Value::from(*text))
}

/// Removes the value between backticks from an error, because a live migration stores and logs its
/// errors.
fn redact_value_in_error(mut why: String) -> String {
    if let Some((first, last)) = why.find('`').zip(why.rfind('`')) {
        why.replace_range(first..=last, "the value");
    }
    why
}

#[cfg(test)]
mod tests;
