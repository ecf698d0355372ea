//! `gloomers swarm`: runs many tests, each generated from a seed.

mod corpus;
mod merge;
mod progress;
mod slow;

use std::fs;
use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use clap::{Arg, Args, Subcommand};
use gossip_gloomers_checker::words::counted;
use gossip_gloomers_diagnosis::real_time::default_jobs;
use gossip_gloomers_diagnosis::workers::default_threads;
use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::cluster::processes::{SignalHandlers, interrupts};
use gossip_gloomers_simulator::cluster::traced::block_sigchld;
use gossip_gloomers_simulator::config::options::{self, BareNumber, Command, Group, Overrides};
use gossip_gloomers_simulator::judge::KnownKinds;
use gossip_gloomers_simulator::runner::activity::Activity;
use gossip_gloomers_simulator::runner::{HostResources, MAX_NODES, NodeSource, TestConfig, TestError};
use gossip_gloomers_simulator::workload::WorkloadKind;
use progress::SwarmProgress;

use super::options::help::{DURATIONS, workload_names, workloads};
use super::options::{
    ChallengeArgument, CheckTimeout, CommonArguments, ConfigFile, KnownArgument, OptionReader, Rejection, ReportFiles,
    TableArguments, WithChallenge, change, clock_note, is_real_time, node_errors, with_default_in_steps,
};
use super::output::warn;
use super::{LABEL_WIDTH, Output, reject};
use crate::exit_status::{BROKEN, INTERRUPTED, status_of};
use crate::report::challenges::Challenge;
use crate::report::{junit, markdown, store};
use crate::swarm::{
    DEFAULT_SEEDS, MIN_NODES, Replay, Seeds, Shard, ShardError, Swarm, SwarmGenerator, SwarmPhase, SwarmReport,
    print_command_on_panic,
};

/// The default number of seeds in real time, which take a minute or two.
const REAL_TIME_SEEDS: u64 = 50;

/// The time beyond a budget in which the last tests can end and a failure can be shrunk in real time.
const REAL_TIME_SHRINKING: Duration = Duration::from_secs(180);

const AFTER_HELP: &str = "Each seed determines the cluster size, the request rate, the network, the faults and the \
    jitter. Each test runs as `gloomers test --strict --excuse-faults --check-progress`: the history must be valid, \
    all nodes must converge once the faults are healed, and the cluster must then make progress. Replies from a \
    node that is later killed are treated as indeterminate, because the node may have lost what it acknowledged. \
    Failures are grouped by kind, and one of each kind is shrunk to a minimal plan. \
    If a program replies to a client that has stopped waiting, for example after a pause, its \
    later output is ignored, as in Maelstrom, and the test is undecided. A swarm saves no runs, and adds \
    --store to the commands that it prints.\n\n\
    With --challenge, the seed determines only the length, the rate, the timing of the faults, the jitter and the \
    CPUs, and --challenge-rules takes the place of --strict.\n\n\
    In real time, a seed draws only the faults that need no tracing, and does not give the same run twice. Many tests \
    run at once, and a failure that their load may have caused is repeated alone.\n\n\
    A swarm can be split across machines. Each machine runs one shard, as in --shard 3/16 --json 3.json, and \
    `gloomers swarm merge *.json` prints the combined report. In a Kubernetes indexed job, or a Slurm job array that \
    starts at 1, --shard auto/16 takes the shard number from the task index.\n\n\
    Exit status: 0 if no test failed, 1 for a failure that is not --known, 2 if most tests or one of the corpus \
    were undecided, the faults did not meet serving nodes, a checker program failed, or a shard is missing or was \
    interrupted, 254 for invalid arguments, 130 after Ctrl-C (the report then covers the completed tests).";

