//! The user's programs other than the nodes' executable: a client program, and a server that needs no adapter.

use std::num::NonZeroU16;
use std::path::{Path, PathBuf};

use gossip_gloomers_checker::quote::shell_word;

use super::{NodeSource, TestConfig};
use crate::network::client_name;
use crate::workload::WorkloadKind;

/// The maximum number of client programs in a test. Each is a process with three pipes.
const MAX_CLIENT_PROGRAMS: usize = 200;

/// A program that performs a test's operations and reports them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientProgram {
    /// The executable, with its path as the user gave it.
    pub path: PathBuf,
    pub arguments: Vec<String>,
}

/// A server that knows nothing of Maelstrom's protocol. `gloomers run-server` starts it and replies to `init`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Server {
    /// The shell command that runs the server.
    pub command: String,
    /// A TCP port that the server opens when it is ready, or a shell command that then succeeds.
    pub ready: String,
    /// The template for each element of `$PEERS`.
    pub peer: Option<String>,
}

impl Server {
    /// Returns the options that select this server, each with its value.
    pub fn options(&self) -> impl Iterator<Item = (&'static str, String)> {
        let options = [("server", Some(&self.command)), ("ready", Some(&self.ready)), ("peer", self.peer.as_ref())];
        options.into_iter().filter_map(|(name, value)| Some((name, value?.clone())))
    }

    /// Returns the server with commands that also work in a node's folder: a command that starts with the relative
    /// path of an existing file gets the current folder as a prefix.
    #[must_use]
    pub fn anchored(&self) -> Self {
        let anchor = |command: &str| {
            let program = command.split_whitespace().next().map(Path::new);
            let is_relative = program.is_some_and(|it| it.is_relative() && it.components().count() > 1 && it.is_file());
            match std::env::current_dir() {
                Ok(folder) if is_relative => {
                    format!("{}/{}", shell_word(&folder.to_string_lossy()), command.trim_start())
                }
                Ok(_) | Err(_) => command.to_owned(),
            }
        };
        Self { command: anchor(&self.command), ready: anchor(&self.ready), peer: self.peer.clone() }
    }
}

impl TestConfig {
    /// Returns whether the test runs any process of the user's.
    pub const fn has_programs(&self) -> bool {
        self.client.is_some() || matches!(self.subject, NodeSource::Program(_) | NodeSource::Server(_))
    }

    /// Returns the paths of the user's nodes and clients. For a server, that is the first word of its command.
    pub fn executables(&self) -> Vec<PathBuf> {
        let nodes = match &self.subject {
            NodeSource::Program(path) => Some(path.clone()),
            NodeSource::Server(server) => server.command.split_whitespace().next().map(PathBuf::from),
            NodeSource::Builtin | NodeSource::Engines(_) => None,
        };
        nodes.into_iter().chain(self.client.as_ref().map(|client| client.path.clone())).collect()
    }

    /// Returns the names of the client programs' hosts.
    pub fn client_hosts(&self) -> Vec<String> {
        self.client.iter().flat_map(|_| (0..self.concurrency).map(client_name)).collect()
    }

    /// Returns the names of all hosts, in the order in which the cluster numbers them: the nodes, and then the client
    /// programs.
    pub fn hosts(&self) -> Vec<String> {
        [self.nodes.clone(), self.client_hosts()].concat()
    }

    /// Returns a message for each program that the test needs but lacks, or has but cannot use.
    pub(super) fn program_conflicts(&self) -> Vec<String> {
        let (name, has_client) = (self.workload.name(), self.client.is_some());
        let is_server = matches!(self.subject, NodeSource::Server(_));
        let is_bad_check = |ready: &str| {
            ready.trim().bytes().all(|byte| byte.is_ascii_digit()) && ready.parse::<NonZeroU16>().is_err()
        };
        let conflicts = [
            (
                matches!(&self.subject, NodeSource::Server(server) if is_bad_check(&server.ready)),
                "--ready must be a port from 1 to 65535, or a shell command".into(),
            ),
            (
                !has_client && self.workload.descriptor().built_in.is_none(),
                format!("-w {name} has no built-in clients; give a program with --client"),
            ),
            (
                self.subject == NodeSource::Builtin && self.workload.node().is_none(),
                format!("-w {name} has no built-in node; give a program with --bin or a command with --server"),
            ),
            (
                self.workload == WorkloadKind::Custom && self.checker.is_none() && !self.assertions,
                "Nothing would check the history; choose a workload with -w, or add --checker or --assertions".into(),
            ),
            (is_server && !has_client, "--server needs --client: the built-in clients send only JSON messages".into()),
            (
                is_server && !self.virtual_time,
                "--server needs --virtual-time, which gives each node its own host".into(),
            ),
            (
                is_server && !self.arguments.is_empty(),
                "With --server, put the server's arguments into its command".into(),
            ),
            (
                has_client && self.concurrency > MAX_CLIENT_PROGRAMS,
                format!("With --client, --concurrency must be at most {MAX_CLIENT_PROGRAMS}"),
            ),
            (
                self.assertions && !self.has_programs(),
                "--assertions needs a program: the built-in nodes and clients make no assertions".into(),
            ),
        ];
        conflicts.into_iter().filter(|(applies, _)| *applies).map(|(_, message)| message).collect()
    }
}
