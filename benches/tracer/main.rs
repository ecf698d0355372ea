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

/// The lengths of the tests whose CPU time is measured.
const TIMED_LENGTHS: [&str; 2] = ["200ms", "3s"];
/// The lengths of the tests under `strace`, which makes them ten times slower.
const COUNTED_LENGTHS: [&str; 2] = ["200ms", "1s"];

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
        1_000.0 * per_operation(commands::cpu_ms(tests, 0), TIMED_LENGTHS)
    }

    /// Returns the stops of the nodes and the system calls of the main thread of `gloomers`, for each operation.
    fn stops_and_calls(&self) -> [f64; 2] {
        let traces = COUNTED_LENGTHS.map(|length| {
            let mut strace = Command::new("strace");
            let file = folder(length).join("calls");
            // With `-f`, strace would trace the nodes, and then `gloomers` could not.
            strace.args(["-e", "signal=none", "-e", "raw=!wait4", "-o"]).arg(&file).arg(self.gloomers);
            commands::run(&mut self.test(strace, length), 0);
            fs::read_to_string(file).expect("strace has written its file")
        });

        // strace writes one line for each call, and shows a stop in the status that `wait4` returns.
        let stops = traces.each_ref().map(|trace| count(trace, "WIFSTOPPED"));
        let calls = traces.each_ref().map(|trace| count(trace, "\n"));
        [per_operation(stops, COUNTED_LENGTHS), per_operation(calls, COUNTED_LENGTHS)]
    }
}

/// Creates and returns one of the benchmark's folders.
fn folder(name: &str) -> PathBuf {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("tracer").join(name);
    fs::create_dir_all(&folder).expect("the target folder is writable");
    folder
}

fn count(text: &str, pattern: &str) -> f64 {
    u32::try_from(text.matches(pattern).count()).expect("the tests are short").into()
}

/// Returns the cost of one further operation, given the costs of the latest tests with these lengths.
fn per_operation([short, long]: [f64; 2], lengths: [&str; 2]) -> f64 {
    let [fewer, more] = lengths.map(|length| {
        let history = fs::read_to_string(folder(length).join("store/latest/history.edn"));
        count(&history.expect("the test has stored its history"), ":type :ok")
    });
    (long - short) / (more - fewer)
}

/// Returns the node in a language, and builds it if necessary.
fn node(language: &str) -> PathBuf {
    let benches = Path::new(env!("CARGO_MANIFEST_DIR"));
    match language {
        "Go" => {
            let node = folder("go").join("ids");
            commands::run(Command::new("go").args(["build", "-o"]).arg(&node).arg(benches.join("tracer/ids.go")), 0);
            node
        }
        "Python" => benches.join("../examples/challenges/ids.py"),
        _ => programs::node("unique-ids"),
    }
}

fn main() {
    let gloomers = commands::gloomers();
    println!("| node | time | stops | system calls | CPU µs |\n|---|---|--:|--:|--:|");
    for language in ["Go", "Python", "Rust"] {
        for (time, is_virtual) in [("virtual", true), ("real", false)] {
            if commands::is_selected(&format!("{language} {time}")) {
                let case = Case { gloomers: &gloomers, node: &node(language), is_virtual };
                let [stops, calls] = case.stops_and_calls();
                println!("| {language} | {time} | {stops:.1} | {calls:.1} | {:.0} |", case.cpu_us());
            }
        }
    }
    fs::remove_dir_all(folder("")).expect("the benchmark can remove its files");
}
