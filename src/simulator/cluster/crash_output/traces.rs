//! Finds crashes, exceptions and data races in a program's stderr, each with the innermost location in the user's code.
//!
//! Go, Java, Rust and Node.js print the cause first, followed by a possibly long stack trace. Python prints the cause
//! last. Only the lines with a cause or a source location are kept, and parsing those lines again yields the same
//! trace.

use std::collections::VecDeque;

use gossip_gloomers_checker::quote::truncate_chars;
use gossip_gloomers_runtime::time::Time;

use super::frames::StackFrame;
use super::tracebacks::{MAX_CHARS, Piece, Tracebacks};

/// The maximum number of traces kept per node. A node rarely has more than one kind of error.
const MAX_TRACES: usize = 16;
/// The maximum number of lines kept per trace: enough for chained causes with their locations, or for a data race.
const MAX_LINES: usize = 6;
/// How many lines before the first frame are searched for the cause.
const MAX_ABOVE: usize = 4;

/// The layout of a trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TraceLayout {
    /// The cause, followed by the frames, innermost first.
    CauseFirst,
    /// Like `CauseFirst`, but the error is fatal, even if other threads print more lines afterwards.
    Crash,
    /// The frames, innermost last, followed by the cause.
    CauseLast,
    /// A data race: two accesses, each with its frames.
    Race,
}

/// The prefixes of lines that start a trace.
const START_PREFIXES: [(&str, TraceLayout); 20] = [
    ("panic: ", TraceLayout::Crash),
    ("fatal error: ", TraceLayout::Crash),
    ("fatal runtime error: ", TraceLayout::Crash),
    ("Fatal Python error: ", TraceLayout::Crash),
    ("Unhandled exception. ", TraceLayout::Crash),
    ("Exception in thread \"main\" ", TraceLayout::Crash),
    ("thread 'main' ", TraceLayout::Crash),
    ("terminate called ", TraceLayout::Crash),
    ("Runtime terminating during boot", TraceLayout::Crash),
    ("Exception in thread \"", TraceLayout::CauseFirst),
    ("thread '", TraceLayout::CauseFirst),
    ("Error in process <", TraceLayout::CauseFirst),
    ("escript: exception ", TraceLayout::CauseFirst),
    ("** (", TraceLayout::CauseFirst),
    ("Error: ", TraceLayout::CauseFirst),
    ("error: ", TraceLayout::CauseFirst),
    ("Traceback (most recent call last):", TraceLayout::CauseLast),
    ("  File \"", TraceLayout::CauseLast),
    ("WARNING: DATA RACE", TraceLayout::Race),
    ("WARNING: ThreadSanitizer: data race ", TraceLayout::Race),
];

/// The prefixes of lines that give the underlying cause of an exception.
const CAUSE_PREFIXES: [&str; 3] = ["Caused by: ", "---> ", "what(): "];

/// The line after which Rust's `anyhow` and `eyre` list the underlying causes of an error, indented.
const CAUSES_HEADING: &str = "Caused by:";

/// The prefixes of lines that runtimes print after a trace.
const TRAILER_PREFIXES: [&str; 11] = [
    "}",
    "Node.js v",
    "note: ",
    "exit status ",
    "stack backtrace:",
    "Stack backtrace:",
    "Location:",
    "Crash dump ",
    "SUMMARY: ",
    "Usage: ",
    "For more information",
];

/// The lines that Python prints between chained exceptions. Only the second exception is kept.
const CHAINED: [&str; 2] = ["During handling of the above exception", "The above exception was the direct cause"];

/// Returns the layout of the trace that this line starts, if it starts one.
fn starting_layout(line: &str) -> Option<TraceLayout> {
    if line.starts_with("==") && line.contains("==ERROR: ") {
        return Some(TraceLayout::Crash);
    }
    // Ruby prints the first frame on the same line as the cause.
    if line.ends_with(')') && (line.contains(":in '") || line.contains(":in `")) && !is_indented(line) {
        return Some(TraceLayout::CauseFirst);
    }
    let (_, layout) = START_PREFIXES.iter().find(|(start, _)| line.starts_with(start))?;
    let is_panic = line.contains(" panicked at ") || line.contains(" has overflowed its stack");
    (is_panic || !line.starts_with("thread '")).then_some(*layout)
}

/// Returns whether a line such as `main.mustParse(0x1)` names a helper that panics for its caller. Go has no `assert`,
/// so programs write their own.
pub(super) fn is_go_assertion(line: &str) -> bool {
    let names = line.rsplit('/').next().unwrap_or(line).to_ascii_lowercase();
    [".assert", ".must", ".check(", ".checkerr", ".panic"].iter().any(|name| names.contains(name))
}

pub(super) fn is_indented(line: &str) -> bool {
    line.starts_with([' ', '\t'])
}

