//! Runs `gloomers test` in a temporary folder and collects its output.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use serde_json::Value;
use tempfile::TempDir;

use crate::broken;
use crate::prose::mentions;

/// The output of a run.
pub(crate) struct Run {
    pub(crate) status: Option<i32>,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
    folder: TempDir,
}

/// Builds a `gloomers test` command that runs in `folder`.
pub(crate) fn gloomers(folder: &TempDir, arguments: &str) -> Command {
    let mut command = crate::binary::command();
    command.arg("test").args(arguments.split_whitespace()).current_dir(folder.path());
    command.stdin(Stdio::null()).stdout(Stdio::piped());
    command
}

/// Like [`gloomers`], but tests the [`broken`] node with the given bug.
pub(crate) fn gloomers_on_broken(folder: &TempDir, bug: &str, arguments: &str) -> Command {
    let test_binary = std::env::current_exe().expect("locate the test binary");
    let mut command = gloomers(folder, arguments);
    command.arg("--bin").arg(test_binary).args(["--", broken::FLAG, bug]);
    command
}

impl Run {
    /// Runs the built-in node.
    pub(crate) fn of(arguments: &str) -> Self {
        let folder = tempfile::tempdir().expect("create a temporary folder");
        Self::finish(gloomers(&folder, arguments), folder)
    }

    /// Runs a broken node.
    pub(crate) fn of_broken(bug: &str, arguments: &str) -> Self {
        let folder = tempfile::tempdir().expect("create a temporary folder");
        Self::finish(gloomers_on_broken(&folder, bug, arguments), folder)
    }

    /// Runs `command`, which must have been built for `folder`, to completion.
    pub(crate) fn finish(mut command: Command, folder: TempDir) -> Self {
        Self::of_child(command.stderr(Stdio::piped()).spawn().expect("run gloomers"), folder)
    }

    /// Waits for `gloomers` to exit and collects its output.
    pub(crate) fn of_child(gloomers: Child, folder: TempDir) -> Self {
        let output = gloomers.wait_with_output().expect("wait for the child process");
        let text = |bytes| String::from_utf8(bytes).expect("the output is UTF-8");
        Self { status: output.status.code(), stdout: text(output.stdout), stderr: text(output.stderr), folder }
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
        assert_eq!((self.result("/valid"), self.status), (Value::Bool(valid), Some(status)), "{}", self.stdout);
    }

    /// Asserts that the run was aborted and wrote no results.
    pub(crate) fn assert_no_verdict(&self) {
        assert_eq!(self.status, Some(255), "{}", self.stdout);
        assert_eq!(self.file("results.json"), None, "{}", self.stdout);
        assert_eq!(self.file("results.edn"), None, "{}", self.stdout);
    }
}
