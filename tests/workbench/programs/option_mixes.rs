//! Tests `gloomers` as it tests others. A seed draws a mix of options from the option table, runs a test or a swarm
//! with them, and takes a user's next steps.

use std::path::{Path, PathBuf};

use gossip_gloomers_simulator::config::options::{self, Command, TestOption};
use gossip_gloomers_simulator::judge::{AnomalyRow, Check};
use gossip_gloomers_simulator::workload::WorkloadKind;
use serde_json::Value;
use test_support::binary::can_trace_python;
use test_support::rng::Rng;
use test_support::run::{Folder, Outcome};

use super::regressions::run;

const BAD_ARGUMENTS: i32 = 254;
/// The statuses of `docs/judging.md` that need neither Ctrl-C nor `--check-determinism`.
const STATUSES: [i32; 5] = [0, 1, 2, BAD_ARGUMENTS, 255];

/// The options that a mix does not draw: it has a seed, and runs in virtual time.
const FIXED: [&str; 4] = ["seed", "virtual-time", "real", "workload"];

/// The options on which nodes may rely. A smaller test must keep them.
const PROMISES: [&str; 5] =
    ["--delivery=ordered", "--durable=true", "--reliable-setup=true", "--client-timeout=", "--init-timeout="];

/// Returns values for an option, or none if it needs a file or a program. Every value keeps a test small.
fn values(option: &TestOption) -> Vec<&'static str> {
    let choices = (option.choices)();
    match option.value {
        _ if !choices.is_empty() => choices,
        None => vec!["true", "true", "false"],
        Some("N" | "S") => vec!["1", "2", "3", "5"],
        Some("P" | "FRACTION") => vec!["0", "0.05", "0.4"],
        Some("MS") => vec!["0", "5", "100"],
        Some("R") => vec!["2", "30"],
        Some("C") => vec!["1", "2n", "4n"],
        Some("ID" | "ID,...") => vec!["a", "a,b,n7"],
        Some("FILE" | "PROGRAM" | "ARGUMENT" | "COMMAND" | "PORT|COMMAND" | "TEMPLATE") => Vec::new(),
        Some(other) => panic!("add values for the placeholder {other} of --{}", option.name),
    }
}

/// The options of one seed, and the folder in which its commands run.
struct Mix {
    seed: u64,
    folder: Folder,
    base: String,
    drawn: Vec<String>,
}

impl Mix {
    /// `program` has the options that select a workload and its node, unless the mix is for a built-in node.
    fn draw(seed: u64, command: Command, program: Option<&str>) -> Self {
        let mut rng = Rng::new(seed);
        let workloads = WorkloadKind::all().filter(|workload| workload.node().is_some());
        let workload = rng.one_of(&workloads.collect::<Vec<_>>()).name();
        let nodes = program.map_or_else(|| format!("-w {workload}"), str::to_owned);
        let mut base =
            format!("{nodes} --virtual-time --seed {seed} --node-count 3 --concurrency 2n --time-limit 3 --rate 10");
        if rng.percent(50) {
            // A killed node loses what it has not passed on, and serves nothing while it is down.
            base.push_str(" --nemesis kill --nemesis-interval 0.5 --loss 0.3");
            if command == Command::Swarm || rng.percent(50) {
                base.push_str(" --availability total");
            }
        }
        let mut drawn = Vec::new();
        for option in options::all() {
            let values = values(option);
            let can_draw = option.commands.contains(&command) && !FIXED.contains(&option.name) && !values.is_empty();
            // An option with named values selects between mechanisms, so it is drawn more often.
            let percent = if (option.choices)().is_empty() { 12 } else { 40 };
            if can_draw && rng.percent(percent) {
                drawn.push(format!("--{}={}", option.name, rng.one_of(&values)));
            }
        }
        rng.shuffle(&mut drawn);
        Self { seed, folder: Folder::new(), base, drawn }
    }

    fn options(&self) -> String {
        format!("{} {}", self.base, self.drawn.join(" "))
    }

    /// Runs a command, and asserts that it does not panic and has one of the `expected` statuses.
    #[track_caller]
    fn run(&self, line: &str, expected: &[i32]) -> Outcome {
        let outcome = run(&self.folder, &format!("{line}; exit $?"));
        let Outcome { status, text, .. } = &outcome;
        let is_expected = expected.contains(status) && !text.contains("panicked at");
        assert!(is_expected, "mix {} ({}) has status {status}:\n{text}", self.seed, self.options());
        outcome
    }

