//! Validates parsed arguments and converts them to options, collecting all errors.

use std::ops::Range;
use std::path::Path;

use gossip_gloomers_checker::check::{Availability, txn};
use gossip_gloomers_checker::text_file;
use gossip_gloomers_diagnosis::experiments::MAX_RUNS;
use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::cluster::can_trace;
use gossip_gloomers_simulator::nemesis::Fault;
use gossip_gloomers_simulator::network::jitter::Jitter;
use gossip_gloomers_simulator::runner::{
    Concurrency, ConfigProblem, DELIVERIES, MAX_NODES, NodeSource, Overrides, Rules, SHAPES, TestConfig,
};
use gossip_gloomers_simulator::scenario::{self, Scenario};
use gossip_gloomers_simulator::workload::WorkloadKind;
use gossip_gloomers_simulator::workload::topology::Topology;

use super::arguments::{JudgementArguments, TestArguments};
use super::groups::SharedArguments;
use super::{ArgumentError, Rejection, TestOptions, ValueError, did_you_mean};
use crate::report::options::ReportOptions;

/// The accepted values of `--check-timeout`, in seconds.
const CHECK_TIMEOUT_RANGE: Range<f64> = 0.0..1e9;

/// Formats Maelstrom's message for an invalid value.
fn invalid(option: &'static str, text: &str, reason: ValueError) -> String {
    ArgumentError::invalid(option, text, reason).to_string()
}

/// Converts option values and collects the errors.
#[derive(Default)]
struct OptionReader<'a> {
    /// The name and original text of each option that was converted, for errors that are found later.
    given: Vec<(&'static str, &'a str)>,
    errors: Vec<String>,
    /// Notes for the user that are not errors.
    notes: Vec<String>,
}

impl<'a> OptionReader<'a> {
    /// Converts `text` with `read`. Returns `None` if the option is absent, or after recording an error.
    fn optional<T>(
        &mut self,
        option: &'static str,
        text: Option<&'a String>,
        read: impl FnOnce(&str) -> Result<T, ValueError>,
    ) -> Option<T> {
        let text = text?;
        let value = read(text).map_err(|reason| self.errors.push(invalid(option, text, reason))).ok()?;
        self.given.push((option, text));
        Some(value)
    }

    /// Like [`Self::optional`], but stores the value in `slot`.
    fn set<T>(
        &mut self,
        slot: &mut T,
        option: &'static str,
        text: Option<&'a String>,
        read: impl FnOnce(&str) -> Result<T, ValueError>,
    ) {
        if let Some(value) = self.optional(option, text, read) {
            *slot = value;
        }
    }

    /// Converts a numeric option. Its range is checked later, with the rest of the configuration.
    fn optional_number<T>(
        &mut self,
        option: &'static str,
        text: Option<&'a String>,
        read: impl FnOnce(&str) -> Option<T>,
    ) -> Option<T> {
        self.optional(option, text, |text| read(text).ok_or(ValueError::Number(option)))
    }

    /// Like [`Self::optional_number`], but stores the value in `slot`.
    fn number<T>(
        &mut self,
        slot: &mut T,
        option: &'static str,
        text: Option<&'a String>,
        read: impl FnOnce(&str) -> Option<T>,
    ) {
        self.set(slot, option, text, |text| read(text).ok_or(ValueError::Number(option)));
    }

