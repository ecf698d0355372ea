//! Validates the arguments of `gloomers test`.

use std::path::Path;

use gossip_gloomers_diagnosis::limits::MAX_RUNS;
use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::cluster::can_trace;
use gossip_gloomers_simulator::config::options::Overrides;
use gossip_gloomers_simulator::config::options::{BareNumber, WorkloadChoice};
use gossip_gloomers_simulator::nemesis::Fault;
use gossip_gloomers_simulator::runner::virtual_time_obstacle;
use gossip_gloomers_simulator::runner::{NodeSource, TestConfig};
use gossip_gloomers_simulator::workload::WorkloadKind;

use super::TestOptions;
use super::arguments::TestArguments;
use super::challenge::WithChallenge;
use super::error::Rejection;
use super::reader::OptionReader;
use crate::cli::output::warn;
use crate::report::options::ReportOptions;

/// Converts arguments to options, or returns all errors.
pub(in crate::cli) fn options(arguments: &TestArguments) -> Result<TestOptions, Rejection> {
    let TestArguments { challenge, table, time, logs, .. } = arguments;
    let mut reader = OptionReader::of(&arguments.config);
    let WithChallenge { challenge, table, node_arguments } =
        challenge.complete(table, &arguments.arguments, &[], &mut reader)?;
    let given = reader.table(&table, TestConfig { arguments: node_arguments, ..TestConfig::default() });
    let is_named = table.has("workload");
    let workload = if is_named { WorkloadChoice::Named } else { WorkloadChoice::Omitted };
    let mut config = given.with_defaults(workload);
    config.has_challenge_rules |= challenge.is_some() && !given.has("challenge-rules");
    config.limits = challenge.and_then(|challenge| challenge.limits_for(&config));
    let report = reader.report(&arguments.check_timeout, &arguments.printing, &arguments.files);
    let report = ReportOptions { store: arguments.common.store(), is_seed_random: !given.has("seed"), ..report };
    let test_count = reader.count("test-count", arguments.test_count.as_ref(), u64::MAX);
    let experiments = reader.value("experiments", time.experiments.as_ref(), |text| {
        text.parse().map_err(|_| "Must be a non-negative integer")
    });
    let until = reader.duration(("until", BareNumber::Refused), time.until.as_ref(), |_| None);
    let until = until.or(time.interactive.then_some(Duration::ZERO));
    if until.is_some() && !config.virtual_time {
        let error = "--until and --interactive require --virtual-time: a real-time test cannot be paused";
        reader.errors.push(error.to_owned());
    }
    reader.problems(&given, config.problems());
    if given.has("workload") == is_named {
        reader.errors.extend(node_errors(&config, given.test.durable));
    }
    if time.check_determinism && !config.virtual_time {
        reader.errors.push("--check-determinism requires --virtual-time: real-time runs always differ".to_owned());
    }
    if time.save_plan.is_some() && !config.virtual_time {
        reader.errors.push("--save-plan requires --virtual-time: a real-time run cannot be replayed".to_owned());
    }
    if time.log_syscalls && !config.virtual_time {
        reader.errors.push("--log-syscalls requires --virtual-time: in real time, use strace".to_owned());
    } else if time.log_syscalls && !config.has_programs() {
        reader
            .errors
            .push("--log-syscalls needs a program: in virtual time, built-in nodes make no system calls".into());
    }
    reader.check()?;

    // The workload's own requirements can be checked only once all other options are valid.
    let unnamed = !is_named && config.client.is_none();
    let unnamed = unnamed.then(|| format!("no -w was given, so the workload is {}", config.workload.name()));
    reader.problems(&given, config.workload_problems());
    if let Some(note) = &unnamed {
        reader.errors.iter_mut().for_each(|why| *why = format!("Choose a workload, such as -w echo ({note}). {why}"));
    }
    reader.check()?;

    let ignored = arguments.ignored.given().map(|name| format!("--{name} has no effect in gloomers"));
    let is_durable_by_default = config.durable && !given.has("durable");
    let why = if config.has_disk_faults() { "has disk faults" } else { "kills built-in nodes" };
    let disks = is_durable_by_default.then(|| format!("--durable is on by default because this test {why}"));
    let limits = challenge.and_then(|challenge| challenge.note_on_limits(&config));
    Ok(TestOptions {
        notes: ignored
            .chain(unnamed)
            .chain(disks)
            .chain(limits)
            .chain(given.notes(&config))
            .chain(clock_note(&config))
            .collect(),
        seed: given.has("seed").then_some(config.seed),
        config,
        is_durable_by_default,
        report,
        log_stderr: logs.log_stderr,
        log_net_send: logs.log_net_send,
        log_net_recv: logs.log_net_recv,
        log_syscalls: time.log_syscalls,
        test_count: test_count.unwrap_or(1),
        check_determinism: time.check_determinism,
        save_plan: time.save_plan.clone(),
        experiments: experiments.unwrap_or(MAX_RUNS),
        until,
        interactive: time.interactive,
        quiet: arguments.common.quiet,
    })
}

