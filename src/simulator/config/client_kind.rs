//! The table of differences between the built-in clients and client programs. The runner, the judge and the reports
//! consult the table instead of asking which kind a test has.

use super::TestConfig;
use super::guarantees::Guarantees;
use crate::network::jitter::stream;
use crate::workload::{BuiltIn, CreatedMix, Protocol, SizeError, SwarmRules, Turns, WorkloadOptions};

/// The ID of the random stream for the seeds of turns.
const TURN_STREAM: u64 = 7;

/// One kind of client.
pub(crate) struct ClientKind {
    guarantees: Guarantees,
    /// The default number of client threads is at least this.
    min_default_threads: usize,
    /// Adapts a workload's rules for swarms.
    swarm_rules: fn(SwarmRules) -> SwarmRules,
    /// Creates the mix of operations that the generator draws from.
    pub(crate) operations: fn(&TestConfig, &WorkloadOptions) -> CreatedMix,
    /// Creates the protocol in which the workbench performs the operations, unless programs perform them.
    pub(crate) protocol: fn(&TestConfig) -> Option<Box<dyn Protocol>>,
}

const BUILT_IN: ClientKind = ClientKind {
    guarantees: Guarantees::BUILT_IN,
    min_default_threads: 0,
    swarm_rules: |rules| rules,
    operations: |config, options| (built_in(config).operations)(options),
    protocol: |config| Some((built_in(config).protocol)(&config.workload_options())),
};

const PROGRAMS: ClientKind = ClientKind {
    guarantees: Guarantees::PROGRAMS,
    // One client for a single server would find no bug that needs concurrent operations.
    min_default_threads: 5,
    swarm_rules: |rules| SwarmRules { model: rules.model, ..SwarmRules::FOR_CLIENT_PROGRAMS },
    operations: |config, _| Ok(Box::new(Turns::new(stream(config.seed, TURN_STREAM)))),
    protocol: |_| None,
};

fn built_in(config: &TestConfig) -> &'static BuiltIn {
    config.workload.descriptor().built_in.as_ref().expect("a valid test without --client has built-in operations")
}

impl TestConfig {
    pub(crate) const fn client_kind(&self) -> &'static ClientKind {
        if self.client.is_some() { &PROGRAMS } else { &BUILT_IN }
    }

    /// Returns the guarantees of the test's clients.
    pub const fn guarantees(&self) -> Guarantees {
        self.client_kind().guarantees
    }

    /// Returns the default number of client threads: one per node, or two per node if the workload rejects that, as
    /// lin-kv does.
    pub fn default_threads(&self) -> usize {
        // `check_size` builds the workload from options that may not have been validated yet. They do not affect the
        // number of threads, so use their defaults.
        let Self { workload, subject, client, nodes, .. } = self.clone();
        let node_count = nodes.len();
        let with_default_options = Self { workload, subject, nodes, client, ..Self::default() };
        if with_default_options.check_size(node_count).is_ok() { node_count } else { 2 * node_count }
    }

    /// Returns the number of clients to use if the user does not choose one. `threads` is the workload's own default.
    pub fn default_concurrency(&self, threads: usize) -> usize {
        threads.max(self.client_kind().min_default_threads)
    }

    /// Returns the rules for swarms of this test's workload and clients.
    pub fn swarm_rules(&self) -> SwarmRules {
        (self.client_kind().swarm_rules)(self.workload.descriptor().swarm)
    }

    /// Fails if the workload cannot run on the test's nodes with this number of client threads.
    pub fn check_size(&self, threads: usize) -> Result<(), SizeError> {
        if self.workload.descriptor().built_in.is_none() {
            return Ok(());
        }
        // Creating the mix of operations checks the size.
        let options = WorkloadOptions { threads, ..self.workload_options() };
        (self.client_kind().operations)(self, &options)?;
        Ok(())
    }
}