/// Search for failures with many seeds and random faults
#[derive(Debug, Args)]
#[command(after_help = workload_names(), after_long_help = workloads(&format!("{DURATIONS}\n\n{AFTER_HELP}")))]
#[command(args_conflicts_with_subcommands = true)]
#[command(mut_args = change("json_file", with_json_alias), mut_args = change("check_timeout", with_default_in_steps))]
pub(super) struct SwarmArguments {
    #[command(subcommand)]
    command: Option<SwarmCommand>,
    #[command(flatten)]
    challenge: ChallengeArgument,
    #[command(flatten)]
    table: TableArguments<{ Command::Swarm as u8 }>,
    #[command(flatten)]
    pub(super) config: ConfigFile,
    /// Number of nodes, or a range such as 3-5
    ///
    /// Number of nodes in each test, or a range such as 3-5 [default: mostly 3 to 5, at times 2 to 10 or 25]
    #[arg(long, value_name = "N", help_heading = Group::Cluster.heading())]
    node_count: Option<String>,
    #[command(flatten)]
    check_timeout: CheckTimeout,
    #[command(flatten, next_help_heading = Group::Seeds.heading())]
    selection: SeedArguments,
    #[command(flatten)]
    pub(super) common: CommonArguments,
    #[command(flatten)]
    report: ReportFiles,
    /// Arguments for the nodes
    #[arg(value_name = "ARGUMENTS", last = true, help_heading = None::<&str>)]
    arguments: Vec<String>,
}

/// Gives `--json-file` the spelling `--json`, which is a switch in the other commands.
fn with_json_alias(argument: Arg) -> Arg {
    argument.visible_alias("json").help("Write the report as JSON, for `gloomers swarm merge`")
}

/// The seeds to run and the conditions for stopping early.
#[derive(Debug, Args)]
struct SeedArguments {
    /// Number of tests [default: 1000]
    ///
    /// Number of seeds to run [default: 1000, 50 in real time, or unlimited with --time-budget]
    #[arg(long, visible_alias = "test-count", value_name = "N")]
    seeds: Option<String>,
    /// Run the regression tests in this file or folder first, and add one for each new kind of failure; the name of a
    /// new folder must end with a slash
    #[arg(long, value_name = "FILE")]
    corpus: Option<PathBuf>,
    /// Stop after this time, such as 10m
    ///
    /// Stop starting tests after this much time, such as 90s, 10m or 2h; shrinking failures may add another 50%, and
    /// three more minutes in real time
    #[arg(long, value_name = "TIME")]
    time_budget: Option<String>,
    /// Stop starting tests after the first failure that is not --known
    #[arg(long)]
    until_failure: bool,
    #[command(flatten)]
    known: KnownArgument,
    /// Report failures without shrinking them
    #[arg(long)]
    no_shrink: bool,
    /// How seeds become tests
    #[arg(long, value_name = "NAME", value_enum, default_value_t, conflicts_with = "challenge")]
    generator: SwarmGenerator,
    /// Run only one shard of the seeds, such as 3/16
    #[arg(long, value_name = "K/N")]
    shard: Option<String>,
    /// Number of tests to run in parallel [default: one for each CPU core, and more in real time]
    #[arg(long, value_name = "N")]
    jobs: Option<String>,
}

#[derive(Debug, Subcommand)]
enum SwarmCommand {
    Merge(merge::MergeArguments),
}

/// A validated command line.
#[derive(Debug)]
struct SwarmPlan {
    swarm: Swarm,
    ends: StopConditions,
    quiet: bool,
    corpus: Option<PathBuf>,
    report: ReportFiles,
}

/// The conditions under which a swarm stops starting tests before it runs out of seeds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct StopConditions {
    budget: Option<Duration>,
    at_failure: bool,
}

/// The values of [`SeedArguments`]. The defaults of the count and the jobs depend on the clock, and are set later.
struct SeedSelection {
    count: Option<u64>,
    jobs: Option<u16>,
    ends: StopConditions,
    shard: Shard,
    known: KnownKinds,
}

