//! Identifies a crash by the type of its error and its place in the code. The error's message is never compared,
//! because it may contain any data.

use std::fmt;

use super::frames::StackFrame;
use super::tracebacks::{HEADING, class_name};
use super::traces::is_go_assertion;
use super::{Trace, TraceParser, cause, own_excerpt, race};

/// The starts of the messages with which Go's runtime panics. They are the only types that its errors have.
const GO_PANICS: [&str; 6] = [
    "assignment to entry in nil map",
    "interface conversion",
    "send on closed channel",
    "close of closed channel",
    "close of nil channel",
    "sync: negative WaitGroup counter",
];

/// The type and the place of a crash. Neither depends on the program's folder or on its data.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CrashIdentity {
    /// The type of the error, such as `KeyError`. Without a stack trace, it is the signal or the exit code.
    pub error: String,
    /// The name of the file and of the function, as in `node.py:on_add`. If the trace names no function, the line
    /// number takes its place. A place in an installed package is followed by the user's place that called it, as in
    /// `raft.py:elect@node.py:main`, because the bug may be at either.
    pub place: Option<String>,
}

impl CrashIdentity {
    /// Identifies the error at the end of a program's `stderr`. `status` describes how the program exited, and may be
    /// empty.
    pub fn of(stderr: &[String], status: &str) -> Self {
        let own = Self::in_own_code(stderr, status);
        let stderr = &ungrouped(stderr);
        let Some(trace) = TraceParser::last_in(stderr) else { return own };
        let inner = if let Some(location) = in_first_line(&trace) {
            // The backtrace of a Rust panic is optional, so it must not change the identity.
            if own.error == "panic" {
                return Self { place: Some(place(location, None)), ..own };
            }
            let ruby_method = trace.lines[0].split_once(":in ").and_then(|(_, rest)| rest.split("': ").next());
            place(location, ruby_method)
        } else if let Some([above, line]) = trace.package_frame() {
            let location = StackFrame::of(line).and_then(|frame| frame.location).unwrap_or_default();
            let function = if location.contains(".go:") { Some(go_function(above)) } else { function(line) };
            let source = stderr.iter().rposition(|other| other.trim_end() == line).and_then(|at| stderr.get(at + 1));
            with_assertion(place(&location, function), &own.error, source.map(|source| source.trim()))
        } else {
            return own;
        };
        Self { place: own.place.map(|caller| format!("{inner}@{caller}")), ..own }
    }

    /// Like [`Self::of`], but leaves installed packages out, as release `cd84c258` did.
    pub fn in_own_code(stderr: &[String], status: &str) -> Self {
        let stderr = &ungrouped(stderr);
        let mut trace = own_excerpt(stderr);
        // An uncaught exception ends a program with code 1, but its message or its clean-up may print further lines.
        if of_status(status).as_deref() == Some("exit-1") && !trace.iter().any(|line| StackFrame::of(line).is_some()) {
            trace = last_trace(stderr).filter(|_| !was_caught(stderr)).unwrap_or(trace);
        }
        let frame = trace.iter().rev().find_map(|line| Some((line, StackFrame::of(line)?.location?)));
        let messages: Vec<_> = trace.iter().filter(|line| StackFrame::of(line).is_none()).map(|it| it.trim()).collect();
        if let Some(race) = race(&trace) {
            return Self { error: "data-race".to_owned(), place: race.first_location().map(|it| place(it, None)) };
        }
        // The first line of a Rust panic has its place. The backtrace is optional, so it must not change the identity.
        let own_panic = messages.first().and_then(|first| rust_location(first)).filter(|it| StackFrame::is_own(it));
        if let Some(location) = own_panic {
            return Self { error: "panic".to_owned(), place: Some(place(location, None)) };
        }
        if let Some(identity) = messages.first().and_then(|first| of_ruby(first, stderr, frame.as_ref())) {
            return identity;
        }
        let Some((line, location)) = frame else {
            let of_end = || of_status(status).unwrap_or_else(|| word(uncaught_class(stderr).unwrap_or(status)));
            let (error, place) = without_frames(&messages).unwrap_or_else(|| (of_end(), None));
            return Self { error, place };
        };
        let is_python = line.trim_start().starts_with("File \"");
        let python_error = messages.last().filter(|_| is_python).and_then(|last| last.split(':').next());
        let error = python_error.map(last_name).or_else(|| error_type(&messages)).unwrap_or("error");
        let neighbor = |offset| {
            let index = stderr.iter().rposition(|other| other.trim_end() == line)?;
            stderr.get(index.checked_add_signed(offset)?).map(|neighbor| neighbor.trim())
        };
        let function = if location.contains(".go:") { neighbor(-1).map(go_function) } else { function(line) };
        let caller = neighbor(-1).filter(|it| location.contains(".go:") && is_go_assertion(it)).and(neighbor(2));
        let place = match caller {
            Some(caller) => place(caller, neighbor(1).map(go_function)),
            None => place(&location, function),
        };
        Self { error: word(error), place: Some(with_assertion(place, error, neighbor(1))) }
    }

