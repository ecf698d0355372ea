//! The arguments of `gloomers test` as clap parses them. Values stay strings and are validated later, so that all
//! errors can be reported at once and in Maelstrom's wording.

use clap::{ArgAction, Args, Parser};

use super::groups::{CheckerArguments, LoadArguments, NemesisArguments, NetworkArguments, ProgramArguments};
use super::help::workloads;

/// The help heading for options that control output.
const OUTPUT: &str = "Output";

const AFTER_HELP: &str = "Options that Maelstrom does not have: --server, --ready, --peer, --client, --client-arg, \
    --checker, --assertions, --init-timeout, --client-timeout, --warm-up, --seed, --scenario, --until, --interactive, \
    --delivery, --loss, --duplication, --jitter, --processors, --durable, --power-loss, --virtual-time, --experiments, \
    --check-determinism, --strict, --excuse-faults, --check-progress, --quiet, --verbose, --json, --junit, --markdown, \
    --check-timeout.\n\n\
    Exit status: 0 if every test was valid, 1 if a test was invalid, 2 if a test was undecided or stopped early, 3 if \
    --check-determinism found a difference, 254 for invalid arguments, 255 if a test was aborted, 130 after Ctrl-C.";

/// Run a workload against a cluster and check the results the way Maelstrom does
#[derive(Debug, Parser)]
#[command(name = "gloomers test", disable_help_flag = true, after_help = workloads(AFTER_HELP))]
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
    #[command(flatten, next_help_heading = "Accepted for compatibility with Maelstrom, but ignored")]
    pub(super) ignored: IgnoredArguments,
}

/// The program under test and the client workload.
#[derive(Debug, Args)]
pub(super) struct SubjectArguments {
    /// The workload to run (listed below) [default: lin-kv, or custom with --client]
    #[arg(short, long, value_name = "NAME")]
    pub(super) workload: Option<String>,
    #[command(flatten)]
    pub(super) programs: ProgramArguments,
    /// Duration of the main phase in seconds [default: 60]
    #[arg(long, value_name = "S")]
    pub(super) time_limit: Option<String>,
    /// Seed for all random choices [default: random]
    #[arg(long, value_name = "N")]
    pub(super) seed: Option<String>,
    /// Number of tests to run, stopping at the first test that is not valid [default: 1]
    #[arg(long, value_name = "N")]
    pub(super) test_count: Option<String>,
    #[command(flatten)]
    pub(super) load: LoadArguments,
}

/// The nodes and the network between them.
#[derive(Debug, Args)]
pub(super) struct ClusterArguments {
    /// Number of nodes, named n0, n1, ...; overrides --nodes
    #[arg(long, value_name = "NUM")]
    pub(super) node_count: Option<String>,
    /// Comma-separated node IDs [default: n1,n2,n3,n4,n5]
    #[arg(long, value_name = "LIST")]
    pub(super) nodes: Option<String>,
    /// File of node IDs, one per line
    #[arg(long, value_name = "FILE")]
    pub(super) nodes_file: Option<String>,
    /// Add a node with this ID; may be repeated
    #[arg(short, long, value_name = "ID")]
    pub(super) node: Vec<String>,
    #[command(flatten)]
    pub(super) network: NetworkArguments,
    /// Give each node a data folder (--data-dir) that survives when the node is killed [default: true if built-in nodes
    /// are killed or have disk faults]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(super) durable: Option<bool>,
}

/// The faults to inject and their timing.
#[derive(Debug, Args)]
pub(super) struct FaultArguments {
    /// Faults to inject: partition, one-way, kill, pause; in virtual time also slow (nodes), skew and clock-back
    /// (clocks), disk-error, disk-full, fsync-error and disk-stall
    #[arg(long, value_name = "F,...")]
    pub(super) nemesis: Option<String>,
    #[command(flatten)]
    pub(super) timing: NemesisArguments,
    /// Probability that a message between servers is dropped, until the final heal [default: 0]
    #[arg(long, value_name = "P")]
    pub(super) loss: Option<String>,
    /// Probability that a message between servers is duplicated, until the final heal [default: 0]
    #[arg(long, value_name = "P")]
    pub(super) duplication: Option<String>,
    /// File of faults and requests to inject at given times
    #[arg(long, value_name = "FILE")]
    pub(super) scenario: Option<String>,
    /// Treat each kill as a power failure: a program may lose writes to its data folder that it has not synced
    #[arg(long)]
    pub(super) power_loss: bool,
}