impl SeedSelection {
    /// Converts the arguments, and records their errors in `reader`.
    fn read(arguments: &SeedArguments, reader: &mut OptionReader) -> Self {
        let count = reader.count("seeds", arguments.seeds.as_ref(), u64::MAX);
        let jobs = reader.count("jobs", arguments.jobs.as_ref(), u16::MAX);
        let budget = reader.duration("time-budget", BareNumber::Refused, arguments.time_budget.as_ref(), |budget| {
            if budget.is_zero() { Some("be positive") } else { None }
        });
        let shard = reader.value("shard", arguments.shard.as_ref(), read_shard).unwrap_or(Shard::WHOLE);
        let known = arguments.known.read(reader);
        Self { count, jobs, ends: StopConditions { budget, at_failure: arguments.until_failure }, shard, known }
    }

    /// Sets the seeds, the jobs and the known kinds of a swarm whose clock has been chosen.
    fn apply(&self, swarm: &mut Swarm) {
        let count = match self.count {
            Some(count) => count,
            None if self.ends.budget.is_some() => u64::MAX,
            None if swarm.is_real => REAL_TIME_SEEDS,
            None => DEFAULT_SEEDS,
        };
        swarm.seeds = Seeds { first: swarm.overrides.test.seed, count, corpus: Vec::new(), shard: self.shard };
        swarm.jobs = match self.jobs {
            Some(jobs) => usize::from(jobs),
            None if swarm.is_real => default_jobs(),
            None => default_threads(),
        };
        swarm.known = self.known.clone();
    }
}

/// The options that determine the tests of a swarm, completed by those of its challenge.
struct SwarmTestOptions {
    challenge: Option<&'static Challenge>,
    nodes: Option<RangeInclusive<usize>>,
    overrides: Overrides,
}

impl SwarmTestOptions {
    /// Converts the arguments, and records invalid values in `reader`. Fails at once if the challenge is invalid or
    /// the workload is missing.
    fn read(arguments: &SwarmArguments, reader: &mut OptionReader) -> Result<Self, Rejection> {
        let drawn_per_seed = ["rate", "time-limit"];
        let WithChallenge { challenge, table, node_arguments } =
            arguments.challenge.complete(&arguments.table, &arguments.arguments, &drawn_per_seed, reader)?;
        if !table.has("workload") && !table.has("client") {
            return Err(Rejection::error("Missing required argument: --workload NAME"));
        }

        let node_count = arguments.node_count.clone().or_else(|| challenge?.value("node-count").map(str::to_owned));
        let nodes = reader.value("node-count", node_count.as_ref(), read_nodes);

        let defaults = TestConfig {
            workload: WorkloadKind::Custom,
            // A scenario must fit the smallest cluster.
            nodes: TestConfig::numbered_nodes(nodes.as_ref().map_or(MIN_NODES, |nodes| *nodes.start())),
            seed: 1,
            arguments: node_arguments,
            virtual_time: true,
            ..TestConfig::default()
        };
        let mut overrides = reader.table(&table, defaults);
        reader.add_errors(remove_fixed_switches(&mut overrides, challenge));
        Ok(Self { challenge, nodes, overrides })
    }

    /// Returns the errors of nodes that cannot run with these options on the chosen clock.
    fn node_errors(&self, is_real: bool) -> Vec<String> {
        let given = TestConfig { virtual_time: !is_real, ..self.overrides.test.clone() };
        let mut errors = node_errors(&given, given.durable);
        if given.subject == NodeSource::Builtin && given.power_loss {
            errors.push("--power-loss needs --bin or --server".to_owned());
        }
        errors
    }

    /// Returns the file of the scenario, unless the scenario is empty.
    fn scenario_file(&self) -> Option<PathBuf> {
        if self.overrides.test.scenario.is_empty() { None } else { self.overrides.text("scenario").map(PathBuf::from) }
    }

