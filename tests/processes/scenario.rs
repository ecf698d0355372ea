//! Runs a scenario in real time. `tests/command_line/scenario.rs` checks the exact times, in virtual time.

use crate::patience::with_slack;
use crate::run::{Run, gloomers, time_limit};

const SCENARIO: &str = "[[step]]\nat = \"1.2s\"\ndo = \"heal\"\n\n[[step]]\nat = \"400ms\"\ndo = \"cut n0 > n1 n2\"\n\n\
                        [[step]]\nat = \"1.5s\"\ndo = \"kill n1\"\n\n[[step]]\nat = \"1.8s\"\ndo = \"start\"\n\n\
                        [[step]]\nat = \"2.5s\"\ndo = 'send n1 {\"type\":\"read\"}'\n";

/// The time in milliseconds and the name of each fault in [`SCENARIO`].
const FAULTS: [(i64, &str); 4] =
    [(400, ":start-one-way"), (1_200, ":stop-partition"), (1_500, ":kill"), (1_800, ":start")];

/// Maximum delay of a step without slack, in nanoseconds.
const MAX_DELAY_NS: i64 = 500_000_000;

const EXTRA_REPLY: &str = "extra request to n1: {\"type\":\"read_ok\"";

/// Returns how many nanoseconds after its time each fault was injected, if it was.
fn delays(run: &Run) -> [Option<i64>; 4] {
    let history = run.file("history.edn").unwrap_or_default();
    FAULTS.map(|(at_ms, fault)| {
        let is_fault = |line: &&str| line.contains(":process :nemesis") && line.contains(&format!(":f {fault},"));
        let (_, time) = history.lines().find(is_fault)?.split_once(":time ").expect("every operation has a time");
        let time: i64 = time.split([',', '}']).next().and_then(|time| time.parse().ok()).expect("a number");
        Some(time - at_ms * 1_000_000)
    })
}

#[test]
fn scenario_steps_run_at_their_scheduled_times() {
    let attempt = |slack| {
        let folder = tempfile::tempdir().expect("create a temporary folder");
        std::fs::write(folder.path().join("cut.toml"), SCENARIO).expect("write the file");
        let options = "-w broadcast --seed 3 --node-count 3 --rate 20 --latency 50 --scenario cut.toml";
        let options = format!("{options} {} --client-timeout {}", time_limit(3, slack), 5 * slack);
        let run = Run::finish(gloomers(&folder, &options), folder);
        let delays = delays(&run);
        assert!(delays.iter().flatten().all(|delay| *delay >= 0), "a step ran early: {delays:?}");
        let is_on_time = delays.iter().all(|delay| delay.is_some_and(|ns| ns < MAX_DELAY_NS * i64::from(slack)));
        (is_on_time && run.stderr.contains(EXTRA_REPLY), run)
    };
    let (is_complete, run) = with_slack(attempt, |(is_complete, _)| *is_complete);
    assert!(is_complete, "{:?}\n{}{}", delays(&run), run.stdout, run.stderr);
}
