//! Writes long histories in Zstandard format, in time proportional to the number of operations rather than the length
//! of the text.
//!
//! A read of a growing set starts with the elements of an earlier read, whose position in the text is known. The new
//! read is therefore encoded as a copy of the earlier read followed by the new elements. A general-purpose compressor
//! would have to search gigabytes of text for that match. Any `zstd` can decompress the file. The format is defined in
//! RFC 8878; this module uses only raw blocks and blocks that contain a single match.

use std::cmp::Reverse;
use std::io::{self, Write};

use super::write::{MAX_LISTS, write_elements};
use super::{Format, History};
use crate::edn::{Ints, Value};

/// The maximum distance in bytes between a copy and its source, which is also the amount of memory that a decompressor
/// needs. By default `zstd` accepts up to 128 MiB, and [`ruzstd`] up to 100 MB.
const WINDOW: u64 = 1 << WINDOW_LOG;
const WINDOW_LOG: u8 = 26;

/// The maximum uncompressed size of a block, in bytes.
const BLOCK: u64 = 128 << 10;

/// The minimum length of a copy. Shorter copies need a different encoding and save little.
const MIN_COPY: u64 = 256;

/// The amount of pending text at which a raw block is written. Twice this amount still fits in a block.
const FLUSH_BYTES: usize = 64 << 10;

/// The first bytes of a frame.
pub(super) const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

/// Writes the same text as [`write`](super::write()), compressed.
pub fn write_compressed(history: &History, format: Format, to: impl Write) -> io::Result<()> {
    let mut frame = ZstdFrame::begin(to)?;
    let mut lists = WrittenLists::default();
    let mut line_start = String::new();
    let mut line_end = String::new();

    for op in history.ops() {
        line_start.clear();
        line_end.clear();
        op.write_around_value(format, &mut line_start, &mut line_end);

        // A list of integers may be copied from an earlier list. Any other value is written as text.
        if let Value::Ints(list) = &op.value {
            frame.text(&line_start)?;
            lists.write(list, &mut frame)?;
        } else {
            op.value.write(&mut line_start);
            frame.text(&line_start)?;
        }
        frame.text(&line_end)?;
    }
    frame.end()
}

/// A cache of recently written lists, newest first.
#[derive(Default)]
struct WrittenLists {
    entries: Vec<WrittenList>,
}

/// A list, and the position of its elements in the uncompressed text.
struct WrittenList {
    list: Ints,
    offset: u64,
    text_len: u64,
}

impl WrittenList {
    const fn can_be_copied_to(&self, offset: u64) -> bool {
        self.text_len >= MIN_COPY && offset - self.offset <= WINDOW
    }
}

impl WrittenLists {
    /// Writes `list` to `frame`. If a recently written list is a prefix of it, that part is encoded as a
    /// back-reference. The list is then cached as the newest entry, which evicts the oldest one if the cache is full.
    fn write(&mut self, list: &Ints, frame: &mut ZstdFrame<impl Write>) -> io::Result<()> {
        frame.text("[")?;
        let offset = frame.length;
        let mut copied_elements = 0;
        if let Some(prefix) = self.take_longest_prefix(list, offset) {
            frame.copy(offset - prefix.offset, prefix.text_len)?;
            copied_elements = prefix.list.len();
        }

        let mut rest = String::new();
        write_elements(list, copied_elements, &mut rest);
        frame.text(&rest)?;

        self.entries.truncate(MAX_LISTS - 1);
        self.entries.insert(0, WrittenList { list: list.clone(), offset, text_len: frame.length - offset });
        frame.text("]")
    }

    /// Removes and returns the longest cached prefix of `list` that can be copied to `offset`, preferring the newest.
    fn take_longest_prefix(&mut self, list: &Ints, offset: u64) -> Option<WrittenList> {
        let (index, _) = self
            .entries
            .iter()
            .enumerate()
            .filter(|(_, entry)| entry.can_be_copied_to(offset) && list.starts_with(&entry.list))
            .max_by_key(|&(index, entry)| (entry.list.len(), Reverse(index)))?;
        Some(self.entries.remove(index))
    }
}