    /// Creates a swarm of these tests, with the defaults for everything else.
    fn into_swarm(self) -> Swarm {
        let Self { challenge, nodes, mut overrides } = self;
        let given = overrides.test.clone();
        let durable = if overrides.has("durable") { given.durable } else { is_durable_by_default(&given) };
        let names_faults = overrides.has("nemesis") || challenge.is_some();
        let faults = if names_faults { Some(given.nemesis) } else { None };

        // Overrides are applied to each generated test. These options steer the generator instead, and would undo its
        // choices if they were applied again.
        for name in ["virtual-time", "real", "workload", "seed", "nemesis", "durable"] {
            overrides.remove(name);
        }
        Swarm {
            subject: given.subject,
            arguments: given.arguments,
            nodes,
            challenge,
            faults,
            durable,
            overrides,
            ..Swarm::of(given.workload)
        }
    }
}

/// Returns whether the nodes get disks without `--durable`.
fn is_durable_by_default(given: &TestConfig) -> bool {
    // With a client program, the judge cannot tell which operations a killed node was allowed to lose.
    let must_lose_nothing = given.client.is_some() && given.workload.has_durable_node();
    given.subject == NodeSource::Builtin && (given.has_disk_faults() || must_lose_nothing)
}

/// Validates the arguments, and reads the corpus. The single values are checked first, then the nodes, and then the
/// generated tests, because each stage relies on the one before.
fn read(arguments: &SwarmArguments) -> Result<SwarmPlan, Rejection> {
    let SwarmArguments { selection, common, report, .. } = arguments;
    let mut reader = OptionReader::for_file(&arguments.config);
    let tests = SwarmTestOptions::read(arguments, &mut reader)?;
    let check_timeout = reader.check_timeout(&arguments.check_timeout);
    let seeds = SeedSelection::read(selection, &mut reader);
    reader.check()?;

    let is_real = is_real_time(&tests.overrides, tests.overrides.test.has_programs());
    reader.add_errors(tests.node_errors(is_real));
    reader.check()?;

    let mut swarm = Swarm {
        generator: selection.generator,
        keeps_plans: selection.corpus.is_some(),
        shrinks: !selection.no_shrink,
        is_real,
        check_timeout,
        replay: Replay { scenario: tests.scenario_file(), store: common.store() },
        ..tests.into_swarm()
    };
    seeds.apply(&mut swarm);
    reader.problems(&swarm.overrides, swarm.problems());
    reader.check()?;

    let corpus = selection.corpus.clone();
    if let Some(path) = &corpus {
        corpus::read(path, &mut swarm).map_err(Rejection::error)?;
    }
    Ok(SwarmPlan { swarm, ends: seeds.ends, quiet: common.quiet, corpus, report: report.clone() })
}

/// Removes from `overrides` the switches whose value is fixed in a swarm, such as `--strict`. Returns an error message
/// for each one that the user has set to the opposite value.
fn remove_fixed_switches(overrides: &mut Overrides, challenge: Option<&Challenge>) -> Vec<String> {
    let mut errors = Vec::new();
    for option in options::all() {
        let name = option.name;
        let Some(is_on) = option.fixed_in_swarm else { continue };
        // With `--challenge`, the challenge's rules apply by default, and the user may turn `--strict` on or off.
        if name == "strict" && challenge.is_some() {
            continue;
        }

        if overrides.text(name).is_some_and(|text| text != is_on.to_string()) {
            errors.push(format!("--{name} is always {} in a swarm", if is_on { "on" } else { "off" }));
        }
        overrides.remove(name);
    }
    errors
}

/// Parses a number of nodes, or a range such as `3-5`.
fn read_nodes(text: &str) -> Result<RangeInclusive<usize>, String> {
    let (min, max) = text.split_once('-').unwrap_or((text, text));
    match (min.parse(), max.parse()) {
        (Ok(min), Ok(max)) if 0 < min && min <= max && max <= MAX_NODES => Ok(min..=max),
        _ => Err(format!("Must be a positive integer, at most {MAX_NODES}, or a range such as 3-5")),
    }
}

/// Parses `K/N`, or `auto/N`, which takes K from the environment.
fn read_shard(text: &str) -> Result<Shard, ShardError> {
    match text.strip_prefix("auto/").map(str::parse) {
        Some(Ok(total)) => Shard::of_task(total, |name| std::env::var(name).ok()),
        _ => text.parse(),
    }
}

