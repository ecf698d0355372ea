//! Runs `gloomers` in a folder, and collects its exit status and its output.

use std::ffi::OsStr;
use std::io::Write as _;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use tempfile::TempDir;

use crate::{binary, tools};

/// The working directory of a test's commands.
#[derive(Debug)]
pub struct Folder {
    path: PathBuf,
    /// Removes a temporary folder when the test ends.
    _guard: Option<TempDir>,
}

impl Folder {
    /// Creates an empty temporary folder.
    pub fn new() -> Self {
        Self::from(tempfile::tempdir().expect("create a temporary folder"))
    }

    /// Uses an existing folder, and leaves it in place afterwards.
    pub fn existing(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into(), _guard: None }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns a command that runs `gloomers` here. Complete it, and pass it to [`Outcome::of`].
    pub fn command(&self) -> Command {
        let mut command = binary::command();
        command.current_dir(self);
        command
    }

    /// Runs `gloomers` with the words of `line`. Quotes have no special meaning.
    #[track_caller]
    pub fn run(&self, line: &str) -> Outcome {
        Outcome::of(self.command().args(line.split_whitespace()))
    }

    /// Runs `gloomers` with the words of `line`, which may be quoted as in a shell.
    #[track_caller]
    pub fn run_quoted(&self, line: &str) -> Outcome {
        self.run_args(&tools::words(line))
    }

    /// Runs `gloomers` with exactly these arguments.
    #[track_caller]
    pub fn run_args(&self, arguments: &[impl AsRef<OsStr>]) -> Outcome {
        Outcome::of(self.command().args(arguments))
    }

    /// Runs a shell command line, in which `gloomers` is our binary.
    #[track_caller]
    pub fn shell(&self, line: &str) -> Outcome {
        Outcome::of(&mut binary::shell(self, line))
    }

    /// Returns the text of a file, which must exist.
    #[track_caller]
    pub fn read(&self, file: &str) -> String {
        std::fs::read_to_string(self.join(file)).expect(file)
    }

    /// Returns the text of a file that the latest test has stored.
    #[track_caller]
    pub fn stored(&self, file: &str) -> String {
        self.read(&format!("store/latest/{file}"))
    }
}

impl From<TempDir> for Folder {
    fn from(temporary: TempDir) -> Self {
        Self { path: temporary.path().to_owned(), _guard: Some(temporary) }
    }
}

impl Deref for Folder {
    type Target = Path;

    fn deref(&self) -> &Path {
        &self.path
    }
}

impl AsRef<Path> for Folder {
    fn as_ref(&self) -> &Path {
        &self.path
    }
}

/// The result of a command. A test fails if a signal kills the command, or if the output is not UTF-8.
#[derive(Debug)]
pub struct Outcome {
    pub status: i32,
    pub stdout: String,
    pub stderr: String,
    /// Stdout followed by stderr.
    pub text: String,
    /// Identifies the command in the message of a failed test.
    label: String,
}

impl Outcome {
    /// Runs a command to its end.
    #[track_caller]
    pub fn of(command: &mut Command) -> Self {
        let output = command.output().expect("the command starts");
        Self::new(output, format!("{:?}", command.get_args().collect::<Vec<_>>()))
    }

    /// Runs a command to its end, with `input` as its stdin.
    #[track_caller]
    pub fn with_input(command: &mut Command, input: &[u8]) -> Self {
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("the command starts");
        // The write fails if the process exits before it has read all its input.
        child.stdin.take().expect("stdin is piped").write_all(input).ok();
        Self::wait_for(child)
    }

    /// Waits for a process to exit. A stream that is not piped counts as empty.
    #[track_caller]
    pub fn wait_for(child: Child) -> Self {
        let label = format!("process {}", child.id());
        Self::new(child.wait_with_output().expect("wait for the child process"), label)
    }

    #[track_caller]
    fn new(output: Output, label: String) -> Self {
        let Some(status) = output.status.code() else { panic!("a signal killed {label}: {output:?}") };
        let stdout = String::from_utf8(output.stdout).expect("stdout is UTF-8");
        let stderr = String::from_utf8(output.stderr).expect("stderr is UTF-8");
        let text = format!("{stdout}{stderr}");
        Self { status, stdout, stderr, text, label }
    }

    /// Asserts the exit status, and returns stdout followed by stderr.
    #[track_caller]
    pub fn expect_status(self, status: i32) -> String {
        assert_eq!(self.status, status, "{}\n{}", self.label, self.text);
        self.text
    }
}
