//! The arguments of `gloomers test` as clap parses them. Values stay strings and are validated later, so that all
//! errors can be reported at once and in Maelstrom's wording.

use std::path::PathBuf;

use clap::{Args, Parser};
use gossip_gloomers_simulator::config::options::{Command, Group};

use super::challenge::ChallengeArgument;
use super::groups::{CheckTimeout, CommonArguments, ConfigFile, OUTPUT, Printing, ReportFiles};
use super::help::{DURATIONS, workload_names, workloads};
use super::table::TableArguments;

const AFTER_HELP: &str = "Maelstrom has only these options: --workload, --bin, --concurrency, --rate, --time-limit, \
    --test-count, --key-count, --max-txn-length, --max-writes-per-key, --node-count, --nodes, --nodes-file, --node, \
    --latency, --latency-dist, --topology, --nemesis, --nemesis-interval, --availability, --consistency-models, \
    --log-stderr, --log-net-send, --log-net-recv, and those that gloomers ignores.\n\n\
    Exit status: 0 if every test was valid, 1 if a test was invalid, 2 if a test was unknown or stopped early, 3 if \
    --check-determinism found a difference, 254 for invalid arguments, 255 if a test was aborted or a requested \
    file cannot be written, 130 after Ctrl-C.";

/// Run a workload against a cluster and check the results
#[derive(Debug, Parser)]
#[command(name = "gloomers test", after_help = workload_names())]
#[command(after_long_help = workloads(&format!("{DURATIONS}\n\n{AFTER_HELP}")))]
pub(in crate::cli) struct TestArguments {
    /// Arguments for the node's executable
    #[arg(value_name = "ARGUMENTS")]
    pub(super) arguments: Vec<String>,
    #[command(flatten)]
    pub(super) challenge: ChallengeArgument,
    #[command(flatten)]
    pub(super) table: TableArguments<{ Command::Test as u8 }>,
    #[command(flatten)]
    pub(in crate::cli) config: ConfigFile,
    /// Number of tests to run, with consecutive seeds, stopping at the first test that is not valid; --junit keeps
    /// only the last test [default: 1]
    #[arg(long, visible_alias = "seeds", value_name = "N", help_heading = Group::Seeds.heading())]
    pub(super) test_count: Option<String>,
    #[command(flatten, next_help_heading = Group::Clock.heading())]
    pub(super) time: TimeArguments,
    #[command(flatten)]
    pub(super) check_timeout: CheckTimeout,
    #[command(flatten)]
    pub(in crate::cli) common: CommonArguments,
    #[command(flatten)]
    pub(super) printing: Printing,
    #[command(flatten)]
    pub(super) files: ReportFiles,
    #[command(flatten, next_help_heading = OUTPUT)]
    pub(super) logs: LogArguments,
    #[command(flatten, next_help_heading = "Accepted for compatibility with Maelstrom, but ignored")]
    pub(super) ignored: IgnoredArguments,
}

/// The ways to inspect a test in virtual time.
#[derive(Debug, Args)]
pub(super) struct TimeArguments {
    /// Stop at this time, such as 1.62s, and show the node states and the messages in flight
    #[arg(long, value_name = "TIME")]
    pub(super) until: Option<String>,
    /// Stop at the start of the test, or at --until, and prompt for commands
    #[arg(long)]
    pub(super) interactive: bool,
    /// Write the plan that replays the whole run to this file, for --scenario
    #[arg(long, value_name = "FILE")]
    pub(super) save_plan: Option<PathBuf>,
    /// Maximum number of reruns to shrink a failure to a minimal plan; the search also stops when it has used up a
    /// budget of simulated work, which values above 200 raise in proportion [default: 200]
    #[arg(long, value_name = "N")]
    pub(super) experiments: Option<String>,
    /// Run each test twice and compare the messages, history, results, cause and logs byte for byte
    #[arg(long)]
    pub(super) check_determinism: bool,
    /// Log every system call of the programs, as strace does, to syscalls/NODE.log in the run's folder
    #[arg(long)]
    pub(super) log_syscalls: bool,
}

/// The logs that are printed while a test runs.
#[derive(Debug, Args)]
pub(super) struct LogArguments {
    /// Print what the nodes write to stderr
    ///
    /// Print the nodes' stderr output
    #[arg(long)]
    pub(super) log_stderr: bool,
    /// Log each message when it is sent
    #[arg(long)]
    pub(super) log_net_send: bool,
    /// Log each message when it is received
    #[arg(long)]
    pub(super) log_net_recv: bool,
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