/// Runs a swarm and prints its report. The exit statuses have the same meaning as for a single test.
pub(super) fn swarm(arguments: &SwarmArguments, output: &mut Output<'_>) -> io::Result<u8> {
    if let Some(SwarmCommand::Merge(arguments)) = &arguments.command {
        return merge::merge(arguments, output);
    }
    let mut plan = match read(arguments) {
        Ok(plan) => plan,
        Err(rejection) => return reject(&rejection, output),
    };
    warn_about_options(&plan.swarm);

    prepare_and_run(&mut plan, output)
}

/// Makes sure that the report can be written and the programs can start, measures a failover, and runs the swarm.
/// Returns the exit status.
fn prepare_and_run(plan: &mut SwarmPlan, output: &mut Output<'_>) -> io::Result<u8> {
    let at_start = SwarmReport::at_start(&plan.swarm);
    if !replace_old_report(&at_start, &plan.report, output)? {
        return Ok(BROKEN);
    }

    // All seeds have the same programs.
    let any_test = plan.swarm.config(0);
    if let Err(error) = any_test.resolved() {
        output.print(error)?;
        return Ok(BROKEN);
    }

    // Ctrl-C is caught before the first node starts, so that from then on an interrupted swarm prints its report.
    let handlers = SignalHandlers::new()?;
    let _caught = handlers.catch();
    if !any_test.has_programs() {
        // Built-in nodes need no trial start, but a panic in one should name its test.
        print_command_on_panic();
    } else if let Err(error) = try_program(&plan.swarm, &handlers) {
        output.print(error)?;
        return Ok(BROKEN);
    }

    let activity = Activity::begin("measuring how long a failover takes");
    plan.swarm.failover = plan.swarm.measure_failover(&interrupts::is_raised);
    drop(activity);
    run(plan, at_start.build, output)
}

/// Prints the notes on the clock, and on options that have no effect.
fn warn_about_options(swarm: &Swarm) {
    let nemesis = swarm.faults.clone().unwrap_or_default();
    if let Some(note) = clock_note(&TestConfig { nemesis, ..swarm.config(0) }) {
        warn(note);
    }
    for note in swarm.notes() {
        warn(note);
    }
}

/// Replaces the JSON report of an earlier swarm, which `swarm merge` would take for this one's. Returns false after
/// printing an error.
fn replace_old_report(at_start: &SwarmReport, files: &ReportFiles, output: &mut Output<'_>) -> io::Result<bool> {
    let Some(path) = &files.json.json_file else { return Ok(true) };
    // A pipe or a device keeps no report.
    let is_stream = path.exists() && !path.is_file() && !path.is_dir();
    if is_stream { Ok(true) } else { write_json(at_start, path, output) }
}

