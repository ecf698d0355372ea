//! Builds the system under test: a cluster of the nodes that a configuration selects.

use std::path::{Path, PathBuf};

use gossip_gloomers_tracer::TracingRefused;

use super::{TestConfig, TestError};
use crate::cluster::builtin::engines;
use crate::cluster::probe::SharedProbe;
#[cfg(feature = "command")]
use crate::cluster::processes::{Processes, SignalHandlers};
use crate::cluster::program::{ClientLaunch, Folders, Launch, executable};
use crate::cluster::simulated::SimulatedCluster;
use crate::cluster::traced::TracedCluster;
use crate::cluster::{Cluster, Halt, can_trace};
use crate::config::node_source::{ClusterFactory, NodeSource};
use crate::nemesis::Fault;
use crate::network::jitter::Jitter;

/// The operating system resources that a test may use. With the defaults, a test leaves no files behind and can run
/// only in virtual time.
#[derive(Debug, Default)]
pub struct HostResources<'a> {
    /// An existing folder for the nodes' stderr.
    pub logs: Option<PathBuf>,
    /// The folder in which durable nodes keep their data after the test.
    pub data: Option<PathBuf>,
    /// The folder that receives the other files that programs write.
    pub files: Option<PathBuf>,
    /// Whether to copy the nodes' stderr to our own.
    pub log_stderr: bool,
    /// The folder for the logs of the programs' system calls in virtual time.
    pub call_logs: Option<PathBuf>,
    /// The signal handlers, which are required to run processes in real time.
    pub interrupts: Option<&'a SignalHandlers>,
    /// An observer of the threads of programs in virtual time.
    pub probe: Option<SharedProbe>,
}

/// A placeholder: without the `command` feature, tests never run in real time and need no signal handlers.
#[cfg(not(feature = "command"))]
#[derive(Debug)]
pub enum SignalHandlers {}

impl TestConfig {
    /// Describes the nodes for a report: the program's path, or for example `built-in echo node (no --bin)`.
    pub fn describe_nodes(&self) -> String {
        let nodes = match &self.subject {
            NodeSource::Builtin => format!("built-in {} node (no --bin)", self.workload.name()),
            NodeSource::Program(path) => path.display().to_string(),
            NodeSource::Server(server) => server.command.clone(),
            NodeSource::Engines(_) => "in-process nodes".to_owned(),
        };
        match &self.client {
            Some(client) => format!("{nodes}, with the client {}", client.path.display()),
            None => nodes,
        }
    }

    /// Returns the jitter to use if the user does not choose one. Programs need jitter: without it their operations
    /// take no virtual time, so they never overlap and no race can occur.
    pub const fn default_jitter(&self) -> Jitter {
        if self.virtual_time && self.has_programs() { Jitter::Quiet } else { Jitter::None }
    }

    /// Returns the test in real time, where the machine supplies the jitter. It may need more than real time offers.
    pub fn in_real_time(self) -> Self {
        Self { virtual_time: false, jitter: Jitter::None, has_instant_logs: false, kills_mid_write: false, ..self }
    }

