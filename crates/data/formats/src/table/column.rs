//! The columns of a table of accounts, which `import` reads and `export` writes.

mod value;

use crate::table::cell::ContentKind;

/// The meaning of a column.
#[derive(Debug, Clone, PartialEq)]
pub enum Column {
    /// The account's id.
    AccountId,
    /// The state, such as `ACTIVE`.
    State,
    /// The account's display name.
    DisplayName,
    /// A language tag.
    Locale,
    /// A time zone, such as `Europe/Berlin`.
    TimeZone,
    /// An identifier of this kind, with its issuer if it is external. In an export, the primary
    /// one.
    Identifier(&'static str, String),
    /// All identifiers of this kind, the primary one first.
    Identifiers(&'static str),
    /// Whether the primary identifier of this kind is verified.
    Verified(&'static str),
    /// An attribute, with its name and the type of its value.
    Attribute(String, String),
    /// The label with this name.
    Label(String),
    /// The codes of all restrictions.
    Restrictions,
    /// The expiry times of restrictions, such as `fraud=2026-01-31T12:00:00Z`.
    RestrictionEnds,
    /// The account's revision, which grows with each change.
    Revision,
    /// A timestamp that the server sets, with the name of its field.
    Time(&'static str),
    /// A column without a name. It must not have any values.
    Nameless,
}

/// The valid column names, for messages.
pub(crate) const COLUMN_NAMES: &str = "account_id, state, display_name, locale, time_zone, email, phone, username, \
                                       external:ISSUER, emails, phones, usernames, email_verified, phone_verified, \
                                       username_verified, restrictions, restriction_ends, revision, create_time, \
                                       update_time, delete_time, purge_time, labels.NAME, attributes.NAME (text) and \
                                       attributes.NAME:TYPE (int64, double, bool, bytes, timestamp, string_list)";

/// The types that a column of attributes can have.
const ATTRIBUTE_TYPES: [&str; 7] = [
    "string",
    "int64",
    "double",
    "bool",
    "bytes",
    "timestamp",
    "string_list",
];

impl Column {
    /// The column with this name, or the name as an error if it is unknown. People who make tables
    /// may write it in other ways, such as `E-Mail`.
    pub(crate) fn parse(text: &str) -> Result<Column, String> {
        let name = text.trim();
        let plain: String = name
            .to_lowercase()
            .chars()
            .filter(|c| !matches!(c, ' ' | '_' | '-'))
            .collect();
        let after = |prefixes: [&str; 2]| {
            let prefix = prefixes.into_iter().find(|prefix| {
                name.get(..prefix.len())
                    .is_some_and(|head| head.eq_ignore_ascii_case(prefix))
            })?;
            Some(name[prefix.len()..].trim().to_owned()).filter(|rest| !rest.is_empty())
        };
        // Additional identifiers have numbered columns, such as `email 2`.
        let numberless = plain.trim_end_matches(|c: char| c.is_ascii_digit());
        let is_first = matches!(&plain[numberless.len()..], "" | "1");
        Ok(match numberless {
            "" if plain.is_empty() => Column::Nameless,
            "email" | "emailaddress" => Column::Identifier("email", String::new()),
            "phone" | "phonenumber" => Column::Identifier("phone", String::new()),
            "username" => Column::Identifier("username", String::new()),
            "accountid" | "id" if numberless == plain => Column::AccountId,
            "displayname" if numberless == plain => Column::DisplayName,
            "locale" if numberless == plain => Column::Locale,
            "timezone" if numberless == plain => Column::TimeZone,
            "emailverified" if is_first => Column::Verified("email"),
            "phoneverified" | "phonenumberverified" if is_first => Column::Verified("phone"),
            "usernameverified" if is_first => Column::Verified("username"),
            "restrictions" => Column::Restrictions,
            _ => {
                if let Some(column) = Column::parse_export_column(&plain) {
                    column
                } else if let Some(issuer) = after(["external:", "external."]) {
                    Column::Identifier("external", issuer)
                } else if let Some(label) = after(["labels.", "label."]) {
                    Column::Label(label.to_lowercase())
                } else if let Some(attribute) = after(["attributes.", "attribute."]) {
                    let (attribute, of_type) = attribute.split_once(':').unwrap_or((&attribute, "string"));
                    let of_type = of_type.trim().to_ascii_lowercase();
                    if !ATTRIBUTE_TYPES.contains(&of_type.as_str()) {
                        return Err(name.to_owned());
                    }
                    Column::Attribute(attribute.trim().to_lowercase(), of_type)
                } else {
                    return Err(name.to_owned());
                }
            }
        })
    }

    /// Parses the name of a column that usually only Holdfast's exports have. `plain` is the name
    /// without separators.
    fn parse_export_column(plain: &str) -> Option<Column> {
        Some(match plain {
            "state" => Column::State,
            "emails" => Column::Identifiers("email"),
            "phones" => Column::Identifiers("phone"),
            "usernames" => Column::Identifiers("username"),
            "restrictionends" => Column::RestrictionEnds,
            "revision" => Column::Revision,
            "createtime" => Column::Time("create_time"),
            "updatetime" => Column::Time("update_time"),
            "deletetime" => Column::Time("delete_time"),
            "purgetime" => Column::Time("purge_time"),
            _ => return None,
        })
    }

    /// Parses a column name that must be spelled exactly as in the documentation.
    pub fn parse_exact(text: &str) -> Result<Column, String> {
        let text = text.trim();
        let column = Column::parse(text).ok();
        column
            .filter(|column| !text.is_empty() && column.name().eq_ignore_ascii_case(text))
            .ok_or_else(|| format!("there is no such column; the columns are {COLUMN_NAMES}"))
    }

    /// The name of the column in the documentation.
    pub(crate) fn name(&self) -> String {
        match self {
            Column::Attribute(_, of_type) if of_type != "string" => format!("{}:{of_type}", self.field()),
            _ => self.field(),
        }
    }

    /// The name of the column without the type of its values.
    pub fn field(&self) -> String {
        match self {
            Column::AccountId => "account_id".to_owned(),
            Column::State => "state".to_owned(),
            Column::DisplayName => "display_name".to_owned(),
            Column::Locale => "locale".to_owned(),
            Column::TimeZone => "time_zone".to_owned(),
            Column::Identifier("external", issuer) => format!("external:{issuer}"),
            Column::Identifier(kind, _) => (*kind).to_owned(),
            Column::Identifiers(kind) => format!("{kind}s"),
            Column::Verified(kind) => format!("{kind}_verified"),
            Column::Attribute(name, _) => format!("attributes.{name}"),
            Column::Label(name) => format!("labels.{name}"),
            Column::Restrictions => "restrictions".to_owned(),
            Column::RestrictionEnds => "restriction_ends".to_owned(),
            Column::Revision => "revision".to_owned(),
            Column::Time(field) => (*field).to_owned(),
            Column::Nameless => String::new(),
        }
    }

    /// What the column contains.
    pub(crate) fn content_kind(&self) -> ContentKind {
        match self {
            Column::AccountId | Column::Identifier(..) | Column::Identifiers(_) => ContentKind::Ids,
            Column::Attribute(_, of_type) if of_type == "string" => ContentKind::Text,
            _ => ContentKind::Other,
        }
    }

    /// The type of the column's values, named like the types of attributes.
    pub(crate) fn value_type(&self) -> &str {
        match self {
            Column::Attribute(_, of_type) => of_type,
            Column::Identifiers(_) | Column::Restrictions | Column::RestrictionEnds => "string_list",
            Column::Verified(_) => "bool",
            Column::Revision => "int64",
            Column::Time(_) => "timestamp",
            Column::AccountId
            | Column::State
            | Column::DisplayName
            | Column::Locale
            | Column::TimeZone
            | Column::Identifier(..)
            | Column::Label(_)
            | Column::Nameless => "string",
        }
    }
}

/// The positions of the columns with the primary identifiers, given the name and meaning of each
/// column. `email` and `phone` win over `email 2` or `mobile`, in any order.
pub(crate) fn primary_identifier_positions<'c>(
    columns: impl Iterator<Item = (&'c str, Option<&'c Column>)>,
) -> Vec<usize> {
    let mut best = std::collections::BTreeMap::new();
    for (at, (name, column)) in columns.enumerate() {
        if let Some(column @ Column::Identifier(kind, _)) = column {
            let is_further = name.ends_with(|c: char| ('2'..='9').contains(&c));
            let is_named =
                Column::parse(name).as_ref() == Ok(column) || name.to_lowercase().starts_with("primary");
            let rank = (is_further, !is_named, at);
            let known = best.entry(*kind).or_insert(rank);
            *known = rank.min(*known);
        }
    }
    best.into_values().map(|(.., at)| at).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_documented_column_has_its_name() {
        let names = COLUMN_NAMES.replace(" (text)", "").replace("TYPE", "int64");
        let names = names.split(" (").next().unwrap().replace(" and ", ", ");
        assert_eq!(names.split(", ").count(), 25);
        for name in names.split(", ") {
            let column = Column::parse_exact(name).unwrap();
            assert!(column.name().eq_ignore_ascii_case(name), "{name}: {column:?}");
        }
    }

    #[test]
    fn an_export_does_not_guess_which_column_is_meant() {
        for name in ["", "nonsense", "email 2", "attributes.a:float"] {
            let why = Column::parse_exact(name).unwrap_err();
            assert!(why.contains("account_id, state"), "{name}: {why}");
        }
    }
}
