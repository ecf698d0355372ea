//! End-to-end tests of `--scenario`, `--until` and the interactive prompt.

use std::io::Read as _;
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use test_support::run::{Folder, Outcome};
use test_support::{binary, tools};

use super::mentions;

const TEST: &str = "test --quiet -w broadcast --seed 3 --node-count 3 --rate 20 --time-limit 3 --latency 50";

/// Runs [`TEST`] in `folder` with additional options, and writes `typed` to its stdin.
fn run(folder: &Folder, options: &str, typed: impl AsRef<[u8]>) -> Outcome {
    Outcome::with_input(folder.command().args(TEST.split(' ')).args(tools::words(options)), typed.as_ref())
}

/// Returns the time in seconds at which each fault in the history took effect, and the fault's name.
fn faults(history: &str) -> Vec<(f64, String)> {
    let field = |line: &str, key: &str| {
        let rest = line.split_once(key).expect("every operation has this field").1;
        rest.trim_start().split([',', ' ', '}']).next().expect("a value").to_owned()
    };
    let infos = history.lines().filter(|line| line.contains(":process :nemesis"));
    let completions = infos.skip(1).step_by(2);
    let fault = |line| (field(line, ":time").parse::<f64>().expect("a number") / 1e9, field(line, ":f"));
    completions.map(fault).collect()
}

#[test]
fn an_interactive_session_is_saved_as_a_scenario_that_reproduces_its_history() {
    let folder = Folder::new();
    let typed = "run 500ms\ncut n0 | n1 n2\nstep\nstep\nsend n1 {\"type\":\"read\"}\nkill n2\nrun 300ms\nstart\nheal\n\
                 slow n0 20ms\nstep\npause n1\nrun 100ms\nresume\nend-slow\nskew n2 1.1\ncontinue\n";
    let session = run(&folder, "--virtual-time --interactive", typed);
    assert!(session.stderr.contains("extra request to n1: {\"type\":\"read_ok\""), "{}", session.stderr);
    assert!(session.stdout.contains("\nverdict "), "{}", session.stdout);
    let history = folder.stored("history.edn");
    let saved = folder.stored("scenario.toml");
    assert_eq!(saved.matches("[[step]]").count(), 10, "{saved}");
    let names: Vec<_> = faults(&history).into_iter().map(|(_, name)| name).collect();
    assert_eq!(
        names[..9],
        [
            ":start-partition",
            ":kill",
            ":start",
            ":stop-partition",
            ":start-slow",
            ":pause",
            ":resume",
            ":stop-slow",
            ":start-skew"
        ]
    );
    std::fs::write(folder.path().join("again.toml"), &saved).expect("the file is writable");
    let replay = run(&folder, "--virtual-time --scenario again.toml", "");
    assert_eq!(replay.status, session.status);
    assert!(folder.stored("history.edn") == history, "the replay produced a different history: {saved}");
}

#[test]
fn stopping_at_the_prompt_does_not_change_the_history() {
    let folder = Folder::new();
    run(&folder, "--virtual-time --nemesis partition,kill --nemesis-interval 1", "");
    let plain = folder.stored("history.edn");
    let typed = format!("run 700ms\n{}nodes\nmessages\nrun 10ms\nstate n1\ncontinue\n", "step\n".repeat(200));
    run(&folder, "--virtual-time --nemesis partition,kill --nemesis-interval 1 --interactive", &typed);
    assert!(folder.stored("history.edn") == plain, "stopping changed the history");
    assert!(!folder.path().join("store/latest/scenario.toml").exists(), "there are no steps to save");
}

#[test]
fn until_prints_the_nodes_and_the_messages_in_flight_and_exits_with_2() {
    let folder = Folder::new();
    let stopped = run(&folder, "--virtual-time --until 700ms", "");
    assert_eq!(stopped.status, 2, "{}", stopped.stdout);
    assert!(stopped.stderr.contains("at 0.7s\nn0  "), "{}", stopped.stderr);
    for node in ["n0", "n1", "n2"] {
        let line = stopped.stderr.lines().find(|line| line.starts_with(&format!("{node}  ")));
        assert!(line.is_some_and(|line| line.contains(" { ")), "{node}: {}", stopped.stderr);
    }
    assert!(stopped.stderr.contains(" -> "), "a message should be in flight: {}", stopped.stderr);
    assert_eq!(stopped.stdout.lines().last(), Some("The test was stopped as requested."));
    let operations = folder.stored("history.edn").lines().count();
    assert!(operations > 5, "the partial history should be saved");
}

#[test]
fn the_end_of_input_and_quit_end_the_test() {
    for typed in ["", "quit\n", "run 100ms\nquit\n"] {
        let folder = Folder::new();
        assert_eq!(run(&folder, "--virtual-time --interactive", typed).status, 2, "{typed:?}");
    }
}

