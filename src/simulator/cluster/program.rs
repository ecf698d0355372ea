//! Starts a program as a node and captures its output. Used both in real time and in virtual time.

pub(super) mod call_logs;
pub mod executable;
pub(super) mod kept_files;
pub(super) mod log;
pub(super) mod output;
mod recent_lines;
pub(super) mod stderr_capture;

use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{self, Command, Stdio};

use super::assertions::OUTPUT_VARIABLE;
use super::dead_threads::DeadThreads;
use super::facts::FactChecker;
use executable::{ExecMode, spawn, spawn_prepared};
use log::{Log, LogFile};
use stderr_capture::StderrCapture;

pub use super::folders::{DATA_DIR_VARIABLE, Folders};
pub use executable::executable;
pub use gossip_gloomers_tracer::folders::file_name;

/// The settings for starting a node's process.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is an independent setting")]
pub struct Launch {
    /// The executable, as returned by [`executable()`].
    pub program: PathBuf,
    /// The arguments, which are the same for every node.
    pub arguments: Vec<String>,
    /// An existing folder in which each node's stderr is saved as `<node>.log`; `None` to write no log files.
    pub logs: Option<PathBuf>,
    /// Whether to copy the nodes' stderr to our own.
    pub log_stderr: bool,
    /// The folder for the logs of the programs' system calls in virtual time; `None` to log no calls.
    pub call_logs: Option<PathBuf>,
    /// The nodes' data folders, which survive restarts.
    pub folders: Folders,
    /// Whether each node also receives its data folder as `--data-dir`.
    pub durable: bool,
    /// The folder that receives the other files that the nodes have written; `None` to discard them.
    pub files: Option<PathBuf>,
    /// The program that the clients' hosts run instead of the nodes' program.
    pub client: Option<ClientLaunch>,
    /// Whether to collect the [assertions](super::assertions) of all programs.
    pub assertions: bool,
    /// Whether the nodes run the command of `--server`. No host then reaches another through its loopback.
    pub is_server: bool,
    /// Whether the test has an option that real time does not support.
    pub needs_virtual_time: bool,
    /// The watch that receives each line or traceback of the programs' stderr.
    pub dead_threads: DeadThreads,
}

/// The settings for starting a client program.
#[derive(Debug)]
pub struct ClientLaunch {
    /// The names of the hosts that run the program.
    pub hosts: Vec<String>,
    /// The executable, as returned by [`executable()`].
    pub program: PathBuf,
    pub arguments: Vec<String>,
}

impl Launch {
    /// Returns settings for nodes that leave no files behind.
    pub fn new(program: PathBuf, arguments: Vec<String>) -> Self {
        Self {
            program,
            arguments,
            logs: None,
            log_stderr: false,
            call_logs: None,
            folders: Folders::temporary(),
            durable: false,
            files: None,
            client: None,
            assertions: false,
            is_server: false,
            needs_virtual_time: false,
            dead_threads: DeadThreads::default(),
        }
    }

    /// Starts a node in the test's `working_folder`. It has piped standard streams, and its own process group so that
    /// its subprocesses can be killed with it. `assertions` is the file to which it writes its assertions.
    pub(in crate::cluster) fn spawn(
        &self,
        name: &str,
        working_folder: &Path,
        assertions: Option<&Path>,
    ) -> io::Result<(process::Child, ExecMode)> {
        std::fs::create_dir_all(working_folder).map_err(|error| {
            io::Error::new(error.kind(), format!("cannot create the folder {}: {error}", working_folder.display()))
        })?;

        let folder = self.folders.of(name);
        // Ignore errors: most nodes never use the folder, and those that do will report the problem themselves.
        std::fs::create_dir_all(&folder).ok();
        spawn(self.program_of(name), |command| {
            if let Some(file) = assertions {
                command.env(OUTPUT_VARIABLE, file);
            }
            command.current_dir(working_folder);
            self.prepare(name, &folder, command);
        })
    }

    /// Like [`spawn`](Self::spawn), for a node that knows its data folder as `folder`. `prepare` must set the
    /// working directory, and may add hooks that run in the child process before `exec`.
    pub(in crate::cluster) fn spawn_prepared(
        &self,
        name: &str,
        folder: &Path,
        prepare: impl Fn(&mut Command),
    ) -> io::Result<(process::Child, ExecMode)> {
        spawn_prepared(self.program_of(name), |command| {
            self.prepare(name, folder, command);
            prepare(command);
        })
    }

    /// Returns the client program if the host with this name runs it.
    fn client_on(&self, name: &str) -> Option<&ClientLaunch> {
        self.client.as_ref().filter(|client| client.hosts.iter().any(|host| host == name))
    }

    fn program_of(&self, name: &str) -> &Path {
        self.client_on(name).map_or(&self.program, |client| &client.program)
    }

    /// Gives a host's command its arguments, its data `folder`, piped standard streams and its own process group.
    fn prepare(&self, name: &str, folder: &Path, command: &mut Command) {
        if let Some(client) = self.client_on(name) {
            command.args(&client.arguments);
        } else {
            command.args(&self.arguments);
            if self.durable {
                command.arg("--data-dir").arg(folder);
            }
        }

        command
            .env(DATA_DIR_VARIABLE, folder)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0);
    }

    /// Creates the checker for the facts of these hosts, among which the nodes come first.
    pub(in crate::cluster) fn fact_checker(&self, hosts: &[String]) -> FactChecker {
        FactChecker::new(hosts, hosts.iter().filter(|name| self.client_on(name).is_none()).count())
    }

    /// Opens the log of the host with this name and index.
    pub(in crate::cluster) fn log(&self, name: &str, host: usize, facts: &FactChecker) -> Log {
        let file = match &self.logs {
            Some(folder) => LogFile::open(&folder.join(format!("{}.log", file_name(name)))),
            None => LogFile::discard(),
        };
        let capture = StderrCapture::new(name, self.log_stderr);
        let dead_threads = self.dead_threads.clone();
        Log { file, capture, host, facts: facts.clone(), dead_threads, next_writers: Vec::new(), last_writer: None }
    }
}
