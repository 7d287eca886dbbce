//! Which values of an account a search index contains, and how the text of a search is converted to
//! the same form.
//!
//! Each index has the values of one field. Texts are compared without differences of case and
//! accents. A display name is found by the beginning of any of its words, and a phone number with
//! and without its country code.
//!
//! A display name is indexed as it is written and without its punctuation, and a search looks for
//! both forms. Release 0.2 knows only the first form, so its rows are still found.

use std::collections::BTreeSet;

use holdfast_types::{
    Account, AccountState, AttributeValue, Identifier, IdentifierKind, Millis, SearchField,
};
use unicode_segmentation::UnicodeSegmentation;

use crate::check::is_valid_name;
use crate::limits::{INDEXED_TEXT_BYTES_MAX, INDEXED_VALUES_MAX};
use crate::normalize::{
    is_in_script_without_spaces, national_digits, phone_digits, strip_punctuation, to_searchable,
};

/// A value by which an index finds an account.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum IndexedValue {
    /// A text in the form in which searches compare it. Not empty, and without control characters.
    Text(String),
    /// Milliseconds since the Unix epoch.
    Time(i64),
}

/// A search.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Search {
    /// The field whose index is searched.
    pub field: SearchField,
    /// The states of the accounts to find.
    pub states: BTreeSet<AccountState>,
    /// The values that the search matches.
    pub wanted: SearchPredicate,
}

impl Search {
    /// The variants of [`wanted`](Self::wanted) to look for in the index. No indexed value matches
    /// more than one of them.
    pub fn forms(&self) -> Vec<SearchPredicate> {
        let wanted = self.wanted.clone();
        let (SearchField::DisplayName, SearchPredicate::Prefix(typed) | SearchPredicate::Text(typed)) =
            (&self.field, &self.wanted)
        else {
            return vec![wanted];
        };
        let plain = strip_punctuation(typed);
        match wanted {
            _ if plain.is_empty() || plain == *typed => vec![wanted],
            SearchPredicate::Prefix(_) if typed.starts_with(&plain) => vec![SearchPredicate::Prefix(plain)],
            SearchPredicate::Prefix(_) => vec![wanted, SearchPredicate::Prefix(plain)],
            _ => vec![wanted, SearchPredicate::Text(plain)],
        }
    }
}

/// The values that a search finds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SearchPredicate {
    /// Every value.
    All,
    /// Texts that begin with this one.
    Prefix(String),
    /// This text.
    Text(String),
    /// Times, in milliseconds since the Unix epoch.
    Times {
        /// The start of the range, inclusive. `None`: there is no limit.
        from: Option<i64>,
        /// The end, exclusive. `None`: there is no limit.
        until: Option<i64>,
    },
}

/// The field with this name, if accounts can have it.
///
/// # Errors
/// What is wrong with the name.
pub fn search_field(name: &str) -> Result<SearchField, &'static str> {
    const UNKNOWN_FIELD_MESSAGE: &str = "must be email, phone, username, display_name, create_time, update_time, attributes.NAME or labels.NAME";
    match SearchField::named(name) {
        Some(SearchField::Attribute(name)) if !is_valid_name(&name, "_.") => {
            Err("must have the name of an attribute after the dot: lower-case letters, digits, _ and dots")
        }
        Some(SearchField::Label(name)) if !is_valid_name(&name, "_-") => {
            Err("must have the name of a label after the dot: lower-case letters, digits, _ and -")
        }
        field => field.ok_or(UNKNOWN_FIELD_MESSAGE),
    }
}

/// Converts the text of a search to the form that the index of this field contains.
///
/// # Errors
/// What is wrong with the text.
pub fn normalize_search_text(field: &SearchField, typed: &str) -> Result<String, String> {
    let text = match field {
        SearchField::Phone => phone_digits(typed)?,
        SearchField::CreateTime | SearchField::UpdateTime => {
            return Err("cannot be used with a field that is a time; use `time`".into());
        }
        _ => to_searchable(typed),
    };
    match text.len() {
        0..=INDEXED_TEXT_BYTES_MAX => Ok(text),
        _ => Err(format!(
            "must be at most {INDEXED_TEXT_BYTES_MAX} bytes, because only the beginning of a text is indexed"
        )),
    }
}

