//! The file formats of backups and of the archived log. Files are written in format 2, in which
//! each part is one zstd frame. Format 1 is only read.
//!
//! Parts of about 512 KiB compress nearly as well as whole files. They can be compressed on several
//! threads, each in a few milliseconds, and a reader never holds a whole file in its plain form.

use bytes::Bytes;

/// The format that this release writes, and the newest that it reads. The number rises only if
/// older releases could no longer read the files. New fields do not need a new number, because
/// unknown fields are ignored.
pub(crate) const FORMAT_VERSION_MAX: u32 = Format::Compressed as u32;
/// The maximum uncompressed size of one part of a file, and of a whole log file. No writer exceeds
/// it.
pub(crate) const UNCOMPRESSED_BYTES_MAX: u64 = 256 << 20;
/// Number of parts that are compressed or decompressed at the same time.
pub(crate) const CONCURRENT_PARTS_MAX: usize = 8;
/// zstd's default level. On account data, the output of level 1 is 4 % larger, and that of level 6
/// is 3 % smaller.
const ZSTD_LEVEL: i32 = 3;

/// The format of a backup, or of a file of the archived log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    /// Uncompressed. Clusters below feature level 3 wrote it.
    Plain = 1,
    /// Parts are compressed, and a backup can be continued.
    Compressed = 2,
}

impl Format {
    /// The format with this number, which is not above [`FORMAT_VERSION_MAX`].
    pub(crate) fn from_number(number: u32) -> Self {
        match number {
            ..FORMAT_VERSION_MAX => Format::Plain,
            FORMAT_VERSION_MAX.. => Format::Compressed,
        }
    }

    /// Decompresses stored parts, and concatenates them.
    ///
    /// # Errors
    /// If a part is invalid. A size above the limit is refused before memory is allocated.
    pub(crate) fn decompress(self, parts: &[Bytes]) -> Result<Bytes, String> {
        if self == Format::Plain {
            return Ok(match parts {
                [only] => only.clone(),
                _ => parts.concat().into(),
            });
        }
        let sizes: Option<Vec<u64>> = parts.iter().map(|part| uncompressed_size(part)).collect();
        let sizes = sizes.ok_or("a part is not compressed as expected")?;
        let total = sizes
            .iter()
            .fold(0, |total: u64, size| total.saturating_add(*size));
        if total > UNCOMPRESSED_BYTES_MAX {
            return Err(format!(
                "it would take {total} bytes of memory, and the limit is {UNCOMPRESSED_BYTES_MAX}"
            ));
        }
        let mut plain = vec![0; total as usize];
        let mut rest = &mut plain[..];
        for (part, size) in parts.iter().zip(sizes) {
            let (this, later) = rest.split_at_mut(size as usize);
            // zstd checks the decompressed size against the size in the frame's header.
            zstd_safe::decompress(this, part).map_err(|code| {
                format!(
                    "a part cannot be decompressed: {}",
                    zstd_safe::get_error_name(code)
                )
            })?;
            rest = later;
        }
        Ok(plain.into())
    }
}

/// Compresses a part.
pub(crate) fn compress(part: &[u8]) -> Bytes {
    let mut packed = vec![0; zstd_safe::compress_bound(part.len())];
    let length = zstd_safe::compress(&mut packed[..], part, ZSTD_LEVEL);
    packed.truncate(length.expect("the buffer has room for any result"));
    packed.shrink_to_fit();
    packed.into()
}

/// The uncompressed size from the header of a zstd frame. `None` for frames in zstd's legacy
/// formats: the library can read them, but no release has written any.
fn uncompressed_size(part: &[u8]) -> Option<u64> {
    let is_frame = part.starts_with(&zstd_safe::MAGICNUMBER.to_le_bytes());
    is_frame.then(|| zstd_safe::get_frame_content_size(part).ok().flatten())?
}

#[cfg(test)]
mod tests {
    use super::*;

    const FORMAT: Format = Format::Compressed;

    #[test]
    fn parts_shrink_and_return() {
        let parts = ["lovelace".repeat(1_000), String::new(), "ada".into()];
        let packed = parts.each_ref().map(|part| compress(part.as_bytes()));
        assert!(packed[0].len() < 100);
        assert_eq!(FORMAT.decompress(&packed).unwrap(), parts.concat());
    }

    /// A zstd frame whose header claims this size, with one block that repeats a byte 1,000 times.
    fn zstd_frame(size: u64) -> Bytes {
        let block = (1_000_u32 << 3 | 0b011).to_le_bytes();
        let header = [0x28, 0xb5, 0x2f, 0xfd, 0b1110_0000];
        [&header[..], &size.to_le_bytes(), &block[..3], b"x"]
            .concat()
            .into()
    }

    #[test]
    fn a_wrong_or_huge_size_is_refused() {
        assert_eq!(
            FORMAT.decompress(&[zstd_frame(1_000)]).unwrap(),
            "x".repeat(1_000)
        );
        let half = zstd_frame(UNCOMPRESSED_BYTES_MAX / 2 + 1);
        for (parts, why) in [
            (vec![zstd_frame(1 << 60)], "the limit is"),
            (vec![half.clone(), half], "the limit is"),
            (vec![zstd_frame(999)], "cannot be decompressed"),
            (vec![zstd_frame(1_001)], "cannot be decompressed"),
            (vec![zstd_frame(1_000).slice(..15)], "cannot be decompressed"),
            (vec![Bytes::from("plain text")], "not compressed"),
        ] {
            let refused = FORMAT.decompress(&parts).unwrap_err();
            assert!(refused.contains(why), "{refused}");
        }
    }
}
