//! Parses the stack frames of many language runtimes, and distinguishes user code from library code.

/// Path fragments that identify installed packages.
const PACKAGE_PATHS: [&str; 8] = [
    "/go/pkg/mod/",
    "/vendor/",
    "/site-packages/",
    "/gems/",
    "/node_modules/",
    "/registry/src/",
    "/git/checkouts/",
    "@v",
];

/// Path fragments that identify standard libraries and system libraries.
const LIBRARY_PATHS: [&str; 13] = [
    "/usr/lib/",
    "/usr/local/lib/",
    "/usr/include/",
    "/lib/python",
    "/rustc/",
    "/rustlib/",
    "/libsanitizer/",
    "/compiler-rt/",
    "/sysdeps/",
    "./csu/",
    "./nptl/",
    "<frozen ",
    "node:",
];

/// Prefixes of function names that belong to a standard library.
const STDLIB_PREFIXES: [&str; 10] =
    ["java.", "javax.", "jdk.", "sun.", "kotlin.", "scala.", "clojure.", "System.", "Microsoft.", "Interop."];

/// Standard Erlang modules that commonly appear in traces. Erlang frames have no directory to recognize them by.
const ERLANG_STDLIB: [&str; 12] = [
    "erlang",
    "lists",
    "maps",
    "proc_lib",
    "gen_server",
    "gen_statem",
    "gen",
    "erl_eval",
    "init",
    "escript",
    "ets",
    "binary",
];

/// One line of a stack trace.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct StackFrame {
    /// The file and line, as in `/src/main.go:33`; `None` if the runtime did not print them.
    pub(super) location: Option<String>,
    /// Whether the frame is in the user's own code, judging by its path and function name.
    pub(super) is_user_code: bool,
}

impl StackFrame {
    fn at(location: &str, function: &str) -> Self {
        let is_library = LIBRARY_PATHS.iter().chain(&PACKAGE_PATHS).any(|library| location.contains(library))
            || is_go_stdlib(location);
        let function = function.split_once('/').map_or(function, |(_, function)| function);
        let is_standard = STDLIB_PREFIXES.iter().any(|package| function.starts_with(package));
        Self {
            location: Some(location.to_owned()),
            is_user_code: !is_library && !is_standard && !location.starts_with(".."),
        }
    }

    /// Returns whether a location is in the user's own code, judging by its path.
    pub(super) fn is_own(location: &str) -> bool {
        Self::at(location, "").is_user_code
    }

    /// Returns whether a location is in an installed package. Go downloads its own standard library like a package.
    pub(super) fn is_in_package(location: &str) -> bool {
        let is_of_debian = location.contains("/dist-packages/") && !Self::is_own(location);
        is_of_debian || PACKAGE_PATHS.iter().any(|path| location.contains(path)) && !location.contains("/toolchain@v")
    }

    /// Parses a line as a stack frame.
    pub(super) fn of(line: &str) -> Option<Self> {
        let text = line.trim_start();
        if text.len() == line.len() {
            return None;
        }
        let text = text.trim_end();
        if let Some(rest) = text.strip_prefix("File \"") {
            let (path, rest) = rest.split_once("\", line ")?;
            return Some(Self::at(&format!("{path}:{}", digits(rest)), ""));
        }
        if let Some(called) = text.strip_prefix("at ") {
            // Node.js appends " {" to the last frame if the error's fields follow.
            return parse_call(called.strip_suffix(" {").unwrap_or(called));
        }
        if let Some(rest) = text.strip_prefix("from ") {
            return rest
                .split_once(":in ")
                .and_then(|(location, _)| with_line_number(location))
                .map(|location| Self::at(location, ""));
        }
        if text.starts_with('#') {
            return parse_sanitizer(text);
        }
        parse_go(text).or_else(|| parse_elixir(text)).or_else(|| parse_erlang(text))
    }
}

fn digits(text: &str) -> &str {
    &text[..text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len())]
}

/// Returns the text if it ends with a line number, optionally followed by a column number.
fn with_line_number(text: &str) -> Option<&str> {
    let (path, number) = text.rsplit_once(':')?;
    (!path.is_empty() && !number.is_empty() && digits(number) == number).then_some(text)
}

