//! Checks restrictions, legal holds, and the reason given for a purge. The field paths in
//! violations follow the protobuf messages of `LifecycleService`.

use std::collections::BTreeMap;

use holdfast_types::LegalHold;

use super::{Check, INVALID_NAME_MESSAGE, is_valid_name};
use crate::limits::{ACTOR_BYTES_MAX, CASE_REFERENCE_BYTES_MAX, LEGAL_HOLDS_MAX, TIMESTAMP_SECONDS_RANGE};
use crate::{NewRestriction, RestrictionEnd, RestrictionTerms};

impl Check<'_> {
    /// Checks a restriction to add.
    pub(crate) fn validate_restriction(&mut self, new: &NewRestriction) {
        self.validate_restriction_code(&new.code);
        self.check_case_reference("case_reference", &new.case_reference);
        let now = self.ctx.now;
        match new.end {
            Some(RestrictionEnd::At(time)) => self.require(
                time > now,
                "expire_time",
                "is not in the future, so the restriction would end at once",
            ),
            Some(RestrictionEnd::After(ms)) => {
                self.require(ms > 0, "duration", "must be more than 0");
                let end = i64::try_from(now.plus(ms).0 / 1_000);
                self.require(
                    end.is_ok_and(|end| TIMESTAMP_SECONDS_RANGE.contains(&end)),
                    "duration",
                    "is too long: the restriction would end after the year 9999",
                );
            }
            None => {}
        }
    }

    /// Checks the code of a single restriction.
    pub(crate) fn validate_restriction_code(&mut self, code: &str) {
        self.require(is_valid_name(code, "_"), "code", INVALID_NAME_MESSAGE);
    }

    /// Checks the expiries and case references of restrictions that are set together with other
    /// fields of an account. An expiry may be in the past, because it may come from an export.
    pub(super) fn check_restriction_terms(&mut self, terms: &BTreeMap<String, RestrictionTerms>) {
        for terms in terms.values() {
            self.check_case_reference("account.restrictions.case_reference", &terms.case_reference);
        }
    }

    /// Checks the case reference of a legal hold.
    pub(crate) fn validate_case_reference(&mut self, field: &str, reference: &str) {
        self.require(!reference.trim().is_empty(), field, "must name the case");
        self.check_case_reference(field, reference);
    }

    /// Checks the case reference of a new legal hold. Surrounding white space is rejected: it is
    /// hard to see, and would make the hold hard to lift.
    pub(crate) fn validate_new_case_reference(&mut self, field: &str, reference: &str) {
        self.validate_case_reference(field, reference);
        let is_trimmed = reference.trim() == reference;
        self.require(is_trimmed, field, "must not begin or end with white space");
    }

    /// Checks that the request says why it deletes data permanently.
    pub(crate) fn require_reason(&mut self, reason: &str) {
        self.require(
            !reason.trim().is_empty(),
            "context.reason",
            "is required, because a purge cannot be undone; say why the data is deleted now",
        );
    }

    /// Checks the legal holds of an account to restore. `holds` is sorted by case.
    pub(crate) fn validate_legal_holds(&mut self, holds: &[LegalHold]) {
        let field = "account.legal_holds";
        self.require_at_most(field, holds.len(), LEGAL_HOLDS_MAX, "legal holds");
        let is_once = holds
            .windows(2)
            .all(|pair| pair[0].case_reference < pair[1].case_reference);
        self.require(is_once, field, "has two holds for the same case");
        for hold in holds {
            self.validate_case_reference("account.legal_holds.case_reference", &hold.case_reference);
            let field = "account.legal_holds.actor";
            self.require_at_most(field, hold.actor.len(), ACTOR_BYTES_MAX, "bytes");
        }
    }

    /// Checks who set the restrictions of an account to restore. `actors` maps each restriction's
    /// code to its actor.
    pub(crate) fn validate_restriction_actors(&mut self, actors: &BTreeMap<String, String>) {
        let field = "account.restrictions.actor";
        for actor in actors.values() {
            self.require_at_most(field, actor.len(), ACTOR_BYTES_MAX, "bytes");
        }
    }

    pub(super) fn check_case_reference(&mut self, field: &str, reference: &str) {
        self.require_at_most(field, reference.len(), CASE_REFERENCE_BYTES_MAX, "bytes");
        self.require(
            !reference.chars().any(char::is_control),
            field,
            "must not contain control characters",
        );
    }
}
