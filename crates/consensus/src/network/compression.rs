//! Compresses the large messages between regions, where bytes cost money and time.

use bytes::Bytes;
use holdfast_markers::reached;
use holdfast_wire::internal as wire;
use prost::Message;
use tonic::Status;

use crate::network::peers::MESSAGE_BYTES_MAX;

/// The fastest ordinary zstd level, because the leader compresses once for each member.
const ZSTD_LEVEL: i32 = 1;
/// Messages below this size are not compressed, because that would save too little.
const COMPRESS_BYTES_MIN: usize = 256;

/// A message with a field for its own compressed form.
pub(crate) trait Compressible: Message + Default {
    fn compressed_field(&mut self) -> &mut Bytes;

    /// Compresses the message, unless that would not make it smaller.
    fn compress(self) -> Self {
        if self.encoded_len() < COMPRESS_BYTES_MIN {
            return self;
        }
        let plain = self.encode_to_vec();
        // The buffer is only as large as the input, so zstd fails if compression would enlarge the
        // message.
        let mut frame = vec![0; plain.len()];
        let Ok(length) = zstd_safe::compress(&mut frame[..], &plain, ZSTD_LEVEL) else {
            return self;
        };
        reached!("network.compressed");
        frame.truncate(length);
        let mut compressed = Self::default();
        *compressed.compressed_field() = frame.into();
        compressed
    }

    /// The message as it was before [`compress`](Self::compress).
    fn decompress(mut self) -> Result<Self, Status> {
        let frame = std::mem::take(self.compressed_field());
        if frame.is_empty() {
            return Ok(self);
        }
        let damaged = || Status::data_loss("a compressed message is damaged or too large");
        let size = zstd_safe::get_frame_content_size(&frame).ok().flatten();
        let size = size.filter(|size| *size <= MESSAGE_BYTES_MAX as u64);
        let mut plain = vec![0; size.ok_or_else(damaged)? as usize];
        zstd_safe::decompress(&mut plain[..], &frame).map_err(|_| damaged())?;
        Self::decode(Bytes::from(plain)).map_err(|_| damaged())
    }
}

impl Compressible for wire::AppendRequest {
    fn compressed_field(&mut self) -> &mut Bytes {
        &mut self.compressed
    }
}

impl Compressible for wire::SnapshotChunk {
    fn compressed_field(&mut self) -> &mut Bytes {
        &mut self.compressed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(bytes: usize) -> wire::AppendRequest {
        wire::AppendRequest {
            entries: vec![vec![7; bytes].into()],
            ..Default::default()
        }
    }

    #[test]
    fn a_message_comes_back_as_it_was() {
        assert_eq!(request(10).compress(), request(10));
        assert!(request(10_000).compress().encoded_len() < 100);
        for bytes in [10, 10_000] {
            assert_eq!(request(bytes).compress().decompress().unwrap(), request(bytes));
        }
    }

    #[test]
    fn a_damaged_or_huge_frame_is_refused() {
        let mut cut = request(10_000).compress();
        cut.compressed.truncate(cut.compressed.len() - 1);
        for refused in [cut, request(MESSAGE_BYTES_MAX).compress()] {
            assert_eq!(refused.decompress().unwrap_err().code(), tonic::Code::DataLoss);
        }
    }
}
