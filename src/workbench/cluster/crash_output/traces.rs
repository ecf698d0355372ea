//! Finds in the lines of a program what went wrong in it: crashes, exceptions and data races, in the words of its
//! runtime, with the first place in the user's own code.
//!
//! Go, Java, Rust and Node.js name the cause first, and a trace follows that may be long; Python names it last. Of each
//! trace only the lines with a cause or a place are kept, and whoever reads these finds the same trace.

use std::collections::VecDeque;

use super::frames::Frame;
use crate::quote::cut;
use gossip_gloomers_runtime::time::Time;

/// How many traces are kept of a program: seldom does a node have more than one kind of trouble.
const MAX_TRACES: usize = 16;
/// How many lines of each: a cause, what caused that, and their places; or the two accesses of a data race.
const MAX_LINES: usize = 6;
/// The maximum length of each line.
const MAX_CHARS: usize = 1_000;
/// How many lines before the first frame may name the cause.
const MAX_ABOVE: usize = 4;

/// How the lines of a trace follow each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    /// The cause, then frames, the innermost first.
    CauseFirst,
    /// The same, and the process ends with it, whatever its threads still write.
    Crash,
    /// Frames, the innermost last, then the cause.
    CauseLast,
    /// A data race: two accesses, each with its frames.
    Race,
}

/// How the first lines of traces begin.
const BEGINNINGS: [(&str, Form); 20] = [
    ("panic: ", Form::Crash),
    ("fatal error: ", Form::Crash),
    ("fatal runtime error: ", Form::Crash),
    ("Fatal Python error: ", Form::Crash),
    ("Unhandled exception. ", Form::Crash),
    ("Exception in thread \"main\" ", Form::Crash),
    ("thread 'main' ", Form::Crash),
    ("terminate called ", Form::Crash),
    ("Runtime terminating during boot", Form::Crash),
    ("Exception in thread \"", Form::CauseFirst),
    ("thread '", Form::CauseFirst),
    ("Error in process <", Form::CauseFirst),
    ("escript: exception ", Form::CauseFirst),
    ("** (", Form::CauseFirst),
    ("Error: ", Form::CauseFirst),
    ("error: ", Form::CauseFirst),
    ("Traceback (most recent call last):", Form::CauseLast),
    ("  File \"", Form::CauseLast),
    ("WARNING: DATA RACE", Form::Race),
    ("WARNING: ThreadSanitizer: data race ", Form::Race),
];

/// How lines begin that say what caused an exception.
const CAUSES: [&str; 3] = ["Caused by: ", "---> ", "what(): "];

/// What runtimes write after a trace.
const ENDINGS: [&str; 10] = [
    "}",
    "Node.js v",
    "note: ",
    "exit status ",
    "stack backtrace:",
    "Crash dump ",
    "Caused by:",
    "SUMMARY: ",
    "Usage: ",
    "For more information",
];

/// What Python writes between two exceptions of which the second counts.
const CHAINED: [&str; 2] = ["During handling of the above exception", "The above exception was the direct cause"];

/// The form of the trace that begins with this line, if one does.
fn begins(line: &str) -> Option<Form> {
    if line.starts_with("==") && line.contains("==ERROR: ") {
        return Some(Form::Crash);
    }
    // In Ruby, the first line has the first frame, too.
    if line.ends_with(')') && (line.contains(":in '") || line.contains(":in `")) && !is_indented(line) {
        return Some(Form::CauseFirst);
    }
    let (_, form) = BEGINNINGS.iter().find(|(start, _)| line.starts_with(start))?;
    let is_panic = line.contains(" panicked at ") || line.contains(" has overflowed its stack");
    (is_panic || !line.starts_with("thread '")).then_some(*form)
}

pub(super) fn is_indented(line: &str) -> bool {
    line.starts_with([' ', '\t'])
}

/// Whether a heading in the report of a data race is about a read or a write: `Read at 0x00c00007c180 by goroutine
/// 10:`, `Previous atomic write of size 4 at 0x55e8eee6c05c by thread T1:`
pub(super) fn access(heading: &str) -> Option<&'static str> {
    let heading = heading.trim().to_ascii_lowercase();
    let access = heading.strip_prefix("previous ").unwrap_or(&heading);
    let access = access.strip_prefix("atomic ").unwrap_or(access);
    let is_access = access.contains(" at 0x") && access.contains(" by ") && access.ends_with(':');
    ["read", "write"].into_iter().find(|kind| is_access && access.starts_with(kind))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// Frames that come are of what is kept.
    TakesFrames,
    /// What comes may belong to it, but does not matter.
    Known,
    /// Something else was written after it.
    Over,
    /// So was the process.
    Past,
}

/// One crash, exception or data race.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::cluster) struct Trace {
    /// When it was written.
    pub(in crate::cluster) at: Time,
    /// The lines with a cause or a place, as they were written.
    pub(in crate::cluster) lines: Vec<String>,
    form: Form,
    state: State,
}

impl Trace {
    fn new(at: Time, form: Form) -> Self {
        Self { at, lines: Vec::new(), form, state: State::TakesFrames }
    }

    /// Whether it is why the process ended, if that has: nothing else was written since, or it always is.
    pub(in crate::cluster) fn is_last(&self) -> bool {
        match self.state {
            State::TakesFrames | State::Known => self.lines.iter().any(|line| Frame::of(line).is_none()),
            State::Over => self.form == Form::Crash,
            State::Past => false,
        }
    }

    /// What it has in common with others of the same cause.
    fn kind(&self) -> Vec<String> {
        let kind = |line: &String| match Frame::of(line) {
            Some(frame) => frame.place.unwrap_or_default(),
            None if self.form == Form::Race => String::new(),
            None => line.replace(|letter: char| letter.is_ascii_digit(), ""),
        };
        self.lines.iter().map(kind).collect()
    }