/// The values by which the index of this field finds an account. Empty if the account has none.
pub fn indexed_values(account: &Account, field: &SearchField) -> BTreeSet<IndexedValue> {
    let texts = match field {
        SearchField::Email => typed_and_canonical_texts(account, IdentifierKind::Email),
        SearchField::Username => typed_and_canonical_texts(account, IdentifierKind::Username),
        SearchField::Phone => phone_numbers(account),
        SearchField::DisplayName => {
            let name = to_searchable(&account.display_name);
            [
                word_suffixes(&name),
                unpunctuated_word_suffixes(&strip_punctuation(&name)),
            ]
            .concat()
        }
        SearchField::Label(name) => account
            .labels
            .get(name)
            .map(|label| to_searchable(label))
            .into_iter()
            .collect(),
        SearchField::Attribute(name) => {
            match account.attributes.get(name).map(|attribute| &attribute.value) {
                Some(AttributeValue::Timestamp(seconds, nanos)) => {
                    return indexed_time_values(seconds * 1_000 + i64::from(nanos / 1_000_000));
                }
                Some(value) => attribute_texts(value),
                None => Vec::new(),
            }
        }
        SearchField::CreateTime => return indexed_time_values(to_signed_ms(account.create_time)),
        SearchField::UpdateTime => return indexed_time_values(to_signed_ms(account.update_time)),
    };
    let texts = texts.into_iter().filter(|text| !text.is_empty());
    texts.map(IndexedValue::Text).collect()
}

fn indexed_time_values(ms: i64) -> BTreeSet<IndexedValue> {
    BTreeSet::from([IndexedValue::Time(ms)])
}

fn to_signed_ms(time: Millis) -> i64 {
    i64::try_from(time.0).unwrap_or(i64::MAX)
}

fn identifiers_of_kind(account: &Account, kind: IdentifierKind) -> impl Iterator<Item = &Identifier> {
    let identifiers = account.identifiers.iter();
    identifiers.filter(move |identifier| identifier.canonical.kind == kind)
}

/// The account's identifiers of this kind, both as typed and in canonical form. The two differ for
/// an address such as `anna@münchen.example`.
fn typed_and_canonical_texts(account: &Account, kind: IdentifierKind) -> Vec<String> {
    identifiers_of_kind(account, kind)
        .flat_map(|identifier| [&identifier.value, &identifier.canonical.text])
        .map(|spelling| to_searchable(spelling))
        .collect()
}

fn phone_numbers(account: &Account) -> Vec<String> {
    let numbers =
        identifiers_of_kind(account, IdentifierKind::Phone).map(|identifier| &identifier.canonical.text);
    let forms = |number: &String| std::iter::once(number.clone()).chain(national_digits(number));
    numbers.flat_map(forms).collect()
}

/// For each word of a name, the text from that word to the end. So `Anna-Lena Smith` is found by
/// `smith` and by `lena s`.
fn word_suffixes(name: &str) -> Vec<String> {
    let after_separators = name.match_indices([' ', '-']).map(|(at, _)| at + 1);
    std::iter::once(0)
        .chain(after_separators)
        .take(INDEXED_VALUES_MAX)
        .map(|at| name[at..].trim_start().to_owned())
        .collect()
}

/// Like [`word_suffixes`], for a name without punctuation. In a script without spaces, any
/// character may begin a word.
fn unpunctuated_word_suffixes(name: &str) -> Vec<String> {
    let begins_word = |(at, character): &(usize, &str)| {
        let before = name[..*at].chars().next_back();
        *character != " "
            && (character.starts_with(is_in_script_without_spaces)
                || before.is_none_or(|c| c == ' ' || is_in_script_without_spaces(c)))
    };
    let starts = name.grapheme_indices(true).filter(begins_word);
    starts
        .take(INDEXED_VALUES_MAX)
        .map(|(at, _)| name[at..].to_owned())
        .collect()
}

