//! The options as clap parses them. Values stay text, since all are validated together, so that every error is reported
//! at once and in Maelstrom's words.

use clap::{ArgAction, Args, Parser};

use super::help::workloads;

/// The heading of the options that say what is printed and written.
const OUTPUT: &str = "Output";

const AFTER_TEST: &str = "Not in Maelstrom: --init-timeout, --seed, --scenario, --until, --interactive, --delivery, \
    --loss, --duplication, --jitter, --processors, --durable, --power-loss, --virtual-time, --experiments, \
    --check-determinism, --strict, --excuse-faults, --check-progress, --quiet, --verbose, --json, --junit, \
    --markdown, --check-timeout.\n\n\
    Exit status: 0 if every test was valid, 1 if one was not, 2 if one could not be decided or was stopped, 3 if \
    --check-determinism finds a difference, 254 for bad arguments, 255 for a test that was aborted, 130 for Ctrl-C.";

/// Runs a workload against nodes and checks them as Maelstrom does
#[derive(Debug, Parser)]
#[command(name = "gloomers test", disable_help_flag = true, after_help = workloads(AFTER_TEST))]
pub(in crate::cli) struct TestArguments {
    /// Arguments for the node's executable
    #[arg(value_name = "ARGUMENTS")]
    pub(super) arguments: Vec<String>,
    #[command(flatten, next_help_heading = "What to test")]
    pub(super) subject: SubjectArguments,
    #[command(flatten, next_help_heading = "Cluster")]
    pub(super) cluster: ClusterArguments,
    #[command(flatten, next_help_heading = "Faults")]
    pub(super) faults: FaultArguments,
    #[command(flatten, next_help_heading = "Virtual time")]
    pub(super) time: TimeArguments,
    #[command(flatten, next_help_heading = "Verdict")]
    pub(super) judgement: JudgementArguments,
    #[command(flatten, next_help_heading = "Verdict")]
    pub(super) rules: RuleArguments,
    #[command(flatten, next_help_heading = OUTPUT)]
    pub(super) output: OutputArguments,
    #[command(flatten, next_help_heading = "Accepted for Maelstrom, without effect")]
    pub(super) ignored: IgnoredArguments,
}

/// The nodes' program, and what clients do.
#[derive(Debug, Args)]
pub(super) struct SubjectArguments {
    /// One of the workloads below [default: lin-kv]
    #[arg(short, long, value_name = "NAME")]
    pub(super) workload: Option<String>,
    /// The node's executable, run in the system's temporary folder [default: the built-in node]
    #[arg(long, value_name = "FILE")]
    pub(super) bin: Option<String>,
    /// Operations per second, of all clients together [default: 5]
    #[arg(long, value_name = "R")]
    pub(super) rate: Option<String>,
    /// Seconds of the main phase [default: 60]
    #[arg(long, value_name = "S")]
    pub(super) time_limit: Option<String>,
    /// Number of client threads; 4n means four for each node [default: 1n, and 2n with -w lin-kv]
    #[arg(long, value_name = "C")]
    pub(super) concurrency: Option<String>,
    /// Seed of every random choice [default: a new one each time]
    #[arg(long, value_name = "N")]
    pub(super) seed: Option<String>,
    /// Tests to run; the first that is not valid is the last [default: 1]
    #[arg(long, value_name = "N")]
    pub(super) test_count: Option<String>,
    /// Live keys, for transactions and logs [default: 10]
    #[arg(long, value_name = "N")]
    pub(super) key_count: Option<String>,
    /// Operations in the longest transaction [default: 4]
    #[arg(long, value_name = "N")]
    pub(super) max_txn_length: Option<String>,
    /// Writes before a key is retired [default: 16]
    #[arg(long, value_name = "N")]
    pub(super) max_writes_per_key: Option<String>,
}

