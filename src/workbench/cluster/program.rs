//! How a program is started as a node, and what becomes of that which it writes; in real and in virtual time.

pub(super) mod executable;
mod folders;
pub(super) mod log;
pub(super) mod output;
pub(super) mod words;

use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{self, Command, Stdio};

use executable::{RunBy, spawn, spawn_prepared};
use log::{Log, LogFile};
use words::Words;

pub use executable::executable;
pub use folders::Folders;

/// How to start a node.
#[derive(Debug)]
pub struct Launch {
    /// The executable, as returned by [`executable`]. It runs in the temporary directory.
    pub program: PathBuf,
    /// Its arguments, the same for every node.
    pub arguments: Vec<String>,
    /// An existing folder for `<node>.log`, the stderr of each node; `None` to keep only its last lines.
    pub logs: Option<PathBuf>,
    /// Whether to copy that to our own stderr.
    pub log_stderr: bool,
    /// A folder for each node, the same after each restart.
    pub folders: Folders,
    /// Whether nodes are also told theirs by `--data-dir`.
    pub durable: bool,
}

impl Launch {
    /// For nodes that leave no files.
    pub fn new(program: PathBuf, arguments: Vec<String>) -> Self {
        Self { program, arguments, logs: None, log_stderr: false, folders: Folders::temporary(), durable: false }
    }

    /// Starts a node with its three pipes, in a process group of its own, so that what the node starts ends with it.
    pub(in crate::cluster) fn spawn(&self, name: &str) -> io::Result<(process::Child, RunBy)> {
        spawn(&self.program, |command| self.prepare(name, command))
    }

    /// As [`spawn`](Self::spawn), with a preparation that runs in the new process.
    pub(in crate::cluster) fn spawn_prepared(
        &self,
        name: &str,
        prepare: impl Fn(&mut Command),
    ) -> io::Result<(process::Child, RunBy)> {
        spawn_prepared(&self.program, |command| {
            self.prepare(name, command);
            prepare(command);
        })
    }

    fn prepare(&self, name: &str, command: &mut Command) {
        let folder = self.folders.of(name);
        // Most nodes never use it; the others will say what is wrong.
        std::fs::create_dir_all(&folder).ok();
        command.args(&self.arguments);
        if self.durable {
            command.arg("--data-dir").arg(&folder);
        }
        command
            .env(folders::VARIABLE, folder)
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
        Log { file, words: Words::new(name, self.log_stderr) }
    }
}

/// A node's id as the name of a file.
pub fn file_name(node: &str) -> String {
    node.replace('/', "_")
}
