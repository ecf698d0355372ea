//! Recognizes a Rust panic, a failed assertion that ends a thread, and an exception that ends the main thread.
//!
//! A trace counts only if it shows that nothing caught the exception. Java says so in the first line. A Python
//! traceback starts at the frame that caught the exception, or else at the top of the thread.

use gossip_gloomers_checker::quote::truncate_chars;
use gossip_gloomers_runtime::time::{Duration, Time};

use super::frames::StackFrame;
use super::traces::{MAX_CHARS, is_indented};
use super::{file_and_line, python_source};

/// The maximum number of lines kept of a trace. The outermost frames are dropped.
const MAX_LINES: usize = 128;
/// A trace is over after this many other lines, which come from other threads or from a message of several lines.
const MAX_OTHER_LINES: usize = 16;
/// Python prints a traceback line by line. One that is unfinished after this time no longer mixes with the next.
const MAX_PRINT_TIME: Duration = Duration::from_secs(1);

const PYTHON_HEADING: &str = "Traceback (most recent call last):";
const ASSERTION_ERROR: &str = "AssertionError";

/// The way in which a thread died.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Death {
    Panic,
    Assertion,
    MainException,
}

/// A thread whose end is a crash under the strict rules.
#[derive(Debug, Clone)]
pub(crate) struct DeadThread {
    /// When the error was printed.
    pub(crate) at: Time,
    /// The stack trace, without the log lines of other threads.
    pub(crate) trace: Vec<String>,
    death: Death,
}

impl DeadThread {
    /// Returns the text that reports show in place of an exit status.
    pub(crate) fn status(&self) -> String {
        let event = match self.death {
            Death::Panic => "a thread panicked",
            Death::Assertion => "a failed assertion ended a thread",
            Death::MainException => "an exception ended the main thread",
        };
        format!("{event}, but the process lived on; Maelstrom does not check this")
    }
}

/// Finds the first dead thread in the stderr of one process.
#[derive(Debug, Default)]
pub(in crate::cluster) struct DeadThreadParser {
    pub(in crate::cluster) found: Option<DeadThread>,
    /// Whether more lines of the found trace may follow. Rust and Java print the frames after the error.
    awaits_frames: bool,
    /// The Python traceback whose error has not been printed yet.
    traceback: Option<Traceback>,
    /// The number of lines since the start of the current trace that do not belong to it.
    other_lines: usize,
}

impl DeadThreadParser {
    /// Parses the next line.
    pub(in crate::cluster) fn read(&mut self, at: Time, line: &str) {
        if self.found.is_some() {
            self.read_frame(line);
        } else if let Some((death, heading)) = rust_heading(line).or_else(|| java_heading(line)) {
            self.found = Some(DeadThread { at, trace: vec![truncate_chars(&heading, MAX_CHARS)], death });
            self.awaits_frames = true;
            self.other_lines = 0;
        } else if is_python_heading(line) {
            self.traceback.take_if(|open| at.since(open.began) > MAX_PRINT_TIME);
            let traceback = self.traceback.get_or_insert_with(|| Traceback { began: at, ..Traceback::default() });
            traceback.headings += 1;
            self.other_lines = 0;
        } else {
            self.read_traceback(at, line);
        }
    }

    /// Adds a line to the found trace of Rust or Java, if it belongs there.
    fn read_frame(&mut self, line: &str) {
        let Some(DeadThread { trace, death, .. }) = self.found.as_mut().filter(|_| self.awaits_frames) else { return };
        let is_panic_message = *death == Death::Panic && trace.len() == 1 && trace[0].ends_with(':');
        let mut is_over = false;
        if is_panic_message || StackFrame::of(line).is_some() || line.starts_with("Caused by: ") {
            trace.push(truncate_chars(line, MAX_CHARS));
        } else if !is_indented(line) {
            self.other_lines += 1;
            let has_frames = trace.last().is_some_and(|last| StackFrame::of(last).is_some());
            is_over = has_frames || rust_heading(line).is_some();
        }
        self.awaits_frames = !is_over && trace.len() < MAX_LINES && self.other_lines < MAX_OTHER_LINES;
    }

    /// Adds a line to the open Python traceback, if it belongs there.
    fn read_traceback(&mut self, at: Time, line: &str) {
        let Some(mut traceback) = self.traceback.take() else { return };
        // Each line of an exception group starts with a bar.
        let line = line.strip_prefix("  | ").unwrap_or(line);
        if let Some(error) = traceback.error_in(line) {
            traceback.errors += 1;
            if let Some(death) = traceback.death(error) {
                traceback.push(line);
                self.found = Some(DeadThread { at, trace: traceback.lines, death });
                return;
            }
        } else if is_indented(line) {
            traceback.push(line);
        } else {
            self.other_lines += 1;
        }

        if traceback.errors < traceback.headings && self.other_lines < MAX_OTHER_LINES {
            self.traceback = Some(traceback);
        }
    }
}

