//! Runs each command of `gloomers` once from end to end, as a user types it. `tests/workbench` tests the details.

use test_support::main_phase::WORKLOADS;
use test_support::patience::{HANG_LIMIT, with_slack};
use test_support::prose::mentions;
use test_support::run::{Folder, Outcome};
use test_support::{bare_node, binary, built};

/// The arguments with which the built-in broadcast node loses values, because it holds them back for an hour.
const BUG: &str = "-- --max-staleness 3600s";

/// A shell in a folder of its own.
struct Shell(Folder);

impl Shell {
    fn new() -> Self {
        Self(Folder::new())
    }

    /// Asserts that a command line exits with `status` and prints `phrase`. Returns its output.
    #[track_caller]
    fn expect(&self, line: &str, status: i32, phrase: &str) -> String {
        let text = self.0.shell(line).expect_status(status);
        assert!(mentions(&text, phrase), "{line} must print {phrase:?}:\n{text}");
        text
    }

    /// Runs tests until one fails because of [`BUG`], and returns its report. Whether the values count as lost or as
    /// late depends on which node is read last.
    fn lose_values(&self) -> String {
        for seed in 1..=30 {
            let options = format!("-w broadcast --node-count 2 --rate 20 --time-limit 3 --virtual-time --seed {seed}");
            let Outcome { status, text: report, .. } = self.0.shell(&format!("gloomers test {options} {BUG}"));
            if status != 0 {
                assert!(status == 1 && mentions(&report, "cause: this plan reproduces the failure"), "{report}");
                return report;
            }
        }
        panic!("no seed lost a value");
    }
}

/// Returns the line of a report that begins with `start`.
#[track_caller]
fn printed_command<'a>(report: &'a str, start: &str) -> &'a str {
    report.lines().find(|line| line.starts_with(start)).expect(report)
}

#[test]
fn challenge_3d_is_met_in_virtual_time() {
    Shell::new().expect("gloomers test --challenge 3d --virtual-time --seed 1", 0, "challenge 3d met");
}

/// The limits of the challenge are not checked in real time, where they depend on the machine.
#[test]
fn the_25_processes_of_challenge_3d_lose_no_value() {
    let shell = Shell::new();
    let timeouts = format!("--init-timeout {0} --client-timeout {0}", HANG_LIMIT.as_secs());
    let line = format!("gloomers test -w broadcast --node-count 25 --rate 100 --latency 100 {timeouts}");
    // A run without enough operations is unknown.
    let is_decided = |outcome: &Outcome| outcome.status != 2;
    let Outcome { status, text: report, .. } =
        with_slack(|slack| shell.0.shell(&format!("{line} --time-limit {}", 3 * slack)), is_decided);
    assert!(status == 0 && mentions(&report, "verdict valid"), "{report}");
}

#[test]
fn a_failure_leads_to_a_regression_test_that_passes_after_the_fix() {
    let shell = Shell::new();
    let report = shell.lose_values();
    shell.expect(printed_command(&report, "gloomers test "), 1, "lost");
    let with_bug = printed_command(&report, "gloomers regress ");
    shell.expect(with_bug, 1, "0 passed, 1 failed");
    let fixed = with_bug.strip_suffix(BUG).expect(with_bug);
    shell.expect(fixed, 0, "1 passed, 0 failed");
}

#[test]
fn a_stored_failure_can_be_checked_explained_and_traced() {
    let shell = Shell::new();
    shell.lose_values();
    shell.expect("gloomers check store/latest", 1, "values were lost");
    shell.expect("gloomers explain store/latest", 0, "is missing from the last read");
    shell.expect("gloomers trace store/latest/minimal", 0, "broadcast_ok");
}

#[test]
fn a_program_that_fails_can_be_saved_for_a_debugger() {
    if !binary::can_trace("a program in virtual time") {
        return;
    }
    let shell = Shell::new();
    let node = built::example("node_with_bugs");
    let options = format!("-w echo --node-count 1 --time-limit 3 --virtual-time --seed 1 --bin '{}'", node.display());
    shell.expect(&format!("gloomers test {options} -- lies"), 1, "node_with_bugs.rs:");

    // A core file holds the environment, so it stays out of the run's folder, and only its owner can read it.
    let debug = "mkdir tmp && TMPDIR=$PWD/tmp gloomers debug --op 0 && test -s tmp/*/n0-*.core";
    shell.expect(debug, 0, "To inspect n0");
    shell.expect("ls -l tmp/*/n0-*.core", 0, "-rw-------");
    shell.expect("ls -l tmp", 0, "drwx------");
    shell.expect("find store -name '*.core' | grep core", 1, "");
}

#[test]
fn selected_challenges_are_met() {
    Shell::new().expect("gloomers challenges --only 1,3c,3e", 0, "3 of 3 met");
}

#[test]
fn every_built_in_node_passes_a_short_swarm() {
    for options in WORKLOADS {
        let workload = options.split(' ').nth(1).expect("the options start with -w WORKLOAD");
        Shell::new().expect(&format!("gloomers swarm -w {workload} --seeds 4 --rate 20"), 0, "failures 0");
    }
}

#[test]
fn the_shards_of_a_swarm_can_be_merged() {
    let shell = Shell::new();
    for shard in [1, 2] {
        let line = format!("gloomers swarm -w echo --seeds 4 --shard {shard}/2 --json-file {shard}.json");
        shell.expect(&line, 0, "seeds 2");
    }
    shell.expect("gloomers swarm merge 1.json 2.json", 0, "seeds 4");
}

#[test]
fn a_built_in_node_answers_on_stdout() {
    let init = bare_node::init(0, 1);
    Shell::new().expect(&format!("printf %s '{init}' | gloomers node echo"), 0, "init_ok");
}

#[test]
fn the_manual_page_and_the_completions_are_printed() {
    let shell = Shell::new();
    shell.expect("gloomers man", 0, ".TH gloomers");
    shell.expect("gloomers completions bash", 0, "--virtual-time");
}

#[test]
fn this_file_runs_every_command_that_the_help_lists() {
    let help = Shell::new().expect("gloomers help", 0, "Commands:");
    let (_, list) = help.split_once("Commands:\n").expect(&help);
    for line in list.lines().take_while(|line| !line.is_empty()) {
        let command = line.split_whitespace().next().expect(line);
        assert!(include_str!("main.rs").contains(&format!("gloomers {command}")), "no test runs {command}");
    }
}
