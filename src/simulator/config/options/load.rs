//! The options for the workload, the clock, the rules of the verdict, the nodes and the load on them.

use gossip_gloomers_runtime::time::Duration;

use super::definition::Command::{Challenges, Check, Regress, Swarm, Test};
use super::definition::{Group, OPTION, Printed, TestOption};
use super::values::{
    BareNumber, MAX_DURATION, Refusal, be_an_interval, be_positive, duration, each, is_interval, list, number, one,
    parsed, seconds, set,
};
use crate::config::{MAX_NODES, TestConfig};
use crate::scenario::format_duration;
use crate::workload::WorkloadKind;

const WHERE_POSSIBLE: &str = "on, where it is possible";

/// The maximum number of client threads. Each thread uses a client and at least one client ID.
const MAX_THREADS: usize = 100_000;

/// The options that add nodes to a test, in the order of protocol §4.3.
pub const NODE_OPTIONS: [&str; 4] = ["nodes-file", "node-count", "nodes", "node"];

pub(super) const OPTIONS: &[TestOption] = &[
    TestOption {
        name: "workload",
        short: Some('w'),
        value: Some("NAME"),
        commands: &[Test, Swarm, Check],
        help: "The workload (listed below)",
        brief: Some("The workload"),
        other_defaults: &[
            (Test, "lin-kv, or custom with --client"),
            (Check, "as in the run, or custom with --checker"),
        ],
        brief_defaults: &[(Test, "lin-kv"), (Check, "as in the run")],
        choices: WorkloadKind::names,
        example: "kafka",
        read: |test, text| set(&mut test.workload, WorkloadKind::named(text).map_err(|_| Refusal::of_word(text))),
        must: || format!("be one of {}", WorkloadKind::names().join(", ")),
        show: |test| one(test.workload.name()),
        printed: Printed::Always,
        ..OPTION
    },
    TestOption {
        name: "virtual-time",
        commands: &[Test, Swarm, Challenges, Regress],
        group: Group::Clock,
        help: "Run on a simulated clock, so that the test never waits and a seed always gives the same run; programs \
               need Linux for this",
        brief: Some("Simulate time: fast and reproducible"),
        other_defaults: &[(Swarm, WHERE_POSSIBLE), (Challenges, WHERE_POSSIBLE), (Regress, WHERE_POSSIBLE)],
        read: |test, text| set(&mut test.virtual_time, parsed(text)),
        show: |test| one(test.virtual_time),
        ..OPTION
    },
    TestOption {
        name: "real",
        commands: &[Test, Swarm, Challenges, Regress],
        opposite: Some("virtual-time"),
        group: Group::Clock,
        help: "Run processes in real time; the opposite of --virtual-time",
        other_defaults: &[(Test, "on")],
        read: |test, text| set(&mut test.virtual_time, parsed(text).map(|is_real: bool| !is_real)),
        ..OPTION
    },
    TestOption {
        name: "strict",
        commands: &[Test, Swarm, Check],
        fixed_in_swarm: Some(true),
        group: Group::Verdict,
        help: "Also fail on findings that are otherwise warnings, such as replicas that differ, and on a run that \
               shows too little",
        other_defaults: &[(Test, "off, but always on with --client"), (Check, "off, or without -w as in the run")],
        read: |test, text| set(&mut test.rules.is_strict, parsed(text)),
        note: |test, text| {
            (test.rules.is_strict && text == "false").then(|| "--strict is always on with --client".to_owned())
        },
        show: |test| one(test.rules.is_strict),
        ..OPTION
    },
    TestOption {
        name: "challenge-rules",
        commands: &[Test],
        group: Group::Verdict,
        help: "The rules that --challenge turns on: also fail a run that shows too little or has a late reply, or \
               whose transactions are not stored and replicated",
        read: |test, text| set(&mut test.has_challenge_rules, parsed(text)),
        show: |test| one(test.has_challenge_rules),
        ..OPTION
    },
    TestOption {
        name: "excuse-faults",
        fixed_in_swarm: Some(true),
        group: Group::Verdict,
        help: "Tolerate anomalies that faults can cause in a correct program, such as a killed node losing its \
               in-memory state",
        read: |test, text| set(&mut test.rules.excuses_faults, parsed(text)),
        show: |test| one(test.rules.excuses_faults),
        ..OPTION
    },
    TestOption {
        name: "check-progress",
        fixed_in_swarm: Some(true),
        group: Group::Verdict,
        help: "Always end with a fault-free period, in which the cluster must make progress",
        read: |test, text| set(&mut test.rules.checks_progress, parsed(text)),
        show: |test| one(test.rules.checks_progress),
        ..OPTION
    },
    TestOption {
        name: "short-recovery",
        group: Group::Verdict,
        help: "With --check-progress, end the fault-free period as soon as every node has served a request",
        other_defaults: &[(Test, "off"), (Swarm, "on in most tests")],
        read: |test, text| set(&mut test.has_short_recovery, parsed(text)),
        show: |test| one(test.has_short_recovery),
        ..OPTION
    },
    TestOption {
        name: "read-back",
        group: Group::Load,
        help: "Write unique values, read from every node after each fault, and read every key at the end",
        other_defaults: &[(Test, "off"), (Swarm, "on in most tests")],
        read: |test, text| set(&mut test.reads_back, parsed(text)),
        note: |test, _| {
            let note = "--read-back has no effect on client programs, which choose their own operations";
            (test.reads_back && !test.guarantees().obeys_generator).then(|| note.to_owned())
        },
        show: |test| one(test.reads_back),
        ..OPTION
    },
    TestOption {
        name: "find-leader",
        group: Group::Load,
        help: "Try a refused operation on the other nodes, and send most operations to nodes that serve them",
        other_defaults: &[(Test, "off"), (Swarm, "on in most tests")],
        read: |test, text| set(&mut test.finds_leader, parsed(text)),
        note: |test, _| {
            let note = "--find-leader affects only the built-in clients of kafka, lin-kv and the transaction workloads";
            (test.finds_leader && !test.can_find_leader()).then(|| note.to_owned())
        },
        show: |test| one(test.finds_leader),
        ..OPTION
    },
    TestOption {
        name: "seed",
        alias: Some("first-seed"),
        value: Some("N"),
        commands: &[Test, Swarm, Challenges, Regress],
        group: Group::Seeds,
        help: "Seed for all random choices; a series of tests starts at this seed",
        brief: Some("Seed for all choices"),
        default: Some("1"),
        other_defaults: &[(Test, "random"), (Regress, "as in each file")],
        example: "18446744073709551615",
        read: |test, text| set(&mut test.seed, parsed(text)),
        must: || format!("be an integer from 0 to {}", u64::MAX),
        show: |test| one(test.seed),
        printed: Printed::Always,
        ..OPTION
    },
    TestOption {
        name: "nodes-file",
        value: Some("FILE"),
        reads_file: true,
        commands: &[Test],
        group: Group::Cluster,
        help: "File of node IDs, one per line",
        example: "a\nb\n",
        // A byte order mark starts a file that was joined to one without a final newline.
        read: |test, text| add_nodes(test, text.split(['\n', '\u{feff}']).map(str::trim).filter(|id| !id.is_empty())),
        note: |_, text| text.trim().is_empty().then(|| "the file lists no nodes".to_owned()),
        ..OPTION
    },
    TestOption {
        name: "node-count",
        value: Some("N"),
        commands: &[Test],
        group: Group::Cluster,
        help: "Number of nodes, named n0, n1, ...; overrides --nodes",
        brief: Some("Number of nodes [default: 5]"),
        example: "3",
        read: |test, text| match parsed(text)? {
            count @ 1..=MAX_NODES => add_nodes(test, TestConfig::numbered_nodes(count)),
            _ => Err(Refusal::default()),
        },
        is_in_range: |test| (1..=MAX_NODES).contains(&test.nodes.len()),
        must: || be_positive(MAX_NODES),
        show: |test| one(test.nodes.len()),
        printed: Printed::If(has_numbered_nodes),
        ..OPTION
    },
    TestOption {
        name: "nodes",
        value: Some("ID,..."),
        commands: &[Test],
        group: Group::Cluster,
        help: "Comma-separated node IDs",
        default: Some("n1,n2,n3,n4,n5"),
        example: "a, b",
        read: |test, text| add_nodes(test, list(text)),
        show: |test| one(test.nodes.join(",")),
        printed: Printed::If(|test| !has_numbered_nodes(test) && has_listable_nodes(test)),
        ..OPTION
    },
    TestOption {
        name: "node",
        short: Some('n'),
        value: Some("ID"),
        is_repeatable: true,
        commands: &[Test],
        group: Group::Cluster,
        help: "Add a node with this ID; may be repeated",
        example: "a,b",
        read: |test, text| add_nodes(test, [text]),
        show: |test| test.nodes.clone(),
        printed: Printed::If(|test| !has_listable_nodes(test)),
        ..OPTION
    },
    TestOption {
        name: "concurrency",
        value: Some("C"),
        group: Group::Load,
        help: "Number of client threads; 4n means four per node",
        brief: Some("Clients; n = nodes"),
        default: Some("1n, 2n with -w lin-kv, at least 5 with --client"),
        other_defaults: &[(Swarm, "1n to 4n, depending on the workload and the test; at least 5 with --client")],
        brief_defaults: &[(Test, "1n; lin-kv 2n"), (Swarm, "1n to 4n")],
        example: "4n",
        read: read_concurrency,
        is_in_range: |test| (1..=MAX_THREADS).contains(&test.concurrency),
        must: || {
            format!("be a positive integer, optionally followed by n (per node), and at most {MAX_THREADS} in total")
        },
        show: show_concurrency,
        printed: Printed::Always,
        ..OPTION
    },
    TestOption {
        name: "rate",
        value: Some("R"),
        group: Group::Load,
        help: "Operations per second, across all clients",
        brief: Some("Operations per second"),
        default: Some("5"),
        other_defaults: &[(Swarm, "random, 2 to 80")],
        brief_defaults: &[(Swarm, "random")],
        example: "1/3",
        read: |test, text| set(&mut test.rate, number(text)),
        is_in_range: |test| test.rate.is_finite() && test.rate >= 0.0,
        must: || "be a non-negative number".to_owned(),
        show: |test| one(test.rate),
        printed: Printed::If(|test| {
            test.scenario.plan().is_none() || test.rate.to_bits() != TestConfig::default().rate.to_bits()
        }),
        ..OPTION
    },
    TestOption {
        name: "time-limit",
        value: Some("S"),
        group: Group::Load,
        help: "Duration of the main phase, in whole seconds or with a unit",
        brief: Some("Duration: 20, 2m, ..."),
        default: Some("60s"),
        other_defaults: &[(Swarm, "random, 5 to 25 s after the warm-up and the scenario")],
        brief_defaults: &[(Swarm, "random")],
        example: "1500ms",
        read: |test, text| set(&mut test.time_limit, duration(text, BareNumber::WholeSeconds)),
        is_in_range: |test| (Duration::from_nanos(1)..=MAX_DURATION).contains(&test.time_limit),
        must: || "be positive and at most one billion seconds".to_owned(),
        show: |test| match test.time_limit {
            limit if limit.subsec_nanos() == 0 => one(limit.as_secs()),
            limit => one(format_duration(limit)),
        },
        printed: Printed::If(|test| {
            test.scenario.plan().is_none() || test.time_limit != TestConfig::default().time_limit
        }),
        ..OPTION
    },
    TestOption {
        name: "init-timeout",
        value: Some("S"),
        group: Group::Cluster,
        help: "How long to wait for the nodes to reply to init",
        default: Some("10s"),
        example: "1.5m",
        read: |test, text| set(&mut test.init_timeout, seconds(text)),
        is_in_range: |test| (Duration::from_nanos(1)..MAX_DURATION).contains(&test.init_timeout),
        must: || "be positive and less than one billion seconds".to_owned(),
        show: |test| one(test.init_timeout.as_secs_f64()),
        ..OPTION
    },
    TestOption {
        name: "reliable-setup",
        group: Group::Cluster,
        help: "Spare nodes from --loss and --late until they are set up, and send topology again after each restart",
        other_defaults: &[(Test, "off"), (Swarm, "on, except with --generator classic")],
        read: |test, text| set(&mut test.has_reliable_setup, parsed(text)),
        show: |test| one(test.has_reliable_setup),
        ..OPTION
    },
    TestOption {
        name: "client-timeout",
        value: Some("S"),
        group: Group::Load,
        help: "How long a client waits for a reply; a later reply is ignored",
        default: Some("5s, but with -w lin-kv the longer of 1s and ten times the latency"),
        example: "250ms",
        read: |test, text| set(&mut test.client_timeout, seconds(text).map(Some)),
        is_in_range: |test| test.client_timeout.is_none_or(is_interval),
        must: be_an_interval,
        show: |test| each(test.client_timeout.map(|timeout| timeout.as_secs_f64())),
        ..OPTION
    },
];