    /// Converts an option that has a fixed set of values. `expected` lists them for the error message.
    fn choice<T: Copy>(
        &mut self,
        option: &'static str,
        text: Option<&'a String>,
        choices: &[(&'static str, T)],
        expected: &str,
    ) -> Option<T> {
        self.optional(option, text, |text| {
            let choice = choices.iter().find(|(name, _)| *name == text);
            choice.map(|(_, choice)| *choice).ok_or_else(|| {
                let names: Vec<_> = choices.iter().map(|(name, _)| *name).collect();
                ValueError::Choice { choices: expected.to_owned(), hint: did_you_mean(text, &names) }
            })
        })
    }

    /// Returns the error message for a problem found in the complete configuration.
    fn describe(&self, problem: ConfigProblem) -> String {
        match problem {
            ConfigProblem::Value(option, must) => {
                let text = self.given.iter().find(|(name, _)| *name == option).map_or("", |(_, text)| text);
                invalid(option, text, ValueError::parser(format_args!("Must {must}")))
            }
            ConfigProblem::NoLatency => "--latency-dist uniform and exponential require a --latency above 0".to_owned(),
            ConfigProblem::Models(sentence) | ConfigProblem::Conflict(sentence) => sentence,
        }
    }

    /// Returns the node IDs in the order of protocol §4.3: `--nodes-file`, then `--nodes` or `--node-count`, then each
    /// `--node`. The list is empty if none of these options is given.
    fn nodes(&mut self, arguments: &TestArguments) -> Vec<String> {
        let mut nodes = Vec::new();
        if let Some(file) = &arguments.cluster.nodes_file {
            match text_file::read(file) {
                Ok(text) if text.trim().is_empty() => self.notes.push(format!("--nodes-file {file} lists no nodes")),
                Ok(text) => nodes.extend(text.lines().map(str::trim).filter(|id| !id.is_empty()).map(str::to_owned)),
                Err(error) => self.errors.push(format!("Error while parsing option \"--nodes-file {file}\": {error}")),
            }
        }
        match (&arguments.cluster.node_count, &arguments.cluster.nodes) {
            (Some(text), _) => match text.parse() {
                Ok(count) if (1..=MAX_NODES).contains(&count) => nodes.extend(TestConfig::numbered_nodes(count)),
                Ok(_) | Err(_) => self.errors.push(invalid("node-count", text, ValueError::Number("node-count"))),
            },
            (None, Some(list)) => nodes.extend(split_list(list).map(str::to_owned)),
            (None, None) => {}
        }
        nodes.extend(arguments.cluster.node.iter().cloned());
        nodes
    }
}

/// Splits a comma-separated list. As in Maelstrom, empty elements are dropped only at the end.
fn split_list(list: &str) -> impl Iterator<Item = &str> {
    list.trim_end_matches([',', ' ']).split(',').map(str::trim)
}

/// Reads the options that `test` and `swarm` share. Returns them together with the value of `--check-timeout`.
fn read_shared<'a>(arguments: SharedArguments<'a>, reader: &mut OptionReader<'a>) -> (Overrides, Option<Duration>) {
    let SharedArguments { programs, load, network, timing, checks } = arguments;
    let integer = |text: &str| text.parse().ok();
    let topologies = format!("one of {}", Topology::ALL.map(|(name, _)| name).join(", "));
    let shapes = "constant, uniform, or exponential";
    let overrides = Overrides {
        client: programs.client(),
        checker: checks.checker.as_ref().map(Into::into),
        assertions: programs.assertions,
        concurrency: reader.optional_number("concurrency", load.concurrency.as_ref(), concurrency),
        rate: reader.optional_number("rate", load.rate.as_ref(), number),
        init_timeout: reader.optional_number("init-timeout", network.init_timeout.as_ref(), duration),
        client_timeout: reader.optional_number("client-timeout", load.client_timeout.as_ref(), duration),
        latency_shape: reader.choice("latency-dist", network.latency_dist.as_ref(), &SHAPES, shapes),
        latency_ms: reader.optional_number("latency", network.latency.as_ref(), integer),
        delivery: reader.choice("delivery", network.delivery.as_ref(), &DELIVERIES, "held or free"),
        topology: reader.choice("topology", network.topology.as_ref(), &Topology::ALL, &topologies),
        nemesis_interval: reader.optional_number("nemesis-interval", timing.nemesis_interval.as_ref(), duration),
        warm_up: reader.optional_number("warm-up", timing.warm_up.as_ref(), duration),
        availability: reader.optional_number("availability", checks.availability.as_ref(), availability),
        consistency_models: reader.optional("consistency-models", checks.consistency_models.last(), consistency_models),
        key_count: reader.optional_number("key-count", load.key_count.as_ref(), integer),
        max_txn_length: reader.optional_number("max-txn-length", load.max_txn_length.as_ref(), integer),
        max_writes_per_key: reader.optional_number("max-writes-per-key", load.max_writes_per_key.as_ref(), integer),
    };
    (overrides, reader.optional("check-timeout", checks.check_timeout.as_ref(), check_timeout))
}

/// Converts the shared options of a swarm and the value of its `--check-timeout`, or returns all errors. `problems`
/// validates the tests that the swarm would generate with these options.
pub(in crate::cli) fn overrides(
    arguments: SharedArguments<'_>,
    problems: impl FnOnce(&Overrides) -> Vec<ConfigProblem>,
) -> Result<(Overrides, Option<Duration>), Rejection> {
    let mut reader = OptionReader::default();
    let (overrides, check_timeout) = read_shared(arguments, &mut reader);
    let problems: Vec<_> = problems(&overrides).into_iter().map(|problem| reader.describe(problem)).collect();
    reader.errors.extend(problems);
    if reader.errors.is_empty() { Ok((overrides, check_timeout)) } else { Err(Rejection::Errors(reader.errors)) }
}

/// Reads the faults of the nemesis and the network.
fn read_faults<'a>(arguments: &'a TestArguments, config: &mut TestConfig, reader: &mut OptionReader<'a>) {
    let given = &arguments.faults;
    reader.number(&mut config.loss, "loss", given.loss.as_ref(), number);
    reader.number(&mut config.duplication, "duplication", given.duplication.as_ref(), number);
    reader.set(&mut config.nemesis, "nemesis", given.nemesis.as_ref(), faults);
    if config.nemesis.is_empty() && !config.warm_up.is_zero() {
        reader.notes.push("--warm-up has no effect without --nemesis".to_owned());
    }
}

