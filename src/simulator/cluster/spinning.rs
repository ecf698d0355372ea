//! Describes a program that aborted a test in virtual time by never waiting.

use std::fmt;

use gossip_gloomers_checker::quote::quote;
use serde::{Deserialize, Serialize};

/// A program is said to keep logging only if it has logged this many times the size of its last lines. A handler may
/// log a line for each peer before it enters a silent loop.
const MIN_LOGGED_TAILS: u64 = 4;

/// A node or a client program that never waited.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpinningHost {
    pub name: String,
    /// The line that the host kept logging, escaped and truncated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repeated_line: Option<String>,
}

impl SpinningHost {
    /// Describes a host that has logged `logged_bytes` since it last waited, and whose stderr ends with `tail`.
    pub fn new(name: String, tail: &[String], logged_bytes: u64) -> Self {
        let tail_bytes: u64 = tail.iter().map(|line| line.len() as u64 + 1).sum();
        let keeps_logging = logged_bytes >= MIN_LOGGED_TAILS * tail_bytes;
        let repeated_line = if keeps_logging { repeated_line(tail).map(quote) } else { None };
        Self { name, repeated_line }
    }
}

/// Returns the last line that occurs several times, apart from its numbers. In a stack trace, that is the error.
fn repeated_line(lines: &[String]) -> Option<&str> {
    let without_digits = |line: &str| line.replace(|letter: char| letter.is_ascii_digit(), "");
    let is_repeated = |line: &str| lines.iter().filter(|it| without_digits(it) == without_digits(line)).count() > 1;
    let repeated = lines.iter().map(String::as_str).filter(|line| !line.trim().is_empty() && is_repeated(line));

    let is_indented = |line: &str| line.starts_with(char::is_whitespace);
    let names_error = |line: &str| line.contains("Error") || line.contains("Exception");
    // Among equals, `max_by_key` returns the last one.
    repeated.max_by_key(|line| (!is_indented(line), names_error(line)))
}

/// The error with which a spinning host aborts a test.
#[derive(Debug, thiserror::Error)]
pub struct Spinning {
    pub(crate) host: SpinningHost,
    /// The tracer's description of the thread.
    pub(crate) description: String,
}

impl fmt::Display for Spinning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.description)?;
        match &self.host.repeated_line {
            Some(line) => write!(f, ". It kept logging: {line}"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quoted(text: &str, logged_bytes: u64) -> Option<String> {
        let tail: Vec<_> = text.lines().map(str::to_owned).collect();
        SpinningHost::new("n0".to_owned(), &tail, logged_bytes).repeated_line
    }

    #[test]
    fn a_line_is_quoted_only_if_it_repeats_and_much_more_was_logged() {
        let retries = "attempt 1 failed\nattempt 2 failed\nattem\n";
        let enough = MIN_LOGGED_TAILS * retries.len() as u64;
        assert_eq!(quoted(retries, enough).as_deref(), Some("attempt 2 failed"));
        assert_eq!(quoted(retries, enough - 1), None);
        assert_eq!(quoted("one\nanother\n", u64::MAX), None);
    }

    #[test]
    fn a_repeated_stack_trace_is_quoted_by_its_error() {
        let trace =
            "Traceback (most recent call last):\n  File \"n.py\", line 2\n    raise Error\nKeyError: 1\nagain\n";
        assert_eq!(quoted(&trace.repeat(2), u64::MAX).as_deref(), Some("KeyError: 1"));
    }
}
