//! Writes the file of `--json-file`, which has one line of JSON for each test, history or challenge.

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::path::Path;

use gossip_gloomers_checker::terminal::Filter;

/// Empties `file`, if given, so that it never holds the results of an earlier command. An error is left to
/// [`append`], which meets it again.
pub fn clear(file: Option<&Path>) {
    // Opening and closing a pipe would end its reader's input.
    file.filter(|file| file.is_file()).map(File::create);
}

/// Appends a line to `file`, if given. Returns an error message on failure.
pub fn append(file: Option<&Path>, json: impl FnOnce() -> String) -> Option<String> {
    let write = |path| -> io::Result<()> {
        let line = Filter::default().apply(&json()) + "\n";
        OpenOptions::new().create(true).append(true).open(path)?.write_all(line.as_bytes())
    };
    let error = write(file?).err()?;
    Some(format!("cannot write {}: {error}", file?.display()))
}
