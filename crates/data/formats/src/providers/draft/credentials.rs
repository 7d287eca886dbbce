//! The credentials of a user.
//!
//! A credential that cannot be stored is *lost*: the account is imported, but the line is rejected.
//! An account that has lost its only second factor is restricted, because the password alone would
//! otherwise let a person in.

use holdfast_accounts::hash::{self, Reading};
use holdfast_types::FieldViolation;
use holdfast_wire::convert::import::partition_credentials;
use holdfast_wire::v1;
use v1::credential::Value;

use super::AccountDraft;
use crate::json::{self, CredentialJson};
use crate::providers::credential::{self, Credential};
use crate::providers::meaning::FieldMeaning;
use crate::providers::password::{self, HashError, HashParts};
use crate::providers::suspect::{AmbiguousField, SuspectedContent};
use crate::providers::{guess, login_block, names};
use crate::table::cell;

/// The code of the restriction for an account whose second factor could not be imported.
const SECOND_FACTOR_LOST_CODE: &str = "second_factor_lost";

/// What is known about a user's second factors.
#[derive(Default)]
pub(super) struct SecondFactorEvidence {
    /// A field that shows that the user has a second factor.
    shown_by: Option<String>,
    /// Whether a second factor has been reported as lost, because it cannot be stored.
    is_lost: bool,
    /// Whether a field says that MFA is off. A TOTP secret then belongs to an unfinished setup.
    is_off: bool,
    /// The name of the field with the TOTP secret, and the secret.
    secret: Option<(String, String)>,
    is_hex: bool,
    settings: Vec<(&'static str, String)>,
    /// The name of the field with the recovery codes, and the codes.
    codes: Option<(String, Vec<String>)>,
}

impl AccountDraft {
    /// Adds a credential from this field.
    pub(in crate::providers) fn add_credential(&mut self, field: &str, credential: Credential) {
        let is_password = matches!(credential.value, Value::PasswordHash(_));
        if self.mapping.without_credentials || self.is_ignored(field) {
            return self
                .rest
                .ignore_credential(&credential.kind(), self.mapping.without_credentials);
        }
        // The cluster would reject the whole account because of one invalid credential.
        let all = self.rest.credentials.iter().chain([&credential]);
        let (_, faults) = partition_credentials(all.cloned().map(Credential::into_message).collect());
        match faults.first() {
            Some(fault) if is_password => self.report_lost_credential(field, &fault.description),
            Some(fault) => self.report_lost_factor(field, &fault.description),
            None => self.rest.credentials.push(credential),
        }
    }

    /// Adds credentials from a JSON array in Holdfast's export format.
    pub(super) fn add_credential_list(&mut self, field: &str, list: &str) -> Result<(), String> {
        for listed in json::parse_list::<CredentialJson>(list)? {
            let mut past = listed.into_message()?;
            if let Some(value) = past.value.take() {
                let mut credential =
                    Credential::from(value).with_name(std::mem::take(&mut past.display_name));
                credential.past = Some(Box::new(past));
                self.add_credential(field, credential);
            }
        }
        Ok(())
    }

    fn is_ignored(&self, field: &str) -> bool {
        self.mapping.mark_seen_and_get_meaning(field) == Some(&FieldMeaning::Ignore)
    }

    /// Records that a credential cannot be stored. It does not count as lost if
    /// `--without-credentials` or `--map ignore` excludes it.
    pub(in crate::providers) fn report_lost_credential(&mut self, field: &str, why: &str) {
        match self.mapping.without_credentials || self.is_ignored(field) {
            true => self
                .rest
                .ignore_credential(field, self.mapping.without_credentials),
            false => self.rest.lost.push(FieldViolation::new(field, why)),
        }
    }

    /// Records that a second factor cannot be stored.
    pub(in crate::providers) fn report_lost_factor(&mut self, field: &str, why: &str) {
        self.report_lost_credential(field, why);
        if !self.is_ignored(field) && !self.factors.is_lost {
            self.factors.shown_by = Some(field.to_owned());
            self.factors.is_lost = true;
        }
    }

    /// Records that this field shows that the user has a second factor.
    pub(in crate::providers) fn mark_has_second_factor(&mut self, field: &str) {
        self.factors.shown_by.get_or_insert_with(|| field.to_owned());
    }

    /// Adds a password from its parts.
    pub(in crate::providers) fn add_password(&mut self, field: &str, parts: HashParts) {
        match parts.build_hash(&self.mapping.hash) {
            Ok(hash) => self.add_password_hash(field, hash),
            Err(unusable) => self.report_lost_credential(field, &unusable.message()),
        }
    }

