//! Runs a table of bugs through every command that gives a verdict, before and after edits that keep the bug. No
//! command may pass a bug or change its kind, and every command must pass the fix. `bug_and_fix.py` has the programs.
//!
//! A plain `test` runs to its end and the other commands end at a final failure, so their verdicts are compared too.

mod test_kit;

use std::fs;

use serde_json::Value;
use test_support::binary::can_trace_python;
use test_support::prose::mentions;
use test_support::run::{Folder, Outcome};

use super::regressions::{printed, run};

/// The kind of the bug that the edit `second` adds.
const SECOND: &str = "facts:monotonic-second";

struct Bug {
    name: &'static str,
    /// The options of a test and of a swarm that show the bug.
    options: &'static str,
    /// A challenge that the bug misses, and that the fix meets.
    challenge: Option<&'static str>,
    /// The start of the name of the bug's kind.
    kind: &'static str,
    /// Words that a report on the bug contains.
    finding: &'static str,
    /// The hints that are true of the bug. A report has no others.
    hints: &'static [&'static str],
    /// The edits that keep the bug, besides those of [`COMMON_EDITS`]. The first one is run before each merge.
    edits: &'static [&'static str],
    /// The variants in which a saved test cannot reach the bug, besides `dead`.
    untestable: &'static [&'static str],
}

/// The edits that apply to every bug. `moved` is the same program in another folder.
const COMMON_EDITS: [&str; 5] = ["moved", "logged", "random", "slow", "second"];

const BUGS: [Bug; 8] = [
    Bug {
        name: "lost",
        options: "-w broadcast --node-count 3 --rate 10 --time-limit 6 --nemesis partition --nemesis-interval 1",
        challenge: Some("3c"),
        kind: "workload:lost",
        finding: "value",
        hints: &["dropped message not retried", "value not forwarded"],
        edits: &["timer", "forwards", "forwards leader"],
        untestable: &[],
    },
    Bug {
        name: "skips",
        options: "-w broadcast --node-count 3 --rate 10 --time-limit 3 --nemesis none",
        challenge: Some("3b"),
        kind: "workload:lost",
        finding: "value",
        // No broken broadcast node resends a value, which shows if a swarm draws a loss.
        hints: &["value not forwarded", "dropped message not retried"],
        edits: &["forwards", "timer"],
        untestable: &[],
    },
    Bug {
        name: "flood",
        options: "-w broadcast --node-count 2 --rate 10 --time-limit 3 --latency 20 --nemesis none",
        challenge: None,
        kind: "flood",
        finding: "flood",
        hints: &["dropped message not retried"],
        edits: &["random", "forwards"],
        untestable: &[],
    },
    Bug {
        name: "cycle",
        options: "-w txn-list-append --node-count 2 --rate 20 --time-limit 3 --key-count 2 --nemesis none",
        challenge: None,
        kind: "workload:G-single",
        finding: "G-single",
        hints: &["nodes never communicate", "replies without coordination"],
        edits: &["leader", "forwards", "forwards leader"],
        untestable: &["aborts"],
    },
    Bug {
        name: "race",
        options: "-w unique-ids --node-count 1 --concurrency 4 --rate 100 --time-limit 2 --latency 10 --nemesis none",
        challenge: None,
        kind: "workload:duplicated",
        finding: "more than once",
        hints: &["unread value overwritten"],
        edits: &["slow"],
        untestable: &[],
    },
    Bug {
        name: "stall",
        options: "-w echo --node-count 1 --time-limit 3 --nemesis none",
        challenge: Some("1"),
        kind: "progress:",
        finding: "stopped",
        hints: &[],
        edits: &["second"],
        untestable: &[],
    },
    Bug {
        name: "crash",
        options: "-w echo --node-count 1 --time-limit 3 --nemesis none",
        challenge: Some("1"),
        kind: "crashed:AssertionError@node.py:echo",
        finding: "AssertionError",
        hints: &[],
        edits: &["moved random"],
        untestable: &[],
    },
    Bug {
        name: "fact",
        options: "-w echo --node-count 1 --time-limit 3 --nemesis none",
        challenge: None,
        kind: "facts:monotonic-served",
        finding: "served",
        hints: &[],
        edits: &["second"],
        untestable: &["silent"],
    },
];

