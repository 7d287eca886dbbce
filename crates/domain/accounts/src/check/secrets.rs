//! Checks the secrets of an account that is imported from an export.

use std::collections::BTreeSet;

use super::{Check, INVALID_NAME_MESSAGE, is_valid_name};
use crate::NewAccount;
use crate::limits::{CLOCK_SKEW_MS_MAX, CONSENT_DECISIONS_MAX, CONSENT_TEXT_BYTES_MAX};

impl Check<'_> {
    pub(super) fn check_secrets(&mut self, new: &NewAccount) {
        const FUTURE_TIME_MESSAGE: &str = "is in the future";
        let Some(secrets) = &new.secrets else {
            return;
        };
        let latest = self.ctx.now.plus(CLOCK_SKEW_MS_MAX);
        let ids: BTreeSet<_> = new.credentials.iter().map(|one| one.id).collect();
        self.require(
            ids.len() == new.credentials.len(),
            "secrets.credentials",
            "have the same id twice",
        );
        let activity = &secrets.activity;
        for (name, attempt) in [
            ("last_success", &activity.last_success),
            ("last_failure", &activity.last_failure),
        ] {
            let Some(attempt) = attempt else { continue };
            self.require(
                is_valid_name(&attempt.method, "_"),
                format_args!("secrets.activity.{name}.method"),
                INVALID_NAME_MESSAGE,
            );
            // Reject a future login time: failed logins would not be counted until that time.
            self.require(
                attempt.time <= latest,
                format_args!("secrets.activity.{name}.time"),
                FUTURE_TIME_MESSAGE,
            );
        }
        let is_count = u32::try_from(activity.failures).is_ok();
        self.require(
            is_count,
            "secrets.activity.failures_since_success",
            "must be below 2^32",
        );
        let consents = &secrets.consents;
        self.require_at_most(
            "secrets.consent_keys",
            consents.keys.len(),
            CONSENT_DECISIONS_MAX,
            "keys",
        );
        for (at, one) in consents.decisions.iter().enumerate() {
            let field = |name| format!("secrets.consents[{at}].{name}");
            self.require(
                is_valid_name(&one.purpose, "_-"),
                field("purpose"),
                "must match [a-z][a-z0-9_-]{0,62}",
            );
            self.require(one.time <= latest, field("time"), FUTURE_TIME_MESSAGE);
            for (name, text) in [("text_version", &one.text_version), ("source", &one.source)] {
                self.require_at_most(field(name), text.len(), CONSENT_TEXT_BYTES_MAX, "bytes");
            }
        }
        let (mut ids, mut own) = (BTreeSet::new(), BTreeSet::new());
        for (at, key) in consents.keys.iter().enumerate() {
            let is_first = ids.insert(key.id) && (!key.origin.is_empty() || own.insert(&key.purpose));
            self.require(
                is_first,
                format_args!("secrets.consent_keys[{at}]"),
                "repeats the id or the purpose of another",
            );
        }
    }
}
