//! Compresses the journal with Zstandard. [`ruzstd`] encodes the blocks, and this module finds their matches, because
//! the matcher of [`ruzstd`] indexes every byte and would take most of the time.

use std::ops::Range;

use ruzstd::encoding::{CompressionLevel, FrameCompressor, Matcher, Sequence};

/// The size of a block in bytes, which is the maximum that Zstandard allows. Matches stay within their block.
const BLOCK: usize = 128 << 10;

/// The minimum length of a match in bytes. It is one word, so that a single comparison checks a candidate.
const MIN_MATCH: usize = 8;

/// The base 2 logarithm of the number of entries in the hash table.
const TABLE_BITS: u32 = 14;

/// Compresses the serialized journal into the file's contents.
#[must_use]
pub fn compress(text: &[u8]) -> Vec<u8> {
    let mut file = Vec::new();
    let mut compressor = FrameCompressor::new_with_matcher(GreedyMatcher::default(), CompressionLevel::Fastest);
    compressor.set_source(text);
    compressor.set_drain(&mut file);
    compressor.compress();
    file
}

/// Takes the first match that a hash table suggests, and does not index the text inside a match.
#[derive(Default)]
struct GreedyMatcher {
    block: Vec<u8>,
}

impl Matcher for GreedyMatcher {
    fn get_next_space(&mut self) -> Vec<u8> {
        vec![0; BLOCK]
    }

    fn get_last_space(&mut self) -> &[u8] {
        &self.block
    }

    fn commit_space(&mut self, space: Vec<u8>) {
        self.block = space;
    }

    fn skip_matching(&mut self) {}

    /// Emits the block as a series of matches, each preceded by the literal bytes since the previous match.
    fn start_matching(&mut self, mut emit: impl for<'a> FnMut(Sequence<'a>)) {
        let block = &self.block[..];
        let mut last_position_by_hash = vec![0; 1 << TABLE_BITS];
        let mut literals_start = 0;
        // The first byte has nothing before it to match.
        let mut position = 1;

        while let Some(word) = word_at(block, position) {
            let slot = &mut last_position_by_hash[hash(word)];
            let candidate = *slot;
            *slot = position;
            // The slot may have been unused, or filled by another word with the same hash.
            if word_at(block, candidate) != Some(word) {
                position += 1;
                continue;
            }

            let offset = position - candidate;
            let Range { start, end } = extend_match(block, position, offset, literals_start);
            emit(Sequence::Triple { literals: &block[literals_start..start], offset, match_len: end - start });
            literals_start = end;
            position = end;
        }

        if literals_start < block.len() {
            emit(Sequence::Literals { literals: &block[literals_start..] });
        }
    }

    fn reset(&mut self, _: CompressionLevel) {}

    fn window_size(&self) -> u64 {
        BLOCK as u64
    }
}

/// Returns the longest range around the word at `position` that repeats the text `offset` bytes earlier. The word
/// itself must match. The range starts no earlier than `min_start`.
#[inline]
fn extend_match(block: &[u8], position: usize, offset: usize, min_start: usize) -> Range<usize> {
    let mut start = position;
    while start > min_start.max(offset) && block[start - 1] == block[start - 1 - offset] {
        start -= 1;
    }

    // Compare whole words for speed, and then the remaining bytes.
    let mut end = position + MIN_MATCH;
    while word_at(block, end).is_some_and(|word| word_at(block, end - offset) == Some(word)) {
        end += MIN_MATCH;
    }
    while end < block.len() && block[end] == block[end - offset] {
        end += 1;
    }
    start..end
}

/// Returns the [`MIN_MATCH`] bytes at a position, unless the block ends before them.
#[inline]
fn word_at(block: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_le_bytes(*block.get(at..)?.first_chunk()?))
}

fn hash(word: u64) -> usize {
    /// 2^64 divided by the golden ratio.
    const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;
    usize::try_from(word.wrapping_mul(MULTIPLIER) >> (u64::BITS - TABLE_BITS)).expect("a hash has few bits")
}

#[cfg(test)]
mod tests {
    use std::io;

    use proptest::prelude::*;
    use ruzstd::decoding::StreamingDecoder;

    use super::*;

    /// Asserts that a text survives compression, and returns its compressed size.
    fn compressed_size(text: &str) -> usize {
        let file = compress(text.as_bytes());
        let restored = io::read_to_string(StreamingDecoder::new(&*file).expect("a frame")).expect("blocks");
        assert!(restored == text, "a text of {} bytes changed", text.len());
        file.len()
    }

    #[test]
    fn similar_lines_shrink_wherever_the_last_block_ends() {
        let lines: Vec<_> =
            (0..4_000).map(|id| format!(r#"{{"id":{id},"src":"n{}","dest":"lin-kv"}}"#, id % 7)).collect();
        let text = lines.join("\n");
        assert!(compressed_size(&text) < text.len() / 4);
        for length in (0..40).chain([BLOCK - 1, BLOCK, BLOCK + 1, BLOCK + MIN_MATCH + 1]) {
            compressed_size(&text[..length]);
        }
    }

    #[test]
    fn a_match_may_overlap_its_source_and_fill_a_block() {
        for unit in ["a", "ab", "0,0,1,"] {
            assert!(compressed_size(&format!("[{}]", unit.repeat(BLOCK))) < 1_000, "{unit}");
        }
    }

    proptest! {
        #[test]
        fn any_sequence_of_words_survives(
            words in prop::collection::vec(any::<String>(), 1..200),
            order in prop::collection::vec(any::<prop::sample::Index>(), 0..400),
        ) {
            compressed_size(&order.iter().map(|index| index.get(&words).as_str()).collect::<String>());
        }
    }
}
