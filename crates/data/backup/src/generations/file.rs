//! The format of generation files: a line of JSON, and a line with a MAC for each key that the
//! writer had. They have no personal data, so `backup list` reads them without a key.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::liveness::POLL_INTERVAL;
use crate::{BackupError, Keys, Place, RefusalKind};

/// How often a file is written again if it is missing when read back.
const WRITE_ATTEMPTS: usize = 10;

/// A generation file that was read: absent, authenticated or untrusted.
#[derive(Default)]
pub(super) enum GenerationFile<T> {
    #[default]
    Absent,
    /// A key authenticates the file, or the reader requires no authentication.
    Trusted(T),
    /// The file's content, if it can be decoded, and why it must not be trusted.
    Untrusted(Option<T>, String),
}

impl<T> GenerationFile<T> {
    pub(super) fn exists(&self) -> bool {
        !matches!(self, GenerationFile::Absent)
    }

    pub(super) fn trusted_value(&self) -> Option<&T> {
        self.value().filter(|_| self.distrust_reason().is_none())
    }

    pub(super) fn value(&self) -> Option<&T> {
        match self {
            GenerationFile::Absent => None,
            GenerationFile::Trusted(value) => Some(value),
            GenerationFile::Untrusted(value, _) => value.as_ref(),
        }
    }

    pub(super) fn distrust_reason(&self) -> Option<&str> {
        match self {
            GenerationFile::Untrusted(_, why) => Some(why),
            _ => None,
        }
    }
}

/// The text that the MAC covers. It includes the path, so that a file cannot be moved to another
/// cluster.
fn mac_input(directory: &str, name: &str, json: &str) -> String {
    format!("{directory}/{name}\n{json}")
}

pub(super) fn encode(directory: &str, name: &str, value: &impl Serialize, keys: &Keys) -> Bytes {
    let json = serde_json::to_string(value).expect("it is valid JSON");
    let text = mac_input(directory, name, &json);
    let proofs: String = keys
        .keys
        .iter()
        .map(|key| format!("{}\n", key.mac(&text)))
        .collect();
    format!("{json}\n{proofs}").into()
}

fn decode<T: DeserializeOwned>(
    directory: &str,
    name: &str,
    content: &[u8],
    keys: &Keys,
) -> GenerationFile<T> {
    let content = String::from_utf8_lossy(content);
    let mut lines = content.lines();
    let json = lines.next().unwrap_or_default();
    let value = match serde_json::from_str(json) {
        Ok(value) => value,
        Err(error) => {
            return GenerationFile::Untrusted(None, format!("{directory}/{name} cannot be read: {error}"));
        }
    };
    let text = mac_input(directory, name, json);
    let mut proofs = lines.filter_map(|line| blake3::Hash::from_hex(line).ok());
    let is_proven = proofs.any(|proof| keys.keys.iter().any(|key| key.mac(&text) == proof));
    match is_proven || keys.keys.is_empty() || keys.allow_unencrypted {
        true => GenerationFile::Trusted(value),
        false => GenerationFile::Untrusted(
            Some(value),
            format!("{directory}/{name} was written with another key, or was changed"),
        ),
    }
}

pub(super) async fn read<T: DeserializeOwned>(
    place: &Place,
    directory: &str,
    name: &str,
    keys: &Keys,
) -> Result<GenerationFile<T>, BackupError> {
    match place.store.read(directory, name, None).await {
        Ok(content) => Ok(content.map_or(GenerationFile::Absent, |content| {
            decode(directory, name, &content, keys)
        })),
        Err(error) if error.is_outage() => Err(error),
        Err(error) => Ok(GenerationFile::Untrusted(None, error.to_string())),
    }
}

/// Writes a file unless it exists, and returns the stored content, which may be another writer's.
pub(super) async fn write_once<T: Serialize + DeserializeOwned>(
    place: &Place,
    (directory, name): (&str, &str),
    value: &T,
    keys: &Keys,
) -> Result<GenerationFile<T>, BackupError> {
    let content = encode(directory, name, value, keys);
    for _ in 0..WRITE_ATTEMPTS {
        let store = &place.store;
        store
            .create_if_absent(directory, name, content.clone().into())
            .await?;
        store.grant_folder_owner_access(directory).await?;
        // Read the file back, and retry if it is missing. S3 also refuses a conditional write
        // because of a concurrent one, which may then fail.
        let stored = read(place, directory, name, keys).await?;
        if stored.exists() {
            return Ok(stored);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(RefusalKind::Outage.because(
        format!(
            "{} says that it has {directory}/{name}, but that is missing",
            place.shown()
        ),
        "run the command again",
    ))
}

#[cfg(test)]
mod tests {
    use holdfast_types::Millis;

    use super::super::{FenceMarker, Provenance};
    use super::*;
    use crate::Key;

    fn keys(digits: &[&str]) -> Keys {
        Keys {
            keys: digits
                .iter()
                .map(|digit| Key::parse(&digit.repeat(64)).unwrap())
                .collect(),
            allow_unencrypted: false,
        }
    }

    #[test]
    fn the_files_keep_their_form() {
        let stored = include_bytes!("../../tests/folder/generations-1/1-ready");
        let ready: GenerationFile<Provenance> = decode("generations-1", "1-ready", stored, &keys(&["a"]));
        let again = encode("generations-1", "1-ready", ready.value().unwrap(), &keys(&["a"]));
        assert_eq!(String::from_utf8_lossy(&again), String::from_utf8_lossy(stored));
        assert_eq!(ready.trusted_value().unwrap().generation, 2);
        let mark = FenceMarker {
            cluster_id: "2".into(),
            time: Millis(3),
        };
        assert_eq!(
            encode("", "", &mark, &keys(&[])),
            "{\"cluster_id\":\"2\",\"time\":3}\n"
        );
    }

    #[test]
    fn any_of_the_writers_keys_proves_a_file_under_its_own_name() {
        let content = encode("d", "1-lift", &7, &keys(&["a", "b"]));
        let is_proven = |directory, content: &[u8], digits| {
            decode::<u8>(directory, "1-lift", content, &keys(digits))
                .trusted_value()
                .is_some()
        };
        assert!(is_proven("d", &content, &["c", "b"]) && is_proven("d", &content, &[]));
        assert!(!is_proven("d", &content, &["c"]) && !is_proven("e", &content, &["a"]));
        assert!(!is_proven("d", &[b"8", &content[1..]].concat(), &["a"]) && !is_proven("d", b"7\n", &["a"]));
    }
}
