//! Tells the user when starting the nodes takes most of a test's time, and how to make it faster.
//!
//! The times are measured on the real clock, so the note goes to stderr and is not part of the results.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_simulator::cluster::program::executable::read_header;

/// A start through a shim is worth a note at this fraction of the usual threshold, because it is easy to avoid.
const SHIM_THRESHOLD_DIVISOR: u32 = 20;

/// The real time that a test took.
#[derive(Debug, Clone, Copy)]
pub(super) struct Timing {
    /// The time until all nodes had replied to `init`.
    pub(super) start: Duration,
    pub(super) total: Duration,
}

/// Returns a note if the start took more than half of the test and longer than `threshold`. A start through a shim
/// has a lower threshold. `search_path` is the value of `PATH`.
pub(super) fn note(program: &Path, search_path: &OsStr, timing: Timing, threshold: Duration) -> Option<String> {
    let Timing { start, total } = timing;
    let is_mostly_start = 2 * start > total;
    if !is_mostly_start {
        return None;
    }

    let shim = shim(program, search_path);
    let tolerated = if shim.is_some() { threshold / SHIM_THRESHOLD_DIVISOR } else { threshold };
    if start <= tolerated {
        return None;
    }

    let remedy = remedy(shim.as_deref());
    let [start, total] = [start, total].map(|time| time.as_secs_f64());
    Some(format!("Starting the nodes took {start:.1} s of the {total:.1} s that they ran. {remedy}"))
}

/// Suggests how to make the nodes start faster. `shim` is their interpreter, if that is a shim.
fn remedy(shim: Option<&Path>) -> String {
    match shim {
        Some(shim) => format!(
            "Their interpreter, {}, is a version manager's shim, which starts slowly. Put the real interpreter's \
             folder first in PATH; with pyenv, that is PATH=\"$(pyenv prefix)/bin:$PATH\".",
            one_line(&shim.to_string_lossy())
        ),
        None => "If they start through a wrapper, such as `go run` or a version manager's shim, \
                 run the program directly. Otherwise, use fewer nodes, or fewer and longer tests."
            .to_owned(),
    }
}

/// Returns the interpreter that a script's `#!` line leads to, if it is a shim. pyenv, rbenv, asdf and mise all keep
/// theirs in a folder named `shims`.
fn shim(program: &Path, search_path: &OsStr) -> Option<PathBuf> {
    let is_shim = |file: &PathBuf| file.parent().is_some_and(|folder| folder.ends_with("shims"));
    interpreter(program, search_path).filter(is_shim)
}

/// Returns the interpreter in a script's `#!` line. A name after `env` is looked up in `search_path`.
fn interpreter(script: &Path, search_path: &OsStr) -> Option<PathBuf> {
    let header = read_header(script).ok()?;
    let text = String::from_utf8_lossy(header.strip_prefix(b"#!")?);
    let mut words = text.lines().next()?.split_whitespace();
    let command = PathBuf::from(words.next()?);
    if !command.ends_with("env") {
        return Some(command);
    }

    // The interpreter follows the options and the assignments of `env`.
    let name = words.find(|word| !word.starts_with('-') && !word.contains('='))?;
    std::env::split_paths(search_path).map(|folder| folder.join(name)).find(|file| file.is_file())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_dominant_start_gets_a_note_that_names_a_shim_only_if_the_script_uses_one() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let [shims, bin, program] = ["shims", "bin", "node.py"].map(|name| folder.path().join(name));
        for folder in [&shims, &bin] {
            fs::create_dir(folder).and_then(|()| fs::write(folder.join("python3"), "")).expect("create an interpreter");
        }
        fs::write(&program, "#!/usr/bin/env -S python3 -u\n").expect("write the script");
        let note = |folders: [&Path; 2], start, total| {
            let timing = Timing { start: Duration::from_millis(start), total: Duration::from_millis(total) };
            note(&program, &std::env::join_paths(folders).expect("valid paths"), timing, Duration::from_secs(2))
        };
        assert!(note([&shims, &bin], 500, 900).is_some_and(|note| note.contains("shims/python3")));
        assert!(note([&bin, &shims], 2_500, 3_000).is_some_and(|note| !note.contains("shims/python3")));
        assert_eq!(note([&shims, &bin], 500, 1_000), None, "the start does not dominate");
        assert_eq!(note([&bin, &shims], 500, 900), None, "the start is short");
    }
}