/// A folder with the program, its copy in `moved`, and the regression tests of one bug in `kept`.
struct Checkout {
    bug: &'static Bug,
    folder: Folder,
    /// The full name of the bug's kind.
    kind: String,
}

impl Checkout {
    /// Finds the bug, and keeps the regression tests that `test` and `swarm` save for it.
    fn with_saved_tests(bug: &'static Bug) -> Self {
        let mut checkout = Self { bug, folder: Folder::new(), kind: String::new() };
        let copy = "mkdir moved && cp \"$SOURCES/bug_and_fix.py\" node.py && cp node.py moved";
        assert_eq!(run(checkout.folder.path(), copy).status, 0);
        let (options, seeds) = (bug.options, "--seed 1 --seeds 20");
        let (status, text, kinds) = checkout.swarm(&format!("{options} --corpus kept/"), "");
        checkout.kind = kinds.into_iter().find(|kind| kind.starts_with(bug.kind)).expect(&text);
        assert!(status == 1 && run(checkout.folder.path(), "ls kept/*.toml && rm -r store").status == 0, "{text}");

        let report = checkout.run(&format!("test --quiet --strict --virtual-time {seeds} {options}"), "").text;
        let Outcome { status, text, .. } = run(checkout.folder.path(), printed(&report, "gloomers regress "));
        assert!(status == 1 && mentions(&text, bug.finding), "{report}{text}");
        let keep = "cp store/causes/*/regression.toml kept/of-test.toml && rm -r store";
        assert_eq!(run(checkout.folder.path(), keep).status, 0);
        checkout
    }

    fn program(&self, edit: &str) -> (&'static str, String) {
        (if edit.contains("moved") { "moved/node.py" } else { "./node.py" }, format!("{} {edit}", self.bug.name))
    }

    fn run(&self, command: &str, edit: &str) -> Outcome {
        let (bin, arguments) = self.program(edit);
        run(self.folder.path(), &format!("gloomers {command} --bin {bin} -- {arguments}"))
    }

    /// Runs a swarm up to its first new failure, and also returns the kinds that it has found.
    fn swarm(&self, options: &str, edit: &str) -> (i32, String, Vec<String>) {
        let seeds = if edit.contains("fixed") { 4 } else { 20 };
        let swarm = format!("swarm --quiet --jobs 1 --seeds {seeds} --until-failure --json-file swarm.json {options}");
        let Outcome { status, text, .. } = self.run(&format!("{swarm} --known {SECOND}"), edit);
        let report = fs::read_to_string(self.folder.path().join("swarm.json")).expect(&text);
        let report: Value = serde_json::from_str(&report).expect("the report is JSON");
        let failures = report["failures"].as_array().expect("a list of failures");
        let kinds = failures.iter().flat_map(|failure| failure["kinds"].as_array().expect("a list of kinds"));
        (status, text, kinds.map(|it| it["kind"].as_str().expect("a name").to_owned()).collect())
    }

    /// Runs each command that draws its own tests, and returns its exit status, its output and the kinds it has named.
    fn fresh_runs(&self, edit: &str) -> Vec<(i32, String, Option<Vec<String>>)> {
        let Bug { options, challenge, .. } = self.bug;
        let plain = |outcome: Outcome| (outcome.status, outcome.text, None);
        let swarm = |options: &str| {
            let (status, text, kinds) = self.swarm(&format!("{options} --no-shrink"), edit);
            (status, text, Some(kinds))
        };
        let seeds = if edit.contains("fixed") { 2 } else { 20 };
        let test = format!("test --quiet --virtual-time --experiments 0 --seed 1 --seeds {seeds}");
        let mut runs = vec![swarm(options)];
        // Only a swarm and a regression test can set a failure aside.
        if !edit.contains("second") {
            runs.push(plain(self.run(&format!("{test} --strict {options}"), edit)));
        }
        if let Some(name) = challenge {
            runs.push(swarm(&format!("--challenge {name}")));
        }
        if let Some(name) = challenge.filter(|_| !edit.contains("second")) {
            runs.push(plain(self.run(&format!("{test} --challenge {name}"), edit)));
            let (bin, arguments) = self.program(edit);
            fs::write(self.folder.path().join("all.txt"), format!("{name} = {bin} {arguments}")).expect("a folder");
            runs.push(plain(run(self.folder.path(), &format!("gloomers challenges --manifest all.txt --only {name}"))));
        }
        runs
    }