    /// Builds the cluster for this test without starting any node. Dropping the cluster kills its processes.
    ///
    /// # Errors
    /// Fails if the program cannot be executed or traced, or if the nodes reject their arguments.
    pub fn cluster<'a>(&self, host: &HostResources<'a>) -> Result<Box<dyn Cluster + 'a>, TestError> {
        if self.virtual_time && !self.has_programs() {
            return Ok(Box::new(self.simulated_cluster()?));
        }

        let launch = self.launch(host)?;
        if self.virtual_time {
            can_trace().map_err(|error| TestError::InvalidConfig(error.to_string()))?;
            let cluster = TracedCluster::new(launch, self.hosts(), self.seed).map_err(Halt::Io)?;
            return Ok(Box::new(cluster.probed_by(host.probe.clone())));
        }

        let interrupts = host.interrupts.expect("a test in real time has signal handlers");
        // Without the feature, the type of the handlers has no values, so this point cannot be reached.
        #[cfg(not(feature = "command"))]
        match *interrupts {}
        #[cfg(feature = "command")]
        Ok(Box::new(Processes::new(launch, self.hosts(), interrupts).map_err(Halt::Io)?))
    }

    /// Builds a cluster of in-process nodes.
    ///
    /// # Errors
    /// Fails if the nodes reject their arguments or are an external program.
    pub fn simulated_cluster(&self) -> Result<SimulatedCluster, TestError> {
        let Self { seed, arguments, .. } = self;
        let cluster = match &self.subject {
            NodeSource::Builtin => {
                let node = self.workload.node().expect("a valid test of built-in nodes has a workload with one");
                engines(*node, self.nodes.len(), *seed, arguments, self.durable)
            }
            NodeSource::Engines(ClusterFactory(create)) => create(self.nodes.len(), *seed, arguments),
            NodeSource::Program(_) | NodeSource::Server(_) => {
                Err("an external program cannot run in-process; use Simulation::run".to_owned())
            }
        };
        cluster.map(|cluster| cluster.named(&self.nodes)).map_err(TestError::InvalidConfig)
    }

    /// Returns the path of the nodes' executable. The built-in nodes, and the node that runs a server, are subcommands
    /// of the current executable.
    ///
    /// # Errors
    /// Fails if the file cannot be executed.
    pub fn executable(&self) -> Result<PathBuf, TestError> {
        match self.subject.program() {
            Some(program) => resolve(program),
            None => std::env::current_exe()
                .map_err(|why| TestError::InvalidConfig(format!("the built-in node cannot be executed: {why}"))),
        }
    }

    /// Returns the same test with absolute paths, so that it can run from any folder.
    ///
    /// # Errors
    /// Fails if one of the test's programs cannot be executed.
    pub fn resolved(&self) -> Result<Self, TestError> {
        let mut config = self.clone();
        match &mut config.subject {
            NodeSource::Program(path) => *path = resolve(path)?,
            NodeSource::Server(server) => *server = server.anchored(),
            NodeSource::Builtin | NodeSource::Engines(_) => {}
        }
        if let Some(client) = &mut config.client {
            client.path = resolve(&client.path)?;
        }
        if let Some(checker) = &mut config.checker {
            *checker = resolve(checker)?;
        }
        Ok(config)
    }

    /// Returns the arguments of the nodes' executable: our own subcommand, if any, and then those of the user.
    fn node_arguments(&self) -> Vec<String> {
        let mut arguments = match &self.subject {
            NodeSource::Builtin => vec!["node".to_owned(), self.workload.name().to_owned()],
            NodeSource::Server(server) => {
                let options = server.options().map(|(name, value)| format!("--{name}={value}"));
                std::iter::once("run-server".to_owned()).chain(options).collect()
            }
            NodeSource::Program(_) | NodeSource::Engines(_) => Vec::new(),
        };
        arguments.extend_from_slice(&self.arguments);
        arguments
    }

    /// Describes how to start the processes of the nodes and the client programs.
    fn launch(&self, host: &HostResources<'_>) -> Result<Launch, TestError> {
        let resolved = self.resolved()?;
        let arguments = resolved.node_arguments();
        let client = resolved.client.map(|client| ClientLaunch {
            hosts: self.client_hosts(),
            program: client.path,
            arguments: client.arguments,
        });
        let folders = match &host.data {
            // The path must be absolute, because nodes run in another working directory.
            Some(data) if self.durable => Folders::Kept(std::path::absolute(data).unwrap_or_else(|_| data.clone())),
            _ => Folders::temporary(),
        };

        let is_server = matches!(self.subject, NodeSource::Server(_));
        let has_virtual_faults = self.power_loss || self.planned_faults().any(Fault::is_virtual);
        Ok(Launch {
            logs: host.logs.clone(),
            files: host.files.clone(),
            log_stderr: host.log_stderr,
            call_logs: host.call_logs.clone(),
            folders,
            // A server runs in its folder, and its command takes no further arguments.
            durable: self.durable && !is_server,
            client,
            assertions: self.assertions,
            is_server,
            needs_virtual_time: is_server || has_virtual_faults,
            ..Launch::new(self.executable()?, arguments)
        })
    }
}

/// Returns why this machine cannot run programs in virtual time, if it cannot. This tries to trace a shell.
pub fn virtual_time_obstacle() -> Option<&'static str> {
    if can_trace().is_err() {
        return Some("virtual time for programs needs Linux on x86-64 or 64-bit ARM");
    }
    let launch = Launch::new(executable::SHELL.into(), Vec::new());
    let started = TracedCluster::new(launch, TestConfig::numbered_nodes(1), 0).and_then(|mut cluster| cluster.start(0));
    let Err(error) = started else { return None };

    // Any other error is reported by the test that meets it.
    let is_refusal = matches!(error.get_ref(), Some(inner) if inner.is::<TracingRefused>());
    if is_refusal { Some("this system does not allow the tracing that virtual time needs") } else { None }
}

/// Returns the absolute path of a program, or the reason why it cannot be executed.
fn resolve(program: &Path) -> Result<PathBuf, TestError> {
    executable(program)
        .map_err(|why| TestError::InvalidConfig(format!("{} cannot be executed: {why}", program.display())))
}
