//! Checks how kills and power failures affect a node's data folder.

use std::path::Path;

use super::swarm::shell;
use super::{program, run};

const KILLS: &str = "-w unique-ids --node-count 1 --rate 20 --time-limit 30 --nemesis kill --nemesis-interval 3";

/// The note on a run in which a power failure lost data.
const DISCARDED: &str = "a simulated power failure discarded unsynced writes";

#[test]
fn a_data_folder_survives_kills_and_is_removed_after_the_test() {
    let Some((_folder, node)) = program("stored_ids.c") else { return };
    let run = run(&node, 1, KILLS, &[Path::new("never")]);
    assert!(run.status == 0 && run.log.lines().count() > 1, "{}", run.stdout);
    assert!(run.log.lines().all(|folder| !Path::new(folder).exists()), "{}", run.log);
}

#[test]
fn a_power_failure_loses_only_what_was_not_synced() {
    let Some((_folder, node)) = program("stored_ids.c") else { return };
    let run = |syncs: &str| run(&node, 1, &format!("{KILLS} --power-loss"), &[Path::new(syncs)]);
    let lost = run("never");
    assert!(lost.status == 1 && lost.reports(&format!("{DISCARDED} to counter of n0")), "{}", lost.stdout);
    assert_eq!(run("never").history, lost.history);
    for synced in ["fdatasync", "O_SYNC"].map(run) {
        assert!(synced.status == 0 && !synced.reports(DISCARDED), "{}", synced.stdout);
    }
}

#[test]
fn a_swarm_with_power_failures_tolerates_no_data_loss() {
    let Some((folder, node)) = program("../explain/programs/broadcast_local.py") else { return };
    let swarm = "gloomers swarm -w broadcast --node-count 1 --nemesis kill --first-seed 2 --seeds 1 --time-limit 10";
    let status = |option| shell(folder.path(), &format!("{swarm} --bin '{}' {option}", node.display())).status.code();
    assert_eq!((status(""), status("--power-loss")), (Some(0), Some(1)));
}
