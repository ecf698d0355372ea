//! Validates arguments: converts them to options, or lists all errors in them.

use std::ops::Range;
use std::path::Path;

use super::arguments::{JudgementArguments, TestArguments};
use super::{Options, Rejection, did_you_mean};
use crate::check::{Availability, txn};
use crate::cluster::can_trace;
use crate::experiments::MAX_RUNS;
use crate::nemesis::Fault;
use crate::network::jitter::Jitter;
use crate::network::{Delivery, Shape};
use crate::quote::one_line;
use crate::report::finish::ReportOptions;
use crate::runner::{MAX_NODES, Problem, Rules, Subject, TestConfig, requirement};
use crate::scenario::{self, Scenario};
use crate::text_file;
use crate::workload::WorkloadKind;
use crate::workload::topology::Topology;
use gossip_gloomers_runtime::time::Duration;

const TIMEOUTS_S: Range<f64> = 0.0..1e9;
const TIMEOUT: &str = "Must be a number of seconds from 0 to a thousand million";

/// Maelstrom's message for an invalid value.
pub(in crate::cli) fn invalid(option: &str, text: &str, must: &str) -> String {
    format!("Failed to validate \"--{option} {}\": {must}", one_line(text))
}

/// Converts values of options and collects the errors.
#[derive(Default)]
struct Reader<'a> {
    /// The options that were given, with their texts.
    given: Vec<(&'static str, &'a str)>,
    errors: Vec<String>,
    /// What is worth saying though nothing is wrong.
    notes: Vec<String>,
}

impl<'a> Reader<'a> {
    /// Sets `slot` if the option is given; `read` converts its text, or returns the requirement that it violates.
    fn set<T>(
        &mut self,
        slot: &mut T,
        option: &'static str,
        text: Option<&'a String>,
        read: impl FnOnce(&str) -> Result<T, String>,
    ) {
        let Some(text) = text else { return };
        match read(text) {
            Ok(value) => {
                *slot = value;
                self.given.push((option, text));
            }
            Err(must) => self.errors.push(invalid(option, text, &must)),
        }
    }

    /// Sets a number, whose range is checked later.
    fn number<T>(
        &mut self,
        slot: &mut T,
        option: &'static str,
        text: Option<&'a String>,
        read: impl FnOnce(&str) -> Option<T>,
    ) {
        self.set(slot, option, text, |text| read(text).ok_or_else(|| requirement(option)));
    }

