//! Checks that a seed determines every stored file of a run in virtual time, byte for byte, even under faults.

use test_support::main_phase::{WORKLOADS, invocation_times_s};
use test_support::run::Folder;

/// The files to compare.
const FILES: [&str; 7] =
    ["history.edn", "history.txt", "results.edn", "results.json", "report.html", "index.json", "messages.jsonl.zst"];

/// Runs a test in virtual time, and returns its exit status and the contents of [`FILES`].
fn run(options: &str, seed: u64) -> (i32, Vec<Vec<u8>>) {
    let store = Folder::new();
    let line = format!("test --virtual-time --seed {seed} {options}");
    let outcome = store.run(&line);
    let file = |name: &str| {
        std::fs::read(store.path().join("store/latest").join(name))
            .unwrap_or_else(|error| panic!("{name}: {error}\n{}", outcome.stdout))
    };
    (outcome.status, FILES.map(file).into())
}

#[test]
fn the_same_seed_gives_the_same_bytes_and_another_seed_different_ones() {
    let hostile = "--latency 50 --latency-dist exponential --loss 0.05 --duplication 0.05 \
                   --nemesis kill,pause,partition,slow,skew --nemesis-interval 2 --experiments 0";
    for options in [
        "-w echo --node-count 1 --time-limit 5".to_owned(),
        format!("-w unique-ids --node-count 3 --time-limit 5 --rate 100 {hostile}"),
        format!("-w broadcast --node-count 5 --time-limit 10 --rate 20 {hostile}"),
        format!("-w g-set --node-count 5 --time-limit 10 --rate 20 {hostile}"),
        format!("-w g-counter --node-count 3 --time-limit 10 --rate 20 {hostile}"),
        format!("-w pn-counter --node-count 5 --time-limit 10 --rate 20 {hostile}"),
        format!("-w kafka --node-count 3 --time-limit 10 --rate 50 --concurrency 2n {hostile}"),
        format!("-w lin-kv --node-count 3 --time-limit 10 --rate 50 --concurrency 4n {hostile}"),
        format!("-w txn-list-append --node-count 3 --time-limit 10 --rate 50 {hostile}"),
        format!("-w txn-rw-register --node-count 3 --time-limit 10 --rate 50 {hostile}"),
        "-w broadcast --node-count 25 --time-limit 5 --rate 100 --latency 100".to_owned(),
    ] {
        let first = run(&options, 11);
        let again = run(&options, 11);
        assert_eq!(first.0, again.0);
        for (name, (first, again)) in FILES.iter().zip(first.1.iter().zip(&again.1)) {
            assert!(first == again, "{name} differs: gloomers test --virtual-time --seed 11 {options}");
        }
        assert!(first.1[0] != run(&options, 12).1[0], "gloomers test --virtual-time --seed 12 {options}");
    }
}

/// Maelstrom copies message bodies into `messages.svg` without escaping them (protocol §7).
#[test]
fn no_built_in_node_sends_a_character_that_xml_reserves() {
    for workload in WORKLOADS.map(|options| options.split(' ').nth(1).expect("the name follows -w")) {
        let options = format!(
            "-w {workload} --node-count 3 --concurrency 2n --time-limit 10 --rate 30 --latency 50 --loss 0.05 \
             --nemesis kill,partition --nemesis-interval 2 --experiments 0"
        );
        let journal = run(&options, 1).1.pop().expect("the journal is the last file");
        let mut messages = Vec::with_capacity(1 << 24);
        ruzstd::decoding::FrameDecoder::new().decode_all_to_vec(&journal, &mut messages).expect("decompress");
        let messages = String::from_utf8(messages).expect("JSON is UTF-8");
        assert!(messages.contains("init_ok"), "{workload}: the journal has no bodies");
        assert_eq!(messages.lines().find(|message| message.contains(['&', '<', '>'])), None, "{workload}");
    }
}

#[test]
#[expect(clippy::cast_precision_loss, reason = "there are only hundreds of operations")]
fn clients_continue_until_the_time_limit_under_any_nemesis() {
    let (limit_s, rate) = (12.0, 40.0);
    let expected: f64 = limit_s * rate;
    for workload in WORKLOADS {
        for seed in 1..=4 {
            let options = format!("{workload} --time-limit {limit_s} --rate {rate} --nemesis partition");
            let (_, files) = run(&options, seed);
            let invoked = invocation_times_s(&String::from_utf8_lossy(&files[0]), limit_s + 1.0);
            let last = invoked.iter().copied().fold(0.0, f64::max);
            let replay = format!("gloomers test --virtual-time --seed {seed} {options}");
            assert!(last > limit_s - 2.0 / rate - 0.1, "the last operation was invoked at {last} s: {replay}");
            let deviation = (invoked.len() as f64 - expected).abs();
            assert!(
                deviation < 5.0 * 0.577 * expected.sqrt(),
                "{} operations, expected {expected}: {replay}",
                invoked.len()
            );
        }
    }
}

#[test]
fn raft_stays_safe_when_a_full_disk_rolls_back_a_step() {
    let options = "-w lin-kv --node-count 3 --concurrency 2n --rate 80 --time-limit 25 --latency 200 --delivery free \
                   --duplication 0.16 --nemesis one-way,pause,kill,slow,skew --nemesis-interval 2.7 --jitter quiet \
                   --durable";
    assert_eq!(run(options, 11_106_427).0, 0);
}
