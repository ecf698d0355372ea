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
    pub(super) fn of(programs: &[PathBuf]) -> Self {
        let is_binary = |program: &&PathBuf| read_header(program).is_ok_and(|header| header.contains(&0));
        let compiled =
            programs.iter().filter(is_binary).filter_map(|program| fs::metadata(program).ok()?.modified().ok());
        Self { compiled: compiled.min(), folder: std::env::current_dir().ok(), files: HashMap::new() }
    }

    pub(super) fn place(&mut self, Frame { file, line, function }: &Frame) -> Place {
        Place { function: (!function.is_empty()).then(|| short_name(function)), ..self.place_at(file, *line) }
    }

    /// Returns the text of a source file, unless the file cannot be read or has changed since it was compiled.
    pub(super) fn text(&mut self, file: &str) -> Option<&str> {
        self.files.entry(file.into()).or_insert_with(|| read(Path::new(file), self.compiled)).as_deref()
    }

    pub(super) fn place_at(&mut self, file: &str, line: u32) -> Place {
        let path = Path::new(file);
        let source =
            self.text(file).zip(line.checked_sub(1)).and_then(|(text, index)| text.lines().nth(index as usize));
        let source = source.map(|source| truncate_chars(&source.trim().replace('\t', " "), MAX_LINE_CHARS));
        let short = self.folder.as_ref().and_then(|folder| path.strip_prefix(folder).ok()).unwrap_or(path);
        Place { file: short.to_string_lossy().into_owned(), line, function: None, source }
    }
}

/// Shortens the name of a function by leaving out the path of a Go package, or the trait of a Rust method.
fn short_name(function: &str) -> String {
    let of_trait = || Some((function.strip_prefix('<')?.split_once(" as ")?.0, function.rsplit_once(">::")?.1));
    if let Some((owner, method)) = of_trait() {
        return truncate_chars(&format!("{owner}::{method}"), MAX_FUNCTION_CHARS);
    }
    let name = function.rsplit_once('/').map_or(function, |(_, name)| name);
    truncate_chars(name.strip_prefix("main.").unwrap_or(name), MAX_FUNCTION_CHARS)
}

/// Reads a source file. A relative path is not read, because the folder that it starts from is unknown.
fn read(path: &Path, compiled: Option<SystemTime>) -> Option<String> {
    let file =
        fs::metadata(path).ok().filter(|file| path.is_absolute() && file.is_file() && file.len() <= MAX_FILE_BYTES)?;
    let is_script = path.extension().is_some_and(|extension| SCRIPTS.iter().any(|script| extension == *script));
    let is_current =
        is_script || compiled.is_none_or(|compiled| file.modified().is_ok_and(|changed| changed <= compiled));
    is_current.then(|| text_file::read(path).ok())?
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::time::Duration;

    use super::*;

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
            Sources::of(std::slice::from_ref(&program)).place_at(source.to_str().expect("UTF-8"), 2).source
        };
        write(&program, "\x7fELF\0", 10);
        assert_eq!(quoted(MAX_FILE_BYTES - 6, 10).as_deref(), Some("b"));
        assert_eq!([quoted(MAX_FILE_BYTES - 5, 10), quoted(0, 11)], [None, None]);
        write(&program, "#!/bin/sh", 10);
        assert_eq!(quoted(0, 11).as_deref(), Some("b"));
    }
}
