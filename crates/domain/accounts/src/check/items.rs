//! Checks a transaction against the realm's collections and the current time. Its other fields are
//! validated when the protobuf message is converted.

use std::fmt;

use holdfast_types::{AccountId, Collection, ItemPlace, ItemValue};

use super::{Check, CheckedIdentifierChange};
use crate::limits::{CLOCK_SKEW_MS_MAX, ITEM_TTL_MS_MAX, ITEM_VALUE_BYTES_MAX};
use crate::{Expiry, ItemAction, ItemCondition, ItemStep, SessionAction, StepPath, Transaction};

/// The clock skew allowed for a caller that computes the maximum expiry from its own clock.
const CALLER_CLOCK_SKEW_MS: u64 = 1_000;

impl<'a> Check<'a> {
    /// Returns the transaction's identifier changes, if any. `is_realm`: the transaction targets
    /// the realm instead of an account.
    pub(crate) fn validate_transaction(
        &mut self,
        transaction: &'a Transaction,
        is_realm: bool,
    ) -> Option<Vec<CheckedIdentifierChange<'a>>> {
        let first = self.violations.len();
        let changes = transaction
            .identifiers
            .as_ref()
            .map(|change| self.validate_identifier_changes(change));
        self.prefix_violation_paths(first, format_args!("identifier_"));
        if let Some(new) = &transaction.create {
            let first = self.violations.len();
            self.validate_account(new);
            self.prefix_violation_paths(first, format_args!("new_account."));
        }
        if let Some(update) = &transaction.update {
            self.validate_update(update);
        }
        for step in &transaction.steps {
            let name = &step.place.collection;
            match self.ctx.realm.config.collections.get(name) {
                Some(collection) => {
                    self.check_item_owner(step, collection, transaction.by_key, is_realm);
                    self.check_item_step(step, collection);
                }
                None => {
                    let why = format_args!("the realm has not declared the collection \"{name}\"");
                    self.require(false, step.path.field("collection"), why);
                }
            }
        }
        for (at, part) in transaction.parts.iter().enumerate() {
            let first = self.violations.len();
            self.validate_transaction(
                &part.transaction,
                part.account.as_ref().is_some_and(AccountId::is_realm),
            );
            self.prefix_violation_paths(first, format_args!("parts[{at}]."));
        }
        changes
    }

    pub(crate) fn validate_kept_session(&mut self, place: Option<&ItemPlace>) {
        if let Some(place) = place {
            self.require_session_collection(place, "kept_session.collection");
        }
    }

    /// Requires that `place` is in a session collection. Otherwise the caller would wrongly expect
    /// Holdfast to revoke the item like a session.
    fn require_session_collection(&mut self, place: &ItemPlace, field: impl fmt::Display) {
        let name = &place.collection;
        let why = format_args!(
            "is only for sessions, and the collection \"{name}\" is not declared with `sessions`"
        );
        self.require(self.ctx.realm.config.is_session_collection(name), field, why);
    }

    /// Prepends `prefix` to the field paths of the violations from index `first` on.
    fn prefix_violation_paths(&mut self, first: usize, prefix: fmt::Arguments<'_>) {
        for violation in &mut self.violations[first..] {
            violation.field = format!("{prefix}{}", violation.field);
        }
    }

    /// Checks that the request addresses the item through the right owner: an account or the realm,
    /// depending on the collection.
    fn check_item_owner(&mut self, step: &ItemStep, collection: &Collection, by_key: bool, is_realm: bool) {
        let (is_dash, name) = (by_key || is_realm, &step.place.collection);
        let (field, why) = match (&step.action, &step.condition) {
            _ if is_dash == collection.of_realm.is_some() => return,
            _ if !is_dash => ("collection", "belongs to the realm, so the account must be `-`"),
            _ if !collection.unique_keys => (
                "collection",
                "has no unique keys, so the request must name the account",
            ),
            _ if is_realm => (
                "collection",
                "belongs to accounts, so a transaction must name one; a lookup finds it by the key",
            ),
            (ItemAction::Put { .. } | ItemAction::Clear, _) => (
                "collection",
                "belongs to accounts, and `-` only finds an existing key; name the account",
            ),
            (ItemAction::Delete, ItemCondition::Any) => (
                "allow_missing",
                "belongs to accounts; name one, or accept ITEM_NOT_FOUND instead",
            ),
            _ => return,
        };
        self.require(
            false,
            step.path.field(field),
            format_args!("the collection \"{name}\" {why}"),
        );
    }

    fn check_item_step(&mut self, step: &ItemStep, collection: &Collection) {
        match &step.action {
            ItemAction::Put {
                value,
                expiry,
                restored,
                stamp,
                waiver,
                ..
            } => {
                if let Some(why) = waiver {
                    let field = step.path.field("second_factor_waiver");
                    self.require(
                        super::is_valid_name(why, "_"),
                        &field,
                        super::INVALID_NAME_MESSAGE,
                    );
                    self.require(stamp.is_some(), &field, "can be set only with `session_stamp`");
                }
                if stamp.is_some() {
                    let field = fmt::from_fn(|f| f.write_str(&step.path.field("session_stamp")));
                    self.require_session_collection(&step.place, field);
                }
                let limit = restored.map_or(collection.value_bytes_max, |_| ITEM_VALUE_BYTES_MAX);
                self.check_item_value(step, value, limit);
                // An operator may restore an item whose expiry exceeds the maximum lifetime,
                // because that limit may have been lowered since the export.
                let ttl_max_ms = collection
                    .ttl_max_ms()
                    .filter(|_| restored.is_none() || !matches!(expiry, Expiry::At(_)));
                self.check_expiry(step.path, expiry.effective_for_put(*restored), ttl_max_ms);
                let is_past = restored.is_none_or(|time| time <= self.ctx.now.plus(CLOCK_SKEW_MS_MAX));
                self.require(is_past, "restored_update_time", "is in the future");
            }
            ItemAction::Update { value, expiry } => {
                if let Some(value) = value {
                    self.check_item_value(step, value, collection.value_bytes_max);
                }
                self.check_expiry(step.path, *expiry, collection.ttl_max_ms());
            }
            ItemAction::Add { expiry, .. } => self.check_expiry(step.path, *expiry, collection.ttl_max_ms()),
            ItemAction::Session(action) => {
                if !collection.sessions {
                    let is_end = matches!(action, SessionAction::End { .. });
                    self.require_session_collection(
                        &step.place,
                        if is_end { "parent" } else { "name" }.to_owned(),
                    );
                }
                if let Some(value) = step.value() {
                    self.check_item_value(step, value, collection.value_bytes_max);
                }
            }
            ItemAction::Keep | ItemAction::Delete | ItemAction::Take | ItemAction::Clear => {}
        }
    }

    fn check_item_value(&mut self, step: &ItemStep, value: &ItemValue, limit: u32) {
        let (bytes, limit) = (value.as_bytes().len(), limit as usize);
        if bytes > limit {
            self.require_at_most(step.value_field_path(), bytes, limit, "bytes in this collection");
        }
    }

    fn check_expiry(&mut self, path: StepPath, expiry: Expiry, ttl_max_ms: Option<u64>) {
        let (field, ttl_ms) = match expiry {
            Expiry::Default => return,
            Expiry::After(ms) => ("ttl", ms),
            Expiry::At(time) => ("expire_time", time.minus(self.ctx.now.0 + CALLER_CLOCK_SKEW_MS).0),
            Expiry::Never => ("expire_time", u64::MAX),
        };
        if let Some(max) = ttl_max_ms.filter(|max| ttl_ms > *max) {
            let why = format!(
                "the items of this collection must expire within {} s; its `ttl_max` can allow more",
                max as f64 / 1e3
            );
            self.require(false, path.field(field), why);
        }
        let Expiry::At(time) = expiry else { return };
        let why = match time {
            time if time <= self.ctx.now => "is in the past",
            time if time > self.ctx.now.plus(ITEM_TTL_MS_MAX) => "must be at most 3,650 days from now",
            _ => return,
        };
        self.require(false, path.field("expire_time"), why);
    }
}
