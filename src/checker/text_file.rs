//! Reads and appends to the text files that users edit: node lists, manifests, corpora, scenarios and shard reports.
//!
//! Editors and shells differ in their encodings, byte order marks and line endings. This module hides those
//! differences.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write as _};
use std::path::Path;

/// The maximum file size in bytes. Real files are far smaller; the limit keeps `/dev/zero` from exhausting memory.
pub const MAX_BYTES: u64 = 256 << 20;

const BYTE_ORDER_MARK: char = '\u{feff}';

/// The supported encodings. UTF-16 is included because Windows PowerShell uses it when redirecting output to a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encoding {
    /// UTF-8, which includes ASCII.
    Utf8,
    /// Little-endian UTF-16.
    Utf16Le,
    /// Big-endian UTF-16.
    Utf16Be,
}

impl Encoding {
    /// Detects the encoding from the first bytes. UTF-16 starts with a byte order mark or has a zero byte in its first
    /// character.
    #[must_use]
    pub const fn of(start: &[u8]) -> Self {
        match start {
            [0xff, 0xfe, ..] | [b'\t'..=b'~', 0, ..] => Self::Utf16Le,
            [0xfe, 0xff, ..] | [0, b'\t'..=b'~', ..] => Self::Utf16Be,
            _ => Self::Utf8,
        }
    }

    /// Decodes the bytes, preserving any byte order mark and the line endings.
    ///
    /// # Errors
    /// Fails if the bytes are not valid text in this encoding. The message gives the line number.
    pub fn decode(self, bytes: &[u8]) -> io::Result<String> {
        let mut text = self.decode_valid_prefix(bytes);
        // Binary files and UTF-32 often decode without an error, but they contain NUL characters.
        if let Some(nul) = text.find('\0') {
            text.truncate(nul);
        }
        if self.encoded_len(&text) == bytes.len() {
            return Ok(text);
        }

        let line = normalize(&text).matches('\n').count() + 1;
        let why = format!("line {line} is not valid UTF-8 or UTF-16 text; save the file as UTF-8");
        Err(io::Error::new(io::ErrorKind::InvalidData, why))
    }

    /// Decodes the bytes before the first invalid sequence.
    fn decode_valid_prefix(self, bytes: &[u8]) -> String {
        let to_code_unit = match self {
            Self::Utf8 => return bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid()).to_owned(),
            Self::Utf16Le => u16::from_le_bytes,
            Self::Utf16Be => u16::from_be_bytes,
        };
        let units = bytes.chunks_exact(2).map(|pair| to_code_unit([pair[0], pair[1]]));
        char::decode_utf16(units).map_while(Result::ok).collect()
    }

    fn encoded_len(self, text: &str) -> usize {
        match self {
            Self::Utf8 => text.len(),
            Self::Utf16Le | Self::Utf16Be => size_of::<u16>() * text.encode_utf16().count(),
        }
    }

    fn encode(self, text: &str) -> Vec<u8> {
        match self {
            Self::Utf8 => text.into(),
            Self::Utf16Le => text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            Self::Utf16Be => text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        }
    }
}

/// Reads a text file, converting line endings to `\n` and removing byte order marks.
///
/// # Errors
/// Fails if the file cannot be read, is too large, or is not text.
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    read_within(path, MAX_BYTES)
}

/// Like [`read`], with another size limit in bytes.
///
/// # Errors
/// Fails as [`read`] does.
pub fn read_within(path: impl AsRef<Path>, limit: u64) -> io::Result<String> {
    let bytes = read_at_most(File::open(path)?, limit)?;
    Ok(normalize(&Encoding::of(&bytes).decode(&bytes)?))
}

