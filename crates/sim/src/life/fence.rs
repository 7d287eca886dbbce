//! The chapter in which an operator replaces a cluster that still serves, and takes that back.
//!
//! The judge *fence*: the replacement has each purge, ban and revocation that the old cluster has
//! acknowledged, also during the restore. The old cluster takes no write while the fence stands,
//! not even right after a start of all its nodes.

use std::cell::Cell;
use std::sync::Arc;

use holdfast_accounts::{View as _, kind};
use holdfast_backup::{Generations, Keys, Lifting, Place};
use holdfast_client::v1;
use holdfast_restore::{Order, Purpose};
use holdfast_storage::engine::Engine;
use holdfast_storage::faulty::FaultyDisk;
use holdfast_types::{AccountId, AccountState, Millis};
use tokio::time::sleep;

use super::calls::{WITNESS, change};
use super::disasters::failed;
use super::{Judged, PAUSE, World, eventually};
use crate::backups::PLACE;
use crate::judges::Violation;
use crate::privacy::restores::{Failed, make_cluster, order_for_trial, rows_in};
use crate::privacy::{REALM, name};

const JUDGE: &str = "fence";
/// Enough accounts to go on until the fence is seen.
const ACCOUNTS: usize = 45;

/// An account, and the id of its credential.
type Victim = (String, String);

impl World<'_> {
    pub(super) async fn replace_while_serving(&self) -> Judged {
        let victims = self.create_victims().await?;
        self.checkpoint().await?;
        let (then, old) = (self.go_back(0), self.cluster.id());
        then.await_archive().await?;
        let order = Order {
            purpose: Some(Purpose::Replace),
            running: [old.to_string()].into(),
            relatives: self.relatives(old),
            ..order_for_trial(self.newest())
        };
        let engine: Arc<dyn Engine> =
            Arc::new(FaultyDisk::new(0).open().map_err(|error| failed(error.into()))?);
        let is_over = Cell::new(false);
        let restore = async {
            let made = async { make_cluster(&order, then.origin().await?, engine.clone()).await }.await;
            is_over.set(true);
            made.map_err(failed)
        };
        let ((), done) = futures::try_join!(Box::pin(restore), Box::pin(self.act_on(&victims, &is_over)))?;
        self.count_fault("replacement of a living cluster");
        if let Some(wrong) = lacking(&*engine, &victims[..done]).map_err(failed)? {
            return Err(Violation::new(JUDGE, format!("the replacement lacks {wrong}")));
        }
        self.require_fence().await?;
        for id in self.cluster.present() {
            self.cluster.cut_power(id);
            self.cluster.restart(id);
        }
        self.require_fence().await?;

        let lifting = Lifting {
            cluster_id: old.to_string(),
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

/// The first change of these accounts that a state lacks.
fn lacking(engine: &dyn Engine, victims: &[Victim]) -> Result<Option<String>, Failed> {
    let rows = rows_in(&engine.view().into())?;
    for (number, (id, _)) in victims.iter().enumerate() {
        let account = AccountId::new(id.clone())?;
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
    Ok(None)
}