/// Reads `--durable`. Returns a note if the option is absent and defaults to true.
fn read_disks(arguments: &TestArguments, config: &mut TestConfig) -> Option<String> {
    let (cluster, default) = (&arguments.cluster, config.has_disks_by_default());
    config.durable = cluster.durable.unwrap_or(default);
    let is_implied = default && cluster.durable.is_none();
    let why = if config.has_disk_faults() { "has disk faults" } else { "kills built-in nodes" };
    is_implied.then(|| format!("--durable is on by default because this test {why}"))
}

/// Returns a note if the built-in nodes may restart with an earlier wall clock and no disk, which they do not support.
pub(in crate::cli) fn clock_note(config: &TestConfig) -> Option<String> {
    let has = |wanted| config.planned_faults().any(|fault| fault == wanted);
    let is_unsupported = config.subject == NodeSource::Builtin && !config.durable && config.workload.has_durable_node();
    let note =
        "without --durable, a built-in node that restarts after its clock was set back may be ignored by its peers";
    (is_unsupported && has(Fault::Kill) && has(Fault::ClockBack)).then(|| note.to_owned())
}

/// Converts arguments to options, or returns all errors.
pub(in crate::cli) fn options(arguments: &TestArguments) -> Result<TestOptions, Rejection> {
    let TestArguments { subject, cluster, time, output, .. } = arguments;
    let mut reader = OptionReader::default();
    let mut config = TestConfig { virtual_time: time.virtual_time, ..TestConfig::default() };
    config.client = subject.programs.client();
    let default = if config.client.is_some() { WorkloadKind::Custom } else { config.workload };
    let workload = subject.workload.as_deref().map_or(Ok(default), workload_named);
    let workload = workload.map_err(|error| reader.errors.push(error.to_string())).ok();
    config.workload = workload.unwrap_or(config.workload);
    config.subject = subject.programs.nodes();
    config.rules = rules(arguments);
    config.arguments.clone_from(&arguments.arguments);
    let nodes = reader.nodes(arguments);
    if !nodes.is_empty() {
        config.nodes = nodes;
    }
    let count = config.nodes.len();
    // The default concurrency is doubled if the workload needs more threads, but only if -w was given, so that a bare
    // `gloomers test` remains an error, as in Maelstrom.
    let fits = |threads| config.check_size(threads).is_ok();
    let threads = if subject.workload.is_none() || fits(count) { count } else { 2 * count };
    config.concurrency = config.default_concurrency(threads);
    let shared = SharedArguments {
        programs: &subject.programs,
        load: &subject.load,
        network: &cluster.network,
        timing: &arguments.faults.timing,
        checks: &arguments.judgement.checks,
    };
    let (overrides, check_timeout) = read_shared(shared, &mut reader);
    overrides.apply(&mut config);
    let report = report_options(&arguments.judgement, check_timeout);
    let seconds = |text: &str| text.parse().ok().map(Duration::from_secs);
    reader.number(&mut config.time_limit, "time-limit", subject.time_limit.as_ref(), seconds);
    read_faults(arguments, &mut config, &mut reader);
    let positive = |text: &str| text.parse().ok();
    let mut test_count = 1;
    reader.number(&mut test_count, "test-count", subject.test_count.as_ref(), |text| {
        positive(text).filter(|count| *count > 0)
    });
    let mut seed = None;
    reader.set(&mut seed, "seed", subject.seed.as_ref(), |text| positive(text).map(Some).ok_or(ValueError::Seed));
    config.seed = seed.unwrap_or_default();
    read_machine(arguments, &mut config, &mut reader);
    let experiments = experiments(arguments, &mut reader);
    let until = read_stepping(arguments, &mut config, &mut reader);
    let disks = read_disks(arguments, &mut config);
    reader.notes.extend(clock_note(&config));
    let problems: Vec<_> = config.problems().into_iter().map(|problem| reader.describe(problem)).collect();
    reader.errors.extend(problems);
    if let Some(workload) = workload {
        reader.errors.extend(node_problem(&config));
        let wants_disks = cluster.durable == Some(true) && config.subject == NodeSource::Builtin;
        reader.errors.extend(wants_disks.then(|| durability_error(workload)).flatten());
    }
    if time.check_determinism && !time.virtual_time {
        reader.errors.push("--check-determinism requires --virtual-time: real-time runs always differ".to_owned());
    }
    let unnamed = subject.workload.is_none() && config.client.is_none();
    let unnamed = unnamed.then(|| format!("no -w was given, so the workload is {}", config.workload.name()));
    // The workload's own requirements can be checked only once all other options are valid.
    if reader.errors.is_empty() {
        let misfit: Vec<_> = config.workload_problems().into_iter().map(|problem| reader.describe(problem)).collect();
        let hint = unnamed.as_ref().map(|note| format!("Choose a workload, such as -w echo ({note}). "));
        let hint = hint.unwrap_or_default();
        reader.errors.extend(misfit.into_iter().map(|why| hint.clone() + &why));
    }
    if !reader.errors.is_empty() {
        return Err(Rejection::Errors(reader.errors));
    }
    let ignored = arguments.ignored.given().map(|name| format!("--{name} has no effect in gloomers"));
    Ok(TestOptions {
        config,
        report: ReportOptions {
            junit: output.junit.as_ref().map(Into::into),
            markdown: output.markdown.as_ref().map(Into::into),
            ..report
        },
        log_stderr: output.log_stderr,
        log_net_send: output.log_net_send,
        log_net_recv: output.log_net_recv,
        test_count,
        seed,
        check_determinism: time.check_determinism,
        experiments,
        until,
        interactive: time.interactive,
        quiet: output.quiet,
        notes: ignored.chain(unnamed).chain(disks).chain(reader.notes).collect(),
    })
}

