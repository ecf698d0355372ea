//! Tests that failures lead to the faulty line of a program's source code.
//!
//! Each program in `source_lines/` takes the name of a bug, and a comment with that name ends the faulty line. The
//! variables `PYTHONS` and `GOS` list the interpreters and compilers to test with, separated by spaces.

use std::fs;
use std::process::Command;

use serde_json::Value;

use crate::explain::run::is_possible;
use crate::prose::mentions;
use crate::skip::skip;

const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/explain/source_lines");

/// A folder that holds a program named `node`, and its runs.
struct Program {
    folder: tempfile::TempDir,
    source: String,
}

impl Program {
    /// Runs a shell command that creates `node` from `$SOURCE`. Returns `None` if the tool cannot be used.
    fn build(file: &str, tool: &str, command: &str) -> Option<Self> {
        if Command::new(tool).arg("--version").output().is_err() {
            skip("source lines", tool);
            return None;
        }
        let (folder, source) = (tempfile::tempdir().expect("a temporary folder"), format!("{SOURCES}/{file}"));
        let mut shell = Command::new("sh");
        shell.args(["-c", command]).env("SOURCE", &source).env("TOOL", tool).current_dir(folder.path());
        assert!(shell.status().expect("a shell").success(), "{command}");
        is_possible().then_some(Self { folder, source })
    }

    fn python(file: &str, python: &str) -> Option<Self> {
        Self::build(
            file,
            python,
            r#"printf '#!/bin/sh\nexec "%s" -B "%s" "$@"\n' "$TOOL" "$SOURCE" >node; chmod +x node"#,
        )
    }

    fn gloomers(&self, line: &str) -> String {
        let output = crate::binary::command().args(line.split(' ')).current_dir(self.folder.path()).output();
        String::from_utf8(output.expect("gloomers starts").stdout).expect("UTF-8")
    }

    /// Tests the program with a bug, and returns the printed report.
    fn test(&self, bug: &str) -> String {
        let nodes = if bug == "floods" { 2 } else { 1 };
        self.gloomers(&format!(
            "test -w echo --node-count {nodes} --rate 10 --time-limit 12 --virtual-time --seed 1 --experiments 0 \
             --strict --junit junit.xml --bin ./node -- {bug}"
        ))
    }

    /// Asserts that the report's first site, in every format, is the faulty line, and that no other place is blamed.
    fn assert_finds(&self, bug: &str) {
        let text = fs::read_to_string(&self.source).expect("the source exists");
        let (line, source) = (1..).zip(text.lines()).find(|(_, line)| line.ends_with(&format!(" {bug}"))).expect(bug);
        let (printed, place) = (self.test(bug), format!("{}:{line}", self.source));
        let junit = fs::read_to_string(self.folder.path().join("junit.xml")).expect("a report");
        for report in [&printed, &self.gloomers("explain"), &junit] {
            assert!(mentions(report, &format!("at {place}")), "{bug} is at {place}:\n{report}");
        }
        let explanations: Value = serde_json::from_str(&self.gloomers("explain --json")).expect("JSON");
        let steps = explanations[0]["steps"].as_array().expect("steps");
        let sites = std::iter::once(&explanations[0]).chain(steps).filter_map(|it| it["sites"].as_array()).flatten();
        let places: Vec<_> = sites.map(|site| &site["places"][0]).collect();
        let is_faulty = |place: &&Value| place["line"] == line && place["source"] == source.trim();
        assert!(!places.is_empty() && places.iter().all(is_faulty), "{bug}: {places:#?}\n{printed}");
    }
}

fn tools(variable: &str, default: &str) -> Vec<String> {
    std::env::var(variable).as_deref().unwrap_or(default).split(' ').map(str::to_owned).collect()
}

#[test]
fn hangs_wrong_replies_floods_and_crashes_in_python_lead_to_their_line() {
    for program in tools("PYTHONS", "python3").iter().filter_map(|python| Program::python("node.py", python)) {
        ["hangs", "lies", "floods", "crashes"].into_iter().for_each(|bug| program.assert_finds(bug));
    }
}

#[test]
fn a_hanging_coroutine_leads_to_its_line() {
    for program in tools("PYTHONS", "python3").iter().filter_map(|python| Program::python("tasks.py", python)) {
        program.assert_finds("hangs");
    }
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn an_endless_loop_leads_to_its_line() {
    Program::python("node.py", "python3").inspect(|program| program.assert_finds("spins"));
}

#[test]
fn hangs_wrong_replies_floods_and_crashes_in_go_lead_to_their_line() {
    let build = |go: &String| Program::build("node.go", go, r#""$TOOL" build -o node "$SOURCE""#);
    for program in tools("GOS", "go").iter().filter_map(build) {
        ["hangs", "lies", "floods", "crashes"].into_iter().for_each(|bug| program.assert_finds(bug));
    }
}

#[test]
fn hangs_and_wrong_replies_in_c_and_rust_lead_to_their_line() {
    let c = Program::build("node.c", "cc", r#"cc -g -pthread -o node "$SOURCE""#);
    let rust = Program::build("node.rs", "rustc", r#"rustc -g --edition 2021 -o node "$SOURCE""#);
    for program in [c, rust].iter().flatten() {
        ["hangs", "lies"].into_iter().for_each(|bug| program.assert_finds(bug));
    }
}

#[test]
fn a_program_without_debug_information_gets_a_remedy_and_no_place() {
    let c = Program::build("node.c", "cc", r#"cc -pthread -o node "$SOURCE""#);
    let go = Program::build("node.go", "go", r#"go build -ldflags '-s -w' -o node "$SOURCE""#);
    for program in [c, go].iter().flatten() {
        let printed = program.test("hangs");
        assert!(
            mentions(&printed, "has no debug information; build it with") && !printed.contains(SOURCES),
            "{printed}"
        );
    }
}

#[test]
fn a_stored_run_keeps_its_source_text_and_prints_it_as_text() {
    let command = r#"(echo '#!/usr/bin/env python3'; sed "s/.x1b/$(printf '\033')/" "$SOURCE") >node; chmod +x node"#;
    let Some(program) = Program::build("node.py", "python3", command) else { return };
    program.test("lies");
    fs::remove_file(program.folder.path().join("node")).expect("remove the program");
    let explained = program.gloomers("explain");
    assert!(mentions(&explained, "[31m<b>\"}) # lies") && !explained.contains('\x1b'), "{explained}");
}
