//! The background tasks that complete erasures and keep secrets encrypted.
//!
//! A purge deletes rows and adds an entry to the ledger. The leader copies the entry to the backup
//! location (`ledger`). In `rounds`, it deletes what is left in the state, and then orders an
//! erasure compaction (`compaction`), in which each member rewrites its files. `root_key` unwraps
//! the data keys, `keys` rotates them, and `giving_up` replaces lost ones. `visit` re-encrypts
//! older rows and deletes expired hashes, and `retaining` applies the retention rules.

pub mod compaction;
pub mod giving_up;
pub mod keys;
pub mod ledger;
pub mod retaining;
pub mod root_key;
pub mod rounds;
pub mod visit;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_backup::time_text;
use holdfast_node_base::alarms::Condition;
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::metric_definitions::{ERASURE_UNCLEAN_SECONDS, SECRETS_SEALED};
use holdfast_node_calls::members::overviews;
use holdfast_node_shard::Shard;
use holdfast_node_shard::write::Writer;
use holdfast_node_shard::write::change::{ReadFreshness, WriteDecision};
use holdfast_storage::engine::View;
use holdfast_storage::schema::{self, ledger::Stages};
use holdfast_types::Millis;
use holdfast_wire::convert::time;
use holdfast_wire::v1;
use parking_lot::Mutex;

/// The age at which an erasure that is still in some member's files raises an alarm.
const ERASURE_ALARM_AGE_MS: u64 = 3 * 86_400_000;

/// The shared state of the privacy tasks: their progress, and what blocks them.
pub struct Privacy {
    shard: Arc<Shard>,
    writer: Arc<Writer>,
    pass: Mutex<CompactionProgress>,
    obstacles: Mutex<BTreeMap<Stage, String>>,
}

/// The progress of this node's erasure compaction.
#[derive(Debug, Clone, Default)]
struct CompactionProgress {
    ratio: Option<f64>,
    obstacle: Option<String>,
}

/// A stage of an erasure, for reporting what blocks it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    /// Re-applying the erasures of the cluster that this one was restored from.
    Repeated,
    Recorded,
    Ordered,
    Clean,
    Final,
}

impl Privacy {
    /// Creates the initial state, in which no erasure compaction is in progress.
    pub fn new(writer: &Arc<Writer>) -> Self {
        Privacy {
            shard: writer.shard.clone(),
            writer: writer.clone(),
            pass: Mutex::default(),
            obstacles: Mutex::default(),
        }
    }

    fn stages(&self) -> Result<Stages, Failure> {
        Ok(self.shard.read_applied(schema::ledger::stages)?.value)
    }

    fn set_erasure_blocker(&self, stage: Stage, obstacle: Option<String>) {
        let mut all = self.obstacles.lock();
        match obstacle {
            Some(why) => all.insert(stage, why),
            None => all.remove(&stage),
        };
    }

    /// What blocks each stage of the pending erasures. This is cleared on a node that no longer
    /// leads, because it would be outdated.
    fn erasure_blockers(&self) -> BTreeMap<Stage, String> {
        let mut all = self.obstacles.lock();
        if !self.shard.leadership().is_me {
            all.clear();
        }
        all.clone()
    }

    /// This node's progress in erasing data and unwrapping encryption keys.
    pub fn node_privacy_status(&self) -> v1::NodePrivacy {
        let (pass, keys) = (self.pass.lock().clone(), self.shard.keys.progress());
        v1::NodePrivacy {
            clean_number: self.shard.group.last_compacted_erasure_number(),
            pass_ratio: pass.ratio,
            pass_obstacle: pass.obstacle.unwrap_or_default(),
            leader_obstacles: self.erasure_blockers().into_values().collect(),
            oldest_unclean_time: self.oldest_uncompacted_erasure().map(time::timestamp),
            key_generation: keys.generation,
            key_problem: keys.most_urgent_warning().unwrap_or_default(),
            keys_in_memory: self.shard.read_applied(schema::keys::read).is_ok_and(|stored| {
                !stored.value.keys.is_empty() && !self.shard.keys.is_locked(&stored.value)
            }),
        }
    }