    /// Returns a text that is equal for the crashes that a report may show as one. If a crash has no place, the reader
    /// needs each different message.
    pub fn report_group(stderr: &[String], status: &str) -> String {
        let identity = Self::of(stderr, status);
        let message = cause(stderr).filter(|_| identity.place.is_none()).unwrap_or_default();
        format!("{identity} {}", message.replace(|letter: char| letter.is_ascii_digit(), ""))
    }
}

/// Removes the bar that Python puts before each line of the exceptions in a group.
fn ungrouped(stderr: &[String]) -> Vec<String> {
    if !stderr.iter().any(|line| line.trim_start().starts_with("+-----")) {
        return stderr.to_vec();
    }
    stderr.iter().map(|line| line.trim_start().strip_prefix("| ").unwrap_or(line).to_owned()).collect()
}

/// Returns the location in the first line of a trace of Rust or Ruby, if it is in an installed package.
pub(super) fn in_first_line(trace: &Trace) -> Option<&str> {
    let first = trace.lines.first()?;
    let location = rust_location(first).or_else(|| Some(first.split_once(":in ")?.0))?;
    if StackFrame::is_in_package(location) { Some(location) } else { None }
}

/// A failed assertion has the same type as every other one, so its `source` text tells it from its neighbors.
fn with_assertion(place: String, error: &str, source: Option<&str>) -> String {
    match source {
        Some(source) if error == "AssertionError" && source.starts_with("assert") => {
            format!("{place}:{:04x}", crc32fast::hash(source.as_bytes()) & 0xffff)
        }
        Some(_) | None => place,
    }
}

/// Identifies an error of Ruby, whose first line has the innermost frame, as in `a.rb:3:in 'add': text (KeyError)`.
/// `start` is the excerpt of that line, and `caller` is the next frame with its location.
fn of_ruby(start: &str, stderr: &[String], caller: Option<&(&String, String)>) -> Option<CrashIdentity> {
    let (frame, _) = start.split_once("': ")?;
    let (location, method) = frame.split_once(":in ")?;
    let (_, error) = stderr.iter().rfind(|line| line.starts_with(frame))?.strip_suffix(')')?.rsplit_once('(')?;
    // A built-in method has the location of its caller.
    let caller = caller.filter(|(_, of_caller)| of_caller == location || !StackFrame::is_own(location));
    let place =
        caller.map_or_else(|| place(location, Some(method)), |(line, location)| place(location, function(line)));
    Some(CrashIdentity { error: word(error), place: Some(place) })
}

/// Returns whether the last traceback is one that a Python program caught and printed. An uncaught one starts at the
/// top level.
fn was_caught(stderr: &[String]) -> bool {
    let start = stderr.windows(2).rfind(|pair| pair[0].starts_with("Traceback (most recent call last):"));
    start.is_some_and(|pair| !pair[1].ends_with(" in <module>") && !pair[1].contains("runpy"))
}

/// Returns the last trace with a frame, even if other lines follow it.
fn last_trace(stderr: &[String]) -> Option<Vec<String>> {
    TraceParser::last_in(stderr)
        .map(|it| it.lines)
        .filter(|lines| lines.iter().any(|line| StackFrame::of(line).is_some()))
}

