//! Deduplicates long message bodies with content-defined chunking. After a partition, many nodes receive nearly the
//! same 100 KB body, and DEFLATE cannot exploit that repetition with its 32 KB window.
//!
//! Each chunk starts with [`CHUNK_START`]. A repeated chunk is written as [`BACK_REFERENCE`] followed by its index, as
//! a delta from the previous repeated chunk's index. Neither character can occur in JSON.

use std::collections::HashMap;
use std::fmt::Write as _;

const CHUNK_START: char = '\u{1}';
const BACK_REFERENCE: char = '\u{2}';

/// Bodies shorter than this many bytes are not chunked.
const MIN_CHUNKED_BYTES: usize = 8 << 10;
/// On average, one comma in this many ends a chunk. The choice depends only on the text since the previous comma, so
/// identical text is split identically wherever it occurs.
const COMMAS_PER_CHUNK: u32 = 16;

/// Writes bodies and remembers the chunks written so far.
#[derive(Default)]
pub(super) struct ChunkWriter<'a> {
    indices: HashMap<&'a str, usize>,
    last: usize,
}

impl<'a> ChunkWriter<'a> {
    /// Appends a body on a single line. Newlines in JSON are only whitespace, so they become spaces.
    pub(super) fn write(&mut self, body: &'a str, out: &mut String) {
        if body.len() < MIN_CHUNKED_BYTES {
            return out.push_str(&body.replace('\n', " "));
        }
        let (mut start, mut end) = (0, 0);
        for word in body.split_inclusive(',') {
            end += word.len();
            let hash = word.bytes().fold(0_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x9e37_79b1));
            if hash <= u32::MAX / COMMAS_PER_CHUNK || end == body.len() {
                self.write_chunk(&body[std::mem::replace(&mut start, end)..end], out);
            }
        }
    }

    fn write_chunk(&mut self, chunk: &'a str, out: &mut String) {
        out.push(CHUNK_START);
        let next = self.indices.len();
        let index = *self.indices.entry(chunk).or_insert(next);
        if index == next {
            out.push_str(&chunk.replace('\n', " "));
        } else {
            let delta = index.cast_signed() - std::mem::replace(&mut self.last, index).cast_signed();
            write!(out, "{BACK_REFERENCE}{delta}").expect("writing to a String cannot fail");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_near_duplicate_of_a_long_body_takes_little_space() {
        let list = |without: usize| format!("{:?}", (0..20_000).filter(|at| at % 1_000 != without).collect::<Vec<_>>());
        let (first, second) = (list(1), list(500));
        let (mut chunks, mut out) = (ChunkWriter::default(), String::new());
        chunks.write(&first, &mut out);
        assert_eq!(out.replace(CHUNK_START, ""), first);
        out.clear();
        chunks.write(&second, &mut out);
        assert!(out.len() * 8 < second.len(), "{} of {} bytes", out.len(), second.len());
    }
}
