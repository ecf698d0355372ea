//! Runs deliberately buggy programs in virtual time and reads the explanations that `gloomers` produces.

use std::path::{Path, PathBuf};

use serde_json::Value;
use test_support::run::{Folder, Outcome};
use test_support::{binary, tools};

use crate::command_line::cause::plan_file;
use crate::explain::citations::checked_marks;

pub(crate) const SOURCES: &str = concat!(env!("REPOSITORY"), "/tests/explain/programs");

/// Returns the path of a program in [`SOURCES`], or else among the tutorial's examples.
pub(crate) fn source(program: &str) -> String {
    let folders = [SOURCES, concat!(env!("REPOSITORY"), "/examples/challenges")];
    let paths = folders.map(|folder| Path::new(folder).join(program));
    paths.iter().find(|path| path.exists()).expect(program).display().to_string()
}

/// A run in its own temporary folder.
pub(crate) struct Run {
    folder: Folder,
    pub(crate) status: i32,
    pub(crate) printed: String,
}

/// Returns whether the test programs can run here, and prints a skip notice if they cannot.
pub(crate) fn is_possible() -> bool {
    binary::can_trace_python("explanations of programs")
}

impl Run {
    /// Runs a [program](source) in virtual time. The options are passed to `gloomers test`.
    pub(crate) fn of(program: &str, options: &str, seed: u64) -> Self {
        Self::with(program, &format!("{options} --virtual-time"), seed)
    }

    /// Runs a program in real time, unless the options say otherwise.
    pub(crate) fn with(program: &str, options: &str, seed: u64) -> Self {
        Self::with_experiments(program, options, seed, 0)
    }

    /// Like [`Run::with`], but allows up to this many experiments. Checks the marks of any printed trace.
    pub(crate) fn with_experiments(program: &str, options: &str, seed: u64, experiments: u32) -> Self {
        let folder = Folder::new();
        let mut command = folder.command();
        command.args(["test", "--quiet", "--experiments", &experiments.to_string(), "--seed", &seed.to_string()]);
        command.arg("--bin").arg(source(program));
        // The expected texts have exact times, which must not depend on the default jitter.
        if !options.contains("--jitter") {
            command.args(["--jitter", "none"]);
        }
        command.args(tools::words(options));

        let Outcome { status, stdout: printed, .. } = Outcome::of(&mut command);
        checked_marks(&printed);
        Self { folder, status, printed }
    }

    /// Runs a program under a plan without shrinking it.
    pub(crate) fn of_plan(program: &str, options: &str, steps: &[(&str, &str)]) -> Self {
        let file = plan_file(steps);
        Self::of(program, &format!("{options} --scenario '{}'", file.path().display()), 1)
    }

    /// Returns the output of `gloomers explain` for this run.
    pub(crate) fn explained(&self, arguments: &[&str]) -> String {
        let Outcome { status, stdout: text, .. } = self.command("explain", arguments);
        assert_eq!(status, 0, "{text}");
        text
    }

    /// Runs a command of `gloomers` in the run's temporary folder.
    pub(crate) fn command(&self, command: &str, arguments: &[&str]) -> Outcome {
        Outcome::of(self.folder.command().arg(command).args(arguments))
    }

    /// Returns the explanations as JSON.
    pub(crate) fn explanations(&self, arguments: &[&str]) -> Vec<Value> {
        let text = self.explained(&[&["--json"], arguments].concat());
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"))
    }

    /// Returns the path of a file in the run's folder.
    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join("store/latest").join(name)
    }
}

/// Returns the types of an explanation's hints.
pub(crate) fn hints(explanation: &Value) -> Vec<&str> {
    let hints = explanation["hints"].as_array().expect("hints");
    hints.iter().map(|hint| hint["fact"]["type"].as_str().expect("a name")).collect()
}

/// Returns whether a value has all members of a pattern, recursively. Arrays must have the same length.
pub(crate) fn fits(value: &Value, pattern: &Value) -> bool {
    match (value, pattern) {
        (Value::Object(_), Value::Object(members)) => members.iter().all(|(name, part)| fits(&value[name], part)),
        (Value::Array(items), Value::Array(parts)) => {
            items.len() == parts.len() && items.iter().zip(parts).all(|(item, part)| fits(item, part))
        }
        _ => value == pattern,
    }
}

/// Returns whether a value or any part of it [`fits`] a pattern.
pub(crate) fn has_part(value: &Value, pattern: &Value) -> bool {
    let members = value.as_object().into_iter().flat_map(|members| members.values());
    fits(value, pattern) || members.chain(value.as_array().into_iter().flatten()).any(|part| has_part(part, pattern))
}

/// Panics unless a value [`fits`] a pattern.
#[track_caller]
pub(crate) fn assert_fits(value: &Value, pattern: &Value) {
    assert!(fits(value, pattern), "{value}\ndoes not match\n{pattern}");
}
