//! The journal stores each line until it is reported, because a stream or a database view cannot be
//! read again.

use bytes::Bytes;
use holdfast_client::v1;
use holdfast_types::Usage;
use prost::Message;

use crate::evaluator::ItemOutcome;
use crate::{Error, Result};

/// The journal's compression level. A fast one suffices, because most redundancy is easy to find:
/// each entry has the same data as raw text and as a parsed item.
const ZSTD_LEVEL: i32 = -1;

/// The journal entry of an [input line](crate::reading::Line), with the result of evaluating the
/// line on the empty state.
#[derive(Message)]
#[prost(skip_debug)]
pub(crate) struct Entry {
    #[prost(uint64, tag = "1")]
    pub(crate) index: u64,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) note: Bytes,
    /// The import item. It stays encoded, because only lines that collide or are deferred decode
    /// it.
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub(crate) item: Option<Bytes>,
    /// The line's import result. `None`: no rows were written to the temporary files, and the
    /// line's item, if any, must be evaluated later, in input order.
    #[prost(message, optional, tag = "4")]
    pub(crate) result: Option<v1::ImportItemResult>,
    #[prost(int64, tag = "5")]
    pub(crate) accounts: i64,
    #[prost(int64, tag = "6")]
    pub(crate) held_accounts: i64,
    #[prost(int64, tag = "7")]
    pub(crate) account_bytes: i64,
}

#[derive(Message)]
#[prost(skip_debug)]
struct Entries {
    #[prost(message, repeated, tag = "1")]
    all: Vec<Entry>,
}

impl Entry {
    pub(crate) fn set_outcome(&mut self, outcome: ItemOutcome) {
        Usage {
            accounts: self.accounts,
            held_accounts: self.held_accounts,
            account_bytes: self.account_bytes,
            ..
        } = outcome.growth;
        self.result = Some(outcome.result);
    }

    pub(crate) fn usage_growth(&self) -> Usage {
        Usage {
            accounts: self.accounts,
            held_accounts: self.held_accounts,
            account_bytes: self.account_bytes,
            ..Usage::default()
        }
    }

    pub(crate) fn decode_item(&self) -> Result<Option<v1::ImportItem>> {
        self.item
            .clone()
            .map(v1::ImportItem::decode)
            .transpose()
            .map_err(Error::damaged)
    }
}

pub(crate) fn compress_entries(all: Vec<Entry>) -> Vec<u8> {
    let plain = Entries { all }.encode_to_vec();
    let mut packed = vec![0; zstd_safe::compress_bound(plain.len())];
    let length = zstd_safe::compress(&mut packed[..], &plain, ZSTD_LEVEL);
    packed.truncate(length.expect("the buffer has room for any result"));
    packed
}

pub(crate) fn decompress_entries(packed: &[u8]) -> Result<Vec<Entry>> {
    let length = zstd_safe::get_frame_content_size(packed).map_err(Error::damaged)?;
    let mut plain = vec![0; length.unwrap_or_default() as usize];
    zstd_safe::decompress(&mut plain[..], packed)
        .map_err(|code| Error::damaged(zstd_safe::get_error_name(code)))?;
    Ok(Entries::decode(Bytes::from(plain)).map_err(Error::damaged)?.all)
}
