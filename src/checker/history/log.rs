//! Finds the operations in a log of Jepsen or Maelstrom, such as `jepsen.log` or the console output.
//!
//! Jepsen logs each operation as a line of `history.txt`, after a prefix whose layout has changed between releases. All
//! other records are skipped, with their further lines, such as stack traces and the maps of the analysis.

use super::entry;
use crate::edn::{self, Value};

/// The loggers that record operations: the first up to Jepsen 0.3, and the second in later releases.
const OPERATION_LOGGERS: [&str; 2] = ["jepsen.util", "jepsen.print"];
/// The logger that records the crash of a process, for which Jepsen logs no completion.
const CRASH_LOGGER: &str = "jepsen.generator.interpreter";
/// The logger that records the start and the end of a test.
const TEST_LOGGER: &str = "jepsen.core";

/// The length of the text before a message, in bytes: time, level, thread and logger, which take about 80, and whatever
/// `grep` or a CI service adds.
const MAX_PREFIX_BYTES: usize = 512;

/// The meaning of a line of a log.
#[derive(Debug, PartialEq)]
pub(super) enum LogLine {
    /// An entry of the history, as a map.
    Entry(Value),
    /// The client of this process threw an exception, so the outcome of its operation is unknown.
    Crash(u64),
    /// A line that says nothing about the history.
    Other,
}

/// The state of reading a log.
#[derive(Default)]
pub(super) struct Log {
    /// Whether any record of an operation has been read.
    pub(super) has_operations: bool,
    /// Whether the previous line was an operation.
    is_after_operation: bool,
    /// Whether a test began or ended after the first operation.
    has_test_ended: bool,
}

impl Log {
    /// Interprets the next line.
    pub(super) fn read(&mut self, line: &str) -> Result<LogLine, &'static str> {
        let json = line.starts_with("{\"").then(|| edn::read(line).ok()).flatten();
        let found = match json.as_ref().and_then(json_record).or_else(|| record(line)) {
            Some((logger, message)) if OPERATION_LOGGERS.contains(&logger) => {
                let found = operation(message)?;
                self.has_operations |= found != LogLine::Other;
                found
            }
            Some((CRASH_LOGGER, message)) => crashed_process(message).map_or(LogLine::Other, LogLine::Crash),
            Some((_, message)) => {
                let is_boundary = message.starts_with("Running test") || message.starts_with("Run complete");
                self.has_test_ended |= is_boundary && self.has_operations;
                LogLine::Other
            }
            None if line.trim().is_empty() => return Ok(LogLine::Other),
            // A user may have added operations without a prefix to some lines from a log.
            None if self.is_after_operation => match edn::read(line) {
                Ok(map) if map.get("type").and(map.get("f")).is_some() => LogLine::Entry(map),
                Ok(_) | Err(_) => operation(line)?,
            },
            None => LogLine::Other,
        };
        self.is_after_operation = matches!(found, LogLine::Entry(_));
        if self.is_after_operation && self.has_test_ended {
            return Err("belongs to a second test in the same log; check the log of each test separately");
        }
        Ok(found)
    }
}

/// Returns whether the first line of `text` is a record of one of the loggers that matter.
pub(super) fn is_record(text: &str) -> bool {
    let start = (0..=MAX_PREFIX_BYTES.min(text.len())).rev().find_map(|end| text.get(..end));
    start.unwrap_or_default().lines().next().and_then(record).is_some()
}

/// Returns the logger and the message of a record that Jepsen wrote with `--logging-json`.
pub(super) fn json_record(value: &Value) -> Option<(&str, &str)> {
    let text = |key: &str| value.entries()?.iter().find(|(name, _)| entry::name(name) == Some(key))?.1.as_str();
    text("logger_name").zip(text("message"))
}

/// Returns the logger and the message of a line, if it is a record of one of the loggers that matter.
fn record(line: &str) -> Option<(&str, &str)> {
    let mut rest = line;
    while line.len() - rest.len() < MAX_PREFIX_BYTES {
        let (word, after) = rest.trim_start().split_once(char::is_whitespace)?;
        let name = word.strip_suffix(':').unwrap_or(word);
        if OPERATION_LOGGERS.contains(&name) || name == CRASH_LOGGER || name == TEST_LOGGER {
            let message = after.trim_start();
            return Some((name, message.strip_prefix("- ").unwrap_or(message)));
        }
        // A value, or the message of another logger, may quote a record.
        let is_logger = name != word && name.contains('.') && name.starts_with(char::is_alphabetic);
        let is_value = word.starts_with(':') && word != ":" || word.contains("{:") || word.contains('"');
        if is_value || is_logger && !name.contains(".log") {
            return None;
        }
        rest = after;
    }
    None
}

/// Parses a message that begins with a process and a type. Forks of Jepsen put a time before them, as in `[ 120 ]`.
fn operation(message: &str) -> Result<LogLine, &'static str> {
    let after_time = message.strip_prefix('[').and_then(|rest| rest.split_once(']'));
    let message = after_time.filter(|(time, _)| time.trim().parse::<u64>().is_ok()).map_or(message, |(_, rest)| rest);
    let mut words = message.split_whitespace();
    let (Some(process), Some(":invoke" | ":ok" | ":fail" | ":info")) = (words.next(), words.next()) else {
        return Ok(LogLine::Other);
    };
    let parsed = entry::from_txt_line(message);
    if process != ":nemesis" {
        return parsed.map(LogLine::Entry).map_err(|_| "is cut off, or has a value that is not EDN");
    }
    // A nemesis may log any Java object, and no checker needs its values.
    let f = Value::str(words.next().unwrap_or_default().trim_start_matches(':'));
    let plain = || Value::record([("process", Value::keyword("nemesis")), ("type", Value::keyword("info")), ("f", f)]);
    Ok(LogLine::Entry(parsed.ok().filter(|op| op.get("f").and_then(entry::name).is_some()).unwrap_or_else(plain)))
}

fn crashed_process(message: &str) -> Option<u64> {
    let (process, rest) = message.strip_prefix("Process ")?.split_once(' ')?;
    process.parse().ok().filter(|_| rest.starts_with("crashed"))
}

#[cfg(test)]
mod tests;
