//! Extracts crash causes and data race reports from a program's stderr.

mod dead_thread;
mod frames;
mod identity;
mod python_source;
mod tracebacks;
mod traces;
mod untangler;

use std::fmt::{self, Display, Formatter};
use std::rc::Rc;

use frames::StackFrame;
use gossip_gloomers_checker::quote::truncate_chars;
use gossip_gloomers_runtime::time::Time;
use traces::access;

use crate::network::Stderr;

pub(crate) use dead_thread::DeadThread;
pub(super) use dead_thread::{DeadThreadParser, TraceOrigin};
pub use identity::CrashIdentity;
pub(super) use tracebacks::Piece;
pub(super) use traces::{Trace, TraceParser};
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
    if let Some(trace) = TraceParser::last_in(lines).filter(Trace::is_last) {
        trace.insert_package_frame(&mut shown, false);
    }
    shown
}

/// Like [`excerpt`], without the frame of an installed package that the user's code has called.
fn own_excerpt(lines: &[String]) -> Vec<String> {
    let last = TraceParser::last_in(lines).filter(Trace::is_last);
    let shown = match &last {
        Some(trace) => &*trace.lines,
        None => lines.iter().rposition(|line| !line.trim().is_empty()).map_or(&[][..], |last| &lines[last..=last]),
    };
    let cut_cause = |line: &String| match StackFrame::of(line) {
        Some(_) => line.clone(),
        None => truncate_chars(line.trim_end(), MAX_CHARS),
    };
    shown.iter().map(cut_cause).collect()
}

/// Returns the cause of a crash and its source location, given the program's stderr. Returns `None` if stderr is empty.
#[must_use]
pub fn cause(lines: &[String]) -> Option<String> {
    let lines = own_excerpt(lines);
    if let Some(race) = race(&lines) {
        return Some(format!("data race: {race}"));
    }
    let mut causes = lines.iter().filter(|line| StackFrame::of(line).is_none()).map(|line| line.trim());
    let location = lines.iter().rev().find_map(|line| StackFrame::of(line)?.location);
    let (first, last) = (causes.next()?, causes.next_back());
    let between = if first.ends_with(':') { " " } else { "; " };
    let cause = last.map_or_else(|| first.to_owned(), |last| format!("{first}{between}{last}"));
    Some(location.map_or_else(|| cause.clone(), |location| format!("{cause} ({location})")))
}

/// Returns the file and the line in the user's own code at which the trace in a program's stderr ends.
#[must_use]
pub fn own_location(lines: &[String]) -> Option<(String, u32)> {
    let frame =
        own_excerpt(lines).iter().rev().filter_map(|line| StackFrame::of(line)).find(|it| it.location.is_some())?;
    if !frame.is_user_code {
        return None;
    }
    file_and_line(&frame.location?)
}

/// Returns the file and the line in an installed package at which the trace in a program's stderr ends.
#[must_use]
pub fn package_location(lines: &[String]) -> Option<(String, u32)> {
    let trace = TraceParser::last_in(lines)?;
    if let Some(location) = identity::in_first_line(&trace) {
        return file_and_line(location);
    }
    let [_, frame] = trace.package_frame()?;
    file_and_line(&StackFrame::of(frame)?.location?)
}

fn file_and_line(location: &str) -> Option<(String, u32)> {
    let split = |location: &str| {
        let (before, number) = location.rsplit_once(':')?;
        Some((before.to_owned(), number.parse().ok()?))
    };
    let last = split(location)?;
    // If there are two numbers, the last one is the column.
    split(&last.0).or(Some(last))
}

/// Returns for each line of stderr whether it only lists a call stack: a heading, a frame, a function or quoted code.
#[must_use]
pub fn call_stack_lines(text: &str) -> Vec<bool> {
    let (mut lines, mut found) = (text.lines().peekable(), Vec::new());
    while let Some(line) = lines.next() {
        let is_heading = line.eq_ignore_ascii_case("stack backtrace:")
            || line == "Traceback (most recent call last):"
            || line.starts_with("goroutine ") && line.ends_with("]:");
        let continues = found.last() == Some(&true) && (line.is_empty() || traces::is_indented(line));
        let is_go_function = lines.peek().is_some_and(|next| next.contains(".go:") && StackFrame::of(next).is_some());
        found.push(is_heading || continues || is_go_function || StackFrame::of(line).is_some());
    }
    found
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
        match (access(line), accesses.last_mut()) {
            (Some(kind), _) => accesses.push(Access { location: None, kind }),
            (None, Some(last)) => last.location = last.location.take().or_else(|| StackFrame::of(line)?.location),
            (None, None) => {}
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
    let traces = stderr.iter().flat_map(|(node, stderr)| stderr.traces.iter().map(move |trace| (node, trace)));
    for (node, (at, lines)) in traces {
        let Some(race) = race(lines) else { continue };
        match races.iter_mut().find(|known| known.race == race) {
            Some(known) => {
                known.at = known.at.min(*at);
                if known.nodes.last() != Some(node) {
                    known.nodes.push(Rc::clone(node));
                }
            }
            None => races.push(DataRace { race, nodes: vec![Rc::clone(node)], at: *at }),
        }
    }
    races
}

#[cfg(test)]
mod tests;
