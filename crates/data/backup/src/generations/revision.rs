//! Corrects the record of which state a restored cluster began with.
//!
//! ```text
//! generations-NEW/origin.1     the first revision of `origin`
//! generations-OLD/1-ready.1    the first revision of `1-ready`
//! ```
//!
//! `origin` and `ready` are written once, and the state can change after that: the archive grows
//! while the restore waits at the fence, or the operator runs the restore again. The revision with
//! the highest number counts. Releases before 0.7.0 ignore these files.

use holdfast_types::Millis;
use serde::{Deserialize, Serialize};

use super::Provenance;
use super::file::{self, GenerationFile};
use crate::{BackupError, Keys, Place, RefusalKind};

/// The fields of a [`Provenance`] that describe the restored state.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Revision {
    from: String,
    from_place: Option<String>,
    log_index: u64,
    log_term: u64,
    log_time: Millis,
}

impl Revision {
    fn from_provenance(descent: &Provenance) -> Self {
        Revision {
            from: descent.from.clone(),
            from_place: descent.from_place.clone(),
            log_index: descent.log_index,
            log_term: descent.log_term,
            log_time: descent.log_time,
        }
    }

    fn apply_to(self, descent: &mut Provenance) {
        (descent.from, descent.from_place) = (self.from, self.from_place);
        (descent.log_index, descent.log_term) = (self.log_index, self.log_term);
        descent.log_time = self.log_time;
    }
}

/// A file with a [`Provenance`], and its revisions.
#[derive(Default)]
pub(super) struct RevisedProvenance {
    /// The file's content after the last revision.
    pub(super) descent: GenerationFile<Provenance>,
    /// The number of the last revision. 0: there is none.
    pub(super) number: u64,
    /// Why the last revision cannot be trusted. The revision is then ignored, but the fence that
    /// the file records stays in force.
    pub(super) distrust_reason: Option<String>,
}

impl RevisedProvenance {
    /// Reads a file. `names` are all files in its directory.
    pub(super) async fn read(
        place: &Place,
        (directory, name): (&str, &str),
        names: &[String],
        keys: &Keys,
    ) -> Result<Self, BackupError> {
        let number_of = |other: &String| other.strip_prefix(name)?.strip_prefix('.')?.parse().ok();
        let mut revised = RevisedProvenance {
            descent: file::read(place, directory, name, keys).await?,
            number: names.iter().filter_map(number_of).max().unwrap_or(0),
            distrust_reason: None,
        };
        if let (GenerationFile::Trusted(descent), number @ 1..) = (&mut revised.descent, revised.number) {
            match file::read::<Revision>(place, directory, &format!("{name}.{number}"), keys).await? {
                GenerationFile::Trusted(revision) => revision.apply_to(descent),
                GenerationFile::Untrusted(_, why) => revised.distrust_reason = Some(why),
                GenerationFile::Absent => {}
            }
        }
        Ok(revised)
    }
}

/// Writes a new revision of a file, unless the file already describes the restored state in
/// `descent`.
pub(super) async fn write_revision_if_changed(
    place: &Place,
    (directory, name): (&str, &str),
    descent: &Provenance,
    keys: &Keys,
) -> Result<(), BackupError> {
    let names = place.files(directory).await?;
    let stored = RevisedProvenance::read(place, (directory, name), &names, keys).await?;
    let revision = Revision::from_provenance(descent);
    if stored.distrust_reason.is_none()
        && stored.descent.value().map(Revision::from_provenance).as_ref() == Some(&revision)
    {
        return Ok(());
    }
    let name = format!("{name}.{}", stored.number + 1);
    let content = file::encode(directory, &name, &revision, keys);
    // Use `create`, because a test copy's backup location may not support conditional writes.
    place.store.create(directory, &name, content.into()).await?;
    place.store.grant_folder_owner_access(directory).await?;
    match file::read::<Revision>(place, directory, &name, keys)
        .await?
        .trusted_value()
    {
        Some(written) if *written == revision => Ok(()),
        _ => Err(RefusalKind::State.because(
            format!(
                "another restore is making cluster {} at the same time",
                descent.cluster_id
            ),
            "stop one of the two, and run the other again",
        )),
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use std::fs;

    use super::*;
    use crate::Key;

    #[tokio::test]
    async fn the_last_revision_counts_and_keeps_its_form() {
        let folder = tempfile::tempdir().unwrap();
        let (directory, path) = ("generations-1", folder.path().join("generations-1"));
        fs::create_dir(&path).unwrap();
        let ready = include_bytes!("../../tests/folder/generations-1/1-ready");
        fs::write(path.join("1-ready"), ready).unwrap();
        let place = Place::open(folder.path().to_str().unwrap()).unwrap();
        let keys = Keys::from(Key::parse(&"a".repeat(64)).unwrap());
        let read = async || {
            let names = place.files(directory).await.unwrap();
            let revised = RevisedProvenance::read(&place, (directory, "1-ready"), &names, &keys).await;
            revised.unwrap()
        };

        let mut descent = read().await.descent.trusted_value().unwrap().clone();
        for (log_index, number) in [(40, 0), (55, 1), (55, 1), (40, 2)] {
            descent.log_index = log_index;
            write_revision_if_changed(&place, (directory, "1-ready"), &descent, &keys)
                .await
                .unwrap();
            let revised = read().await;
            assert_eq!(
                (revised.descent.trusted_value(), revised.number),
                (Some(&descent), number)
            );
        }
        let sample = include_str!("../../tests/folder/generations-1/1-ready.1");
        assert_eq!(fs::read_to_string(path.join("1-ready.1")).unwrap(), sample);

        // The MAC covers the file name, so an old revision cannot pose as a new one.
        fs::write(path.join("1-ready.3"), sample).unwrap();
        let revised = read().await;
        assert!(revised.distrust_reason.is_some());
        assert_eq!(revised.descent.trusted_value(), Some(&descent));
    }
}
