//! The id and the identifiers of a user.

use holdfast_accounts::normalize::canonicalize;
use holdfast_types::{AccountId, IdentifierKind, RealmConfig};
use holdfast_wire::v1;
use serde_json::Value;

use super::AccountDraft;
use crate::json::{self, IdentifierJson, VerificationJson};
use crate::providers::Service;
use crate::providers::fields::Fields;

impl AccountDraft {
    /// Uses the service's id for the account, so that references to it stay valid. An id that
    /// Holdfast does not allow becomes an external identifier. So does an id that contains an email
    /// address, because ids appear in logs.
    pub(in crate::providers) fn set_id(&mut self, service: Service, id: &str) {
        if AccountId::new(id).is_ok() && !id.contains('@') {
            id.clone_into(&mut self.account.account_id);
        } else {
            self.add_external(service.name(), id);
        }
    }

    /// Adds an email address. An address without a full domain, such as `admin@localhost`, becomes
    /// an attribute. Any other invalid address is kept, so that the import rejects the account and
    /// says why.
    pub(in crate::providers) fn add_email(&mut self, value: &str, verified: bool) {
        let kind = IdentifierKind::Email;
        if self.add_identifier(kind, "", value, verified).is_some() {
            return;
        }
        match canonicalize(kind, &format!("{value}.example"), "", &RealmConfig::default()) {
            Ok(_) => self.demote_identifier_to_attribute(kind, "email", value),
            Err(_) => self.add_unvalidated_identifier(kind, "", value, verified),
        }
    }

    /// Adds a phone number. If it is not in international form, it becomes an attribute. `login`
    /// says whether the user could log in with it.
    pub(in crate::providers) fn add_phone(&mut self, value: &str, verified: bool, login: bool) {
        let count = self.rest.claims.len();
        match self.add_identifier(IdentifierKind::Phone, "", value, verified) {
            None => self.demote_identifier_to_attribute(IdentifierKind::Phone, "phone_number", value),
            Some(at) if at == count && !login => {
                self.account.identifiers[at].login_enabled = Some(false);
            }
            Some(_) => {}
        }
    }

    /// Adds an `email`, `phone` or `username`.
    pub(in crate::providers) fn add_table_identifier(&mut self, kind: &str, value: &str, verified: bool) {
        match kind {
            "email" => self.add_email(value, verified),
            "phone" if self.mapping.omits_plus => {
                self.add_phone(&restore_plus_prefix(value.to_owned()), verified, true)
            }
            "phone" => self.add_possibly_national_phone(value, verified),
            _ => self.add_username_from_table(value, verified),
        }
    }

    /// Adds a phone number that may lack its country code. If the realm has no default phone
    /// region, such a number is sent unvalidated, so that the cluster's error asks for a region.
    fn add_possibly_national_phone(&mut self, value: &str, verified: bool) {
        const PHONE_DIGITS_MIN: usize = 4;
        let is_national = !value.starts_with('+')
            && !value.contains(char::is_alphabetic)
            && value.matches(char::is_numeric).count() >= PHONE_DIGITS_MIN;
        match is_national && self.mapping.rules.default_phone_region.is_empty() && !self.mapping.mirrors {
            true => self.add_unvalidated_identifier(IdentifierKind::Phone, "", value, verified),
            false => self.add_phone(value, verified, true),
        }
    }

    /// Adds identifiers from a JSON array in Holdfast's export format. It may repeat those of other
    /// columns.
    pub(super) fn add_identifier_list(&mut self, list: &str) -> Result<(), String> {
        for mut listed in json::parse_list::<IdentifierJson>(list)? {
            let kind = match json::kind(&listed.kind) {
                Ok(v1::IdentifierKind::Email) => IdentifierKind::Email,
                Ok(v1::IdentifierKind::Phone) => IdentifierKind::Phone,
                Ok(v1::IdentifierKind::Username) => IdentifierKind::Username,
                Ok(v1::IdentifierKind::External) => IdentifierKind::External,
                _ => return Err("each kind must be email, phone, username or external".to_owned()),
            };
            let at = self.add_identifier(kind, &listed.issuer, &listed.value, false);
            let at =
                at.unwrap_or_else(|| self.push_identifier(kind, &listed.issuer, &listed.value, Vec::new()));
            let known = &mut self.account.identifiers[at];
            listed.kind = std::mem::take(&mut known.kind);
            if let Some(given) = &mut listed.verification
                && given.method.is_empty()
                && given.is_verified()
            {
                given.method = verified_by_import().method;
            }
            listed.verification = listed.verification.or(known.verification.take());
            *known = listed;
        }
        Ok(())
    }

    /// Adds a user name. Many programs allow an email address or a phone number as user name. These
    /// become identifiers of their own kind. Any other name that Holdfast does not allow becomes an
    /// external identifier of the realm's `username_issuer`, or else an attribute.
    pub(in crate::providers) fn add_username(&mut self, value: &str) {
        self.add_username_from_table(value, false);
    }

