//! Runs `gloomers test` in a temporary folder and collects its output.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use serde_json::Value;
use test_support::patience::{HANG_LIMIT, with_slack};
use test_support::prose::mentions;
use test_support::run::{Folder, Outcome};
use test_support::{built, tools};

/// The output of a run.
pub(crate) struct Run {
    pub(crate) status: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
    pub(crate) folder: Folder,
}

/// The number of operations that a run needs before a test can conclude anything from it.
const MIN_OPERATIONS: usize = 30;

/// Builds a `gloomers test` command that runs in `folder`. Only a hang exceeds its timeouts, unless `arguments` shorten
/// them.
pub(crate) fn gloomers(folder: &Folder, arguments: &str) -> Command {
    let limit = HANG_LIMIT.as_secs().to_string();
    let mut command = folder.command();
    command.args(["test", "--init-timeout", &limit, "--client-timeout", &limit]).args(tools::words(arguments));
    command.stdin(Stdio::null()).stdout(Stdio::piped());
    command
}

/// Like [`gloomers`], but tests the node in `tests/programs/broken_node.rs` with the given bug.
pub(crate) fn gloomers_on_broken(folder: &Folder, bug: &str, arguments: &str) -> Command {
    let mut command = gloomers(folder, arguments);
    command.arg("--bin").arg(built::example("broken_node")).args(["--", bug]);
    command
}

/// Returns the option for a time limit of `seconds`, or more with `slack`.
pub(crate) fn time_limit(seconds: u32, slack: u32) -> String {
    format!("--time-limit {}", seconds * slack)
}

impl Run {
    /// Runs the built-in node.
    pub(crate) fn of(arguments: &str) -> Self {
        let folder = Folder::new();
        Self::finish(gloomers(&folder, arguments), folder)
    }

    /// Runs a broken node.
    pub(crate) fn of_broken(bug: &str, arguments: &str) -> Self {
        let folder = Folder::new();
        Self::finish(gloomers_on_broken(&folder, bug, arguments), folder)
    }

    /// Runs the built-in node for `seconds`, or for longer if it takes that to get enough operations and a fault.
    pub(crate) fn lasting(seconds: u32, arguments: &str) -> Self {
        let had_fault = |run: &Self| !arguments.contains("--nemesis-interval") || run.entries(":process :nemesis") > 2;
        let attempt = |slack| Self::of(&format!("{} {arguments}", time_limit(seconds, slack)));
        with_slack(attempt, |run| run.has_enough_operations() && had_fault(run))
    }

    /// Runs a broken node for `seconds`, or for longer if it takes that to get enough operations.
    pub(crate) fn of_broken_lasting(seconds: u32, bug: &str, arguments: &str) -> Self {
        let attempt = |slack| Self::of_broken(bug, &format!("{} {arguments}", time_limit(seconds, slack)));
        with_slack(attempt, Self::has_enough_operations)
    }

    pub(crate) fn has_enough_operations(&self) -> bool {
        self.entries(":type :invoke") >= MIN_OPERATIONS
    }

    /// Counts the lines of the history that contain `text`.
    pub(crate) fn entries(&self, text: &str) -> usize {
        self.file("history.edn").unwrap_or_default().lines().filter(|line| line.contains(text)).count()
    }

    /// Runs `command`, which must have been built for `folder`, to completion.
    pub(crate) fn finish(mut command: Command, folder: Folder) -> Self {
        Self::of_child(command.stderr(Stdio::piped()).spawn().expect("run gloomers"), folder)
    }

    /// Waits for `gloomers` to exit and collects its output.
    pub(crate) fn of_child(gloomers: Child, folder: Folder) -> Self {
        let Outcome { status, stdout, stderr, .. } = Outcome::wait_for(gloomers);
        Self { status, stdout, stderr, folder }
    }

    /// Returns whether stdout contains `phrase`, regardless of line wrapping.
    pub(crate) fn reports(&self, phrase: &str) -> bool {
        mentions(&self.stdout, phrase)
    }

    /// Returns the contents of a stored file, if the run wrote it.
    pub(crate) fn file(&self, name: &str) -> Option<String> {
        std::fs::read_to_string(self.path(name)).ok()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join("store/current").join(name)
    }

    /// Returns the value at a JSON pointer in `results.json`.
    ///
    /// # Panics
    /// Panics if the file or the value is missing.
    pub(crate) fn result(&self, pointer: &str) -> Value {
        let text = self.file("results.json").unwrap_or_else(|| panic!("no results:\n{}", self.stdout));
        let results: Value = serde_json::from_str(&text).expect("results.json is JSON");
        results.pointer(pointer).unwrap_or_else(|| panic!("no {pointer} in {text}")).clone()
    }

    pub(crate) fn count(&self, pointer: &str) -> u64 {
        self.result(pointer).as_u64().unwrap_or_else(|| panic!("{pointer} is not a count"))
    }

    /// Asserts the verdict and the exit status.
    pub(crate) fn assert_verdict(&self, valid: bool, status: i32) {
        assert_eq!((self.result("/valid"), self.status), (Value::Bool(valid), status), "{}", self.stdout);
    }

    /// Asserts that the run was aborted and wrote no results.
    pub(crate) fn assert_no_verdict(&self) {
        assert_eq!(self.status, 255, "{}", self.stdout);
        assert_eq!(self.file("results.json"), None, "{}", self.stdout);
        assert_eq!(self.file("results.edn"), None, "{}", self.stdout);
    }
}