    /// Sets one of several choices.
    fn choice<T: Copy>(
        &mut self,
        slot: &mut T,
        option: &'static str,
        text: Option<&'a String>,
        choices: &[(&'static str, T)],
        must: &str,
    ) {
        self.set(slot, option, text, |text| {
            let choice = choices.iter().find(|(name, _)| *name == text);
            choice.map(|(_, choice)| *choice).ok_or_else(|| {
                let names: Vec<_> = choices.iter().map(|(name, _)| *name).collect();
                format!("{must}{}", did_you_mean(text, &names))
            })
        });
    }

    /// The message for a problem of the whole configuration.
    fn in_words(&self, problem: Problem) -> String {
        match problem {
            Problem::Value(option, must) => {
                let text = self.given.iter().find(|(name, _)| *name == option).map_or("", |(_, text)| text);
                invalid(option, text, &format!("Must {must}"))
            }
            Problem::NoLatency => "--latency-dist uniform and exponential need a --latency above 0".to_owned(),
            Problem::Models(sentence) | Problem::Conflict(sentence) => sentence,
        }
    }

    /// The nodes in the order of protocol §4.3: file, then list or count, then single ones; empty if none are given.
    fn nodes(&mut self, arguments: &TestArguments) -> Vec<String> {
        let mut nodes = Vec::new();
        if let Some(file) = &arguments.cluster.nodes_file {
            match text_file::read(file) {
                Ok(text) if text.trim().is_empty() => self.notes.push(format!("--nodes-file {file} lists no node")),
                Ok(text) => nodes.extend(text.lines().map(str::trim).filter(|id| !id.is_empty()).map(str::to_owned)),
                Err(error) => self.errors.push(format!("Error while parsing option \"--nodes-file {file}\": {error}")),
            }
        }
        match (&arguments.cluster.node_count, &arguments.cluster.nodes) {
            (Some(text), _) => match text.parse() {
                Ok(count) if (1..=MAX_NODES).contains(&count) => nodes.extend(TestConfig::numbered(count)),
                Ok(_) | Err(_) => self.errors.push(invalid("node-count", text, &requirement("node-count"))),
            },
            (None, Some(list)) => nodes.extend(listed(list).map(str::to_owned)),
            (None, None) => {}
        }
        nodes.extend(arguments.cluster.node.iter().cloned());
        nodes
    }
}

/// The elements of a list, split as Maelstrom does, which drops empty ones only at the end.
fn listed(list: &str) -> impl Iterator<Item = &str> {
    list.trim_end_matches([',', ' ']).split(',').map(str::trim)
}

/// Reads how messages travel, and what becomes of them at random.
fn read_network<'a>(arguments: &'a TestArguments, config: &mut TestConfig, reader: &mut Reader<'a>) {
    let TestArguments { cluster, faults, .. } = arguments;
    let shapes = [("constant", Shape::Constant), ("uniform", Shape::Uniform), ("exponential", Shape::Exponential)];
    let must = "Must be constant, uniform, or exponential";
    reader.choice(&mut config.latency.shape, "latency-dist", cluster.latency_dist.as_ref(), &shapes, must);
    reader.number(&mut config.latency.mean_ms, "latency", cluster.latency.as_ref(), |text| text.parse().ok());
    let deliveries = [("held", Delivery::Held), ("free", Delivery::Free)];
    let must = "Must be held or free";
    reader.choice(&mut config.delivery, "delivery", cluster.delivery.as_ref(), &deliveries, must);
    reader.number(&mut config.loss, "loss", faults.loss.as_ref(), number);
    reader.number(&mut config.duplication, "duplication", faults.duplication.as_ref(), number);
}

/// Reads whether nodes have disks, and returns a note if they have them by default.
fn read_disks(arguments: &TestArguments, config: &mut TestConfig) -> Option<String> {
    let (cluster, needs) = (&arguments.cluster, config.has_disks_by_default());
    config.durable = cluster.durable.unwrap_or(needs);
    let says = needs && cluster.durable.is_none();
    says.then(|| "the nodes have disks, as with --durable, since they are killed".to_owned())
}

/// Converts arguments to options, or lists all errors.
pub(in crate::cli) fn options(arguments: &TestArguments) -> Result<Options, Rejection> {
    let TestArguments { subject, cluster, time, output, .. } = arguments;
    let mut reader = Reader::default();
    let mut config = TestConfig { virtual_time: time.virtual_time, ..TestConfig::default() };
    let workload = subject.workload.as_deref().map_or(Ok(config.workload), workload_named);
    let workload = workload.map_err(|error| reader.errors.push(error)).ok();
    config.workload = workload.unwrap_or(config.workload);
    config.subject = Subject::of_bin(subject.bin.as_ref());
    config.rules = rules(arguments);
    config.arguments.clone_from(&arguments.arguments);
    let nodes = reader.nodes(arguments);
    if !nodes.is_empty() {
        config.nodes = nodes;
    }
    let count = config.nodes.len();
    // A bare `gloomers test` stays an error, as in Maelstrom.
    let fits = |threads| config.workload.begin(&config.workload_options()).fits(count, threads).is_ok();
    config.concurrency = if subject.workload.is_none() || fits(count) { count } else { 2 * count };
    reader.number(&mut config.concurrency, "concurrency", subject.concurrency.as_ref(), |text| {
        let (digits, each) = text.strip_suffix('n').map_or((text, 1), |digits| (digits, count));
        let threads = digits.bytes().all(|byte| byte.is_ascii_digit()).then(|| digits.parse::<usize>().ok())??;
        threads.checked_mul(each)
    });
    reader.number(&mut config.rate, "rate", subject.rate.as_ref(), number);
    let seconds = |text: &str| text.parse().ok().map(Duration::from_secs);
    reader.number(&mut config.time_limit, "time-limit", subject.time_limit.as_ref(), seconds);
    reader.number(&mut config.init_timeout, "init-timeout", cluster.init_timeout.as_ref(), duration);
    read_network(arguments, &mut config, &mut reader);
    let must = format!("Must be one of {}", Topology::ALL.map(|(name, _)| name).join(", "));
    reader.choice(&mut config.topology, "topology", cluster.topology.as_ref(), &Topology::ALL, &must);
    reader.set(&mut config.nemesis, "nemesis", arguments.faults.nemesis.as_ref(), faults);
    let disks = read_disks(arguments, &mut config);
    reader.number(
        &mut config.nemesis_interval,
        "nemesis-interval",
        arguments.faults.nemesis_interval.as_ref(),
        duration,
    );
    let (availability, models, report) =
        judged(&arguments.judgement, arguments.judgement.consistency_models.last(), &mut reader);
    (config.availability, config.consistency_models) = (availability, models);
    let positive = |text: &str| text.parse().ok();
    reader.number(&mut config.key_count, "key-count", subject.key_count.as_ref(), positive);
    reader.number(&mut config.max_txn_length, "max-txn-length", subject.max_txn_length.as_ref(), positive);
    let writes = &mut config.max_writes_per_key;
    reader.number(writes, "max-writes-per-key", subject.max_writes_per_key.as_ref(), positive);
    let mut test_count = 1;
    reader.number(&mut test_count, "test-count", subject.test_count.as_ref(), |text| {
        positive(text).filter(|count| *count > 0)
    });
    let mut seed = None;
    reader.set(&mut seed, "seed", subject.seed.as_ref(), |text| {
        positive(text).map(Some).ok_or_else(|| format!("Must be an integer from 0 to {}", u64::MAX))
    });
    config.seed = seed.unwrap_or_default();
    read_machine(arguments, &mut config, &mut reader);
    let experiments = experiments(arguments, &mut reader);
    let until = stepping(arguments, &mut config, &mut reader);
    let problems: Vec<_> = config.problems().into_iter().map(|problem| reader.in_words(problem)).collect();
    reader.errors.extend(problems);
    if let Some(workload) = workload {
        reader.errors.extend(node_problem(workload, arguments));
        let wants_disks = cluster.durable == Some(true) && subject.bin.is_none();
        reader.errors.extend(wants_disks.then(|| cannot_store(workload)).flatten());
    }
    if time.check_determinism && !time.virtual_time {
        let why = "in real time no test comes out the same twice";
        reader.errors.push(format!("--check-determinism needs --virtual-time: {why}"));
    }
    let unnamed = subject.workload.is_none();
    let unnamed = unnamed.then(|| format!("no -w was given, so {} is tested", config.workload.name()));
    // Whether the workload fits depends on everything else.
    if reader.errors.is_empty() {
        let misfit: Vec<_> = config.misfit().into_iter().map(|problem| reader.in_words(problem)).collect();
        let hint = unnamed.as_ref().map(|note| format!("Name a workload, such as -w echo: {note}. "));
        let hint = hint.unwrap_or_default();
        reader.errors.extend(misfit.into_iter().map(|why| hint.clone() + &why));
    }
    if !reader.errors.is_empty() {
        return Err(Rejection::Errors(reader.errors));
    }
    let ignored = arguments.ignored.given().map(|name| format!("--{name} changes nothing here"));
    Ok(Options {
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

const fn rules(TestArguments { judgement, rules, .. }: &TestArguments) -> Rules {
    Rules { is_strict: judgement.strict, excuses_faults: rules.excuse_faults, checks_progress: rules.check_progress }
}

/// Reads what the machine is like that virtual time simulates.
fn read_machine<'a>(arguments: &'a TestArguments, config: &mut TestConfig, reader: &mut Reader<'a>) {
    let TestArguments { time, subject, .. } = arguments;
    config.jitter = config.default_jitter();
    reader.set(&mut config.jitter, "jitter", time.jitter.as_ref(), jitter);
    reader.number(&mut config.processors, "processors", time.processors.as_ref(), |text| text.parse().ok());
    if config.processors != 1 && subject.bin.is_none() {
        reader.notes.push("--processors changes nothing for built-in nodes, which have one thread".to_owned());
    }
    config.power_loss = arguments.faults.power_loss;
    if config.power_loss && subject.bin.is_none() {
        reader.notes.push("--power-loss changes nothing for built-in nodes, whose disks always lose power".to_owned());
    }
}

/// How often a failed test may be run again.
fn experiments<'a>(arguments: &'a TestArguments, reader: &mut Reader<'a>) -> usize {
    let mut experiments = MAX_RUNS;
    reader.set(&mut experiments, "experiments", arguments.time.experiments.as_ref(), |text| {
        text.parse().map_err(|_| "Must be an integer from 0".to_owned())
    });
    experiments
}

/// Reads the scenario, and returns where the test stops first.
fn stepping<'a>(arguments: &'a TestArguments, config: &mut TestConfig, reader: &mut Reader<'a>) -> Option<Duration> {
    let TestArguments { time, faults, .. } = arguments;
    let TestConfig { scenario, nodes, virtual_time, .. } = config;
    let mut ignored = None;
    reader.set(scenario, "scenario", faults.scenario.as_ref(), |file| {
        let text = text_file::read(file).map_err(|error| format!("Cannot be read: {error}"))?;
        let (scenario, unknown) = Scenario::parse(&text, nodes)?;
        ignored = unknown.map(|unknown| format!("{file}: {unknown}"));
        Ok(scenario)
    });
    reader.notes.extend(ignored);
    let mut until = time.interactive.then_some(Duration::ZERO);
    reader.set(&mut until, "until", time.until.as_ref(), |text| {
        scenario::duration(text).map(Some).ok_or_else(|| scenario::not_a_duration(text))
    });
    if until.is_some() && !*virtual_time {
        reader.errors.push("--until and --interactive need --virtual-time: real time does not wait".to_owned());
    }
    until
}

/// The error if there is no node, or the built-in node rejects its arguments.
fn node_problem(workload: WorkloadKind, arguments: &TestArguments) -> Option<String> {
    match (&arguments.subject.bin, arguments.time.virtual_time) {
        (Some(_), true) => can_trace().err(),
        (Some(_), false) => None,
        (None, _) => for_builtin(workload, &arguments.arguments).err(),
    }
}

/// Checks the arguments of the built-in node for a workload. A workload or a program that is named without its option
/// is taken for one of them.
pub(in crate::cli) fn for_builtin(workload: WorkloadKind, arguments: &[String]) -> Result<(), String> {
    workload.node().check(arguments).map_err(|error| {
        let forgotten = arguments.first().and_then(|first| {
            let is_program = || Path::new(first).is_file().then_some("--bin");
            let option = WorkloadKind::named(first).ok().map(|_| "-w").or_else(is_program)?;
            Some(format!("{first}: did you mean {option} {first}?"))
        });
        forgotten.unwrap_or(error)
    })
}

/// Converts the arguments that `check` and `test` have in common, or lists all errors.
pub(in crate::cli) fn judgement(
    arguments: &JudgementArguments,
) -> Result<(Option<Availability>, Vec<String>, ReportOptions), Vec<String>> {
    // Repeated options are combined here. In a test the last one wins, as in Maelstrom.
    let models = (!arguments.consistency_models.is_empty()).then(|| arguments.consistency_models.join(","));
    let mut reader = Reader::default();
    let judged = judged(arguments, models.as_ref(), &mut reader);
    if reader.errors.is_empty() { Ok(judged) } else { Err(reader.errors) }
}

fn judged<'a>(
    arguments: &'a JudgementArguments,
    given_models: Option<&'a String>,
    reader: &mut Reader<'a>,
) -> (Option<Availability>, Vec<String>, ReportOptions) {
    let mut availability = None;
    reader.number(&mut availability, "availability", arguments.availability.as_ref(), |text| {
        if text == "total" {
            return Some(Some(Availability::Total));
        }
        number(text).filter(|share| (0.0..=1.0).contains(share)).map(|share| Some(Availability::AtLeast(share)))
    });
    let mut models = vec![txn::DEFAULT_MODEL.to_owned()];
    reader.set(&mut models, "consistency-models", given_models, consistency_models);
    let mut report = ReportOptions { json: arguments.json, verbose: arguments.verbose, ..ReportOptions::default() };
    reader.set(&mut report.check_timeout, "check-timeout", arguments.check_timeout.as_ref(), |text| {
        let seconds = number(text).filter(|seconds| TIMEOUTS_S.contains(seconds));
        seconds.map(Duration::from_secs_f64).ok_or_else(|| TIMEOUT.to_owned())
    });
    (availability, models, report)
}

