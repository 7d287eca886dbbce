//! Checks a transaction against the realm's collections and the time. The rest of its form is
//! checked when its message is read.

use holdfast_types::{Collection, ItemValue};

use super::{Check, WantedChange};
use crate::limits::{CLOCK_SKEW_MS_MAX, ITEM_TTL_MS_MAX, ITEM_VALUE_BYTES_MAX};
use crate::{Expiry, ItemAction, ItemStep, StepPath, Transaction};

impl<'a> Check<'a> {
    /// Returns the changes of identifiers, if the transaction has any.
    pub(crate) fn transaction(&mut self, transaction: &'a Transaction) -> Option<Vec<WantedChange<'a>>> {
        let first = self.violations.len();
        let changes = transaction
            .identifiers
            .as_ref()
            .map(|change| self.changes(change));
        for violation in &mut self.violations[first..] {
            violation.field.insert_str(0, "identifier_");
        }
        if let Some(update) = &transaction.update {
            self.update(update);
        }
        for step in &transaction.steps {
            let name = &step.place.collection;
            match self.ctx.realm.config.collections.get(name) {
                Some(collection) if transaction.by_key && !collection.unique_keys => {
                    let why = format_args!(
                        "must name the account, because the collection \"{name}\" has no unique keys"
                    );
                    self.require(false, "name", why);
                }
                Some(collection) => self.step(step, collection),
                None => {
                    let why = format_args!("the realm has not declared the collection \"{name}\"");
                    self.require(false, step.path.field("collection"), why);
                }
            }
        }
        for (at, part) in transaction.parts.iter().enumerate() {
            let first = self.violations.len();
            self.transaction(&part.transaction);
            for violation in &mut self.violations[first..] {
                violation.field.insert_str(0, &format!("parts[{at}]."));
            }
        }
        changes
    }

    fn step(&mut self, step: &ItemStep, collection: &Collection) {
        match &step.action {
            ItemAction::Put {
                value,
                expiry,
                restored,
            } => {
                let limit = restored.map_or(collection.value_bytes_max, |_| ITEM_VALUE_BYTES_MAX);
                self.item_value(step, value, limit);
                self.expiry(step.path, *expiry);
                let is_past = restored.is_none_or(|time| time <= self.ctx.now.plus(CLOCK_SKEW_MS_MAX));
                self.require(is_past, "restored_update_time", "is in the future");
            }
            ItemAction::Update { value, expiry } => {
                if let Some(value) = value {
                    self.item_value(step, value, collection.value_bytes_max);
                }
                self.expiry(step.path, *expiry);
            }
            ItemAction::Add { expiry, .. } => self.expiry(step.path, *expiry),
            ItemAction::Keep | ItemAction::Delete | ItemAction::Take | ItemAction::Clear => {}
        }
    }

    fn item_value(&mut self, step: &ItemStep, value: &ItemValue, limit: u32) {
        let (bytes, limit) = (value.as_bytes().len(), limit as usize);
        if bytes > limit {
            self.at_most(step.value_field(), bytes, limit, "bytes in this collection");
        }
    }

    fn expiry(&mut self, path: StepPath, expiry: Expiry) {
        let Expiry::At(time) = expiry else { return };
        let why = match time {
            time if time <= self.ctx.now => "is in the past",
            time if time > self.ctx.now.plus(ITEM_TTL_MS_MAX) => "must be at most 3,650 days from now",
            _ => return,
        };
        self.require(false, path.field("expire_time"), why);
    }
}