#[test]
fn ctrl_c_at_the_prompt_ends_the_test() {
    let folder = Folder::new();
    let mut command = binary::command();
    command.args(TEST.split(' ')).args(["--virtual-time", "--interactive"]).current_dir(folder.path());
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("gloomers starts");
    // Keep stdin open, as a terminal would.
    let _typed = child.stdin.take();
    let mut stderr = child.stderr.take().expect("piped");
    let (mut all, mut byte) = (Vec::new(), [0]);
    while !all.ends_with(b"0s> ") {
        stderr.read_exact(&mut byte).expect("a prompt");
        all.push(byte[0]);
    }
    kill_process(Pid::from_child(&child), Signal::INT).expect("gloomers is running");
    assert_eq!(child.wait().expect("gloomers exits").code(), Some(130));
    assert!(folder.path().join("store/latest/history.edn").exists(), "the partial history should be saved");
}

#[test]
fn until_warns_if_the_test_ends_first() {
    let folder = Folder::new();
    let outcome = run(&folder, "--virtual-time --until 99s", "");
    assert_eq!(outcome.status, 0, "{}", outcome.stdout);
    assert!(mentions(&outcome.stderr, "the test ended before it reached --until 99s"), "{}", outcome.stderr);
}

#[test]
fn a_bad_command_at_the_prompt_prints_an_error_and_the_session_continues() {
    let folder = Folder::new();
    let typed = b"kill n9\nrun\nrun fast\nstate n9\nexplode\nquit now\n\xff\xfe\nhelp\n\ncontinue\n";
    let session = run(&folder, "--virtual-time --interactive", typed);
    assert_eq!(session.status, 0, "{}{}", session.stdout, session.stderr);
    for expected in [
        "there is no node \"n9\"",
        "expected a time",
        "\"fast\" is not a time",
        "unknown command \"explode\"",
        "quit takes no arguments",
        "run 100ms ",
    ] {
        assert!(session.stderr.contains(expected), "{expected}: {}", session.stderr);
    }
}

#[test]
fn scenario_steps_run_at_their_scheduled_times() {
    let scenario = "[[step]]\nat = \"1.2s\"\ndo = \"heal\"\n\n[[step]]\nat = \"400ms\"\ndo = \"cut n0 > n1 n2\"\n\n\
                    [[step]]\nat = \"1.5s\"\ndo = \"kill n1\"\n\n[[step]]\nat = \"1.8s\"\ndo = \"start\"\n\n\
                    [[step]]\nat = \"2.5s\"\ndo = 'send n1 {\"type\":\"read\"}'\n";
    let folder = Folder::new();
    std::fs::write(folder.path().join("cut.toml"), scenario).expect("the file is writable");
    let outcome = run(&folder, "--virtual-time --scenario cut.toml", "");
    let faults = faults(&folder.stored("history.edn"));
    let expected = [(0.4, ":start-one-way"), (1.2, ":stop-partition"), (1.5, ":kill"), (1.8, ":start")];
    for (expected, fault) in expected.into_iter().zip(&faults) {
        let late = fault.0 - expected.0;
        assert!(expected.1 == fault.1 && (0.0..1e-6).contains(&late), "{expected:?} {faults:?}");
    }
    assert!(faults.len() >= expected.len(), "{faults:?}");
    assert!(
        outcome.stderr.contains("extra request to n1: {\"type\":\"read_ok\""),
        "{}{}",
        outcome.stdout,
        outcome.stderr
    );
}

#[test]
fn requests_to_a_killed_node_do_not_keep_the_test_from_ending() {
    let folder = Folder::new();
    let sends =
        ["1.5s", "2.4s", "2.9s"].map(|at| format!("\n[[step]]\nat = \"{at}\"\ndo = 'send n0 {{\"type\":\"read\"}}'\n"));
    let scenario = format!("[[step]]\nat = \"1s\"\ndo = \"kill n0\"\n{}", sends.concat());
    std::fs::write(folder.path().join("dead.toml"), scenario).expect("the file is writable");
    let outcome = run(&folder, "--virtual-time --scenario dead.toml", "");
    assert_eq!(outcome.status, 0, "{}{}", outcome.stdout, outcome.stderr);
    assert_eq!(outcome.stderr.matches("extra request to n0: ").count(), 3, "{}", outcome.stderr);
}

#[test]
fn the_summary_says_that_a_plan_has_no_steps() {
    let folder = Folder::new();
    std::fs::write(folder.path().join("plan.toml"), "[plan]").expect("the file is writable");
    let outcome = run(&folder, "--virtual-time --experiments 0 --scenario plan.toml", "");
    assert!(mentions(&outcome.stdout, "the plan has no steps"), "{}", outcome.stdout);
}