const fn rules(TestArguments { judgement, rules, subject, .. }: &TestArguments) -> Rules {
    Rules {
        // Maelstrom cannot run a client program, so there is no more lenient verdict to agree with.
        is_strict: judgement.checks.strict || subject.programs.client.is_some(),
        excuses_faults: rules.excuse_faults,
        checks_progress: rules.check_progress,
    }
}

/// Reads the options for the machine that is simulated in virtual time.
fn read_machine<'a>(arguments: &'a TestArguments, config: &mut TestConfig, reader: &mut OptionReader<'a>) {
    let time = &arguments.time;
    config.jitter = config.default_jitter();
    reader.set(&mut config.jitter, "jitter", time.jitter.as_ref(), jitter);
    reader.number(&mut config.processors, "processors", time.processors.as_ref(), |text| text.parse().ok());
    if config.processors != 1 && !config.has_programs() {
        reader.notes.push("--processors has no effect on built-in nodes, which are single-threaded".to_owned());
    }
    config.power_loss = arguments.faults.power_loss;
    if config.power_loss && !config.has_programs() {
        let note = "--power-loss has no effect on built-in nodes, for which every kill is already a power failure";
        reader.notes.push(note.to_owned());
    }
}

/// Reads the maximum number of times that a failed test is rerun.
fn experiments<'a>(arguments: &'a TestArguments, reader: &mut OptionReader<'a>) -> usize {
    let mut experiments = MAX_RUNS;
    reader.set(&mut experiments, "experiments", arguments.time.experiments.as_ref(), |text| {
        text.parse().map_err(|_| ValueError::Count)
    });
    experiments
}

