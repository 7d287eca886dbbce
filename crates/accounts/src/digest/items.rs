//! The digest of a transaction.

use holdfast_types::ItemValue;

use super::Hash;
use crate::{Expiry, ItemAction, ItemCondition, ItemStep, Transaction};

impl Hash {
    pub(super) fn transaction(&mut self, transaction: &Transaction) {
        self.tag(40);
        self.option(transaction.etag.as_deref(), Self::text);
        self.option(transaction.update.as_deref(), Self::update);
        self.option(transaction.identifiers.as_ref(), |hash, change| {
            hash.list(&change.changes, Self::change);
        });
        self.list(&transaction.steps, Self::step);
    }

    fn step(&mut self, step: &ItemStep) {
        self.text(&step.place.collection);
        self.text(&step.place.key);
        match &step.condition {
            ItemCondition::Any => self.tag(1),
            ItemCondition::Absent => self.tag(2),
            ItemCondition::Present => self.tag(3),
            ItemCondition::Etag(etag) => {
                self.tag(4);
                self.text(etag);
            }
        }
        match &step.action {
            ItemAction::Keep => self.tag(1),
            ItemAction::Put {
                value,
                expiry,
                restored,
            } => {
                self.tag(2);
                self.flag(matches!(value, ItemValue::Json(_)));
                self.bytes(value.as_bytes());
                self.expiry(*expiry);
                self.option(*restored, |hash, time| hash.number(time.0));
            }
            ItemAction::Delete => self.tag(3),
            ItemAction::Take => self.tag(4),
            ItemAction::Add { delta, expiry } => {
                self.tag(5);
                self.number(delta.cast_unsigned());
                self.expiry(*expiry);
            }
            ItemAction::Clear => self.tag(6),
        }
    }

    fn expiry(&mut self, expiry: Expiry) {
        let (tag, number) = match expiry {
            Expiry::Default => (1, 0),
            Expiry::At(time) => (2, time.0),
            Expiry::After(ms) => (3, ms),
        };
        self.tag(tag);
        self.number(number);
    }
}