    fn regress(&self, edit: &str) -> Outcome {
        self.run(&format!("regress kept --jobs 1 --seed 500000 --known {SECOND}"), edit)
    }

    fn assert_bug_is_found(&self, edit: &str) {
        for (status, text, kinds) in self.fresh_runs(edit) {
            let is_same = match kinds {
                Some(kinds) => kinds.contains(&self.kind),
                None => mentions(&text, self.bug.finding),
            };
            let mut hints = text.lines().filter_map(|line| line.trim().strip_prefix("hint:")?.split(':').next());
            assert!(hints.all(|hint| self.bug.hints.contains(&hint.trim())), "{text}");
            // `test` exits with 255 after a crash.
            assert!(matches!(status, 1 | 255) && is_same && !text.contains("Everything looks good"), "{text}");
        }

        let Outcome { status, text, .. } = self.regress(edit);
        let is_same = status == 1 && mentions(&text, self.bug.finding);
        let is_explained = status == 2 && printed(&text, "unknown ").contains(": seed ");
        assert!((is_same || is_explained) && text.contains("\n0 passed"), "{text}{}", self.saved_tests());
    }

    fn assert_fix_passes(&self, edit: &str) {
        let fixed = format!("fixed {edit}");
        for (status, text, _) in self.fresh_runs(&fixed) {
            assert_eq!(status, 0, "{text}");
        }
        // A plan may miss a program that has changed in other ways too, but it must not fail it.
        let Outcome { status, text, .. } = self.regress(&fixed);
        assert!(status == 0 || status == 2 && !edit.is_empty(), "{text}{}", self.saved_tests());
    }

    fn saved_tests(&self) -> String {
        run(self.folder.path(), "cat kept/*").text
    }
}

/// Runs the row of one bug. The sample has only the bug's first edit.
fn assert_row(name: &str, is_sample: bool) {
    if !can_trace_python("the table of bugs") {
        return;
    }
    let bug = BUGS.iter().find(|bug| bug.name == name).expect("the table has this bug");
    let checkout = Checkout::with_saved_tests(bug);
    if is_sample {
        checkout.assert_bug_is_found(bug.edits[0]);
        checkout.assert_fix_passes("");
        return;
    }

    let other_edits = COMMON_EDITS.iter().filter(|edit| !bug.edits.contains(edit));
    for edit in [""].iter().chain(bug.edits).chain(other_edits) {
        checkout.assert_bug_is_found(edit);
        checkout.assert_fix_passes(edit);
    }
    for variant in ["dead"].iter().chain(bug.untestable) {
        let Outcome { status, text, .. } = checkout.regress(variant);
        assert!(matches!(status, 1 | 2) && text.contains("\n0 passed"), "{text}");
    }
}

#[test]
fn every_command_finds_a_lost_value_after_an_edit() {
    assert_row("lost", true);
}

#[test]
fn every_command_finds_a_crash_or_a_stall_after_an_edit() {
    assert_row("crash", true);
    assert_row("stall", true);
}

#[test]
fn every_command_finds_a_cycle_after_an_edit() {
    assert_row("cycle", true);
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn no_edit_hides_a_bug_of_broadcast_from_any_command() {
    BUGS[..3].iter().for_each(|bug| assert_row(bug.name, false));
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn no_edit_hides_any_other_bug_from_any_command() {
    BUGS[3..].iter().for_each(|bug| assert_row(bug.name, false));
}
