//! Turns the fields of a user into attributes. Fields of unknown meaning are first checked for
//! secrets, including each value in their lists and objects.

use holdfast_accounts::limits::{ATTRIBUTE_STRINGS_MAX, ATTRIBUTES_MAX};
use serde_json::Value;

use super::{AccountDraft, yaml};
use crate::json::{self, AttributeForm};
use crate::providers::fields::{self, Fields, is_empty};
use crate::providers::left_out::NO_MATCHING_FIELD_REASON;
use crate::providers::suspect::{self, SuspectedContent};
use crate::providers::{keys, names};

impl AccountDraft {
    /// Adds the fields that the provider's reader has not consumed. The fields in `bookkeeping` are
    /// internal to the provider, and are left out.
    pub(in crate::providers) fn add_remaining_fields(
        &mut self,
        mut fields: Fields,
        bookkeeping: &[&str],
    ) -> Result<(), String> {
        for name in bookkeeping {
            if let Some(value) = fields.take(name) {
                self.rest.leave_out(name, &value, NO_MATCHING_FIELD_REASON);
            }
        }
        fields
            .into_remaining()
            .try_for_each(|(name, value)| self.add_field(&name, value))
    }

    /// Adds a field whose meaning the service does not define, such as metadata. An object becomes
    /// an attribute for each of its fields.
    pub(in crate::providers) fn add_field(&mut self, name: &str, value: Value) -> Result<(), String> {
        let mapping = self.mapping.clone();
        let taken = match (mapping.mark_seen_and_get_meaning(name), value) {
            (Some(meaning), value) => self.add_value_with_meaning(meaning, name, value),
            (None, Value::Object(fields)) => {
                let mut fields = fields.into_iter();
                return fields
                    .try_for_each(|(field, value)| self.add_field(&format!("{name}.{field}"), value));
            }
            (None, value) => self.add_unknown_field(name, name, value),
        };
        taken.map_err(|why| format!("{name}: {why}"))
    }

    /// Adds a field of unknown meaning as an attribute, after removing any secrets from it.
    pub(super) fn add_unknown_field(
        &mut self,
        name: &str,
        attribute: &str,
        mut value: Value,
    ) -> Result<(), String> {
        self.screen_for_secrets(name, &mut value)?;
        if !name.is_ascii() {
            self.rest
                .note(name, "the attribute has this name in Latin letters");
        }
        self.add_attribute(attribute, value);
        Ok(())
    }

    /// Extracts the nested fields that have their own mapping from `value`, which is itself mapped.
    /// Returns the rest of `value`, which is not checked for secrets.
    pub(super) fn extract_mapped_fields(&mut self, name: &str, mut value: Value) -> Result<Value, String> {
        if self.mapping.maps_nested_field(name) {
            let before = std::mem::replace(&mut self.is_value_mapped, true);
            self.screen_for_secrets(name, &mut value)?;
            self.is_value_mapped = before;
        }
        Ok(value)
    }

    /// Records that these fields cannot be stored.
    pub(in crate::providers) fn leave_out_fields(
        &mut self,
        path: &str,
        fields: Fields,
    ) -> Result<(), String> {
        let known = self.suspects.len();
        for (name, mut value) in fields.into_remaining() {
            let name = format!("{path}{name}");
            self.screen_or_map_nested_field(&name, &mut value)
                .map_err(|why| format!("{name}: {why}"))?;
            self.rest.leave_out(&name, &value, NO_MATCHING_FIELD_REASON);
        }
        // Do not report random-looking values as ambiguous here, because these fields are not
        // stored.
        let new = self.suspects.split_off(known);
        let new = new
            .into_iter()
            .filter(|(_, suspicion)| *suspicion != SuspectedContent::Random);
        self.suspects.extend(new);
        Ok(())
    }

    /// Removes secrets and mapped fields from a value, recursively, and records suspicious fields.
    fn screen_for_secrets(&mut self, name: &str, value: &mut Value) -> Result<(), String> {
        match value {
            _ if is_empty(value) => {}
            Value::Object(fields) => {
                // In `{"name":"api_key","value":…}`, treat the value as a field named `api_key`.
                let label = ["name", "Name", "key", "type"]
                    .iter()
                    .find_map(|key| fields.get(*key)?.as_str());
                let label = label.map(str::to_owned);
                let mut removed = Vec::new();
                for (field, value) in fields.iter_mut() {
                    let own = label.as_ref().filter(|_| field.eq_ignore_ascii_case("value"));
                    if self.screen_or_map_nested_field(&format!("{name}.{}", own.unwrap_or(field)), value)? {
                        removed.push(field.clone());
                    }
                }
                fields.retain(|field, _| !removed.contains(field));
            }
            Value::Array(list) => {
                let mut kept = Vec::with_capacity(list.len());
                for mut item in std::mem::take(list) {
                    let was_null = item.is_null();
                    self.screen_for_secrets(name, &mut item)?;
                    kept.extend((was_null || !item.is_null()).then_some(item));
                }
                *list = kept;
            }
            Value::String(text) if let Some(parsed) = parse_embedded_json(text) => {
                let mut examined = parsed.clone();
                self.screen_for_secrets(name, &mut examined)?;
                if examined != parsed {
                    *text = examined.to_string();
                }
            }
            Value::String(text) if yaml::is_yaml(text) => {
                *text = self.screen_yaml_for_secrets(name, text)?;
                if suspect::is_suspicious_list_or_object(name) {
                    self.screen_scalar_for_secrets(name, value);
                }
            }
            _ => self.screen_scalar_for_secrets(name, value),
        }
        Ok(())
    }

