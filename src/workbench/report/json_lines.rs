//! Writes the file of `--json-file`, which has one line of JSON for each test, history or challenge.

use std::fs::File;
use std::path::Path;

use gossip_gloomers_checker::terminal::Filter;

use super::entries;

/// Empties `file`, if given, so that it never holds the results of an earlier command. An error is left to
/// [`append`], which meets it again.
pub fn clear(file: Option<&Path>) {
    // Opening and closing a pipe would end its reader's input.
    if let Some(file) = file
        && file.is_file()
    {
        File::create(file).ok();
    }
}

/// Appends a line to `file`, if given. Returns an error message on failure.
pub fn append(file: Option<&Path>, json: impl FnOnce() -> String) -> Option<String> {
    replace(file, &mut String::new(), json)
}

/// Like [`append`], but the line takes the place of `draft`, and is stored there.
pub fn replace(file: Option<&Path>, draft: &mut String, json: impl FnOnce() -> String) -> Option<String> {
    let make_line = |_size| Filter::default().apply(&json()) + "\n";
    entries::write_requested(file, |path| entries::put(path, draft, make_line))
}
