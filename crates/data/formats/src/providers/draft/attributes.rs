//! The fields of a user that become attributes. Those of unknown meaning are examined first, down
//! to each value in their lists and objects.

use holdfast_accounts::limits::{ATTRIBUTES_MAX, STRINGS_MAX};
use serde_json::Value;

use super::{Draft, yaml};
use crate::json::{self, AttributeForm};
use crate::providers::fields::{self, Fields, is_empty};
use crate::providers::left_out::NO_FIELD;
use crate::providers::suspect::{self, Suspicion};
use crate::providers::{keys, names};

impl Draft {
    /// Adds the fields that the reader of a service has not taken. Those in `bookkeeping` are only
    /// for the service's own use, and are left out.
    pub(in crate::providers) fn take_remaining(
        &mut self,
        mut fields: Fields,
        bookkeeping: &[&str],
    ) -> Result<(), String> {
        for name in bookkeeping {
            if let Some(value) = fields.take(name) {
                self.rest.leave_out(name, &value, NO_FIELD);
            }
        }
        fields
            .rest()
            .try_for_each(|(name, value)| self.field(&name, value))
    }

    /// Adds a field whose meaning the service does not define, such as metadata. An object becomes
    /// an attribute for each of its fields.
    pub(in crate::providers) fn field(&mut self, name: &str, value: Value) -> Result<(), String> {
        let mapping = self.mapping.clone();
        let taken = match (mapping.meet(name), value) {
            (Some(meaning), value) => self.take(meaning, name, value),
            (None, Value::Object(fields)) => {
                let mut fields = fields.into_iter();
                return fields.try_for_each(|(field, value)| self.field(&format!("{name}.{field}"), value));
            }
            (None, value) => self.unknown(name, name, value),
        };
        taken.map_err(|why| format!("{name}: {why}"))
    }

    /// Adds what is harmless of a value as an attribute.
    pub(super) fn unknown(&mut self, name: &str, attribute: &str, mut value: Value) -> Result<(), String> {
        self.examine(name, &mut value)?;
        if !name.is_ascii() {
            self.rest
                .note(name, "the attribute has this name in Latin letters");
        }
        self.attribute(attribute, value);
        Ok(())
    }

    /// Takes the assigned fields out of a value that has a meaning itself, so that nothing else in
    /// it is suspect.
    pub(super) fn without_mapped(&mut self, name: &str, mut value: Value) -> Result<Value, String> {
        if self.mapping.looks_into(name) {
            let before = std::mem::replace(&mut self.is_trusting, true);
            self.examine(name, &mut value)?;
            self.is_trusting = before;
        }
        Ok(value)
    }

    /// Records that these fields cannot be stored.
    pub(in crate::providers) fn leave_out(&mut self, path: &str, fields: Fields) -> Result<(), String> {
        let known = self.suspects.len();
        for (name, mut value) in fields.rest() {
            let name = format!("{path}{name}");
            self.examine_inner(&name, &mut value)
                .map_err(|why| format!("{name}: {why}"))?;
            self.rest.leave_out(&name, &value, NO_FIELD);
        }
        // What is not stored reveals no secret.
        let new = self.suspects.split_off(known);
        let new = new
            .into_iter()
            .filter(|(_, suspicion)| *suspicion != Suspicion::Random);
        self.suspects.extend(new);
        Ok(())
    }

    /// Removes from a value what must not be in an attribute, and notes what is suspect.
    fn examine(&mut self, name: &str, value: &mut Value) -> Result<(), String> {
        match value {
            _ if is_empty(value) => {}
            Value::Object(fields) => {
                // `{"name":"api_key","value":…}` is a field, too.
                let label = ["name", "Name", "key", "type"]
                    .iter()
                    .find_map(|key| fields.get(*key)?.as_str());
                let label = label.map(str::to_owned);
                let mut removed = Vec::new();
                for (field, value) in fields.iter_mut() {
                    let own = label.as_ref().filter(|_| field.eq_ignore_ascii_case("value"));
                    if self.examine_inner(&format!("{name}.{}", own.unwrap_or(field)), value)? {
                        removed.push(field.clone());
                    }
                }
                fields.retain(|field, _| !removed.contains(field));
            }
            Value::Array(list) => {
                let mut kept = Vec::with_capacity(list.len());
                for mut item in std::mem::take(list) {
                    let was_null = item.is_null();
                    self.examine(name, &mut item)?;
                    kept.extend((was_null || !item.is_null()).then_some(item));
                }
                *list = kept;
            }
            Value::String(text) if let Some(parsed) = parsed(text) => {
                let mut examined = parsed.clone();
                self.examine(name, &mut examined)?;
                if examined != parsed {
                    *text = examined.to_string();
                }
            }
            Value::String(text) if yaml::is_yaml(text) => {
                *text = self.examine_yaml(name, text)?;
                if suspect::is_suspect_as_a_whole(name) {
                    self.examine_single(name, value);
                }
            }
            _ => self.examine_single(name, value),
        }
        Ok(())
    }

