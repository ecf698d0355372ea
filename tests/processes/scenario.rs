//! Runs a scenario in real time.

use crate::run::{Run, gloomers};

const SCENARIO: &str = "[[step]]\nat = \"1.2s\"\ndo = \"heal\"\n\n[[step]]\nat = \"400ms\"\ndo = \"cut n0 > n1 n2\"\n\n\
                        [[step]]\nat = \"1.5s\"\ndo = \"kill n1\"\n\n[[step]]\nat = \"1.8s\"\ndo = \"start\"\n\n\
                        [[step]]\nat = \"2.5s\"\ndo = 'send n1 {\"type\":\"read\"}'\n";

/// Maximum delay of a step, in nanoseconds. It is generous because the machine may be busy.
const MAX_DELAY_NS: i64 = 500_000_000;

pub(crate) fn scenario_steps_run_at_their_scheduled_times() {
    let folder = tempfile::tempdir().expect("create a temporary folder");
    std::fs::write(folder.path().join("cut.toml"), SCENARIO).expect("write the file");
    let options = "-w broadcast --seed 3 --node-count 3 --rate 20 --time-limit 3 --latency 50 --scenario cut.toml";
    let run = Run::finish(gloomers(&folder, options), folder);
    let history = run.file("history.edn").expect("read the history");
    for (at_ms, fault) in [(400, ":start-one-way"), (1_200, ":stop-partition"), (1_500, ":kill"), (1_800, ":start")] {
        let is_fault = |line: &&str| line.contains(":process :nemesis") && line.contains(&format!(":f {fault},"));
        let line = history.lines().find(is_fault).unwrap_or_else(|| panic!("no {fault}: {history}"));
        let (_, time) = line.split_once(":time ").expect("every operation has a time");
        let time: i64 = time.split([',', '}']).next().and_then(|time| time.parse().ok()).expect("a number");
        assert!((0..MAX_DELAY_NS).contains(&(time - at_ms * 1_000_000)), "{fault}: {line}");
    }
    assert!(run.stderr.contains("extra request to n1: {\"type\":\"read_ok\""), "{}{}", run.stdout, run.stderr);
}
