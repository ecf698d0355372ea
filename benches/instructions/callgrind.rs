//! Counts a program's instructions with callgrind, with stdin and stdout redirected to files.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};

/// Returns whether valgrind is installed.
pub(crate) fn is_installed() -> bool {
    matches!(Command::new("valgrind").arg("--version").output(), Ok(output) if output.status.success())
}

/// Runs the program to completion, and returns its instruction count and its output.
pub(crate) fn instructions(program: &Path, input: &str) -> (u64, Vec<u8>) {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let (lines, output, report) = (folder.join("lines"), folder.join("output"), folder.join("callgrind"));
    fs::write(&lines, input).expect("the target folder is writable");
    let run = Command::new("valgrind")
        .args(["--quiet", "--tool=callgrind"])
        .arg(format!("--callgrind-out-file={}", report.display()))
        .arg(program)
        .stdin(File::open(&lines).expect("the file was just written"))
        .stdout(File::create(&output).expect("the target folder is writable"))
        .stderr(Stdio::inherit())
        .status()
        .expect("valgrind runs");
    assert!(run.success(), "{}: {run}", program.display());
    let report = fs::read_to_string(&report).expect("callgrind writes a report");
    let total = report.lines().find_map(|line| line.strip_prefix("totals: ")).expect("the report has a totals line");
    (total.trim().parse().expect("a number of instructions"), fs::read(&output).expect("the file was just written"))
}