    /// Each member's progress in erasing data and unwrapping encryption keys, sorted by node ID.
    pub async fn member_privacy_statuses(&self) -> Vec<v1::MemberPrivacy> {
        let others =
            overviews::fetch_from_other_members(&self.shard, Deadline::after(Duration::from_secs(3)), false)
                .await;
        let others = others.into_iter().map(|other| v1::MemberPrivacy {
            node_id: other.node_id,
            privacy: other.status.and_then(|status| status.privacy),
            error: other.error,
        });
        let own = v1::MemberPrivacy {
            node_id: self.shard.node.id(),
            error: String::new(),
            privacy: Some(self.node_privacy_status()),
        };
        let mut all: Vec<_> = others.chain([own]).collect();
        all.sort_by_key(|member| member.node_id);
        all
    }

    /// Like [`Self::member_privacy_statuses`], but `None` if the membership changed while they were
    /// asked.
    async fn privacy_statuses_if_membership_unchanged(&self) -> Option<Vec<v1::MemberPrivacy>> {
        let all = self.member_privacy_statuses().await;
        let asked = all.iter().map(|member| member.node_id);
        asked.eq(self.shard.group.members().into_keys()).then_some(all)
    }

    /// The time of the oldest erasure whose data is still in some member's files.
    fn oldest_uncompacted_erasure(&self) -> Option<Millis> {
        let next = self.stages().ok()?.clean + 1;
        // Check that the ledger entry exists first, to avoid a needless read of the audit column
        // family.
        let read = |view: &dyn View| match schema::ledger::last(view)? >= next {
            true => schema::ledger::entry(view, next),
            false => Ok(None),
        };
        Some(self.shard.read_applied(read).ok()??.stamp.millis())
    }

    /// Sets the gauges, and returns the alarms about erasures and keys.
    pub fn alarm_conditions(&self) -> Vec<Condition> {
        let mut found = Vec::new();
        let mut raise = |kind, what| {
            found.push(Condition {
                kind,
                member: None,
                what,
            })
        };
        let oldest = self.oldest_uncompacted_erasure();
        let age_ms = oldest.map_or(0, |oldest| self.shard.steady_now().0.saturating_sub(oldest.0));
        metrics::gauge!(ERASURE_UNCLEAN_SECONDS).set(Duration::from_millis(age_ms).as_secs_f64());
        let mut obstacles = self.erasure_blockers();
        obstacles.remove(&Stage::Final);
        if let Some(oldest) = oldest.filter(|_| age_ms > ERASURE_ALARM_AGE_MS) {
            let first = format!(
                "what was erased at {} is still in the files of a member",
                time_text(oldest)
            );
            let all = [first]
                .into_iter()
                .chain(self.pass.lock().obstacle.clone())
                .chain(obstacles.into_values());
            raise(v1::AlarmKind::ErasureLate, all.collect::<Vec<_>>().join("; "));
        } else {
            obstacles.retain(|stage, _| *stage <= Stage::Recorded);
            if !obstacles.is_empty() {
                raise(
                    v1::AlarmKind::ErasureLate,
                    Vec::from_iter(obstacles.into_values()).join("; "),
                );
            }
        }
        let stored = self
            .shard
            .read_applied(schema::keys::read)
            .map(|stored| stored.value)
            .unwrap_or_default();
        metrics::gauge!(SECRETS_SEALED).set(f64::from(u8::from(stored.resealed)));
        if let Some(why) = self.shard.keys.progress().most_urgent_warning() {
            raise(v1::AlarmKind::RootKeyUnavailable, why);
        }
        if stored.keys.is_empty()
            && self
                .shard
                .read_applied(schema::keys::has_secrets)
                .unwrap_or_default()
        {
            let advice = match self.shard.keys.root().is_ok() {
                false => "make one with `holdfast key create`, and name it in [root_key] on every node",
                true => "they are sealed once every member has the root key",
            };
            raise(
                v1::AlarmKind::SecretsNotSealed,
                format!("no key protects the stored secrets; {advice}"),
            );
        }
        found
    }
}

/// Updates the stored record of how far the erasures have progressed. Returns the log index of the
/// updated state.
pub async fn update_erasure_stages(writer: &Writer, change: impl Fn(&mut Stages)) -> Result<u64, Failure> {
    let changed = writer.change("the stages of erasures", ReadFreshness::Applied, |view| {
        let mut stages =
            schema::ledger::stages(&**view).map_err(|error| writer.shard.stop_on_unreadable_row(&error))?;
        let before = stages.value.clone();
        change(&mut stages.value);
        Ok(match stages.value == before {
            true => WriteDecision::keep(()),
            false => WriteDecision::write(stages.mutation(), ()),
        })
    });
    Ok(changed.await?.index)
}