/// Parses the text after "at ":
///
/// - Java: `Node.handle(Node.java:12)`
/// - Node.js: `handle (/src/node.js:2:44)` or `/src/node.js:2:44`
/// - Rust: `./src/main.rs:3:5`
/// - .NET: `Node.Handle(Int32 i) in /src/Node.cs:line 12`
fn parse_call(called: &str) -> Option<StackFrame> {
    if let Some((location, number)) = called.rsplit_once(":line ") {
        let (function, path) = location.split_once(") in ")?;
        return Some(StackFrame::at(&format!("{path}:{}", digits(number)), function));
    }
    if let Some(location) = with_line_number(called) {
        return Some(StackFrame::at(location, ""));
    }
    let (function, location) = called.strip_suffix(')')?.rsplit_once('(')?;
    if function.contains(char::is_whitespace) && with_line_number(location).is_none() {
        return None;
    }
    Some(
        with_line_number(location)
            .map_or(StackFrame { location: None, is_user_code: false }, |location| StackFrame::at(location, function)),
    )
}

/// Parses `#0 0x56080d9921ca in main /src/node.c:3:7` or `#1 add /src/node.c:4 (node+0x11e9) (BuildId: 1e83)`.
fn parse_sanitizer(text: &str) -> Option<StackFrame> {
    let (number, call) = text[1..].split_once(' ')?;
    if number.is_empty() || digits(number) != number {
        return None;
    }
    let module = call.find("+0x").and_then(|offset| call[..offset].rfind(" ("));
    let call = &call[..module.unwrap_or(call.len())];
    let path = call.find(" /").or_else(|| call.rfind(' ')).map_or("", |space| &call[space + 1..]);
    Some(
        with_line_number(path)
            .map_or(StackFrame { location: None, is_user_code: false }, |location| StackFrame::at(location, "")),
    )
}

/// Parses `/src/main.go:33 +0x1d`.
fn parse_go(text: &str) -> Option<StackFrame> {
    let location = text.split_once(" +0x").map_or(text, |(location, _)| location);
    with_line_number(location).filter(|location| location.contains(".go:")).map(|location| StackFrame::at(location, ""))
}

/// Returns whether a path is in Go's standard library: under the `src` folder of a Go installation, in a package whose
/// import path has no host name. With `-trimpath`, only the import path is printed.
fn is_go_stdlib(location: &str) -> bool {
    let package = match location.split_once("/src/") {
        Some((root, package)) if root.split('/').any(|folder| folder == "go" || folder.starts_with("go1")) => package,
        Some((root, package)) if root.split('/').any(|folder| folder.starts_with("go-")) => package,
        _ if location.starts_with(['/', '.']) => return false,
        _ => location,
    };
    package.contains(".go:") && package.split_once('/').is_some_and(|(first, _)| !first.contains('.'))
}

/// Parses `node.exs:2: Node.handle/1`, optionally preceded by a package such as `(node 0.1.0)` or `(elixir 1.19.4)`.
fn parse_elixir(text: &str) -> Option<StackFrame> {
    let is_standard = ["(elixir ", "(stdlib ", "(kernel ", "(mix "].iter().any(|package| text.starts_with(package));
    let text = if text.starts_with('(') { text.split_once(") ")?.1 } else { text };
    let (location, _) = text.split_once(": ")?;
    let is_source = location.contains(".ex:") || location.contains(".exs:");
    let location = with_line_number(location).filter(|_| is_source)?;
    Some(StackFrame { location: Some(location.to_owned()), is_user_code: !is_standard })
}

/// Parses a line containing `{node,handle,1,[{file,"node.erl"},{line,4}]}`, or `in call from node:handle/1 (node.erl,
/// line 4)`.
fn parse_erlang(text: &str) -> Option<StackFrame> {
    if let Some((before, rest)) = text.split_once("[{file,\"") {
        let (file, rest) = rest.split_once("\"},{line,")?;
        let module = before.rsplit_once('{')?.1.split(',').next()?;
        return Some(StackFrame {
            location: Some(format!("{file}:{}", digits(rest))),
            is_user_code: !ERLANG_STDLIB.contains(&module),
        });
    }
    let call = text.strip_prefix("in function ").or_else(|| text.strip_prefix("in call from "))?.trim_start();
    let module = call.split_once(':').map_or("", |(module, _)| module);
    let location = call.strip_suffix(')').and_then(|call| call.rsplit_once('(')).map(|(_, location)| location);
    let location = location.map(|location| location.replace(", line ", ":"));
    let location = location.filter(|location| with_line_number(location).is_some());
    Some(StackFrame { is_user_code: location.is_some() && !ERLANG_STDLIB.contains(&module), location })
}
