//! The story of a thief who has a refresh token, and rotates it before its owner does.

use std::time::Duration;

use holdfast_client::v1;
use tokio::time::{Instant, sleep};

use super::{Stop, Story, Teller, ask, forbid, refused};
use crate::workload::sessions::COLLECTION;
use crate::workload::sessions::devices::millis;

/// A second more than the time for which a rotated token may come again.
const PAST_GRACE_MS: u64 = 11_000;
/// The thief rotates so often that the last rotation is always within that time.
const ROTATION_PAUSE: Duration = Duration::from_secs(2);

/// A session whose owner still has the key that the thief has rotated.
#[derive(Clone)]
pub(crate) struct StolenToken {
    account: String,
    first_key: String,
    owners_key: String,
    thiefs_key: String,
    /// When the thief rotated the owner's key, by the cluster's clock.
    theft_ms: u64,
}

impl Teller {
    pub(super) async fn steal_and_reuse_token(&mut self) -> Story {
        let stolen = self.steal_token().await?;
        self.reuse_token(stolen).await
    }

    pub(crate) async fn steal_token(&mut self) -> Story<StolenToken> {
        let account = self.sign_up(&[]).await?;
        let first_key = self
            .put(&account, COLLECTION)
            .await?
            .map_err(|reason| refused("put_item", &reason))?;
        let mut owners_key = first_key.clone();
        for _ in 0..self.dice.below(3) {
            (owners_key, _) = self
                .rotate(&first_key, &owners_key)
                .await?
                .ok_or_else(|| lost(&account))?;
        }
        let (thiefs_key, theft_ms) = self
            .rotate(&first_key, &owners_key)
            .await?
            .ok_or_else(|| lost(&account))?;
        Ok(StolenToken {
            account,
            first_key,
            owners_key,
            thiefs_key,
            theft_ms,
        })
    }

    /// Lets the owner come back after the grace period. It passes at once if the thief's key does
    /// not work, as after most restores.
    pub(crate) async fn reuse_token(&mut self, stolen: StolenToken) -> Story {
        let StolenToken {
            account,
            first_key,
            owners_key,
            mut thiefs_key,
            theft_ms,
        } = stolen;
        let is_late = |time_ms| time_ms > theft_ms + PAST_GRACE_MS;
        loop {
            let Some((key, time_ms)) = self.rotate(&first_key, &thiefs_key).await? else {
                return Ok(());
            };
            thiefs_key = key;
            if is_late(time_ms) {
                break;
            }
            if Instant::now() >= self.until {
                return Err(Stop::Undecided("the grace period has not passed".into()));
            }
            sleep(ROTATION_PAUSE).await;
        }
        let is_rotated = self.rotate(&first_key, &owners_key).await?.is_some();
        forbid(is_rotated, &account, "one key was rotated twice")?;
        // The clocks may have been set back into the grace period meanwhile.
        let last = self.rotate(&first_key, &thiefs_key).await?;
        forbid(
            last.is_some_and(|(_, time_ms)| is_late(time_ms)),
            &account,
            "a session outlives the reuse of its token",
        )
    }

    /// Returns the new key and the time of the rotation, or `None` if the key does not work.
    async fn rotate(&mut self, first_key: &str, key: &str) -> Story<Option<(String, u64)>> {
        let new_key = self.request_id();
        let answer = ask!(
            self,
            rotate_session,
            RotateSessionRequest {
                name: format!("{}/collections/{COLLECTION}/items/{key}", self.name("-")),
                new_key: new_key.clone(),
                first_key: first_key.into(),
                request_id: self.request_id(),
            }
        );
        Ok(answer
            .ok()
            .and_then(|answer| answer.item)
            .map(|item| (new_key, millis(item.update_time))))
    }
}

fn lost(account: &str) -> Stop {
    Stop::Violation(format!("{account}: a session has ended without a reuse"))
}
