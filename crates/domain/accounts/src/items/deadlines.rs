//! Session deadlines. Each session has one row in an index sorted by time, so that it can be
//! expired without reading other items.
//!
//! The session stores its deadline, because the index row contains the session's key and must be
//! deleted with it. A deadline may be too early: extending a session does not update it. The expiry
//! check moves it when it is due.

use holdfast_types::{Item, Millis};

use super::earliest;
use crate::draft::PlanDraft;
use crate::{ItemKey, SessionDueKey, View};

impl<V: View> PlanDraft<'_, V> {
    /// Updates the deadline index for an item that is about to change.
    pub(super) fn update_session_deadline(
        &mut self,
        key: &ItemKey,
        old: Option<&Item>,
        new: Option<&mut Item>,
    ) {
        let before = old.and_then(Item::due);
        let after = new.and_then(|new| {
            let due = earliest(before, self.session_deadline(key, new));
            new.session.as_mut()?.due = due;
            due
        });
        self.move_session_deadline(key, [before, after]);
    }

    /// Postpones the expiry check of a session that turned out to be live at its deadline.
    pub(crate) fn postpone_session_deadline(&mut self, key: &ItemKey, mut item: Item) {
        let (before, after) = (item.due(), self.session_deadline(key, &item));
        item.session.iter_mut().for_each(|session| session.due = after);
        self.move_session_deadline(key, [before, after]);
        self.write_item_row(key, Some(item));
    }

    /// The time at which to check a session for expiry, unless it is used again.
    fn session_deadline(&self, key: &ItemKey, item: &Item) -> Option<Millis> {
        let (session, expiry) = (item.session?, item.expire_time?);
        let rules = self.ctx.realm.config.collections.get(&key.place.collection)?;
        let end = session.end(rules, expiry);
        // If the expiry was computed while the log clock may have been ahead, it may be years too
        // late. So check such a session after one idle timeout at the latest.
        let doubted = item.counted_from.and(session.idle_ms(rules));
        earliest(Some(end), doubted.map(|ms| self.ctx.safe_time().plus(ms)))
    }

    /// Moves a session's deadline from `before` to `after`.
    pub(crate) fn move_session_deadline(&mut self, key: &ItemKey, [before, after]: [Option<Millis>; 2]) {
        for (deadline, row) in [(before, None), (after, Some(()))] {
            if let Some(deadline) = deadline.filter(|_| before != after) {
                let item = key.clone();
                self.working_set
                    .deadlines
                    .insert(SessionDueKey { deadline, item }, row);
            }
        }
    }
}
