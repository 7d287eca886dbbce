//! The chapters in which an operator replaces a cluster that still serves or has just stopped, and
//! takes that back.
//!
//! The judge *fence*: the replacement has each purge, ban and revocation that the old cluster has
//! acknowledged, also during the restore, and knows that. The old cluster takes no write while the
//! fence stands, not even right after a start of all its nodes. An account whose password has
//! only got a new hash keeps it, and is not restricted.

use std::cell::Cell;
use std::sync::Arc;

use holdfast_accounts::{View as _, kind};
use holdfast_backup::{Generations, Keys, Lifting, Place};
use holdfast_client::v1;
use holdfast_restore::{Order, Purpose};
use holdfast_storage::engine::Engine;
use holdfast_storage::faulty::FaultyDisk;
use holdfast_types::{AccountId, AccountState, Millis, NodeId};
use tokio::time::sleep;

use super::calls::{WITNESS, change};
use super::disasters::{Checkpoint, failed};
use super::{Judged, PAUSE, World, eventually};
use crate::backups::PLACE;
use crate::judges::Violation;
use crate::privacy::restores::{Failed, make_cluster, order_for_trial, rows_in};
use crate::privacy::{REALM, name};

const JUDGE: &str = "fence";
/// Enough accounts to go on until the fence is seen.
const ACCOUNTS: usize = 45;
/// The default interval of the archive, seconds. The stop comes long before its end.
const RARELY_S: u64 = 60;

/// An account, and the id of its credential.
type Victim = (String, String);

impl World<'_> {
    pub(super) async fn replace_while_serving(&self) -> Judged {
        let (victims, then, mut order) = self.prepare_replacement().await?;
        order.running.insert(self.cluster.id().to_string());
        let is_over = Cell::new(false);
        let restore = async {
            let made = replacement(&order, &then).await;
            is_over.set(true);
            made
        };
        let (engine, done) =
            futures::try_join!(Box::pin(restore), Box::pin(self.act_on(&victims, &is_over)))?;
        self.count_fault("replacement of a living cluster");
        require_all(&*engine, &victims, done)?;
        self.require_fence().await?;
        for id in self.cluster.present() {
            self.cluster.cut_power(id);
            self.cluster.restart(id);
        }
        self.require_fence().await?;
        self.lift_fence(&order).await
    }

    pub(super) async fn replace_after_stop(&self) -> Judged {
        let (victims, then, order) = self.prepare_replacement().await?;
        let mut nodes = self.cluster.present();
        for id in &nodes {
            self.archive_every(*id, RARELY_S);
            self.cluster.restart(*id);
        }
        self.settle().await?;
        let done = self.act_on(&victims[..6], &Cell::new(false)).await?;
        self.dice.borrow_mut().shuffle(&mut nodes);
        for id in &nodes {
            self.cluster.hold_down(*id);
            self.cluster.stop(*id);
            sleep(PAUSE * self.below(10) as u32).await;
        }
        let has_stopped = async || Ok(nodes.iter().all(|id| self.cluster.node(*id).is_none()));
        eventually(JUDGE, "all nodes have stopped", has_stopped).await?;
        let engine = Box::pin(replacement(&order, &then)).await?;
        self.count_fault("replacement of a stopped cluster");
        require_all(&*engine, &victims, done)?;
        for id in &nodes {
            self.archive_every(*id, 1);
            self.cluster.release(*id);
        }
        self.require_fence().await?;
        self.lift_fence(&order).await
    }

    fn archive_every(&self, id: NodeId, seconds: u64) {
        self.cluster.reconfigure(id, |config| {
            if let Some(backup) = &mut config.backup {
                backup.log_interval_seconds = seconds;
            }
        });
    }

    /// Returns the accounts to change, an archived moment that has them, and the order to go back.
    async fn prepare_replacement(&self) -> Judged<(Vec<Victim>, Checkpoint, Order)> {
        let victims = self.create_victims().await?;
        let id = rehashed(&victims);
        let password = self.create_with_password(&id).await?;
        self.checkpoint().await?;
        let then = self.go_back(0);
        self.rehash(&id, password).await?;
        then.await_archive().await?;
        let order = Order {
            purpose: Some(Purpose::Replace),
            relatives: self.relatives(self.cluster.id()),
            ..order_for_trial(self.newest())
        };
        Ok((victims, then, order))
    }

    async fn lift_fence(&self, order: &Order) -> Judged {
        let lifting = Lifting {
            cluster_id: self.cluster.id().to_string(),
            test: Some(order.new.cluster_id.to_string()),
            now: Millis(0),
        };
        let lift = async {
            Generations::read(vec![Place::open(PLACE)?], Keys::default(), None)
                .await?
                .lift(&lifting)
                .await
        };
        Box::pin(lift).await.map_err(|error| failed(error.into()))?;
        eventually(JUDGE, "the cluster takes writes again", async || {
            self.takes_a_write().await
        })
        .await
    }

    async fn create_victims(&self) -> Judged<Vec<Victim>> {
        let (mut victims, first) = (Vec::new(), self.newest());
        for number in 0..ACCOUNTS {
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
            let credential = self.add_under(&id, "").await?.unwrap_or_default();
            victims.push((id, credential));
        }
        Ok(victims)
    }

    /// Purges, bans and revokes in turn. Returns how many of these were acknowledged.
    async fn act_on(&self, victims: &[Victim], is_over: &Cell<bool>) -> Judged<usize> {
        for (number, (id, credential)) in victims.iter().enumerate() {
            let is_done = match number % 3 {
                _ if is_over.get() => false,
                0 => change!(self, purge_account, PurgeAccountRequest { name: name(id) }).is_some(),
                1 => self.restrict_under(id, "").await?,
                _ => self.revoke_under(id, credential, "").await?,
            };
            if !is_done {
                return Ok(number);
            }
            sleep(PAUSE).await;
        }
        Ok(victims.len())
    }

    async fn takes_a_write(&self) -> Judged<bool> {
        Ok(self.add_under(WITNESS, "").await?.is_some())
    }

    async fn require_fence(&self) -> Judged {
        match self.takes_a_write().await? {
            true => Err(Violation::new(
                JUDGE,
                "a replaced cluster has taken a write".into(),
            )),
            false => Ok(()),
        }
    }
}

