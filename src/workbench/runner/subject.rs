//! The nodes under test, and the one function that builds a cluster of them.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{TestConfig, TestError};
use crate::cluster::builtin::engines;
#[cfg(feature = "command")]
use crate::cluster::processes::{Interrupts, Processes};
use crate::cluster::program::{Folders, Launch, executable};
use crate::cluster::simulated::SimulatedCluster;
use crate::cluster::traced::TracedCluster;
use crate::cluster::{Cluster, Halt, can_trace};
use crate::network::jitter::Jitter;

/// The nodes that a test runs.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Subject {
    /// This crate's node for the workload.
    #[default]
    Builtin,
    /// An executable, with its path as the user gave it.
    Program(PathBuf),
    /// Nodes in this process that the test kit or a test supplies. No command line can name them.
    Engines(Factory),
}

/// Creates simulated nodes from their number, the seed and their arguments.
#[derive(Clone)]
pub struct Factory(Arc<Create>);

type Create = dyn Fn(usize, u64, &[String]) -> Result<SimulatedCluster, String> + Send + Sync;

impl PartialEq for Factory {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Factory {}

impl fmt::Debug for Factory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Factory")
    }
}

impl Subject {
    /// Nodes that `create` makes from their number, the seed and their arguments.
    pub fn engines(
        create: impl Fn(usize, u64, &[String]) -> Result<SimulatedCluster, String> + Send + Sync + 'static,
    ) -> Self {
        Self::Engines(Factory(Arc::new(create)))
    }

    /// The program that `--bin` names, or the built-in node if the option is absent.
    pub fn of_bin(bin: Option<&String>) -> Self {
        bin.map_or(Self::Builtin, |bin| Self::Program(bin.into()))
    }

    /// The path of the executable, if the nodes are a program.
    pub fn program(&self) -> Option<&Path> {
        if let Self::Program(path) = self { Some(path) } else { None }
    }
}

/// The resources that a test may use outside this process. By default a test leaves no files and runs in virtual time
/// only.
#[derive(Debug, Default)]
pub struct Host<'a> {
    /// An existing folder for the nodes' stderr.
    pub logs: Option<PathBuf>,
    /// The folder in which durable nodes keep their data after the test.
    pub data: Option<PathBuf>,
    /// Whether to copy the nodes' stderr to our own.
    pub log_stderr: bool,
    /// The signal handlers that processes in real time need.
    pub interrupts: Option<&'a Interrupts>,
}

/// Without the command there are no processes in real time, and so no signal handlers.
#[cfg(not(feature = "command"))]
#[derive(Debug)]
pub enum Interrupts {}

impl TestConfig {
    /// Names the nodes for a report: the program's path, or `built-in echo node (no --bin)`.
    pub fn tested(&self) -> String {
        match &self.subject {
            Subject::Builtin => format!("built-in {} node (no --bin)", self.workload.name()),
            Subject::Program(path) => path.display().to_string(),
            Subject::Engines(_) => "nodes in this process".to_owned(),
        }
    }

    /// The jitter of this test unless the user chooses one. A program needs it: without jitter its operations take no
    /// virtual time, so they never overlap and no race can show.
    pub const fn default_jitter(&self) -> Jitter {
        if self.virtual_time && matches!(self.subject, Subject::Program(_)) { Jitter::Quiet } else { Jitter::None }
    }

    /// Builds the cluster of this test, with no node started yet. Dropping the cluster ends its processes.
    ///
    /// # Errors
    /// The program cannot be executed or traced, or the nodes reject their arguments.
    pub fn cluster<'a>(&self, host: &Host<'a>) -> Result<Box<dyn Cluster + 'a>, TestError> {
        if self.virtual_time && self.subject.program().is_none() {
            return Ok(Box::new(self.simulated_cluster()?));
        }
        let launch = self.launch(host)?;
        if self.virtual_time {
            can_trace().map_err(TestError::InvalidConfig)?;
            return Ok(Box::new(TracedCluster::new(launch, self.nodes.clone(), self.seed).map_err(Halt::Io)?));
        }
        let interrupts = host.interrupts.expect("a test in real time has signal handlers");
        #[cfg(not(feature = "command"))]
        match *interrupts {}
        #[cfg(feature = "command")]
        Ok(Box::new(Processes::new(launch, self.nodes.clone(), interrupts).map_err(Halt::Io)?))
    }

    /// Builds the cluster of nodes that run in this process.
    ///
    /// # Errors
    /// The nodes reject their arguments, or they are a program.
    pub fn simulated_cluster(&self) -> Result<SimulatedCluster, TestError> {
        let Self { seed, arguments, .. } = self;
        let cluster = match &self.subject {
            Subject::Builtin => engines(*self.workload.node(), self.nodes.len(), *seed, arguments, self.durable),
            Subject::Engines(Factory(create)) => create(self.nodes.len(), *seed, arguments),
            Subject::Program(_) => Err("a program does not run in this process; use Simulation::run".to_owned()),
        };
        cluster.map_err(TestError::InvalidConfig)
    }

    /// The executable of the nodes. The built-in nodes are a subcommand of the running program.
    ///
    /// # Errors
    /// It cannot be executed.
    pub fn executable(&self) -> Result<PathBuf, TestError> {
        let path = match self.subject.program() {
            Some(bin) => executable(bin).map_err(|why| format!("{} cannot be executed: {why}", bin.display())),
            None => std::env::current_exe().map_err(|why| format!("the built-in node cannot be executed: {why}")),
        };
        path.map_err(TestError::InvalidConfig)
    }

    fn launch(&self, host: &Host<'_>) -> Result<Launch, TestError> {
        let subcommand = ["node", self.workload.name()].into_iter().filter(|_| self.subject == Subject::Builtin);
        let arguments = subcommand.map(str::to_owned).chain(self.arguments.iter().cloned()).collect();
        let folders = match host.data.as_ref().filter(|_| self.durable) {
            // The path must be absolute, because nodes run in another working directory.
            Some(data) => Folders::Kept(std::path::absolute(data).unwrap_or_else(|_| data.clone())),
            None => Folders::temporary(),
        };
        let (logs, log_stderr) = (host.logs.clone(), host.log_stderr);
        Ok(Launch { logs, log_stderr, folders, durable: self.durable, ..Launch::new(self.executable()?, arguments) })
    }
}
