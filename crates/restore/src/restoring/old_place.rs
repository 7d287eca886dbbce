//! Gives the old cluster's place what only the restored state has. A later restore of an earlier
//! moment needs that, and the new cluster may have another place.

use holdfast_backup::{BackupError, Format, Keys, Ledger, LogArchive, LogContent, LogFile};
use holdfast_consensus::{LogPosition, archived_command, stored_entries};
use holdfast_machine::{Body, State};
use holdfast_storage::engine::View;

use super::{Asked, Origin, SHARD, Surroundings};

/// A file ends once it has this many bytes, before compression.
const FILE_BYTES: usize = 32 << 20;

impl Asked<'_> {
    /// `view` and `state` are those of the old cluster, before any repetition.
    pub(super) async fn complete_old_place(
        &self,
        view: &dyn View,
        state: &State,
        around: &mut dyn Surroundings,
    ) -> Result<(), BackupError> {
        let (id, keys) = (self.origin.cluster_id(), &self.kin.keys);
        let Some(home) = self.generations.home(id).await? else {
            return Ok(());
        };
        let ledger = Ledger::new(&home, id);
        if let Err(error) = ledger.complete(view, state.stamp.millis(), keys).await {
            around.note(format!(
                "warning: the ledger of cluster {id} lacks its last erasures, so restores of its earlier moments will \
                 report a gap: {error}"
            ));
        }
        // Only a survivor has entries that the archive lacks. Without them, no gap would show.
        match &self.origin {
            Origin::Survivor { .. } => complete_log(&LogArchive::new(&home, id), view, state, keys).await,
            Origin::Backup(_) => Ok(()),
        }
    }
}

/// Archives the entries of a survivor's log that follow the archive, if there is one.
async fn complete_log(
    archive: &LogArchive,
    view: &dyn View,
    state: &State,
    keys: &Keys,
) -> Result<(), BackupError> {
    let Some(mut end) = archive.newest(None, 0).await? else {
        return Ok(());
    };
    let own = archive.encryption(&end).await.ok().flatten();
    let own = own.and_then(|one| keys.with_fingerprint(&one.key_fingerprint?));
    let (key, format) = (own.or(keys.keys.first()), Format::at_level(state.feature_level));
    while let Some((file, mut content)) = next_file(view, &end)? {
        let is_last = stored_entries(view, SHARD, file.last + 1).next().is_none();
        content.state_digest = is_last.then_some(state.digest);
        archive.write(&file, &content, format, key).await?;
        end = file;
    }
    archive.share().await
}

/// The entries after this file. If the log is purged beyond it, the archive gets a gap.
fn next_file(view: &dyn View, end: &LogFile) -> Result<Option<(LogFile, LogContent)>, BackupError> {
    let (mut file, mut entries, mut bytes) = (end.clone(), Vec::new(), 0);
    for stored in stored_entries(view, SHARD, end.last) {
        let stored = stored?;
        let (LogPosition { term, index }, command) = archived_command(&stored)?;
        if index == end.last {
            if term == end.last_term {
                continue;
            }
            // A later leader has replaced the survivor's last entries, so no one has seen them.
            return Ok(None);
        }
        // A restore finds an entry that sets the clock by its file, which has no other.
        let sets_clock = command
            .as_ref()
            .is_some_and(|one| matches!(one.body, Body::SetClock { .. }));
        if term < end.last_term || (sets_clock && !entries.is_empty()) {
            break;
        }
        if entries.is_empty() {
            file.first = index;
        }
        (file.last, file.last_term) = (index, term);
        file.time = command.map_or(file.time, |command| command.wall);
        bytes += stored.len();
        entries.push(stored);
        if sets_clock || bytes >= FILE_BYTES {
            break;
        }
    }
    let content = LogContent {
        previous_term: end.last_term,
        state_digest: None,
        entries,
    };
    Ok((!content.entries.is_empty()).then_some((file, content)))
}
