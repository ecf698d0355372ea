//! Starts a program as a node and captures its output. Used both in real time and in virtual time.

pub(crate) mod executable;
mod folders;
pub(super) mod log;
pub(super) mod output;
pub(super) mod stderr_capture;

use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{self, Command, Stdio};

use executable::{ExecMode, spawn, spawn_prepared};
use log::{Log, LogFile};
use stderr_capture::StderrCapture;

pub use executable::executable;
pub use folders::Folders;

/// The settings for starting a node's process.
#[derive(Debug)]
pub struct Launch {
    /// The executable, as returned by [`executable`]. Its working directory is the system's temporary directory.
    pub program: PathBuf,
    /// The arguments, which are the same for every node.
    pub arguments: Vec<String>,
    /// An existing folder in which each node's stderr is saved as `<node>.log`; `None` to write no log files.
    pub logs: Option<PathBuf>,
    /// Whether to copy the nodes' stderr to our own.
    pub log_stderr: bool,
    /// The nodes' data folders, which survive restarts.
    pub folders: Folders,
    /// Whether each node also receives its data folder as `--data-dir`.
    pub durable: bool,
}

impl Launch {
    /// Returns settings for nodes that leave no files behind.
    pub fn new(program: PathBuf, arguments: Vec<String>) -> Self {
        Self { program, arguments, logs: None, log_stderr: false, folders: Folders::temporary(), durable: false }
    }

    /// Starts a node with piped standard streams, in its own process group so that its subprocesses can be killed with
    /// it.
    pub(in crate::cluster) fn spawn(&self, name: &str) -> io::Result<(process::Child, ExecMode)> {
        spawn(&self.program, |command| self.prepare(name, command))
    }

    /// Like [`spawn`](Self::spawn), but `prepare` may add a hook that runs in the child process before `exec`.
    pub(in crate::cluster) fn spawn_prepared(
        &self,
        name: &str,
        prepare: impl Fn(&mut Command),
    ) -> io::Result<(process::Child, ExecMode)> {
        spawn_prepared(&self.program, |command| {
            self.prepare(name, command);
            prepare(command);
        })
    }

    fn prepare(&self, name: &str, command: &mut Command) {
        let folder = self.folders.of(name);
        // Ignore errors: most nodes never use the folder, and those that do will report the problem themselves.
        std::fs::create_dir_all(&folder).ok();
        command.args(&self.arguments);
        if self.durable {
            command.arg("--data-dir").arg(&folder);
        }
        command
            .env(folders::DATA_DIR_VARIABLE, folder)
            .current_dir(std::env::temp_dir())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0);
    }

    /// Opens the log of a node.
    pub(in crate::cluster) fn log(&self, name: &str) -> Log {
        let open = |logs: &PathBuf| LogFile::open(&logs.join(format!("{}.log", file_name(name))));
        let file = self.logs.as_ref().map_or_else(LogFile::discard, open);
        Log { file, capture: StderrCapture::new(name, self.log_stderr) }
    }
}

/// Converts a node ID to a file name.
pub fn file_name(node: &str) -> String {
    node.replace('/', "_")
}
