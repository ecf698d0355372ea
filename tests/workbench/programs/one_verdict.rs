//! Tests that a run has one verdict, which its exit status, every output and `gloomers check` repeat.

use std::collections::BTreeSet;
use std::process::Stdio;

use gossip_gloomers_simulator::judge::Check;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use test_support::patience::poll_until;

use super::{Folder, Outcome, executables, mentions, program};

const OUTPUTS: &str = "--quiet --seed 1 --experiments 0 --junit junit.xml --markdown-file summary.md";
const ECHO: &str = "-w echo --node-count 1 --time-limit 2 --rate 20";
const REGISTERS: &str = "-w txn-rw-register --node-count 2 --time-limit 1 --rate 50";
const BROADCAST: &str = "-w broadcast --node-count 3 --time-limit 10 --latency 50";

/// The options and the node's arguments of a run that fails each check. [`Test::run`] replaces the words in capitals.
const INVALID_RUNS: [(Check, &str, &str); 20] = [
    (Check::Stats, "-w unique-ids --node-count 1 --time-limit 2 FLAWED", "refuses"),
    (Check::Availability, "-w broadcast --node-count 1 --availability total FLAWED", "refuses-once"),
    (Check::Workload, "-w unique-ids --node-count 2 --time-limit 2 --rate 20 BUGGY", "repeats"),
    (Check::Checker, "ECHO --checker ./rejects FLAWED", ""),
    (Check::Assertions, "ECHO --assertions FLAWED", "asserts"),
    (Check::Facts, "ECHO FLAWED", "contradicts"),
    (Check::Threads, "ECHO --processors 2 FLAWED", "has-thread joins"),
    (Check::Majority, "-w lin-kv --node-count 3 --rate 50 --availability majority FLAWED", "serves-on-n0"),
    (Check::Limits, "--challenge 3d", "--max-staleness 3s"),
    (Check::Replication, "--challenge 6b --time-limit 2 --rate 100 BUGGY", ""),
    (Check::Gloomers, "BROADCAST BUGGY", "invents"),
    (Check::Converged, "REGISTERS --consistency-models read-uncommitted --strict BUGGY", ""),
    (Check::Muted, "ECHO FLAWED", "logs-to-stdout"),
    (Check::Replies, "BROADCAST BUGGY", "misspells"),
    (Check::Unread, "ECHO --strict FLAWED", "joins"),
    (Check::Races, "ECHO --strict FLAWED", "races"),
    (Check::Evidence, "-w broadcast --node-count 1 --strict FLAWED", "refuses-a-final-read"),
    (Check::Flood, "-w broadcast --node-count 2 --time-limit 2 --latency 20 BUGGY", "floods"),
    (Check::Progress, "BROADCAST BUGGY", "stalls"),
    (Check::FinalReads, "-w broadcast --node-count 1 --concurrency 2 --strict FLAWED", "refuses-a-final-read"),
];

/// The ways in which a run can end.
#[derive(Debug, Clone, Copy, PartialEq)]
enum End {
    Valid,
    Invalid,
    Unknown,
    Stopped,
    Crashed,
    Interrupted,
}

/// What each output must say about a run.
struct Expected {
    status: i32,
    /// The word on the terminal and on the page.
    word: &'static str,
    /// The field `valid` of `results.json`, or null if there is no such file.
    valid: Value,
    markdown: &'static str,
    index: &'static str,
    status_of_check: i32,
}

impl End {
    fn expected(self) -> Expected {
        let with_verdict = |status, word, valid| Expected {
            status,
            word,
            valid,
            markdown: word,
            index: word,
            status_of_check: status,
        };
        match self {
            Self::Valid => with_verdict(0, "valid", json!(true)),
            Self::Invalid => with_verdict(1, "invalid", json!(false)),
            Self::Unknown | Self::Stopped => with_verdict(2, "unknown", json!("unknown")),
            Self::Interrupted => {
                Expected { status_of_check: 2, index: "interrupted", ..with_verdict(130, "none", json!("unknown")) }
            }
            Self::Crashed => Expected {
                markdown: "no verdict",
                index: "crashed",
                status_of_check: 1,
                ..with_verdict(255, "none", Value::Null)
            },
        }
    }
}

/// A finished test in a folder of its own.
struct Test {
    folder: Folder,
    printed: Outcome,
}

