//! The search indexes of a realm: the fields by which its accounts can be found, besides exact
//! identifiers.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

/// A field of accounts that can be indexed.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum SearchField {
    /// Email addresses.
    Email,
    /// Phone numbers.
    Phone,
    /// User names.
    Username,
    /// The display name.
    DisplayName,
    /// When the account was created.
    CreateTime,
    /// When the account last changed.
    UpdateTime,
    /// The attribute with this name.
    Attribute(String),
    /// The label with this name.
    Label(String),
}

impl SearchField {
    /// The field with this name, as [`Display`](fmt::Display) writes it. The names of attributes
    /// and labels are not checked.
    pub fn named(name: &str) -> Option<Self> {
        Some(match name {
            "email" => SearchField::Email,
            "phone" => SearchField::Phone,
            "username" => SearchField::Username,
            "display_name" => SearchField::DisplayName,
            "create_time" => SearchField::CreateTime,
            "update_time" => SearchField::UpdateTime,
            _ => match name.split_once('.')? {
                ("attributes", name) => SearchField::Attribute(name.to_owned()),
                ("labels", name) => SearchField::Label(name.to_owned()),
                _ => return None,
            },
        })
    }
}

/// The name in the API and in storage keys.
impl fmt::Display for SearchField {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SearchField::Email => f.write_str("email"),
            SearchField::Phone => f.write_str("phone"),
            SearchField::Username => f.write_str("username"),
            SearchField::DisplayName => f.write_str("display_name"),
            SearchField::CreateTime => f.write_str("create_time"),
            SearchField::UpdateTime => f.write_str("update_time"),
            SearchField::Attribute(name) => write!(f, "attributes.{name}"),
            SearchField::Label(name) => write!(f, "labels.{name}"),
        }
    }
}

/// The search indexes of a realm, and which of them are complete.
///
/// Each write of an account also writes its index rows. After the indexes have changed, a *sweep*
/// visits every account once and updates the index rows of those that were not written.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SearchIndexes {
    /// The indexed fields.
    pub fields: BTreeSet<SearchField>,
    /// The fields whose index is complete. Only these fields can be searched.
    pub ready: BTreeSet<SearchField>,
    /// Whether a background scan of all accounts (a sweep) is due: some may lack index rows, or
    /// have rows of an index that was dropped.
    pub sweeping: bool,
}

impl SearchIndexes {
    /// Declares the fields to index, in place of the current ones. Indexes that stay can be
    /// searched as before. An index that is dropped and declared again has to be built again.
    pub fn declare(&mut self, fields: BTreeSet<SearchField>) {
        if fields != self.fields {
            self.ready.retain(|field| fields.contains(field));
            self.fields = fields;
            self.sweeping = true;
        }
    }

    /// Marks the indexes as complete, after a sweep has visited every account.
    pub fn complete(&mut self) {
        self.ready.clone_from(&self.fields);
        self.sweeping = false;
    }

    /// Whether no account has an index row or needs one.
    pub fn is_unused(&self) -> bool {
        self.fields.is_empty() && !self.sweeping
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_fields(names: &[&str]) -> BTreeSet<SearchField> {
        let named = |name: &&str| SearchField::named(name).unwrap();
        names.iter().map(named).collect()
    }

    #[test]
    fn a_field_has_one_name() {
        for name in [
            "email",
            "phone",
            "username",
            "display_name",
            "create_time",
            "update_time",
            "attributes.plan",
            "attributes.crm.id",
            "labels.team",
        ] {
            assert_eq!(SearchField::named(name).unwrap().to_string(), name);
        }
        for name in ["", "Email", "plan", "locale.x"] {
            assert_eq!(SearchField::named(name), None, "{name}");
        }
    }

    #[test]
    fn an_index_can_be_searched_once_a_sweep_has_completed_it() {
        let mut indexes = SearchIndexes::default();
        assert!(indexes.is_unused());
        indexes.declare(parse_fields(&["email"]));
        assert!(indexes.sweeping && indexes.ready.is_empty());
        indexes.complete();
        assert_eq!(indexes.ready, parse_fields(&["email"]));

        indexes.declare(parse_fields(&["email", "phone"]));
        assert_eq!(indexes.ready, parse_fields(&["email"]), "it stays usable");
        indexes.complete();
        // While the index is dropped, accounts that change lose their rows in it. So it must be
        // built again.
        indexes.declare(parse_fields(&["phone"]));
        indexes.declare(parse_fields(&["email", "phone"]));
        assert_eq!(indexes.ready, parse_fields(&["phone"]));

        indexes.declare(BTreeSet::new());
        assert!(!indexes.is_unused(), "accounts still have index rows");
        indexes.complete();
        assert!(indexes.is_unused());
    }

    #[test]
    fn the_same_declaration_changes_nothing() {
        let mut indexes = SearchIndexes::default();
        indexes.declare(parse_fields(&["email"]));
        indexes.complete();
        let before = indexes.clone();
        indexes.declare(parse_fields(&["email"]));
        assert_eq!(indexes, before);
    }
}
