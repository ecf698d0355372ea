//! Reads the text files of the host's `/proc`.

use std::io;
use std::path::Path;

/// Reads a file of `/proc`, and replaces the bytes that are not UTF-8.
///
/// Such bytes occur in paths and in the names of threads. The kernel truncates a name to 15 bytes, even in the middle
/// of a character.
pub(crate) fn read_proc_text(path: impl AsRef<Path>) -> io::Result<String> {
    let bytes = std::fs::read(path)?;
    Ok(String::from_utf8_lossy_owned(bytes))
}