/// Reads `--scenario` and `--until`. Returns the time at which the test first stops, if any.
fn read_stepping<'a>(
    arguments: &'a TestArguments,
    config: &mut TestConfig,
    reader: &mut OptionReader<'a>,
) -> Option<Duration> {
    let TestArguments { time, faults, .. } = arguments;
    let TestConfig { scenario, nodes, virtual_time, .. } = config;
    let mut ignored = None;
    reader.set(scenario, "scenario", faults.scenario.as_ref(), |file| {
        let (scenario, unknown) = Scenario::parse(&text_file::read(file)?, nodes)?;
        ignored = unknown.map(|unknown| format!("{file}: {unknown}"));
        Ok(scenario)
    });
    reader.notes.extend(ignored);
    let mut until = time.interactive.then_some(Duration::ZERO);
    reader.set(&mut until, "until", time.until.as_ref(), |text| Ok(Some(scenario::parse_duration(text)?)));
    if until.is_some() && !*virtual_time {
        let error = "--until and --interactive require --virtual-time: a real-time test cannot be paused";
        reader.errors.push(error.to_owned());
    }
    until
}

/// Returns an error if this machine cannot run the program in virtual time, or if the built-in node rejects its
/// arguments.
fn node_problem(config: &TestConfig) -> Option<String> {
    if config.virtual_time
        && config.has_programs()
        && let Err(error) = can_trace()
    {
        return Some(error.to_string());
    }
    let error = check_builtin_arguments(config.workload, &config.arguments).err();
    error.filter(|_| config.subject == NodeSource::Builtin).map(|error| error.to_string())
}

/// Checks the arguments for a workload's built-in node. A workload or a program given without `-w` or `--bin` ends up
/// among these arguments, so the error then suggests the missing option.
pub(in crate::cli) fn check_builtin_arguments(
    workload: WorkloadKind,
    arguments: &[String],
) -> Result<(), ArgumentError> {
    let Some(node) = workload.node() else { return Ok(()) };
    node.check(arguments).map_err(|error| {
        let forgotten = arguments.first().and_then(|first| {
            let is_program = || Path::new(first).is_file().then_some("--bin");
            let option = WorkloadKind::named(first).ok().map(|_| "-w").or_else(is_program)?;
            Some(ArgumentError::MissingOption { option, argument: first.clone() })
        });
        forgotten.unwrap_or_else(|| ArgumentError::rejected_by_node(error))
    })
}

/// Converts the arguments that `check` shares with `test`, or returns all errors.
pub(in crate::cli) fn judgement(
    arguments: &JudgementArguments,
) -> Result<(Option<Availability>, Vec<String>, ReportOptions), Vec<String>> {
    // `check` combines repeated --consistency-models options. In `test` the last one wins, as in Maelstrom.
    let checks = &arguments.checks;
    let models = (!checks.consistency_models.is_empty()).then(|| checks.consistency_models.join(","));
    let mut reader = OptionReader::default();
    let availability = reader.optional_number("availability", checks.availability.as_ref(), availability);
    let models = reader.optional("consistency-models", models.as_ref(), consistency_models);
    let models = models.unwrap_or_else(|| vec![txn::DEFAULT_MODEL.to_owned()]);
    let timeout = reader.optional("check-timeout", checks.check_timeout.as_ref(), check_timeout);
    if reader.errors.is_empty() {
        Ok((availability, models, report_options(arguments, timeout)))
    } else {
        Err(reader.errors)
    }
}

fn report_options(arguments: &JudgementArguments, check_timeout: Option<Duration>) -> ReportOptions {
    let default = ReportOptions::default();
    let check_timeout = check_timeout.unwrap_or(default.check_timeout);
    ReportOptions { json: arguments.json, verbose: arguments.verbose, check_timeout, ..default }
}

fn availability(text: &str) -> Option<Availability> {
    if text == "total" {
        return Some(Availability::Total);
    }
    number(text).filter(|share| (0.0..=1.0).contains(share)).map(Availability::AtLeast)
}

