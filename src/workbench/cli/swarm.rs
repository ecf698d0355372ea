//! `gloomers swarm`: runs many tests in virtual time, each generated from a seed.

mod corpus;
mod merge;
mod progress;

use std::fs;
use std::io;
use std::path::PathBuf;
use std::thread;

use clap::{Arg, ArgAction, Args, Subcommand, value_parser};
use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::cluster::can_trace;
use gossip_gloomers_simulator::cluster::processes::{SignalHandlers, interrupts};
use gossip_gloomers_simulator::cluster::traced::block_sigchld;
use gossip_gloomers_simulator::runner::{HostResources, MAX_NODES, NodeSource, TestConfig, TestError};
use gossip_gloomers_simulator::workload::WorkloadKind;
use progress::SwarmProgress;

use super::options::{
    ArgumentError, CheckerArguments, LoadArguments, NemesisArguments, NetworkArguments, ProgramArguments, Rejection,
    SharedArguments, ValueError, check_builtin_arguments, clock_note, durability_error, faults, jitter, overrides,
    probability, workload_named,
};
use super::output::warn;
use super::{Output, reject};
use crate::exit_status::{BROKEN, INTERRUPTED, status_of};
use crate::report::{junit, markdown};
use crate::swarm::{DEFAULT_SEEDS, FailedCase, Seeds, Shard, Swarm, SwarmPhase, SwarmReport, print_command_on_panic};

const AFTER_HELP: &str = "Each seed determines the cluster size, the request rate, the network, the faults and the \
    jitter. Each test runs as `gloomers test --strict --excuse-faults --check-progress`: the history must be valid, \
    all nodes must converge once the faults are healed, and the cluster must then make progress. Replies from a \
    node that is later killed are treated as indeterminate, because the node may have lost what it acknowledged. \
    The first three failures are shrunk to smaller tests that fail in the same way, using at most 300 runs each \
    (100 with --bin). If a program replies to a client that has stopped waiting, for example after a pause, its \
    later output is ignored, as in Maelstrom, and the test is undecided.\n\n\
    A swarm can be split across machines. Each machine runs one shard, as in --shard 3/16 --json 3.json, and \
    `gloomers swarm merge *.json` prints the combined report. In a Kubernetes indexed job, or a Slurm job array that \
    starts at 1, --shard auto/16 takes the shard number from the task index.\n\n\
    Exit status: 0 if every test was valid, 1 if a test failed, 2 if every test was undecided, a checker program \
    failed, or a shard is missing or was interrupted, 254 for invalid arguments, 130 after Ctrl-C (the report then \
    covers the completed tests).";

/// Search for failures by running a workload in virtual time with many seeds and random faults
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP, args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
#[command(disable_help_flag = true, next_help_heading = "What to test")]
#[command(mut_args = with_swarm_default)]
#[expect(clippy::struct_excessive_bools, reason = "each field is a command-line flag")]
pub(super) struct SwarmArguments {
    #[command(subcommand)]
    command: Option<SwarmCommand>,
    /// The workload to run, as in `gloomers test`
    #[arg(short, long, value_name = "NAME", required_unless_present = "client")]
    workload: Option<String>,
    #[command(flatten)]
    programs: ProgramArguments,
    /// Number of nodes in each test, or a range such as 3-5 [default: random, 2 to 10 and occasionally 25]
    #[arg(long, value_name = "N")]
    node_count: Option<String>,
    /// Duration of each test's main phase in seconds [default: the warm-up plus a random 5 to 25]
    #[arg(long, value_name = "S", value_parser = value_parser!(u32).range(1..))]
    time_limit: Option<u32>,
    #[command(flatten)]
    load: LoadArguments,
    #[command(flatten)]
    network: NetworkArguments,
    /// Faults to choose from, as in `gloomers test`, or `none` [default: those of partition, one-way, kill, pause,
    /// slow and skew that apply to the workload]
    #[arg(long, value_name = "F,...")]
    nemesis: Option<String>,
    #[command(flatten)]
    timing: NemesisArguments,
    /// Probability that a message between servers is dropped [default: random, 0 to 0.2]
    #[arg(long, value_name = "P")]
    loss: Option<String>,
    /// Probability that a message between servers is duplicated [default: random, 0 to 0.2]
    #[arg(long, value_name = "P")]
    duplication: Option<String>,
    /// Delay processes and timers like a real machine: none, quiet or busy [default: random; quiet or busy with --bin]
    #[arg(long, value_name = "J")]
    jitter: Option<String>,
    /// Give each node a data folder that survives when the node is killed, and require that no acknowledged write is
    /// lost [default: on if built-in nodes have disk faults]
    #[arg(long)]
    durable: bool,
    /// Treat each kill as a power failure: a program may lose writes to its data folder that it has not synced
    #[arg(long)]
    power_loss: bool,
    /// Number of CPUs that a program sees; with two or more, running threads are also preempted [default: random, 1 or
    /// 4]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=64))]
    processors: Option<u32>,
    #[command(flatten, next_help_heading = "Verdict")]
    checks: CheckerArguments,
    #[command(flatten, next_help_heading = "Seeds and limits")]
    selection: SeedArguments,
    #[command(flatten, next_help_heading = "Output")]
    report: ReportFiles,
    /// Do not show progress
    #[arg(long, help_heading = "Output")]
    quiet: bool,
    /// Has no effect, because a swarm always runs in virtual time
    #[arg(long, hide = true)]
    virtual_time: bool,
    /// Has no effect, because a swarm always excuses what its faults can cause
    #[arg(long, hide = true)]
    excuse_faults: bool,
    /// Has no effect, because a swarm always checks progress
    #[arg(long, hide = true)]
    check_progress: bool,
    /// Arguments for the nodes
    #[arg(value_name = "ARGUMENTS", last = true, help_heading = None::<&str>)]
    arguments: Vec<String>,
}

