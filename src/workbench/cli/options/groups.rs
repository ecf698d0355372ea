//! The groups of arguments that `gloomers test` shares with `gloomers swarm`. Both commands convert them to
//! [`Overrides`](gossip_gloomers_simulator::runner::Overrides) with the same function, so they accept the same values.

use clap::Args;
use gossip_gloomers_simulator::runner::{ClientProgram, NodeSource, Server};

/// The programs under test, and the programs that test them.
#[derive(Debug, Args)]
pub(in crate::cli) struct ProgramArguments {
    /// The node executable, which runs in a temporary folder [default: the built-in node]
    #[arg(long, value_name = "FILE")]
    pub(super) bin: Option<String>,
    /// A shell command that runs a server on each node, in place of --bin; it can use $NODE, $INDEX and $PEERS
    #[arg(long, value_name = "COMMAND", conflicts_with = "bin", requires = "ready")]
    pub(super) server: Option<String>,
    /// A TCP port that the server opens once it is ready, or a shell command that then succeeds
    #[arg(long, value_name = "PORT|COMMAND", requires = "server")]
    pub(super) ready: Option<String>,
    /// How each node appears in the comma-separated list $PEERS, such as '$NODE:2380' [default: $NODE]
    #[arg(long, value_name = "TEMPLATE", requires = "server")]
    pub(super) peer: Option<String>,
    /// A program that performs and reports the operations, on hosts of its own [default: the built-in clients]
    #[arg(long, value_name = "PROGRAM")]
    pub(super) client: Option<String>,
    /// An argument for the client program; may be repeated
    #[arg(long, value_name = "ARGUMENT", requires = "client", allow_hyphen_values = true)]
    pub(super) client_arg: Vec<String>,
    /// Read the assertions that nodes and clients make with an Antithesis SDK, and fail the test if one is violated
    #[arg(long)]
    pub(super) assertions: bool,
}

impl ProgramArguments {
    /// Returns the nodes that the arguments select.
    pub(in crate::cli) fn nodes(&self) -> NodeSource {
        match (&self.bin, self.server.clone().zip(self.ready.clone())) {
            (Some(bin), _) => NodeSource::Program(bin.into()),
            (None, Some((command, ready))) => NodeSource::Server(Server { command, ready, peer: self.peer.clone() }),
            (None, None) => NodeSource::Builtin,
        }
    }

    pub(in crate::cli) fn client(&self) -> Option<ClientProgram> {
        self.client.as_ref().map(|path| ClientProgram { path: path.into(), arguments: self.client_arg.clone() })
    }
}

/// The requests that the clients send.
#[derive(Debug, Args)]
pub(in crate::cli) struct LoadArguments {
    /// Operations per second, across all clients [default: 5]
    #[arg(long, value_name = "R")]
    pub(super) rate: Option<String>,
    /// Number of client threads; 4n means four per node [default: 1n, 2n with -w lin-kv, at least 5 with --client]
    #[arg(long, value_name = "C")]
    pub(super) concurrency: Option<String>,
    /// Seconds that a client waits for a reply; a later reply is ignored [default: 5, or 1 with -w lin-kv]
    #[arg(long, value_name = "S")]
    pub(super) client_timeout: Option<String>,
    /// Number of keys in use at a time, for transaction and log workloads [default: 10]
    #[arg(long, value_name = "N")]
    pub(super) key_count: Option<String>,
    /// Maximum number of operations per transaction [default: 4]
    #[arg(long, value_name = "N")]
    pub(super) max_txn_length: Option<String>,
    /// Number of writes to a key before it is retired [default: 16]
    #[arg(long, value_name = "N")]
    pub(super) max_writes_per_key: Option<String>,
}

/// The network between the nodes, and their startup.
#[derive(Debug, Args)]
pub(in crate::cli) struct NetworkArguments {
    /// Topology sent to the nodes: line, grid, tree, tree2, tree3, tree4 or total [default: grid]
    #[arg(long, value_name = "T")]
    pub(super) topology: Option<String>,
    /// Mean one-way latency between servers in milliseconds [default: 0]
    #[arg(long, value_name = "MS")]
    pub(super) latency: Option<String>,
    /// Latency distribution: constant, uniform or exponential [default: constant]
    #[arg(long, value_name = "D")]
    pub(super) latency_dist: Option<String>,
    /// Delivery mode: held (as in Maelstrom) or free (each message arrives as soon as it is due) [default: held]
    #[arg(long, value_name = "D")]
    pub(super) delivery: Option<String>,
    /// Seconds to wait for the nodes to reply to init [default: 10]
    #[arg(long, value_name = "S")]
    pub(super) init_timeout: Option<String>,
}

/// The timing of the nemesis.
#[derive(Debug, Args)]
pub(in crate::cli) struct NemesisArguments {
    /// Mean number of seconds between nemesis operations [default: 10]
    #[arg(long, value_name = "S")]
    pub(super) nemesis_interval: Option<String>,
    /// Seconds of the main phase that pass before the nemesis injects its first fault [default: 0]
    #[arg(long, value_name = "S")]
    pub(super) warm_up: Option<String>,
}

/// The requirements that the checkers apply. `gloomers check` has these arguments too.
#[derive(Debug, Args)]
pub(in crate::cli) struct CheckerArguments {
    /// Required availability: total, or a fraction from 0 to 1
    #[arg(long, value_name = "A")]
    pub(super) availability: Option<String>,
    /// Comma-separated consistency models to check; -w queue accepts exactly-once, and -w bank negative-balances
    /// [default: strict-serializable]
    #[arg(long, value_name = "M")]
    pub(in crate::cli) consistency_models: Vec<String>,
    /// A program that checks the history too; it reads the operations on stdin and prints its verdict
    #[arg(long, value_name = "PROGRAM")]
    pub(in crate::cli) checker: Option<String>,
    /// Seconds that the search for a valid order of operations, or the checker program, may take before the verdict
    /// becomes unknown [default: 60]
    #[arg(long, value_name = "S")]
    pub(in crate::cli) check_timeout: Option<String>,
    /// Also fail on problems that Maelstrom does not detect: stalled nodes, diverged replicas, malformed output;
    /// always on with --client
    #[arg(long)]
    pub(in crate::cli) strict: bool,
}

/// All shared groups of one command line.
#[derive(Debug, Clone, Copy)]
pub(in crate::cli) struct SharedArguments<'a> {
    pub(in crate::cli) programs: &'a ProgramArguments,
    pub(in crate::cli) load: &'a LoadArguments,
    pub(in crate::cli) network: &'a NetworkArguments,
    pub(in crate::cli) timing: &'a NemesisArguments,
    pub(in crate::cli) checks: &'a CheckerArguments,
}
