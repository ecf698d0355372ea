//! Tests that failures lead to the faulty line of a program's source code.
//!
//! Each program in `source_lines/` takes the name of a bug, and a comment with that name ends the faulty line. The
//! variables `PYTHONS` and `GOS` list the interpreters and compilers to test with, separated by spaces.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt as _;

use serde_json::Value;
use test_support::binary::can_trace;
use test_support::prose::mentions;
use test_support::run::Folder;
use test_support::{binary, executables, tools};

const SOURCES: &str = concat!(env!("REPOSITORY"), "/tests/explain/source_lines");

/// A folder that holds a program named `node`, and its runs.
struct Program {
    folder: Folder,
    source: String,
}

impl Program {
    /// Runs a shell command that creates `node` from the source `$1`. Returns `None` if the tool cannot be used.
    fn build(file: &str, tool: &str, command: &str) -> Option<Self> {
        if !tools::has("source lines", tool) || !can_trace("source lines") {
            return None;
        }
        let (folder, source) = (Folder::new(), format!("{SOURCES}/{file}"));
        let built = executables::build(tool, command, &[source.as_str().into()]).expect("the program builds");
        executables::copy(&built, &folder.path().join("node"));
        Some(Self { folder, source })
    }

    fn python(file: &str, python: &str) -> Option<Self> {
        Self::build(file, python, r#"printf '#!/bin/sh\nexec "%s" -B "%s" "$@"\n' "$TOOL" "$1" >node; chmod +x node"#)
    }

    fn go(go: &str) -> Option<Self> {
        Self::build("node.go", go, r#""$TOOL" build -o node "$1""#)
    }

    fn c() -> Option<Self> {
        Self::build("node.c", "cc", r#"cc -g -pthread -o node "$1""#)
    }

    /// Returns the number and the text of the line that has a bug.
    fn line(&self, bug: &str) -> (u32, String) {
        let text = fs::read_to_string(&self.source).expect("the source exists");
        let (line, source) = (1..).zip(text.lines()).find(|(_, line)| line.ends_with(&format!(" {bug}"))).expect(bug);
        (line, source.trim().to_owned())
    }

    fn place(&self, bug: &str) -> String {
        format!("{}:{}", self.source, self.line(bug).0)
    }

    /// Tests the program with a bug, and returns the printed report.
    fn test(&self, bug: &str) -> String {
        let nodes = if bug == "floods" { 2 } else { 1 };
        self.folder
            .run(&format!(
                "test -w echo --node-count {nodes} --rate 10 --time-limit 12 --virtual-time --seed 1 --experiments 0 \
             --strict --junit junit.xml --bin ./node -- {bug}"
            ))
            .stdout
    }

    /// Tests the program with a bug, and returns the site of the wrong reply.
    fn reply_site(&self, bug: &str) -> Value {
        let printed = self.test(bug);
        let explanations: Value = serde_json::from_str(&self.folder.run("explain --json").stdout).expect("JSON");
        let mut steps = explanations[0]["steps"].as_array().expect("steps").iter();
        steps.find_map(|step| step["sites"].get(0)).expect(&printed).clone()
    }

    /// Asserts that the report's first site, in every format, is the faulty line, and that no other place is blamed.
    fn assert_finds(&self, bug: &str) {
        let printed = self.test(bug);
        let place = self.place(bug);
        let junit = self.folder.read("junit.xml");
        for report in [&printed, &self.folder.run("explain").stdout, &junit] {
            assert!(mentions(report, &format!("at {place}")), "{bug} is at {place}:\n{report}");
        }

        let explanations: Value = serde_json::from_str(&self.folder.run("explain --json").stdout).expect("JSON");
        let steps = explanations[0]["steps"].as_array().expect("steps");
        let sites = std::iter::once(&explanations[0]).chain(steps).filter_map(|it| it["sites"].as_array()).flatten();
        let places: Vec<_> = sites.map(|site| &site["places"][0]).collect();
        let (line, source) = self.line(bug);
        let is_faulty = |place: &&Value| place["line"] == line && place["source"] == source;
        assert!(!places.is_empty() && places.iter().all(is_faulty), "{bug}: {places:#?}\n{printed}");
    }
}

fn tools(variable: &str, default: &str) -> Vec<String> {
    tools::words(std::env::var(variable).as_deref().unwrap_or(default))
}

fn assert_finds_in_python(bugs: &[&str]) {
    for program in tools("PYTHONS", "python3").iter().filter_map(|python| Program::python("node.py", python)) {
        for &bug in bugs {
            program.assert_finds(bug);
        }
    }
}

#[test]
fn hangs_wrong_replies_and_crashes_in_python_lead_to_their_line() {
    assert_finds_in_python(&["hangs", "lies", "crashes"]);
}

#[test]
fn floods_and_stray_prints_in_python_lead_to_their_line() {
    assert_finds_in_python(&["floods", "prints"]);
}

#[test]
fn a_program_whose_path_is_not_utf8_has_source_lines() {
    let Some(program) = Program::c() else { return };
    let launcher = program.folder.join("node");
    fs::rename(&launcher, program.folder.join(OsStr::from_bytes(b"caf\xe9"))).expect("rename the program");
    executables::script(&launcher, r#"exec "$(dirname "$0")"/caf* "$@""#);
    program.assert_finds("lies");
}

#[test]
fn a_node_that_never_starts_leads_to_its_line() {
    let Some(program) = Program::python("node.py", "python3") else { return };
    let printed = program.test("dawdles");
    assert!(mentions(&printed, &format!("waits at {}", program.place("dawdles"))), "{printed}");
}

#[test]
fn a_race_leads_to_thread_switches_and_to_the_line_at_which_a_thread_was_suspended() {
    let Some(program) = Program::build("race.c", "cc", r#"cc -g -pthread -o node "$1""#) else { return };
    let printed = program
        .folder
        .run(
            "test -w unique-ids --node-count 1 --concurrency 4 --rate 2000 --time-limit 1 --processors 4 --jitter none \
         --virtual-time --seed 1 --bin ./node",
        )
        .stdout;
    assert!(mentions(&printed, "(a thread is suspended at that instruction of this build)"), "{printed}");
    assert!(mentions(&printed, &format!("was suspended at {}:", program.source)), "{printed}");
}

fn assert_unreached_branches_are_listed(program: &Program) {
    program.test("lies");
    let listed = program.folder.run("explain --unreached").stdout;
    let [skipped, taken] = ["hangs", "lies"].map(|bug| format!("starting at {} ", program.place(bug)));
    assert!(mentions(&listed, &skipped) && !mentions(&listed, &taken), "{listed}");
}

#[test]
fn the_branches_that_never_ran_are_listed_for_c() {
    let Some(program) = Program::c() else { return };
    assert_unreached_branches_are_listed(&program);
}

#[test]
fn the_branches_that_never_ran_are_listed_for_python_and_go() {
    let pythons = tools("PYTHONS", "python3").into_iter().map(|python| Program::python("node.py", &python));
    for program in pythons.chain(tools("GOS", "go").iter().map(|go| Program::go(go))).flatten() {
        assert_unreached_branches_are_listed(&program);
    }
}

#[test]
fn the_branches_of_a_program_are_listed_before_those_of_its_library() {
    if !super::is_possible() {
        return;
    }
    // The program's name comes after `node.py` in the alphabet. A single node sends nothing to its peers.
    let run = super::Run::of("txn_leader.py", "-w txn-rw-register --node-count 1 --time-limit 1", 1);
    let listed = run.explained(&["--unreached"]);
    let (own, library) = (listed.rfind("txn_leader.py:"), listed.find("node.py:"));
    assert!(own.is_some() && own < library, "{listed}");
}

#[test]
fn a_replay_finds_the_source_lines_of_a_passing_test_unless_the_program_has_changed() {
    let Some(program) = Program::python("node.py", "python3") else { return };
    let test = "test -w echo --node-count 1 --rate 0.01 --time-limit 1 --virtual-time --seed 1 --bin ./node -- lies";
    let printed = program.folder.run(test).stdout;
    assert!(mentions(&printed, "Everything looks good"), "{printed}");
    let has_place = |line: &str| program.folder.run(line).stdout.contains(&program.source);
    assert_eq!(["explain --op 0", "explain --op 0 --replay"].map(has_place), [false, true]);

    let script = program.folder.path().join("node");
    executables::script(&script, "");
    for line in ["explain --op 0 --replay", "explain --unreached", "debug --op 0"] {
        let printed = program.folder.run(line).stdout;
        assert!(mentions(&printed, "sent different messages") && !printed.contains(&program.source), "{printed}");
    }
}

/// Stops a replay as it sends the wrong reply, and asserts that the printed debugger command shows the faulty line.
fn assert_debugger_shows_the_wrong_reply(program: Option<Program>, debugger: &str, script: &str) {
    let Some(program) = program else { return };
    if !tools::has("core files", debugger) {
        return;
    }
    program.test("lies");
    let mut debug = program.folder.command();
    debug.args(["debug", "--op", "5"]).env("TMPDIR", program.folder.path());
    let printed = test_support::run::Outcome::of(&mut debug).stdout;
    let command = printed.lines().last().filter(|line| line.starts_with(debugger)).expect(&printed);
    let output = binary::shell(program.folder.path(), &script.replace("COMMAND", command)).output();
    let output = output.expect("a shell");
    let place = program.place("lies");
    let (_, place) = place.rsplit_once('/').expect("an absolute path");
    assert!(String::from_utf8_lossy(&output.stdout).contains(place), "{command}: {output:?}");
}

#[test]
fn gdb_opens_the_core_file_of_a_c_program() {
    assert_debugger_shows_the_wrong_reply(Program::c(), "gdb", "COMMAND -batch -ex backtrace");
}

#[test]
fn py_spy_opens_the_core_file_of_a_python_program() {
    assert_debugger_shows_the_wrong_reply(Program::python("node.py", "python3"), "py-spy", "COMMAND");
}

#[test]
fn dlv_opens_the_core_file_of_a_go_program() {
    let script = "echo stack | COMMAND --allow-non-terminal-interactive --check-go-version=false";
    assert_debugger_shows_the_wrong_reply(Program::go("go"), "dlv", script);
}

#[test]
fn an_instant_that_the_run_does_not_have_is_rejected_with_the_reason() {
    let Some(program) = Program::c() else { return };
    program.test("lies");
    for (instant, reason) in [
        ("--at 1000s", "the test ended before that instant"),
        ("--at soon", "\"--at soon\": Must be a duration"),
        ("--message 99999", "no message 99999"),
        ("--op 99999", "no client operation with index 99999"),
        ("--at 1s --node n7", "no node named"),
    ] {
        let printed = program.folder.run(&format!("debug {instant}")).stdout;
        assert!(mentions(&printed, reason), "{printed}");
    }
    program.folder.run("test -w echo --time-limit 1 --virtual-time");
    assert!(mentions(&program.folder.run("debug --at 0s").stdout, "it cannot be replayed"));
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
    for program in tools("GOS", "go").iter().filter_map(|go| Program::go(go)) {
        for bug in ["hangs", "lies", "floods", "crashes", "exits"] {
            program.assert_finds(bug);
        }
    }
}

#[test]
fn hangs_and_wrong_replies_in_c_cpp_and_rust_lead_to_their_line() {
    let cpp = Program::build("node.c", "c++", r#"c++ -x c++ -g -O2 -pthread -o node "$1""#);
    let rust = Program::build("node.rs", "rustc", r#"rustc -g --edition 2021 -o node "$1""#);
    for program in [Program::c(), cpp, rust].iter().flatten() {
        for bug in ["hangs", "lies"] {
            program.assert_finds(bug);
        }
    }
}

#[test]
fn a_message_from_a_writer_thread_leads_to_the_line_that_queued_it() {
    let rust = Program::build("writer.rs", "rustc", r#"rustc -g --edition 2021 -o node "$1""#);
    let pythons = tools("PYTHONS", "python3").into_iter().map(|python| Program::python("writers.py", &python));
    for program in pythons.chain([rust]).flatten() {
        let site = program.reply_site("queue");
        assert!(site["event"] == "woken" && site["places"][0]["line"] == program.line("enqueues").0, "{site:#}");
    }
}

#[test]
fn the_line_of_a_writer_thread_is_no_origin_even_if_the_test_has_one_type_of_reply() {
    let Some(program) = Program::build("writer.rs", "rustc", r#"rustc -g --edition 2021 -o node "$1""#) else { return };
    for (mode, reason) in [("one-line", "shared"), ("own-init", "either-thread")] {
        let site = program.reply_site(mode);
        assert!(site["event"] == "written" && site["reason"] == reason, "{site:#}");
        assert_eq!(site["woken_at"]["line"], program.line("one-line").0, "{site:#}");
    }
}

#[test]
fn a_message_without_a_place_gets_the_reason_in_every_format() {
    let Some(program) = Program::python("writers.py", "python3") else { return };
    for (mode, reason) in [("executor", "only library code"), ("buffer", "together with other lines")] {
        let printed = program.test(mode);
        let junit = fs::read_to_string(program.folder.path().join("junit.xml")).expect("a report");
        for report in [&printed, &program.folder.run("explain").stdout, &junit] {
            assert!(mentions(report, reason) && !report.contains(&program.source), "{report}");
        }
    }
}

#[test]
fn a_segmentation_fault_leads_to_its_line() {
    Program::c().inspect(|program| program.assert_finds("crashes"));
}

#[test]
fn a_program_without_debug_information_gets_a_remedy_and_no_place() {
    let c = Program::build("node.c", "cc", r#"cc -pthread -o node "$1""#);
    let go = Program::build("node.go", "go", r#"go build -ldflags '-s -w' -o node "$1""#);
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
    let command = r#"(echo '#!/usr/bin/env python3'; sed "s/.x1b/$(printf '\033')/" "$1") >node; chmod +x node"#;
    let Some(program) = Program::build("node.py", "python3", command) else { return };
    program.test("lies");
    fs::remove_file(program.folder.path().join("node")).expect("remove the program");
    let explained = program.folder.run("explain").stdout;
    assert!(mentions(&explained, "[31m<b>\"}) # lies") && !explained.contains('\x1b'), "{explained}");
}

#[test]
fn an_interpreter_with_debug_information_gets_no_place() {
    // The C program stands in for Node.js, whose builds do not all have debug information.
    let command = r#"echo 'void napi_create_object(void) {}' >api.c; cc -g -pthread -o node "$1" api.c"#;
    let Some(program) = Program::build("node.c", "cc", command) else { return };
    let printed = program.test("hangs");
    assert!(mentions(&printed, "stacks of Node.js programs cannot be read") && !printed.contains(SOURCES), "{printed}");
}
