//! Validates the arguments of `gloomers test`.

use std::path::Path;

use gossip_gloomers_diagnosis::limits::MAX_RUNS;
use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::cluster::can_trace;
use gossip_gloomers_simulator::config::options::{self, Group, Overrides, TestOption, WorkloadChoice};
use gossip_gloomers_simulator::runner::virtual_time_obstacle;
use gossip_gloomers_simulator::runner::{NodeSource, TestConfig};
use gossip_gloomers_simulator::workload::WorkloadKind;

use super::arguments::{TestArguments, TimeArguments};
use super::challenge::{self, WithChallenge};
use super::error::Rejection;
use super::reader::OptionReader;
use super::{ChallengeAttempt, TestOptions};
use crate::cli::notes::warn;
use crate::report::challenges::Challenge;
use crate::report::options::ReportOptions;

/// The options that name a program, or without which it may not work.
const PROGRAM_OPTIONS: [&str; 7] = ["bin", "server", "ready", "peer", "durable", "init-timeout", "topology"];

/// Converts arguments to options, or returns all errors.
pub(in crate::cli) fn options(arguments: &TestArguments) -> Result<TestOptions, Rejection> {
    let TestArguments { time, logs, .. } = arguments;
    let mut reader = OptionReader::for_file(&arguments.config);
    let randomized_options = [];
    let WithChallenge { challenge, table, node_arguments } =
        arguments.challenge.complete(&arguments.table, &arguments.arguments, &randomized_options, &mut reader)?;
    let given = reader.table(&table, TestConfig { arguments: node_arguments, ..TestConfig::default() });
    let workload = if table.has("workload") { WorkloadChoice::Named } else { WorkloadChoice::Omitted };
    let config = configure(&given, workload, challenge);

    let mut report = read_report_options(arguments, &given, &mut reader);
    report.challenge = challenge.map(|challenge| challenge_label(challenge, arguments, &config));
    report.limits_note = challenge.and_then(|challenge| challenge.note_on_limits(&config));
    let test_count = reader.count("test-count", arguments.test_count.as_ref(), u64::MAX);
    let experiments = reader.value("experiments", time.experiments.as_ref(), parse_experiments);
    let until = read_first_stop(time, &config, &mut reader);

    // Validation comes last, because it also reports the errors that the reader has collected above.
    validate(&given, &config, workload, time, &mut reader)
        .map_err(|rejection| suggest_challenge(&config, workload).unwrap_or(rejection))?;

    Ok(TestOptions {
        notes: notes(arguments, &given, &config, challenge),
        attempt: challenge.and_then(|challenge| challenge_attempt(challenge, arguments, &config)),
        seed: given.has("seed").then_some(config.seed),
        is_durable_by_default: is_durable_by_default(&given, &config),
        config,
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

/// Returns a better error for a rejected command such as `gloomers test 3d`, whose last word went to the nodes.
fn suggest_challenge(config: &TestConfig, workload: WorkloadChoice) -> Option<Rejection> {
    let may_be_for_program = config.subject != NodeSource::Builtin && matches!(workload, WorkloadChoice::Named);
    if may_be_for_program || config.has_challenge_rules {
        return None;
    }
    let word = config.arguments.first()?;
    let id = challenge::find(word, &[]).ok()?.id();
    Some(Rejection::error(format_args!("\"{word}\" is not an option; did you mean --challenge {id}?")))
}

/// Names a challenge for the report, and says so if the user has replaced one of its options, or has changed its load,
/// its network or its faults.
fn challenge_label(challenge: &Challenge, arguments: &TestArguments, config: &TestConfig) -> String {
    let defaults = TestConfig::default();
    let is_changed = |option: &TestOption| {
        let values = arguments.table.values(option.name);
        if values.is_empty() || PROGRAM_OPTIONS.contains(&option.name) {
            return false;
        }
        if let Some(own) = challenge.value(option.name) {
            return values.iter().any(|given| given != own);
        }
        let is_condition = matches!(option.group, Group::Load | Group::Cluster | Group::Faults);
        is_condition && (option.show)(config) != (option.show)(&defaults)
    };
    if options::all().any(is_changed) { format!("{}, modified", challenge.id()) } else { challenge.id() }
}

/// Describes the user's program for a swarm of the same challenge. Returns `None` for a built-in node, and for a test
/// with client programs, whose operations are not the challenge's.
fn challenge_attempt(
    challenge: &'static Challenge,
    arguments: &TestArguments,
    config: &TestConfig,
) -> Option<ChallengeAttempt> {
    if config.subject == NodeSource::Builtin || config.client.is_some() {
        return None;
    }
    let mut words = Vec::new();
    for option in options::all().filter(|option| PROGRAM_OPTIONS.contains(&option.name)) {
        for value in arguments.table.values(option.name) {
            words.extend(option.words(value.clone()));
        }
    }
    let node_arguments = config.arguments.clone();
    Some(ChallengeAttempt { challenge, options: words, node_arguments, is_virtual: config.virtual_time })
}

/// Reads how and where the test reports its results.
fn read_report_options(arguments: &TestArguments, given: &Overrides, reader: &mut OptionReader) -> ReportOptions {
    let report = reader.report(&arguments.check_timeout, &arguments.printing, &arguments.files);
    ReportOptions { store: arguments.common.store(), is_seed_random: !given.has("seed"), ..report }
}

fn parse_experiments(text: &str) -> Result<usize, &'static str> {
    text.parse().map_err(|_| "Must be a non-negative integer")
}

/// Checks that the options of a test fit together. Also fails if `reader` already has errors.
fn validate(
    given: &Overrides,
    config: &TestConfig,
    workload: WorkloadChoice,
    time: &TimeArguments,
    reader: &mut OptionReader,
) -> Result<(), Rejection> {
    reader.problems(given, config.problems());
    // `given` has only the valid options. After an invalid workload, it is unknown which node the user meant.
    let is_workload_invalid = matches!(workload, WorkloadChoice::Named) && !given.has("workload");
    if !is_workload_invalid {
        let wants_disks = given.test.durable;
        reader.add_errors(node_errors(config, wants_disks));
    }
    reader.add_errors(inspection_errors(time, config));
    reader.check()?;

    // The workload's own requirements can be checked only once all other options are valid.
    check_workload(given, config, reader)
}

/// Completes the given options with the defaults, and with the rules and limits of the challenge, if there is one.
fn configure(given: &Overrides, workload: WorkloadChoice, challenge: Option<&Challenge>) -> TestConfig {
    let mut config = given.with_defaults(workload);
    if challenge.is_some() && !given.has("challenge-rules") {
        config.has_challenge_rules = true;
    }
    config.limits = challenge.and_then(|challenge| challenge.limits_for(&config));
    config
}

/// Reads the time at which the test first stops for inspection. `--interactive` without `--until` stops at the start.
fn read_first_stop(time: &TimeArguments, config: &TestConfig, reader: &mut OptionReader) -> Option<Duration> {
    let until = reader.duration_with_unit("until", time.until.as_ref());
    if until.is_none() && !time.interactive {
        return None;
    }
    if !config.virtual_time {
        reader.add_error("--until and --interactive require --virtual-time: a real-time test cannot be paused");
    }
    Some(until.unwrap_or(Duration::ZERO))
}

/// Returns an error for each requested way to inspect a test that the test's clock or nodes do not support.
fn inspection_errors(time: &TimeArguments, config: &TestConfig) -> Vec<String> {
    let mut errors = Vec::new();
    if time.check_determinism && !config.virtual_time {
        errors.push("--check-determinism requires --virtual-time: real-time runs always differ".to_owned());
    }
    if time.save_plan.is_some() && !config.virtual_time {
        errors.push("--save-plan requires --virtual-time: a real-time run cannot be replayed".to_owned());
    }
    if time.log_syscalls && !config.virtual_time {
        errors.push("--log-syscalls requires --virtual-time: in real time, use strace".to_owned());
    } else if time.log_syscalls && !config.has_programs() {
        errors.push("--log-syscalls needs a program: in virtual time, built-in nodes make no system calls".to_owned());
    }
    errors
}

/// Checks the requirements of the workload. If it is only the default, each error first asks the user to choose one.
fn check_workload(given: &Overrides, config: &TestConfig, reader: &mut OptionReader) -> Result<(), Rejection> {
    reader.problems(given, config.workload_problems());
    if let Some(note) = default_workload_note(given, config) {
        reader.introduce_errors(&format!("Choose a workload, such as -w echo ({note})."));
    }
    reader.check()
}

/// Returns the notes about options that have no effect and defaults that were applied.
fn notes(
    arguments: &TestArguments,
    given: &Overrides,
    config: &TestConfig,
    challenge: Option<&Challenge>,
) -> Vec<String> {
    let mut notes = Vec::new();
    notes.extend(arguments.ignored.given().map(|name| format!("--{name} has no effect in gloomers")));
    notes.extend(default_workload_note(given, config));
    if is_durable_by_default(given, config) {
        let reason = if config.has_disk_faults() { "has disk faults" } else { "kills built-in nodes" };
        notes.push(format!("--durable is on by default because this test {reason}"));
    }
    notes.extend(challenge.and_then(|challenge| challenge.note_on_limits(config)));
    notes.extend(given.notes(config));
    notes
}

/// Returns a note if the user has given neither a workload nor a client program.
fn default_workload_note(given: &Overrides, config: &TestConfig) -> Option<String> {
    if given.has("workload") || config.client.is_some() {
        return None;
    }
    Some(format!("no -w was given, so the workload is {}", config.workload.name()))
}

fn is_durable_by_default(given: &Overrides, config: &TestConfig) -> bool {
    config.durable && !given.has("durable")
}

/// Returns `true` if the tests are to run in real time, and `false` for virtual time.
///
/// If the user has not chosen a clock and this machine cannot run programs in virtual time, prints a warning to stderr
/// and falls back to real time.
pub(in crate::cli) fn resolve_real_time(given: &Overrides, has_programs: bool) -> bool {
    let has_chosen_clock = given.has("virtual-time") || given.has("real");
    // A server needs its own host, which exists only in virtual time.
    let is_server = matches!(given.test.subject, NodeSource::Server(_));
    let may_fall_back = has_programs && !has_chosen_clock && !is_server;
    if !may_fall_back {
        return !given.test.virtual_time;
    }
    let Some(obstacle) = virtual_time_obstacle() else { return false };
    warn(format_args!("Running in real time: {obstacle}"));
    true
}

/// Returns an error if this machine cannot run the programs in virtual time, if the built-in node rejects its
/// arguments, or if the user `wants_disks` for a built-in node that stores nothing.
pub(in crate::cli) fn node_errors(config: &TestConfig, wants_disks: bool) -> Vec<String> {
    let mut errors = Vec::new();
    if config.virtual_time
        && config.has_programs()
        && let Err(error) = can_trace()
    {
        errors.push(error.to_string());
    }
    if config.subject == NodeSource::Builtin {
        errors.extend(builtin_arguments_error(config.workload, &config.arguments));
        if wants_disks {
            errors.extend(durability_error(config.workload));
        }
    }
    errors
}

/// Checks the arguments for a workload's built-in node. A workload or a program given without `-w` or `--bin` ends up
/// among these arguments, so the error then suggests the missing option.
fn builtin_arguments_error(workload: WorkloadKind, arguments: &[String]) -> Option<String> {
    let error = workload.node()?.check(arguments).err()?;
    if let Some(first) = arguments.first()
        && let Some(option) = forgotten_option(first)
    {
        return Some(format!("Unexpected argument {first}; did you mean {option} {first}?"));
    }
    Some(error)
}

/// Returns the option that belongs before `word`, if that word names a workload or a file.
fn forgotten_option(word: &str) -> Option<&'static str> {
    if WorkloadKind::named(word).is_ok() {
        Some("-w")
    } else if Path::new(word).is_file() {
        Some("--bin")
    } else {
        None
    }
}

/// Returns the error for `--durable` if the workload's built-in node does not persist any state.
fn durability_error(workload: WorkloadKind) -> Option<String> {
    if workload.node().is_none() || workload.has_durable_node() {
        return None;
    }
    let name = workload.name();
    let durable_workloads = WorkloadKind::MAELSTROM.into_iter().filter(|kind| kind.has_durable_node());
    let alternatives = durable_workloads.map(WorkloadKind::name).collect::<Vec<_>>().join(", ");
    Some(format!("--durable: the built-in {name} node has no persistent state; use one of {alternatives}"))
}
