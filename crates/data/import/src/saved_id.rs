//! Keeps the id of an import beside its file until the import is complete, so that the same command
//! resumes it.
//!
//! A digest of the file is stored with the id, and so are the options that decide how the file is
//! read. If either has changed, the import is not resumed, because its first part was read in
//! another way.

use std::fs::File;
use std::io::{BufReader, Read};
use std::path::Path;

use holdfast_client::new_request_id;
use holdfast_formats::Error;
use holdfast_types::RequestId;

/// Returns the id of the import that was started with this file, or generates a new one and stores
/// it before it is used. The stored digest covers the content at that time. Since the index of an
/// account is its line number, lines may be appended later, but none may change. `reading` is a
/// fingerprint of the options that affect how the file is read. It may be empty.
pub fn load_or_create_id(path: &Path, input: &Path, reading: &str) -> Result<RequestId, Error> {
    let delete = || format!("delete {} to start a new import", path.display());
    match std::fs::read_to_string(path) {
        Ok(text) => {
            let damaged = |why: String| Error::invalid(format!("{}: {why}", path.display())).hint(delete());
            let mut words = text.split_whitespace();
            let id = import_id(words.next().unwrap_or_default()).map_err(damaged)?;
            let (length, digest) = words
                .next()
                .and_then(|length| length.parse::<u64>().ok())
                .zip(words.next())
                .ok_or_else(|| damaged("the length or digest of the imported file is missing".to_owned()))?;
            if words.next().unwrap_or_default() != reading {
                let what = format!(
                    "import {id} began with other values of --from, --map, --mapping, --hash, --shared-identifiers, \
                     --if-unchanged or --remove-attribute"
                );
                return Err(
                    Error::invalid(what).hint(format!("use them again to resume it, or {}", delete()))
                );
            }
            if hash_file_prefix(input, length)?.1 != digest {
                let what = format!(
                    "{} has changed since import {id} began: its first {length} bytes are different",
                    input.display()
                );
                return Err(Error::invalid(what).hint(format!(
                    "restore the original content to resume that import, or {}",
                    delete()
                )));
            }
            Ok(id)
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            let id = new_request_id();
            let (length, digest) = hash_file_prefix(input, u64::MAX)?;
            let saved = format!("{id} {length} {digest} {reading}");
            std::fs::write(path, format!("{}\n", saved.trim_end())).map_err(|error| {
                Error::io(path.display(), &error).hint(format!("use --import-id {id} instead"))
            })?;
            Ok(id)
        }
        Err(error) => Err(Error::io(path.display(), &error)),
    }
}

/// Whether this id is stored in the file.
pub fn is_saved(path: &Path, id: RequestId) -> bool {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let saved = text.split_whitespace().next();
    saved.is_some_and(|saved| import_id(saved) == Ok(id))
}

/// Parses the id of an import.
pub fn import_id(text: &str) -> Result<RequestId, String> {
    RequestId::parse(text).map_err(|error| format!("invalid import id: {error}"))
}

/// The number of bytes at the start of a file, at most `length`, and their BLAKE3 digest in
/// hexadecimal.
pub fn hash_file_prefix(file: &Path, length: u64) -> Result<(u64, String), Error> {
    let read = || -> std::io::Result<(u64, String)> {
        let mut hasher = blake3::Hasher::new();
        let mut source = BufReader::with_capacity(1 << 20, File::open(file)?).take(length);
        let mut total = 0;
        let mut buffer = vec![0; 1 << 16];
        loop {
            let count = source.read(&mut buffer)?;
            if count == 0 {
                return Ok((total, hasher.finalize().to_hex().to_string()));
            }
            hasher.update(&buffer[..count]);
            total += count as u64;
        }
    };
    read().map_err(|error| Error::io(file.display(), &error))
}

#[cfg(test)]
mod tests {
    use holdfast_formats::files::beside;

    use holdfast_formats::ErrorKind;

    use super::*;

    #[test]
    fn the_same_file_resumes_its_import() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("accounts.jsonl");
        std::fs::write(&file, "one\ntwo\n").unwrap();
        let path = beside(&file, ".import-id");
        let first = load_or_create_id(&path, &file, "").unwrap();
        assert_eq!(load_or_create_id(&path, &file, "").unwrap(), first);
        assert!(is_saved(&path, first) && !is_saved(&path, new_request_id()));
        std::fs::write(&file, "one\ntwo\nthree\n").unwrap();
        assert_eq!(
            load_or_create_id(&path, &file, "").unwrap(),
            first,
            "lines were added"
        );
        for other in ["one\n", "one\ntoo\nthree\n", ""] {
            std::fs::write(&file, other).unwrap();
            let refused = load_or_create_id(&path, &file, "").unwrap_err();
            assert_eq!(refused.kind, ErrorKind::Invalid, "{other:?}");
            assert!(
                refused.message.contains("has changed since import"),
                "{}",
                refused.message
            );
        }
        std::fs::write(&path, "damaged").unwrap();
        assert_eq!(
            load_or_create_id(&path, &file, "").unwrap_err().kind,
            ErrorKind::Invalid
        );
        std::fs::remove_file(&path).unwrap();
        assert!(!is_saved(&path, first));
        assert_ne!(load_or_create_id(&path, &file, "").unwrap(), first);
    }

    #[test]
    fn an_import_is_not_resumed_with_other_options() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("users.json");
        std::fs::write(&file, "{}\n").unwrap();
        let path = beside(&file, ".import-id");
        let first = load_or_create_id(&path, &file, "auth0").unwrap();
        assert_eq!(load_or_create_id(&path, &file, "auth0").unwrap(), first);
        for other in ["", "keycloak"] {
            let refused = load_or_create_id(&path, &file, other).unwrap_err();
            assert!(refused.message.contains("--from"), "{}", refused.message);
        }
    }
}
