//! Checks that every way to change a file obeys power failures and disk faults, and that every way to sync one counts.

use std::collections::BTreeSet;
use std::path::Path;

use super::{Run, program, run_without_search};

/// The calls with which `durability.c` writes.
const WRITES: [&str; 6] = ["pwrite", "pwritev", "sendfile", "copy_file_range", "splice", "aio"];

/// Writes a scenario to `folder` whose steps are `(milliseconds, action)`, and returns the option that uses it.
pub(super) fn scenario(folder: &Path, steps: impl IntoIterator<Item = (u32, String)>) -> String {
    let file = folder.join("scenario.toml");
    let steps: Vec<_> =
        steps.into_iter().map(|(at, action)| format!("[[step]]\nat = '{at}ms'\ndo = '{action}'\n")).collect();
    std::fs::write(&file, steps.concat()).expect("write the file");
    format!("--scenario '{}'", file.display())
}

/// Runs a function of `durability.c`, which must leave the test valid and exact.
fn run(function: [&str; 2], options: &str, steps: impl IntoIterator<Item = (u32, String)>) -> Option<Run> {
    let ((folder, node), (_other, echo)) = (program("durability.c")?, program("node_echo.c")?);
    let options =
        format!("-w echo --node-count 1 --rate 5 --client-timeout 0.1 {options} {}", scenario(folder.path(), steps));
    let run = run_without_search(&node, 1, &options, &[&echo, function[0].as_ref(), function[1].as_ref()]);
    assert!(run.status == 0 && run.is_deterministic(), "{function:?}: {}{}", run.stdout, run.log);
    Some(run)
}

/// Returns the different lines that a function of `durability.c` logs in `count` power failures, `gap` ms apart.
fn after_power_failures(function: [&str; 2], count: u32, gap: u32) -> Option<BTreeSet<String>> {
    let steps = (1..=count).flat_map(|number| [(number * gap, "kill n0".into()), (number * gap + 1, "start".into())]);
    let run = run(function, &format!("--power-loss --time-limit {}", count * gap / 1_000 + 2), steps)?;
    Some(run.log.lines().map(str::to_owned).collect())
}

fn set<const N: usize>(lines: [&str; N]) -> BTreeSet<String> {
    lines.map(str::to_owned).into()
}

#[test]
fn every_kind_of_change_can_be_lost_unless_it_is_synced() {
    let others = ["mmap", "mprotect", "mremap", "ftruncate", "O_TRUNC", "fallocate", "link", "moved"];
    let all = |state: &'static str| WRITES.into_iter().chain(others).map(move |way| format!("{way} {state}"));
    let Some(unsynced) = after_power_failures(["change", "unsynced"], 50, 200) else { return };
    assert_eq!(unsynced, all("old").chain(all("new")).collect());
    assert_eq!(after_power_failures(["change", "synced"], 10, 500), Some(all("new").collect()));
}

#[test]
fn a_file_in_place_of_stdout_can_lose_writes_and_a_replaced_stdin_is_polled() {
    let Some(((folder, node), (_other, echo))) = program("streams.c").zip(program("node_echo.c")) else { return };
    let steps = (1..=20).flat_map(|number| [(number * 50, "kill n0".into()), (number * 50 + 1, "start".into())]);
    let options = format!("-w echo --node-count 1 --power-loss --time-limit 2 {}", scenario(folder.path(), steps));
    for way in ["close", "close_range", "dup2", "exec"] {
        let run = run_without_search(&node, 1, &options, &[&echo, way.as_ref()]);
        assert_eq!(run.log.lines().collect::<BTreeSet<_>>(), ["old", "new"].into(), "{way}: {}", run.stdout);
    }
}

fn assert_an_interrupted_sync_loses_only_its_data(ways: &[&str]) {
    for &way in ways {
        let Some(outcomes) = after_power_failures(["interrupt", way], 25, 15) else { return };
        assert_eq!(outcomes, set(["kept", "lost"]), "{way}");
    }
}

#[test]
fn a_power_failure_during_fsync_can_lose_only_the_data_of_that_sync() {
    assert_an_interrupted_sync_loses_only_its_data(&["fsync"]);
}

#[test]
fn a_power_failure_during_any_other_kind_of_sync_can_lose_only_the_data_of_that_sync() {
    assert_an_interrupted_sync_loses_only_its_data(&[
        "fdatasync",
        "O_DSYNC",
        "RWF_SYNC",
        "msync",
        "syncfs",
        "sync",
        "folder",
        "aio",
    ]);
}

#[test]
fn an_asynchronous_sync_counts_only_once_its_event_is_taken() {
    let Some(outcomes) = after_power_failures(["forget-to-reap", "-"], 20, 100) else { return };
    assert_eq!(outcomes, set(["old", "new"]));
}

#[test]
fn the_pages_of_a_file_reach_the_disk_in_any_order() {
    let Some(outcomes) = after_power_failures(["reorder", "-"], 60, 100) else { return };
    assert_eq!(outcomes, set(["--", "1-", "-2", "12"]));
}

fn assert_a_synced_folder_keeps_its_entries(ways: &[&str]) {
    for &way in ways {
        let Some(outcomes) = after_power_failures(["name", way], 15, 100) else { return };
        assert_eq!(outcomes, if way == "other" { set(["kept", "lost"]) } else { set(["kept"]) }, "{way}");
    }
}