/// The nodes, and the network between them.
#[derive(Debug, Args)]
pub(super) struct ClusterArguments {
    /// Number of nodes, named n0, n1, ...; instead of --nodes
    #[arg(long, value_name = "NUM")]
    pub(super) node_count: Option<String>,
    /// Ids of nodes, separated by commas [default: n1,n2,n3,n4,n5]
    #[arg(long, value_name = "LIST")]
    pub(super) nodes: Option<String>,
    /// A file with the ids of nodes, one a line
    #[arg(long, value_name = "FILE")]
    pub(super) nodes_file: Option<String>,
    /// Id of one more node; may be repeated
    #[arg(short, long, value_name = "ID")]
    pub(super) node: Vec<String>,
    /// line, grid, tree, tree2, tree3, tree4 or total [default: grid]
    #[arg(long, value_name = "T")]
    pub(super) topology: Option<String>,
    /// Mean one-way latency between servers [default: 0]
    #[arg(long, value_name = "MS")]
    pub(super) latency: Option<String>,
    /// constant, uniform or exponential [default: constant]
    #[arg(long, value_name = "D")]
    pub(super) latency_dist: Option<String>,
    /// held (as Maelstrom does) or free (each message at its time) [default: held]
    #[arg(long, value_name = "D")]
    pub(super) delivery: Option<String>,
    /// Seconds in which nodes have to answer init [default: 10]
    #[arg(long, value_name = "S")]
    pub(super) init_timeout: Option<String>,
    /// Give each node a folder for its data, --data-dir, which it keeps when it is killed [default: for built-in nodes
    /// that are killed]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(super) durable: Option<bool>,
}

/// What goes wrong, and when.
#[derive(Debug, Args)]
pub(super) struct FaultArguments {
    /// partition, one-way, kill, pause; in virtual time also slow (nodes), skew (clocks)
    #[arg(long, value_name = "F,...")]
    pub(super) nemesis: Option<String>,
    /// Mean seconds between operations of the nemesis [default: 10]
    #[arg(long, value_name = "S")]
    pub(super) nemesis_interval: Option<String>,
    /// Probability that a message between servers is lost, until all is healed [default: 0]
    #[arg(long, value_name = "P")]
    pub(super) loss: Option<String>,
    /// Probability that it arrives twice, until all is healed [default: 0]
    #[arg(long, value_name = "P")]
    pub(super) duplication: Option<String>,
    /// A file of faults and requests, each with its time
    #[arg(long, value_name = "FILE")]
    pub(super) scenario: Option<String>,
    /// Make each kill a power failure: a program may lose what it wrote to its folder and did not sync
    #[arg(long)]
    pub(super) power_loss: bool,
}

/// A simulated clock, and what only that allows.
#[derive(Debug, Args)]
pub(super) struct TimeArguments {
    /// Run without waiting, the same for the same seed; with --bin on Linux only
    #[arg(long)]
    pub(super) virtual_time: bool,
    /// Stop at this time, such as 1.62s, and show the nodes and the messages under way
    #[arg(long, value_name = "TIME")]
    pub(super) until: Option<String>,
    /// Stop at the beginning, or at --until, and ask what to do
    #[arg(long)]
    pub(super) interactive: bool,
    /// How often a failed test may be run again, in about 10 s of work, to find which faults it needs [default: 200]
    #[arg(long, value_name = "N")]
    pub(super) experiments: Option<String>,
    /// How late processes and timers are, as on a real machine: none, quiet or busy [default: quiet with --bin, else
    /// none]
    #[arg(long, value_name = "J")]
    pub(super) jitter: Option<String>,
    /// Processors that programs see; from two on, threads are also switched while they compute [default: 1]
    #[arg(long, value_name = "N")]
    pub(super) processors: Option<String>,
    /// Run each test twice, and compare messages, history, results, cause and logs byte for byte
    #[arg(long)]
    pub(super) check_determinism: bool,
}

