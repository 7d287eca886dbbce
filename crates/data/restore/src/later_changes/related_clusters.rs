//! Reads the logs of clusters that have served the same accounts, but are no successors: an
//! ancestor that kept running, or the result of a restore without `--replace` or `--copy`.
//!
//! Their entries cannot be ordered with those of the successors. So each log gets its own history,
//! and can only add restrictions and remove credentials and identifiers.

use std::collections::BTreeSet;
use std::mem;

use holdfast_backup::BackupError;
use holdfast_consensus::AmendableState;
use holdfast_machine::Body;
use holdfast_storage::schema::ledger::{self, LogMark};
use holdfast_types::Millis;

use super::LaterChanges;
use crate::erasures::ErasureReplay;
use crate::log_reader::LogReader;
use crate::options::RestoreHost;
use crate::report::Changes;
use crate::support::local_error;

impl LaterChanges<'_> {
    /// Finds the logs of related clusters. Returns whether one has entries that no earlier restore
    /// of this state has read.
    pub(super) async fn find_related_logs(&mut self) -> Result<bool, BackupError> {
        let (kin, stages) = (&self.preflight.kin, ledger::stages(&*self.view)?.value);
        let answers = kin.lineage.decisions(&stages);
        let mut ids = BTreeSet::from_iter(stages.logs.keys().chain(answers.keys()));
        ids.retain(|id| *answers.get(*id).unwrap_or(&!stages.copy_of.contains(id)));
        ids.retain(|id| self.logs.iter().all(|log| log.cluster_id() != *id));
        let mut has_news = false;
        for id in ids {
            let (mark, is_named) = (
                stages.logs.get(id),
                self.preflight.options.relatives.contains_key(id),
            );
            // Skip this ancestor cluster. A restore by an earlier release has already fenced it and
            // re-applied its log, but did not store how far it had read.
            if mark.is_none() && !is_named && stages.ancestors.contains(id) {
                continue;
            }
            let (index, fork) = mark.map_or((0, self.since), |mark| (mark.index, Millis(mark.fork_ms)));
            let mut log = LogReader::for_related_cluster(kin, id.clone(), index, fork);
            has_news |= log.list_unread_files().await?;
            if is_named && !log.is_archived {
                log.problems
                    .push("it has no archived log, so its changes are not listed".into());
            }
            self.relatives.push(log);
        }
        Ok(has_news)
    }

    /// Compares the restored state with the log of each related cluster, and stores how far each
    /// log was read.
    pub(super) async fn read_related_logs(
        &mut self,
        state: &mut AmendableState,
        erasure_replay: Option<&ErasureReplay<'_>>,
        changes: &mut Changes,
        host: &mut dyn RestoreHost,
    ) -> Result<(), BackupError> {
        let mut read = mem::take(&mut self.logs);
        for log in mem::take(&mut self.relatives) {
            (self.history, self.logs, self.starts) = (None, vec![log], Vec::new());
            Box::pin(self.read_new_files(host)).await?;
            Box::pin(self.report_differences(state, erasure_replay, changes, host)).await?;
            let of = |flaw| format!("cluster {}: {flaw}", self.logs[0].cluster_id());
            changes.unknown.extend(self.logs[0].problems.iter().map(of));
            read.append(&mut self.logs);
        }
        let mut stages = ledger::stages(&*state.view())?;
        stages.value.logs = ledger::stages(&*self.view)?.value.logs;
        for log in read {
            let (index, fork_ms) = (log.last_index(), log.fork.0);
            let id = log.cluster_id().to_owned();
            stages.value.logs.insert(id, LogMark { index, fork_ms });
        }
        let stored = state.apply(Body::Mutate(stages.mutation()), Millis(0)).await;
        stored.map(drop).map_err(local_error)
    }
}