#[test]
fn syncing_a_folder_saves_its_entries() {
    assert_a_synced_folder_keeps_its_entries(&["relative"]);
}

#[test]
fn syncing_a_folder_saves_its_entries_whatever_path_created_them() {
    assert_a_synced_folder_keeps_its_entries(&["absolute", "dots", "dangling", "dirfd", "renamed", "other"]);
}

#[test]
fn a_full_disk_can_shorten_every_kind_of_write() {
    let steps = (1..=48).flat_map(|at| [(at * 100, "disk-full n0".into()), (at * 100 + 50, "end-disk-full".into())]);
    let Some(run) = run(["fill", "-"], "--time-limit 5", steps) else { return };
    let outcomes: BTreeSet<_> = run.log.lines().map(str::to_owned).collect();
    assert_eq!(outcomes, WRITES.map(|way| format!("{way} short")).into());
}

#[test]
fn a_full_disk_refuses_only_the_calls_that_need_more_space() {
    let Some(run) = run(["reserve", "-"], "--time-limit 2", [(500, "disk-full n0".into())]) else { return };
    let expected = "reserved ok ok\nextended ok ok\nwritten ok ok\nmapped ok ok\n\
                    short full full\ntruncated full full\nsparse full full\npunched full full\n";
    assert_eq!(run.log, expected);
}

#[test]
fn a_sync_that_does_not_reach_a_file_on_linux_saves_nothing() {
    let Some(outcomes) = after_power_failures(["sync-in-vain", "-"], 20, 100) else { return };
    assert_eq!(outcomes, set(["old", "new"]));
}

#[test]
fn a_file_has_the_time_of_its_change_whenever_a_program_asks() {
    let Some(run) = run(["age", "-"], "--time-limit 20", [(100, "heal".into())]) else { return };
    // A write to a mapping is noticed only when the program asks.
    assert_eq!(run.log, "untouched 3 3 3 3\ntouched 3 2 2 2\nchmod 3 3 3 2\nstdout 3 3 2 2\nmapped 3 3 0 0\n");
}

#[test]
fn disk_faults_affect_every_kind_of_write_and_a_mapping_gets_a_note() {
    for (fault, expected, is_noted) in
        [("disk-error", "EIO EIO EIO EIO EIO EIO EIO\n", true), ("fsync-error", "ok ok ok ok ok ok EIO\n", false)]
    {
        let Some(run) = run(["fail", "-"], "--time-limit 2", [(500, format!("{fault} n0"))]) else { return };
        assert_eq!((run.log.as_str(), run.reports("n0 had file mapped into memory")), (expected, is_noted));
    }
}

#[test]
fn a_full_disk_has_an_effect_if_a_program_only_asks_for_the_free_space() {
    for (function, has_effect) in [("watch-space", true), ("nothing", false)] {
        let Some(run) = run([function, "-"], "--time-limit 1", [(500, "disk-full n0".into())]) else { return };
        assert_eq!(run.reports("had no effect"), !has_effect, "{}", run.stdout);
    }
}

#[test]
fn a_power_failure_has_an_effect_only_if_it_loses_something() {
    for (function, has_effect) in [("share", true), ("nothing", false)] {
        let steps = [(500, "kill n0".into()), (600, "start".into())];
        let Some(run) = run([function, "-"], "--time-limit 1 --power-loss", steps) else { return };
        assert_eq!(run.reports("power loss had no effect"), !has_effect, "{}", run.stdout);
    }
}

#[test]
fn a_power_failure_after_more_unsynced_files_than_are_recorded_gets_a_note() {
    for (files, is_noted) in [("32", false), ("33", true)] {
        let steps = [(500, "kill n0".into()), (600, "start".into())];
        let Some(run) = run(["scatter", files], "--time-limit 1 --power-loss", steps) else { return };
        assert_eq!(run.reports("not all unsynced changes of n0 could be recorded"), is_noted, "{}", run.stdout);
    }
}

#[test]
fn waiting_for_an_event_or_for_data_to_splice_takes_virtual_time() {
    let Some(run) = run(["wait", "-"], "--time-limit 2 --power-loss", [(1_900, "heal".into())]) else { return };
    assert_eq!(run.log, "wrote 3, spliced 2\nabw\n");
}

#[test]
fn a_machine_without_power_closes_no_connection_and_resets_them_after_its_restart() {
    let Some((folder, node)) = program("half_open.py") else { return };
    let steps = scenario(folder.path(), [(2_000, "kill n1".into()), (5_000, "start".into())]);
    let options = format!("-w echo --node-count 2 --time-limit 10 --jitter none --power-loss {steps}");
    let run = run_without_search(&node, 1, &options, &[]);
    let expected = [
        "impatient TimeoutError 4",
        "blocked ConnectionResetError 5",
        "connecting connected 5",
        "early ConnectionResetError 5",
        "late ConnectionResetError 7",
        "patient ConnectionResetError 8",
        "belated ConnectionResetError 6",
        "limited TimeoutError 3",
        "overridden TimeoutError 4",
    ];
    assert_eq!(run.log.lines().map(str::to_owned).collect::<BTreeSet<_>>(), set(expected), "{}", run.stdout);
    assert!(run.reports("power-loss (1 time)") && !run.reports("had no effect"), "{}", run.stdout);
}
