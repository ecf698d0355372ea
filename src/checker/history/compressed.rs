//! Writes long histories in Zstandard format, in time proportional to the number of operations rather than the length
//! of the text.
//!
//! A read of a growing set starts with the elements of an earlier read, whose position in the text is known. The new
//! read is therefore encoded as a copy of the earlier read followed by the new elements. A general-purpose compressor
//! would have to search gigabytes of text for that match. Any `zstd` can decompress the file. The format is defined in
//! RFC 8878; this module uses only raw blocks and blocks that contain a single match.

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

/// Writes the same text as [`write`](super::write()), compressed.
pub fn write_compressed(history: &History, format: Format, to: impl Write) -> io::Result<()> {
    let mut frame = ZstdFrame::begin(to)?;
    let mut lists = WrittenLists::default();
    let (mut before, mut after) = (String::new(), String::new());
    for op in history.ops() {
        before.clear();
        after.clear();
        op.write_around_value(format, &mut before, &mut after);
        if let Value::Ints(list) = &op.value {
            frame.text(&before)?;
            lists.write(list, &mut frame)?;
        } else {
            op.value.write(&mut before);
            frame.text(&before)?;
        }
        frame.text(&after)?;
    }
    frame.end()
}

/// A cache of recently written lists, newest first. Each entry has the offset and the length of the list's text.
#[derive(Default)]
struct WrittenLists(Vec<(Ints, u64, u64)>);

impl WrittenLists {
    fn write(&mut self, list: &Ints, frame: &mut ZstdFrame<impl Write>) -> io::Result<()> {
        frame.text("[")?;
        let at = frame.length;
        let usable = |length: u64, from: u64| length >= MIN_COPY && at - from <= WINDOW;
        let before = self.0.iter().enumerate();
        let before = before.filter(|(_, (known, from, length))| usable(*length, *from) && list.starts_with(known));
        let before = before.max_by_key(|(place, (known, ..))| (known.len(), usize::MAX - place));
        let mut written = 0;
        if let Some(place) = before.map(|(place, _)| place) {
            let (known, from, length) = self.0.remove(place);
            frame.copy(at - from, length)?;
            written = known.len();
        }
        let mut text = String::new();
        write_elements(list, written, &mut text);
        frame.text(&text)?;
        self.0.truncate(MAX_LISTS - 1);
        self.0.insert(0, (list.clone(), at, frame.length - at));
        frame.text("]")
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
        const MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
        // No content size, checksum or dictionary; the window size is a power of two.
        to.write_all(&MAGIC)?;
        to.write_all(&[0, (WINDOW_LOG - 10) << 3])?;
        Ok(Self { to, pending: Vec::new(), length: 0 })
    }

    fn text(&mut self, text: &str) -> io::Result<()> {
        for chunk in text.as_bytes().chunks(1 << 16) {
            self.pending.extend_from_slice(chunk);
            if self.pending.len() >= 1 << 16 {
                self.flush()?;
            }
        }
        self.length += text.len() as u64;
        Ok(())
    }

    /// Writes a block header.
    fn head(&mut self, is_last: bool, kind: u32, size: usize) -> io::Result<()> {
        let size = u32::try_from(size).map_err(io::Error::other)?;
        self.to.write_all(&(u32::from(is_last) | kind << 1 | size << 3).to_le_bytes()[..3])
    }

    /// Writes the pending text as a raw block.
    fn flush(&mut self) -> io::Result<()> {
        if !self.pending.is_empty() {
            self.head(false, 0, self.pending.len())?;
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
        // Offset values 1 to 3 mean repeated offsets, so real offsets are shifted by 3. The minimum match length is 3.
        let (offset, matched) = (distance + 3, length - 3);
        let (offset_bits, match_bits) = (offset.ilog2(), matched.ilog2());
        // Match length code 43 has seven extra bits, and each following code has one more.
        let [offset_code, match_code] = [offset_bits, match_bits + 43 - 7].map(|code| code.to_le_bytes()[0]);
        let extra = (matched - (1 << match_bits)) | ((offset - (1 << offset_bits)) << match_bits);
        let bits = match_bits + offset_bits;
        let stream = (extra | 1 << bits).to_le_bytes();
        let stream = &stream[..=bits as usize / 8];
        let (no_literals, one_sequence, one_code_each) = (0, 1, 0b0101_0100);
        let block = [no_literals, one_sequence, one_code_each, 0, offset_code, match_code];
        self.head(false, 2, block.len() + stream.len())?;
        self.to.write_all(&block)?;
        self.to.write_all(stream)
    }

    fn end(mut self) -> io::Result<()> {
        self.flush()?;
        self.head(true, 0, 0)?;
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