impl Test {
    /// Runs a test in virtual time. Returns `None` if the programs cannot run here.
    fn run(options: &str, arguments: &str) -> Option<Self> {
        let (folder, buggy) = program("seen_bugs.py")?;
        let (_kept, flawed) = program("fails_a_check.py")?;
        executables::script(&folder.join("rejects"), r#"cat >/dev/null; echo '{"valid": false}'"#);
        executables::script(&folder.join("hesitates"), r#"cat >/dev/null; echo '{"valid": "unknown"}'"#);
        let idle_step = "step = [{ at = '1s', do = 'invoke n0 {\"type\":\"echo\",\"echo\":\"a\"}' }, \
                         { at = '1s', do = 'lose n0 > n1 news' }]";
        std::fs::write(folder.join("idle.toml"), idle_step).expect("write the plan");
        for (name, request) in [("write", r#""write","key":1,"value":1"#), ("txn", r#""txn","txn":[["r",1,null]]"#)] {
            let plan = format!("[plan]\n[[step]]\nat = '3s'\ndo = 'invoke n0 {{\"type\":{request}}}'");
            std::fs::write(folder.join(format!("{name}.toml")), plan).expect("write the plan");
        }

        let options = options
            .replace("ECHO", ECHO)
            .replace("BROADCAST", BROADCAST)
            .replace("REGISTERS", REGISTERS)
            .replace("BUGGY", &format!("--bin '{}'", buggy.display()))
            .replace("FLAWED", &format!("--bin '{}'", flawed.display()));
        let printed = folder.run_quoted(&format!("test --virtual-time {OUTPUTS} {options} -- {arguments}"));
        Some(Self { folder, printed })
    }

    fn results(&self) -> Value {
        let text = std::fs::read_to_string(self.folder.join("store/latest/results.json"));
        text.map_or(Value::Null, |text| serde_json::from_str(&text).expect("the results are JSON"))
    }

    /// Returns the data that the page's scripts show.
    fn page(&self) -> Value {
        let page = self.folder.stored("report.html");
        let (_, rest) = page.split_once(r#"<script type="application/json" id="data">"#).expect("the page has data");
        serde_json::from_str(rest.split_once("</script>").expect("the data ends").0).expect("the data is JSON")
    }

    /// Returns the rest of each printed line that starts with `label`.
    fn rows(&self, label: &str) -> Vec<&str> {
        self.printed.stdout.lines().filter_map(|line| line.strip_prefix(label)).map(str::trim).collect()
    }

    #[track_caller]
    fn assert_outputs_agree(&self, end: End) {
        let Self { folder, printed } = self;
        let expected = end.expected();
        let context = format!("{end:?}:\n{}", printed.text);

        assert_eq!(printed.status, expected.status, "{context}");
        assert_eq!(self.rows("verdict ")[0].split([' ', ',']).next(), Some(expected.word), "{context}");
        assert_eq!(self.results()["valid"], expected.valid, "{context}");
        assert_eq!(self.page()["verdict"], expected.word, "{context}");
        assert!(folder.read("store/index.html").contains(&format!(">{}</a>", expected.index)), "{context}");

        let markdown = folder.read("summary.md");
        assert!(markdown.contains(&format!(": {}\n", expected.markdown)), "{markdown}");
        assert_eq!(markdown.starts_with("### ✅"), end == End::Valid, "{markdown}");

        let junit = folder.read("junit.xml");
        assert_eq!(junit.contains("<failure "), end == End::Invalid, "{junit}");
        assert_eq!(junit.contains("<failure ") || junit.contains("<error "), end != End::Valid, "{junit}");

        let checked = folder.run("check store/latest");
        assert_eq!(checked.status, expected.status_of_check, "{context}\n{}", checked.text);
        if matches!(end, End::Stopped | End::Interrupted) {
            assert_eq!(self.results()["gloomers"]["maelstrom-valid"], "unknown", "{context}");
        }
        self.assert_limits_agree();
    }

    /// Asserts that the terminal and the page compare the run with the same challenges, and with the same outcome.
    #[track_caller]
    fn assert_limits_agree(&self) {
        let on_terminal: Vec<_> = self.rows("challenge 3").iter().map(|row| !row.contains("not met")).collect();
        let page = self.page();
        let on_page: Vec<_> =
            page["limits"].as_array().expect("a list").iter().map(|it| it["is_met"] == true).collect();
        assert_eq!(on_page, on_terminal, "{}", self.printed.text);
    }
}

#[test]
fn every_output_agrees_on_a_run_that_fails_any_check() {
    for (check, options, arguments) in INVALID_RUNS {
        let Some(test) = Test::run(options, arguments) else { return };
        test.assert_outputs_agree(End::Invalid);
        let name = check.name();
        assert_eq!(test.results()["gloomers"]["signature"]["check"], name, "{}", test.printed.text);
        assert!(test.folder.read("junit.xml").contains(&format!("name=\"{name}\"><failure ")), "{name}");
        assert!(test.folder.read("summary.md").contains(&format!("- **{name}**: ")), "{name}");
    }
}

#[test]
fn each_check_that_can_fail_a_whole_test_has_a_run() {
    let tested: BTreeSet<_> = INVALID_RUNS.iter().map(|(check, ..)| *check).collect();
    // The first two judge only stored histories, the third belongs to a test that was cut short, and the others warn.
    let others = [Check::Reads, Check::Run, Check::Completed, Check::Timeouts, Check::InitReplies];
    for check in Check::ALL {
        let can_fail = !check.row().fails_if.starts_with("Never.") && !others.contains(check);
        assert_eq!(tested.contains(check), can_fail, "{check:?}");
    }
}

#[test]
fn every_output_agrees_on_a_run_that_is_valid_unknown_stopped_or_crashed() {
    for (end, options, arguments) in [
        (End::Valid, "BROADCAST BUGGY", "correct"),
        (End::Valid, "-w lin-kv --node-count 1 --scenario write.toml", ""),
        (End::Valid, "-w txn-list-append --node-count 1 --scenario txn.toml", ""),
        (End::Unknown, "ECHO --rate 0 FLAWED", ""),
        (End::Unknown, "ECHO --checker ./hesitates FLAWED", ""),
        (End::Unknown, "ECHO FLAWED", "garbles-a-fact"),
        (End::Unknown, "-w echo --node-count 2 --scenario idle.toml FLAWED", ""),
        (End::Unknown, "-w echo --node-count 2 --time-limit 30 BUGGY", "hesitates"),
        (End::Stopped, "--challenge 3d --until 2s", ""),
        (End::Crashed, "ECHO BUGGY", "exits"),
    ] {
        let Some(test) = Test::run(options, arguments) else { return };
        test.assert_outputs_agree(end);
    }
}

#[test]
fn every_output_agrees_on_an_interrupted_run() {
    let folder = Folder::new();
    let mut command = folder.command();
    let line = format!("test {OUTPUTS} -w echo --node-count 1 --time-limit 600 --init-timeout 600 --log-net-send");
    let log = std::fs::File::create(folder.join("log")).expect("create the log");
    let child = command.args(line.split(' ')).stdout(Stdio::piped()).stderr(log).spawn().expect("gloomers starts");

    // With one client, a second reply shows that the first operation has succeeded.
    poll_until("two replies", || (folder.read("log").matches("echo_ok").count() >= 2).then_some(()));
    kill_process(Pid::from_child(&child), Signal::INT).expect("gloomers is running");
    let test = Test { printed: Outcome::wait_for(child), folder };
    test.assert_outputs_agree(End::Interrupted);

    let operations = &test.page()["operations"];
    let [total, open, completed] = [&operations["total"], &operations["open"], &test.results()["stats"]["count"]]
        .map(|count| count.as_u64().expect("a count"));
    assert_eq!(completed + open, total);
}

#[test]
fn every_output_says_that_a_challenge_was_modified_and_none_applies_its_limits() {
    for options in ["--challenge 3e --time-limit 2", "--challenge 3d --nemesis partition"] {
        let Some(test) = Test::run(options, "") else { return };
        test.assert_outputs_agree(End::Valid);
        assert_eq!(test.page()["limits"], json!([]), "{options}");
        assert!(test.folder.read("store/index.html").contains(", modified<"), "{options}");
        let files = ["junit.xml", "summary.md"].map(|name| test.folder.read(name));
        for text in files.into_iter().chain([test.printed.text.clone(), test.page()["remarks"].to_string()]) {
            assert!(mentions(&text, "are checked only under its own load and network"), "{text}");
        }
    }
}
