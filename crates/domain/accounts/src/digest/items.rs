//! The digest of a transaction.

use holdfast_types::{AccountId, ItemValue};

use super::DigestInput;
use crate::{Expiry, ItemAction, ItemCondition, ItemStep, SessionAction, Transaction};

impl DigestInput {
    pub(super) fn put_transaction(&mut self, transaction: &Transaction) {
        // These fields are hashed before the operation's tag, and only if set, so that requests
        // from earlier releases keep their digests.
        if transaction.needs_active || transaction.create.is_some() {
            self.put_tag(42);
            self.put_flag(transaction.needs_active);
            self.put_option(transaction.create.as_deref(), Self::put_account);
        }
        self.put_tag(40);
        self.put_option(transaction.etag.as_deref(), Self::put_text);
        self.put_option(transaction.update.as_deref(), Self::put_update);
        self.put_option(transaction.identifiers.as_ref(), |hash, change| {
            hash.put_list(&change.changes, Self::put_identifier_change);
        });
        self.put_list(&transaction.steps, Self::put_item_step);
        // Hashed only if used, so that the digests of release 0.3.0 do not change.
        if transaction.by_key || !transaction.parts.is_empty() {
            self.put_flag(transaction.by_key);
            self.put_list(&transaction.parts, |hash, part| {
                hash.put_text(part.account.as_ref().map_or("", AccountId::as_str));
                hash.put_transaction(&part.transaction);
            });
        }
    }

    fn put_item_step(&mut self, step: &ItemStep) {
        self.put_text(&step.place.collection);
        self.put_text(&step.place.key);
        match &step.condition {
            ItemCondition::Any => self.put_tag(1),
            ItemCondition::Absent => self.put_tag(2),
            ItemCondition::Present => self.put_tag(3),
            ItemCondition::Etag(etag) => {
                self.put_tag(4);
                self.put_text(etag);
            }
            ItemCondition::Value(value) => {
                self.put_tag(5);
                self.put_item_value(value);
            }
        }
        match &step.action {
            ItemAction::Keep => self.put_tag(1),
            ItemAction::Put {
                value,
                expiry,
                restored,
                stamp,
                is_login,
                waiver,
            } => {
                self.put_extension_fields(waiver.is_some(), |hash| {
                    hash.put_option(waiver.as_deref(), Self::put_text)
                });
                if *is_login {
                    self.put_tag(10);
                }
                if let Some(stamp) = stamp {
                    self.put_tag(9);
                    self.put_bytes(&stamp.0);
                }
                self.put_tag(2);
                self.put_item_value(value);
                self.put_expiry(*expiry);
                self.put_option(*restored, |hash, time| hash.put_number(time.0));
            }
            ItemAction::Delete => self.put_tag(3),
            ItemAction::Take => self.put_tag(4),
            ItemAction::Add {
                delta,
                bounds,
                expiry,
            } => {
                if let Some(bounds) = bounds {
                    self.put_tag(7);
                    self.put_number(bounds.start().cast_unsigned());
                    self.put_number(bounds.end().cast_unsigned());
                }
                self.put_tag(5);
                self.put_number(delta.cast_unsigned());
                self.put_expiry(*expiry);
            }
            ItemAction::Update { value, expiry } => {
                self.put_tag(8);
                self.put_option(value.as_ref(), Self::put_item_value);
                self.put_expiry(*expiry);
            }
            ItemAction::Clear => self.put_tag(6),
            ItemAction::Session(action) => self.put_session_action(action),
        }
    }

    fn put_session_action(&mut self, action: &SessionAction) {
        match action {
            // A slide and a trim write no request record, so this digest is never stored.
            SessionAction::Slide(_) | SessionAction::Trim { .. } => self.put_tag(11),
            SessionAction::Rotate {
                key,
                first_key,
                value,
            } => {
                self.put_extension_fields(first_key.is_some(), |hash| {
                    hash.put_option(first_key.as_deref(), Self::put_text)
                });
                self.put_tag(12);
                self.put_text(key);
                self.put_option(value.as_ref(), Self::put_item_value);
            }
            // Hash only the session's ID. The key comes from the leader's scan for the session,
            // and may differ in a retry.
            SessionAction::End { id, .. } => {
                self.put_tag(13);
                self.put_option(id.as_ref(), |hash, id| hash.put_bytes(&id.0));
            }
        }
    }

    fn put_item_value(&mut self, value: &ItemValue) {
        self.put_flag(matches!(value, ItemValue::Json(_)));
        self.put_bytes(value.as_bytes());
    }

    fn put_expiry(&mut self, expiry: Expiry) {
        let (tag, number) = match expiry {
            Expiry::Default => (1, 0),
            Expiry::At(time) => (2, time.0),
            Expiry::After(ms) => (3, ms),
            Expiry::Never => (4, 0),
        };
        self.put_tag(tag);
        self.put_number(number);
    }
}
