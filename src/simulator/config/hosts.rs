//! The hosts of a test, and the programs that run on them.

use std::num::NonZeroU16;
use std::path::PathBuf;

use super::{NodeSource, TestConfig};
use crate::nemesis::{Fault, Hosts};
use crate::network::{MAX_CLIENT_PROGRAMS, client_name};
use crate::workload::WorkloadKind;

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

    /// Returns the hosts that the nemesis can choose from.
    pub fn fault_hosts(&self) -> Hosts {
        let nodes = self.nodes.len();
        let first = || usize::try_from(self.seed % nodes as u64).expect("the remainder is below a usize");
        let clients = if self.client.is_some() { self.concurrency } else { 0 };
        Hosts { nodes, clients, damaged_minority: self.damages_minority.then(first) }
    }

    /// Returns a message for each program that the test needs but lacks, or has but cannot use.
    pub(super) fn program_conflicts(&self) -> Vec<String> {
        let (name, has_client) = (self.workload.name(), self.client.is_some());
        let is_server = matches!(self.subject, NodeSource::Server(_));
        let is_bad_check = |ready: &str| {
            ready.trim().bytes().all(|byte| byte.is_ascii_digit()) && ready.parse::<NonZeroU16>().is_err()
        };
        let of_clients = self.nemesis.iter().find(|fault| fault.is_of_clients()).map(|fault| fault.name());
        let of_files = self.planned_faults().find(|fault| fault.is_of_files()).map(Fault::name);
        let conflicts = [
            (
                of_clients.is_some() && !has_client,
                format!(
                    "--nemesis {} needs --client: the built-in clients have no faults",
                    of_clients.unwrap_or_default()
                ),
            ),
            (
                of_files.is_some() && matches!(self.subject, NodeSource::Builtin | NodeSource::Engines(_)),
                format!("The {} fault needs a program's files; use --bin or --server", of_files.unwrap_or_default()),
            ),
            (
                self.allows_exit && !has_client,
                "--allow-exit needs --client: a built-in client cannot turn to another node".into(),
            ),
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
