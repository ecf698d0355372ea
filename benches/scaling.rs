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
use std::process::Command;
use std::{env, fs};

mod commands;
#[expect(dead_code, reason = "this benchmark builds no node")]
mod programs;

use commands::{FACTOR, SUCCESS, cpu_ms, run};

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
        let words = [self.workload, program.unwrap_or("built-in")].into_iter().chain(self.model);
        words.collect::<Vec<_>>().join(" ")
    }

    /// Returns the exit code of `gloomers test` and `gloomers check`.
    fn verdict_code(&self) -> i32 {
        i32::from(self.program.is_some())
    }

    /// Returns the options that `gloomers test` and `gloomers check` share.
    fn checker_options(&self) -> Vec<&str> {
        let mut options = vec!["-w", self.workload];
        if let Some(model) = self.model {
            // Without `--strict`, some anomalies that Maelstrom does not look for are only warnings.
            options.extend(["--consistency-models", model, "--strict"]);
        }
        options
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
    Case::invalid("g-counter", 300, "examples/challenges/counter_race.py"),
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
    // Models of single operations, such as this one, have a separate checker.
    Case::valid("txn-list-append", 2_000).with_model("linearizable"),
    Case::invalid("txn-list-append", 500, "tests/explain/programs/txn_local.py").with_model("linearizable"),
    Case::valid("txn-rw-register", 2_000).with_model("read-committed"),
    Case::invalid("txn-rw-register", 500, "tests/explain/programs/rw_local.py").with_model("strict-serializable"),
];

/// Returns a command that runs in `folder`.
fn command(gloomers: &Path, folder: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(gloomers);
    command.current_dir(folder).args(arguments);
    command
}

/// Empties `folder`, and tests a case there for `seconds` of virtual time.
fn run_test(gloomers: &Path, case: &Case, seconds: u32, folder: &Path) {
    if folder.exists() {
        fs::remove_dir_all(folder).expect("the previous run can be removed");
    }
    fs::create_dir_all(folder).expect("the target folder is writable");

    let mut test = command(gloomers, folder, &["test"]);
    test.args(COMMON_OPTIONS.split(' ')).args(case.checker_options());
    test.args(["--rate", &case.rate.to_string(), "--time-limit", &seconds.to_string()]);
    if let Some(program) = case.program {
        test.arg("--bin").arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(program));
    }
    run(&mut test, case.verdict_code());
}

/// A run that is ready to be checked and explained.
struct PreparedRun {
    /// The folder that holds the store and a copy of the history.
    folder: PathBuf,
    history_bytes: f64,
}

/// Tests a case for `seconds` of virtual time, unless its stored run can be reused, and copies its history.
#[expect(clippy::cast_precision_loss, reason = "file sizes are far below 2^53")]
fn prepare_run(gloomers: &Path, case: &Case, seconds: u32, may_reuse: bool) -> PreparedRun {
    let name = format!("{}-{}", case.name().replace(' ', "-"), case.rate * seconds);
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("scaling").join(name);
    let history = folder.join("store/latest/history.edn");
    let is_reusable = may_reuse && history.exists();
    if !is_reusable {
        run_test(gloomers, case, seconds, &folder);
    }

    // Next to a journal, `gloomers check` would also explain the anomalies. A copy of the history measures the checker.
    let bytes = fs::copy(&history, folder.join("history.edn")).expect("the test stored its history");
    PreparedRun { folder, history_bytes: bytes as f64 }
}

fn main() {
    let gloomers = commands::gloomers();
    let may_reuse = env::args().any(|argument| argument == "--reuse");
    println!("| workload and node | verdict | n | history ratio | check, ms | ratio | explain, ms | ratio |");
    println!("|---|---|--:|--:|--:|--:|--:|--:|");

    for case in CASES.iter().filter(|case| commands::is_selected(&case.name())) {
        println!("{}", measure(&gloomers, case, may_reuse));
    }
}

/// Measures the short and the long run of a case, and returns the row of the table.
fn measure(gloomers: &Path, case: &Case, may_reuse: bool) -> String {
    let short = prepare_run(gloomers, case, 1, may_reuse);
    let long = prepare_run(gloomers, case, FACTOR, may_reuse);
    let folders = [short.folder.as_path(), long.folder.as_path()];
    let check_arguments = [vec!["check", "history.edn"], case.checker_options()].concat();
    let check = compare_times(gloomers, folders, &check_arguments, case.verdict_code());
    let explain = compare_times(gloomers, folders, &["explain"], SUCCESS);

    let verdict = if case.program.is_some() { "invalid" } else { "valid" };
    let history_ratio = long.history_bytes / short.history_bytes;
    format!("| {} | {verdict} | {} | {history_ratio:.1} | {check} | {explain} |", case.name(), case.rate)
}

/// Times a command in the folders of the short and the long run. Returns the cells for the times and their ratio.
fn compare_times(gloomers: &Path, folders: [&Path; 2], arguments: &[&str], expected_code: i32) -> String {
    let commands = folders.map(|folder| command(gloomers, folder, arguments));
    let [short_ms, long_ms] = cpu_ms(commands, expected_code);
    format!("{short_ms:.0} to {long_ms:.0} | {:.1}", long_ms / short_ms)
}
