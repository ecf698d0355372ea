//! Runs a scenario in real time. `tests/workbench/command_line/scenario.rs` checks the exact times, in virtual time.

use test_support::patience::with_slack;
use test_support::run::Folder;

use super::run::{Run, gloomers, time_limit};

const SCENARIO: &str = "[[step]]\nat = \"1.2s\"\ndo = \"heal\"\n\n[[step]]\nat = \"400ms\"\ndo = \"cut n0 > n1 n2\"\n\n\
                        [[step]]\nat = \"1.5s\"\ndo = \"kill n1\"\n\n[[step]]\nat = \"1.8s\"\ndo = \"start\"\n\n\
                        [[step]]\nat = \"2.5s\"\ndo = 'send n1 {\"type\":\"read\"}'\n";

/// The time in milliseconds and the name of each fault in [`SCENARIO`].
const FAULTS: [(i64, &str); 4] =
    [(400, ":start-one-way"), (1_200, ":stop-partition"), (1_500, ":kill"), (1_800, ":start")];

/// Maximum number of operations that may start while a step is due: two for each client, one before and one after
/// the replies that have arrived. The runner reads no further replies before the step, however slow the machine is.
const MAX_OVERTAKING: usize = 2 * 3;

const EXTRA_REPLY: &str = "extra request to n1: {\"type\":\"read_ok\"";

/// Returns the time in nanoseconds of each operation whose line contains all of `parts`.
fn times(history: &str, parts: &[&str]) -> Vec<i64> {
    let time = |line: &str| line.split_once(":time ")?.1.split([',', '}']).next()?.parse().ok();
    let lines = history.lines().filter(|line| parts.iter().all(|part| line.contains(part)));
    lines.map(|line| time(line).expect("every operation has a time")).collect()
}

/// Asserts that no fault came early, and that the clients did not carry on while one was due. Returns whether all the
/// faults were injected.
fn check_faults(history: &str) -> bool {
    let invocations = times(history, &[":type :invoke"]);
    FAULTS.iter().all(|(at_ms, fault)| {
        let injections = times(history, &[":process :nemesis", &format!(":f {fault},")]);
        let Some(&injected) = injections.first() else { return false };
        let due = at_ms * 1_000_000;
        assert!(due <= injected, "{fault} came early:\n{history}");
        let overtaking = invocations.iter().filter(|time| (due..injected).contains(time)).count();
        assert!(overtaking <= MAX_OVERTAKING, "{overtaking} operations overtook {fault}:\n{history}");
        true
    })
}

#[test]
fn scenario_steps_run_at_their_scheduled_times() {
    let attempt = |slack| {
        let folder = Folder::new();
        std::fs::write(folder.path().join("cut.toml"), SCENARIO).expect("write the file");
        let options = "-w broadcast --seed 3 --node-count 3 --rate 20 --latency 50 --scenario cut.toml";
        let options = format!("{options} {} --client-timeout {}", time_limit(3, slack), 5 * slack);
        let run = Run::finish(gloomers(&folder, &options), folder);
        (check_faults(&run.file("history.edn").unwrap_or_default()) && run.stderr.contains(EXTRA_REPLY), run)
    };
    let (is_complete, run) = with_slack(attempt, |(is_complete, _)| *is_complete);
    assert!(is_complete, "{}{}", run.stdout, run.stderr);
}