/// Returns "read" or "write" for a heading in a data race report, such as `Read at 0x00c00007c180 by goroutine 10:` or
/// `Previous atomic write of size 4 at 0x55e8eee6c05c by thread T1:`.
pub(super) fn access(heading: &str) -> Option<&'static str> {
    let heading = heading.trim().to_ascii_lowercase();
    let access = heading.strip_prefix("previous ").unwrap_or(&heading);
    let access = access.strip_prefix("atomic ").unwrap_or(access);
    let is_access = access.contains(" at 0x") && access.contains(" by ") && access.ends_with(':');
    ["read", "write"].into_iter().find(|kind| is_access && access.starts_with(kind))
}

/// How far a trace has been parsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ParseState {
    /// The following frames are candidates for the source location.
    SeekingLocation,
    /// The following indented lines are causes, because they are under [`CAUSES_HEADING`].
    ListingCauses,
    /// The location has been found. More lines may belong to the trace, but further frames are skipped.
    Located,
    /// Unrelated output has followed the trace.
    Ended,
    /// The node has restarted since the trace was printed.
    Restarted,
}

/// One crash, exception or data race.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::cluster) struct Trace {
    /// When the trace was printed.
    pub(in crate::cluster) at: Time,
    /// The lines that contain a cause or a source location, verbatim.
    pub(in crate::cluster) lines: Vec<String>,
    /// The line that Go prints above the last kept frame, which names its function.
    function: Option<String>,
    /// The function and the location of the next frame, if `function` is an [assertion helper](is_go_assertion).
    caller: Option<[String; 2]>,
    /// The innermost frame in an installed package that the user's code has called, and the line above it.
    package: Option<[String; 2]>,
    layout: TraceLayout,
    state: ParseState,
}

impl Trace {
    fn new(at: Time, layout: TraceLayout) -> Self {
        Self {
            at,
            lines: Vec::new(),
            function: None,
            caller: None,
            package: None,
            layout,
            state: ParseState::SeekingLocation,
        }
    }

    /// Returns the kept lines, and with them the function of a Go frame and the caller of an assertion helper.
    pub(in crate::cluster) fn lines_with_function(&self) -> Vec<String> {
        let mut lines = self.lines.clone();
        if let (Some(function), Some(frame)) = (&self.function, lines.iter().rposition(|it| it.contains(".go:"))) {
            lines.insert(frame, function.clone());
            lines.extend(self.caller.iter().flatten().cloned());
        }
        self.insert_package_frame(&mut lines, self.function.is_some());
        lines
    }

    /// Returns the line above the frame and the frame at which an installed package failed, if the user's code called
    /// that package.
    pub(super) fn package_frame(&self) -> Option<&[String; 2]> {
        let package @ [_, frame] = self.package.as_ref()?;
        let kept = self.lines.iter().rev().find_map(|line| StackFrame::of(line))?;
        // The first line of a Rust panic has its place, and a race has two places.
        let has_own_place = self.layout == TraceLayout::Race || frame.contains(".rs:");
        if kept.is_user_code && !has_own_place { Some(package) } else { None }
    }

    /// Adds the [package's frame](Self::package_frame) to a copy of the kept lines, in the order of the original trace.
    /// If the copy `has_functions`, each frame follows the line that names its function.
    pub(super) fn insert_package_frame(&self, lines: &mut Vec<String>, has_functions: bool) {
        let Some([function, frame]) = self.package_frame().cloned() else { return };
        let own = self.lines.iter().rposition(|line| StackFrame::of(line).is_some()).expect("the user's frame is kept");
        let position = if self.layout == TraceLayout::CauseLast { own + 1 } else { own };
        lines.insert(position, frame);
        if has_functions {
            lines.insert(position, function);
        }
    }

    /// Returns whether this trace would explain an exit of the process: it is the latest output, or it is always fatal.
    pub(in crate::cluster) fn is_last(&self) -> bool {
        match self.state {
            ParseState::SeekingLocation | ParseState::ListingCauses | ParseState::Located => {
                self.lines.iter().any(|line| StackFrame::of(line).is_none())
            }
            ParseState::Ended => self.layout == TraceLayout::Crash,
            ParseState::Restarted => false,
        }
    }

    /// Returns a key that is equal for traces with the same cause.
    fn kind(&self) -> Vec<String> {
        let kind = |line: &String| match StackFrame::of(line) {
            Some(frame) => frame.location.unwrap_or_default(),
            None if self.layout == TraceLayout::Race => String::new(),
            None => line.replace(|letter: char| letter.is_ascii_digit(), ""),
        };
        self.lines.iter().map(kind).collect()
    }