/// The id of the account whose password gets a new hash after the restored moment.
fn rehashed(victims: &[Victim]) -> String {
    format!("{}-rehashed", victims.first().map_or("", |(id, _)| id))
}

/// The state of a replacement, which must know that it has the old cluster's end.
async fn replacement(order: &Order, then: &Checkpoint) -> Judged<Arc<dyn Engine>> {
    let engine: Arc<dyn Engine> = Arc::new(FaultyDisk::new(0).open().map_err(|error| failed(error.into()))?);
    let made = async { make_cluster(order, then.origin().await?, engine.clone()).await };
    match made.await.map_err(failed)?.changes.ending.is_complete {
        true => Ok(engine),
        false => Err(Violation::new(JUDGE, "the replacement doubts its end".into())),
    }
}

fn require_all(engine: &dyn Engine, victims: &[Victim], done: usize) -> Judged {
    match lacking(engine, victims, done).map_err(failed)? {
        Some(wrong) => Err(Violation::new(JUDGE, format!("the replacement lacks {wrong}"))),
        None => Ok(()),
    }
}

/// The first change of the first `done` accounts that a state lacks, or the rehashed password.
fn lacking(engine: &dyn Engine, victims: &[Victim], done: usize) -> Result<Option<String>, Failed> {
    let rows = rows_in(&engine.view().into())?;
    for (number, (id, _)) in victims[..done].iter().enumerate() {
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
    let id = AccountId::new(rehashed(victims))?;
    let is_active = rows
        .account(&id)?
        .is_some_and(|one| one.value.state() == AccountState::Active);
    let can_log_in = is_active && rows.get::<kind::Credentials>(&id)?.is_some();
    Ok((!can_log_in).then(|| format!("a usable password of {id}")))
}