    /// Runs the first command. While it rejects the mix, drops an option, preferably one that the error names.
    fn start(&mut self, command: &str) -> Outcome {
        loop {
            let outcome = self.run(&format!("gloomers {command} {}", self.options()), &STATUSES);
            if outcome.status != BAD_ARGUMENTS {
                return outcome;
            }

            let text = outcome.text;
            assert!(!self.drawn.is_empty(), "{text}");
            let (_, error) = text.split_once('\n').expect("the command precedes its output");
            let named = self.drawn.iter().position(|it| it.split('=').next().is_some_and(|name| error.contains(name)));
            self.drawn.remove(named.unwrap_or(0));
        }
    }

    fn latest_run(&self) -> PathBuf {
        self.folder.path().join("store/latest").canonicalize().expect("a test has a folder")
    }

    /// Runs a printed `gloomers test`, which must fail with one of the `kinds` and keep the promises of the mix.
    fn reproduce(&self, command: &str, kinds: &[String]) {
        for option in &self.drawn {
            let printed = option.trim_end_matches("=true").replace('=', " ");
            let is_promise = PROMISES.iter().any(|promise| option.starts_with(promise));
            assert!(!is_promise || command.contains(&printed), "mix {} lost {option}: {command}", self.seed);
        }
        let text = self.run(&command.replacen(" test ", " test --experiments 0 ", 1), &[1, 255]).text;
        let found = kinds_of(&self.latest_run(), command.contains("--strict"));
        let is_same = kinds.iter().any(|kind| found.iter().any(|other| is_same_kind(kind, other)));
        assert!(is_same, "mix {} ({}) has {kinds:?}, and then {found:?}:\n{text}", self.seed, self.options());
    }

    /// Runs a test and its next steps. Returns whether the test failed.
    fn follow_test(&mut self) -> bool {
        let Outcome { status, text: report, .. } = self.start("test");
        let run = self.latest_run();
        if !run.join("history.edn").exists() {
            return false;
        }

        self.run("gloomers check store/latest", &[0, 1, 2]);
        self.run("gloomers explain store/latest", &[0]);
        self.run("gloomers trace store/latest", &[0]);
        for quoted in report.split('`').filter(|part| part.starts_with("gloomers ") && part.contains("store/")) {
            self.run(&quoted.replace('\n', " "), &[0]);
        }

        for command in report.lines().map(str::trim).filter(|line| is_command(line)) {
            if status != 1 {
                self.run(command, &[0, 1, 2, 255]);
            } else if command.starts_with("gloomers test") {
                self.reproduce(command, &kinds_of(&run, command.contains("--strict")));
            } else {
                self.run(command, &[1]);
            }
        }
        status == 1
    }

    /// Runs a swarm in two shards, and the next steps of its merged report. Returns whether the swarm failed.
    fn follow_swarm(&mut self) -> bool {
        let shard = |number| format!("swarm --quiet --jobs 1 --seeds 2 --shard {number}/2 --json-file {number}.json");
        let first = self.start(&shard(1)).status;
        let second = self.run(&format!("gloomers {} {}", shard(2), self.options()), &[0, 1, 2]).status;
        let has_failed = first == 1 || second == 1;

        let report = self.run("gloomers swarm merge 1.json 2.json", if has_failed { &[1] } else { &[0, 2] }).text;
        for paragraph in report.split("\n\n") {
            self.follow_paragraph(paragraph);
        }
        has_failed
    }

    /// Runs the commands in one paragraph of a swarm's report. Each must have the result that the paragraph describes.
    fn follow_paragraph(&self, paragraph: &str) {
        let kind = paragraph.lines().find_map(|line| line.strip_prefix("  kind ")?.trim().split(',').next());
        for command in paragraph.lines().map(str::trim).filter(|line| is_command(line)) {
            match kind {
                Some(kind) if command.starts_with("gloomers test") => self.reproduce(command, &[kind.to_owned()]),
                Some(_) => drop(self.run(command, &[1])),
                None if paragraph.contains("\nTo check a fix") || paragraph.contains("\nTo run the") => {
                    self.run(command, &[1, 255]);
                }
                None if paragraph.contains("valid test with") => drop(self.run(command, &[0])),
                None => drop(self.run(command, &[2])),
            }
        }
    }
}

fn is_command(line: &str) -> bool {
    line.starts_with("gloomers test -") || line.starts_with("gloomers regress ")
}

/// Compares two kinds, of which one may name only its check.
fn is_same_kind(first: &str, second: &str) -> bool {
    // The results name the anomalies of the checkers, which differ from these kinds.
    let [first, second] = [first, second].map(|kind| match kind {
        "gloomers:missing" => "workload:lost",
        "workload:sum-too-low" | "workload:sum-too-high" | "workload:stale-read" => "workload:errors",
        _ => kind,
    });
    first.split(':').zip(second.split(':')).all(|(one, other)| one == other)
}

