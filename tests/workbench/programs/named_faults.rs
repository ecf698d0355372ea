//! Tests the faults that occur only on request: damaged files, faults of client programs, and servers that leave.

use std::assert_matches;
use std::fmt::Write as _;

use test_support::executables;

use super::client_programs::{DURABLE, SetFixture, VOLATILE, assert_reports};
use super::{Run, SOURCES};

/// Writes a scenario whose steps are each a time and an action. Returns the option that runs it.
fn scenario(folder: &SetFixture, steps: &[&str]) -> &'static str {
    let mut text = String::new();
    for (at, action) in steps.iter().map(|step| step.split_once(' ').expect("a time and an action")) {
        writeln!(text, "[[step]]\nat = \"{at}\"\ndo = \"{action}\"").expect("write to a string");
    }
    std::fs::write(folder.0.path().join("steps.toml"), text).expect("write the scenario");
    "--scenario steps.toml"
}

/// Runs a plan with `named_faults.py`, a client that uses the helper of the examples.
fn run_plan(folder: &SetFixture, options: &str, steps: &[&str]) -> Run {
    let launcher =
        format!("#!/bin/sh\nPYTHONPATH='{SOURCES}'/../../examples/workloads exec '{SOURCES}'/named_faults.py $1\n");
    executables::write(&folder.0.path().join("client.sh"), launcher.as_bytes());
    let plan = scenario(folder, steps);
    folder.run(&format!(
        "gloomers test --virtual-time --quiet --seed 1 --node-count 1 --concurrency 2 --client-timeout 0.2 \
         --client client.sh {plan} {options}"
    ))
}

/// Runs a test with a nemesis, and asserts that its saved plan gives the same history.
fn assert_replays(folder: &SetFixture, options: &str, nemesis: &str) -> Run {
    let options = format!("--experiments 0 {options}");
    let faults = format!("--nemesis {nemesis} --nemesis-interval 0.2 --warm-up 0.5 --save-plan plan.toml");
    let run = folder.test("tcp", DURABLE, &format!("{options} {faults}"));
    assert_eq!(folder.test("tcp", DURABLE, &format!("{options} --scenario plan.toml")).history, run.history);
    run
}