    fn keep(&mut self, line: &str) {
        if self.lines.len() == MAX_LINES {
            // Keep the first line, which names the error, and the last lines, which give the root cause.
            self.lines.remove(if self.lines[1].trim() == CAUSES_HEADING { 2 } else { 1 });
        }
        self.lines.push(truncate_chars(line.trim_end(), MAX_CHARS));
    }

    /// Keeps the innermost frame in the user's own code, or the innermost frame if all are in libraries.
    fn take_frame(&mut self, line: &str, frame: &StackFrame, above: &str) {
        if self.state != ParseState::SeekingLocation || frame.location.is_none() {
            return;
        }
        let is_last = self.layout == TraceLayout::CauseLast;
        let is_in_package = !frame.is_user_code && frame.location.as_deref().is_some_and(StackFrame::is_in_package);
        if is_in_package && (is_last || self.package.is_none()) {
            self.package = Some([above.to_owned(), truncate_chars(line.trim_end(), MAX_CHARS)]);
        } else if frame.is_user_code && is_last {
            self.package = None;
        }
        if let Some(kept) = self.lines.last().and_then(|last| StackFrame::of(last)) {
            if !frame.is_user_code && (kept.is_user_code || !is_last) {
                return;
            }
            self.lines.pop();
        }
        self.keep(line);
        if frame.is_user_code && !is_last {
            self.state = ParseState::Located;
        }
    }

    /// Parses the next line. `above` is the line that precedes it.
    fn read(&mut self, line: &str, above: &str) {
        if self.state == ParseState::ListingCauses {
            if is_indented(line) && !line.trim().is_empty() && StackFrame::of(line).is_none() {
                return self.keep(line);
            }
            self.state = ParseState::SeekingLocation;
        }
        if let Some(mut frame) = StackFrame::of(line) {
            // Go prints the function name on the preceding line.
            frame.is_user_code |= above.trim_start().starts_with("main.");
            let was_seeking = self.state == ParseState::SeekingLocation;
            self.take_frame(line, &frame, above);
            if was_seeking && line.contains(".go:") && self.lines.last().is_some_and(|kept| kept == line.trim_end()) {
                self.function = Some(above.to_owned());
            } else if self.function.as_deref().is_some_and(is_go_assertion) {
                self.caller.get_or_insert_with(|| [above.to_owned(), truncate_chars(line, MAX_CHARS)]);
            }
            return;
        }
        let text = line.trim();
        let has_frame = self.lines.last().is_some_and(|last| StackFrame::of(last).is_some());
        let is_cause = || CAUSE_PREFIXES.iter().any(|start| text.starts_with(start));
        let is_announced = self.lines.len() == 1 && self.lines[0].ends_with(':');
        let next = match self.layout {
            _ if text.is_empty() => has_frame.then_some(ParseState::Located),
            TraceLayout::Race if text.starts_with("=====") => Some(ParseState::Ended),
            TraceLayout::Race => access(text).map(|_| ParseState::SeekingLocation),
            TraceLayout::CauseLast if self.state == ParseState::SeekingLocation => {
                (!is_indented(line)).then_some(ParseState::Located)
            }
            _ if text == CAUSES_HEADING => Some(ParseState::ListingCauses),
            _ if is_cause() || is_announced => Some(ParseState::SeekingLocation),
            TraceLayout::Crash => None,
            _ if is_indented(line) || TRAILER_PREFIXES.iter().any(|ending| text.starts_with(ending)) => None,
            TraceLayout::CauseFirst | TraceLayout::CauseLast => Some(ParseState::Ended),
        };
        if let Some(next) = next {
            if next != ParseState::Ended && !text.is_empty() {
                self.keep(line);
            }
            self.state = next;
        }
    }
}

/// Collects the traces in a program's stderr. If a trace repeats, only the last occurrence is kept.
#[derive(Debug, Default)]
pub(in crate::cluster) struct TraceParser {
    found: Vec<Trace>,
    /// The most recent lines outside a trace, or the previous line while inside one.
    above: VecDeque<String>,
}

impl TraceParser {
    /// Returns the last trace in a program's stderr.
    pub(super) fn last_in(lines: &[String]) -> Option<Trace> {
        let mut parser = Self::default();
        for line in lines {
            parser.read(Time::ZERO, line);
        }
        parser.found.pop()
    }

    /// Returns the first complete trace among these lines that `is_wanted`. A trace is complete once other output
    /// follows it, because until then it may be the start of a chain.
    pub(in crate::cluster) fn first_in<'a>(
        lines: impl Iterator<Item = (Time, &'a str)>,
        is_wanted: fn(&[String]) -> bool,
    ) -> Option<Trace> {
        let mut parser = Self::default();
        let mut tracebacks = Tracebacks::default();
        for (at, line) in lines {
            tracebacks.read(at, None, line, &mut |piece| parser.read_piece(at, &piece));
            if parser.found.len() > 1 || parser.last().is_some_and(|last| last.state == ParseState::Ended) {
                let complete = parser.found.remove(0);
                if is_wanted(&complete.lines) {
                    return Some(complete);
                }
            }
        }
        None
    }

