//! Extracts crash causes and data race reports from a program's stderr.

mod dead_thread;
mod frames;
mod identity;
mod python_source;
mod stack_traces;
mod tracebacks;
mod untangler;

use std::fmt::{self, Display, Formatter};
use std::rc::Rc;

use frames::{LocatedFrame, StackFrame, is_frame};
use gossip_gloomers_checker::quote::truncate_chars;
use gossip_gloomers_runtime::time::Time;
use stack_traces::access;

use crate::network::Stderr;

pub(crate) use dead_thread::DeadThread;
pub(super) use dead_thread::{DeadThreadParser, TraceOrigin};
pub use identity::CrashIdentity;
pub(super) use stack_traces::{Trace, TraceParser};
pub(super) use tracebacks::Piece;
pub(super) use untangler::{MAX_STDERR_LINE, Untangler, Writer};

/// The maximum length of a displayed line, in characters.
const MAX_CHARS: usize = 200;

/// Escapes control characters, which a terminal might otherwise interpret.
pub(super) fn printable(line: &[u8]) -> String {
    let text = String::from_utf8_lossy(line);
    if line.iter().all(|byte| (b' '..=b'~').contains(byte)) {
        return text.into_owned();
    }

    let mut printable = String::with_capacity(text.len());
    for c in text.chars() {
        if c.is_control() && c != '\t' { printable.extend(c.escape_default()) } else { printable.push(c) }
    }
    printable
}

/// Returns the lines that explain why a program exited: the error messages and source locations of its final stack
/// trace, or its last line if there is no such trace.
#[must_use]
pub fn excerpt(lines: &[String]) -> Vec<String> {
    let mut shown = own_excerpt(lines);
    if let Some(trace) = TraceParser::last_in(lines).filter(Trace::explains_exit)
        && let Some(package) = trace.package_frame()
    {
        shown.insert(trace.package_frame_index(), package.frame.clone());
    }
    shown
}

/// Like [`excerpt`], but with the last few lines if there is no stack trace. A warning often precedes its error.
#[must_use]
pub fn excerpt_with_context(lines: &[String]) -> Vec<String> {
    const CONTEXT_LINES: usize = 3;

    if TraceParser::last_in(lines).is_some_and(|trace| trace.explains_exit()) {
        return excerpt(lines);
    }
    let nonempty: Vec<_> = lines.iter().filter(|line| !line.trim().is_empty()).collect();
    nonempty[nonempty.len().saturating_sub(CONTEXT_LINES)..].iter().map(|line| shortened(line)).collect()
}

/// Like [`excerpt`], without the frame of an installed package that the user's code has called.
fn own_excerpt(lines: &[String]) -> Vec<String> {
    if let Some(trace) = TraceParser::last_in(lines).filter(Trace::explains_exit) {
        trace.lines.iter().map(|line| shortened(line)).collect()
    } else if let Some(last_line) = lines.iter().rfind(|line| !line.trim().is_empty()) {
        vec![shortened(last_line)]
    } else {
        Vec::new()
    }
}

/// Truncates a line for display. A frame stays whole, so that it can be parsed again.
fn shortened(line: &str) -> String {
    if is_frame(line) { line.to_owned() } else { truncate_chars(line.trim_end(), MAX_CHARS) }
}

/// Returns the lines of a trace that are not frames, without their indentation.
fn messages(trace: &[String]) -> Vec<&str> {
    trace.iter().filter(|line| !is_frame(line)).map(|line| line.trim()).collect()
}

/// Returns the cause of a crash and its source location, given the program's stderr. Returns `None` if stderr is empty.
#[must_use]
pub fn cause(lines: &[String]) -> Option<String> {
    let lines = own_excerpt(lines);
    if let Some(race) = race(&lines) {
        return Some(format!("data race: {race}"));
    }

    // The first message names the error, and the last one gives the root cause.
    let cause = match messages(&lines)[..] {
        [] => return None,
        [only] => only.to_owned(),
        [first, .., last] if first.ends_with(':') => format!("{first} {last}"),
        [first, .., last] => format!("{first}; {last}"),
    };
    match LocatedFrame::last_in(&lines) {
        Some(frame) => Some(format!("{cause} ({})", frame.location)),
        None => Some(cause),
    }
}

/// Returns the file and the line in the user's own code at which the trace in a program's stderr ends.
#[must_use]
pub fn own_location(lines: &[String]) -> Option<(String, u32)> {
    let excerpt = own_excerpt(lines);
    let frame = LocatedFrame::last_in(&excerpt)?;
    if !frame.is_user_code {
        return None;
    }
    file_and_line(&frame.location)
}