    pub(in crate::providers) fn add_password_hash(&mut self, field: &str, hash: String) {
        if hash::read(&hash) == Reading::Unlisted {
            let why = "the hash has a scheme that Holdfast does not list; the login service must know it";
            self.rest.note(field, why);
        }
        self.add_credential(field, Credential::from_password_hash(hash));
    }

    pub(in crate::providers) fn add_password_part(
        &mut self,
        field: &str,
        setting: &'static str,
        mut text: String,
    ) {
        if setting == "hash" {
            // Unix locks an account with a `!` before its hash.
            if text
                .strip_prefix('!')
                .is_some_and(|rest| hash::fault(rest).is_none())
            {
                self.restrict(field, "locked");
                text.remove(0);
            }
            if password::means_no_password(&text) {
                return self.rest.note(field, "the user has no password");
            }
            if self.password.0.get("hash").is_some() {
                let other = "another column has the user's current password";
                if !is_old_password_column(&self.password.1) || is_old_password_column(field) {
                    return self.rest.leave_out_credential(field, other);
                }
                self.rest.leave_out_credential(&self.password.1, other);
            }
            field.clone_into(&mut self.password.1);
        }
        self.password.0.set(setting, text);
    }

    pub(super) fn add_totp_part(&mut self, field: &str, part: &'static str, text: String) {
        match part {
            // A column such as `mfa` may hold a yes/no flag instead of the TOTP secret.
            "secret" if login_block::is_negation(&text) || login_block::parse_flag(&text).is_ok() => {
                self.add_factor_flag(field, &text)
            }
            "secret" if self.factors.secret.is_some() => self.add_totp(field, &text),
            "secret" => self.factors.secret = Some((field.to_owned(), text)),
            "secret_hex" => {
                self.factors.is_hex = true;
                self.factors.secret = Some((field.to_owned(), text));
            }
            _ => self.factors.settings.push((part, text)),
        }
    }

    /// Adds the secret of an authenticator app, in Base32 or as an `otpauth://` address.
    pub(in crate::providers) fn add_totp(&mut self, field: &str, text: &str) {
        self.add_parsed_totp(field, credential::parse_totp(text, &self.factors.settings));
    }

    fn add_parsed_totp(&mut self, field: &str, totp: Result<v1::Totp, String>) {
        match totp {
            Ok(totp) => self.add_credential(field, Value::Totp(totp).into()),
            Err(why) => self.report_lost_factor(field, &why),
        }
    }

    /// Adds a value that says whether the user has a second factor.
    pub(in crate::providers) fn add_factor_flag(&mut self, field: &str, text: &str) {
        // The column may hold a JSON list of the user's second factors, here an empty one.
        if matches!(text, "[]" | "{}") {
            return;
        }
        if !login_block::is_negation(text) {
            return self.mark_has_second_factor(field);
        }
        // A flag for SMS or email codes does not turn the TOTP secret off.
        let name = names::normalize(field);
        self.factors.is_off |= !["sms", "mail", "phone"].iter().any(|kind| name.contains(kind));
    }

    /// Handles a status column in a row that was joined with a table of second factors. Returns
    /// `false` if the value does not describe the second factor, and so may be the account's
    /// status.
    pub(super) fn try_add_second_factor_status(&mut self, text: &str) -> bool {
        let is_only_sign = self
            .factors
            .shown_by
            .as_deref()
            .is_none_or(guess::is_second_factor_type_column);
        let has_factor = self.factors.shown_by.is_some() || self.factors.secret.is_some();
        let is_unfinished = ["unverified", "unconfirmed"].contains(&names::normalize(text).as_str());
        if !(is_unfinished && has_factor && is_only_sign) {
            return login_block::status_effect(text) == login_block::LoginEffect::None;
        }
        self.factors.shown_by = None;
        self.factors.is_off = true;
        true
    }

    /// Adds recovery codes from a JSON array, a PostgreSQL array, or a text with separators.
    pub(super) fn add_recovery_codes(&mut self, field: &str, list: &str) {
        let items = list.trim_matches(['{', '}']);
        let codes = match cell::parse_list(items) {
            Ok(codes) if list.starts_with('[') => codes,
            // A hash that contains commas is quoted.
            _ if items.starts_with('"') => {
                cell::parse_list(&format!("[{items}]")).unwrap_or_else(|_| vec![items.to_owned()])
            }
            _ => items
                .split([',', ';', '|', ' ', '\n'])
                .map(str::to_owned)
                .collect(),
        };
        for code in codes.iter().filter(|code| !code.is_empty()) {
            self.add_recovery_code(field, code);
        }
    }

    pub(super) fn add_recovery_code(&mut self, field: &str, code: &str) {
        let (_, codes) = self
            .factors
            .codes
            .get_or_insert_with(|| (field.to_owned(), Vec::new()));
        codes.push(code.to_owned());
    }