    /// Examines each value in a text with YAML. Returns the lines from which none was taken out.
    fn examine_yaml(&mut self, name: &str, text: &str) -> Result<String, String> {
        let mut kept = String::new();
        for line in yaml::lines(name, text) {
            let mut is_harmless = true;
            for (path, text) in line.values {
                let mut value = Value::from(text);
                match self.mapping.clone().meet(&path).filter(|_| path != name) {
                    Some(meaning) => self.take(meaning, &path, value.take())?,
                    None => self.examine_single(&path, &mut value),
                }
                is_harmless &= !value.is_null();
            }
            if is_harmless {
                kept.push_str(line.text);
            }
        }
        Ok(kept)
    }

    /// Examines a field inside another one. Returns whether it was taken out.
    fn examine_inner(&mut self, name: &str, value: &mut Value) -> Result<bool, String> {
        let was_null = value.is_null();
        match self.mapping.clone().meet(name) {
            Some(meaning) => self.take(meaning, name, value.take())?,
            None => self.examine(name, value)?,
        }
        Ok(value.is_null() && !was_null)
    }

    fn examine_single(&mut self, name: &str, value: &mut Value) {
        if self.is_trusting {
            return;
        }
        let text = fields::text(value).unwrap_or_default();
        let is_provider = ["provider", "providers"].iter().any(|end| name.ends_with(end));
        // The path may name the provider, as `identities.google.userId` does.
        let is_login = || {
            name.contains("identities")
                && name
                    .split(['.', '[', ']'])
                    .any(|part| names::issuer(part).is_some())
        };
        if (is_provider && names::issuer(text.trim_start_matches("oauth_")).is_some()) || is_login() {
            self.provider
                .get_or_insert_with(|| keys::before_token(name).to_owned());
        }
        let Some(suspicion) = suspect::suspicion(name, text.trim()) else {
            return;
        };
        self.rest.findings.push((name.to_owned(), suspicion));
        let name = keys::before_token(name);
        match suspicion {
            Suspicion::Totp => self.totp(name, text.trim()),
            Suspicion::RecoveryCodes => self.recovery_code(name, text.trim()),
            Suspicion::Secret => self.rest.leave_out_secret(name),
            // The doubt may be settled, and a secret must not be stored even then.
            Suspicion::Password | Suspicion::Factor | Suspicion::AppSecret => {
                self.rest.leave_out_secret(name);
                self.suspects.push((name.to_owned(), suspicion));
            }
            Suspicion::Bar | Suspicion::Random => return self.suspects.push((name.to_owned(), suspicion)),
        }
        *value = Value::Null;
    }

    /// Adds an attribute. A name that is not allowed is replaced by the closest one that is.
    pub(in crate::providers) fn attribute(&mut self, name: &str, value: Value) {
        /// One attribute is reserved for the time of creation, which is added last.
        const MAX: usize = ATTRIBUTES_MAX - 1;
        if is_empty(&value) {
            return;
        }
        let attributes = &mut self.account.attributes;
        let mut free = names::attribute(name);
        if attributes.contains_key(&free) {
            free = names::distinct_attribute(name);
            self.rest.note(
                name,
                "another field has the same name, so the attribute's name has a suffix",
            );
        }
        if attributes.contains_key(&free) {
            self.rest
                .leave_out(name, &value, "another field has the same name");
        } else if attributes.len() >= MAX {
            self.rest
                .leave_out(name, &value, "the account has too many attributes");
        } else {
            attributes.insert(free, form(value));
        }
    }
}

/// The object or list in a text with JSON.
fn parsed(text: &str) -> Option<Value> {
    let is_json = text.trim_start().starts_with(['{', '[']);
    let mut object = is_json.then(|| json::object(&format!("{{\"\":{text}}}")))?.ok()?;
    object.remove("").filter(|_| object.is_empty())
}

/// The attribute for a single value or a list.
fn form(value: Value) -> AttributeForm {
    match value {
        Value::Bool(truth) => AttributeForm::Bool(truth),
        Value::String(text) => AttributeForm::String(text),
        Value::Number(number) => match (number.as_i64(), number.as_f64()) {
            (Some(whole), _) => AttributeForm::Int64(whole),
            (None, Some(float)) if !number.is_u64() => AttributeForm::Double(float),
            _ => AttributeForm::String(number.to_string()),
        },
        Value::Array(list) if list.len() <= STRINGS_MAX => {
            let texts: Option<Vec<String>> = list.iter().map(fields::text).collect();
            // A list of objects is kept as JSON.
            texts.map_or_else(
                || AttributeForm::String(Value::from(list).to_string()),
                AttributeForm::StringList,
            )
        }
        value => AttributeForm::String(value.to_string()),
    }
}