    /// Checks each value in a YAML text for secrets. Returns the lines that had nothing to remove.
    fn screen_yaml_for_secrets(&mut self, name: &str, text: &str) -> Result<String, String> {
        let mut kept = String::new();
        for line in yaml::parse_lines(name, text) {
            let mut is_harmless = true;
            for (path, text) in line.values {
                let mut value = Value::from(text);
                match self
                    .mapping
                    .clone()
                    .mark_seen_and_get_meaning(&path)
                    .filter(|_| path != name)
                {
                    Some(meaning) => self.add_value_with_meaning(meaning, &path, value.take())?,
                    None => self.screen_scalar_for_secrets(&path, &mut value),
                }
                is_harmless &= !value.is_null();
            }
            if is_harmless {
                kept.push_str(line.text);
            }
        }
        Ok(kept)
    }

    /// Checks a nested field for secrets and mapped values. Returns whether it was removed.
    fn screen_or_map_nested_field(&mut self, name: &str, value: &mut Value) -> Result<bool, String> {
        let was_null = value.is_null();
        match self.mapping.clone().mark_seen_and_get_meaning(name) {
            Some(meaning) => self.add_value_with_meaning(meaning, name, value.take())?,
            None => self.screen_for_secrets(name, value)?,
        }
        Ok(value.is_null() && !was_null)
    }

    fn screen_scalar_for_secrets(&mut self, name: &str, value: &mut Value) {
        if self.is_value_mapped {
            return;
        }
        let text = fields::scalar_text(value).unwrap_or_default();
        let is_provider = ["provider", "providers"].iter().any(|end| name.ends_with(end));
        // The field's path may name the identity provider, as in `identities.google.userId`.
        let is_login = || {
            name.contains("identities")
                && name
                    .split(['.', '[', ']'])
                    .any(|part| names::known_issuer(part).is_some())
        };
        if (is_provider && names::known_issuer(text.trim_start_matches("oauth_")).is_some()) || is_login() {
            self.provider
                .get_or_insert_with(|| keys::truncate_at_token_like_key(name).to_owned());
        }
        let Some(suspicion) = suspect::classify_field(name, text.trim()) else {
            return;
        };
        self.rest.findings.push((name.to_owned(), suspicion));
        let name = keys::truncate_at_token_like_key(name);
        match suspicion {
            SuspectedContent::Totp => self.add_totp(name, text.trim()),
            SuspectedContent::RecoveryCodes => self.add_recovery_code(name, text.trim()),
            SuspectedContent::Secret => self.rest.leave_out_secret(name),
            // Remove the value now: a secret must not be stored even if no ambiguity is reported
            // later.
            SuspectedContent::Password | SuspectedContent::Factor | SuspectedContent::TotpLikeValue => {
                self.rest.leave_out_secret(name);
                self.suspects.push((name.to_owned(), suspicion));
            }
            SuspectedContent::LoginBlock | SuspectedContent::Random => {
                return self.suspects.push((name.to_owned(), suspicion));
            }
        }
        *value = Value::Null;
    }

    /// Adds an attribute. A name that is not allowed is replaced by the closest one that is.
    pub(in crate::providers) fn add_attribute(&mut self, name: &str, value: Value) {
        /// One attribute is reserved for the user's creation time, which is added last.
        const ATTRIBUTES_USABLE_MAX: usize = ATTRIBUTES_MAX - 1;
        if is_empty(&value) {
            return;
        }
        let attributes = &mut self.account.attributes;
        let mut free = names::to_attribute_name(name);
        if attributes.contains_key(&free) {
            free = names::attribute_name_with_hash_suffix(name);
            self.rest.note(
                name,
                "another field has the same name, so the attribute's name has a suffix",
            );
        }
        if attributes.contains_key(&free) {
            self.rest
                .leave_out(name, &value, "another field has the same name");
        } else if attributes.len() >= ATTRIBUTES_USABLE_MAX {
            self.rest
                .leave_out(name, &value, "the account has too many attributes");
        } else {
            attributes.insert(free, to_attribute(value));
        }
    }
}

/// Parses a string that contains a JSON object or array.
fn parse_embedded_json(text: &str) -> Option<Value> {
    let is_json = text.trim_start().starts_with(['{', '[']);
    let mut object = is_json
        .then(|| json::parse_object(&format!("{{\"\":{text}}}")))?
        .ok()?;
    object.remove("").filter(|_| object.is_empty())
}

/// Converts a JSON value to an attribute of the closest type.
fn to_attribute(value: Value) -> AttributeForm {
    match value {
        Value::Bool(truth) => AttributeForm::Bool(truth),
        Value::String(text) => AttributeForm::String(text),
        Value::Number(number) => match (number.as_i64(), number.as_f64()) {
            (Some(whole), _) => AttributeForm::Int64(whole),
            (None, Some(float)) if !number.is_u64() => AttributeForm::Double(float),
            _ => AttributeForm::String(number.to_string()),
        },
        Value::Array(list) if list.len() <= ATTRIBUTE_STRINGS_MAX => {
            let texts: Option<Vec<String>> = list.iter().map(fields::scalar_text).collect();
            // A list of objects is kept as JSON.
            texts.map_or_else(
                || AttributeForm::String(Value::from(list).to_string()),
                AttributeForm::StringList,
            )
        }
        value => AttributeForm::String(value.to_string()),
    }
}
