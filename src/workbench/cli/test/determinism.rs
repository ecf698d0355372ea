//! Compares two runs of a test byte for byte and finds their first difference.

use std::collections::BTreeSet;
use std::fmt;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use gossip_gloomers_checker::quote::quote;
use gossip_gloomers_diagnosis::explain::file;
use gossip_gloomers_simulator::runner::activity::Activity;
use ruzstd::decoding::StreamingDecoder;

use crate::report::cause;
use crate::report::store::COMPRESSED;

/// The number of bytes of a line that are shown before the first difference.
const CONTEXT_BEFORE: usize = 60;
/// The number of bytes of a line that are shown starting at the first difference.
const CONTEXT_AFTER: usize = 120;

/// The subfolder of a run that has the logs of its nodes.
const LOGS: &str = "node-logs";

/// The first difference between two runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FirstDifference {
    file: String,
    /// The line number, starting at 1.
    line: usize,
    /// An excerpt of the line from each run, or `None` if the file ends before that line.
    lines: [Option<String>; 2],
    /// Whether the runs differ in nothing but their logs.
    is_only_in_logs: bool,
}

/// Compares the messages, histories, results, causes and logs in two run folders.
pub(super) fn compare(folders: [&Path; 2]) -> io::Result<Option<FirstDifference>> {
    let _activity = Activity::begin("comparing the two runs");
    let mut differences = Vec::new();
    for file in compared_files(folders)? {
        let [first, second] = folders.map(|folder| read(&folder.join(&file)));
        differences.extend(first_difference(&file, &first?, &second?));
    }
    Ok(most_telling(&differences))
}

/// Lists the files to compare, relative to a run folder. The messages come first, because a divergence appears there
/// earliest. The logs of either run come last.
fn compared_files(folders: [&Path; 2]) -> io::Result<Vec<String>> {
    let mut logs = BTreeSet::new();
    for folder in folders {
        for log in folder.join(LOGS).read_dir()? {
            logs.insert(format!("{LOGS}/{}", log?.file_name().display()));
        }
    }

    let compressed_history = format!("history.edn{COMPRESSED}");
    let records = [file::FILE_NAME, "history.edn", &compressed_history, "results.edn", cause::EXPLANATION];
    Ok(records.into_iter().map(str::to_owned).chain(logs).collect())
}

/// Picks the difference to report, which is usually the first. Returns `None` if there are no differences.
///
/// The caller must list the node logs after all other files. So if the first difference is in a log, only logs differ.
fn most_telling(differences: &[FirstDifference]) -> Option<FirstDifference> {
    let is_in_log = |difference: &FirstDifference| Path::new(&difference.file).starts_with(LOGS);
    let first = differences.first()?;

    // Runs whose journals differ in the header diverged while the nodes were starting, which a log shows better.
    let is_in_journal_header = first.file == file::FILE_NAME && first.line == 1;
    if is_in_journal_header && let Some(in_log) = differences.iter().find(|it| is_in_log(it)) {
        return Some(in_log.clone());
    }
    Some(FirstDifference { is_only_in_logs: is_in_log(first), ..first.clone() })
}

/// Reads a file and decompresses it if necessary. A missing file is treated as empty.
fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };

    let is_compressed = path.extension().is_some_and(|ending| ending == COMPRESSED.trim_start_matches('.'));
    let mut contents = Vec::new();
    if is_compressed {
        let mut decoder = StreamingDecoder::new(file).map_err(io::Error::other)?;
        decoder.read_to_end(&mut contents)?;
    } else {
        file.read_to_end(&mut contents)?;
    }
    Ok(contents)
}

/// Compares the contents that `file` has in the two runs.
fn first_difference(file: &str, first: &[u8], second: &[u8]) -> Option<FirstDifference> {
    if first == second {
        return None;
    }
    let common_length = first.iter().zip(second).take_while(|(one, other)| one == other).count();
    let common = &first[..common_length];
    let line_start = memchr::memrchr(b'\n', common).map_or(0, |newline| newline + 1);
    let column = common_length - line_start;

    Some(FirstDifference {
        file: file.to_owned(),
        line: memchr::memchr_iter(b'\n', common).count() + 1,
        lines: [first, second].map(|contents| excerpt(&contents[line_start..], column)),
        is_only_in_logs: false,
    })
}