#[test]
fn a_wipe_loses_the_data_and_is_all_that_the_shrinker_keeps() {
    let Some(folder) = SetFixture::new() else { return };
    let steps = ["0.1s turn c0 1", "0.2s pause c1", "0.5s wipe n0 in other", "0.6s start", "1.5s wipe n0"];
    let run = folder.test("tcp", DURABLE, scenario(&folder, &steps));
    assert_reports(&run, 1, &["lost", "`wipe` removed 1 file on n0", "`wipe n0 in other` at 0.5s had no effect"]);
    assert!(run.history.contains(r#":damaged {"n0" "removed 1 file"}"#), "{}", run.history);
    let cause = folder.read("cause.toml");
    assert!(cause.contains("do = \"wipe n0\"") && !cause.contains("do = \"pause"), "{cause}");
}

#[test]
fn a_server_that_cannot_read_its_damaged_files_has_crashed() {
    let Some(folder) = SetFixture::new() else { return };
    let server = format!("[ -e v ] || echo 1 > v; echo 1 | cmp -s - v || exit 7; \"{SOURCES}\"/{VOLATILE}");
    for damage in ["0.5s bit-flip n0", "0.5s truncate n0 seed 3 in v"] {
        let steps = scenario(&folder, &["0.1s turn c0 1", "0.4s kill n0", damage, "1s start"]);
        let run = folder.test("tcp", &server, &format!("{steps} --experiments 0"));
        assert_reports(&run, 255, &["n0 crashed (exit status: 7)", "faults damaged the files of n0 at 0.50 s"]);
    }
}

#[test]
fn a_recorded_plan_repeats_the_damage_of_a_minority() {
    let Some(folder) = SetFixture::new() else { return };
    let options = "--node-count 3 --concurrency 3 --rate 30 --damage-minority";
    let run = assert_replays(&folder, options, "bit-flip,truncate");
    let damaged = |node: &&&str| run.history.contains(&format!(":damaged {{\"{node}\""));
    assert_eq!(["n0", "n1", "n2"].iter().filter(damaged).count(), 1, "{}", run.history);
}

#[test]
fn a_recorded_plan_repeats_the_faults_of_clients() {
    let Some(folder) = SetFixture::new() else { return };
    let run = assert_replays(&folder, "--time-limit 4", "client-partition,client-pause,client-kill");
    assert!([":paused", ":killed", ":isolated"].iter().all(|it| run.history.contains(it)), "{}", run.history);
    assert!(!run.history.contains("\"n0\" :paused") && !run.history.contains("\"n0\" :killed"), "{}", run.history);
}

#[test]
fn a_partition_of_one_server_cuts_clients_off() {
    let Some(folder) = SetFixture::new() else { return };
    let run = folder.test("tcp", VOLATILE, "--concurrency 1 --rate 50 --nemesis partition");
    assert!(run.history.contains(r#"[:isolated {"n0" #{"c0"}, "c0" #{"n0"}}]"#), "{}", run.history);
    assert!(run.status == 0 && run.reports("partition (") && !run.reports("had no effect"), "{}", run.stdout);
}

#[test]
fn a_cut_drops_the_messages_of_only_its_client_and_spares_the_services() {
    let Some(folder) = SetFixture::new() else { return };
    for cut in ["0.1s cut c0 | n0", "0.1s cut c0 > n0", "0.1s cut n0 > c0"] {
        let steps = [cut, "0.2s turn c0 1", "0.2s turn c1 1", "0.6s heal", "0.7s turn c0 1"];
        let run = run_plan(&folder, "-w g-set --client-arg set", &steps);
        assert_reports(&run, 0, &["(1 message)"]);
        let failed: Vec<_> = run.history.lines().filter(|line| line.contains("did not reply")).collect();
        assert_matches!(failed[..], [line] if line.contains(":process 0,"), "{cut}: {}", run.history);
    }
}

#[test]
fn the_shrinker_moves_a_fault_along_with_its_client() {
    let Some(folder) = SetFixture::new() else { return };
    let steps = ["0.1s turn c0 1", "0.2s cut c1 c2 | n0", "0.3s turn c2 1"];
    let run = run_plan(&folder, "-w g-set --client-arg set --concurrency 3 --availability total", &steps);
    assert_reports(&run, 1, &["--concurrency 1"]);
    assert!(folder.read("cause.toml").contains("do = \"cut n0 | c0\""), "{}", run.stdout);
}

#[test]
fn a_paused_holder_conflicts_with_the_next_one_but_a_killed_holder_does_not() {
    let Some(folder) = SetFixture::new() else { return };
    let options = format!("-w mutex --experiments 0 --client-arg lock --server '{VOLATILE}' --ready 7000");
    let steps = |fault, end| ["0.1s turn c0 1", fault, "1s turn c1 1", end, "2s turn c0 1"];
    assert_reports(&run_plan(&folder, &options, &steps("0.2s pause c0", "3s resume")), 1, &["two-holders"]);
    let run = run_plan(&folder, &options, &steps("0.2s kill c0", "3s start"));
    assert_reports(&run, 0, &["client-kill (1 time)"]);
    assert_eq!(run.history.matches(":error :client-killed").count(), 1, "{}", run.history);
    assert!(run.history.contains(":type :ok, :process 2, :f :release"), "the turn waits for the restart");
}

#[test]
fn a_restarted_client_does_not_repeat_its_unique_values() {
    let Some(folder) = SetFixture::new() else { return };
    let steps = ["0.1s turn c0 1", "0.5s kill c0", "0.5s start", "0.5s turn c0 1"];
    let run = run_plan(&folder, "-w g-set --client-arg set", &steps);
    assert_reports(&run, 0, &[]);
    assert!([":value 0}", ":value 2000000}"].iter().all(|it| run.history.contains(it)), "{}", run.history);
}

#[test]
fn only_allow_exit_and_status_zero_let_a_server_leave() {
    let Some(folder) = SetFixture::new() else { return };
    let test = |status, option| {
        let server = format!(
            "[ $NODE = n0 ] && exec \"{SOURCES}\"/{VOLATILE}; \"{SOURCES}\"/{VOLATILE} & sleep 1; exit {status}"
        );
        folder.test("tcp", &server, &format!("--node-count 2 --concurrency 1 --experiments 0 {option}"))
    };
    let run = test(0, "--allow-exit");
    assert_reports(&run, 0, &["nodes left the test, which --allow-exit permits: n1 at"]);
    assert!(run.history.contains(r#":f :leave, :value {"n1" :left}"#), "{}", run.history);
    assert_reports(&test(0, ""), 255, &["n1 crashed (exit status: 0)"]);
    assert_reports(&test(3, "--allow-exit"), 255, &["n1 crashed (exit status: 3)"]);
}

#[test]
fn a_restarted_server_may_leave_before_it_is_ready() {
    let Some(folder) = SetFixture::new() else { return };
    let server = format!("[ -e started ] && exit 0; touch started; \"{SOURCES}\"/{VOLATILE}");
    let steps = scenario(&folder, &["0.5s kill n1", "1s start"]);
    let run = folder.test("tcp", &server, &format!("--node-count 2 --concurrency 1 --allow-exit {steps}"));
    assert_reports(&run, 0, &["nodes left the test"]);
}

#[test]
fn a_fault_that_the_test_cannot_have_is_refused() {
    let Some(folder) = SetFixture::new() else { return };
    let with_client = "--client set_client.py --concurrency 2";
    for (options, step, reason) in [
        ("--nemesis client-kill", "1s heal", "--nemesis client-kill needs --client"),
        ("--nemesis wipe", "1s heal", "The wipe fault needs a program's files"),
        ("--allow-exit", "1s heal", "--allow-exit needs --client"),
        ("", "1s pause c0", "needs --client"),
        (with_client, "1s cut c2 | n0", "needs --concurrency 3 or more"),
        (with_client, "1s kill c200", "there is no node \"c200\""),
        (with_client, "1s wipe c0", "there is no node \"c0\""),
        ("", "1s wipe n0 in ../n1", "a path within the node's folder"),
        ("", "1s truncate n0 seed x", "a seed below 2^32"),
    ] {
        let steps = scenario(&folder, &[step]);
        let line = format!("gloomers test -w g-set --virtual-time --node-count 2 {options} {steps} 2>&1");
        assert_reports(&folder.run(&line), 254, &[reason]);
    }
}