fn attribute_texts(value: &AttributeValue) -> Vec<String> {
    match value {
        AttributeValue::String(text) => vec![to_searchable(text)],
        AttributeValue::Strings(texts) => {
            let texts = texts.iter().take(INDEXED_VALUES_MAX);
            texts.map(|text| to_searchable(text)).collect()
        }
        AttributeValue::Int64(number) => vec![number.to_string()],
        AttributeValue::Double(number) => vec![number.to_string()],
        AttributeValue::Bool(truth) => vec![truth.to_string()],
        // Bytes are not indexed, and the calling function indexes timestamps as times.
        AttributeValue::Bytes(_) | AttributeValue::Timestamp(..) => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use holdfast_types::{AccountId, Attribute, CanonicalIdentifier};

    use super::*;

    fn identifier(kind: IdentifierKind, value: &str, canonical: &str) -> Identifier {
        Identifier {
            value: value.into(),
            canonical: CanonicalIdentifier {
                kind,
                issuer: String::new(),
                text: canonical.into(),
                normalizer: 2,
            },
            primary: true,
            login_enabled: true,
            verification: None,
            create_time: Millis(1),
            origin: Default::default(),
        }
    }

    fn account() -> Account {
        let attribute = |name: &str, value| {
            let attribute = Attribute {
                value,
                source: String::new(),
                update_time: Millis(1),
            };
            (name.to_owned(), attribute)
        };
        Account {
            id: AccountId::new("ann").unwrap(),
            revision: 1,
            display_name: "Anna-Lena  MÜLLER".into(),
            locale: String::new(),
            time_zone: String::new(),
            identifiers: vec![
                identifier(
                    IdentifierKind::Email,
                    "Anna@München.example",
                    "anna@xn--mnchen-3ya.example",
                ),
                identifier(IdentifierKind::Phone, "044 668 18 00", "+41446681800"),
            ],
            attributes: BTreeMap::from([
                attribute("plan", AttributeValue::String("Pro".into())),
                attribute("logins", AttributeValue::Int64(-5)),
                attribute(
                    "tags",
                    AttributeValue::Strings(vec!["B".into(), "a".into(), String::new()]),
                ),
                attribute("trial_end", AttributeValue::Timestamp(-2, 500_000_000)),
                attribute("photo", AttributeValue::Bytes(vec![1])),
            ]),
            labels: BTreeMap::from([("team".into(), "blue".into())]),
            restrictions: Vec::new(),
            legal_holds: Vec::new(),
            deletion: None,
            merge: None,
            create_time: Millis(7),
            update_time: Millis(9),
            sessions_ended_ms: 0,
            is_unclaimed: false,
            secure_time: None,
        }
    }

    fn indexed_texts(field: &str) -> Vec<String> {
        let values = indexed_values(&account(), &SearchField::named(field).unwrap());
        let text = |value| match value {
            IndexedValue::Text(text) => text,
            IndexedValue::Time(ms) => format!("time {ms}"),
        };
        values.into_iter().map(text).collect()
    }

    #[test]
    fn an_account_is_found_by_what_people_type() {
        assert_eq!(
            indexed_texts("email"),
            ["anna@munchen.example", "anna@xn--mnchen-3ya.example"]
        );
        assert_eq!(indexed_texts("phone"), ["+41446681800", "0446681800"]);
        assert_eq!(
            indexed_texts("display_name"),
            ["anna lena muller", "anna-lena muller", "lena muller", "muller"]
        );
        assert_eq!(indexed_texts("username"), [""; 0]);
    }

    /// How many forms of a search for a display name find this value.
    fn matches(typed: &str, value: &str) -> usize {
        let search = Search {
            field: SearchField::DisplayName,
            states: BTreeSet::new(),
            wanted: SearchPredicate::Prefix(normalize_search_text(&SearchField::DisplayName, typed).unwrap()),
        };
        let finds = |form: &SearchPredicate| matches!(form, SearchPredicate::Prefix(prefix) if value.starts_with(prefix));
        search.forms().into_iter().filter(finds).count()
    }

    fn search_finds(typed: &str, name: &str) -> bool {
        let account = Account {
            display_name: name.into(),
            ..account()
        };
        let values = indexed_values(&account, &SearchField::DisplayName);
        let is_found = |value| matches!(value, IndexedValue::Text(text) if matches(typed, &text) == 1);
        values.into_iter().any(is_found)
    }

    #[test]
    fn punctuation_separates_words_in_a_name_and_in_a_search() {
        for (name, searches) in [
            (
                "Roe, Kim (Max)",
                &["max", "roe kim", "roe, k", "roe,", "(max)", "kim max"][..],
            ),
            ("Eva-Maria Berg", &["eva maria", "eva-m", "maria b"]),
            ("Eva Maria Berg", &["eva-maria", "eva, maria"]),
            ("Liam O’Neill", &["neill", "o'neill", "o neill"]),
            ("J.R.Smith", &["smith", "j. r. smith"]),
        ] {
            for typed in searches {
                assert!(search_finds(typed, name), "{typed} does not find {name}");
            }
        }
        for typed in ["oe", "kim roe", "..."] {
            assert!(!search_finds(typed, "Roe, Kim (Max)"), "{typed}");
        }
    }

    #[test]
    fn a_name_without_spaces_is_found_by_any_of_its_parts() {
        for (name, typed) in [
            ("佐藤花子", "花子"),
            ("佐藤花子", "佐藤 花"),
            ("佐藤\u{3000}花子", "佐藤花子"),
            ("ジョン・スミス", "スミス"),
            ("김민준", "민준"),
            ("สมชายใจดี", "ใจดี"),
            ("王Lily", "lily"),
        ] {
            assert!(search_finds(typed, name), "{typed} does not find {name}");
        }
        assert!(!search_finds("子花", "佐藤花子"));
    }

    #[test]
    fn rows_of_release_0_2_are_found_as_before() {
        for (typed, stored) in [
            ("Eva-M", "eva-maria berg"),
            ("o’ne", "o'neill"),
            ("roe, ", "roe, kim"),
        ] {
            assert_eq!(matches(typed, stored), 1, "{typed}");
        }
    }

    #[test]
    fn attributes_labels_and_times_are_values_too() {
        assert_eq!(indexed_texts("attributes.plan"), ["pro"]);
        assert_eq!(indexed_texts("attributes.logins"), ["-5"]);
        assert_eq!(
            indexed_texts("attributes.tags"),
            ["a", "b"],
            "an empty text is left out"
        );
        assert_eq!(indexed_texts("attributes.trial_end"), ["time -1500"]);
        assert_eq!(indexed_texts("attributes.photo"), [""; 0]);
        assert_eq!(indexed_texts("attributes.missing"), [""; 0]);
        assert_eq!(indexed_texts("labels.team"), ["blue"]);
        assert_eq!(indexed_texts("create_time"), ["time 7"]);
        assert_eq!(indexed_texts("update_time"), ["time 9"]);
    }

    #[test]
    fn only_fields_that_accounts_can_have_are_accepted() {
        for name in ["email", "attributes.crm.id", "labels.cost-center"] {
            assert!(search_field(name).is_ok(), "{name}");
        }
        for name in [
            "",
            "e-mail",
            "attributes.",
            "attributes.Plan",
            "labels.a.b",
            "locale",
        ] {
            assert!(search_field(name).is_err(), "{name}");
        }
    }

    #[test]
    fn a_search_that_cannot_match_is_refused() {
        assert_eq!(
            normalize_search_text(&SearchField::Email, " ANN@"),
            Ok("ann@".into())
        );
        assert!(normalize_search_text(&SearchField::Email, &"a".repeat(300)).is_err());
        assert!(normalize_search_text(&SearchField::Phone, "ann").is_err());
        assert!(normalize_search_text(&SearchField::CreateTime, "2026").is_err());
    }
}
