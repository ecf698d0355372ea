//! Reassembles Python's tracebacks, which threads print piece by piece and without a lock.
//!
//! If several tracebacks are mixed, the writer of each line tells them apart. Real time has no writers, and threads
//! that share a buffer sometimes flush each other's lines. Then only what the mixed text proves is reported.

use std::collections::{BTreeMap, BTreeSet};

use gossip_gloomers_checker::quote::truncate_chars;
use gossip_gloomers_runtime::time::{Duration, Time};

use super::frames::{StackFrame, is_frame};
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
/// The start of each line of an exception group.
const GROUP_BAR: &str = "  | ";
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

    /// Creates the traceback of a failed assertion that has ended its thread, with its place if that is known.
    fn of_fatal_assertion(began: Time, place: Option<AssertionFrame>) -> Self {
        let mut fatal = Self { ends_thread: true, ..Self::of_class(began, ASSERTION_ERROR) };
        if let Some(AssertionFrame { frame, source }) = place {
            fatal.lines = vec![HEADING.to_owned(), frame, source, ASSERTION_ERROR.to_owned()];
        }
        fatal
    }

    /// Returns whether this is a failed assertion that is not known to have ended its thread.
    fn is_undecided_assertion(&self) -> bool {
        self.class == ASSERTION_ERROR && !self.ends_thread
    }

    fn is_frameless_assertion(&self) -> bool {
        self.class == ASSERTION_ERROR && self.outermost_frame.is_none()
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

    /// Parses the next line, and emits the tracebacks that it completes. A line that is no part of any traceback is
    /// emitted as it is.
    pub(super) fn read(&mut self, at: Time, thread: Option<usize>, line: &str, emit: &mut dyn FnMut(Piece<'_>)) {
        // The members of an exception group have headings too, after a `|`, but begin no new traceback.
        let is_heading = line.ends_with(HEADING) && !line.trim_start().starts_with('|');
        if is_heading {
            self.begin(at, thread);
        }
        self.note_thread_target(line);

        // This is read before `advance`, which may close the traceback.
        let was_open = self.shared.is_some() || thread.is_some_and(|it| self.by_thread.contains_key(&it));
        let finished = self.advance(at, thread, line);

        // A heading, a frame or quoted source is emitted later, with its whole traceback.
        let is_stack_line = was_open && (is_heading || stack_part(line).is_some());
        if finished.is_empty() && !is_stack_line {
            emit(Piece::Line(line));
        }
        for traceback in finished {
            emit(Piece::Traceback(traceback));
        }
    }

    /// Remembers the function of a dying thread, if the line announces one.
    fn note_thread_target(&mut self, line: &str) {
        if let Some(target) = thread_target(line)
            && self.targets.len() < MAX_THREADS
        {
            self.targets.insert(truncate_chars(target, MAX_CHARS));
        }
    }

    /// Adds a line to its thread's traceback and to the shared one, and closes those that are over. Returns the
    /// tracebacks that the line completes.
    fn advance(&mut self, at: Time, thread: Option<usize>, line: &str) -> Vec<Traceback> {
        // A thread without a traceback has either logged an error of its own, or flushed another thread's last line.
        // This is decided first, because `read_own` may close the thread's traceback.
        let may_be_foreign = thread.is_some_and(|thread| !self.by_thread.contains_key(&thread));
        let finished_by_thread = thread.and_then(|thread| self.read_own(at, thread, line));
        let Some(shared) = &mut self.shared else { return Vec::from_iter(finished_by_thread) };

        let finished = if shared.is_mixed() {
            shared.read_mixed(at, line, finished_by_thread, &self.targets)
        } else {
            // Report the error only once. The shared copy also has the lines that other threads have flushed.
            let finished_shared = shared.read_single(at, line, may_be_foreign);
            Vec::from_iter(finished_shared.or(finished_by_thread))
        };
        if shared.is_over() {
            self.shared = None;
            self.targets.clear();
        }
        finished
    }

    /// Handles the heading of a new traceback. The traceback is tracked in `shared`, which collects the lines of all
    /// threads. If the writing thread is known, it is also tracked in `by_thread`.
    fn begin(&mut self, at: Time, thread: Option<usize>) {
        // If an unfinished traceback has grown recently, the lines of the two may interleave. Otherwise it is dropped.
        match &mut self.shared {
            Some(shared) if at.since(shared.last_growth) <= MAX_PAUSE => shared.headings += 1,
            _ => self.shared = Some(OpenTraceback::new(at)),
        }

        if let Some(thread) = thread {
            // Forget the oldest thread to bound memory use.
            if self.by_thread.len() == MAX_THREADS {
                self.by_thread.pop_first();
            }
            self.by_thread.insert(thread, OpenTraceback::new(at));
        }
    }

    /// Adds a line to the traceback that its thread has begun. Returns the traceback if it is now complete.
    fn read_own(&mut self, at: Time, thread: usize, line: &str) -> Option<Traceback> {
        let traceback = self.by_thread.get_mut(&thread)?;
        // While tracebacks are interleaved, a thread may flush another thread's line from a shared buffer.
        let may_be_foreign = self.shared.as_ref().is_some_and(OpenTraceback::is_mixed);
        let finished = traceback.read_single(at, line, may_be_foreign);
        if traceback.is_over() {
            self.by_thread.remove(&thread);
        }
        finished
    }
}

/// The start of a traceback, or the mixed lines of several.
#[derive(Debug, Default)]
struct OpenTraceback {
    began: Time,
    last_growth: Time,
    /// The numbers of tracebacks that have begun, that start at the top of a thread, and that have ended.
    headings: usize,
    thread_tops: usize,
    errors: usize,
    /// The number of errors that are failed assertions and may have been caught.
    undecided_assertions: usize,
    /// The number of other lines since the last one in `lines`.
    other_lines: usize,
    /// Whether each thread is known to write only its own lines.
    is_unbuffered: bool,
    /// The frames and the source that they quote.
    lines: Vec<String>,
    outermost_frame: Option<String>,
}

/// A frame whose source line is an assertion.
struct AssertionFrame {
    frame: String,
    source: String,
}

impl OpenTraceback {
    /// Creates a traceback whose heading has just been printed.
    fn new(at: Time) -> Self {
        Self { began: at, last_growth: at, headings: 1, ..Self::default() }
    }

    const fn is_mixed(&self) -> bool {
        self.headings > 1
    }

    fn is_over(&self) -> bool {
        self.errors >= self.headings || self.other_lines >= MAX_OTHER_LINES
    }

    /// Keeps a line if it is a frame or quoted source, and notes what it tells about the top of the stack. Any other
    /// line, except for a heading, counts toward the [`MAX_OTHER_LINES`] in a row that end the traceback.
    fn push(&mut self, at: Time, line: &str) {
        let Some(part) = stack_part(line) else {
            if !line.ends_with(HEADING) {
                self.other_lines += 1;
            }
            return;
        };
        let part = truncate_chars(part, MAX_CHARS);
        if is_frame(&part) {
            self.outermost_frame.get_or_insert_with(|| part.clone());
            if is_thread_top(&part) {
                self.thread_tops += 1;
            }
        }

        // The heading and the error take two more lines.
        if self.lines.len() + 2 == MAX_LINES {
            self.lines.remove(0);
        }
        self.lines.push(part);
        self.last_growth = at;
        self.other_lines = 0;
    }

    /// Parses the next line of a traceback that is not interleaved with others. Returns the complete traceback if the
    /// line is its final error line, such as `KeyError: 7`.
    ///
    /// `may_be_foreign` means that another thread may have printed the line. The error is then accepted only if the
    /// last frame can have raised it.
    fn read_single(&mut self, at: Time, line: &str, may_be_foreign: bool) -> Option<Traceback> {
        let error = self.error_part(line);
        let class = match self.error_class_in(error) {
            Some(class) if !may_be_foreign || self.last_frame_may_raise(class) => class,
            _ => {
                self.push(at, line);
                return None;
            }
        };

        self.errors += 1;
        Some(Traceback {
            began: self.began,
            lines: self.complete_lines(class, error),
            class: class.to_owned(),
            outermost_frame: self.outermost_frame.clone(),
            ends_thread: self.outermost_frame.as_deref().is_some_and(is_thread_top),
            is_group: line.starts_with(GROUP_BAR),
        })
    }

    /// Returns the part of a line that may be this traceback's error, without the text that other threads have added.
    fn error_part<'a>(&self, line: &'a str) -> &'a str {
        // The next thread that dies may announce itself in the middle of the line.
        let error = without_bar(line).split("Exception in thread ").next().unwrap_or_default();
        let is_garbled_assertion = error.starts_with(ASSERTION_ERROR)
            && self.error_class_in(error).is_none()
            && self.last_frame_may_raise(ASSERTION_ERROR);
        if is_garbled_assertion { ASSERTION_ERROR } else { error }
    }

    /// Returns the heading, the kept lines and the `error` line, which reports an exception of this `class`.
    fn complete_lines(&self, class: &str, error: &str) -> Vec<String> {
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
        lines
    }

    /// Parses the next line while the tracebacks of several threads are interleaved. Returns those that it completes.
    ///
    /// The caller also parses each thread's lines separately. If this line completed a traceback there, it is passed as
    /// `finished_by_thread`. `targets` are the entry functions of the threads that are dying.
    fn read_mixed(
        &mut self,
        at: Time,
        line: &str,
        finished_by_thread: Option<Traceback>,
        targets: &BTreeSet<String>,
    ) -> Vec<Traceback> {
        self.push(at, line);
        let mut finished = match finished_by_thread {
            Some(traceback) => {
                let ends_thread = traceback.ends_thread && !self.may_misattribute_caught_error();
                vec![Traceback { ends_thread, ..traceback }]
            }
            // Nothing tells which frames belong to the errors in this line.
            None => self.classes_in(line).into_iter().map(|class| Traceback::of_class(self.began, class)).collect(),
        };
        self.errors += finished.len();
        self.decide_assertions(&mut finished, targets);
        finished
    }

    /// Returns whether a dying thread may have flushed, from a shared buffer, an error that another thread has caught.
    const fn may_misattribute_caught_error(&self) -> bool {
        self.max_caught() > 0 && !self.is_unbuffered
    }

    /// Decides whether a failed assertion in interleaved tracebacks has ended its thread.
    ///
    /// An assertion is undecided if the program may have caught it. Those in `finished` are added to
    /// `self.undecided_assertions`. Once one of them is proven fatal, this appends a traceback for it to `finished`,
    /// removes the assertions without frames from that list, and resets the count.
    fn decide_assertions(&mut self, finished: &mut Vec<Traceback>, targets: &BTreeSet<String>) {
        let new_assertions = finished.iter().filter(|it| it.is_undecided_assertion()).count();
        self.undecided_assertions += new_assertions;

        let fatal = if self.undecided_assertions > self.max_caught() {
            // More assertions have failed than can have been caught.
            Traceback::of_fatal_assertion(self.began, self.sole_assertion())
        } else if new_assertions > 0
            && let Some(assertion) = self.sole_assertion()
            && self.escapes(&assertion.frame, targets)
        {
            // The source shows that nothing catches the assertion that has just failed.
            Traceback::of_fatal_assertion(self.began, Some(assertion))
        } else {
            return;
        };

        // An assertion without frames would only repeat the fatal one.
        finished.retain(|traceback| !traceback.is_frameless_assertion());
        finished.push(fatal);
        self.undecided_assertions = 0;
    }

    /// Returns how many of the exceptions may have been caught, because they do not start at the top of a thread.
    const fn max_caught(&self) -> usize {
        self.headings.saturating_sub(self.thread_tops)
    }

    /// Returns the assertion among the frames if there is exactly one. Of several, any may be the one that failed.
    fn sole_assertion(&self) -> Option<AssertionFrame> {
        let mut assertions = self.assertions();
        if assertions.len() == 1 { assertions.pop() } else { None }
    }

    /// Returns whether the failed assertion in the frame `assertion` has certainly ended a thread. `targets` are the
    /// entry functions of the threads that are dying.
    ///
    /// This requires a chain of calls from a target to the assertion, and that no caller can catch the error. The
    /// frames of several threads are interleaved, so the callers are found from the source code and not by their order.
    fn escapes(&self, assertion: &str, targets: &BTreeSet<String>) -> bool {
        let frames: BTreeSet<_> = self.lines.iter().map(String::as_str).collect();
        let mut unvisited: Vec<_> = frames.into_iter().filter_map(|frame| Some((frame, source_at(frame)?))).collect();

        // Walk outward from the assertion. A caller is any frame whose source line calls the function by name.
        let mut pending = vec![assertion];
        let mut reaches_target = false;
        while let Some(frame) = pending.pop() {
            let Some((_, function)) = frame.rsplit_once(", in ") else { return false };
            let Some((file, line)) = place_of(frame) else { return false };
            if !python_source::is_uncaught(file.as_ref(), line, ASSERTION_ERROR) {
                return false;
            }
            reaches_target |= targets.contains(function);

            let call = format!("{function}(");
            for (caller, _) in unvisited.extract_if(.., |(_, source)| source.contains(&call)) {
                pending.push(caller);
            }
        }
        reaches_target
    }

    /// Returns the different frames that are assertions, each with its source.
    fn assertions(&self) -> Vec<AssertionFrame> {
        let lines: BTreeSet<_> = self.lines.iter().collect();
        lines
            .into_iter()
            .filter_map(|frame| Some(AssertionFrame { source: assertion_at(frame)?, frame: frame.clone() }))
            .collect()
    }

    /// Returns the last frame and the lines after it.
    fn last_frame(&self) -> &[String] {
        let start = self.lines.iter().rposition(|line| is_frame(line));
        &self.lines[start.unwrap_or(self.lines.len())..]
    }

    /// Returns whether the last frame can have raised an exception of this class.
    fn last_frame_may_raise(&self, class: &str) -> bool {
        let [frame, quoted @ ..] = self.last_frame() else { return false };
        let source = source_at(frame).unwrap_or_else(|| quoted.concat());
        if let Some(name) = raised_name(&source) {
            return name == class || may_be_alias(name);
        }
        // A frame in Python's `threading` only starts the thread.
        if frame.contains("/threading.py\"") {
            return false;
        }
        if class == ASSERTION_ERROR { is_assertion(&source) } else { !is_assertion(&source) }
    }

    /// Returns the exception's class if this line ends a traceback. A log line such as `Received: 3` does not.
    fn error_class_in<'a>(&self, line: &'a str) -> Option<&'a str> {
        // An error is printed only after its frames.
        if self.lines.is_empty() {
            return None;
        }
        let class = class_name(line)?;
        if self.lines.iter().any(|source| raised_name(source) == Some(class)) {
            return Some(class);
        }

        // No `raise` names the class, so its spelling decides.
        let is_camel_case = class.starts_with(char::is_uppercase) && class.contains(char::is_lowercase);
        let has_module = line.split(':').next().is_some_and(|path| path.contains('.'));
        let is_error = if is_usual_class(class) {
            // The name has the ending of an exception, as `KeyError` does.
            is_camel_case || has_module
        } else {
            // A bare word such as `Full` may begin a log line. It counts only with a module, as in `queue.Full`, or if
            // the last frame does not show which class it raises.
            is_camel_case && (has_module || self.may_raise_any_class())
        };
        if is_error { Some(class) } else { None }
    }

    /// Returns whether a single traceback ends in a frame that hides the class: it raises an alias, or has no source.
    fn may_raise_any_class(&self) -> bool {
        let last_frame = self.last_frame();
        let raises_alias = last_frame.iter().filter_map(|line| raised_name(line)).any(may_be_alias);
        let lacks_source = matches!(last_frame, [frame] if frame.contains("File \"<"));
        !self.is_mixed() && (raises_alias || lacks_source)
    }

    /// Returns the classes of the errors in a mixed line, such as `  ^^KeyErrorTimeoutError: : 7`.
    fn classes_in<'a>(&self, line: &'a str) -> Vec<&'a str> {
        let mut classes = Vec::new();
        // Other threads may add the colon after a class, or the `^` and `~` with which Python underlines source.
        let mut rest = line.trim_start_matches([' ', '^', '~', ':']);
        while let Some((class, after)) = split_error_class(rest) {
            classes.push(class);
            rest = after.trim_start_matches([' ', '^', '~']);
        }

        // A class such as `queue.Full` is recognized only at the start of an intact line.
        if classes.is_empty() {
            classes.extend(self.error_class_in(line));
        }
        if self.hides_failed_assertion(rest) {
            classes.push(ASSERTION_ERROR);
        }
        classes
    }

    /// Returns whether a failed assertion is reported in the middle of other text. There the class may also be part of
    /// a message or of quoted source, so it counts only if a frame is an assertion and no failure is undecided.
    fn hides_failed_assertion(&self, text: &str) -> bool {
        let names_class = text.contains(ASSERTION_ERROR) && !text.contains("raise AssertionError");
        names_class && self.undecided_assertions == 0 && !self.assertions().is_empty()
    }
}

/// Splits a text after the class at its start, if that is named like `KeyError`. A call is quoted source, not an error.
fn split_error_class(text: &str) -> Option<(&str, &str)> {
    let class_end = text.find("Error")? + "Error".len();
    let (class, rest) = text.split_at(class_end);
    let is_name = class.starts_with(char::is_uppercase) && class.chars().all(char::is_alphanumeric);
    let is_call = rest.starts_with('(');
    if is_name && !is_call { Some((class, rest)) } else { None }
}

/// Removes the bar with which each line of an exception group starts.
fn without_bar(line: &str) -> &str {
    line.trim_prefix(GROUP_BAR)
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
    if !is_path {
        return None;
    }
    path.rsplit('.').next().filter(|name| !name.is_empty())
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

/// Returns a frame's source line if that line is an assertion.
fn assertion_at(frame: &str) -> Option<String> {
    source_at(frame).filter(|source| is_assertion(source))
}
