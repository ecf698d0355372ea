//! Starts the `gloomers` binary so that its output does not depend on the speed of the machine.

use std::process::Command;

/// The environment that turns off the progress of long phases, and lets an interrupted command finish its report.
pub(crate) const PATIENT: [(&str, &str); 2] = [("GLOOMERS_PROGRESS_DELAY", "1e6"), ("GLOOMERS_GRACE_PERIOD", "1e6")];

/// Returns a command that runs `gloomers` without arguments.
pub(crate) fn command() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_gloomers"));
    command.envs(PATIENT);
    command
}
