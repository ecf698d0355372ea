//! Compares random sequences of file calls in virtual time with the same sequences on a real file system.

use std::ops::Range;

use test_support::{binary, tools};

use super::durability::scenario;
use super::{forbidding, program, run_with};

/// The number of sequences per run of `file_sequences.c`. Each one keeps four files open.
const BATCH: usize = 50;
const NODE_FOLDER: &str = "/tmp/.gloomers/nodes/n0";

/// Returns steps that start and end each disk fault many times.
fn brief_faults() -> impl Iterator<Item = (u32, String)> {
    let faults = ["disk-error", "disk-full", "fsync-error", "disk-stall"].into_iter().cycle();
    (1..200).zip(faults).flat_map(|(at, fault)| [(at * 4, format!("{fault} n0")), (at * 4 + 3, format!("end-{fault}"))])
}

/// Checks that the sequences with these seeds give the results of the real kernel, however the disk is simulated.
fn assert_sequences_match(seeds: Range<usize>) {
    let (Some((folder, node)), Some((_other, echo))) = (program("file_sequences.c"), program("node_echo.c")) else {
        return;
    };
    let faults = scenario(folder.path(), brief_faults());
    let modes = [
        (NODE_FOLDER, "", true),
        (NODE_FOLDER, "--power-loss", true),
        (NODE_FOLDER, &faults, true),
        (NODE_FOLDER, &format!("--power-loss {faults}"), false),
        ("/dev/shm", "--power-loss", true),
    ];
    for first in seeds.step_by(BATCH) {
        // A run keeps its files in a temporary folder too, so both file systems have the same features.
        let folder = tempfile::tempdir().expect("create a temporary folder");
        let [first, count] = [first, BATCH].map(|number| number.to_string());
        let real = tools::command(&node).args([&first, &count]).arg(folder.path()).output().expect("run the program");
        let real = String::from_utf8_lossy(&real.stderr);
        assert!(real.ends_with("all facts told\n"), "{real}");
        for (place, mode, has_namespaces) in modes {
            let gloomers = if has_namespaces { Some(binary::command()) } else { forbidding(libc::SYS_unshare) };
            let options = format!("-w echo --node-count 1 --rate 1 --time-limit 30 --experiments 0 {mode}");
            let arguments = [first.as_ref(), count.as_ref(), place.as_ref(), echo.as_path()];
            let run =
                run_with(gloomers.expect("C programs can run here"), folder.path(), &node, 1, &options, &arguments);
            assert!(run.status == 0 && run.is_deterministic(), "{place} {mode}: {}", run.stdout);
            assert_eq!(run.reports("disk operations)"), mode.contains(&faults), "{}", run.stdout);
            assert!(run.log == real, "{place} {mode}:\n{}", first_difference(&real, &run.log));
        }
    }
}

/// Shows the first step that differs, after the earlier steps of its sequence.
fn first_difference(real: &str, simulated: &str) -> String {
    let same = real.lines().zip(simulated.lines()).take_while(|(real, simulated)| real == simulated).count();
    let [expected, found] = [real, simulated].map(|log| log.lines().nth(same).unwrap_or_default());
    let is_related = |line: &&str| line.split(':').next() == expected.split(':').next();
    let earlier: Vec<_> = real.lines().take(same).filter(is_related).collect();
    format!("{}\nLinux:        {expected}\nvirtual time: {found}", earlier.join("\n"))
}

#[test]
fn random_sequences_of_file_calls_give_the_same_results_as_on_linux() {
    assert_sequences_match(0..BATCH);
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn two_thousand_sequences_of_file_calls_give_the_same_results_as_on_linux() {
    assert_sequences_match(0..2_000);
}
