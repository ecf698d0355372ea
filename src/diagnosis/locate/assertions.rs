//! Finds the source text of violated assertions. The SDKs report the file and the line, so this needs no replay.

use gossip_gloomers_inspector::Frame;
use gossip_gloomers_simulator::cluster::assertions::{Location, Violation};
use gossip_gloomers_simulator::runner::{Outcome, TestConfig};

use super::sources::Sources;
use crate::explain::{LocatedViolation, Place};

/// Returns the violations of a test, each with its place.
pub fn violations(config: &TestConfig, outcome: &Outcome) -> Vec<LocatedViolation> {
    let Some(assertions) = &outcome.extended.assertions else { return Vec::new() };
    let mut sources = Sources::new(&config.executables());
    let mut located = Vec::new();
    for violation in &assertions.violations {
        let place = reported_place(violation, &mut sources);
        located.push(LocatedViolation { violation: violation.clone(), place });
    }
    located
}

/// Looks up the source line of a violated assertion, if the SDK reported one.
fn reported_place(violation: &Violation, sources: &mut Sources) -> Option<Place> {
    let Location { file, line, function } = violation.location.clone()?;
    let path = absolute(&file, &violation.assertion.message, sources).unwrap_or(file);
    let frame = Frame { file: path.into(), line, function: function.unwrap_or_default().into() };
    Some(sources.place(&frame))
}

/// Resolves a path against the current folder. The SDKs for Rust and C++ report paths that start from the folder of the
/// build, which is unknown, so the file counts only if it contains the assertion's message.
fn absolute(file: &str, message: &str, sources: &mut Sources) -> Option<String> {
    let path = std::path::absolute(file).ok()?.into_os_string().into_string().ok()?;
    sources.text(&path)?.contains(message).then_some(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_relative_path_is_resolved_only_to_a_file_that_contains_the_message() {
        let resolve = |message| absolute("Cargo.toml", message, &mut Sources::new(&[]));
        assert_eq!([resolve("[package]").is_some(), resolve("no such message").is_some()], [true, false]);
    }
}
