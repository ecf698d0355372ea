//! Golden tests: seeded runs, history checks and swarms keep their output, exit code and files, byte for byte.
//!
//! `tests/workbench/golden` has one file per workload. A case has the command, its exit code, file digests, and the
//! output. After an intended change, regenerate the files with
//! `GOLDEN=write cargo test --workspace --test workbench golden` and commit them together with the change.

use std::fmt::Write as _;
use std::path::Path;

use test_support::recordings;
use test_support::run::{Folder, Outcome};

use gossip_gloomers::simulation::Workload;

/// The files whose digests are compared.
const FILES: [&str; 6] = [
    "store/latest/history.edn",
    "store/latest/history.txt",
    "store/latest/results.edn",
    "store/latest/results.json",
    "store/latest/cause.json",
    "junit.xml",
];

/// Maximum number of output characters stored in a golden file. The digest covers the whole output.
const MAX_STORED_CHARS: usize = 12_000;

/// Returns the 64-bit FNV-1a hash of `bytes`, which is enough to detect accidental changes.
fn digest(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}

/// Removes the parts of the output that differ between runs: paths in the store and the elapsed time.
fn masked(output: &str) -> String {
    let mut text = String::new();
    for line in output.lines() {
        let label = ["results  ", "report  ", "took  "].into_iter().find(|label| line.starts_with(label));
        writeln!(text, "{}", label.map_or(line, |label| label.trim_end())).expect("writing to a String cannot fail");
    }
    text
}

/// Runs a command in a new folder and returns the contents for its golden file. `prepare` creates any input files.
fn snapshot(line: &str, prepare: impl FnOnce(&Path)) -> String {
    let folder = Folder::new();
    prepare(folder.path());
    let Outcome { status, stdout, stderr, .. } = folder.run(line);

    let mut text = format!("$ gloomers {line}\nexit {status}\n");
    for file in FILES {
        if let Ok(bytes) = std::fs::read(folder.path().join(file)) {
            writeln!(text, "{file} {:016x}", digest(&bytes)).expect("writing to a String cannot fail");
        }
    }
    let printed = format!("{}\n{}", masked(&stdout), masked(&stderr));
    let stored: String = printed.chars().take(MAX_STORED_CHARS).collect();
    writeln!(text, "output {:016x}\n\n{stored}", digest(printed.as_bytes())).expect("writing to a String cannot fail");
    text
}

/// Compares `actual` with a case in the workload's golden file.
fn assert_golden(workload: &str, case: &str, actual: &str) {
    let path = Path::new(env!("REPOSITORY")).join(format!("tests/workbench/golden/{workload}.txt"));
    test_support::golden::assert_section(&path, case, actual);
}

#[test]
fn runs_without_faults_are_unchanged() {
    for workload in Workload::ALL.map(Workload::name) {
        let line = format!("test -w {workload} --virtual-time --seed 5 --node-count 3 --concurrency 2n --rate 30");
        let line = format!("{line} --time-limit 5 --latency 20 --jitter busy --strict --verbose");
        assert_golden(workload, &format!("quiet-{workload}"), &snapshot(&line, |_| ()));
    }
}

#[test]
fn runs_with_faults_are_unchanged() {
    for workload in Workload::ALL.map(Workload::name) {
        let line = format!("test -w {workload} --virtual-time --seed 10 --node-count 4 --concurrency 2n --rate 20");
        // The echo node is stateless, so it has no `--durable` option.
        let line = line + if workload == "echo" { "" } else { " --durable" };
        // A Raft cluster with disks starts only while all nodes reach each other, so it could serve nothing otherwise.
        let line = line + if ["lin-kv", "txn-list-append"].contains(&workload) { " --warm-up 1" } else { "" };
        let line = format!("{line} --time-limit 8 --latency 30 --latency-dist exponential --loss 0.05");
        let line = format!(
            "{line} --nemesis partition,one-way,kill,pause,slow,skew --nemesis-interval 2 --verbose --junit junit.xml"
        );
        assert_golden(workload, &format!("faults-{workload}"), &snapshot(&line, |_| ()));
    }
}

#[test]
fn the_cause_of_a_failure_is_unchanged() {
    // With `--durable=false`, built-in nodes lose acknowledged values when they are killed.
    let line = "test -w broadcast --virtual-time --seed 3 --node-count 5 --rate 20 --time-limit 10 --latency 50 \
                --nemesis kill,partition --nemesis-interval 2 --durable=false";
    assert_golden("broadcast", "cause-broadcast", &snapshot(line, |_| ()));
}

#[test]
fn verdicts_on_recorded_histories_are_unchanged() {
    for run in recordings::runs() {
        let line = format!("check history.edn -w {} --verbose", run.workload());
        let prepare = |folder: &Path| {
            std::fs::write(folder.join("history.edn"), run.file("history.edn")).expect("the file is writable");
        };
        assert_golden(run.workload(), &format!("check-{}", run.name()), &snapshot(&line, prepare));
    }
}

#[test]
fn swarms_are_unchanged() {
    for workload in Workload::ALL.map(Workload::name) {
        assert_golden(
            workload,
            &format!("swarm-{workload}"),
            &snapshot(&format!("swarm -w {workload} --generator classic --seeds 20 --jobs 2 --quiet"), |_| ()),
        );
    }
}