/// Returns the kinds of failure that count in a run.
fn kinds_of(run: &Path, is_strict: bool) -> Vec<String> {
    let Ok(text) = std::fs::read_to_string(run.join("results.json")) else { return vec!["start".to_owned()] };
    let results: Value = serde_json::from_str(&text).expect("the results are JSON");
    let signature = &results["gloomers"]["signature"];

    let mut kinds = Vec::new();
    for (check, report) in results.as_object().expect("the results are an object") {
        if report["valid"] == false && signature["check"] != **check {
            kinds.push(check.clone());
        }
    }

    let mut findings = vec![signature];
    for finding in results["gloomers"]["strict-findings"].as_array().into_iter().flatten() {
        if counts_as_failure(finding, is_strict) {
            findings.push(finding);
        }
    }
    for finding in findings {
        for anomaly in finding["anomalies"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            kinds.push(format!("{}:{anomaly}", finding["check"].as_str().unwrap_or_default()));
        }
    }
    kinds
}

/// Returns whether one of the strict findings of a run counts among its kinds of failure.
fn counts_as_failure(finding: &Value, is_strict: bool) -> bool {
    let check = finding["check"].as_str().and_then(Check::named).expect("the name of a check");
    let row = finding["anomalies"][0].as_str().and_then(AnomalyRow::named);
    let is_certain = check == Check::Gloomers && row.is_some_and(AnomalyRow::misses_challenge);
    is_strict || check == Check::Completed || is_certain || (!check.needs_strict() && check != Check::Gloomers)
}

/// Follows `count` mixes, every third of them a swarm. `.ci/thorough` starts at another seed each time.
fn follow_mixes(count: u64, program: Option<&str>) {
    let first = std::env::var("PROPTEST_RNG_SEED").map_or(1, |seed| seed.parse().expect("a number"));
    let mut failures = 0;
    let mut broken_mixes = Vec::new();
    for seed in first..first + count {
        let followed = std::panic::catch_unwind(|| match seed % 3 {
            0 => Mix::draw(seed, Command::Swarm, program).follow_swarm(),
            _ => Mix::draw(seed, Command::Test, program).follow_test(),
        });
        match followed {
            Ok(has_failed) => failures += u64::from(has_failed),
            Err(_) => broken_mixes.push(seed),
        }
    }
    assert_eq!(broken_mixes, [0_u64; 0], "to start at one of these mixes, set PROPTEST_RNG_SEED");
    assert!(failures * 10 >= count, "only {failures} of {count} mixes had a failure to follow");
}

#[test]
fn the_next_steps_work_after_a_sample_of_mixes() {
    follow_mixes(60, None);
}

#[test]
fn a_failure_under_ordered_delivery_is_shrunk_under_ordered_delivery() {
    let base = "-w broadcast --virtual-time --seed 1 --node-count 3 --time-limit 5 --loss 1".to_owned();
    let mut mix = Mix { base, drawn: vec!["--delivery=ordered".to_owned()], ..Mix::draw(1, Command::Test, None) };
    mix.base.push_str(" --nemesis kill --nemesis-interval 0.2 --rate 50 --availability total");
    assert!(mix.follow_test());
}

#[test]
fn no_printed_command_replays_a_plan_that_excuses_the_failure() {
    // So few transactions seldom depend on each other. The model has no checker, so the plan is unknown, not valid.
    let empty_graph = "-w txn-rw-register --time-limit 1 --rate 2 --max-txn-length 1 \
                       --consistency-models view-serializable";
    let lost_quorum = "-w txn-list-append --time-limit 4 --rate 10 --concurrency 2n --warm-up 3 --durable=false \
                       --nemesis kill --nemesis-interval 0.2 --availability majority";

    for options in [empty_graph, lost_quorum] {
        let has_failure = (1..=20).any(|seed| {
            let base = format!("{options} --virtual-time --node-count 3 --experiments 5 --seed {seed}");
            Mix { seed, folder: Folder::new(), base, drawn: Vec::new() }.follow_test()
        });
        assert!(has_failure, "no seed fails with {options}");
    }
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn the_next_steps_work_after_thousands_of_mixes() {
    follow_mixes(3_000, None);
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn the_next_steps_work_after_mixes_with_a_python_node() {
    if can_trace_python("mixes of options") {
        follow_mixes(60, Some("-w broadcast --bin \"$SOURCES/../../examples/challenges/broadcast_once.py\""));
    }
}
