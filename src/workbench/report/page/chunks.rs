//! Deduplicates long message bodies with content-defined chunking. After a partition, many nodes receive nearly the
//! same 100 KB body, and DEFLATE cannot exploit that repetition with its 32 KB window.
//!
//! Each chunk starts with [`CHUNK_START`]. A repeated chunk is written as [`BACK_REFERENCE`] followed by its index, as
//! a delta from the previous repeated chunk's index. Neither character can occur in JSON.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::fmt::Write as _;

const CHUNK_START: char = '\u{1}';
const BACK_REFERENCE: char = '\u{2}';

/// Bodies shorter than this many bytes are not chunked.
const MIN_CHUNKED_BYTES: usize = 8 << 10;
/// On average, one comma in this many ends a chunk. The choice depends only on the text since the previous comma, so
/// identical text is split identically wherever it occurs.
const COMMAS_PER_CHUNK: u32 = 16;
/// The multiplier of Fibonacci hashing: a prime near 2^32 divided by the golden ratio.
const HASH_MULTIPLIER: u32 = 0x9e37_79b1;

/// Writes bodies and remembers the chunks written so far.
#[derive(Default)]
pub(super) struct ChunkWriter<'a> {
    indices: HashMap<&'a str, usize>,
    /// The index of the chunk that was repeated last.
    last_repeated: usize,
}

impl<'a> ChunkWriter<'a> {
    /// Appends a JSON body to `out` on a single line. Newlines in JSON are only whitespace, so they become spaces.
    ///
    /// A long body is split into chunks at some of its commas, so that repeated chunks can be written as references.
    pub(super) fn write(&mut self, body: &'a str, out: &mut String) {
        if body.len() < MIN_CHUNKED_BYTES {
            out.push_str(&body.replace('\n', " "));
            return;
        }

        let mut start = 0;
        let mut end = 0;
        for piece in body.split_inclusive(',') {
            end += piece.len();
            if ends_chunk(piece) || end == body.len() {
                self.write_chunk(&body[start..end], out);
                start = end;
            }
        }
    }

    /// Appends the text of a new chunk, or a reference to a chunk that was written before.
    ///
    /// Chunks are numbered in order of their first appearance. A reference holds the difference between the chunk's
    /// number and the number of the chunk that was referenced last.
    fn write_chunk(&mut self, chunk: &'a str, out: &mut String) {
        out.push(CHUNK_START);
        let next_index = self.indices.len();
        match self.indices.entry(chunk) {
            Entry::Vacant(entry) => {
                entry.insert(next_index);
                out.push_str(&chunk.replace('\n', " "));
            }
            Entry::Occupied(entry) => {
                let index = *entry.get();
                let delta = index.cast_signed() - self.last_repeated.cast_signed();
                self.last_repeated = index;
                write!(out, "{BACK_REFERENCE}{delta}").expect("writing to a String cannot fail");
            }
        }
    }
}

/// Returns whether a chunk ends after `piece`, the text from one comma to the next.
fn ends_chunk(piece: &str) -> bool {
    let hash = piece.bytes().fold(0_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(HASH_MULTIPLIER));
    hash <= u32::MAX / COMMAS_PER_CHUNK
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