#[expect(clippy::unnecessary_wraps, reason = "this is the result of a row's `read`")]
fn add_nodes(test: &mut TestConfig, ids: impl IntoIterator<Item = impl Into<String>>) -> Result<(), Refusal> {
    test.nodes.extend(ids.into_iter().map(Into::into));
    Ok(())
}

fn has_numbered_nodes(test: &TestConfig) -> bool {
    test.nodes == TestConfig::numbered_nodes(test.nodes.len())
}

/// Returns whether `--nodes`, which splits names at commas and trims their whitespace, can name the test's nodes.
fn has_listable_nodes(test: &TestConfig) -> bool {
    test.nodes.iter().all(|name| !name.contains(',') && name.trim() == name)
}

/// Reads a number of client threads, such as `10` or `4n`.
fn read_concurrency(test: &mut TestConfig, value: &str) -> Result<(), Refusal> {
    let (digits, factor) = match value.strip_suffix('n') {
        Some(digits) => (digits, test.nodes.len()),
        None => (value, 1),
    };
    // Parsing alone would also accept a leading `+`.
    if !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(Refusal::default());
    }

    let count: usize = parsed(digits)?;
    test.concurrency = count.saturating_mul(factor);
    Ok(())
}

/// Formats the number of clients. Built-in clients that divide evenly among the nodes are shown per node, as in `4n`,
/// and the default of `1n` is omitted.
fn show_concurrency(test: &TestConfig) -> Vec<String> {
    let nodes = test.nodes.len();
    if test.client.is_some() || !test.concurrency.is_multiple_of(nodes) {
        return one(test.concurrency);
    }
    match test.concurrency / nodes {
        1 => Vec::new(),
        per_node => one(format_args!("{per_node}n")),
    }
}