/// The low three bits of a block header: the block's type, above a flag for the last block of the frame.
#[derive(Clone, Copy)]
enum ZstdBlock {
    Raw = 0b000,
    LastRaw = 0b001,
    Compressed = 0b100,
}

/// A number in a sequence, encoded as a code for its highest bit and the extra bits below that bit.
struct SequenceField {
    code: u8,
    extra_bits: u64,
    bit_count: u8,
}

impl SequenceField {
    fn new(value: u64, code_base: u8) -> Self {
        let bit_count = u8::try_from(value.ilog2()).expect("the logarithm is below 64");
        Self { code: code_base + bit_count, extra_bits: value - (1 << bit_count), bit_count }
    }

    fn offset(distance: u64) -> Self {
        // The values 1 to 3 mean repeated offsets, so real offsets are shifted by 3.
        Self::new(distance + 3, 0)
    }

    /// Encodes a length of at least [`MIN_COPY`].
    fn match_length(length: u64) -> Self {
        const MIN_MATCH: u64 = 3;
        // Code 43 has seven extra bits, and each following code has one more.
        const CODE_BASE: u8 = 43 - 7;
        Self::new(length - MIN_MATCH, CODE_BASE)
    }
}

/// Writes a Zstandard frame.
struct ZstdFrame<W: Write> {
    to: W,
    /// Text that has not been written yet.
    pending: Vec<u8>,
    /// The uncompressed length of the frame so far.
    length: u64,
}

impl<W: Write> ZstdFrame<W> {
    fn begin(mut to: W) -> io::Result<Self> {
        const MIN_WINDOW_LOG: u8 = 10;
        // The frame has no content size, checksum or dictionary.
        const HEADER_DESCRIPTOR: u8 = 0;
        // The window size is a power of two, so the three bits of its mantissa are zero.
        const WINDOW_DESCRIPTOR: u8 = (WINDOW_LOG - MIN_WINDOW_LOG) << 3;

        to.write_all(&ZSTD_MAGIC)?;
        to.write_all(&[HEADER_DESCRIPTOR, WINDOW_DESCRIPTOR])?;
        Ok(Self { to, pending: Vec::new(), length: 0 })
    }

    /// Appends text without compressing it.
    fn text(&mut self, text: &str) -> io::Result<()> {
        for chunk in text.as_bytes().chunks(FLUSH_BYTES) {
            self.pending.extend_from_slice(chunk);
            if self.pending.len() >= FLUSH_BYTES {
                self.flush()?;
            }
        }
        self.length += text.len() as u64;
        Ok(())
    }

    /// Writes the three bytes of a block header.
    fn block_header(&mut self, kind: ZstdBlock, size: usize) -> io::Result<()> {
        let size = u32::try_from(size).map_err(io::Error::other)?;
        let header = (size << 3) | kind as u32;
        self.to.write_all(&header.to_le_bytes()[..3])
    }

    /// Writes the pending text as a raw block.
    fn flush(&mut self) -> io::Result<()> {
        if !self.pending.is_empty() {
            self.block_header(ZstdBlock::Raw, self.pending.len())?;
            self.to.write_all(&self.pending)?;
            self.pending.clear();
        }
        Ok(())
    }

    /// Appends a copy of `length` bytes that start `distance` bytes before the end of the text.
    fn copy(&mut self, distance: u64, length: u64) -> io::Result<()> {
        self.flush()?;
        self.length += length;
        let mut left = length;
        while left > 0 {
            // Do not leave a remainder that is shorter than the minimum copy.
            let chunk = if left > BLOCK && left < BLOCK + MIN_COPY { BLOCK / 2 } else { left.min(BLOCK) };
            self.copy_block(distance, chunk)?;
            left -= chunk;
        }
        Ok(())
    }

