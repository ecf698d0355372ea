//! Reassembles Python's tracebacks, which threads print piece by piece and without a lock.
//!
//! If several tracebacks are mixed, the writer of each line tells them apart. Real time has no writers, and threads
//! that share a buffer sometimes flush each other's lines. Then only what the mixed text proves is reported.

use std::collections::{BTreeMap, BTreeSet};

use gossip_gloomers_checker::quote::truncate_chars;
use gossip_gloomers_runtime::time::{Duration, Time};

use super::frames::StackFrame;
use super::{file_and_line, python_source};

/// The maximum number of lines kept of a trace. The outermost frames are dropped.
pub(super) const MAX_LINES: usize = 128;
/// A trace is over after this many other lines, which come from other threads or from a message of several lines.
pub(super) const MAX_OTHER_LINES: usize = 16;
/// The maximum number of a node's threads whose unfinished output is kept. The oldest thread is forgotten first.
pub(super) const MAX_THREADS: usize = 256;
/// An unfinished traceback that has not grown for this time no longer mixes with the next.
pub(super) const MAX_PAUSE: Duration = Duration::from_millis(250);
/// The maximum length of a kept line, in characters.
pub(super) const MAX_CHARS: usize = 1_000;

pub(super) const HEADING: &str = "Traceback (most recent call last):";
pub(super) const ASSERTION_ERROR: &str = "AssertionError";
/// The endings of the names of exceptions that no `raise` statement needs to announce.
const ENDINGS: [&str; 10] =
    ["Error", "error", "Exception", "ExceptionGroup", "Iteration", "Empty", "Interrupt", "Exit", "Warning", "timeout"];

/// A piece of a program's stderr.
#[derive(Debug)]
pub(in crate::cluster) enum Piece<'a> {
    /// A line outside any Python traceback.
    Line(&'a str),
    Traceback(Traceback),
}

/// One complete traceback.
#[derive(Debug)]
pub(in crate::cluster) struct Traceback {
    pub(super) began: Time,
    /// The heading, the frames that are known to belong to the error, and the error.
    pub(super) lines: Vec<String>,
    pub(super) class: String,
    /// The frame that caught the exception, or else the top of the thread. It is unknown in mixed text.
    pub(super) outermost_frame: Option<String>,
    /// Whether the exception is known to have ended a thread other than the main one.
    pub(super) ends_thread: bool,
    /// Whether the exception is a group, whose members follow as ordinary lines.
    pub(super) is_group: bool,
}

impl Traceback {
    /// Creates a traceback of which only the exception's class is known.
    fn of_class(began: Time, class: &str) -> Self {
        let lines = vec![HEADING.to_owned(), class.to_owned()];
        Self { began, lines, class: class.to_owned(), outermost_frame: None, ends_thread: false, is_group: false }
    }
}

/// The tracebacks of one node whose errors have not been printed yet.
#[derive(Debug, Default)]
pub(in crate::cluster) struct Tracebacks {
    /// The lines of all threads together.
    shared: Option<OpenTraceback>,
    by_thread: BTreeMap<usize, OpenTraceback>,
    /// The functions that the dying threads were started with, from `Exception in thread Thread-1 (follow):`.
    targets: BTreeSet<String>,
}

impl Tracebacks {
    /// Returns whether a single traceback has begun whose error has not been recognized.
    pub(super) fn awaits_error(&self) -> bool {
        self.shared.as_ref().is_some_and(|shared| shared.headings == 1)
    }

    /// Notes that a thread's turn has ended within a line, which a line buffer would have prevented.
    pub(super) fn note_partial_line(&mut self) {
        if let Some(shared) = &mut self.shared {
            shared.is_unbuffered = true;
        }
    }

