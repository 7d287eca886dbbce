//! Test steps in which a restore replaces a cluster that still serves or has just stopped. The
//! restore sets a fence, which stops writes to the old cluster. An operator then lifts it.
//!
//! The judge named "fence" checks that the restored cluster has each purge, ban and revocation that
//! the old cluster has acknowledged, also during the restore, and reports that it is complete. The
//! old cluster accepts no write while the fence is set, not even right after a start of all its
//! nodes. An account whose password has only got a new hash keeps it, and is not restricted.

use std::cell::Cell;
use std::sync::Arc;

use holdfast_accounts::{View as _, kind};
use holdfast_backup::{Generations, Keys, LiftFenceRequest, Place};
use holdfast_client::v1;
use holdfast_restore::{Purpose, RestoreOptions};
use holdfast_storage::engine::Engine;
use holdfast_storage_testing::faulty::FaultyDisk;
use holdfast_types::{AccountId, AccountState, Millis, NodeId};
use tokio::time::sleep;

use super::calls::{PROBE_ACCOUNT, change};
use super::disasters::{Checkpoint, failed_restore_violation};
use super::{JudgeResult, LongLifeContext, POLL_INTERVAL, wait_until_or_report_violation};
use crate::backups::BACKUP_LOCATION;
use crate::judges::Violation;
use crate::privacy::restores::{BoxError, realm_rows, restore_cluster, test_restore_options};
use crate::privacy::{REALM, account_name};

const JUDGE: &str = "fence";
/// The number of accounts that the test purges, bans or revokes a credential of. It is enough to
/// keep the old cluster busy until the restore blocks its writes.
const ACCOUNTS_CHANGED_DURING_RESTORE: usize = 45;
/// The nodes' default interval for archiving the log, in seconds. It is so long that the test shuts
/// the nodes down well before it has passed.
const LONG_ARCHIVE_INTERVAL_S: u64 = 60;

/// An account, and the id of its credential.
type AccountAndCredentialId = (String, String);