fn finite(text: &str) -> Option<f64> {
    text.parse().ok().filter(|number: &f64| number.is_finite())
}

/// A finite number or a ratio of two integers, as Maelstrom reads them.
fn number(text: &str) -> Option<f64> {
    let Some((over, under)) = text.split_once('/') else { return finite(text) };
    let integer = |text: &str| text.parse::<i32>().ok().map(f64::from);
    let ratio = integer(over)? / integer(under)?;
    ratio.is_finite().then_some(ratio)
}

/// A number from 0 to 1.
pub(in crate::cli) fn probability(text: &str) -> Result<f64, String> {
    number(text).filter(|number| (0.0..=1.0).contains(number)).ok_or_else(|| requirement("loss"))
}

/// The jitter of this name.
pub(in crate::cli) fn jitter(text: &str) -> Result<Jitter, String> {
    let jitter = Jitter::ALL.into_iter().find(|jitter| jitter.name() == text);
    jitter.ok_or_else(|| "Must be none, quiet or busy".to_owned())
}

/// A number of seconds.
fn duration(text: &str) -> Option<Duration> {
    Duration::try_from_secs_f64(number(text)?).ok()
}

/// The error if the built-in node of a workload is to store what it must remember, and cannot.
pub(in crate::cli) fn cannot_store(workload: WorkloadKind) -> Option<String> {
    let name = workload.name();
    let stores = |kind: &WorkloadKind| kind.node().stores();
    let others: Vec<_> = WorkloadKind::ALL.into_iter().filter(stores).map(WorkloadKind::name).collect();
    let why = format!("--durable: the built-in node of {name} stores nothing; those of {} do", others.join(", "));
    (!stores(&workload)).then_some(why)
}

