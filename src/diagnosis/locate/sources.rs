//! Reads the text of source lines.

use std::collections::HashMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use gossip_gloomers_checker::quote::truncate_chars;
use gossip_gloomers_checker::text_file;
use gossip_gloomers_inspector::Frame;
use gossip_gloomers_simulator::cluster::program::executable::read_header;

use crate::explain::Place;

/// The maximum size of a source file that is read, in bytes.
const MAX_FILE_BYTES: u64 = 4 << 20;
/// The maximum length of a quoted line, in characters.
const MAX_LINE_CHARS: usize = 160;
/// The maximum number of lines that are searched for the start of a statement: enough for a message with many fields.
const MAX_STATEMENT_LINES: usize = 30;
/// The maximum length of a function's name, in characters. Names in C++ and Rust include their type arguments.
const MAX_FUNCTION_CHARS: usize = 60;

/// The extensions of source files that are read when they run, so that they cannot be newer than the running code.
const SCRIPTS: [&str; 4] = ["py", "js", "mjs", "rb"];

/// The source files of a test's programs.
#[derive(Debug)]
pub(super) struct Sources {
    /// When the oldest program was compiled, or `None` if all are scripts. A file that was changed later may have other
    /// lines.
    compiled: Option<SystemTime>,
    /// The folder to which paths are made relative.
    folder: Option<PathBuf>,
    files: HashMap<PathBuf, Option<String>>,
}

impl Sources {
    /// Creates an empty cache of source files. Notes when the oldest binary among the `programs` was built, so that
    /// sources that were edited later can be recognized.
    pub(super) fn new(programs: &[PathBuf]) -> Self {
        // Unlike a script, a binary has a NUL byte in its header.
        let is_binary = |program: &&PathBuf| read_header(program).is_ok_and(|header| header.contains(&0));
        let compiled =
            programs.iter().filter(is_binary).filter_map(|program| fs::metadata(program).ok()?.modified().ok());
        Self { compiled: compiled.min(), folder: std::env::current_dir().ok(), files: HashMap::new() }
    }

    pub(super) fn place(&mut self, Frame { file, line, function }: &Frame) -> Place {
        let function = if function.is_empty() { None } else { Some(short_name(function)) };
        Place { function, ..self.place_at(file, *line) }
    }

    /// Returns the places of the two innermost frames.
    pub(super) fn place_and_caller(&mut self, stack: &[Frame]) -> Vec<Place> {
        stack.iter().take(2).map(|frame| self.place(frame)).collect()
    }

    /// Returns the text of a source file, unless the file cannot be read or has changed since it was compiled.
    pub(super) fn text(&mut self, file: &str) -> Option<&str> {
        self.files.entry(file.into()).or_insert_with(|| read(Path::new(file), self.compiled)).as_deref()
    }

    pub(super) fn place_at(&mut self, file: &str, line: u32) -> Place {
        let path = Path::new(file);
        let source = self.text(file).and_then(|text| quotation(text, line as usize));
        let short = self.folder.as_ref().and_then(|folder| path.strip_prefix(folder).ok()).unwrap_or(path);
        Place { file: short.to_string_lossy().into_owned(), line, function: None, source }
    }
}

/// Quotes the line with this number. A line that continues a chain of calls, such as `.await`, is quoted from the start
/// of its statement.
fn quotation(text: &str, number: usize) -> Option<String> {
    let index = number.checked_sub(1)?;
    let lines: Vec<_> = text.lines().take(number).map(str::trim).collect();
    let line = *lines.get(index)?;

    let statement = if continues_chain(line) { last_statement(&lines) } else { None };
    let code = statement.as_deref().unwrap_or(line);
    Some(truncate_chars(&code.replace('\t', " "), MAX_LINE_CHARS))
}

fn continues_chain(line: &str) -> bool {
    let rest = line.trim_start_matches([')', ']', '}']);
    rest.starts_with(['.', '?']) && !rest.starts_with("..")
}

/// Joins the last of the lines with the earlier lines of its statement. The statement starts at the nearest line that
/// opens all of its brackets and continues neither a chain nor an assignment. Returns `None` if there is none.
fn last_statement(lines: &[&str]) -> Option<String> {
    let mut joined = String::new();
    // The number of closing brackets in `joined` whose opening brackets are further up.
    let mut unopened = 0;

    let backwards = lines.iter().rev().take(MAX_STATEMENT_LINES).map(|line| code_and_brackets(line));
    let mut backwards = backwards.filter(|(code, _)| !code.is_empty()).peekable();
    while let Some((code, brackets)) = backwards.next() {
        joined = join_code(code, &joined);
        unopened = count_unopened(&brackets, unopened);

        let continues_assignment = backwards.peek().is_some_and(|(above, _)| above.ends_with('='));
        if unopened == 0 && !continues_chain(code) && !continues_assignment {
            return Some(joined);
        }
    }
    None
}

/// Returns how many closing brackets lack an opening one, from the start of a line with these `brackets` onward.
/// `unopened_below` is that number for the lines below. An opening bracket that is never closed is ignored.
fn count_unopened(brackets: &str, unopened_below: usize) -> usize {
    brackets.chars().rfold(unopened_below, |unopened, bracket| match bracket {
        ')' | ']' | '}' => unopened + 1,
        _ => unopened.saturating_sub(1),
    })
}