    /// Parses the next line, and passes on the pieces that it completes.
    pub(super) fn read(&mut self, at: Time, thread: Option<usize>, line: &str, emit: &mut dyn FnMut(Piece<'_>)) {
        // The members of an exception group have headings too, after a bar.
        let is_heading = line.ends_with(HEADING) && !line.trim_start().starts_with('|');
        if is_heading {
            self.begin(at, thread);
        }
        if let Some(target) = thread_target(line)
            && self.targets.len() < MAX_THREADS
        {
            self.targets.insert(truncate_chars(target, MAX_CHARS));
        }

        let is_owner = thread.is_some_and(|thread| self.by_thread.contains_key(&thread));
        let is_held = (is_owner || self.shared.is_some()) && (is_heading || stack_part(line).is_some());
        let own = thread.and_then(|thread| self.read_own(at, thread, line));
        let finished = match self.shared.as_mut() {
            None => Vec::from_iter(own),
            Some(shared) if shared.headings > 1 => shared.read_mixed(at, line, own, &self.targets),
            Some(shared) => {
                // A bystander has either logged an error of its own, or flushed the traceback's last line.
                let is_bystander = thread.is_some() && !is_owner;
                Vec::from_iter(shared.read_single(at, line, is_bystander).or(own))
            }
        };
        if self.shared.as_ref().is_some_and(OpenTraceback::is_over) {
            self.shared = None;
            self.targets.clear();
        }

        if finished.is_empty() && !is_held {
            emit(Piece::Line(line));
        }
        for traceback in finished {
            emit(Piece::Traceback(traceback));
        }
    }

    fn begin(&mut self, at: Time, thread: Option<usize>) {
        let empty = || OpenTraceback { began: at, grew: at, ..OpenTraceback::default() };
        self.shared.take_if(|shared| at.since(shared.grew) > MAX_PAUSE);
        self.shared.get_or_insert_with(empty).headings += 1;

        if let Some(thread) = thread {
            if self.by_thread.len() == MAX_THREADS {
                self.by_thread.pop_first();
            }
            self.by_thread.insert(thread, OpenTraceback { headings: 1, ..empty() });
        }
    }

    /// Adds a line to the traceback that its thread has begun. Returns the traceback if it is now complete.
    fn read_own(&mut self, at: Time, thread: usize, line: &str) -> Option<Traceback> {
        let own = self.by_thread.get_mut(&thread)?;
        let is_mixed = self.shared.as_ref().is_some_and(|shared| shared.headings > 1);
        let finished = own.read_single(at, line, is_mixed);
        if own.is_over() {
            self.by_thread.remove(&thread);
        }
        finished
    }
}

/// The start of a traceback, or the mixed lines of several.
#[derive(Debug, Default)]
struct OpenTraceback {
    began: Time,
    grew: Time,
    /// The numbers of tracebacks that have begun, that start at the top of a thread, and that have ended.
    headings: usize,
    thread_tops: usize,
    errors: usize,
    /// The number of errors that are failed assertions and may have been caught.
    stray_assertions: usize,
    /// The number of other lines since the last one in `lines`.
    other_lines: usize,
    /// Whether each thread is known to write only its own lines.
    is_unbuffered: bool,
    /// The frames and the source that they quote.
    lines: Vec<String>,
    outermost_frame: Option<String>,
}

impl OpenTraceback {
    fn is_over(&self) -> bool {
        self.errors >= self.headings || self.other_lines >= MAX_OTHER_LINES
    }

    /// Keeps a line if it is a frame or quoted source.
    fn push(&mut self, at: Time, line: &str) {
        let Some(part) = stack_part(line) else {
            self.other_lines += usize::from(!line.ends_with(HEADING));
            return;
        };
        let part = truncate_chars(part, MAX_CHARS);
        if StackFrame::of(&part).is_some() {
            self.outermost_frame.get_or_insert_with(|| part.clone());
            self.thread_tops += usize::from(is_thread_top(&part));
        }

        // The heading and the error take two more lines.
        if self.lines.len() + 2 == MAX_LINES {
            self.lines.remove(0);
        }
        self.lines.push(part);
        self.grew = at;
        self.other_lines = 0;
    }

    /// Parses a line of one traceback. If the line `may_be_foreign`, an error counts only if it fits the last frame.
    fn read_single(&mut self, at: Time, line: &str, may_be_foreign: bool) -> Option<Traceback> {
        // The next thread that dies may announce itself in the middle of the line.
        let mut error = without_bar(line).split("Exception in thread ").next().unwrap_or_default();
        if error.starts_with(ASSERTION_ERROR) && self.error_in(error).is_none() && self.fits(ASSERTION_ERROR) {
            error = ASSERTION_ERROR;
        }
        let Some(class) = self.error_in(error).filter(|class| !may_be_foreign || self.fits(class)) else {
            self.push(at, line);
            return None;
        };
        self.errors += 1;

        let mut lines = vec![HEADING.to_owned()];
        lines.extend_from_slice(&self.lines);
        // The source of an assertion is part of its identity, and other threads may have garbled the quote.
        if class == ASSERTION_ERROR
            && let [frame, quoted @ ..] = self.last_frame()
            && let Some(source) = assertion_at(frame)
        {
            lines.truncate(lines.len() - quoted.len());
            lines.push(source);
        }
        lines.push(truncate_chars(error, MAX_CHARS));

        let outermost_frame = self.outermost_frame.clone();
        let ends_thread = outermost_frame.as_deref().is_some_and(is_thread_top);
        let is_group = without_bar(line) != line;
        Some(Traceback { began: self.began, lines, class: class.to_owned(), outermost_frame, ends_thread, is_group })
    }

