//! The digest of a transaction.

use holdfast_types::{AccountId, ItemValue};

use super::Hash;
use crate::{Expiry, ItemAction, ItemCondition, ItemStep, SessionAction, Transaction};

impl Hash {
    pub(super) fn transaction(&mut self, transaction: &Transaction) {
        // These fields are hashed before the tag, and only if set, so that earlier digests do not
        // change.
        if transaction.needs_active || transaction.create.is_some() {
            self.tag(42);
            self.flag(transaction.needs_active);
            self.option(transaction.create.as_deref(), Self::account);
        }
        self.tag(40);
        self.option(transaction.etag.as_deref(), Self::text);
        self.option(transaction.update.as_deref(), Self::update);
        self.option(transaction.identifiers.as_ref(), |hash, change| {
            hash.list(&change.changes, Self::change);
        });
        self.list(&transaction.steps, Self::step);
        // Hashed only if used, so that the digests of release 0.3.0 do not change.
        if transaction.by_key || !transaction.parts.is_empty() {
            self.flag(transaction.by_key);
            self.list(&transaction.parts, |hash, part| {
                hash.text(part.account.as_ref().map_or("", AccountId::as_str));
                hash.transaction(&part.transaction);
            });
        }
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
            ItemCondition::Value(value) => {
                self.tag(5);
                self.item_value(value);
            }
        }
        match &step.action {
            ItemAction::Keep => self.tag(1),
            ItemAction::Put {
                value,
                expiry,
                restored,
                stamp,
                is_login,
            } => {
                if *is_login {
                    self.tag(10);
                }
                if let Some(stamp) = stamp {
                    self.tag(9);
                    self.bytes(&stamp.0);
                }
                self.tag(2);
                self.item_value(value);
                self.expiry(*expiry);
                self.option(*restored, |hash, time| hash.number(time.0));
            }
            ItemAction::Delete => self.tag(3),
            ItemAction::Take => self.tag(4),
            ItemAction::Add {
                delta,
                bounds,
                expiry,
            } => {
                if let Some(bounds) = bounds {
                    self.tag(7);
                    self.number(bounds.start().cast_unsigned());
                    self.number(bounds.end().cast_unsigned());
                }
                self.tag(5);
                self.number(delta.cast_unsigned());
                self.expiry(*expiry);
            }
            ItemAction::Update { value, expiry } => {
                self.tag(8);
                self.option(value.as_ref(), Self::item_value);
                self.expiry(*expiry);
            }
            ItemAction::Clear => self.tag(6),
            // A slide has no request record, so its digest is never stored.
            ItemAction::Session(SessionAction::Slide(_)) => self.tag(11),
            ItemAction::Session(SessionAction::Rotate { key, value }) => {
                self.tag(12);
                self.text(key);
                self.option(value.as_ref(), Self::item_value);
            }
            // The scan's result is left out, because it may differ in a retry.
            ItemAction::Session(SessionAction::End { id, .. }) => {
                self.tag(13);
                self.option(id.as_ref(), |hash, id| hash.bytes(&id.0));
            }
        }
    }

    fn item_value(&mut self, value: &ItemValue) {
        self.flag(matches!(value, ItemValue::Json(_)));
        self.bytes(value.as_bytes());
    }

    fn expiry(&mut self, expiry: Expiry) {
        let (tag, number) = match expiry {
            Expiry::Default => (1, 0),
            Expiry::At(time) => (2, time.0),
            Expiry::After(ms) => (3, ms),
            Expiry::Never => (4, 0),
        };
        self.tag(tag);
        self.number(number);
    }
}
