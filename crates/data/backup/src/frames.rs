//! Parts of a file, each preceded by its length (4 bytes, big-endian).

use bytes::{Buf, Bytes};

/// Appends a part to a file's content, preceded by the part's length.
pub(crate) fn push_part(file: &mut Vec<u8>, part: &[u8]) {
    file.extend((part.len() as u32).to_be_bytes());
    file.extend_from_slice(part);
}

/// Joins parts into the content of a file, with spare capacity for a cipher's tag.
pub(crate) fn join_parts(parts: &[Bytes]) -> Vec<u8> {
    let mut file = Vec::with_capacity(parts.iter().map(|part| 4 + part.len()).sum::<usize>() + 16);
    parts.iter().for_each(|part| push_part(&mut file, part));
    file
}

/// Takes the next part. `None` if the file ends before the part does.
pub(crate) fn take_part(file: &mut Bytes) -> Option<Bytes> {
    let length = file.try_get_u32().ok()? as usize;
    (length <= file.len()).then(|| file.split_to(length))
}

/// Splits a file into its parts. `None` if the last part is truncated.
pub(crate) fn split_parts(mut file: Bytes) -> Option<Vec<Bytes>> {
    let mut parts = Vec::new();
    while !file.is_empty() {
        parts.push(take_part(&mut file)?);
    }
    Some(parts)
}