/// Quotes the first line of `text` around the byte at `column`, which must be at most the line's length. Returns
/// `None` if there is no line.
fn excerpt(text: &[u8], column: usize) -> Option<String> {
    if text.is_empty() {
        return None;
    }
    let line_length = memchr::memchr(b'\n', text).unwrap_or(text.len());
    let start = column.saturating_sub(CONTEXT_BEFORE);
    let end = line_length.min(column + CONTEXT_AFTER);

    let quoted = quote(&String::from_utf8_lossy(&text[start..end]));
    let prefix = if start > 0 { "…" } else { "" };
    let suffix = if end < line_length { "…" } else { "" };
    Some(format!("{prefix}{quoted}{suffix}"))
}

/// Formats three lines: the location, then the excerpt from each run.
impl fmt::Display for FirstDifference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { file, line, lines: excerpts, is_only_in_logs } = self;
        write!(f, "{file}, line {line}")?;
        if *is_only_in_logs {
            write!(f, ", but has the same history")?;
        }
        for (run, excerpt) in ["run 1", "run 2"].into_iter().zip(excerpts) {
            let text = excerpt.as_deref().unwrap_or("(end of file)");
            write!(f, "\n    {run}   {text}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compared(first: &str, second: &str) -> Option<String> {
        first_difference("log", first.as_bytes(), second.as_bytes()).map(|difference| difference.to_string())
    }

    #[test]
    fn identical_files_have_no_difference() {
        assert_eq!(compared("a\nb\n", "a\nb\n"), None);
        assert_eq!(compared("", ""), None);
    }

    #[test]
    fn the_first_differing_line_is_shown_for_both_runs() {
        let shown = "log, line 2\n    run 1   b 1\n    run 2   b 2";
        assert_eq!(compared("a\nb 1\nc\n", "a\nb 2\nd\n").as_deref(), Some(shown));
        let shown = "log, line 3\n    run 1   (end of file)\n    run 2   c";
        assert_eq!(compared("a\nb\n", "a\nb\nc\n").as_deref(), Some(shown));
        let shown = "log, line 1\n    run 1   \n    run 2   b";
        assert_eq!(compared("\na", "b\na").as_deref(), Some(shown));
    }

    #[test]
    fn a_log_is_shown_if_nothing_else_differs_or_the_runs_diverged_at_startup() {
        let (messages, log) = (file::FILE_NAME, "node-logs/n0.log");
        for (files, expected) in [
            (&[(log, "")][..], "node-logs/n0.log, line 1, but has the same history\n"),
            (&[(messages, ""), (log, "")], "node-logs/n0.log, line 1\n"),
            (&[(messages, "header\n"), (log, "")], "messages.jsonl.zst, line 2\n"),
        ] {
            let differ =
                |(file, same): &(&str, &str)| first_difference(file, same.as_bytes(), format!("{same}x").as_bytes());
            let differences: Vec<_> = files.iter().filter_map(differ).collect();
            let shown = most_telling(&differences).expect("a difference").to_string();
            assert!(shown.starts_with(expected), "{shown}");
        }
    }

    #[test]
    fn a_long_line_is_trimmed_around_the_difference() {
        let [first, second] = ["1", "2"].map(|middle| format!("{}{middle}{}", "x".repeat(500), "y".repeat(500)));
        let shown = compared(&first, &second).expect("the lines differ");
        let side = |middle| format!("…{}{middle}{}…", "x".repeat(CONTEXT_BEFORE), "y".repeat(CONTEXT_AFTER - 1));
        assert_eq!(shown, format!("log, line 1\n    run 1   {}\n    run 2   {}", side("1"), side("2")));
    }
}
