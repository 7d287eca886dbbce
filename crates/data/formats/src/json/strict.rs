//! Rules for reading fields: `null` means that a field is absent, and a duplicate name is refused.
//!
//! Many programs write `null` for empty fields. If a name occurs twice, JSON parsers keep only the
//! last value, and the first would be lost silently.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::str::FromStr;

use serde::de::{Deserialize, DeserializeOwned, Deserializer, Error, MapAccess, Unexpected, Visitor};
use serde_json::Value;

use super::numbers;

/// Reads a value, or its default for `null`.
pub(super) fn value<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// Reads a number, which may be written as a string. Programs do that for numbers that JavaScript
/// would round. `None` for `null`.
pub(super) fn number<'de, D, T>(deserializer: D) -> Result<Option<T>, D::Error>
where
    D: Deserializer<'de>,
    T: DeserializeOwned + FromStr,
{
    let wanted = std::any::type_name::<T>();
    match Option::<Value>::deserialize(deserializer)? {
        None => Ok(None),
        Some(Value::String(text)) => {
            let number = text.trim();
            let value = number.parse();
            let value = value.map_err(|_| D::Error::invalid_type(Unexpected::Str(&text), &wanted))?;
            numbers::check_precision(number, wanted == "f64").map_err(D::Error::custom)?;
            Ok(Some(value))
        }
        Some(value) => serde_json::from_value(value).map(Some).map_err(D::Error::custom),
    }
}

/// Reads an object as values by name. Entries that are `null` are left out.
pub(super) fn entries<'de, D, T>(deserializer: D) -> Result<BTreeMap<String, T>, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de>,
{
    let entries = Option::<Entries<T>>::deserialize(deserializer)?;
    let entries = entries.map(|Entries(entries)| entries).unwrap_or_default();
    let given = entries
        .into_iter()
        .filter_map(|(name, value)| Some((name, value?)));
    Ok(given.collect())
}

struct Entries<T>(BTreeMap<String, Option<T>>);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Entries<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(EntriesVisitor(PhantomData))
    }
}

struct EntriesVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for EntriesVisitor<T> {
    type Value = Entries<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut entries = BTreeMap::new();
        while let Some(name) = map.next_key::<String>()? {
            if entries.contains_key(&name) {
                return Err(A::Error::custom(format_args!("duplicate field `{name}`")));
            }
            entries.insert(name, map.next_value()?);
        }
        Ok(Entries(entries))
    }
}
