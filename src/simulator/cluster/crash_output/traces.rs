//! Finds crashes, exceptions and data races in a program's stderr, each with the innermost location in the user's code.
//!
//! Go, Java, Rust and Node.js print the cause first, followed by a possibly long stack trace. Python prints the cause
//! last. Only the lines with a cause or a source location are kept, and parsing those lines again yields the same
//! trace.

use std::collections::VecDeque;

use gossip_gloomers_checker::quote::truncate_chars;
use gossip_gloomers_runtime::time::Time;

use super::frames::{StackFrame, is_frame};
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
    // A sanitizer starts its report with `==PID==ERROR: `.
    if line.starts_with("==") && line.contains("==ERROR: ") {
        return Some(TraceLayout::Crash);
    }
    // Ruby prints the first frame on the same line as the cause.
    if line.ends_with(')') && has_ruby_frame(line) && !is_indented(line) {
        return Some(TraceLayout::CauseFirst);
    }
    // An ordinary log line may start like a panic of Rust.
    if line.starts_with("thread '") && !line.contains(" panicked at ") && !line.contains(" has overflowed its stack") {
        return None;
    }

    let (_, layout) = START_PREFIXES.iter().find(|(prefix, _)| line.starts_with(prefix))?;
    Some(*layout)
}

fn has_ruby_frame(line: &str) -> bool {
    line.contains(":in '") || line.contains(":in `")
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
    if !is_access {
        return None;
    }
    ["read", "write"].into_iter().find(|kind| access.starts_with(kind))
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

/// The line of a frame and the line above it, on which Go names the function.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FrameLines {
    pub(super) above: String,
    pub(super) frame: String,
}

impl FrameLines {
    fn new(above: &str, frame: &str) -> Self {
        Self { above: above.to_owned(), frame: truncate_chars(frame, MAX_CHARS) }
    }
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
    caller: Option<FrameLines>,
    /// The innermost frame in an installed package that the user's code has called.
    package: Option<FrameLines>,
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

    /// Returns the kept lines, and with them the function of a Go frame, the caller of an assertion helper and the
    /// [package's frame](Self::package_frame).
    pub(in crate::cluster) fn lines_with_function(&self) -> Vec<String> {
        let mut lines = self.lines.clone();
        if let Some(function) = &self.function
            && let Some(frame_index) = lines.iter().rposition(|line| line.contains(".go:"))
        {
            lines.insert(frame_index, function.clone());
            if let Some(caller) = &self.caller {
                lines.extend([caller.above.clone(), caller.frame.clone()]);
            }
        }

        if let Some(package) = self.package_frame() {
            let index = self.package_frame_index();
            lines.insert(index, package.frame.clone());
            // In a trace of Go, each frame follows the line that names its function.
            if self.function.is_some() {
                lines.insert(index, package.above.clone());
            }
        }
        lines
    }

    /// Returns the frame at which an installed package failed, if the user's code called that package.
    pub(super) fn package_frame(&self) -> Option<&FrameLines> {
        let package = self.package.as_ref()?;
        let kept = self.lines.iter().rev().find_map(|line| StackFrame::of(line))?;
        // The first line of a Rust panic has its place, and a race has two places.
        let has_own_place = self.layout == TraceLayout::Race || package.frame.contains(".rs:");
        if kept.is_user_code && !has_own_place { Some(package) } else { None }
    }

    /// Returns where the [package's frame](Self::package_frame), which must exist, belongs among the kept lines.
    pub(super) fn package_frame_index(&self) -> usize {
        let user_frame = self.lines.iter().rposition(|line| is_frame(line)).expect("the user's frame is kept");
        if self.layout == TraceLayout::CauseLast { user_frame + 1 } else { user_frame }
    }

    /// Returns whether the next line may belong to this trace.
    const fn is_open(&self) -> bool {
        !matches!(self.state, ParseState::Ended | ParseState::Restarted)
    }