    /// Like [`AccountDraft::add_username`]. `verified` is ignored if the name is an email or a
    /// phone number.
    fn add_username_from_table(&mut self, value: &str, verified: bool) {
        let kind = match value {
            _ if value.contains('@') => IdentifierKind::Email,
            _ if value.starts_with('+') => IdentifierKind::Phone,
            _ => IdentifierKind::Username,
        };
        let verified = verified && kind == IdentifierKind::Username;
        let count = self.rest.claims.len();
        if let Some(at) = self.add_identifier(kind, "", value, verified) {
            if at == count && kind != IdentifierKind::Username && self.mapping.is_view {
                let what = "it became an email address or a phone number, so the account has no user name";
                self.rest.note("username", what);
            }
            return;
        }
        let issuer = self.mapping.rules.username_issuer.clone();
        if !issuer.is_empty()
            && self
                .add_identifier(IdentifierKind::External, &issuer, value, verified)
                .is_some()
        {
            return self
                .rest
                .note("username", "it became an external identifier, and still logs in");
        }
        self.demote_identifier_to_attribute(kind, "username", value);
    }

    /// Adds an external identifier from a table. Tables give no verification, so it is unverified.
    pub(in crate::providers) fn add_table_external_id(&mut self, issuer: &str, subject: &str) {
        if self
            .add_identifier(IdentifierKind::External, issuer, subject, false)
            .is_none()
        {
            self.add_unvalidated_identifier(IdentifierKind::External, issuer, subject, false);
        }
    }

    fn demote_identifier_to_attribute(&mut self, kind: IdentifierKind, name: &str, value: &str) {
        self.demoted
            .get_or_insert_with(|| new_identifier(kind, "", value));
        let why = "it is not a valid identifier, so it became an attribute and cannot be used to log in";
        self.demote_to_attribute(name, value, why);
    }

    /// Adds an identifier that failed local validation, so that the cluster accepts or rejects it.
    fn add_unvalidated_identifier(
        &mut self,
        kind: IdentifierKind,
        issuer: &str,
        value: &str,
        verified: bool,
    ) {
        let new = new_identifier(kind, issuer, value);
        let is_same = |known: &IdentifierJson| (&known.kind, &known.value) == (&new.kind, &new.value);
        let known = self.account.identifiers.iter().position(is_same);
        let at = known.unwrap_or_else(|| self.push_identifier(kind, issuer, value, Vec::new()));
        if verified {
            self.account.identifiers[at].verification = Some(verified_by_import());
        }
    }

    /// If the account's only identifier was invalid and became an attribute, its owner could not
    /// log in. So this adds the invalid identifier back, and the import then rejects the account
    /// with the reason.
    pub(in crate::providers) fn restore_sole_demoted_identifier(&mut self) {
        if let Some(demoted) = self
            .demoted
            .take()
            .filter(|_| self.account.identifiers.is_empty() && !self.mapping.is_view)
        {
            self.account.identifiers.push(demoted);
            self.rest.claims.push(Vec::new());
        }
    }

    /// Adds the user's subject at another issuer. The user has logged in there, so it counts as
    /// verified.
    pub(in crate::providers) fn add_external(&mut self, issuer: &str, subject: &str) {
        if self
            .add_identifier(IdentifierKind::External, issuer, subject, true)
            .is_none()
        {
            let why = "it cannot be an external identifier";
            self.rest.leave_out(issuer, &Value::from(subject), why);
        }
    }

    /// Adds an identifier, unless the account has it already. Returns its position, or `None` if it
    /// is not valid.
    fn add_identifier(
        &mut self,
        kind: IdentifierKind,
        issuer: &str,
        value: &str,
        verified: bool,
    ) -> Option<usize> {
        let canonical = canonicalize(kind, value, issuer, &self.mapping.rules).ok()?;
        let claim = canonical.claim_bytes();
        let at = match self.rest.claims.iter().position(|known| *known == claim) {
            Some(at) => at,
            None => self.push_identifier(kind, issuer, value, claim),
        };
        if verified {
            self.account.identifiers[at].verification = Some(verified_by_import());
        }
        Some(at)
    }

    /// Adds an identifier and returns its position.
    fn push_identifier(&mut self, kind: IdentifierKind, issuer: &str, value: &str, claim: Vec<u8>) -> usize {
        self.account.identifiers.push(new_identifier(kind, issuer, value));
        self.rest.claims.push(claim);
        self.rest.claims.len() - 1
    }

    /// Takes the email address, and whether it is verified.
    pub(in crate::providers) fn take_email(&mut self, fields: &mut Fields) -> Result<(), String> {
        let verified = fields.take_bool("email_verified")? == Some(true);
        if let Some(email) = fields.take_text("email")? {
            self.add_email(&email, verified);
        }
        Ok(())
    }
}

fn new_identifier(kind: IdentifierKind, issuer: &str, value: &str) -> IdentifierJson {
    IdentifierJson {
        kind: kind.name().to_lowercase(),
        issuer: issuer.to_owned(),
        value: value.to_owned(),
        ..IdentifierJson::default()
    }
}

fn verified_by_import() -> VerificationJson {
    VerificationJson {
        state: "VERIFIED".to_owned(),
        method: "import".to_owned(),
        verify_time: None,
    }
}

/// Restores the `+` of a phone number if a spreadsheet has removed it. Use this only for services
/// whose numbers always have the `+`.
pub(in crate::providers) fn restore_plus_prefix(number: String) -> String {
    if number.bytes().all(|byte| byte.is_ascii_digit()) {
        format!("+{number}")
    } else {
        number
    }
}