    /// Parses a line of several tracebacks. `own` is the traceback of the line's thread, if the line has completed it.
    fn read_mixed(
        &mut self,
        at: Time,
        line: &str,
        own: Option<Traceback>,
        targets: &BTreeSet<String>,
    ) -> Vec<Traceback> {
        self.push(at, line);
        let maybe_caught = self.headings.saturating_sub(self.thread_tops);
        let may_have_flushed_caught = maybe_caught > 0 && !self.is_unbuffered;
        let mut finished = match own {
            Some(own) => vec![Traceback { ends_thread: own.ends_thread && !may_have_flushed_caught, ..own }],
            None => self.classes_in(line).into_iter().map(|class| Traceback::of_class(self.began, class)).collect(),
        };
        self.errors += finished.len();
        let strays = finished.iter().filter(|it| it.class == ASSERTION_ERROR && !it.ends_thread).count();
        self.stray_assertions += strays;

        let is_one_uncaught = self.stray_assertions > maybe_caught;
        if strays == 0 && !is_one_uncaught {
            return finished;
        }
        let assertions = self.assertions();
        let place = if let [only] = &assertions[..] { Some(only) } else { None };
        if is_one_uncaught || place.is_some_and(|[frame, _]| self.escapes(frame, targets)) {
            let mut fatal = Traceback { ends_thread: true, ..Traceback::of_class(self.began, ASSERTION_ERROR) };
            fatal.lines.splice(1..1, place.into_iter().flatten().cloned());
            finished.retain(|it| it.class != ASSERTION_ERROR || it.outermost_frame.is_some());
            finished.push(fatal);
            self.stray_assertions = 0;
        }
        finished
    }

    /// Returns whether calls by name lead from a dying thread's target to an assertion, and no caller can catch it.
    fn escapes(&self, assertion: &str, targets: &BTreeSet<String>) -> bool {
        let frames: BTreeSet<_> = self.lines.iter().map(String::as_str).collect();
        let mut others: Vec<_> = frames.into_iter().filter_map(|frame| Some((frame, source_at(frame)?))).collect();
        let mut callees = vec![assertion];
        let mut reaches_target = false;
        while let Some(frame) = callees.pop() {
            let Some((_, function)) = frame.rsplit_once(", in ") else { return false };
            let Some((file, line)) = place_of(frame) else { return false };
            if !python_source::is_uncaught(file.as_ref(), line, ASSERTION_ERROR) {
                return false;
            }
            reaches_target |= targets.contains(function);

            let call = format!("{function}(");
            callees.extend(others.extract_if(.., |(_, source)| source.contains(&call)).map(|(caller, _)| caller));
        }
        reaches_target
    }

    /// Returns the different frames that are assertions, each with its source.
    fn assertions(&self) -> Vec<[String; 2]> {
        let lines: BTreeSet<_> = self.lines.iter().collect();
        lines.into_iter().filter_map(|frame| Some([frame.clone(), assertion_at(frame)?])).collect()
    }

    /// Returns the last frame and the lines after it.
    fn last_frame(&self) -> &[String] {
        let start = self.lines.iter().rposition(|line| StackFrame::of(line).is_some());
        &self.lines[start.unwrap_or(self.lines.len())..]
    }

    /// Returns whether the last frame can have raised an exception of this class.
    fn fits(&self, class: &str) -> bool {
        let [frame, quoted @ ..] = self.last_frame() else { return false };
        let source = source_at(frame).unwrap_or_else(|| quoted.concat());
        if let Some(name) = raised_name(&source) {
            return name == class || may_be_alias(name);
        }
        let only_starts_thread = frame.contains("/threading.py\"");
        !only_starts_thread && is_assertion(&source) == (class == ASSERTION_ERROR)
    }