/// Replaces the default in the help text of an option that has another default in `gloomers test`.
fn with_swarm_default(argument: Arg) -> Arg {
    let default = match argument.get_id().as_str() {
        "rate" => "random, 5 to 80",
        "latency" => "random, 0 to 200",
        "latency_dist" | "delivery" => "random",
        "nemesis_interval" => "random, 1 to 4",
        "consistency_models" => "strict-serializable, or read-committed with -w txn-rw-register",
        "check_timeout" => "a fixed number of steps, which gives the same verdict on every machine; 60 for --checker",
        "strict" => "always on",
        _ => return argument,
    };
    let help = argument.get_help().map(ToString::to_string).unwrap_or_default();
    let description = help.split(" [default: ").next().unwrap_or_default();
    argument.help(format!("{description} [default: {default}]"))
}

/// The seeds to run and the conditions for stopping early.
#[derive(Debug, Args)]
struct SeedArguments {
    /// Number of seeds to run [default: 1000, or unlimited with --time-budget]
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
    seeds: Option<u64>,
    /// The first seed to run
    #[arg(long, value_name = "S", default_value = "1")]
    first_seed: u64,
    /// Run the seeds in this file first, and append newly failing seeds to it
    #[arg(long, value_name = "FILE")]
    corpus: Option<PathBuf>,
    /// Stop starting tests after this much time, such as 90s, 10m or 2h; shrinking failures may add another 50%
    #[arg(long, value_name = "TIME")]
    time_budget: Option<String>,
    /// Stop starting tests after the first failure
    #[arg(long)]
    until_failure: bool,
    /// Run only one shard of the seeds, such as 3/16
    #[arg(long, value_name = "K/N")]
    shard: Option<String>,
    /// Number of tests to run in parallel [default: the number of CPU cores]
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(1..))]
    jobs: Option<u16>,
}

#[derive(Debug, Subcommand)]
enum SwarmCommand {
    Merge(merge::MergeArguments),
}