    /// Returns whether this trace would explain an exit of the process: it is the latest output, or it is always fatal.
    pub(in crate::cluster) fn explains_exit(&self) -> bool {
        match self.state {
            ParseState::SeekingLocation | ParseState::ListingCauses | ParseState::Located => {
                self.lines.iter().any(|line| !is_frame(line))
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

    /// Appends a line, and drops an earlier one if the trace is full.
    fn keep(&mut self, line: &str) {
        if self.lines.len() == MAX_LINES {
            // Keep the first line, which names the error, and the last lines, which give the root cause.
            // A heading stays too, because the causes below it could not be parsed again without it.
            let leading_lines = if self.lines[1].trim() == CAUSES_HEADING { 2 } else { 1 };
            self.lines.remove(leading_lines);
        }
        self.lines.push(truncate_chars(line.trim_end(), MAX_CHARS));
    }

    /// Keeps the innermost frame in the user's own code, or the innermost frame if all are in libraries.
    fn take_frame(&mut self, line: &str, frame: &StackFrame, above: &str) {
        if self.state != ParseState::SeekingLocation {
            return;
        }
        let Some(location) = &frame.location else { return };
        let runs_inward = self.layout == TraceLayout::CauseLast;

        // Track the innermost package's frame. It does not count if the package has called the user's code.
        let is_in_package = !frame.is_user_code && StackFrame::is_in_package(location);
        if is_in_package && (runs_inward || self.package.is_none()) {
            self.package = Some(FrameLines::new(above, line.trim_end()));
        } else if frame.is_user_code && runs_inward {
            self.package = None;
        }

        if let Some(kept) = self.lines.last().and_then(|last| StackFrame::of(last)) {
            let replaces_kept = frame.is_user_code || (runs_inward && !kept.is_user_code);
            if !replaces_kept {
                return;
            }
            self.lines.pop();
        }
        self.keep(line);

        // If the frames run outward, the first one in the user's code is the innermost.
        if frame.is_user_code && !runs_inward {
            self.state = ParseState::Located;
        }
    }

    /// Parses the next line. `above` is the line that precedes it.
    fn read(&mut self, line: &str, above: &str) {
        let is_blank = line.trim().is_empty();
        if self.state == ParseState::ListingCauses {
            if is_indented(line) && !is_blank && !is_frame(line) {
                self.keep(line);
                return;
            }
            self.state = ParseState::SeekingLocation;
        }

        if let Some(frame) = StackFrame::of(line) {
            self.read_frame(line, frame, above);
        } else if is_blank {
            // A blank line ends a list of frames.
            if self.lines.last().is_some_and(|last| is_frame(last)) {
                self.state = ParseState::Located;
            }
        } else if let Some(next_state) = self.state_after_message(line) {
            if next_state != ParseState::Ended {
                self.keep(line);
            }
            self.state = next_state;
        }
    }

    /// Handles a frame. In a trace of Go, also notes its function, which is on the line `above`.
    fn read_frame(&mut self, line: &str, mut frame: StackFrame, above: &str) {
        // Go's package `main` is the user's, whatever its path.
        frame.is_user_code |= above.trim_start().starts_with("main.");
        let was_seeking = self.state == ParseState::SeekingLocation;
        self.take_frame(line, &frame, above);

        let was_kept = was_seeking && self.lines.last().is_some_and(|kept| kept == line.trim_end());
        if was_kept && line.contains(".go:") {
            self.function = Some(above.to_owned());
        } else if self.caller.is_none() && self.function.as_deref().is_some_and(is_go_assertion) {
            self.caller = Some(FrameLines::new(above, line));
        }
    }

    /// Returns the state after a line that is neither blank nor a frame, or `None` if the line is to be skipped.
    fn state_after_message(&self, line: &str) -> Option<ParseState> {
        let text = line.trim();
        if self.layout == TraceLayout::Race {
            // Each access has its own frames, and a row of equals signs closes the report.
            if text.starts_with("=====") {
                return Some(ParseState::Ended);
            }
            return if access(text).is_some() { Some(ParseState::SeekingLocation) } else { None };
        }
        if self.layout == TraceLayout::CauseLast && self.state == ParseState::SeekingLocation {
            // Python indents the source that it quotes, but not the error.
            return if is_indented(line) { None } else { Some(ParseState::Located) };
        }

        if text == CAUSES_HEADING {
            return Some(ParseState::ListingCauses);
        }
        let continues_first_line = matches!(&self.lines[..], [first] if first.ends_with(':'));
        if continues_first_line || CAUSE_PREFIXES.iter().any(|prefix| text.starts_with(prefix)) {
            return Some(ParseState::SeekingLocation);
        }

        // Unrelated output ends a trace, unless the error is fatal.
        let is_related = is_indented(line) || TRAILER_PREFIXES.iter().any(|prefix| text.starts_with(prefix));
        if is_related || self.layout == TraceLayout::Crash { None } else { Some(ParseState::Ended) }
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
            let is_first_complete =
                parser.found.len() > 1 || parser.last().is_some_and(|last| last.state == ParseState::Ended);
            if is_first_complete {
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

    /// Parses the next line, which may start a trace or continue the latest one.
    pub(in crate::cluster) fn read(&mut self, at: Time, line: &str) {
        let open_trace = self.found.last_mut().filter(|trace| trace.is_open());
        let was_in_trace = open_trace.is_some();
        // A Python frame can start a trace, but not in the middle of a traceback.
        let continues_traceback =
            open_trace.as_ref().is_some_and(|trace| trace.layout == TraceLayout::CauseLast) && is_indented(line);

        if CHAINED.iter().any(|text| line.starts_with(text)) {
            // Discard the first exception of the chain, which the program caught.
            self.found.pop();
        } else if !continues_traceback && let Some(layout) = starting_layout(line) {
            self.begin(Trace::new(at, layout), line);
        } else if let Some(trace) = open_trace {
            trace.read(line, self.above.back().map_or("", String::as_str));
        } else if let Some(frame) = StackFrame::of(line)
            && self.is_first_frame(line)
        {
            self.begin_at_frame(at, line, &frame);
        }

        // Inside a trace only the previous line matters. Outside, any recent line may turn out to be a cause.
        if was_in_trace {
            self.above.clear();
        } else if self.above.len() == MAX_ABOVE {
            self.above.pop_front();
        }
        if !line.trim().is_empty() {
            self.above.push_back(truncate_chars(line, MAX_CHARS));
        }
    }

    /// Starts a trace that is recognized only by its first frame. Its cause is among the lines above.
    fn begin_at_frame(&mut self, at: Time, line: &str, frame: &StackFrame) {
        let mut trace = Trace::new(at, TraceLayout::CauseFirst);
        trace.lines.extend(self.cause_above());
        trace.take_frame(line, frame, "");
        self.found.push(trace);
        prune(&mut self.found);
    }

    /// Starts a trace with its first line. The previous trace is now complete, so its duplicate is removed.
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
    if let Some(duplicate) = others.iter().position(|other| other.kind() == kind) {
        found.remove(duplicate);
    } else if found.len() > MAX_TRACES {
        // If all traces are races, the oldest race has to go.
        let oldest = found.iter().position(|trace| trace.layout != TraceLayout::Race).unwrap_or(0);
        found.remove(oldest);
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
