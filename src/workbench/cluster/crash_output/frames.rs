//! Recognizes the frames of stack traces in the form of each runtime, and whose code they are in.

/// What the path of code has in it that is not the user's own: of languages, of their packages, of the system.
const LIBRARIES: [&str; 18] = [
    "/go/pkg/mod/",
    "/vendor/",
    "/usr/lib/",
    "/usr/local/lib/",
    "/usr/include/",
    "/lib/python",
    "/site-packages/",
    "/gems/",
    "/node_modules/",
    "/rustc/",
    "/rustlib/",
    "/.cargo/registry/",
    "/libsanitizer/",
    "/compiler-rt/",
    "/sysdeps/",
    "<frozen ",
    "node:",
    "@v",
];

/// How functions begin that come with a language.
const STANDARD: [&str; 10] =
    ["java.", "javax.", "jdk.", "sun.", "kotlin.", "scala.", "clojure.", "System.", "Microsoft.", "Interop."];

/// The modules of Erlang that its traces end in; unlike others, they have no folder.
const ERLANG: [&str; 12] = [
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
pub(super) struct Frame {
    /// The file and the line, as in `/src/main.go:33`; `None` if the runtime does not know it.
    pub(super) place: Option<String>,
    /// Whether it is in the user's own code, as far as its path and the name of its function show.
    pub(super) is_own: bool,
}

impl Frame {
    fn at(place: &str, function: &str) -> Self {
        let is_library = LIBRARIES.iter().any(|library| place.contains(library)) || is_of_go(place);
        let function = function.split_once('/').map_or(function, |(_, function)| function);
        let is_standard = STANDARD.iter().any(|package| function.starts_with(package));
        Self { place: Some(place.to_owned()), is_own: !is_library && !is_standard && !place.starts_with("..") }
    }

    /// The frame in a line, if it is one.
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
            // In Node.js, the fields of an error follow.
            return of_call(called.strip_suffix(" {").unwrap_or(called));
        }
        if let Some(rest) = text.strip_prefix("from ") {
            return rest.split_once(":in ").and_then(|(place, _)| numbered(place)).map(|place| Self::at(place, ""));
        }
        if text.starts_with('#') {
            return of_sanitizer(text);
        }
        of_go(text).or_else(|| of_elixir(text)).or_else(|| of_erlang(text))
    }
}

fn digits(text: &str) -> &str {
    &text[..text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len())]
}

/// The text, if it ends with the number of a line, and perhaps that of a column.
fn numbered(text: &str) -> Option<&str> {
    let (path, number) = text.rsplit_once(':')?;
    (!path.is_empty() && !number.is_empty() && digits(number) == number).then_some(text)
}

/// Java: `Node.handle(Node.java:12)`, Node.js: `handle (/src/node.js:2:44)` or `/src/node.js:2:44`, Rust:
/// `./src/main.rs:3:5`, .NET: `Node.Handle(Int32 i) in /src/Node.cs:line 12`.
fn of_call(called: &str) -> Option<Frame> {
    if let Some((place, number)) = called.rsplit_once(":line ") {
        let (function, path) = place.split_once(") in ")?;
        return Some(Frame::at(&format!("{path}:{}", digits(number)), function));
    }
    if let Some(place) = numbered(called) {
        return Some(Frame::at(place, ""));
    }
    let (function, place) = called.strip_suffix(')')?.rsplit_once('(')?;
    if function.contains(char::is_whitespace) && numbered(place).is_none() {
        return None;
    }
    Some(numbered(place).map_or(Frame { place: None, is_own: false }, |place| Frame::at(place, function)))
}

/// `#0 0x56080d9921ca in main /src/node.c:3:7`, `#1 add /src/node.c:4 (node+0x11e9) (BuildId: 1e83)`
fn of_sanitizer(text: &str) -> Option<Frame> {
    let (number, call) = text[1..].split_once(' ')?;
    if number.is_empty() || digits(number) != number {
        return None;
    }
    let module = call.find("+0x").and_then(|offset| call[..offset].rfind(" ("));
    let call = &call[..module.unwrap_or(call.len())];
    let path = call.find(" /").or_else(|| call.rfind(' ')).map_or("", |space| &call[space + 1..]);
    Some(numbered(path).map_or(Frame { place: None, is_own: false }, |place| Frame::at(place, "")))
}

/// `/src/main.go:33 +0x1d`
fn of_go(text: &str) -> Option<Frame> {
    let place = text.split_once(" +0x").map_or(text, |(place, _)| place);
    numbered(place).filter(|place| place.contains(".go:")).map(|place| Frame::at(place, ""))
}

/// Whether a path is in Go's standard library: below the folder `src` of an installation, in a package whose name has
/// no host. With `-trimpath` only that name is left.
fn is_of_go(place: &str) -> bool {
    let package = match place.split_once("/src/") {
        Some((root, package)) if root.split('/').any(|folder| folder == "go" || folder.starts_with("go1")) => package,
        Some((root, package)) if root.split('/').any(|folder| folder.starts_with("go-")) => package,
        _ if place.starts_with(['/', '.']) => return false,
        _ => place,
    };
    package.contains(".go:") && package.split_once('/').is_some_and(|(first, _)| !first.contains('.'))
}

/// `node.exs:2: Node.handle/1`, `(node 0.1.0) lib/node.ex:12: Node.handle/1`, `(elixir 1.19.4) lib/enum.ex:975: …`
fn of_elixir(text: &str) -> Option<Frame> {
    let is_standard = ["(elixir ", "(stdlib ", "(kernel ", "(mix "].iter().any(|package| text.starts_with(package));
    let text = if text.starts_with('(') { text.split_once(") ")?.1 } else { text };
    let (place, _) = text.split_once(": ")?;
    let is_source = place.contains(".ex:") || place.contains(".exs:");
    let place = numbered(place).filter(|_| is_source)?;
    Some(Frame { place: Some(place.to_owned()), is_own: !is_standard })
}

/// `{node,handle,1,[{file,"node.erl"},{line,4}]}` among others, `in call from node:handle/1 (node.erl, line 4)`
fn of_erlang(text: &str) -> Option<Frame> {
    if let Some((before, rest)) = text.split_once("[{file,\"") {
        let (file, rest) = rest.split_once("\"},{line,")?;
        let module = before.rsplit_once('{')?.1.split(',').next()?;
        return Some(Frame { place: Some(format!("{file}:{}", digits(rest))), is_own: !ERLANG.contains(&module) });
    }
    let call = text.strip_prefix("in function ").or_else(|| text.strip_prefix("in call from "))?.trim_start();
    let module = call.split_once(':').map_or("", |(module, _)| module);
    let place = call.strip_suffix(')').and_then(|call| call.rsplit_once('(')).map(|(_, place)| place);
    let place = place.map(|place| place.replace(", line ", ":"));
    let place = place.filter(|place| numbered(place).is_some());
    Some(Frame { is_own: place.is_some() && !ERLANG.contains(&module), place })
}