    fn keep(&mut self, line: &str) {
        if self.lines.len() == MAX_LINES {
            // The first says what happened, the last ones why.
            self.lines.remove(1);
        }
        self.lines.push(cut(line.trim_end(), MAX_CHARS));
    }

    /// Keeps the innermost frame in the user's own code, or else the innermost.
    fn take_frame(&mut self, line: &str, frame: &Frame) {
        if self.state != State::TakesFrames || frame.place.is_none() {
            return;
        }
        let is_last = self.form == Form::CauseLast;
        if let Some(kept) = self.lines.last().and_then(|last| Frame::of(last)) {
            if !frame.is_own && (kept.is_own || !is_last) {
                return;
            }
            self.lines.pop();
        }
        self.keep(line);
        if frame.is_own && !is_last {
            self.state = State::Known;
        }
    }

    /// Reads the next line; `above` is the one before it.
    fn read(&mut self, line: &str, above: &str) {
        if let Some(mut frame) = Frame::of(line) {
            // Go has the function in a line of its own.
            frame.is_own |= above.trim_start().starts_with("main.");
            return self.take_frame(line, &frame);
        }
        let text = line.trim();
        let has_frame = self.lines.last().is_some_and(|last| Frame::of(last).is_some());
        let is_cause = || CAUSES.iter().any(|start| text.starts_with(start));
        let is_announced = self.lines.len() == 1 && self.lines[0].ends_with(':');
        let next = match self.form {
            _ if text.is_empty() => has_frame.then_some(State::Known),
            Form::Race if text.starts_with("=====") => Some(State::Over),
            Form::Race => access(text).map(|_| State::TakesFrames),
            Form::CauseLast if self.state == State::TakesFrames => (!is_indented(line)).then_some(State::Known),
            _ if is_cause() || is_announced => Some(State::TakesFrames),
            Form::Crash => None,
            _ if is_indented(line) || ENDINGS.iter().any(|ending| text.starts_with(ending)) => None,
            Form::CauseFirst | Form::CauseLast => Some(State::Over),
        };
        if let Some(next) = next {
            if next != State::Over && !text.is_empty() {
                self.keep(line);
            }
            self.state = next;
        }
    }
}

/// Reads the lines of a program, and keeps the traces in them: of those that say the same the last.
#[derive(Debug, Default)]
pub(in crate::cluster) struct Traces {
    found: Vec<Trace>,
    /// The last lines since the last trace, or the last line in it.
    above: VecDeque<String>,
}

impl Traces {
    /// The traces, each said once.
    pub(in crate::cluster) fn found(&self) -> Vec<Trace> {
        let mut found = self.found.clone();
        settle(&mut found);
        found
    }

    /// The last one.
    pub(in crate::cluster) fn last(&self) -> Option<&Trace> {
        self.found.last()
    }

    /// The lines that follow are of another process.
    pub(in crate::cluster) fn restart(&mut self) {
        self.above.clear();
        if let Some(last) = self.found.last_mut() {
            last.state = State::Past;
        }
    }

    /// Reads the next line.
    pub(in crate::cluster) fn read(&mut self, at: Time, line: &str) {
        let above = self.above.back().map_or("", String::as_str);
        let open = self.found.last_mut().filter(|last| !matches!(last.state, State::Over | State::Past));
        let is_within = open.as_ref().is_some_and(|open| open.form == Form::CauseLast && is_indented(line));
        let is_open = open.is_some();
        if CHAINED.iter().any(|text| line.starts_with(text)) {
            // The exception that was handled does not count.
            self.found.pop();
        } else if let Some(form) = begins(line).filter(|_| !is_within) {
            self.begin(Trace::new(at, form), line);
        } else if let Some(open) = open {
            open.read(line, above);
        } else if let Some(frame) = Frame::of(line).filter(|_| line.trim_start().starts_with("at ")) {
            let mut trace = Trace::new(at, Form::CauseFirst);
            trace.lines.extend(self.cause_above());
            trace.take_frame(line, &frame);
            self.found.push(trace);
            settle(&mut self.found);
        }
        if is_open {
            self.above.clear();
        } else if self.above.len() == MAX_ABOVE {
            self.above.pop_front();
        }
        if !line.trim().is_empty() {
            self.above.push_back(cut(line, MAX_CHARS));
        }
    }

    fn begin(&mut self, mut trace: Trace, line: &str) {
        settle(&mut self.found);
        // The first line of a Python trace says nothing, unless it is a frame.
        if trace.form != Form::CauseLast || is_indented(line) {
            trace.keep(line);
        }
        self.found.push(trace);
    }

    /// The line above the first frame that names its cause: an error, or else the last.
    fn cause_above(&self) -> Option<String> {
        let is_error = |line: &&String| {
            let name = line.split([':', ' ']).next().unwrap_or_default();
            name.contains("Error") || name.contains("Exception")
        };
        self.above.iter().rev().find(is_error).or_else(|| self.above.back()).cloned()
    }
}

/// Forgets the traces that say the same as the last one, and if they are too many the first that is no data race.
fn settle(found: &mut Vec<Trace>) {
    let Some((last, others)) = found.split_last() else { return };
    let kind = last.kind();
    let same = others.iter().position(|other| other.kind() == kind);
    let is_race = |trace: &Trace| trace.form == Form::Race;
    let excess = (found.len() > MAX_TRACES).then(|| found.iter().position(|trace| !is_race(trace)).unwrap_or(0));
    if let Some(place) = same.or(excess) {
        found.remove(place);
    }
}