/// The faults of a list, without duplicates.
pub(in crate::cli) fn faults(text: &str) -> Result<Vec<Fault>, String> {
    let mut faults = Vec::new();
    for name in listed(text).filter(|_| !text.trim().is_empty()) {
        match Fault::ALL.into_iter().find(|fault| fault.name() == name) {
            Some(fault) if faults.contains(&fault) => {}
            Some(fault) => faults.push(fault),
            None => {
                let names = Fault::ALL.map(Fault::name);
                return Err(format!("Must be some of {}{}", names.join(", "), did_you_mean(name, &names)));
            }
        }
    }
    Ok(faults)
}

/// A list of consistency models, separated by commas: `a,b` as for elle-cli, or `a , b` as for Maelstrom (protocol
/// §4.6). Unknown names are an error, since the test could have no verdict.
fn consistency_models(text: &str) -> Result<Vec<String>, String> {
    let names: Vec<_> = text.split(',').map(|name| name.trim().to_owned()).collect();
    let Err(problem) = txn::check_models(&names) else { return Ok(names) };
    let known = txn::model_names();
    let unknown = names.iter().find(|name| !known.contains(&name.as_str())).map_or(text, String::as_str);
    Err(format!("{problem}{}", did_you_mean(unknown, &known)))
}

/// The workload of this name, or an error with a suggestion.
pub(in crate::cli) fn workload_named(name: &str) -> Result<WorkloadKind, String> {
    let hint = || did_you_mean(name, &WorkloadKind::ALL.map(WorkloadKind::name));
    WorkloadKind::named(name).map_err(|error| error + &hint())
}
