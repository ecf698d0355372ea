//! Tests disk faults, and the options that keep a test from being starved, on the built-in nodes.

use test_support::prose::mentions;
use test_support::run::{Folder, Outcome};

use super::without_files;

#[test]
fn durable_nodes_lose_no_acknowledged_write_to_disk_faults_or_a_clock_that_goes_back() {
    let folder = Folder::new();
    let faults = "disk-error,disk-full,fsync-error,disk-stall,clock-back,kill";
    for workload in ["unique-ids", "broadcast", "pn-counter", "kafka", "lin-kv", "txn-rw-register"] {
        let options =
            format!("--seeds 4 --node-count 3 --rate 10 --time-limit 8 --client-timeout 1 --nemesis {faults}");
        let Outcome { status, text, .. } = folder.run(&format!("swarm -w {workload} {options}"));
        assert!(status == 0 && mentions(&text, "failures 0"), "{workload}: {text}");
    }
}

#[test]
fn a_node_that_exits_on_a_disk_error_is_noted_and_explained() {
    let folder = Folder::new();
    let steps = "[[step]]\nat = '1s'\ndo = 'fsync-error n0'\n[[step]]\nat = '2s'\ndo = 'end-fsync-error'\n";
    std::fs::write(folder.path().join("disk.toml"), steps).expect("the write succeeds");
    let line = "test -w broadcast --virtual-time --strict --seed 1 --node-count 2 --rate 20 --time-limit 3";
    let Outcome { status, text, .. } = folder.run(&format!("{line} --scenario disk.toml"));
    assert!(status == 0 && mentions(&text, "which is not a crash: n0 at 1."), "{text}");
    let text = folder.run("explain --node n0").text;
    assert!(mentions(&text, "n0's disk failed syncs with EIO until 2.00 s."), "{text}");
    assert!(mentions(&text, "n0 exited after a disk error, then was restarted at 2.00 s."), "{text}");
}

#[test]
fn a_fault_or_a_warm_up_that_could_have_no_effect_is_refused() {
    for (options, why) in [
        ("-w echo --virtual-time --nemesis disk-full", "the built-in echo node stores nothing"),
        ("-w g-set --virtual-time --nemesis disk-stall --durable=false", "The disk-stall fault needs a disk"),
        ("-w g-set --nemesis clock-back", "--nemesis clock-back needs --virtual-time"),
        ("-w g-set --nemesis kill --warm-up 5 --time-limit 5", "--warm-up 5 leaves no time for faults"),
        ("-w g-set --client-timeout 0.0009", "at least 0.001"),
    ] {
        let Outcome { status, text, .. } = without_files(&format!("test {options}"));
        assert!(status == 254 && mentions(&text, why), "{options}: {text}");
    }
}

#[test]
fn shards_with_different_test_options_cannot_be_merged() {
    let folder = Folder::new();
    for (shard, rate) in [(1, 5), (2, 6)] {
        let line =
            format!("swarm -w echo --seeds 2 --nemesis none --rate {rate} --shard {shard}/2 --json-file {shard}.json");
        assert_eq!(folder.run(&line).status, 0);
    }
    let Outcome { status, text, .. } = folder.run("swarm merge 1.json 2.json");
    assert!(status == 254 && mentions(&text, "--rate 6"), "{text}");
}