/// Virtual time and the features that require it.
#[derive(Debug, Args)]
pub(super) struct TimeArguments {
    /// Run on a simulated clock, so that the test never waits and a seed always gives the same run; with --bin,
    /// requires Linux
    #[arg(long)]
    pub(super) virtual_time: bool,
    /// Stop at this time, such as 1.62s, and show the node states and the messages in flight
    #[arg(long, value_name = "TIME")]
    pub(super) until: Option<String>,
    /// Stop at the start of the test, or at --until, and prompt for commands
    #[arg(long)]
    pub(super) interactive: bool,
    /// Maximum number of reruns to find the faults that cause a failure; the search also stops after about 10 s of work
    /// [default: 200]
    #[arg(long, value_name = "N")]
    pub(super) experiments: Option<String>,
    /// Delay processes and timers like a real machine: none, quiet or busy [default: quiet with --bin, otherwise none]
    #[arg(long, value_name = "J")]
    pub(super) jitter: Option<String>,
    /// Number of CPUs that a program sees; with two or more, running threads are also preempted [default: 1]
    #[arg(long, value_name = "N")]
    pub(super) processors: Option<String>,
    /// Run each test twice and compare the messages, history, results, cause and logs byte for byte
    #[arg(long)]
    pub(super) check_determinism: bool,
}

/// Options for checking and reporting a history, shared by `test` and `check`.
#[derive(Debug, Args)]
pub(in crate::cli) struct JudgementArguments {
    #[command(flatten)]
    pub(in crate::cli) checks: CheckerArguments,
    /// Print only the results, as one line of JSON per test
    #[arg(long, help_heading = OUTPUT)]
    pub(super) json: bool,
    /// Print the full results map before the summary (a test always saves it to results.edn)
    #[arg(long, help_heading = OUTPUT)]
    pub(super) verbose: bool,
}

/// The rules that a swarm applies in addition to `--strict`.
#[derive(Debug, Args)]
pub(super) struct RuleArguments {
    /// Tolerate anomalies that faults can cause in a correct program, such as a killed node losing its in-memory state
    #[arg(long)]
    pub(super) excuse_faults: bool,
    /// Always end with a fault-free period, in which the cluster must make progress
    #[arg(long)]
    pub(super) check_progress: bool,
}

/// Options for progress output, logging and report files.
#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each field is a command-line flag")]
#[expect(clippy::doc_markdown, reason = "help text is not Markdown")]
pub(super) struct OutputArguments {
    /// Do not show progress
    #[arg(long)]
    pub(super) quiet: bool,
    /// Write the result of each check as JUnit XML; with several tests, only the last one is kept
    #[arg(long, value_name = "FILE")]
    pub(super) junit: Option<String>,
    /// Append a Markdown summary to a file, such as $GITHUB_STEP_SUMMARY
    #[arg(long, value_name = "FILE")]
    pub(super) markdown: Option<String>,
    /// Print the nodes' stderr output
    #[arg(long)]
    pub(super) log_stderr: bool,
    /// Log each message when it is sent
    #[arg(long)]
    pub(super) log_net_send: bool,
    /// Log each message when it is received
    #[arg(long)]
    pub(super) log_net_recv: bool,
    /// Print help
    #[arg(short, long, action = ArgAction::Help)]
    help: Option<bool>,
}

/// Maelstrom options that are accepted and ignored.
#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each field is a command-line flag")]
pub(super) struct IgnoredArguments {
    /// SSH user name
    #[arg(long, value_name = "USER")]
    username: Option<String>,
    /// SSH password
    #[arg(long, value_name = "PASS")]
    password: Option<String>,
    /// SSH private key
    #[arg(long, value_name = "FILE")]
    ssh_private_key: Option<String>,
    /// Do not use SSH
    #[arg(long)]
    no_ssh: bool,
    /// Check SSH host keys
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
    /// Returns the names of the ignored options that appear on the command line.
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
