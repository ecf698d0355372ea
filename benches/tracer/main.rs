//! Measures the cost of one operation of challenge 2 for a Go, a Python and a Rust node, in virtual and in real time.
//!
//! Each figure is the difference between a longer and a shorter test, divided by the difference in operations, so it
//! leaves out the start of the nodes.
//!
//! `cargo bench --bench tracer -- Go` measures only the rows whose names contain `Go`. The environment variable
//! `GLOOMERS` selects another binary, and `--nodes=FOLDER` another Rust node. The benchmark needs Linux, `strace`, `go`
//! and `python3`.

#![expect(clippy::print_stdout, reason = "the benchmark prints its results")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

#[expect(dead_code, reason = "this benchmark has its own test lengths")]
#[path = "../commands.rs"]
mod commands;
#[path = "../programs.rs"]
mod programs;

use commands::SUCCESS;

/// The folder for all files of the benchmark.
const ROOT_FOLDER: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/tracer");

/// The lengths of the tests whose CPU time is measured.
const TIMED_LENGTHS: [&str; 2] = ["200ms", "3s"];
/// The lengths of the tests under `strace`, which makes them ten times slower.
const COUNTED_LENGTHS: [&str; 2] = ["200ms", "1s"];

#[derive(Debug, Clone, Copy)]
enum Language {
    Go,
    Python,
    Rust,
}

/// One row of the table.
struct Case<'a> {
    gloomers: &'a Path,
    node: &'a Path,
    is_virtual: bool,
}

impl Case<'_> {
    /// Adds the arguments of a test to a command that ends with the path of `gloomers`.
    fn test(&self, mut command: Command, length: &str) -> Command {
        command.current_dir(folder(length));
        command.args(["test", "--challenge", "2", "--seed", "1", "--quiet", "--time-limit", length, "--bin"]);
        command.arg(self.node);
        if self.is_virtual {
            command.arg("--virtual-time");
        }
        command
    }

    /// Returns the CPU time of `gloomers` and the nodes for each operation, in microseconds.
    fn cpu_us(&self) -> f64 {
        let tests = TIMED_LENGTHS.map(|length| self.test(Command::new(self.gloomers), length));
        1_000.0 * per_operation(commands::cpu_ms(tests, SUCCESS), TIMED_LENGTHS)
    }

    /// Runs a test under strace, and returns the system calls of the main thread of `gloomers`.
    fn trace(&self, length: &str) -> String {
        let mut strace = Command::new("strace");
        let file = folder(length).join("calls");
        // With `-f`, strace would trace the nodes, and then `gloomers` could not.
        strace.args(["-e", "signal=none", "-e", "raw=!wait4", "-o"]).arg(&file).arg(self.gloomers);
        commands::run(&mut self.test(strace, length), SUCCESS);
        fs::read_to_string(file).expect("strace has written its file")
    }

    /// Returns the table cells for the stops of the nodes, the system calls and the CPU time, each per operation.
    fn measure(&self) -> String {
        let traces = COUNTED_LENGTHS.map(|length| self.trace(length));
        let count_in_traces = |pattern| traces.each_ref().map(|trace| count(trace, pattern));
        // strace writes one line for each call, and shows a stop in the status that `wait4` returns.
        let stops = per_operation(count_in_traces("WIFSTOPPED"), COUNTED_LENGTHS);
        let calls = per_operation(count_in_traces("\n"), COUNTED_LENGTHS);

        // The timed tests come last, because they replace the latest history, which `per_operation` reads.
        let cpu_us = self.cpu_us();
        format!("{stops:.1} | {calls:.1} | {cpu_us:.0}")
    }
}

/// Creates and returns one of the benchmark's folders.
fn folder(name: &str) -> PathBuf {
    let folder = Path::new(ROOT_FOLDER).join(name);
    fs::create_dir_all(&folder).expect("the target folder is writable");
    folder
}

fn count(text: &str, pattern: &str) -> f64 {
    u32::try_from(text.matches(pattern).count()).expect("the tests are short").into()
}

/// Returns the cost of one further operation, given the costs of the latest tests with these lengths.
fn per_operation([short_cost, long_cost]: [f64; 2], lengths: [&str; 2]) -> f64 {
    let [short_operations, long_operations] = lengths.map(read_operation_count);
    (long_cost - short_cost) / (long_operations - short_operations)
}

/// Returns the number of successful operations in the latest test with this length.
fn read_operation_count(length: &str) -> f64 {
    let path = folder(length).join("store/latest/history.edn");
    let history = fs::read_to_string(path).expect("the test has stored its history");
    count(&history, ":type :ok")
}

/// Returns the node in a language, and builds it if necessary.
fn node(language: Language) -> PathBuf {
    let benches = Path::new(env!("CARGO_MANIFEST_DIR"));
    match language {
        Language::Go => {
            let node = folder("go").join("ids");
            let source = benches.join("tracer/ids.go");
            commands::run(Command::new("go").args(["build", "-o"]).arg(&node).arg(source), SUCCESS);
            node
        }
        Language::Python => benches.join("../examples/challenges/ids.py"),
        Language::Rust => programs::node("unique-ids"),
    }
}

fn main() {
    let gloomers = commands::gloomers();
    fs::create_dir_all(ROOT_FOLDER).expect("the target folder is writable");
    println!("| node | time | stops | system calls | CPU µs |\n|---|---|--:|--:|--:|");
    for language in [Language::Go, Language::Python, Language::Rust] {
        for (time, is_virtual) in [("virtual", true), ("real", false)] {
            if commands::is_selected(&format!("{language:?} {time}")) {
                let case = Case { gloomers: &gloomers, node: &node(language), is_virtual };
                println!("| {language:?} | {time} | {} |", case.measure());
            }
        }
    }
    fs::remove_dir_all(ROOT_FOLDER).expect("the benchmark can remove its files");
}