impl LongLifeContext<'_> {
    pub(super) async fn replace_serving_cluster(&self) -> JudgeResult {
        let (targets, then, mut options) = self.prepare_restore().await?;
        options.running.insert(self.cluster.id().to_string());
        let is_over = Cell::new(false);
        let restore = async {
            let made = restore_to_engine(&options, &then).await;
            is_over.set(true);
            made
        };
        let (engine, done) = futures::try_join!(
            Box::pin(restore),
            Box::pin(self.purge_ban_or_revoke_targets(&targets, &is_over))
        )?;
        self.count_fault("replacement of a living cluster");
        check_restore_reapplied_changes(&*engine, &targets, done)?;
        self.check_writes_fenced().await?;
        for id in self.cluster.active_node_ids() {
            self.cluster.cut_power(id);
            self.cluster.restart(id);
        }
        self.check_writes_fenced().await?;
        self.lift_fence(&options).await
    }

    pub(super) async fn replace_stopped_cluster(&self) -> JudgeResult {
        let (targets, then, options) = self.prepare_restore().await?;
        let mut nodes = self.cluster.active_node_ids();
        for id in &nodes {
            self.set_archive_interval(*id, LONG_ARCHIVE_INTERVAL_S);
            self.cluster.restart(*id);
        }
        self.await_member_convergence().await?;
        let done = self
            .purge_ban_or_revoke_targets(&targets[..6], &Cell::new(false))
            .await?;
        self.dice.borrow_mut().shuffle(&mut nodes);
        for id in &nodes {
            self.cluster.block_restart(*id);
            self.cluster.stop(*id);
            sleep(POLL_INTERVAL * self.random_below(10) as u32).await;
        }
        let has_stopped = async || Ok(nodes.iter().all(|id| self.cluster.node(*id).is_none()));
        wait_until_or_report_violation(JUDGE, "all nodes have stopped", has_stopped).await?;
        let engine = Box::pin(restore_to_engine(&options, &then)).await?;
        self.count_fault("replacement of a stopped cluster");
        check_restore_reapplied_changes(&*engine, &targets, done)?;
        for id in &nodes {
            self.set_archive_interval(*id, 1);
            self.cluster.unblock_restart(*id);
        }
        self.check_writes_fenced().await?;
        self.lift_fence(&options).await
    }

    fn set_archive_interval(&self, id: NodeId, seconds: u64) {
        self.cluster.reconfigure(id, |config| {
            if let Some(backup) = &mut config.backup {
                backup.log_interval_seconds = seconds;
            }
        });
    }

    /// Creates the test accounts and an archived checkpoint that contains them. Returns both, with
    /// the options for restoring that checkpoint.
    async fn prepare_restore(
        &self,
    ) -> JudgeResult<(Vec<AccountAndCredentialId>, Checkpoint, RestoreOptions)> {
        let targets = self.create_target_accounts().await?;
        let id = rehashed_account_id(&targets);
        let password = self.create_with_password(&id).await?;
        self.record_checkpoint().await?;
        let then = self.rewind_to_checkpoint(0);
        self.rehash_password(&id, password).await?;
        then.wait_until_archived().await?;
        let options = RestoreOptions {
            purpose: Some(Purpose::Replace),
            relatives: self.other_cluster_ids(self.cluster.id()),
            ..test_restore_options(self.highest_applied_index())
        };
        Ok((targets, then, options))
    }

    async fn lift_fence(&self, options: &RestoreOptions) -> JudgeResult {
        let lifting = LiftFenceRequest {
            cluster_id: self.cluster.id().to_string(),
            test: Some(options.new.cluster_id.to_string()),
            now: Millis(0),
        };
        let lift = async {
            Generations::read(vec![Place::open(BACKUP_LOCATION)?], Keys::default(), None)
                .await?
                .lift(&lifting)
                .await
        };
        Box::pin(lift)
            .await
            .map_err(|error| failed_restore_violation(error.into()))?;
        wait_until_or_report_violation(JUDGE, "the cluster takes writes again", async || {
            self.accepts_write().await
        })
        .await
    }

    async fn create_target_accounts(&self) -> JudgeResult<Vec<AccountAndCredentialId>> {
        let (mut targets, first) = (Vec::new(), self.highest_applied_index());
        for number in 0..ACCOUNTS_CHANGED_DURING_RESTORE {
            let id = format!("fence-{first}-{number}");
            change!(
                self,
                create_account,
                CreateAccountRequest {
                    parent: REALM.into(),
                    account_id: id.clone(),
                    account: Some(v1::Account::default())
                }
            );
            let credential = self.add_passkey_with_etag(&id, "").await?.unwrap_or_default();
            targets.push((id, credential));
        }
        Ok(targets)
    }

    /// Changes each target account, alternating between a purge, a ban and the revocation of a
    /// credential. Returns how many of these changes were acknowledged.
    async fn purge_ban_or_revoke_targets(
        &self,
        targets: &[AccountAndCredentialId],
        is_over: &Cell<bool>,
    ) -> JudgeResult<usize> {
        for (number, (id, credential)) in targets.iter().enumerate() {
            let is_done = match number % 3 {
                _ if is_over.get() => false,
                0 => change!(
                    self,
                    purge_account,
                    PurgeAccountRequest {
                        name: account_name(id)
                    }
                )
                .is_some(),
                1 => self.restrict_with_etag(id, "").await?,
                _ => self.revoke_with_etag(id, credential, "").await?,
            };
            if !is_done {
                return Ok(number);
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(targets.len())
    }

    async fn accepts_write(&self) -> JudgeResult<bool> {
        Ok(self.add_passkey_with_etag(PROBE_ACCOUNT, "").await?.is_some())
    }

    async fn check_writes_fenced(&self) -> JudgeResult {
        match self.accepts_write().await? {
            true => Err(Violation::new(
                JUDGE,
                "a replaced cluster has taken a write".into(),
            )),
            false => Ok(()),
        }
    }
}

/// The id of the account whose password gets a new hash after the restored point in time.
fn rehashed_account_id(targets: &[AccountAndCredentialId]) -> String {
    format!("{}-rehashed", targets.first().map_or("", |(id, _)| id))
}

/// Restores a checkpoint into a new engine. The restore must report that it has seen the old
/// cluster's last changes.
async fn restore_to_engine(options: &RestoreOptions, then: &Checkpoint) -> JudgeResult<Arc<dyn Engine>> {
    let engine: Arc<dyn Engine> = Arc::new(
        FaultyDisk::new(0)
            .open()
            .map_err(|error| failed_restore_violation(error.into()))?,
    );
    let made = async { restore_cluster(options, then.restore_origin().await?, engine.clone()).await };
    match made
        .await
        .map_err(failed_restore_violation)?
        .changes
        .ending
        .is_complete
    {
        true => Ok(engine),
        false => Err(Violation::new(
            JUDGE,
            "the restore may lack the last changes".into(),
        )),
    }
}

fn check_restore_reapplied_changes(
    engine: &dyn Engine,
    targets: &[AccountAndCredentialId],
    done: usize,
) -> JudgeResult {
    match find_missing_change(engine, targets, done).map_err(failed_restore_violation)? {
        Some(wrong) => Err(Violation::new(
            JUDGE,
            format!("the restored cluster lacks {wrong}"),
        )),
        None => Ok(()),
    }
}

/// Describes the first expected change that the restored state lacks, if any. It must have the
/// changes to the first `done` target accounts, and the rehashed password.
fn find_missing_change(
    engine: &dyn Engine,
    targets: &[AccountAndCredentialId],
    done: usize,
) -> Result<Option<String>, BoxError> {
    let rows = realm_rows(&engine.view().into())?;
    for (number, (id, _)) in targets[..done].iter().enumerate() {
        let account = AccountId::new(id)?;
        let state = rows.account(&account)?.map(|one| one.value.state());
        let (what, is_there) = match number % 3 {
            0 => ("purge", state == Some(AccountState::Deleted)),
            1 => ("ban", state == Some(AccountState::Suspended)),
            _ => ("revocation", rows.get::<kind::Credentials>(&account)?.is_none()),
        };
        if !is_there {
            return Ok(Some(format!("the {what} of {id}")));
        }
    }
    let id = AccountId::new(rehashed_account_id(targets))?;
    let is_active = rows
        .account(&id)?
        .is_some_and(|one| one.value.state() == AccountState::Active);
    let can_log_in = is_active && rows.get::<kind::Credentials>(&id)?.is_some();
    Ok((!can_log_in).then(|| format!("a usable password of {id}")))
}