    /// Returns the distinct traces.
    pub(in crate::cluster) fn found(&self) -> Vec<Trace> {
        let mut found = self.found.clone();
        prune(&mut found);
        found
    }

    /// Returns the most recent trace.
    pub(in crate::cluster) fn last(&self) -> Option<&Trace> {
        self.found.last()
    }

    /// Notes that the node has restarted, so that the following lines come from a new process.
    pub(in crate::cluster) fn restart(&mut self) {
        self.above.clear();
        if let Some(last) = self.found.last_mut() {
            last.state = ParseState::Restarted;
        }
    }

    /// Parses the next line or traceback.
    pub(in crate::cluster) fn read_piece(&mut self, at: Time, piece: &Piece<'_>) {
        match piece {
            Piece::Line(line) => self.read(at, line),
            // A crash is named after the member of a group, which the last lines of stderr show.
            Piece::Traceback(traceback) if traceback.is_group => {}
            Piece::Traceback(traceback) => {
                for line in &traceback.lines {
                    self.read(traceback.began, line);
                }
            }
        }
    }

    /// Parses the next line.
    pub(in crate::cluster) fn read(&mut self, at: Time, line: &str) {
        let above = self.above.back().map_or("", String::as_str);
        let open =
            self.found.last_mut().filter(|last| !matches!(last.state, ParseState::Ended | ParseState::Restarted));
        let is_within = open.as_ref().is_some_and(|open| open.layout == TraceLayout::CauseLast && is_indented(line));
        let is_open = open.is_some();
        if CHAINED.iter().any(|text| line.starts_with(text)) {
            // Discard the first exception of the chain, which the program caught.
            self.found.pop();
        } else if let Some(layout) = starting_layout(line).filter(|_| !is_within) {
            self.begin(Trace::new(at, layout), line);
        } else if let Some(open) = open {
            open.read(line, above);
        } else if let Some(frame) = StackFrame::of(line).filter(|_| self.is_first_frame(line)) {
            let mut trace = Trace::new(at, TraceLayout::CauseFirst);
            trace.lines.extend(self.cause_above());
            trace.take_frame(line, &frame, "");
            self.found.push(trace);
            prune(&mut self.found);
        }
        if is_open {
            self.above.clear();
        } else if self.above.len() == MAX_ABOVE {
            self.above.pop_front();
        }
        if !line.trim().is_empty() {
            self.above.push_back(truncate_chars(line, MAX_CHARS));
        }
    }

    fn begin(&mut self, mut trace: Trace, line: &str) {
        prune(&mut self.found);
        // Skip Python's "Traceback" header, which carries no information. If the trace starts with a frame, keep the
        // frame.
        if trace.layout != TraceLayout::CauseLast || is_indented(line) {
            trace.keep(line);
        }
        self.found.push(trace);
    }

    /// Returns whether a frame outside a trace starts one. Rust prints a backtrace piece by piece, so the log line of
    /// another thread can split it, and the rest is no new error.
    fn is_first_frame(&self, line: &str) -> bool {
        line.trim_start().starts_with("at ") && (!line.contains(".rs:") || self.error_above().is_some())
    }

    /// Returns the last line before the first frame that names an error.
    fn error_above(&self) -> Option<&String> {
        self.above.iter().rev().find(|line| {
            let name = line.split([':', ' ']).next().unwrap_or_default();
            name.contains("Error") || name.contains("Exception")
        })
    }

    /// Returns the line that gives the cause: the last line that names an error, or else the last line.
    fn cause_above(&self) -> Option<String> {
        self.error_above().or_else(|| self.above.back()).cloned()
    }
}

/// Removes an earlier duplicate of the latest trace. If there is none and there are too many traces, removes the oldest
/// one that is not a data race.
fn prune(found: &mut Vec<Trace>) {
    let Some((last, others)) = found.split_last() else { return };
    let kind = last.kind();
    let same = others.iter().position(|other| other.kind() == kind);
    let is_race = |trace: &Trace| trace.layout == TraceLayout::Race;
    let excess = (found.len() > MAX_TRACES).then(|| found.iter().position(|trace| !is_race(trace)).unwrap_or(0));
    if let Some(index) = same.or(excess) {
        found.remove(index);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rest_of_a_backtrace_that_another_thread_split_is_no_new_error() {
        let mut parser = TraceParser::default();
        let lines = ["thread 'a' panicked at src/a.rs:4:3:", "boom", "a log", "::poll", "   at /lib/task.rs:42:21"];
        for line in lines {
            parser.read(Time::ZERO, line);
        }
        assert_eq!(parser.found().len(), 1, "{:?}", parser.found());
    }
}
