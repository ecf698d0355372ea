//! Measures how the CPU time of every checker and its explanations grows with ten times the operations.
//!
//! Each case is tested in virtual time at two lengths. The benchmark then runs `gloomers check` and `gloomers explain`
//! on both stored runs, and prints the ratio of their CPU times. The target is a ratio of about 12 or less. Both
//! commands also read the run, so the table shows how much the history grew: every read of a set returns all earlier
//! values, so the history of a set workload grows faster than its operations.
//!
//! `cargo bench --bench scaling -- kafka` measures only the cases whose names contain `kafka`. With `--reuse`, the runs
//! of the previous invocation are measured again. The environment variable `GLOOMERS` selects another binary. The
//! benchmark needs Linux and `python3`.

#![expect(clippy::print_stdout, reason = "the benchmark prints its results")]

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs};

#[expect(dead_code, reason = "this benchmark builds no node")]
mod programs;

/// The ratio between the lengths of a case's two tests.
const FACTOR: u32 = 10;

/// A command is repeated until it has used this much CPU time, because the kernel reports that time in ticks.
const MIN_TICKS: u32 = 30;

/// The length of a tick in `/proc`, which Linux fixes for all programs.
const MS_PER_TICK: f64 = 10.0;

/// The options that all tests share.
const COMMON_OPTIONS: &str = "--virtual-time --seed 1 --node-count 3 --concurrency 4n --experiments 0 --quiet";

/// A test that is run at two lengths.
struct Case {
    workload: &'static str,
    /// A program with a bug, relative to the repository. `None` selects the built-in node, which passes the test.
    program: Option<&'static str>,
    /// The number of operations per second. The shorter test lasts one second.
    rate: u32,
    /// The consistency model to check, if it is not the default.
    model: Option<&'static str>,
}

impl Case {
    const fn valid(workload: &'static str, rate: u32) -> Self {
        Self { workload, program: None, rate, model: None }
    }

    const fn invalid(workload: &'static str, rate: u32, program: &'static str) -> Self {
        Self { workload, program: Some(program), rate, model: None }
    }

    const fn with_model(self, model: &'static str) -> Self {
        Self { model: Some(model), ..self }
    }

    fn name(&self) -> String {
        let program = self.program.and_then(|path| path.rsplit('/').next());
        format!("{} {}", self.workload, program.unwrap_or("built-in"))
    }

    /// Returns the options that `gloomers test` and `gloomers check` share.
    fn checker_options(&self) -> Vec<&str> {
        let model = self.model.into_iter().flat_map(|model| ["--consistency-models", model]);
        ["-w", self.workload].into_iter().chain(model).collect()
    }
}

const CASES: &[Case] = &[
    Case::valid("echo", 2_000),
    Case::invalid("echo", 500, "tests/explain/programs/echo_previous.py"),
    Case::valid("unique-ids", 2_000),
    Case::invalid("unique-ids", 500, "tests/explain/programs/ids_without_node.py"),
    Case::valid("broadcast", 500),
    Case::invalid("broadcast", 300, "tests/explain/programs/broadcast_local.py"),
    Case::valid("g-set", 500),
    Case::invalid("g-set", 300, "tests/explain/programs/set_replaces.py"),
    Case::valid("g-counter", 2_000),
    Case::invalid("g-counter", 300, "tests/explain/programs/counter_race.py"),
    Case::valid("pn-counter", 2_000),
    Case::invalid("pn-counter", 500, "tests/explain/programs/pn_local.py"),
    Case::valid("kafka", 2_000),
    Case::invalid("kafka", 300, "tests/explain/programs/kafka_own_offsets.py"),
    Case::invalid("kafka", 300, "tests/explain/programs/kafka_race.py"),
    Case::invalid("kafka", 300, "tests/explain/programs/kafka_skips.py"),
    Case::valid("lin-kv", 2_000),
    Case::invalid("lin-kv", 500, "tests/explain/programs/kv_cache.py"),
    Case::valid("txn-list-append", 2_000),
    Case::invalid("txn-list-append", 500, "tests/explain/programs/txn_local.py"),
    Case::valid("txn-rw-register", 2_000).with_model("read-committed"),
    Case::invalid("txn-rw-register", 500, "tests/explain/programs/rw_local.py"),
];

/// The size of one stored run, and the CPU time that the commands take on it.
struct Measurement {
    history_bytes: f64,
    check_ms: f64,
    explain_ms: f64,
}

