//! Checks requests about one identifier. The field paths in violations follow the protobuf messages
//! of `IdentifierService`.

use holdfast_types::{CodePurpose, Rejection};

use super::{
    Check, INVALID_NAME_MESSAGE, IdentifierToAdd, RequestedIdentifier, SeenIdentifiers, is_valid_name,
};
use crate::limits::VERIFICATION_CODE_LIFETIME_RANGE_MS;
use crate::{IdentifierRef, NewIdentifier, NewVerificationCode, Redemption};

impl<'a> Check<'a> {
    /// Validates the identifier to release. A release shortens a quarantine that protects the
    /// former owner, so it needs a reason.
    pub(crate) fn validate_quarantine_release(
        &mut self,
        identifier: &'a IdentifierRef,
        reason: &str,
    ) -> Result<RequestedIdentifier<'a>, Rejection> {
        let has_reason = !reason.trim().is_empty();
        self.require(
            has_reason,
            "context.reason",
            "is required: why the identifier is released early",
        );
        self.validate_identifier_and_finish(identifier)
    }

    /// Validates the identifier for which a verification code is created, and the one that it
    /// replaces.
    pub(crate) fn validate_new_verification_code(
        &mut self,
        new: &'a NewVerificationCode,
    ) -> Result<(RequestedIdentifier<'a>, Option<RequestedIdentifier<'a>>), Rejection> {
        self.require(is_valid_name(&new.method, "_"), "method", INVALID_NAME_MESSAGE);
        self.require(
            VERIFICATION_CODE_LIFETIME_RANGE_MS.contains(&new.lifetime_ms),
            "ttl",
            "must be 1 minute to 30 days",
        );
        let replaced = new.replaced.as_ref().and_then(|old| {
            let field = "replaced_identifier";
            let is_allowed = new.purpose == CodePurpose::NewIdentifier;
            self.require(
                is_allowed,
                field,
                "must be left out unless the purpose is NEW_IDENTIFIER",
            );
            self.require(
                old.kind == new.identifier.kind,
                field,
                "must have the kind of the new identifier",
            );
            self.check_identifier_ref(&field, old)
        });
        Ok((self.validate_identifier_and_finish(&new.identifier)?, replaced))
    }

    /// Checks the new password hash that may be sent with a verification code.
    pub(crate) fn validate_redemption(&mut self, redemption: &Redemption) {
        let field = "password_hash";
        match (&redemption.password, redemption.purpose) {
            (Some((_, hash)), CodePurpose::SetPassword | CodePurpose::Return) => self.check_password(hash),
            (Some(_), _) => self.require(
                false,
                field,
                "must be left out unless the purpose is SET_PASSWORD or RETURN",
            ),
            (None, purpose) => self.require(
                purpose != CodePurpose::SetPassword,
                field,
                "is required for the purpose SET_PASSWORD",
            ),
        }
    }

    /// Validates an identifier that redeeming a verification code will add. The rules for new
    /// identifiers are stricter than those for stored ones.
    pub(crate) fn validate_pending_identifier<'n>(
        &self,
        new: &'n NewIdentifier,
    ) -> Result<IdentifierToAdd<'n>, Rejection>
    where
        'a: 'n,
    {
        let mut check = Check::new(self.ctx);
        let wanted = check.check_identifier(&"identifier", new, 0, &mut SeenIdentifiers::default());
        check.finish()?;
        wanted.ok_or_else(|| Rejection::Invalid(Vec::new()))
    }

    /// Validates the only identifier of a request, and ends the check. Fails if there are any
    /// violations.
    fn validate_identifier_and_finish(
        &mut self,
        identifier: &'a IdentifierRef,
    ) -> Result<RequestedIdentifier<'a>, Rejection> {
        let named = self.check_identifier_ref(&"identifier", identifier);
        self.finish()?;
        // `check_identifier_ref` adds a violation if it returns `None`, so `finish` has failed in
        // that case.
        named.ok_or_else(|| Rejection::Invalid(Vec::new()))
    }
}