/// Joins two consecutive pieces of code, with a space unless they meet in a chain of calls or just inside brackets.
fn join_code(left: &str, right: &str) -> String {
    let needs_no_space = right.is_empty() || right.starts_with(['.', '?', ')', ']']) || left.ends_with(['(', '[']);
    if needs_no_space { format!("{left}{right}") } else { format!("{left} {right}") }
}

/// Returns a line without its `//` comment, and the brackets in that code that are outside double quotes.
fn code_and_brackets(line: &str) -> (&str, String) {
    let mut brackets = String::new();
    let mut is_quoted = false;
    let mut is_escaped = false;
    for (offset, letter) in line.char_indices() {
        match letter {
            _ if is_escaped => is_escaped = false,
            '\\' => is_escaped = true,
            '"' => is_quoted = !is_quoted,
            '/' if !is_quoted && line[offset..].starts_with("//") => return (line[..offset].trim_end(), brackets),
            '(' | '[' | '{' | ')' | ']' | '}' if !is_quoted => brackets.push(letter),
            _ => {}
        }
    }
    (line, brackets)
}

/// Shortens the name of a function by leaving out the path of a Go package, or the trait of a Rust method.
fn short_name(function: &str) -> String {
    // A method of a trait has the form `<Owner as Trait>::method`.
    if let Some(qualified) = function.strip_prefix('<')
        && let Some((owner, _)) = qualified.split_once(" as ")
        && let Some((_, method)) = qualified.rsplit_once(">::")
    {
        return truncate_chars(&format!("{owner}::{method}"), MAX_FUNCTION_CHARS);
    }
    let name = function.rsplit_once('/').map_or(function, |(_, name)| name);
    truncate_chars(name.trim_prefix("main."), MAX_FUNCTION_CHARS)
}

/// Reads a source file, unless it has changed since the program was `compiled`, so that its lines may have moved.
/// A relative path is not read, because the folder that it starts from is unknown.
fn read(path: &Path, compiled: Option<SystemTime>) -> Option<String> {
    let metadata = fs::metadata(path).ok()?;
    if !path.is_absolute() || !metadata.is_file() || metadata.len() > MAX_FILE_BYTES {
        return None;
    }

    // A script is loaded when it runs, so its age does not matter.
    let is_script = path.extension().is_some_and(|extension| SCRIPTS.iter().any(|script| extension == *script));
    if !is_script
        && let Some(compiled) = compiled
        && metadata.modified().ok()? > compiled
    {
        return None;
    }
    text_file::read(path).ok()
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::time::Duration;

    use super::*;

    fn quote_last(code: &str) -> String {
        quotation(&format!("before();\n{code}\nafter();"), code.lines().count() + 1).expect("the line exists")
    }

    #[test]
    fn a_chain_of_calls_is_quoted_from_the_start_of_its_statement() {
        for (code, expected) in [
            ("node\n  // why (\n  .send(a) // how\n  .await", "node.send(a).await"),
            ("send(\n  \"\\\"(//\",\n  Body {\n    a\n  }\n)\n.await?;", r#"send("\"(//", Body { a }).await?;"#),
            ("let a =\n  call(|| {\n    b();\n  }).await;", "let a = call(|| { b(); }).await;"),
            ("if a {\n  send(a); // why", "send(a); // why"),
            ("if a {\n  b();\n}", "}"),
            ("def f():\n  ...", "..."),
        ] {
            assert_eq!(quote_last(code), expected);
        }
        assert_eq!([quotation("a", 0), quotation("a", 2)], [None, None]);
    }

    #[test]
    fn only_the_line_itself_is_quoted_from_a_very_long_statement() {
        let chain = |calls| quote_last(&format!("a{}", "\n.b()".repeat(calls)));
        assert!(chain(MAX_STATEMENT_LINES - 1).starts_with("a.b()"));
        assert_eq!(chain(MAX_STATEMENT_LINES), ".b()");
    }

    #[test]
    fn a_line_is_quoted_only_from_a_small_file_that_is_older_than_the_compiled_program() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let [program, source] = ["node", "main.go"].map(|name| folder.path().join(name));
        let write = |path: &Path, text: &str, second| {
            let time = SystemTime::UNIX_EPOCH + Duration::from_secs(second);
            fs::write(path, text).and_then(|()| File::open(path)?.set_modified(time)).expect("write a file");
        };
        let quoted = |padding: u64, second| {
            write(&source, &format!("a\r\n\tb {}", " ".repeat(usize::try_from(padding).expect("a few MiB"))), second);
            Sources::new(std::slice::from_ref(&program)).place_at(source.to_str().expect("UTF-8"), 2).source
        };
        write(&program, "\x7fELF\0", 10);
        assert_eq!(quoted(MAX_FILE_BYTES - 6, 10).as_deref(), Some("b"));
        assert_eq!([quoted(MAX_FILE_BYTES - 5, 10), quoted(0, 11)], [None, None]);
        write(&program, "#!/bin/sh", 10);
        assert_eq!(quoted(0, 11).as_deref(), Some("b"));
    }
}
