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
use gossip_gloomers_checker::words::singular_or_plural;
use gossip_gloomers_diagnosis::real_time::default_jobs;
use gossip_gloomers_diagnosis::workers::default_threads;
use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::cluster::processes::{SignalHandlers, interrupts};
use gossip_gloomers_simulator::cluster::traced::block_sigchld;
use gossip_gloomers_simulator::config::options::{self, BareNumber, Command, Group, Overrides};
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
use super::{Output, reject};
use crate::exit_status::{BROKEN, INTERRUPTED, status_of};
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

/// Validates the arguments.
fn read(arguments: &SwarmArguments) -> Result<SwarmPlan, Rejection> {
    let SwarmArguments { table, selection, common, .. } = arguments;
    let mut reader = OptionReader::of(&arguments.config);
    let WithChallenge { challenge, table, node_arguments } =
        arguments.challenge.complete(table, &arguments.arguments, &["rate", "time-limit"], &mut reader)?;
    if !table.has("workload") && !table.has("client") {
        return Err(Rejection::error("Missing required argument: --workload NAME"));
    }
    let node_count = arguments.node_count.clone().or_else(|| challenge?.value("node-count").map(str::to_owned));
    let nodes = reader.value("node-count", node_count.as_ref(), read_nodes);
    // A scenario must fit the smallest cluster.
    let smallest = TestConfig::numbered_nodes(nodes.as_ref().map_or(MIN_NODES, |nodes| *nodes.start()));
    let base = TestConfig { workload: WorkloadKind::Custom, nodes: smallest, seed: 1, ..TestConfig::default() };
    let mut overrides = reader.table(&table, TestConfig { arguments: node_arguments, virtual_time: true, ..base });
    reader.errors.extend(remove_fixed_switches(&mut overrides, challenge.is_some()));
    let check_timeout = reader.check_timeout(&arguments.check_timeout);
    let count = reader.count("seeds", selection.seeds.as_ref(), u64::MAX);
    let jobs = reader.count("jobs", selection.jobs.as_ref(), u16::MAX);
    let budget = reader.duration(("time-budget", BareNumber::Refused), selection.time_budget.as_ref(), |budget| {
        budget.is_zero().then_some("be positive")
    });
    let shard = reader.value("shard", selection.shard.as_ref(), read_shard).unwrap_or(Shard::WHOLE);
    let known = selection.known.read(&mut reader);
    reader.check()?;

    let is_real = is_real_time(&overrides, overrides.test.has_programs());
    let given = TestConfig { virtual_time: !is_real, ..overrides.test.clone() };
    reader.errors.extend(node_errors(&given, given.durable));
    let is_built_in = given.subject == NodeSource::Builtin;
    reader.errors.extend((is_built_in && given.power_loss).then(|| "--power-loss needs --bin or --server".to_owned()));
    reader.check()?;

    let default_count = if is_real { REAL_TIME_SEEDS } else { DEFAULT_SEEDS };
    let count = count.unwrap_or(if budget.is_some() { u64::MAX } else { default_count });
    // With a client program, the judge cannot tell which operations a killed node was allowed to lose.
    let needs_disks = given.has_disk_faults() || given.client.is_some() && given.workload.has_durable_node();
    // The swarm uses these values to generate its tests, so they must not replace the result.
    let [.., has_faults, has_durable] =
        ["virtual-time", "real", "workload", "seed", "nemesis", "durable"].map(|it| overrides.remove(it));
    let scenario = overrides.text("scenario").filter(|_| !given.scenario.is_empty()).map(PathBuf::from);
    let mut swarm = Swarm {
        subject: given.subject,
        arguments: given.arguments,
        seeds: Seeds { first: given.seed, count, corpus: Vec::new(), shard },
        generator: selection.generator,
        keeps_plans: selection.corpus.is_some(),
        shrinks: !selection.no_shrink,
        known,
        jobs: jobs.map_or_else(if is_real { default_jobs } else { default_threads }, usize::from),
        is_real,
        nodes,
        challenge,
        faults: (has_faults || challenge.is_some()).then_some(given.nemesis),
        durable: if has_durable { given.durable } else { is_built_in && needs_disks },
        overrides,
        check_timeout,
        replay: Replay { scenario, store: common.store() },
        ..Swarm::of(given.workload)
    };
    reader.problems(&swarm.overrides, swarm.problems());
    reader.check()?;
    selection.corpus.iter().try_for_each(|path| corpus::read(path, &mut swarm)).map_err(Rejection::error)?;
    let ends = StopConditions { budget, at_failure: selection.until_failure };
    Ok(SwarmPlan {
        swarm,
        ends,
        quiet: common.quiet,
        corpus: selection.corpus.clone(),
        report: arguments.report.clone(),
    })
}

