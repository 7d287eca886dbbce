//! The form of the files about generations: a line of JSON, and a line with a proof for each key
//! that the writer had. They have no personal data, so `backup list` reads them without a key.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::life::LOOK;
use crate::{BackupError, Keys, Obstacle, Place};

/// How often a file is written that reads back absent.
const ATTEMPTS: usize = 10;

/// What reading a file has shown.
#[derive(Default)]
pub(super) enum Filed<T> {
    #[default]
    Absent,
    /// A key proves it, or the reader asks for no proof.
    Proven(T),
    /// What it says, if it can be read, and why that must not be trusted.
    Doubted(Option<T>, String),
}

impl<T> Filed<T> {
    pub(super) fn exists(&self) -> bool {
        !matches!(self, Filed::Absent)
    }

    pub(super) fn proven(&self) -> Option<&T> {
        self.value().filter(|_| self.doubt().is_none())
    }

    pub(super) fn value(&self) -> Option<&T> {
        match self {
            Filed::Absent => None,
            Filed::Proven(value) => Some(value),
            Filed::Doubted(value, _) => value.as_ref(),
        }
    }

    pub(super) fn doubt(&self) -> Option<&str> {
        match self {
            Filed::Doubted(_, why) => Some(why),
            _ => None,
        }
    }
}

/// The name is proven, too, so that a file cannot be moved to another cluster.
fn proven_text(directory: &str, name: &str, json: &str) -> String {
    format!("{directory}/{name}\n{json}")
}

pub(super) fn encode(directory: &str, name: &str, value: &impl Serialize, keys: &Keys) -> Bytes {
    let json = serde_json::to_string(value).expect("it is valid JSON");
    let text = proven_text(directory, name, &json);
    let proofs: String = keys
        .keys
        .iter()
        .map(|key| format!("{}\n", key.proof(&text)))
        .collect();
    format!("{json}\n{proofs}").into()
}

fn decode<T: DeserializeOwned>(directory: &str, name: &str, content: &[u8], keys: &Keys) -> Filed<T> {
    let content = String::from_utf8_lossy(content);
    let mut lines = content.lines();
    let json = lines.next().unwrap_or_default();
    let value = match serde_json::from_str(json) {
        Ok(value) => value,
        Err(error) => return Filed::Doubted(None, format!("{directory}/{name} cannot be read: {error}")),
    };
    let text = proven_text(directory, name, json);
    let mut proofs = lines.filter_map(|line| blake3::Hash::from_hex(line).ok());
    let is_proven = proofs.any(|proof| keys.keys.iter().any(|key| key.proof(&text) == proof));
    match is_proven || keys.keys.is_empty() || keys.allow_unencrypted {
        true => Filed::Proven(value),
        false => Filed::Doubted(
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
) -> Result<Filed<T>, BackupError> {
    match place.store.read(directory, name, None).await {
        Ok(content) => Ok(content.map_or(Filed::Absent, |content| decode(directory, name, &content, keys))),
        Err(error) if error.is_outage() => Err(error),
        Err(error) => Ok(Filed::Doubted(None, error.to_string())),
    }
}

/// Stores a file unless it exists, and reads back what is there.
pub(super) async fn write_once<T: Serialize + DeserializeOwned>(
    place: &Place,
    (directory, name): (&str, &str),
    value: &T,
    keys: &Keys,
) -> Result<Filed<T>, BackupError> {
    let content = encode(directory, name, value, keys);
    for _ in 0..ATTEMPTS {
        let store = &place.store;
        store
            .create_if_absent(directory, name, content.clone().into())
            .await?;
        store.share(directory).await?;
        // S3 also refuses a write because of another one that then fails.
        let stored = read(place, directory, name, keys).await?;
        if stored.exists() {
            return Ok(stored);
        }
        tokio::time::sleep(LOOK).await;
    }
    Err(Obstacle::Outage.because(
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

    use super::super::{Descent, Mark};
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
        let ready: Filed<Descent> = decode("generations-1", "1-ready", stored, &keys(&["a"]));
        let again = encode("generations-1", "1-ready", ready.value().unwrap(), &keys(&["a"]));
        assert_eq!(String::from_utf8_lossy(&again), String::from_utf8_lossy(stored));
        assert_eq!(ready.proven().unwrap().generation, 2);
        let mark = Mark {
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
                .proven()
                .is_some()
        };
        assert!(is_proven("d", &content, &["c", "b"]) && is_proven("d", &content, &[]));
        assert!(!is_proven("d", &content, &["c"]) && !is_proven("e", &content, &["a"]));
        assert!(!is_proven("d", &[b"8", &content[1..]].concat(), &["a"]) && !is_proven("d", b"7\n", &["a"]));
    }
}