/// Returns whether a line starts a traceback. The members of an exception group have headings too, after a bar.
fn is_python_heading(line: &str) -> bool {
    line.ends_with(PYTHON_HEADING) && !line.trim_start().starts_with('|')
}

/// Recognizes the first line of a panic, and returns it in the standard form. A program's own hook may print only
/// `panicked at src/main.rs:3:5:`, after the prefix of a log line.
fn rust_heading(line: &str) -> Option<(Death, String)> {
    const PANICKED: &str = "panicked at ";

    if line.starts_with("thread '") && line.contains(PANICKED) {
        return Some((Death::Panic, line.to_owned()));
    }
    let (prefix, location) = line.strip_suffix(':')?.split_once(PANICKED)?;
    if !location.contains(".rs:") || file_and_line(location).is_none() {
        return None;
    }
    let thread = prefix.rfind("thread '").map_or("thread '?' ", |start| &prefix[start..]);
    Some((Death::Panic, format!("{thread}{PANICKED}{location}:")))
}

/// Recognizes a line such as `Exception in thread "main" java.lang.IllegalStateException: no leader`.
fn java_heading(line: &str) -> Option<(Death, String)> {
    let mut rest = line;
    let mut is_main = false;
    // Java prints the thread before it locks stderr for the trace, so threads that die together can share a line.
    while let Some(named) = rest.strip_prefix("Exception in thread \"") {
        let (thread, after) = named.split_once("\" ")?;
        is_main |= thread == "main";
        rest = after;
    }
    if rest.len() == line.len() {
        return None;
    }

    match class_name(rest)? {
        _ if is_main => Some((Death::MainException, line.to_owned())),
        ASSERTION_ERROR => Some((Death::Assertion, line.to_owned())),
        _ => None,
    }
}

/// Returns `Full` for a text such as `queue.Full` or `queue.Full: no room`.
fn class_name(text: &str) -> Option<&str> {
    let path = text.split(':').next()?;
    let is_path = path.chars().all(|letter| letter.is_alphanumeric() || "._$<>".contains(letter));
    path.rsplit('.').next().filter(|name| is_path && name.contains(char::is_lowercase))
}

/// A Python traceback without its heading, or the mixed lines of several that threads print at once.
#[derive(Debug, Default)]
struct Traceback {
    began: Time,
    /// The numbers of tracebacks that have begun, that start at the top of a thread, and that have ended.
    headings: usize,
    thread_tops: usize,
    errors: usize,
    lines: Vec<String>,
    outermost_frame: Option<String>,
    /// Whether the last frame quotes a `raise` statement, whose exception can have any name.
    ends_with_raise: bool,
}

impl Traceback {
    fn push(&mut self, line: &str) {
        let line = truncate_chars(line, MAX_CHARS);
        if StackFrame::of(&line).is_some() {
            self.outermost_frame.get_or_insert_with(|| line.clone());
            self.thread_tops += usize::from(line.ends_with(", in _bootstrap_inner"));
            self.ends_with_raise = false;
        } else {
            self.ends_with_raise |= line.contains(" raise ");
        }

        if self.lines.len() == MAX_LINES {
            self.lines.remove(0);
        }
        self.lines.push(line);
    }

    /// Returns the exception's class if this line ends the traceback. A log line such as `Received: 3` does not.
    fn error_in<'a>(&self, line: &'a str) -> Option<&'a str> {
        const ENDINGS: [&str; 6] = ["Error", "error", "Exception", "ExceptionGroup", "Iteration", "Empty"];

        let class = class_name(line)?;
        let has_usual_name = ENDINGS.iter().any(|ending| class.ends_with(ending));
        if has_usual_name || self.ends_with_raise { Some(class) } else { None }
    }

    /// Returns how the thread died of this error, or `None` if the traceback is no crash.
    fn death(&self, error: &str) -> Option<Death> {
        // Among mixed tracebacks, the error may belong to any of them.
        if error == ASSERTION_ERROR && self.thread_tops == self.headings {
            return Some(Death::Assertion);
        }
        if self.headings > 1 {
            return None;
        }

        let frame = self.outermost_frame.as_deref()?;
        let (_, function) = frame.rsplit_once(", in ")?;
        let (file, line) = file_and_line(&StackFrame::of(frame)?.location?)?;
        match function {
            "_run_module_as_main" => Some(Death::MainException),
            "<module>" if python_source::is_uncaught(file.as_ref(), line, error) => Some(Death::MainException),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests;