/// The reason why the program under test cannot be started.
#[derive(Debug, thiserror::Error)]
enum StartError {
    #[error(transparent)]
    Cluster(#[from] TestError),
    #[error("{program} cannot be started: {source}")]
    Spawn { program: String, source: io::Error },
}

/// Starts the program once up front, because a program that cannot start would fail every test.
fn try_program(swarm: &Swarm, handlers: &SignalHandlers) -> Result<(), StartError> {
    if !swarm.is_real {
        // The tracer relies on every thread blocking SIGCHLD.
        block_sigchld();
    }
    let config = swarm.config(swarm.seeds.first);
    let mut cluster = config.cluster(&HostResources { interrupts: Some(handlers), ..HostResources::default() })?;
    // The first host is a node, and the last one is a client if the test has a client program.
    for host in [0, config.hosts().len() - 1] {
        cluster.start(host).map_err(|source| StartError::Spawn { program: config.describe_nodes(), source })?;
    }
    Ok(())
}

/// Returns whether a phase must start no more tests, because of `--until-failure` or `--time-budget`.
fn is_phase_over(plan: &SwarmPlan, phase: SwarmPhase, progress: &SwarmProgress) -> bool {
    if phase == SwarmPhase::Tests && plan.ends.at_failure && progress.has_new_failures() {
        return true;
    }

    let Some(budget) = plan.ends.budget else { return false };
    let deadline = match phase {
        SwarmPhase::Tests => budget,
        SwarmPhase::Shrinking => {
            // As the help says, shrinking may add half of the budget.
            let extended = budget * 3 / 2;
            if plan.swarm.is_real { extended.saturating_add(REAL_TIME_SHRINKING) } else { extended }
        }
    };
    progress.elapsed() >= deadline
}

/// Runs the swarm, extends its corpus, delivers its report, and returns the exit status. `build` is the checksum that
/// the programs had at the start.
fn run(plan: &SwarmPlan, build: Option<String>, output: &mut Output<'_>) -> io::Result<u8> {
    let swarm = &plan.swarm;
    let progress = SwarmProgress::new(swarm, plan.quiet);
    let should_stop = |phase| is_phase_over(plan, phase, &progress);
    let report = progress.during(|| swarm.run(&|event| progress.on_event(event), &should_stop, &interrupts::is_raised));
    let report = SwarmReport { build, ..report };

    if let Some(path) = &plan.corpus
        && let Err(error) = corpus::add(path, swarm, &report)
    {
        warn(format_args!("Cannot write {}: {error}", path.display()));
    }

    let status = finish(&report, &plan.report, output)?;
    writeln!(output.writer, "{:<LABEL_WIDTH$}{:.1} s", "took", progress.elapsed().as_secs_f64())?;
    if interrupts::is_raised() {
        let seeds = match swarm.test_count() {
            Some(total) => format!("{} of {}", report.tests, counted(total, "seed")),
            None => counted(report.tests, "seed"),
        };
        writeln!(output.writer, "Interrupted after {seeds}.")?;
        return Ok(INTERRUPTED);
    }
    Ok(status)
}

/// Writes a report as JSON, or else prints the error. Returns whether the report was written.
fn write_json(report: &SwarmReport, path: &Path, output: &mut Output<'_>) -> io::Result<bool> {
    if let Err(error) = fs::write(path, serde_json::to_vec_pretty(report)?) {
        output.print(format_args!("Cannot write {}: {error}", path.display()))?;
        return Ok(false);
    }
    Ok(true)
}

/// Appends a report as Markdown, or else prints the error. Returns whether the report was written.
fn append_markdown(report: &SwarmReport, path: &Path, output: &mut Output<'_>) -> io::Result<bool> {
    if let Err(error) = markdown::append(path, &report.to_markdown()) {
        output.print(format_args!("Cannot write {}: {error}", path.display()))?;
        return Ok(false);
    }
    Ok(true)
}

/// Prints a report, writes it to the requested files, and returns the exit status.
fn finish(report: &SwarmReport, files: &ReportFiles, output: &mut Output<'_>) -> io::Result<u8> {
    // The report's commands refer to these files in the store.
    for (name, text) in report.files() {
        if let Err(error) = store::share(output.store, name, text) {
            warn(error);
        }
    }
    write!(output.writer, "{report}")?;

    let are_all_written = export(report, files, output)?;
    Ok(if are_all_written { status_of(report.verdict()) } else { BROKEN })
}

/// Tries to write each of the requested files, and prints any errors. Returns whether all files were written.
fn export(report: &SwarmReport, files: &ReportFiles, output: &mut Output<'_>) -> io::Result<bool> {
    let json_ok = match &files.json.json_file {
        Some(path) => write_json(report, path, output)?,
        None => true,
    };
    let markdown_ok = match &files.markdown_file {
        Some(path) => append_markdown(report, path, output)?,
        None => true,
    };
    if let Some(error) = junit::write(&[report.to_suite()], files.junit.as_deref()) {
        output.print(error)?;
        return Ok(false);
    }
    Ok(json_ok && markdown_ok)
}

#[cfg(test)]
mod tests;
