//! The journal of `item import`, which records the lines that have been imported into a realm.
//!
//! The cluster does not remember an item that was taken or deleted. So without the journal, a
//! second import would recreate such items, including used one-time tokens. The journal has a
//! digest of each completed line. It stays valid if other lines are corrected or removed, and does
//! not apply to another realm or cluster.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::Path;

use holdfast_client::{Client, v1};
use holdfast_formats::files;
use holdfast_types::ConsistencyToken;

use crate::terminal::args::Global;
use crate::terminal::exit::{Exit, Failure};

/// The first bytes of a journal. They keep a mistyped `--journal` from damaging another file.
const FILE_MAGIC: Digest = *b"holdfast items 1";

type Digest = [u8; 16];

/// A journal, open for one realm.
pub(super) struct Journal {
    file: File,
    realm: blake3::Hasher,
    /// The file's content when it was opened, with the digests sorted.
    earlier: Vec<u8>,
}

/// The cluster ID and the realm's number. They distinguish the realm from others with the same
/// name, in other clusters or created later.
pub(super) async fn realm_identity(client: &Client, global: &Global) -> Result<Vec<u8>, Failure> {
    // The consistency token of any read contains the cluster ID and the realm's number. Every role
    // may make this read.
    let request = v1::BatchGetAccountsRequest {
        parent: global.realm_name(),
        names: vec![format!("{}/accounts/item-import", global.realm_name())],
        ..v1::BatchGetAccountsRequest::default()
    };
    let answer = client.batch_get_accounts(request, &global.call_options()).await?;
    let token = ConsistencyToken::decode(&answer.consistency_token).map_err(|_| {
        Failure::new(
            Exit::Internal,
            "the cluster's token cannot be read; use the command of its release",
        )
    })?;
    Ok([&token.cluster[..], &token.realm.0.to_be_bytes()].concat())
}

impl Journal {
    /// Opens or creates the journal for the realm with this identity.
    pub(super) fn open(path: &Path, identity: &[u8]) -> io::Result<Self> {
        let (mut file, mut earlier) = (files::open(path)?, Vec::new());
        (&file).take(FILE_MAGIC.len() as u64).read_to_end(&mut earlier)?;
        if earlier.is_empty() {
            file.write_all(&FILE_MAGIC)?;
        } else if earlier != FILE_MAGIC {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "this is not the journal of an import",
            ));
        }
        file.read_to_end(&mut earlier)?;
        let (digests, torn): (&mut [Digest], _) = earlier.as_chunks_mut();
        digests.sort_unstable();
        file.seek(SeekFrom::End(-(torn.len() as i64)))?;
        let mut realm = blake3::Hasher::new();
        realm.update(identity);
        Ok(Journal { file, realm, earlier })
    }

    fn line_digest(&self, line: &str) -> Digest {
        let mut digest = Digest::default();
        self.realm
            .clone()
            .update(line.trim().as_bytes())
            .finalize_xof()
            .fill(&mut digest);
        digest
    }

    /// Whether an earlier run has completed this line.
    pub(super) fn contains_line(&self, line: &str) -> bool {
        self.earlier
            .as_chunks()
            .0
            .binary_search(&self.line_digest(line))
            .is_ok()
    }

    /// Records a completed line without buffering, because the command may be killed.
    pub(super) fn record_line(&self, line: &str) -> io::Result<()> {
        (&self.file).write_all(&self.line_digest(line))
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_torn_entry_costs_no_other_and_a_foreign_file_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("journal");
        let open = || Journal::open(&path, b"realm");
        open().unwrap().record_line("a\n").unwrap();
        open().unwrap().file.write_all(b"torn").unwrap();
        open().unwrap().record_line("b").unwrap();
        assert_eq!(
            ["a\r\n", "b", "c"].map(|line| open().unwrap().contains_line(line)),
            [true, true, false]
        );
        std::fs::write(&path, "{}").unwrap();
        assert!(open().is_err());
    }
}