/// The files that the report is written to, in addition to stdout.
#[derive(Debug, Default, Args)]
#[expect(clippy::doc_markdown, reason = "help text is not Markdown")]
struct ReportFiles {
    /// Write the report as JSON, for `gloomers swarm merge`
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Append the report to a file as Markdown, for example to a CI job summary
    #[arg(long, value_name = "FILE")]
    markdown: Option<PathBuf>,
    /// Write the report as JUnit XML, with one test case per failing seed
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Print help
    #[arg(short, long, action = ArgAction::Help)]
    help: Option<bool>,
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
fn read(arguments: SwarmArguments) -> Result<SwarmPlan, Rejection> {
    let loss = value("loss", arguments.loss.as_deref(), probability)?;
    let duplication = value("duplication", arguments.duplication.as_deref(), probability)?;
    let jitter = value("jitter", arguments.jitter.as_deref(), jitter)?;
    let SwarmArguments {
        workload,
        programs,
        node_count,
        time_limit,
        nemesis,
        durable,
        processors,
        selection,
        report,
        load,
        network,
        timing,
        checks,
        ..
    } = arguments;
    let SeedArguments { seeds, first_seed, corpus, time_budget, until_failure, shard, jobs } = selection;
    let (quiet, power_loss, arguments) = (arguments.quiet, arguments.power_loss, arguments.arguments);
    let workload = workload.as_deref().map_or(Ok(WorkloadKind::Custom), workload_named).map_err(Rejection::error)?;
    let (subject, has_client) = (programs.nodes(), programs.client().is_some());
    let is_built_in = subject == NodeSource::Builtin;
    if !is_built_in || has_client {
        can_trace().map_err(Rejection::error)?;
    }
    if is_built_in {
        check_builtin_arguments(workload, &arguments).map_err(Rejection::error)?;
        let power_error = power_loss.then(|| "--power-loss needs --bin or --server".to_owned());
        if let Some(why) = durability_error(workload).filter(|_| durable).or(power_error) {
            return Err(Rejection::error(why));
        }
    }
    let jobs = jobs.map_or_else(|| thread::available_parallelism().map_or(1, usize::from), usize::from);
    let time_limit = time_limit.map(u64::from);
    let nodes = value("node-count", node_count.as_deref(), |text| {
        let (min, max) = text.split_once('-').unwrap_or((text, text));
        let range = min.parse().ok().zip(max.parse().ok()).map(|(min, max)| min..=max);
        let range = range.filter(|range| *range.start() > 0 && !range.is_empty() && *range.end() <= MAX_NODES);
        range.ok_or(ValueError::NodeRange)
    })?;
    let faults =
        value("nemesis", nemesis.as_deref(), |text| if text == "none" { Ok(Vec::new()) } else { faults(text) })?;
    let budget = value("time-budget", time_budget.as_deref(), read_budget)?;
    let shard = value("shard", shard.as_deref(), read_shard)?.unwrap_or(Shard::WHOLE);
    let known = corpus.as_deref().map_or(Ok(Vec::new()), |path| corpus::read(path, workload));
    let known = known.map_err(Rejection::error)?;
    let count = seeds.unwrap_or(if budget.is_some() { u64::MAX } else { DEFAULT_SEEDS });
    let seeds = Seeds { first: first_seed, count, corpus: known, shard };
    // With a client program, the judge cannot tell which operations a killed node was allowed to lose.
    let needs_disks =
        faults.iter().flatten().any(|fault| fault.is_of_disks()) || has_client && workload.has_durable_node();
    let durable = durable || is_built_in && needs_disks;
    let swarm = Swarm { subject, arguments, seeds, jobs, time_limit, nodes, faults, ..Swarm::of(workload) };
    let swarm = Swarm { loss, duplication, jitter, durable, power_loss, processors, ..swarm };
    let groups =
        SharedArguments { programs: &programs, load: &load, network: &network, timing: &timing, checks: &checks };
    let (overrides, check_timeout) =
        overrides(groups, |overrides| Swarm { overrides: overrides.clone(), ..swarm.clone() }.problems())?;
    let swarm = Swarm { overrides, check_timeout, ..swarm };
    Ok(SwarmPlan { swarm, ends: StopConditions { budget, at_failure: until_failure }, quiet, corpus, report })
}

/// Converts the value of an option with `read`. Returns `None` if the option is absent.
fn value<T>(
    option: &'static str,
    text: Option<&str>,
    read: fn(&str) -> Result<T, ValueError>,
) -> Result<Option<T>, Rejection> {
    let read = |text| read(text).map_err(|reason| Rejection::error(ArgumentError::invalid(option, text, reason)));
    text.map(read).transpose()
}

fn read_budget(text: &str) -> Result<Duration, ValueError> {
    let units = [("ms", 1e-3), ("s", 1.0), ("m", 60.0), ("h", 3600.0)];
    let seconds =
        units.iter().find_map(|(unit, seconds)| Some(text.strip_suffix(unit)?.parse::<f64>().ok()? * seconds));
    let budget = seconds.filter(|seconds| *seconds > 0.0).and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    budget.ok_or(ValueError::TimeBudget)
}

fn read_shard(text: &str) -> Result<Shard, ValueError> {
    let shard = match text.strip_prefix("auto/").map(str::parse) {
        Some(Ok(total)) => Shard::of_task(total, |name| std::env::var(name).ok()),
        _ => text.parse(),
    };
    Ok(shard?)
}

/// Runs a swarm and prints its report. The exit statuses have the same meaning as for a single test.
pub(super) fn swarm(arguments: SwarmArguments, output: &mut Output<'_>) -> io::Result<u8> {
    if let Some(SwarmCommand::Merge(arguments)) = &arguments.command {
        return merge::merge(arguments, output);
    }
    let plan = match read(arguments) {
        Ok(plan) => plan,
        Err(rejection) => return reject(&rejection, output),
    };
    let nemesis = plan.swarm.faults.clone().unwrap_or_default();
    if let Some(note) = clock_note(&TestConfig { nemesis, ..plan.swarm.config(0) }) {
        warn(format_args!("{note}"));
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
    } else if let Err(error) = try_program(&plan.swarm) {
        output.print(error)?;
        return Ok(BROKEN);
    }
    run(&plan, output)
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
fn try_program(swarm: &Swarm) -> Result<(), StartError> {
    block_sigchld();
    let config = swarm.config(swarm.seeds.first);
    let mut cluster = config.cluster(&HostResources::default())?;
    // The first host is a node, and the last one is a client if the test has a client program.
    let hosts = [0, config.hosts().len() - 1];
    let started = hosts.into_iter().try_for_each(|host| cluster.start(host));
    started.map_err(|source| StartError::Spawn { program: config.describe_nodes(), source })
}

fn run(plan: &SwarmPlan, output: &mut Output<'_>) -> io::Result<u8> {
    let SwarmPlan { swarm, ends, .. } = plan;
    let seeds = swarm.seeds.len();
    let progress = SwarmProgress::new(seeds, plan.quiet);
    let is_late = |budget: Option<Duration>| budget.is_some_and(|budget| progress.elapsed() >= budget);
    let ends = |phase| match phase {
        SwarmPhase::Tests => ends.at_failure && progress.has_failures() || is_late(ends.budget),
        SwarmPhase::Shrinking => is_late(ends.budget.map(|budget| budget * 3 / 2)),
    };
    let on_outcome = |failed: Option<&FailedCase>| progress.on_outcome(failed);
    let report = progress.during(|| swarm.run(&on_outcome, &ends, &interrupts::is_raised));
    if let Some(path) = &plan.corpus
        && let Err(error) = corpus::add(path, &swarm.seeds.corpus, &report)
    {
        warn(format_args!("Cannot write {}: {error}", path.display()));
    }
    let status = finish(&report, &plan.report, output)?;
    writeln!(output.writer, "{:<16}{:.1} s", "took", progress.elapsed().as_secs_f64())?;
    if interrupts::is_raised() {
        let of = seeds.map(|seeds| format!(" of {seeds}")).unwrap_or_default();
        let unit = if seeds.unwrap_or(report.tests as u64) == 1 { "seed" } else { "seeds" };
        writeln!(output.writer, "Interrupted after {}{of} {unit}.", report.tests)?;
        return Ok(INTERRUPTED);
    }
    Ok(status)
}

/// Prints a report, writes it to the requested files, and returns the exit status.
fn finish(report: &SwarmReport, files: &ReportFiles, output: &mut Output<'_>) -> io::Result<u8> {
    write!(output.writer, "{report}")?;
    let mut is_written = true;
    if let Some(path) = &files.json
        && let Err(error) = fs::write(path, serde_json::to_vec_pretty(report)?)
    {
        output.print(format_args!("Cannot write {}: {error}", path.display()))?;
        is_written = false;
    }
    if let Some(path) = &files.markdown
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
        let line: CommandLine = parse(line.split_whitespace().map(Into::into))?;
        read(line.arguments).map(|plan| plan.swarm)
    }

    fn seeds(swarm: &Swarm) -> (u64, u64) {
        (swarm.seeds.first, swarm.seeds.count)
    }

    #[test]
    fn a_time_budget_removes_the_default_seed_limit() {
        let plan = |line: &str| {
            let line: CommandLine = parse(line.split_whitespace().map(Into::into)).expect("valid input");
            read(line.arguments).expect("valid input")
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
        assert!(swarm.jobs > 0 && swarm.time_limit.is_none() && swarm.arguments.is_empty());
    }

    #[test]
    fn numeric_options_and_node_arguments_are_applied() {
        let line = "-w g-set --seeds 5 --first-seed 70 --jobs 3 --time-limit 4 -- --max-staleness 1s";
        let swarm = swarm(line).expect("valid input");
        assert_eq!((seeds(&swarm), swarm.jobs, swarm.time_limit), ((70, 5), 3, Some(4)));
        assert_eq!(swarm.config(70).arguments, ["--max-staleness", "1s"]);
        assert_eq!(swarm.config(71).time_limit, Duration::from_secs(4));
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
        let line = "-w txn-list-append --concurrency 3n --rate 7 --init-timeout 30 --client-timeout 0.5 --latency 3 \
                    --latency-dist uniform --delivery free --topology line --nemesis-interval 6 --warm-up 30.5 \
                    --availability 0.5 --consistency-models serializable --key-count 2 --max-txn-length 3 \
                    --max-writes-per-key 9 --strict --excuse-faults --check-progress --check-timeout 4 \
                    --client c --client-arg a --checker k --assertions";
        let (swarm, plain) =
            (swarm(line).expect("valid input"), swarm("-w txn-list-append --client c").expect("valid input"));
        assert!(swarm.overrides.texts().iter().all(|(_, value)| value.is_some()));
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
    fn bad_arguments_are_rejected() {
        for line in [
            "",
            "-w ecko",
            "-w echo --seeds 0",
            "-w echo --jobs none",
            "-w echo --time-limit 0",
            "-w echo --test-count 5",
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
            "merge",
            "-w echo -- --fast",
        ] {
            assert!(matches!(swarm(line), Err(Rejection::Errors(errors)) if errors.len() == 1), "{line}");
        }
        assert!(matches!(swarm("--help"), Err(Rejection::Help(text)) if text.to_string().contains("--first-seed")));
    }
}
