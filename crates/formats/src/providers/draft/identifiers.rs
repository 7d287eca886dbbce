//! The id and the identifiers of a user.

use holdfast_accounts::normalize::canonicalize;
use holdfast_types::{AccountId, IdentifierKind, RealmConfig};
use serde_json::Value;

use super::Draft;
use crate::json::{IdentifierJson, VerificationJson};
use crate::providers::Service;
use crate::providers::fields::Fields;

impl Draft {
    /// Uses the service's id for the account, so that references to it stay valid. An id that
    /// Holdfast does not allow becomes an external identifier. So does an id that contains an email
    /// address, because ids appear in logs.
    pub(in crate::providers) fn id(&mut self, service: Service, id: &str) {
        if AccountId::new(id).is_ok() && !id.contains('@') {
            id.clone_into(&mut self.account.account_id);
        } else {
            self.external(service.name(), id);
        }
    }

    /// Adds an email address. One without a full domain, such as `admin@localhost`, becomes an
    /// attribute. Any other invalid one is kept, so that the import rejects the account and says
    /// why.
    pub(in crate::providers) fn email(&mut self, value: &str, verified: bool) {
        let kind = IdentifierKind::Email;
        if self.identifier(kind, "", value, verified).is_some() {
            return;
        }
        match canonicalize(kind, &format!("{value}.example"), "", &RealmConfig::default()) {
            Ok(_) => self.demote_identifier(kind, "email", value),
            Err(_) => self.unchecked(kind, "", value, verified),
        }
    }

    /// Adds a phone number. If it is not in international form, it becomes an attribute. `login`
    /// says whether the user could log in with it.
    pub(in crate::providers) fn phone(&mut self, value: &str, verified: bool, login: bool) {
        let count = self.rest.claims.len();
        match self.identifier(IdentifierKind::Phone, "", value, verified) {
            None => self.demote_identifier(IdentifierKind::Phone, "phone_number", value),
            Some(at) if at == count && !login => {
                self.account.identifiers[at].login_enabled = Some(false);
            }
            Some(_) => {}
        }
    }

    /// Adds a phone number that may lack its country code. The realm's default region then decides.
    pub(in crate::providers) fn phone_of_table(&mut self, value: &str, verified: bool) {
        match value.starts_with('+') {
            true => self.phone(value, verified, true),
            false => self.unchecked(IdentifierKind::Phone, "", value, verified),
        }
    }

    /// Adds a user name. Many programs allow an email address or a phone number as user name. These
    /// become identifiers of their own kind. Any other name that Holdfast does not allow becomes an
    /// attribute.
    pub(in crate::providers) fn username(&mut self, value: &str) {
        self.username_of_table(value, false);
    }

    /// Like [`Draft::username`]. A verified user name does not verify the address that it may be.
    pub(in crate::providers) fn username_of_table(&mut self, value: &str, verified: bool) {
        let kind = match value {
            _ if value.contains('@') => IdentifierKind::Email,
            _ if value.starts_with('+') => IdentifierKind::Phone,
            _ => IdentifierKind::Username,
        };
        let verified = verified && kind == IdentifierKind::Username;
        if self.identifier(kind, "", value, verified).is_none() {
            self.demote_identifier(kind, "username", value);
        }
    }

    /// Adds a subject at another issuer, of which a table does not say whether it is verified.
    pub(in crate::providers) fn external_of_table(&mut self, issuer: &str, subject: &str) {
        if self
            .identifier(IdentifierKind::External, issuer, subject, false)
            .is_none()
        {
            self.unchecked(IdentifierKind::External, issuer, subject, false);
        }
    }

    fn demote_identifier(&mut self, kind: IdentifierKind, name: &str, value: &str) {
        self.demoted.get_or_insert_with(|| identifier(kind, "", value));
        let why = "it is not a valid identifier, so it became an attribute and cannot be used to log in";
        self.demote(name, value, why);
    }

    /// Adds an identifier that only the cluster can judge.
    fn unchecked(&mut self, kind: IdentifierKind, issuer: &str, value: &str, verified: bool) {
        let new = identifier(kind, issuer, value);
        let is_same = |known: &IdentifierJson| (&known.kind, &known.value) == (&new.kind, &new.value);
        let known = self.account.identifiers.iter().position(is_same);
        let at = known.unwrap_or_else(|| self.add(kind, issuer, value, Vec::new()));
        if verified {
            self.account.identifiers[at].verification = Some(verification());
        }
    }

    /// If an account's only identifier became an attribute, its owner could not log in. So the
    /// account gets the identifier back, and the import rejects the account and says why.
    pub(in crate::providers) fn finish_identifiers(&mut self) {
        if let Some(demoted) = self
            .demoted
            .take()
            .filter(|_| self.account.identifiers.is_empty())
        {
            self.account.identifiers.push(demoted);
            self.rest.claims.push(Vec::new());
        }
    }

    /// Adds the user's subject at another issuer. The user has logged in there, so it counts as
    /// verified.
    pub(in crate::providers) fn external(&mut self, issuer: &str, subject: &str) {
        if self
            .identifier(IdentifierKind::External, issuer, subject, true)
            .is_none()
        {
            let why = "it cannot be an external identifier";
            self.rest.leave_out(issuer, &Value::from(subject), why);
        }
    }

    /// Adds an identifier, unless the account has it already. Returns its position, or `None` if it
    /// is not valid.
    fn identifier(
        &mut self,
        kind: IdentifierKind,
        issuer: &str,
        value: &str,
        verified: bool,
    ) -> Option<usize> {
        let canonical = canonicalize(kind, value, issuer, &RealmConfig::default()).ok()?;
        let claim = canonical.claim_bytes();
        let at = match self.rest.claims.iter().position(|known| *known == claim) {
            Some(at) => at,
            None => self.add(kind, issuer, value, claim),
        };
        if verified {
            self.account.identifiers[at].verification = Some(verification());
        }
        Some(at)
    }

    /// Adds an identifier and returns its position.
    fn add(&mut self, kind: IdentifierKind, issuer: &str, value: &str, claim: Vec<u8>) -> usize {
        self.account.identifiers.push(identifier(kind, issuer, value));
        self.rest.claims.push(claim);
        self.rest.claims.len() - 1
    }

    /// Takes the email address, and whether it is verified.
    pub(in crate::providers) fn take_email(&mut self, fields: &mut Fields) -> Result<(), String> {
        let verified = fields.truth("email_verified")? == Some(true);
        if let Some(email) = fields.text("email")? {
            self.email(&email, verified);
        }
        Ok(())
    }
}

fn identifier(kind: IdentifierKind, issuer: &str, value: &str) -> IdentifierJson {
    IdentifierJson {
        kind: kind.name().to_lowercase(),
        issuer: issuer.to_owned(),
        value: value.to_owned(),
        ..IdentifierJson::default()
    }
}

fn verification() -> VerificationJson {
    VerificationJson {
        state: "VERIFIED".to_owned(),
        method: "import".to_owned(),
        verify_time: None,
    }
}

/// Restores the `+` of a phone number if a spreadsheet has removed it. Only for services that
/// always store it.
pub(in crate::providers) fn with_plus(number: String) -> String {
    if number.bytes().all(|byte| byte.is_ascii_digit()) {
        format!("+{number}")
    } else {
        number
    }
}
