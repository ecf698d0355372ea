//! Tests Postgres and NATS through their adapters in `examples/systems`. `.ci/thorough servers` runs these tests.

use std::assert_matches;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use test_support::prose::mentions;
use test_support::run::Outcome;
use test_support::skip::skip;
use test_support::{binary, tools};

use super::systems::SYSTEMS;
use super::{Run, can_trace, run};

const POSTGRES: &str = "-w txn-list-append --node-count 1 --concurrency 10 --key-count 4 --strict --experiments 0 \
                        --consistency-models serializable";
/// A load under which transactions overlap.
const BUSY: &str = "--rate 100 --time-limit 3";
const POSTGRES_FAULTS: &str =
    "--rate 30 --time-limit 10 --nemesis kill --nemesis-interval 2 --power-loss --warm-up 2 --client-timeout 1";

const NATS: &str = "-w g-set --node-count 3 --latency 5 --rate 10 --time-limit 15 --strict --experiments 0 \
                    --nemesis-interval 3 --warm-up 2 --client-timeout 2";

/// Returns the path of the adapter `name` if the shell command `probe` finds its server and Python has its `driver`.
fn adapter(name: &str, server: &str, probe: &str, driver: &str) -> Option<PathBuf> {
    if tools::probe(probe).is_none() {
        skip(name, server);
        return None;
    }
    (tools::has_module(name, driver) && can_trace()).then(|| Path::new(SYSTEMS).join(name))
}

fn nats() -> Option<PathBuf> {
    adapter("nats_jetstream.py", "nats-server", r#""${NATS:-nats-server}" --version"#, "nats")
}

/// The Postgres adapter, and a template that was made outside the test.
struct Postgres {
    adapter: PathBuf,
    template: PathBuf,
    _folder: tempfile::TempDir,
}

impl Postgres {
    fn new() -> Option<Self> {
        let probe = r#"command -v "${POSTGRES:-postgres}" || ls /usr/lib/postgresql/*/bin/postgres"#;
        let adapter = adapter("postgres.py", "postgres", probe, "pg8000")?;
        let folder = tempfile::tempdir().expect("create a temporary folder");
        let template = folder.path().join("template");
        let output = tools::command(&adapter).arg("--make-template").arg(&template).output().expect("run the adapter");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Some(Self { adapter, template, _folder: folder })
    }

    fn arguments<'a>(&'a self, isolation: &'a str) -> [&'a Path; 4] {
        [Path::new("--template"), self.template.as_path(), Path::new("--isolation"), Path::new(isolation)]
    }

    fn run(&self, seed: u64, options: &str, isolation: &str) -> Run {
        run(&self.adapter, seed, &format!("{POSTGRES} {options}"), &self.arguments(isolation))
    }
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn postgres_shows_g_single_at_read_committed() {
    let Some(postgres) = Postgres::new() else { return };
    assert!((1..=5).any(|seed| postgres.run(seed, BUSY, "read-committed").reports("× G-single")));
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn postgres_shows_g2_item_but_never_g_single_at_repeatable_read() {
    let Some(postgres) = Postgres::new() else { return };
    let runs: Vec<_> = (1..=5).map(|seed| postgres.run(seed, BUSY, "repeatable-read")).collect();
    assert!(runs.iter().any(|run| run.reports("× G2-item")));
    for run in runs {
        assert!(matches!(run.status, 0 | 1) && !run.reports("× G-single"), "{}", run.stdout);
    }
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn postgres_is_valid_at_serializable_even_with_power_failures() {
    let Some(postgres) = Postgres::new() else { return };
    for seed in 1..=5 {
        for options in [BUSY, POSTGRES_FAULTS] {
            let run = postgres.run(seed, options, "serializable");
            assert!(run.status == 0 && run.is_deterministic(), "{}", run.stdout);
        }
    }
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn postgres_runs_without_a_template() {
    let Some(postgres) = Postgres::new() else { return };
    let run = run(&postgres.adapter, 1, &format!("{POSTGRES} --time-limit 3 --init-timeout 60"), &[]);
    assert_eq!(run.status, 0, "{}", run.stdout);
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn nats_loses_acknowledged_writes_in_a_power_failure_and_not_in_a_kill() {
    let Some(nats) = nats() else { return };
    let options = format!("{NATS} --nemesis kill");
    let loses = |seed: &u64| {
        let run = run(&nats, *seed, &format!("{options} --power-loss"), &[]);
        run.reports("acknowledged value was lost") || run.reports("acknowledged values were lost")
    };
    let killed = run(&nats, (1..=20).find(loses).expect("some seed loses a write"), &options, &[]);
    assert_eq!(killed.status, 0, "{}", killed.stdout);
}

/// Returns the paths in `folder`.
fn entries(folder: &Path) -> BTreeSet<String> {
    let entries = std::fs::read_dir(folder).into_iter().flatten();
    entries.map(|entry| entry.expect("read the folder").path().display().to_string()).collect()
}

/// Returns the machine's POSIX shared memory files, and the System V objects that `ipcs` would list.
fn shared_objects() -> BTreeSet<String> {
    let mut objects = entries(Path::new("/dev/shm"));
    for kind in ["shm", "sem", "msg"] {
        let table = std::fs::read_to_string(format!("/proc/sysvipc/{kind}")).unwrap_or_default();
        let ids = table.lines().skip(1).filter_map(|row| row.split_whitespace().nth(1));
        objects.extend(ids.map(|id| format!("System V {kind} {id}")));
    }
    objects
}

/// Asserts that ten seeds pass `--check-determinism`, two at a time, and leave no shared memory or temporary files.
///
/// Other programs must not create shared memory meanwhile, so `.ci/thorough` runs no other tests beside this module.
fn assert_sealed(adapter: &Path, options: &str, arguments: &[&Path]) {
    let temporary = tempfile::tempdir().expect("create a temporary folder");
    let check = |seed: u64| {
        let folder = tempfile::tempdir().expect("create a temporary folder");
        let mut command = binary::command();
        command.current_dir(folder.path()).env("TMPDIR", temporary.path());
        command.args(["test", "--quiet", "--virtual-time", "--check-determinism", "--seed", &seed.to_string()]);
        command.args(options.split_whitespace()).arg("--bin").arg(adapter).arg("--").args(arguments);
        let Outcome { status, stdout, .. } = Outcome::of(&mut command);
        // The verdict does not matter here, as long as there is one.
        assert_matches!(status, 0 | 1, "seed {seed}: {stdout}");
        assert!(mentions(&stdout, "a second run was identical, byte for byte"), "seed {seed}: {stdout}");
        assert!(!mentions(&stdout, "depended on real time"), "seed {seed}: {stdout}");
    };
    let before = shared_objects();
    std::thread::scope(|scope| {
        scope.spawn(|| (1..=5).for_each(check));
        (6..=10).for_each(check);
    });
    let mut left = &shared_objects() - &before;
    left.extend(entries(temporary.path()));
    assert!(left.is_empty(), "left behind: {left:?}");
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn postgres_is_deterministic_under_faults_and_leaves_nothing_behind() {
    let Some(postgres) = Postgres::new() else { return };
    assert_sealed(&postgres.adapter, &format!("{POSTGRES} {POSTGRES_FAULTS}"), &postgres.arguments("serializable"));
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn nats_is_deterministic_under_faults_and_leaves_nothing_behind() {
    let Some(nats) = nats() else { return };
    assert_sealed(&nats, &format!("{NATS} --nemesis partition,kill,pause --power-loss"), &[]);
}