/// Returns a note if the built-in nodes may restart with an earlier wall clock and no disk, which they do not support.
pub(in crate::cli) fn clock_note(config: &TestConfig) -> Option<String> {
    let has = |wanted| config.planned_faults().any(|fault| fault == wanted);
    let is_unsupported = config.subject == NodeSource::Builtin && !config.durable && config.workload.has_durable_node();
    let note =
        "without --durable, a built-in node that restarts after its clock was set back may be ignored by its peers";
    (is_unsupported && has(Fault::Kill) && has(Fault::ClockBack)).then(|| note.to_owned())
}

/// Returns whether tests run in real time: on request, or with a note if the user's programs cannot run in virtual time
/// here and the user has not chosen a clock.
pub(in crate::cli) fn is_real_time(given: &Overrides, has_programs: bool) -> bool {
    let is_server = matches!(given.test.subject, NodeSource::Server(_));
    if given.has("virtual-time") || given.has("real") || !has_programs || is_server {
        return !given.test.virtual_time;
    }
    virtual_time_obstacle().inspect(|why| warn(format_args!("Running in real time: {why}"))).is_some()
}

/// Returns an error if this machine cannot run the programs in virtual time, if the built-in node rejects its
/// arguments, or if the user `wants_disks` for a built-in node that stores nothing.
pub(in crate::cli) fn node_errors(config: &TestConfig, wants_disks: bool) -> Vec<String> {
    let untraceable = (config.virtual_time && config.has_programs()).then(|| can_trace().err()).flatten();
    let mut errors: Vec<_> = untraceable.iter().map(ToString::to_string).collect();
    if config.subject == NodeSource::Builtin {
        errors.extend(builtin_arguments_error(config.workload, &config.arguments));
        errors.extend(durability_error(config.workload).filter(|_| wants_disks));
    }
    errors
}

/// Checks the arguments for a workload's built-in node. A workload or a program given without `-w` or `--bin` ends up
/// among these arguments, so the error then suggests the missing option.
fn builtin_arguments_error(workload: WorkloadKind, arguments: &[String]) -> Option<String> {
    let error = workload.node()?.check(arguments).err()?;
    let forgotten = arguments.first().and_then(|first| {
        let is_program = || Path::new(first).is_file().then_some("--bin");
        let option = WorkloadKind::named(first).ok().map(|_| "-w").or_else(is_program)?;
        Some(format!("Unexpected argument {first}; did you mean {option} {first}?"))
    });
    Some(forgotten.unwrap_or(error))
}

/// Returns the error for `--durable` if the workload's built-in node does not persist any state.
fn durability_error(workload: WorkloadKind) -> Option<String> {
    let name = workload.name();
    let stores = |kind: &WorkloadKind| kind.has_durable_node();
    let others: Vec<_> = WorkloadKind::MAELSTROM.into_iter().filter(stores).map(WorkloadKind::name).collect();
    let why = format!("--durable: the built-in {name} node has no persistent state; use one of {}", others.join(", "));
    (workload.node().is_some() && !stores(&workload)).then_some(why)
}