/// How a history is checked and reported; common to `test` and `check`.
#[derive(Debug, Args)]
pub(in crate::cli) struct JudgementArguments {
    /// Demanded availability: total, or a number from 0 to 1
    #[arg(long, value_name = "A")]
    pub(super) availability: Option<String>,
    /// Consistency models to check, separated by commas [default: strict-serializable]
    #[arg(long, value_name = "M")]
    pub(in crate::cli) consistency_models: Vec<String>,
    /// Seconds that the search for an order of operations may take; then the verdict is unknown [default: 60]
    #[arg(long, value_name = "S")]
    pub(in crate::cli) check_timeout: Option<String>,
    /// Also fail for what Maelstrom does not see: stalled nodes, replicas that differ, bad lines
    #[arg(long)]
    pub(in crate::cli) strict: bool,
    /// Print the results as JSON, a line for each test, and nothing else
    #[arg(long, help_heading = OUTPUT)]
    pub(super) json: bool,
    /// Print the whole map of results before the summary; a test leaves it in results.edn in any case
    #[arg(long, help_heading = OUTPUT)]
    pub(super) verbose: bool,
}

/// The rules that a swarm adds to `--strict`.
#[derive(Debug, Args)]
pub(super) struct RuleArguments {
    /// Excuse what faults can cause in a correct program, such as the loss of a killed node's memory
    #[arg(long)]
    pub(super) excuse_faults: bool,
    /// Always end with a fault-free period, in which the cluster must make progress
    #[arg(long)]
    pub(super) check_progress: bool,
}

/// What is printed and written besides.
#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "flags of a command line")]
#[expect(clippy::doc_markdown, reason = "a help text is no Markdown")]
pub(super) struct OutputArguments {
    /// Show no progress
    #[arg(long)]
    pub(super) quiet: bool,
    /// Write what each check found as JUnit XML; of several tests, the last
    #[arg(long, value_name = "FILE")]
    pub(super) junit: Option<String>,
    /// Append a summary as Markdown, such as that of a job, $GITHUB_STEP_SUMMARY
    #[arg(long, value_name = "FILE")]
    pub(super) markdown: Option<String>,
    /// Repeat what nodes write to stderr
    #[arg(long)]
    pub(super) log_stderr: bool,
    /// Report each message when it is sent
    #[arg(long)]
    pub(super) log_net_send: bool,
    /// Report each message when it is received
    #[arg(long)]
    pub(super) log_net_recv: bool,
    /// Print help
    #[arg(short, long, action = ArgAction::Help)]
    help: Option<bool>,
}

/// Options of Maelstrom that are accepted and ignored.
#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "flags of a command line")]
pub(super) struct IgnoredArguments {
    /// User for SSH
    #[arg(long, value_name = "USER")]
    username: Option<String>,
    /// Password for SSH
    #[arg(long, value_name = "PASS")]
    password: Option<String>,
    /// Key for SSH
    #[arg(long, value_name = "FILE")]
    ssh_private_key: Option<String>,
    /// Without SSH
    #[arg(long)]
    no_ssh: bool,
    /// Check the keys of hosts
    #[arg(long)]
    strict_host_key_checking: bool,
    /// Leave the nodes running
    #[arg(long)]
    leave_db_running: bool,
    /// Log as JSON
    #[arg(long)]
    logging_json: bool,
}

impl IgnoredArguments {
    /// The names of those that were given.
    pub(super) fn given(&self) -> impl Iterator<Item = &'static str> {
        let given = [
            ("username", self.username.is_some()),
            ("password", self.password.is_some()),
            ("ssh-private-key", self.ssh_private_key.is_some()),
            ("no-ssh", self.no_ssh),
            ("strict-host-key-checking", self.strict_host_key_checking),
            ("leave-db-running", self.leave_db_running),
            ("logging-json", self.logging_json),
        ];
        given.into_iter().filter(|(_, given)| *given).map(|(name, _)| name)
    }
}
