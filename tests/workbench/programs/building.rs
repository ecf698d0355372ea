//! Finds or builds the executables of the test programs.

use std::path::{Path, PathBuf};

use test_support::run::Folder;
use test_support::skip::skip;
use test_support::{built, executables, tools};

use super::{SOURCES, can_trace};

/// Returns an empty temporary folder, and the executable of the program `name` from `tests/programs`. All tests share
/// the executable.
///
/// Returns `None` and prints a skip notice if the language is not installed or tracing is forbidden.
pub(super) fn program(name: &str) -> Option<(Folder, PathBuf)> {
    if !can_trace() {
        return None;
    }
    let source = Path::new(SOURCES).join(name);
    let (_, extension) = name.rsplit_once('.').expect("has an extension");
    let needed_tools: &[&str] = match extension {
        "py" => &["python3"],
        "rb" => &["ruby"],
        "js" | "ts" => &["node"],
        "go" => &["go"],
        "java" => &["javac"],
        _ => &[],
    };
    if !needed_tools.iter().all(|tool| tools::has(&format!("{name} in virtual time"), tool)) {
        return None;
    }

    let executable = match extension {
        "py" | "rb" | "js" => source,
        "c" => compile_c(name, "")?,
        "go" => build("go", GO_BUILD, &[name]),
        "java" => {
            let class = source.file_stem().expect("the file is named after its class").display();
            let compile = r#"javac -J-XX:TieredStopAtLevel=1 -d . "$1""#;
            build("javac", &format!("{compile} && {}", launcher(&format!("java -cp {SCRIPT_FOLDER} {class}"))), &[name])
        }
        "ts" => {
            // The Node.js of a Linux distribution can be too old to run TypeScript.
            if tools::probe("node --eval 'let typed: number'").is_none() {
                skip(&format!("{name} in virtual time"), "node-with-typescript");
                return None;
            }
            let copy = r#"cp "$1" node.ts"#;
            build("node", &format!("{copy} && {}", launcher(&format!("node {SCRIPT_FOLDER}/node.ts"))), &[name])
        }
        // The only Rust program that is built this way is an example of this crate.
        "rs" => built::example("first_node"),
        other => panic!("no language for .{other}"),
    };
    Some((Folder::new(), executable))
}

/// The expression by which the launchers of docs/getting-started.md find their own folder.
const SCRIPT_FOLDER: &str = r#""$(dirname "$0")""#;

/// Returns a shell command that writes the script `node`, which runs `command`.
fn launcher(command: &str) -> String {
    format!("cat >node <<'END'\n#!/bin/sh\nexec {command}\nEND\nchmod +x node")
}

/// The shell command that builds a Go program, for [`build`].
pub(super) const GO_BUILD: &str = r#"go build -o node "$@""#;

/// Builds files of `tests/programs` as [`executables::build`] does. The build must succeed.
pub(super) fn build(tool: &str, line: &str, names: &[&str]) -> PathBuf {
    let sources: Vec<_> = names.iter().map(|name| Path::new(SOURCES).join(name)).collect();
    executables::build(tool, line, &sources).unwrap_or_else(|error| panic!("{error}"))
}

/// Compiles the C or C++ program `name` with further options. Returns `None` and prints a skip notice if the compiler
/// or a library is missing.
pub(super) fn compile_c(name: &str, options: &str) -> Option<PathBuf> {
    let (subject, source) = (format!("{name} in virtual time"), Path::new(SOURCES).join(name));
    let compiler = if source.extension().is_some_and(|extension| extension == "cc") { "c++" } else { "cc" };
    if !tools::has(&subject, compiler) {
        return None;
    }
    let built = executables::build(compiler, &format!(r#""$TOOL" -O1 -pthread -o node "$1" {options}"#), &[source]);
    // Static linking and sanitizers need libraries that a compiler may lack.
    let special = options.split(' ').find(|option| *option == "-static" || option.starts_with("-fsanitize"));
    let fail = |error: &String| skip(&subject, &format!("{compiler}{}", special.expect(error)));
    built.inspect_err(fail).ok()
}