/// Removes the switches that are the same in every swarm. Returns an error for each that asks for the opposite.
fn remove_fixed_switches(overrides: &mut Overrides, has_challenge: bool) -> Vec<String> {
    let mut errors = Vec::new();
    let fixed = options::all().filter(|option| !(has_challenge && option.name == "strict"));
    for (name, is_on) in fixed.filter_map(|option| Some((option.name, option.fixed_in_swarm?))) {
        if overrides.text(name).is_some_and(|text| text != is_on.to_string()) {
            errors.push(format!("--{name} is always {} in a swarm", if is_on { "on" } else { "off" }));
        }
        overrides.remove(name);
    }
    errors
}

fn read_nodes(text: &str) -> Result<RangeInclusive<usize>, String> {
    let (min, max) = text.split_once('-').unwrap_or((text, text));
    let range = min.parse().ok().zip(max.parse().ok()).map(|(min, max)| min..=max);
    let range = range.filter(|range| *range.start() > 0 && !range.is_empty() && *range.end() <= MAX_NODES);
    range.ok_or(format!("Must be a positive integer, at most {MAX_NODES}, or a range such as 3-5"))
}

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
    let nemesis = plan.swarm.faults.clone().unwrap_or_default();
    clock_note(&TestConfig { nemesis, ..plan.swarm.config(0) }).iter().for_each(warn);
    plan.swarm.notes().iter().for_each(warn);
    // Replace the report of an earlier swarm, which `swarm merge` would take for this one's. A pipe keeps no report.
    let at_start = SwarmReport::at_start(&plan.swarm);
    if let Some(path) = &plan.report.json.json_file
        && (path.is_file() || path.is_dir() || !path.exists())
        && !write_json(&at_start, path, output)?
    {
        return Ok(BROKEN);
    }
    if let Err(error) = plan.swarm.config(0).resolved() {
        output.print(error)?;
        return Ok(BROKEN);
    }
    // A swarm that is interrupted reports its results once any node has started, even if only as a trial.
    let handlers = SignalHandlers::new()?;
    let _caught = handlers.catch();
    if !plan.swarm.config(0).has_programs() {
        print_command_on_panic();
    } else if let Err(error) = try_program(&plan.swarm, &handlers) {
        output.print(error)?;
        return Ok(BROKEN);
    }
    let activity = Activity::begin("measuring how long a failover takes");
    plan.swarm.failover = plan.swarm.measure_failover(&interrupts::is_raised);
    drop(activity);
    run(&plan, at_start.build, output)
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
        block_sigchld();
    }
    let config = swarm.config(swarm.seeds.first);
    let mut cluster = config.cluster(&HostResources { interrupts: Some(handlers), ..HostResources::default() })?;
    // The first host is a node, and the last one is a client if the test has a client program.
    let hosts = [0, config.hosts().len() - 1];
    let started = hosts.into_iter().try_for_each(|host| cluster.start(host));
    started.map_err(|source| StartError::Spawn { program: config.describe_nodes(), source })
}