    /// Writes a block with no literals and one sequence. The sequence's three codes use RLE mode and take no bits, so
    /// the bitstream holds only their extra bits.
    fn copy_block(&mut self, distance: u64, length: u64) -> io::Result<()> {
        const NO_LITERALS: u8 = 0;
        const ONE_SEQUENCE: u8 = 1;
        const ALL_CODES_RLE: u8 = 0b0101_0100;
        const ZERO_LITERALS_CODE: u8 = 0;

        let offset = SequenceField::offset(distance);
        let match_length = SequenceField::match_length(length);
        let headers = [NO_LITERALS, ONE_SEQUENCE, ALL_CODES_RLE, ZERO_LITERALS_CODE, offset.code, match_length.code];

        // The decoder reads the bitstream from its highest bit down: a marker, the offset, and then the match length.
        let marker_position = offset.bit_count + match_length.bit_count;
        let bits = (1 << marker_position) | (offset.extra_bits << match_length.bit_count) | match_length.extra_bits;
        let byte_count = usize::from(marker_position + 1).div_ceil(8);

        self.block_header(ZstdBlock::Compressed, headers.len() + byte_count)?;
        self.to.write_all(&headers)?;
        self.to.write_all(&bits.to_le_bytes()[..byte_count])
    }

    fn end(mut self) -> io::Result<()> {
        self.flush()?;
        self.block_header(ZstdBlock::LastRaw, 0)?;
        self.to.flush()
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;
    use crate::history::{Op, OpKind, Process};

    fn read(value: Ints) -> Op {
        let value = Value::Ints(value);
        let (process, f) = (Process::Client(0), "read".into());
        Op { index: 0, time: 0, kind: OpKind::Ok, process, f, value, error: None, extra: vec![] }
    }

    fn decompressed(bytes: &[u8]) -> String {
        let mut text = String::new();
        let mut decoder = ruzstd::decoding::StreamingDecoder::new(bytes).expect("a frame");
        decoder.read_to_string(&mut text).expect("blocks");
        text
    }

    #[test]
    fn a_compressed_history_decompresses_to_the_plain_text() {
        let mut history = History::default();
        let mut lists = [Ints::default(), Ints::default(), (5..30_000).collect()];
        for n in 0..3000 {
            let list = &mut lists[usize::from(n % 3 == 0)];
            *list = list.with(list.len(), &[n * n, -n, n]);
            history.push(read(list.clone()));
            if n % 700 == 0 {
                let grown = lists[2].with(lists[2].len() - 2, &[n]);
                history.push(read(grown));
                history.push(read(lists[2].clone()));
            }
        }
        let written = |format| {
            let (mut plain, mut compressed) = (Vec::new(), Vec::new());
            crate::history::write(&history, format, &mut plain).expect("writing to a Vec cannot fail");
            write_compressed(&history, format, &mut compressed).expect("writing to a Vec cannot fail");
            assert!(decompressed(&compressed).as_bytes() == plain);
            (plain, compressed)
        };
        written(Format::Txt);
        let (plain, compressed) = written(Format::Edn);
        assert!(compressed.len() < plain.len() / 20, "{} of {}", compressed.len(), plain.len());
    }

    #[test]
    fn copies_of_every_length_decompress() {
        let start: String =
            (0_u64..60_000).map(|n| char::from(b'a' + u8::try_from(n * n % 23).expect("small"))).collect();
        for length in (MIN_COPY..2000).step_by(7).chain([65_000, BLOCK - 1, BLOCK, BLOCK + 1, 3 * BLOCK + 5]) {
            let mut compressed = Vec::new();
            let mut frame = ZstdFrame::begin(&mut compressed).expect("writing to a Vec cannot fail");
            frame.text(&start).expect("writing to a Vec cannot fail");
            frame.copy(40_000, length).expect("writing to a Vec cannot fail");
            frame.text("end").expect("writing to a Vec cannot fail");
            frame.end().expect("writing to a Vec cannot fail");
            let mut expected = start.clone().into_bytes();
            for _ in 0..length {
                expected.push(expected[expected.len() - 40_000]);
            }
            expected.extend(b"end");
            assert!(decompressed(&compressed).as_bytes() == expected, "{length}");
        }
    }
}