    /// Returns the exception's class if this line ends a traceback. A log line such as `Received: 3` does not.
    fn error_in<'a>(&self, line: &'a str) -> Option<&'a str> {
        let class = class_name(line)?;
        if self.lines.iter().any(|source| raised_name(source) == Some(class)) {
            return Some(class);
        }
        let is_capitalized = class.starts_with(char::is_uppercase) && class.contains(char::is_lowercase);
        let has_module = line.split(':').next() != Some(class);
        let raises_any = self.last_frame().iter().filter_map(|it| raised_name(it)).any(may_be_alias);
        let lacks_source = self.last_frame().len() == 1 && self.last_frame()[0].contains("File \"<");
        let may_have_any_name = self.headings == 1 && (raises_any || lacks_source);

        let is_error = if is_usual_class(class) {
            is_capitalized || has_module
        } else {
            is_capitalized && (has_module || may_have_any_name)
        };
        if is_error && !self.lines.is_empty() { Some(class) } else { None }
    }

    /// Returns the classes of the errors in a mixed line, such as `  ^^KeyErrorTimeoutError: : 7`.
    fn classes_in<'a>(&self, line: &'a str) -> Vec<&'a str> {
        let mut classes = Vec::new();
        let mut rest = line.trim_start_matches([' ', '^', '~', ':']);
        while let Some(start) = rest.find("Error") {
            let (class, after) = rest.split_at(start + "Error".len());
            let is_name = class.starts_with(char::is_uppercase) && class.chars().all(char::is_alphanumeric);
            if !is_name || after.starts_with('(') {
                break;
            }
            classes.push(class);
            rest = after.trim_start_matches([' ', '^', '~']);
        }
        if classes.is_empty() {
            classes.extend(self.error_in(line));
        }

        // After other text, the name may be part of a message or of quoted source.
        let may_hide_assertion = rest.contains(ASSERTION_ERROR) && !rest.contains("raise AssertionError");
        if may_hide_assertion && self.stray_assertions == 0 && !self.assertions().is_empty() {
            classes.push(ASSERTION_ERROR);
        }
        classes
    }
}

/// Removes the bar with which each line of an exception group starts.
fn without_bar(line: &str) -> &str {
    line.strip_prefix("  | ").unwrap_or(line)
}

/// Returns the frame or the quoted source in a line. A frame is written at once, but it may follow another's text.
fn stack_part(line: &str) -> Option<&str> {
    let line = without_bar(line);
    let part = line.rfind("  File \"").map_or(line, |start| &line[start..]);
    if part.starts_with(' ') { Some(part) } else { None }
}

/// Returns `follow` for the line `Exception in thread Thread-1 (follow):`.
fn thread_target(line: &str) -> Option<&str> {
    let (_, target) = line.strip_prefix("Exception in thread Thread-")?.split_once(" (")?;
    target.split(')').next()
}

/// Returns the file and the line of a frame.
pub(super) fn place_of(frame: &str) -> Option<(String, u32)> {
    file_and_line(&StackFrame::of(frame)?.location?)
}

fn is_thread_top(frame: &str) -> bool {
    frame.ends_with(", in _bootstrap_inner")
}

fn is_usual_class(name: &str) -> bool {
    ENDINGS.iter().any(|ending| name.ends_with(ending))
}

/// Returns whether a raised name may be a variable or a function instead of the exception's class.
fn may_be_alias(name: &str) -> bool {
    !name.starts_with(char::is_uppercase) || !is_usual_class(name)
}

/// Returns `Full` for a text such as `queue.Full` or `queue.Full: no room`.
pub(super) fn class_name(text: &str) -> Option<&str> {
    let path = text.split(':').next()?;
    let is_path = path.chars().all(|letter| letter.is_alphanumeric() || "._$<>".contains(letter));
    path.rsplit('.').next().filter(|name| is_path && !name.is_empty())
}

/// Returns `Full` for indented source such as `raise queue.Full("no room")`.
fn raised_name(source: &str) -> Option<&str> {
    let (_, raised) = source.split_once(" raise ")?;
    raised.split(['(', ' ']).next()?.rsplit('.').next()
}

fn is_assertion(source: &str) -> bool {
    source.contains(" assert ") || source.contains(" assert(") || raised_name(source) == Some(ASSERTION_ERROR)
}

/// Reads a frame's line from its file, and indents it as a traceback does.
fn source_at(frame: &str) -> Option<String> {
    let (file, line) = place_of(frame)?;
    let source = python_source::line(file.as_ref(), line)?;
    Some(truncate_chars(&format!("    {}", super::printable(source.trim().as_bytes())), MAX_CHARS))
}

fn assertion_at(frame: &str) -> Option<String> {
    source_at(frame).filter(|source| is_assertion(source))
}