/// Returns the CPU time, in ticks, of all child processes that have exited.
fn child_ticks() -> u32 {
    let stat = fs::read_to_string("/proc/self/stat").expect("Linux provides /proc/self/stat");
    let (_, fields) = stat.rsplit_once(')').expect("the program's name is in parentheses");
    // `cutime` and `cstime` are fields 16 and 17 in proc(5), and field 3 follows the name.
    fields.split_whitespace().skip(13).take(2).map(|ticks| ticks.parse::<u32>().expect("ticks are integers")).sum()
}

/// Runs a command without showing its stdout, and asserts its exit code.
fn run(command: &mut Command, expected_code: i32) {
    let output = command.stdout(Stdio::null()).output().expect("gloomers starts");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(expected_code), "{command:?} had an unexpected result: {stderr}");
}

/// Returns a command's mean CPU time in milliseconds.
fn cpu_ms(command: &mut Command, expected_code: i32) -> f64 {
    let (start, mut runs) = (child_ticks(), 0);
    while child_ticks() - start < MIN_TICKS {
        run(command, expected_code);
        runs += 1;
    }
    f64::from(child_ticks() - start) * MS_PER_TICK / f64::from(runs)
}

/// Tests a case for `seconds` of virtual time, unless its stored run can be reused, and measures the commands.
#[expect(clippy::cast_precision_loss, reason = "file sizes are far below 2^53")]
fn measure(gloomers: &Path, case: &Case, seconds: u32, may_reuse: bool) -> Measurement {
    let name = format!("{}-{}", case.name().replace(' ', "-"), case.rate * seconds);
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("scaling").join(name);
    let command = |subcommand: &str| {
        let mut command = Command::new(gloomers);
        command.current_dir(&folder).arg(subcommand);
        command
    };
    let (history, verdict_code) = (folder.join("store/latest/history.edn"), i32::from(case.program.is_some()));
    if !(may_reuse && history.exists()) {
        if folder.exists() {
            fs::remove_dir_all(&folder).expect("the previous run can be removed");
        }
        fs::create_dir_all(&folder).expect("the target folder is writable");
        let mut test = command("test");
        test.args(COMMON_OPTIONS.split(' ')).args(case.checker_options());
        test.args(["--rate", &case.rate.to_string(), "--time-limit", &seconds.to_string()]);
        if let Some(program) = case.program {
            test.arg("--bin").arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(program));
        }
        run(&mut test, verdict_code);
    }
    // Next to a journal, `gloomers check` would also explain the anomalies. A copy of the history measures the checker.
    Measurement {
        history_bytes: fs::copy(&history, folder.join("history.edn")).expect("the test stored its history") as f64,
        check_ms: cpu_ms(command("check").args(case.checker_options()).arg("history.edn"), verdict_code),
        explain_ms: cpu_ms(&mut command("explain"), 0),
    }
}

/// Returns the absolute path of the binary to measure, and builds the binary if necessary.
fn gloomers() -> PathBuf {
    if let Some(path) = env::var_os("GLOOMERS") {
        return fs::canonicalize(path).expect("GLOOMERS is the path of a file");
    }
    let arguments = ["--package", "gossip-gloomers", "--bin", "gloomers"];
    programs::build("../Cargo.toml", "workbench", "release", &arguments).join("gloomers")
}

fn main() {
    let (flags, filters): (Vec<_>, Vec<_>) = env::args().skip(1).partition(|argument| argument.starts_with("--"));
    let (gloomers, may_reuse) = (gloomers(), flags.iter().any(|flag| flag == "--reuse"));
    println!("| workload and node | verdict | n | history ratio | check, ms | ratio | explain, ms | ratio |");
    println!("|---|---|--:|--:|--:|--:|--:|--:|");
    for case in CASES.iter().filter(|case| filters.is_empty() || filters.iter().any(|it| case.name().contains(it))) {
        let [short, long] = [1, FACTOR].map(|seconds| measure(&gloomers, case, seconds, may_reuse));
        let columns = |short: f64, long: f64| format!("{short:.0} to {long:.0} | {:.1}", long / short);
        println!(
            "| {} | {} | {} | {:.1} | {} | {} |",
            case.name(),
            if case.program.is_some() { "invalid" } else { "valid" },
            case.rate,
            long.history_bytes / short.history_bytes,
            columns(short.check_ms, long.check_ms),
            columns(short.explain_ms, long.explain_ms),
        );
    }
}