/// Appends `lines`, which must end with `\n`, using the file's own encoding and line endings. An unterminated last line
/// is terminated first. If the file is new or empty, `header` is written first.
///
/// # Errors
/// Fails if the file cannot be read or written, or is not text.
pub fn append(path: &Path, header: &str, lines: &str) -> io::Result<()> {
    let mut file = OpenOptions::new().create(true).read(true).append(true).open(path)?;
    let bytes = read_at_most(&file, MAX_BYTES)?;
    let encoding = Encoding::of(&bytes);
    let text = encoding.decode(&bytes)?;

    let is_empty = text.trim_start_matches(BYTE_ORDER_MARK).is_empty();
    let prefix = if is_empty {
        header
    } else if text.ends_with(['\n', '\r']) {
        ""
    } else {
        "\n"
    };
    let line_end = ["\r\n", "\r"].into_iter().find(|end| text.contains(end)).unwrap_or("\n");
    let addition = format!("{prefix}{lines}").replace('\n', line_end);

    // Use a single write because other processes may append at the same time.
    file.write_all(&encoding.encode(&addition))
}

/// Reads a stream to its end.
///
/// # Errors
/// Fails if the stream cannot be read or is longer than `limit` bytes.
pub fn read_at_most(mut from: impl Read, limit: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    from.by_ref().take(limit).read_to_end(&mut bytes)?;

    // One more byte distinguishes a stream of exactly `limit` bytes from a longer one.
    let is_too_long = bytes.len() as u64 == limit && from.read(&mut [0])? > 0;
    if is_too_long {
        return Err(io::Error::new(
            io::ErrorKind::FileTooLarge,
            format!("the file is larger than {} MiB", limit >> 20),
        ));
    }
    Ok(bytes)
}

/// Converts line endings to `\n` and removes a byte order mark from the start of every line, because concatenating
/// files with `cat` leaves a mark at the start of each original file.
fn normalize(text: &str) -> String {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    text.split_inclusive('\n').map(|line| line.trim_start_matches(BYTE_ORDER_MARK)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(bytes: &[u8]) -> tempfile::NamedTempFile {
        let mut file = tempfile::NamedTempFile::new().expect("a file");
        file.write_all(bytes).expect("the write succeeds");
        file
    }

    #[test]
    fn every_encoding_and_line_ending_reads_the_same_and_is_preserved_by_append() {
        for encoding in [Encoding::Utf8, Encoding::Utf16Le, Encoding::Utf16Be] {
            for (mark, end) in ["", "\u{feff}"].into_iter().flat_map(|mark| ["\n", "\r\n", "\r"].map(|end| (mark, end)))
            {
                for last in ["", end] {
                    let file = file(&encoding.encode(&format!("{mark}a é{end}{end}b 🦀{last}")));
                    assert!(read(&file).expect("valid text").lines().eq(["a é", "", "b 🦀"]), "{encoding:?} {end:?}");
                    append(file.path(), "header\n", "c\n").expect("appended");
                    let expected = encoding.encode(&format!("{mark}a é{end}{end}b 🦀{end}c{end}"));
                    assert_eq!(std::fs::read(&file).expect("a file"), expected, "{encoding:?} {end:?} {last:?}");
                }
            }
        }
    }

    #[test]
    fn an_empty_file_gets_the_header() {
        for empty in ["", "\u{feff}"] {
            let file = file(empty.as_bytes());
            append(file.path(), "header\n", "a\n").expect("appended");
            assert_eq!(read(&file).expect("valid text"), "header\na\n");
        }
    }

    #[test]
    fn byte_order_marks_are_removed_from_concatenated_files() {
        assert_eq!(read(file("\u{feff}a\r\n\u{feff}b\n".as_bytes())).expect("valid text"), "a\nb\n");
    }

    #[test]
    fn other_encodings_are_rejected_with_a_line_number() {
        let (latin_1, utf_32, cut_utf_16) = (b"a\r\nb\rcaf\xe9\n", b"\xff\xfe\0\0a\0\0\0", b"\xff\xfea\0\n\0b");
        for (bytes, line) in [(&latin_1[..], 3), (utf_32, 1), (cut_utf_16, 2)] {
            let why = read(file(bytes)).expect_err("not text").to_string();
            assert!(why.starts_with(&format!("line {line} is not valid")), "{why}");
        }
    }

    #[test]
    fn a_file_over_the_size_limit_is_rejected() {
        assert!(read_at_most(&b"1234"[..], 4).is_ok());
        assert_eq!(
            read_at_most(io::repeat(0), 4).expect_err("the input never ends").kind(),
            io::ErrorKind::FileTooLarge
        );
    }
}