fn run(plan: &SwarmPlan, build: Option<String>, output: &mut Output<'_>) -> io::Result<u8> {
    let SwarmPlan { swarm, ends, .. } = plan;
    let seeds = swarm.test_count();
    let progress = SwarmProgress::new(swarm, plan.quiet);
    let is_late = |budget: Option<Duration>| budget.is_some_and(|budget| progress.elapsed() >= budget);
    let extra = if swarm.is_real { REAL_TIME_SHRINKING } else { Duration::ZERO };
    let ends = |phase| match phase {
        SwarmPhase::Tests => ends.at_failure && progress.has_new_failures() || is_late(ends.budget),
        SwarmPhase::Shrinking => is_late(ends.budget.map(|budget| (budget * 3 / 2).saturating_add(extra))),
    };
    let report = progress.during(|| swarm.run(&|event| progress.on_event(event), &ends, &interrupts::is_raised));
    let report = SwarmReport { build, ..report };
    if let Some(path) = &plan.corpus
        && let Err(error) = corpus::add(path, swarm, &report)
    {
        warn(format_args!("Cannot write {}: {error}", path.display()));
    }
    let status = finish(&report, &plan.report, output)?;
    writeln!(output.writer, "{:<16}{:.1} s", "took", progress.elapsed().as_secs_f64())?;
    if interrupts::is_raised() {
        let of = seeds.map(|seeds| format!(" of {seeds}")).unwrap_or_default();
        let unit = singular_or_plural(seeds.unwrap_or(report.tests as u64), "seed", "seeds");
        writeln!(output.writer, "Interrupted after {}{of} {unit}.", report.tests)?;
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

/// Prints a report, writes it to the requested files, and returns the exit status.
fn finish(report: &SwarmReport, files: &ReportFiles, output: &mut Output<'_>) -> io::Result<u8> {
    for error in report.files().filter_map(|(name, text)| store::share(output.store, name, text).err()) {
        warn(error);
    }
    write!(output.writer, "{report}")?;
    let mut is_written = true;
    if let Some(path) = &files.json.json_file {
        is_written = write_json(report, path, output)?;
    }
    if let Some(path) = &files.markdown_file
        && let Err(error) = markdown::append(path, &report.to_markdown())
    {
        output.print(format_args!("Cannot write {}: {error}", path.display()))?;
        is_written = false;
    }
    if let Some(error) = junit::write(&[report.to_suite()], files.junit.as_deref()) {
        output.print(error)?;
        is_written = false;
    }
    Ok(if is_written { status_of(report.verdict()) } else { BROKEN })
}

#[cfg(test)]
mod tests {
    use gossip_gloomers_simulator::nemesis::Fault;

    use super::*;
    use crate::cli::options::parse;

    /// Wraps the swarm arguments so that they can be parsed as a standalone command.
    #[derive(Debug, clap::Parser)]
    struct CommandLine {
        #[command(flatten)]
        arguments: SwarmArguments,
    }

    fn swarm(line: &str) -> Result<Swarm, Rejection> {
        let (line, _): (CommandLine, _) = parse(line.split_whitespace().map(Into::into))?;
        read(&line.arguments).map(|plan| plan.swarm)
    }

    fn seeds(swarm: &Swarm) -> (u64, u64) {
        (swarm.seeds.first, swarm.seeds.count)
    }

    #[test]
    fn a_time_budget_removes_the_default_seed_limit() {
        let plan = |line: &str| {
            let (line, _): (CommandLine, _) = parse(line.split_whitespace().map(Into::into)).expect("valid input");
            read(&line.arguments).expect("valid input")
        };
        for (text, seconds) in [("90s", 90), ("10m", 600), ("1.5h", 5400), ("2000ms", 2)] {
            let plan = plan(&format!("-w echo --time-budget {text}"));
            assert_eq!((plan.ends.budget, plan.swarm.seeds.count), (Some(Duration::from_secs(seconds)), u64::MAX));
        }
        let plan = plan("-w echo --time-budget 5s --seeds 7 --until-failure --shard 2/3");
        assert_eq!((plan.ends.at_failure, plan.swarm.seeds.count), (true, 7));
        assert_eq!(plan.swarm.seeds.shard, Shard { number: 2, total: 3 });
    }

    #[test]
    fn the_default_is_a_thousand_seeds_from_1_on_all_cores() {
        let swarm = swarm("-w broadcast").expect("valid input");
        assert_eq!((swarm.workload, seeds(&swarm)), (WorkloadKind::Broadcast, (1, 1000)));
        assert!(swarm.jobs > 0 && !swarm.overrides.has("time-limit") && swarm.arguments.is_empty());
    }

    #[test]
    fn numeric_options_and_node_arguments_are_applied() {
        let line = "-w g-set --seeds 5 --first-seed 70 --jobs 3 --time-limit 4 -- --max-staleness 1s";
        let swarm = swarm(line).expect("valid input");
        assert_eq!((seeds(&swarm), swarm.jobs), ((70, 5), 3));
        assert_eq!(swarm.config(70).arguments, ["--max-staleness", "1s"]);
        assert_eq!(swarm.config(71).time_limit, Duration::from_secs(4));
    }

    #[test]
    fn a_challenge_gives_its_options_to_a_test_and_its_conditions_to_every_seed() {
        let test = |line: &str| {
            let words = std::iter::once("--virtual-time").chain(line.split_whitespace()).map(Into::into);
            crate::cli::options::TestOptions::parse(words).expect("valid input").config
        };
        assert_eq!(test("--challenge 4 --nodes a,b").nodes, ["a", "b"]);
        for challenge in &crate::report::challenges::ALL {
            let (line, own) = (format!("--challenge {}", challenge.id()), test(&challenge.command()));
            let with_rules = TestConfig { has_challenge_rules: true, ..own.clone() };
            assert_eq!(test(&line), TestConfig { limits: challenge.limits_for(&with_rules), ..with_rules });
            let swarm = swarm(&line).expect("valid input");
            for drawn in (0..30).map(|seed| swarm.config(seed)) {
                let TestConfig { seed, rate, time_limit, nemesis_interval, jitter, rules, .. } = drawn;
                assert!(rate <= own.rate && time_limit <= own.time_limit && !rules.is_strict, "{drawn:?}");
                let mut wanted = TestConfig { seed, rate, time_limit, nemesis_interval, jitter, rules, ..own.clone() };
                (wanted.has_challenge_rules, wanted.has_short_recovery, wanted.has_reliable_setup) = (true, true, true);
                assert_eq!(drawn, wanted);
            }
        }
    }

    #[test]
    fn nodes_and_faults_can_be_limited() {
        let swarm = swarm("-w broadcast --node-count 3-5 --nemesis kill,skew").expect("valid input");
        let generated: Vec<_> = (0..200).map(|seed| swarm.config(seed)).collect();
        for nodes in 3..=5 {
            assert!(generated.iter().any(|config| config.nodes.len() == nodes));
        }
        let is_allowed = |fault: &Fault| matches!(fault, Fault::Kill | Fault::Skew);
        assert!(generated.iter().all(|config| (3..=5).contains(&config.nodes.len())));
        assert!(generated.iter().all(|config| config.nemesis.iter().all(is_allowed)));
        assert!(generated.iter().any(|config| config.nemesis.len() == 2));
        let swarm = super::tests::swarm("-w broadcast --node-count 1 --nemesis none").expect("valid input");
        assert_eq!((swarm.config(7).nodes.len(), &*swarm.config(7).nemesis), (1, &[][..]));
    }

    #[test]
    fn disabling_loss_and_duplication_leaves_the_rest_of_a_test_unchanged() {
        let [all, without] =
            ["", "--loss 0 --duplication 0"].map(|line| swarm(&format!("-w g-set {line}")).expect("valid input"));
        assert!((0..20).any(|seed| all.config(seed) != without.config(seed)));
        for seed in 0..20 {
            assert_eq!(without.config(seed), TestConfig { loss: 0.0, duplication: 0.0, ..all.config(seed) });
        }
    }

    #[test]
    fn the_options_of_a_test_apply_to_every_seed_as_they_do_to_a_test() {
        if !crate::cli::tests::has_tracer() {
            return;
        }
        let line = "-w txn-list-append --concurrency 3n --rate 7 --init-timeout 30 --client-timeout 0.5 --latency 3 \
                    --latency-dist uniform --delivery free --topology line --nemesis-interval 6 --warm-up 30.5 \
                    --availability 0.5 --consistency-models serializable --key-count 2 --max-txn-length 3 \
                    --max-writes-per-key 9 --strict --excuse-faults --check-progress --check-timeout 4 \
                    --client c --client-arg a --checker k --assertions";
        let (swarm, plain) =
            (swarm(line).expect("valid input"), swarm("-w txn-list-append --client c").expect("valid input"));
        assert_eq!(swarm.check_timeout, Some(Duration::from_secs(4)));
        for seed in 0..20 {
            let (config, random) = (swarm.config(seed), plain.config(seed));
            let limit = random.time_limit.as_secs() + 31;
            let random = TestConfig { time_limit: Duration::from_secs(limit), ..random };
            let arguments = random.to_arguments(None).into_iter().chain(line.split_whitespace().map(str::to_owned));
            let test = crate::cli::options::TestOptions::parse(arguments.map(Into::into)).expect("valid input").config;
            let warm_up = if test.nemesis.is_empty() { Duration::ZERO } else { test.warm_up };
            assert_eq!(config, TestConfig { warm_up, ..test });
        }
    }

    #[test]
    fn a_fixed_latency_or_distribution_never_conflicts_with_a_random_one() {
        for line in ["-w echo --latency 0", "-w echo --latency-dist exponential"] {
            let swarm = swarm(line).expect("valid input");
            assert!((0..50).all(|seed| swarm.config(seed).workload_problems().is_empty()), "{line}");
        }
    }

    #[test]
    fn the_spellings_of_a_test_mean_the_same() {
        for (theirs, ours) in [
            ("--seed 3 --test-count 2", "--first-seed 3 --seeds 2"),
            ("--durable=false --virtual-time --strict --real=false", ""),
            ("--durable=true", "--durable"),
        ] {
            let [theirs, ours] = [theirs, ours].map(|line| swarm(&format!("-w g-set {line}")).expect("valid input"));
            assert_eq!((seeds(&theirs), theirs.config(1)), (seeds(&ours), ours.config(1)));
        }
    }

    #[test]
    fn bad_arguments_are_rejected() {
        for line in [
            "",
            "-w ecko",
            "-w echo --seeds 0",
            "-w echo --jobs none",
            "-w echo --time-limit 0",
            "-w echo --test-count 0",
            "-w echo --real --nemesis skew",
            "-w echo --strict=false",
            "-w echo --processors 0",
            "-w g-set --nemesis disk-full --durable=false",
            "-w echo --rate -1",
            "-w echo --rate 1e9",
            "-w echo --client-timeout 0",
            "-w echo --latency 0 --latency-dist uniform",
            "-w echo --warm-up 5 --time-limit 5",
            "-w lin-kv --concurrency 6",
            "-w txn-list-append --consistency-models serialisable",
            "-w echo --node-count 0",
            "-w echo --node-count 5-3",
            "-w echo --nemesis kil",
            "-w echo --nemesis disk-full",
            "-w echo --loss 1.5",
            "-w echo --duplication often",
            "-w echo --jitter loud",
            "-w echo --time-budget 5",
            "-w echo --time-budget 0s",
            "-w echo --shard 4/3",
            "-w echo --shard auto/x",
            "-w echo --known *",
            "-w echo --known flood,",
            "merge",
            "-w echo -- --fast",
        ] {
            assert!(matches!(swarm(line), Err(Rejection::Errors(errors)) if errors.len() == 1), "{line}");
        }
        assert!(matches!(swarm("--help"), Err(Rejection::Help(text)) if text.to_string().contains("--first-seed")));
    }
}
