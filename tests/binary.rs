//! Starts the `gloomers` binary so that its output does not depend on the machine.

#![allow(dead_code, reason = "each test binary uses only some of these helpers")]

use std::path::Path;
use std::process::Command;
use std::sync::LazyLock;

use test_support::prose::mentions;
use test_support::skip::skip;

use crate::tools;

pub(crate) const GLOOMERS: &str = env!("CARGO_BIN_EXE_gloomers");

/// The error on a system that forbids tracing.
pub(crate) const TRACING_FORBIDDEN: &str = "this system does not allow tracing processes";

/// Returns a command that runs `gloomers` without arguments.
pub(crate) fn command() -> Command {
    tools::command(GLOOMERS)
}

/// Returns a command that runs a shell command line in `folder`. In the line, `gloomers` is our binary.
pub(crate) fn shell(folder: &Path, line: &str) -> Command {
    let binaries = Path::new(GLOOMERS).parent().expect("the binary is in a folder");
    let mut shell = tools::command("/bin/sh");
    shell.args(["-c", line]).env("PATH", tools::path_with(binaries)).current_dir(folder);
    shell
}

/// Returns whether programs can run in virtual time here. If not, reports that the test of `subject` is skipped.
#[track_caller]
pub(crate) fn can_trace(subject: &str) -> bool {
    static IS_ALLOWED: LazyLock<bool> = LazyLock::new(|| {
        let folder = tempfile::tempdir().expect("create a temporary folder");
        let mut test = command();
        test.args("test -w echo --virtual-time --node-count 1 --time-limit 1 --experiments 0 --bin".split(' '));
        let output = test.args([GLOOMERS, "--", "node", "echo"]).current_dir(&folder).output().expect("run gloomers");
        !mentions(&String::from_utf8_lossy(&output.stdout), TRACING_FORBIDDEN)
    });
    let has_tracer = cfg!(all(target_os = "linux", any(target_arch = "aarch64", target_arch = "x86_64")));
    let is_possible = has_tracer && *IS_ALLOWED;
    if !is_possible {
        skip(subject, "ptrace");
    }
    is_possible
}

/// Like [`can_trace`], for programs in Python.
#[track_caller]
pub(crate) fn can_trace_python(subject: &str) -> bool {
    tools::has(subject, "python3") && can_trace(subject)
}
