//! The hosts of a test, and the programs that run on them.

use std::num::NonZeroU16;
use std::path::PathBuf;

use super::{NodeSource, TestConfig};
use crate::network::client_name;
use crate::workload::WorkloadKind;

/// The maximum number of client programs in a test. Each is a process with three pipes.
const MAX_CLIENT_PROGRAMS: usize = 200;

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