#[test]
fn an_invalid_scenario_is_rejected_before_anything_starts() {
    let folder = Folder::new();
    for (text, clock, expected) in [
        ("[[step]]\nat = \"9s\"\ndo = \"heal\"", "", "\"heal\" at 9s must come before the end of the main phase"),
        ("[[step]]\nat = \"1s\"\ndo = \"slow n1 20ms\"", "", "\"slow n1 20ms\" at 1s needs --virtual-time"),
        ("[[step]]\nat = \"1s\"\ndo = \"kill n7\"", "--virtual-time", "step 1: there is no node \"n7\""),
        ("version = 9", "--virtual-time", "written by a later version of gloomers"),
    ] {
        std::fs::write(folder.path().join("bad.toml"), text).expect("the file is writable");
        let outcome = run(&folder, &format!("{clock} --scenario bad.toml"), "");
        assert_eq!(outcome.status, 254, "{}{}", outcome.stdout, outcome.stderr);
        assert!(mentions(&outcome.stdout, expected), "{expected}: {}", outcome.stdout);
    }
    for (options, expected) in [
        ("--virtual-time --scenario none.toml", "Cannot read the file"),
        ("--interactive", "require --virtual-time"),
        ("--until 1s", "require --virtual-time"),
        ("--virtual-time --until soon", "\"--until soon\": Must be a duration"),
    ] {
        let outcome = run(&folder, options, "");
        assert_eq!(outcome.status, 254, "{options}: {}{}", outcome.stdout, outcome.stderr);
        assert!(mentions(&outcome.stdout, expected), "{options}: {}", outcome.stdout);
    }
    assert!(!folder.path().join("store").exists());
}

#[test]
fn the_built_in_nodes_pass_the_example_scenarios() {
    let scenarios = std::fs::read_dir(concat!(env!("REPOSITORY"), "/examples/scenarios")).expect("a folder");
    let mut count = 0;
    for scenario in scenarios.map(|entry| entry.expect("a file").path()).filter(|path| !path.ends_with(".DS_Store")) {
        let folder = Folder::new();
        // Without `--durable`, a killed node may lose values that it has not replicated yet.
        let options =
            format!("--virtual-time --durable --node-count 5 --time-limit 10 --scenario '{}'", scenario.display());
        let passed = run(&folder, &options, "");
        assert_eq!(passed.status, 0, "{}: {}{}", scenario.display(), passed.stdout, passed.stderr);
        count += 1;
    }
    assert!(count > 0);
}

#[test]
fn a_value_sent_by_a_scenario_is_not_reported_as_unexpected() {
    let folder = Folder::new();
    let step = "[[step]]\nat = \"1s\"\ndo = 'send n0 {\"type\": \"broadcast\", \"message\": 1000}'\n";
    std::fs::write(folder.path().join("sent.toml"), step).expect("the file is writable");
    let strict = run(&folder, "--virtual-time --scenario sent.toml --strict", "");
    assert!(strict.status == 0 && !strict.stdout.contains("1000"), "{}", strict.stdout);
    assert!(folder.stored("history.edn").contains("1000"), "a read should return the value");
    for command in ["explain", "check store/latest -w broadcast --strict"] {
        let Outcome { status, stdout, .. } = folder.run(command);
        assert!(status == 0 && !mentions(&stdout, "no client had"), "{command}: {stdout}");
    }
}

/// Regression test: a message stayed hidden from polls when the update that marked it stable was overtaken by a later
/// update.
#[test]
fn a_kafka_message_becomes_visible_on_all_nodes_without_further_operations() {
    let folder = Folder::new();
    let step = |at: &str, node: &str, request: &str| format!("[[step]]\nat = \"{at}\"\ndo = 'send {node} {request}'\n");
    let poll = r#"{"type": "poll", "offsets": {"k": 0}}"#;
    let steps = [
        step("1380.779ms", "n1", r#"{"type": "send", "key": "k", "msg": 1}"#),
        step("60s", "n0", poll),
        step("60s", "n2", poll),
    ];
    std::fs::write(folder.path().join("steps.toml"), steps.concat()).expect("a file");
    let line = "test -w kafka --virtual-time --seed 80314 --node-count 3 --rate 0.001 --time-limit 70 --latency 100 \
                --latency-dist uniform --quiet --scenario steps.toml -- --max-staleness 220ms";
    let text = folder.run(line).text;
    assert_eq!(text.matches(r#""msgs":{"k":[[1,1]]}"#).count(), 2, "{text}");
}
