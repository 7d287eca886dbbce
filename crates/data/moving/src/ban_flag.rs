//! Finds out whether a ban in a row also stands for the account's other bans.
//!
//! Suppose that an account has the bans `inactive` and `fraud`, and its row only `inactive`. If
//! that is the source's one flag for all bans, nothing is lost. If it means "address not
//! confirmed", the user can lift it, and `fraud` is lost. The data cannot tell, but a dry run of
//! `put_back` can: only a flag for `fraud` is set with that ban alone, and cleared without it.

use holdfast_client::v1;
use holdfast_formats::providers::Converted;

use crate::put_back::{self, Arguments, PutBack};
use crate::restrictions::{FIELD, align_ends, end_ms, restrictions_of_row, unmatched_bans};
use crate::session::Session;
use crate::{Attempt, message_with_hint};

impl Session<'_> {
    /// Whether the row has a ban that `put_back` sets for those of the account's bans that the row
    /// lacks, and that lasts as long. Changes nothing. The source must be fenced.
    pub(crate) async fn has_flag_for_bans(
        &self,
        account: &v1::Account,
        row: &Converted,
        now_ms: i64,
    ) -> Attempt<bool> {
        let stored = row.item.account.as_ref().map_or(&[][..], |row| &row.restrictions);
        let missing: Vec<_> = unmatched_bans(&account.restrictions, stored, now_ms)
            .cloned()
            .collect();
        let Some(end) = missing.iter().map(end_ms).max() else {
            return Ok(false);
        };
        let lasting: Vec<_> = stored.iter().filter(|ban| end_ms(ban) >= end).collect();
        if lasting.is_empty() {
            return Ok(false);
        }
        let changes = [&[][..], &missing].map(|bans| change_of_bans(account, row, bans));
        let mut put_back = PutBack::prepare(self.db, &self.migration.settings).await?;
        let calls = Box::pin(put_back.arguments(self, changes.into())).await?;
        let id = self.view.source_id(&account.account_id);
        self.db.batch_execute(put_back::BEGIN).await?;
        let dry_run = async {
            let without = self.restrictions_after(&put_back, &calls[..1], &id).await?;
            let mut with = self.restrictions_after(&put_back, &calls[1..], &id).await?;
            align_ends(&missing, &mut with, now_ms);
            Attempt::Ok(lasting.iter().any(|ban| {
                without.iter().all(|one| one.code != ban.code)
                    && with.iter().any(|one| one.code == ban.code && end_ms(one) >= end)
            }))
        };
        let has_flag = Box::pin(dry_run).await;
        self.db.batch_execute("ROLLBACK").await?;
        // An error must not stop the replication of other users. This user keeps a problem.
        Ok(has_flag.unwrap_or_else(|trouble| {
            let why = message_with_hint(&trouble);
            (self.migration.notify)(&format!(
                "warning: the bans of the user {id:?} count as different, because a dry run has failed: {why}"
            ));
            false
        }))
    }

    /// Calls `put_back`, and reads the restrictions that the view then has for this user.
    async fn restrictions_after(
        &self,
        put_back: &PutBack,
        calls: &[Arguments],
        id: &str,
    ) -> Attempt<Vec<v1::Restriction>> {
        put_back.call(self.db, calls).await?;
        let users = self.view.users(self.db, &[id.to_owned()].into()).await?;
        Ok(restrictions_of_row(&users[id]).to_vec())
    }
}

/// A change that gives the account exactly these bans.
fn change_of_bans(account: &v1::Account, row: &Converted, bans: &[v1::Restriction]) -> v1::AccountChange {
    let mut account = v1::Account {
        restrictions: bans.to_vec(),
        ..account.clone()
    };
    if bans.is_empty() {
        account.set_state(v1::AccountState::Active);
    }
    v1::AccountChange {
        name: account.name.clone(),
        account: Some(account),
        // Many functions write all columns, whatever has changed.
        secrets: row.item.secrets.clone(),
        fields: vec![FIELD.to_owned()],
        ..v1::AccountChange::default()
    }
}