fn check_timeout(text: &str) -> Result<Duration, ValueError> {
    let seconds = number(text).filter(|seconds| CHECK_TIMEOUT_RANGE.contains(seconds));
    seconds.map(Duration::from_secs_f64).ok_or(ValueError::Timeout)
}

/// Parses a number of client threads, such as `10` or `4n`.
fn concurrency(text: &str) -> Option<Concurrency> {
    let count = |digits: &str| digits.parse().ok().filter(|_| digits.bytes().all(|byte| byte.is_ascii_digit()));
    text.strip_suffix('n')
        .map_or_else(|| count(text).map(Concurrency::Total), |each| count(each).map(Concurrency::PerNode))
}

fn finite(text: &str) -> Option<f64> {
    text.parse().ok().filter(|number: &f64| number.is_finite())
}

/// Parses a finite number or a ratio of two integers, as Maelstrom does.
fn number(text: &str) -> Option<f64> {
    let Some((numerator, denominator)) = text.split_once('/') else { return finite(text) };
    let integer = |text: &str| text.parse::<i32>().ok().map(f64::from);
    let ratio = integer(numerator)? / integer(denominator)?;
    ratio.is_finite().then_some(ratio)
}

/// Parses a number from 0 to 1.
pub(in crate::cli) fn probability(text: &str) -> Result<f64, ValueError> {
    number(text).filter(|number| (0.0..=1.0).contains(number)).ok_or(ValueError::Number("loss"))
}

/// Parses the name of a jitter level.
pub(in crate::cli) fn jitter(text: &str) -> Result<Jitter, ValueError> {
    let jitter = Jitter::ALL.into_iter().find(|jitter| jitter.name() == text);
    jitter.ok_or_else(|| ValueError::Choice { choices: "none, quiet or busy".to_owned(), hint: String::new() })
}

/// Parses a number of seconds.
fn duration(text: &str) -> Option<Duration> {
    Duration::try_from_secs_f64(number(text)?).ok()
}

/// Returns the error for `--durable` if the workload's built-in node does not persist any state.
pub(in crate::cli) fn durability_error(workload: WorkloadKind) -> Option<String> {
    let name = workload.name();
    let stores = |kind: &WorkloadKind| kind.has_durable_node();
    let others: Vec<_> = WorkloadKind::MAELSTROM.into_iter().filter(stores).map(WorkloadKind::name).collect();
    let why = format!("--durable: the built-in {name} node has no persistent state; use one of {}", others.join(", "));
    (workload.node().is_some() && !stores(&workload)).then_some(why)
}

/// Parses a comma-separated list of faults and removes duplicates.
pub(in crate::cli) fn faults(text: &str) -> Result<Vec<Fault>, ValueError> {
    let mut faults = Vec::new();
    for name in split_list(text).filter(|_| !text.trim().is_empty()) {
        match Fault::named(name) {
            Some(fault) if faults.contains(&fault) => {}
            Some(fault) => faults.push(fault),
            None => {
                let names = Fault::ALL.map(Fault::name);
                let choices = format!("one or more of {}", names.join(", "));
                return Err(ValueError::Choice { choices, hint: did_you_mean(name, &names) });
            }
        }
    }
    Ok(faults)
}

/// Parses a comma-separated list of consistency models: `a,b` as in elle-cli, or `a , b` as in Maelstrom (protocol
/// §4.6). An unknown name is rejected here because the test could not reach a verdict.
fn consistency_models(text: &str) -> Result<Vec<String>, ValueError> {
    let names: Vec<_> = text.split(',').map(|name| name.trim().to_owned()).collect();
    let Err(problem) = WorkloadKind::check_models(None, &names) else { return Ok(names) };
    let known = WorkloadKind::model_names();
    let unknown = names.iter().find(|name| !known.contains(&name.as_str())).map_or(text, String::as_str);
    Err(ValueError::parser(format_args!("{problem}{}", did_you_mean(unknown, &known))))
}

/// Looks up a workload by name. The error suggests a similar name.
pub(in crate::cli) fn workload_named(name: &str) -> Result<WorkloadKind, ArgumentError> {
    let hint = || did_you_mean(name, &WorkloadKind::names());
    WorkloadKind::named(name).map_err(|error| ArgumentError::UnknownWorkload { error, hint: hint() })
}