/// Returns the file and the line in an installed package at which the trace in a program's stderr ends.
#[must_use]
pub fn package_location(lines: &[String]) -> Option<(String, u32)> {
    let trace = TraceParser::last_in(lines)?;
    if let Some(location) = identity::package_location_in_heading(&trace) {
        return file_and_line(location);
    }
    let package = trace.package_frame()?;
    file_and_line(&StackFrame::of(&package.frame)?.location?)
}

/// Parses `FILE:LINE` or `FILE:LINE:COLUMN`.
fn file_and_line(location: &str) -> Option<(String, u32)> {
    let (rest, last_number) = split_number(location)?;
    // If there are two numbers, the last one is the column.
    let (file, line) = split_number(rest).unwrap_or((rest, last_number));
    Some((file.to_owned(), line))
}

/// Splits `TEXT:NUMBER` into its parts.
fn split_number(text: &str) -> Option<(&str, u32)> {
    let (before, number) = text.rsplit_once(':')?;
    Some((before, number.parse().ok()?))
}

/// Returns for each line of stderr whether it only lists a call stack: a heading, a frame, a function or quoted code.
#[must_use]
pub fn call_stack_lines(text: &str) -> Vec<bool> {
    let mut in_stack = Vec::new();
    let mut lines = text.lines().peekable();
    while let Some(line) = lines.next() {
        let follows_stack = in_stack.last() == Some(&true);
        let continues_stack = follows_stack && (line.is_empty() || stack_traces::is_indented(line));
        // Go prints each function on the line above its frame.
        let is_go_function = lines.peek().is_some_and(|next| next.contains(".go:") && is_frame(next));
        in_stack.push(is_stack_heading(line) || continues_stack || is_go_function || is_frame(line));
    }
    in_stack
}

/// Returns whether a line introduces a call stack of Go, Rust or Python.
fn is_stack_heading(line: &str) -> bool {
    let is_goroutine = line.starts_with("goroutine ") && line.ends_with("]:");
    is_goroutine || line.eq_ignore_ascii_case("stack backtrace:") || line == tracebacks::HEADING
}

/// Two unsynchronized accesses to the same memory, as reported by a race detector.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Race([Access; 2]);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Access {
    location: Option<String>,
    kind: &'static str,
}

/// Parses the lines of a trace as a data race report. Returns `None` for any other trace.
#[must_use]
pub fn race(lines: &[String]) -> Option<Race> {
    let mut accesses: Vec<Access> = Vec::new();
    for line in lines {
        if let Some(kind) = access(line) {
            accesses.push(Access { location: None, kind });
        } else if let Some(current) = accesses.last_mut()
            && current.location.is_none()
            && let Some(frame) = StackFrame::of(line)
        {
            current.location = frame.location;
        }
    }

    let mut race: [Access; 2] = accesses.try_into().ok()?;
    // The order of the two accesses varies from run to run.
    race.sort();
    Some(Race(race))
}

impl Race {
    fn first_location(&self) -> Option<&str> {
        self.0.iter().find_map(|access| access.location.as_deref())
    }
}

impl Display for Race {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let location = |access: &Access| access.location.clone().unwrap_or_else(|| "an unknown place".to_owned());
        let [first, second] = &self.0;
        write!(f, "{} at {}, {} at {}", first.kind, location(first), second.kind, location(second))
    }
}

/// A data race, and the nodes that reported it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DataRace {
    /// The two conflicting accesses.
    pub race: Race,
    /// The IDs of the nodes that reported the race.
    pub nodes: Vec<Rc<str>>,
    /// When the race was first reported.
    pub at: Time,
}

impl DataRace {
    /// Formats the race, as in `data race in n0, n1: write at /src/main.go:18, read at /src/main.go:34`.
    #[must_use]
    pub fn describe(&self) -> String {
        format!("data race in {}: {}", self.nodes.join(", "), self.race)
    }
}

/// Returns the distinct data races that the nodes reported on stderr.
#[must_use]
pub fn data_races(stderr: &[(Rc<str>, Stderr)]) -> Vec<DataRace> {
    let mut races: Vec<DataRace> = Vec::new();
    for (node, output) in stderr {
        for (at, lines) in &output.traces {
            let Some(race) = race(lines) else { continue };
            let Some(known) = races.iter_mut().find(|known| known.race == race) else {
                races.push(DataRace { race, nodes: vec![Rc::clone(node)], at: *at });
                continue;
            };

            known.at = known.at.min(*at);
            // The traces are visited node by node, so only the last node can repeat.
            if known.nodes.last() != Some(node) {
                known.nodes.push(Rc::clone(node));
            }
        }
    }
    races
}

#[cfg(test)]
mod tests;
