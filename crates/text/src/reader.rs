//! Decodes a stream piece by piece.

use std::io::{self, BufRead, Read};

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};

use crate::DecodeError;

/// Number of bytes read at a time.
const CHUNK_BYTES: usize = 256 * 1024;
/// The length of the longest byte order mark.
const MARK_BYTES_MAX: usize = 3;
/// A byte that never occurs in UTF-8.
pub(crate) const NOT_UTF8: u8 = 0xff;

/// The text of a stream as UTF-8, without its byte order mark.
///
/// Bytes that do not fit the encoding come out as invalid UTF-8. So the caller, which must check
/// each line or record, can refuse the damaged ones. (`encoding_rs_io` would replace them.)
pub struct Reader<R> {
    input: R,
    /// `None` for UTF-8, which needs no conversion.
    decoder: Option<Decoder>,
    mark: Option<&'static Encoding>,
    /// Bytes that have been read but not decoded.
    raw: Vec<u8>,
    /// Decoded text. Everything before `at` has been consumed.
    text: Vec<u8>,
    at: usize,
    bytes_read: u64,
    is_in_first_line: bool,
    ended: bool,
}

impl<R: Read> Reader<R> {
    /// Waits for the first bytes. `named` is the encoding of a text without a byte order mark.
    pub fn new(input: R, named: Option<&'static Encoding>) -> io::Result<Self> {
        let mut reader = Reader {
            input,
            decoder: None,
            mark: None,
            raw: Vec::new(),
            text: Vec::new(),
            at: 0,
            bytes_read: 0,
            is_in_first_line: true,
            ended: false,
        };
        // No mark has an ASCII byte, so a terminal need not send more than a line end.
        while reader.raw.len() < MARK_BYTES_MAX && !reader.raw.iter().any(u8::is_ascii) && !reader.ended {
            reader.read_chunk()?;
        }
        if let Some((encoding, length)) = Encoding::for_bom(&reader.raw) {
            reader.mark = Some(encoding);
            reader.raw.drain(..length);
        }
        let encoding = reader.mark.or(named).filter(|encoding| *encoding != UTF_8);
        reader.decoder = encoding.map(Encoding::new_decoder_without_bom_handling);
        reader.decode_chunk()?;
        Ok(reader)
    }

    /// Whether the text begins with a byte order mark.
    pub fn has_mark(&self) -> bool {
        self.mark.is_some()
    }

    /// The decoded text that has not been consumed yet.
    pub fn buffered(&self) -> &[u8] {
        &self.text[self.at..]
    }

    /// Whether the input ends after the [`buffered`](Self::buffered) text.
    pub fn ended(&self) -> bool {
        self.ended
    }

    /// Number of bytes read from the input, before decoding.
    pub fn bytes_read(&self) -> u64 {
        self.bytes_read
    }

    /// Adds to the [`buffered`](Self::buffered) text, if the input has more.
    pub fn read_more(&mut self) -> io::Result<()> {
        if self.ended {
            return Ok(());
        }
        self.text.drain(..std::mem::take(&mut self.at));
        self.read_chunk()?;
        Ok(self.decode_chunk()?)
    }

    fn read_chunk(&mut self) -> io::Result<()> {
        let before = self.raw.len();
        self.raw.resize(before + CHUNK_BYTES, 0);
        let count = loop {
            match self.input.read(&mut self.raw[before..]) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                result => break result,
            }
        };
        self.raw
            .truncate(before + count.as_ref().map_or(0, |count| *count));
        let count = count?;
        self.bytes_read += count as u64;
        self.ended = count == 0;
        Ok(())
    }

    fn decode_chunk(&mut self) -> Result<(), DecodeError> {
        let before = self.text.len();
        match &mut self.decoder {
            Some(decoder) => transcode(decoder, &self.raw, self.ended, &mut self.text),
            None if before == 0 => std::mem::swap(&mut self.text, &mut self.raw),
            None => self.text.extend_from_slice(&self.raw),
        }
        self.raw.clear();
        // UTF-16 and UTF-32 can pass for UTF-8, but then each line end has a zero byte on one side.
        // Later lines are left to the caller, because a value in a table may contain a zero.
        if self.is_in_first_line {
            let new = &self.text[before..];
            let line_end = new.iter().position(|byte| *byte == b'\n');
            self.is_in_first_line = line_end.is_none();
            if new[..line_end.map_or(new.len(), |at| new.len().min(at + 2))].contains(&0) {
                return Err(DecodeError::ZeroBytes);
            }
        }
        Ok(())
    }
}

impl<R: Read> BufRead for Reader<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.buffered().is_empty() && !self.ended {
            self.read_more()?;
        }
        Ok(self.buffered())
    }

    fn consume(&mut self, count: usize) {
        self.at += count;
    }
}

impl<R: Read> Read for Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(buffer)?;
        self.consume(count);
        Ok(count)
    }
}

/// Appends `raw` to `text` as UTF-8, with [`NOT_UTF8`] for each sequence that does not fit.
pub(crate) fn transcode(decoder: &mut Decoder, mut raw: &[u8], is_last: bool, text: &mut Vec<u8>) {
    let mut length = text.len();
    loop {
        let room = decoder.max_utf8_buffer_length_without_replacement(raw.len());
        text.resize(text.len().max(length + room.unwrap_or(CHUNK_BYTES) + 1), 0);
        let last = text.len() - 1;
        let (result, read, written) =
            decoder.decode_to_utf8_without_replacement(raw, &mut text[length..last], is_last);
        raw = &raw[read..];
        length += written;
        match result {
            DecoderResult::InputEmpty => return text.truncate(length),
            DecoderResult::OutputFull => {}
            DecoderResult::Malformed(..) => {
                text[length] = NOT_UTF8;
                length += 1;
            }
        }
    }
}
