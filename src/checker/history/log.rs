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

/// A message in a log, and the logger that wrote it.
#[derive(Clone, Copy)]
pub(super) struct JepsenRecord<'a> {
    logger: &'a str,
    message: &'a str,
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
    /// Interprets the next line, which may be a record in JSON or in text. Fails if an operation is malformed or
    /// follows the end of the first test. Blank lines do not interrupt a run of operations.
    pub(super) fn read(&mut self, line: &str) -> Result<LogLine, &'static str> {
        if line.trim().is_empty() {
            return Ok(LogLine::Other);
        }

        let json = if line.starts_with("{\"") { edn::read(line).ok() } else { None };
        let record = json.as_ref().and_then(json_record).or_else(|| text_record(line));
        let meaning = match record {
            Some(record) => self.read_record(record)?,
            // A user may have added operations without a prefix to some lines from a log.
            None if self.is_after_operation => unprefixed_operation(line)?,
            None => LogLine::Other,
        };

        let is_operation = matches!(meaning, LogLine::Entry(_));
        self.is_after_operation = is_operation;
        if is_operation && self.has_test_ended {
            return Err("belongs to a second test in the same log; check the log of each test separately");
        }
        Ok(meaning)
    }

    /// Interprets a record, and notes whether it is an operation or the boundary of a test.
    fn read_record(&mut self, record: JepsenRecord<'_>) -> Result<LogLine, &'static str> {
        let JepsenRecord { logger, message } = record;
        if OPERATION_LOGGERS.contains(&logger) {
            let meaning = operation(message)?;
            self.has_operations |= matches!(meaning, LogLine::Entry(_));
            return Ok(meaning);
        }
        if logger == CRASH_LOGGER {
            return Ok(crashed_process(message).map_or(LogLine::Other, LogLine::Crash));
        }

        let is_boundary = message.starts_with("Running test") || message.starts_with("Run complete");
        if is_boundary && self.has_operations {
            self.has_test_ended = true;
        }
        Ok(LogLine::Other)
    }
}

/// Returns whether the first line of `text` is a record of one of the loggers that matter.
pub(super) fn is_record(text: &str) -> bool {
    let end = text.floor_char_boundary(MAX_PREFIX_BYTES);
    text[..end].lines().next().and_then(text_record).is_some()
}

/// Reads a record that Jepsen wrote with `--logging-json`.
pub(super) fn json_record(object: &Value) -> Option<JepsenRecord<'_>> {
    let string_field = |name: &str| {
        let (_, value) = object.entries()?.iter().find(|(key, _)| entry::name(key) == Some(name))?;
        value.as_str()
    };
    Some(JepsenRecord { logger: string_field("logger_name")?, message: string_field("message")? })
}

/// Splits a line of a text log into its logger and its message. Log formats differ, so the logger is searched for among
/// the first words. Returns `None` unless it is a logger that reports operations, crashes or tests.
fn text_record(line: &str) -> Option<JepsenRecord<'_>> {
    let mut rest = line;
    while line.len() - rest.len() < MAX_PREFIX_BYTES {
        let (word, after) = rest.trim_start().split_once(char::is_whitespace)?;
        let logger = word.trim_suffix(':');
        if OPERATION_LOGGERS.contains(&logger) || logger == CRASH_LOGGER || logger == TEST_LOGGER {
            let message = after.trim_start();
            return Some(JepsenRecord { logger, message: message.trim_prefix("- ") });
        }

        // A value, or the message of another logger, may quote a record.
        if looks_like_value(word) || looks_like_logger(word) {
            return None;
        }
        rest = after;
    }
    None
}

/// Returns whether a word is a keyword, or part of a map or a string.
fn looks_like_value(word: &str) -> bool {
    let is_keyword = word.starts_with(':') && word != ":";
    is_keyword || word.contains("{:") || word.contains('"')
}

/// Returns whether a word is like `maelstrom.process:`, but not like the `jepsen.log:` that `grep` adds.
fn looks_like_logger(word: &str) -> bool {
    word.ends_with(':') && word.contains('.') && word.starts_with(char::is_alphabetic) && !word.contains(".log")
}

/// Parses a line that may be an operation, either as a map or as a line of `history.txt`.
fn unprefixed_operation(line: &str) -> Result<LogLine, &'static str> {
    match edn::read(line) {
        Ok(map) if map.get("type").is_some() && map.get("f").is_some() => Ok(LogLine::Entry(map)),
        Ok(_) | Err(_) => operation(line),
    }
}

/// Parses a message as an operation, if it begins with a process and a type.
fn operation(message: &str) -> Result<LogLine, &'static str> {
    let message = strip_time(message);
    let mut words = message.split_whitespace();
    let (Some(process), Some(":invoke" | ":ok" | ":fail" | ":info")) = (words.next(), words.next()) else {
        return Ok(LogLine::Other);
    };

    let entry = if process == ":nemesis" {
        let f = words.next().unwrap_or_default();
        nemesis_entry(message, f)
    } else {
        entry::from_txt_line(message).map_err(|_| "is cut off, or has a value that is not EDN")?
    };
    Ok(LogLine::Entry(entry))
}

/// Removes the time that forks of Jepsen put before an operation, as in `[ 120 ]`.
fn strip_time(message: &str) -> &str {
    let bracketed = message.strip_prefix('[').and_then(|rest| rest.split_once(']'));
    match bracketed {
        Some((time, rest)) if time.trim().parse::<u64>().is_ok() => rest,
        _ => message,
    }
}

/// Parses an operation of the nemesis, or keeps only its function `f` if that fails. A nemesis may log any Java
/// object, and no checker needs its values.
fn nemesis_entry(message: &str, f: &str) -> Value {
    if let Ok(parsed) = entry::from_txt_line(message)
        && parsed.get("f").and_then(entry::name).is_some()
    {
        return parsed;
    }
    Value::record([
        ("process", Value::keyword("nemesis")),
        ("type", Value::keyword("info")),
        ("f", Value::str(f.trim_start_matches(':'))),
    ])
}

/// Returns the process in a message such as `Process 3 crashed`.
fn crashed_process(message: &str) -> Option<u64> {
    let (process, rest) = message.strip_prefix("Process ")?.split_once(' ')?;
    if rest.starts_with("crashed") { process.parse().ok() } else { None }
}

#[cfg(test)]
mod tests;
