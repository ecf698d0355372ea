//! Starts the `gloomers` binary so that its output does not depend on the machine.

use std::path::Path;
use std::process::Command;
use std::sync::LazyLock;

use crate::prose::mentions;
use crate::skip::skip;
use crate::{built, tools};

/// The error on a system that forbids tracing.
pub const TRACING_FORBIDDEN: &str = "this system does not allow tracing processes";

/// Returns a command that runs `gloomers` without arguments.
pub fn command() -> Command {
    tools::command(built::binary("gloomers"))
}

/// Returns a command that runs a shell command line in `folder`. In the line, `gloomers` is our binary.
pub fn shell(folder: &Path, line: &str) -> Command {
    let mut shell = tools::command("/bin/sh");
    shell.args(["-c", line]).env("PATH", tools::path_with(built::folder())).current_dir(folder);
    shell
}

/// Returns whether programs can run in virtual time here. If not, reports that the test of `subject` is skipped.
#[track_caller]
pub fn can_trace(subject: &str) -> bool {
    static IS_ALLOWED: LazyLock<bool> = LazyLock::new(|| {
        let folder = tempfile::tempdir().expect("create a temporary folder");
        let mut test = command();
        test.args("test -w echo --virtual-time --node-count 1 --time-limit 1 --experiments 0 --bin".split(' '));
        test.arg(built::binary("gloomers")).args(["--", "node", "echo"]);
        let output = test.current_dir(&folder).output().expect("run gloomers");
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
pub fn can_trace_python(subject: &str) -> bool {
    tools::has(subject, "python3") && can_trace(subject)
}