/// Formats the identity as one word, such as `KeyError@node.py:on_add`.
impl fmt::Display for CrashIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.error)?;
        self.place.iter().try_for_each(|place| write!(f, "@{place}"))
    }
}

/// Returns the type and the place of an error that is printed without frames. Any other line may be a log line.
fn without_frames(messages: &[&str]) -> Option<(String, Option<String>)> {
    let first = messages.first()?;
    // glibc prints `node: node.c:3: main: Assertion `c > 1' failed.`
    if let Some((before, _)) = first.split_once(": Assertion `") {
        let location = before.split(": ").nth(1)?;
        return Some(("assertion".to_owned(), Some(place(location, None))));
    }
    let starts = ["panic: ", "fatal ", "thread '", "terminate called ", "=="];
    let error = error_type(messages).filter(|_| starts.iter().any(|start| first.starts_with(start)))?;
    Some((word(error), None))
}

/// Returns the type of an error, given the lines of its trace that are no frames.
fn error_type<'a>(messages: &[&'a str]) -> Option<&'a str> {
    let first = *messages.first()?;
    let up_to_data = |text: &'a str| text.split([':', '[', '(']).next();
    if let Some(error) = ["panic: runtime error: ", "fatal error: "].iter().find_map(|it| first.strip_prefix(it)) {
        return up_to_data(error);
    }
    if let Some(message) = first.strip_prefix("panic: ") {
        return GO_PANICS.into_iter().find(|known| message.starts_with(known)).or(Some("panic"));
    }
    if first.starts_with("thread '") {
        return Some(if first.contains(" has overflowed its stack") { "stack overflow" } else { "panic" });
    }
    if let Some((_, rest)) = first.split_once("an instance of '") {
        return rest.split('\'').next();
    }
    if let Some((_, rest)) = first.split_once("Sanitizer: ") {
        return rest.split(' ').next();
    }
    // The last message is the root cause. Java's first one starts with "Exception in thread".
    let is_type = |name: &&str| name.ends_with("Error") || name.ends_with("Exception") && *name != "Exception";
    messages.iter().rev().find_map(|line| line.split(|it: char| !it.is_alphanumeric() && it != '_').find(is_type))
}

/// Returns the signal's name, or the exit code as in `exit-1`.
fn of_status(status: &str) -> Option<String> {
    let mut words = status.split(|letter: char| !letter.is_alphanumeric());
    let code = || status.rsplit(' ').next().filter(|code| code.parse::<u8>().is_ok()).map(|it| format!("exit-{it}"));
    words.find(|word| word.starts_with("SIG")).map(str::to_owned).or_else(code)
}

/// Returns the exception's class if `stderr` is a dead thread's trace of Python or Java.
fn uncaught_class(stderr: &[String]) -> Option<&str> {
    match stderr {
        [heading, error] if heading == HEADING => class_name(error),
        [first, ..] if first.starts_with("Exception in thread \"") => first.split("\" ").skip(1).find_map(class_name),
        _ => None,
    }
}

/// Returns the location in `thread 'main' panicked at src/main.rs:3:5:`.
fn rust_location(line: &str) -> Option<&str> {
    line.strip_prefix("thread '")?.split_once(" panicked at ")?.1.strip_suffix(':')
}

/// Returns the function in a line such as `main.(*Node).add(0xc000012345, {0x47d0e7, 0x1})`.
fn go_function(line: &str) -> &str {
    let name = line.rsplit_once('(').map_or(line, |(name, _)| name);
    name.rsplit('/').next().unwrap_or(name)
}

/// Returns the function in a frame of Python, Ruby, Java, JavaScript, .NET, Elixir or a sanitizer.
fn function(frame: &str) -> Option<&str> {
    let frame = frame.trim();
    if frame.starts_with("File \"") || frame.starts_with("from ") {
        return frame.rsplit_once(", in ").or_else(|| frame.rsplit_once(":in ")).map(|(_, name)| name);
    }
    if let Some(call) = frame.strip_prefix("at ") {
        return call.split_once('(').map(|(name, _)| name).filter(|name| !name.contains("<anonymous>"));
    }
    if frame.starts_with('#') {
        return frame.split_once(" in ")?.1.split([' ', '(']).next();
    }
    frame.rsplit_once(": ").map(|(_, name)| name)
}

/// Returns the file's name without its folder, and the function or else the line.
fn place(location: &str, function: Option<&str>) -> String {
    let mut parts = location.rsplit('/').next().unwrap_or(location).split(':');
    let (file, line) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    format!("{}:{}", word(file), function.map(word).filter(|name| !name.is_empty()).as_deref().unwrap_or(line))
}

fn last_name(path: &str) -> &str {
    path.rsplit('.').next().unwrap_or(path)
}

/// Converts a text to one word that needs no quotes in a shell.
fn word(text: &str) -> String {
    let text = text.replace(['(', ')', '*'], "");
    let parts = text.split(|letter: char| !letter.is_alphanumeric() && !"_.".contains(letter));
    parts.filter(|part| !part.is_empty()).collect::<Vec<_>>().join("-")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(stderr: &str, status: &str) -> String {
        CrashIdentity::of(&stderr.lines().map(str::to_owned).collect::<Vec<_>>(), status).to_string()
    }

    /// In each trace, DIR stands for a folder, LINE for a line number and DATA for a random text.
    const TRACES: [(&str, &str); 14] = [
        ("DIR/a.rb:1LINE:in `add': IOError DATA (Raft::Gap)\n\tfrom DIR/a.rb:LINE:in `handle'", "Raft-Gap@a.rb:add"),
        (
            "panic: DATA\n\ngoroutine 1 [running]:\nmain.assert(...)\n\tDIR/assert.go:LINE\n\
             main.vote()\n\tDIR/raft.go:LINE +0x1d",
            "panic@raft.go:main.vote",
        ),
        (
            "    | Traceback (most recent call last):\n    |   File \"DIR/a.py\", line LINE, in f\n    \
             | KeyError: DATA\n    +------------------------------------",
            "KeyError@a.py:f",
        ),
        (
            "Traceback (most recent call last):\n  File \"DIR/a.py\", line LINE, in on_add\n    x[y]\nKeyError: 'DATA'",
            "KeyError@a.py:on_add",
        ),
        (
            "Traceback (most recent call last):\n  File \"DIR/a.py\", line LINE, in <module>\nq.Full: DATA",
            "Full@a.py:module",
        ),
        (
            "panic: runtime error: index out of range [LINE] with length 0\n\ngoroutine 7 [running]:\n\
             main.(*Node).add(0xLINE, {0x1, 0x2})\n\tDIR/main.go:LINE +0x1d\nmain.main()\n\tDIR/main.go:90",
            "index-out-of-range@main.go:main.Node.add",
        ),
        (
            "panic: DATA\n\ngoroutine 1 [running]:\nmain.main.func2()\n\tDIR/main.go:LINE",
            "panic@main.go:main.main.func2",
        ),
        (
            "Exception in thread \"main\" java.lang.IllegalStateException: DATA\n\tat me.Node.add(Node.java:LINE)",
            "IllegalStateException@Node.java:me.Node.add",
        ),
        ("TypeError: DATA\n    at handle (DIR/node.js:LINE:44)\n\nNode.js v20.20.2", "TypeError@node.js:handle"),
        ("DIR/a.rb:LINE:in `fetch': DATA (KeyError)\n\tfrom DIR/a.rb:LINE:in `handle'", "KeyError@a.rb:handle"),
        ("** (KeyError) key DATA not found\n    node.exs:LINE: Gossip.handle/1", "KeyError@node.exs:Gossip.handle-1"),
        ("thread 'main' (LINE) panicked at DIR/main.rs:3:5:\nDATA", "panic@main.rs:3"),
        ("terminate called after throwing an instance of 'std::out_of_range'\n  what():  DATA", "std-out_of_range"),
        ("got an Error: DATA", "SIGSEGV"),
    ];

    #[test]
    fn the_identity_depends_on_no_folder_line_or_data() {
        for (trace, expected) in TRACES {
            for [folder, line, data] in [["/home/me", "12", "3fa9-bc"], ["/ci/work 2", "140", "no such thing"]] {
                let trace = trace.replace("DIR", folder).replace("LINE", line).replace("DATA", data);
                assert_eq!(identity(&trace, "signal: 11 (SIGSEGV)"), expected, "{trace}");
            }
        }
    }

    #[test]
    fn a_crash_in_a_package_is_named_after_the_package_and_keeps_its_former_name() {
        for (trace, expected, former) in [
            (
                "Traceback (most recent call last):\n  File \"/a.py\", line 1, in main\n  \
                 File \"/site-packages/r.py\", line 2, in run\n  File \"/site-packages/r.py\", line 3, in elect\n  \
                 File \"/usr/lib/python3/q.py\", line 4, in put\nFull: 7",
                "Full@r.py:elect@a.py:main",
                "Full@a.py:main",
            ),
            (
                "Traceback (most recent call last):\n  File \"/site-packages/r.py\", line 2, in run\n  \
                 File \"/a.py\", line 1, in callback\nKeyError: 7",
                "KeyError@a.py:callback",
                "KeyError@a.py:callback",
            ),
            (
                "panic: 7\n\ngoroutine 1 [running]:\nx.org/raft.elect()\n\t/go/pkg/mod/x.org/raft@v1/r.go:3\n\
                 x.org/raft.Run()\n\t/go/pkg/mod/x.org/raft@v1/r.go:2\nmain.main()\n\t/me/main.go:1",
                "panic@r.go:raft.elect@main.go:main.main",
                "panic@main.go:main.main",
            ),
            (
                "TypeError: 7\n    at elect (/node_modules/r.js:3:4)\n    at handle (/a.js:1:2)",
                "TypeError@r.js:elect@a.js:handle",
                "TypeError@a.js:handle",
            ),
            ("thread 'main' panicked at /registry/src/x/r-1/r.rs:3:5:\n7", "panic@r.rs:3", "panic"),
            (
                "thread 'main' panicked at /registry/src/x/r-1/r.rs:3:5:\n7\nstack backtrace:\n  at ./main.rs:1:2",
                "panic@r.rs:3",
                "panic@main.rs:1",
            ),
        ] {
            let whole: Vec<_> = trace.lines().map(str::to_owned).collect();
            let shortened = TraceParser::last_in(&whole).expect("a trace").lines_with_function();
            for lines in [whole, shortened] {
                assert_eq!(CrashIdentity::of(&lines, "").to_string(), expected);
                assert_eq!(CrashIdentity::in_own_code(&lines, "").to_string(), former);
            }
        }
    }

    #[test]
    fn two_assertions_or_unwraps_in_one_function_differ() {
        let python = |source| {
            format!("Traceback (most recent call last):\n  File \"a.py\", line 1, in f\n    {source}\nAssertionError")
        };
        assert_ne!(identity(&python("assert a"), ""), identity(&python("assert b"), ""));
        let rust = |line| format!("thread 'main' panicked at src/main.rs:{line}:5:\ncalled `Option::unwrap()`");
        assert_ne!(identity(&rust(3), ""), identity(&rust(4), ""));
        let backtrace = "\nstack backtrace:\n   0: node::main\n             at ./src/main.rs:3:5";
        assert_eq!(identity(&(rust(3) + backtrace), ""), identity(&rust(3), ""));
    }

    #[test]
    fn lines_after_an_uncaught_exception_do_not_change_its_identity() {
        let stderr = "Traceback (most recent call last):\n  File \"a.py\", line 1, in <module>\nValueError: a\nb\nend";
        assert_eq!(identity(&stderr.replace("<module>", "catcher"), "exit status: 1"), "exit-1");
        assert_eq!(identity(stderr, "exit status: 1"), "ValueError@a.py:module");
        assert_eq!(identity(stderr, "signal: 11 (SIGSEGV)"), "SIGSEGV");
    }

    #[test]
    fn a_program_without_a_trace_is_known_by_its_exit_code() {
        assert_eq!(identity("2026/01/01 cannot reach n1", "exit status: 3"), "exit-3");
        assert_eq!(identity("node: node.c:3: main: Assertion `c > 1' failed.", ""), "assertion@node.c:3");
    }
}