    /// Adds the credentials whose parts were in several fields. Returns the kinds of suspicious
    /// fields that need not be reported, because a known field has supplied that credential.
    pub(super) fn finish_credentials(&mut self) -> Vec<SuspectedContent> {
        self.finish_password();
        let is_unused = self.factors.is_off && self.factors.shown_by.is_none();
        let unused = "the user has not turned the second factor on";
        match self.factors.secret.take() {
            Some((field, _)) if is_unused => self.rest.leave_out_credential(&field, unused),
            Some((field, text)) if self.factors.is_hex => {
                let secret =
                    credential::decode_bytes(&text, "hex").ok_or_else(|| "is not hexadecimal".to_owned());
                let totp = secret.and_then(|secret| credential::build_totp(secret, &self.factors.settings));
                self.add_parsed_totp(&field, totp);
            }
            Some((field, text)) => self.add_totp(&field, &text),
            None => {}
        }
        match self.factors.codes.take() {
            Some((field, _)) if is_unused => self.rest.leave_out_credential(&field, unused),
            Some((field, codes)) if codes.iter().all(|code| hash::fault(code).is_none()) => {
                self.add_credential(&field, Credential::from_recovery_codes(codes));
            }
            Some((field, _)) => self.report_lost_factor(
                &field,
                "has codes that are not hashes in a known form, and a code is never stored as it is",
            ),
            None => {}
        }
        if self.mapping.without_credentials {
            return vec![
                SuspectedContent::Password,
                SuspectedContent::Factor,
                SuspectedContent::TotpLikeValue,
            ];
        }
        let has = |is: fn(&Value) -> bool| self.rest.credentials.iter().any(|one| is(&one.value));
        let has_password = has(|value| matches!(value, Value::PasswordHash(_)));
        let has_factor = has(|value| matches!(value, Value::Totp(_) | Value::Passkey(_)));
        let has_app = has(|value| matches!(value, Value::Totp(_)));
        let shown_by = self.factors.shown_by.take();
        if let Some(field) = shown_by.as_ref().filter(|_| !has_factor) {
            self.restrict_for_lost_second_factor(field);
        }
        let settled = [
            (SuspectedContent::Password, has_password),
            (SuspectedContent::TotpLikeValue, has_app || is_unused),
            (
                SuspectedContent::Factor,
                has_factor || is_unused || shown_by.is_some(),
            ),
        ];
        settled
            .into_iter()
            .filter_map(|(suspicion, is)| is.then_some(suspicion))
            .collect()
    }

    fn finish_password(&mut self) {
        let (parts, field) = std::mem::take(&mut self.password);
        if parts.get("hash").is_none() {
            return;
        }
        // If the file has a salt or algorithm column, a missing hash setting affects all its users,
        // not only this one.
        let has_parts = parts.get("salt").or(parts.get("algorithm")).is_some();
        // For a database view, keep a prefix such as `{bcrypt}`. A live migration writes the hash
        // back to the old database, where Spring needs that prefix.
        let text = parts
            .get("hash")
            .filter(|_| self.mapping.is_view)
            .map(str::to_owned);
        match parts.build_hash(&self.mapping.hash) {
            Ok(hash) => {
                let labelled = text.filter(|text| hash::strip_scheme_label(text) == hash);
                self.add_password_hash(&field, labelled.unwrap_or(hash));
                self.rest.password_field = Some(field);
            }
            Err(HashError::Missing(setting))
                if has_parts && !self.mapping.without_credentials && !self.mapping.is_view =>
            {
                let what = "cannot be checked without knowing how it was made";
                self.rest.ambiguous_fields.push(AmbiguousField::new(
                    &field,
                    what,
                    &format!("Add --hash {setting}"),
                ));
            }
            Err(unusable) => self.report_lost_credential(&field, &unusable.message()),
        }
    }

    fn restrict_for_lost_second_factor(&mut self, field: &str) {
        self.restrict(field, SECOND_FACTOR_LOST_CODE);
        let what = match self.factors.is_lost {
            true => "was the user's only second factor",
            false => "shows that the user has a second factor, but the file lacks its secret",
        };
        let ignore = holdfast_text::shell_quote(&format!("ignore={field}"));
        let price = match self.factors.is_lost {
            true => ". That also leaves out this field of all other users, even if it could be stored",
            false => "",
        };
        let why = format!(
            "{what}, so the account has the restriction {SECOND_FACTOR_LOST_CODE}. Lift it when the user has a new one, \
             or add --map {ignore} to let such users in without{price}"
        );
        self.report_lost_credential(field, &why);
    }
}

/// Whether a column's name says that it holds the user's previous password.
fn is_old_password_column(field: &str) -> bool {
    let name = names::normalize(field);
    ["old", "legacy", "prev", "former"]
        .iter()
        .any(|word| name.contains(word))
}
