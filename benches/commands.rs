//! Runs the `gloomers` command for the benchmarks of the checkers, and measures its CPU time. Needs Linux.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::{env, fs};

use crate::programs;

/// The ratio between the numbers of operations in the two histories of a case.
pub(crate) const FACTOR: u32 = 10;

/// The exit code of a command that succeeds.
pub(crate) const SUCCESS: i32 = 0;

/// A command is repeated until it has used this much CPU time, because the kernel reports that time in ticks.
const MIN_TICKS: u32 = 30;

/// The length of a tick in `/proc`, which Linux fixes for all programs.
const MS_PER_TICK: f64 = 10.0;

/// The number of measurements of each command, of which the lowest counts. Other processes can only add CPU time, by
/// competing for caches and cores.
const ROUNDS: usize = 3;

/// Returns the absolute path of the binary to measure, and builds the binary unless `GLOOMERS` names one.
pub(crate) fn gloomers() -> PathBuf {
    if let Some(path) = env::var_os("GLOOMERS") {
        return fs::canonicalize(path).expect("GLOOMERS is the path of a file");
    }
    let arguments = ["--package", "gossip-gloomers", "--bin", "gloomers"];
    programs::build("../Cargo.toml", ".", &arguments).join("gloomers")
}

/// Returns whether the benchmark's arguments select a case. Without any filter, they select all cases.
pub(crate) fn is_selected(name: &str) -> bool {
    let filters: Vec<_> = env::args().skip(1).filter(|argument| !argument.starts_with("--")).collect();
    filters.is_empty() || filters.iter().any(|filter| name.contains(filter))
}

/// Runs a command without showing its stdout, and asserts its exit code.
pub(crate) fn run(command: &mut Command, expected_code: i32) {
    let output = command.stdout(Stdio::null()).output().expect("gloomers starts");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(expected_code), "{command:?} had an unexpected result: {stderr}");
}

/// Returns the CPU time of two commands in milliseconds. The commands take turns, so that both see the same load.
pub(crate) fn cpu_ms(mut commands: [Command; 2], expected_code: i32) -> [f64; 2] {
    let mut lowest = [f64::INFINITY; 2];
    for _ in 0..ROUNDS {
        for (command, lowest) in commands.iter_mut().zip(&mut lowest) {
            *lowest = lowest.min(mean_cpu_ms(command, expected_code));
        }
    }
    lowest
}

/// Repeats a command until the kernel's coarse ticks can measure it, and returns the mean CPU time of a run.
fn mean_cpu_ms(command: &mut Command, expected_code: i32) -> f64 {
    let start = child_ticks();
    let mut runs = 0;
    while child_ticks() - start < MIN_TICKS {
        run(command, expected_code);
        runs += 1;
    }
    f64::from(child_ticks() - start) * MS_PER_TICK / f64::from(runs)
}

/// Returns the CPU time, in ticks, of all child processes that have exited.
fn child_ticks() -> u32 {
    // The fields are numbered as in proc(5).
    const FIRST_AFTER_NAME: usize = 3;
    const CUTIME: usize = 16;
    const CSTIME: usize = 17;

    let stat = fs::read_to_string("/proc/self/stat").expect("Linux provides /proc/self/stat");
    let (_, after_name) = stat.rsplit_once(')').expect("the program's name is in parentheses");
    let fields: Vec<_> = after_name.split_whitespace().collect();
    let ticks = |field: usize| fields[field - FIRST_AFTER_NAME].parse::<u32>().expect("ticks are integers");
    ticks(CUTIME) + ticks(CSTIME)
}
