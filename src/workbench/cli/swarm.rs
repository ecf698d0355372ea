//! `gloomers swarm`: many tests in virtual time, each generated from its seed.

mod corpus;
mod merge;
mod progress;

use std::fs;
use std::io;
use std::path::PathBuf;
use std::thread;

use clap::{ArgAction, Args, Subcommand, value_parser};

use super::options::{Rejection, cannot_store, faults, for_builtin, invalid, jitter, probability, workload_named};
use super::{Output, reject};
use crate::cluster::can_trace;
use crate::cluster::processes::Interrupts;
use crate::cluster::traced::block_stops;
use crate::report::finish::{BROKEN, INTERRUPTED, status_of};
use crate::report::{junit, markdown};
use crate::runner::{Host, MAX_NODES, Subject};
use crate::swarm::{DEFAULT_SEEDS, FailedCase, Phase, Seeds, Shard, Swarm, SwarmReport, print_command_on_panic};
use crate::terminal::{self, write_line};
use gossip_gloomers_runtime::time::Duration;
use progress::Progress;

const AFTER: &str = "Each seed determines the cluster, the rate, the network, the faults and the jitter. Each test \
    runs as `gloomers test --strict --excuse-faults --check-progress`: it must be valid, all nodes must agree after \
    the heal, and the cluster must then make progress. Replies of a node that is killed later are treated as \
    indeterminate, since it may have lost what it acknowledged. The first three failures are shrunk to smaller ones of \
    the same kind, in at most 300 tries each, or 100 of programs. A program that replies to a client after the client \
    has stopped waiting, as after a pause, is silenced as by Maelstrom; that test is undecided.\n\n\
    A swarm can be divided over many machines: each runs one shard, --shard 3/16 --json 3.json, and `gloomers swarm \
    merge *.json` prints the report of all. In an indexed job of Kubernetes, or an array of Slurm jobs that counts \
    from 1, --shard auto/16 takes the number of the task.\n\n\
    Exit status: 0 if every test was valid, 1 if one was not, 2 if none could be decided or a shard is missing or was \
    interrupted, 254 for bad arguments, 130 for Ctrl-C, after which the report covers the tests so far.";

/// Runs a workload in virtual time from many seeds, with faults, and looks for failures
#[derive(Debug, Args)]
#[command(after_help = AFTER, args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
#[command(disable_help_flag = true, next_help_heading = "What to test")]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command line")]
pub(super) struct SwarmArguments {
    #[command(subcommand)]
    command: Option<SwarmCommand>,
    /// A workload, as in `gloomers test`
    #[arg(short, long, value_name = "NAME", required = true)]
    workload: Option<String>,
    /// The nodes' executable, on Linux only [default: the built-in node]
    #[arg(long, value_name = "FILE")]
    bin: Option<String>,
    /// Nodes of each test: a number, or two such as 3-5 [default: drawn, 2 to 10 and sometimes 25]
    #[arg(long, value_name = "N")]
    node_count: Option<String>,
    /// Seconds of each test's main phase [default: drawn, 5 to 25]
    #[arg(long, value_name = "S", value_parser = value_parser!(u32).range(1..))]
    time_limit: Option<u32>,
    /// Faults that may be drawn, as in `gloomers test`; `none` for no faults [default: all that suit it]
    #[arg(long, value_name = "F,...")]
    nemesis: Option<String>,
    /// Probability that a message between servers is lost [default: drawn, 0 to 0.2]
    #[arg(long, value_name = "P")]
    loss: Option<String>,
    /// Probability that a message between servers arrives twice [default: drawn, 0 to 0.2]
    #[arg(long, value_name = "P")]
    duplication: Option<String>,
    /// Delays of a real machine: none, quiet or busy [default: drawn; never none for a program]
    #[arg(long, value_name = "J")]
    jitter: Option<String>,
    /// Give each node a folder that it keeps when it is killed, and demand that nothing acknowledged is lost
    #[arg(long)]
    durable: bool,
    /// Make each kill a power failure: a program may lose what it wrote to its folder and did not sync
    #[arg(long, requires = "bin")]
    power_loss: bool,
    /// Processors that programs see; from two on, threads also switch while they compute [default: drawn, 1 or 4]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=64))]
    processors: Option<u32>,
    #[command(flatten, next_help_heading = "How much")]
    extent: Extent,
    #[command(flatten, next_help_heading = "Output")]
    report: ReportFiles,
    /// Show no progress
    #[arg(long, help_heading = "Output")]
    quiet: bool,
    /// Changes nothing: a swarm always runs in virtual time
    #[arg(long, hide = true)]
    virtual_time: bool,
    /// Arguments for the nodes
    #[arg(value_name = "ARGUMENTS", last = true, help_heading = None::<&str>)]
    arguments: Vec<String>,
}

/// Which seeds are run, and when that ends.
#[derive(Debug, Args)]
struct Extent {
    /// How many seeds [default: 1000; with --time-budget, as many as it allows]
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
    seeds: Option<u64>,
    /// The first of them
    #[arg(long, value_name = "S", default_value = "1")]
    first_seed: u64,
    /// Run the seeds in this file first, and add those that fail to it
    #[arg(long, value_name = "FILE")]
    corpus: Option<PathBuf>,
    /// Begin no further test after this time, such as 90s, 10m or 2h; shrinking failures may take half as long again
    #[arg(long, value_name = "TIME")]
    time_budget: Option<String>,
    /// Begin no further test after one has failed
    #[arg(long)]
    until_failure: bool,
    /// Run only this part of the seeds, such as 3/16
    #[arg(long, value_name = "K/N")]
    shard: Option<String>,
    /// Threads [default: all cores]
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(1..))]
    jobs: Option<u16>,
}

#[derive(Debug, Subcommand)]
enum SwarmCommand {
    Merge(merge::MergeArguments),
}

/// The files that a report is written to, beside the page.
#[derive(Debug, Default, Args)]
#[expect(clippy::doc_markdown, reason = "a help text is no Markdown")]
struct ReportFiles {
    /// Write the report as JSON, for `gloomers swarm merge`
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Append the report to a file as Markdown, such as a job summary
    #[arg(long, value_name = "FILE")]
    markdown: Option<PathBuf>,
    /// Write the report as XML for test tabs, as of JUnit: each seed that fails is a test case
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Print help
    #[arg(short, long, action = ArgAction::Help)]
    help: Option<bool>,
}

/// A validated command line.
#[derive(Debug)]
struct Plan {
    swarm: Swarm,
    ends: Ends,
    quiet: bool,
    corpus: Option<PathBuf>,
    report: ReportFiles,
}

/// When a swarm begins no further test, although there are seeds left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Ends {
    budget: Option<Duration>,
    at_failure: bool,
}

/// Validates the arguments.
fn read(arguments: SwarmArguments) -> Result<Plan, Rejection> {
    let rejected = |error| Rejection::Errors(vec![error]);
    let loss = value("loss", arguments.loss.as_deref(), probability)?;
    let duplication = value("duplication", arguments.duplication.as_deref(), probability)?;
    let jitter = value("jitter", arguments.jitter.as_deref(), jitter)?;
    let SwarmArguments { workload, bin, node_count, time_limit, nemesis, durable, processors, extent, report, .. } =
        arguments;
    let Extent { seeds, first_seed, corpus, time_budget, until_failure, shard, jobs } = extent;
    let (quiet, power_loss, arguments) = (arguments.quiet, arguments.power_loss, arguments.arguments);
    let workload = workload_named(&workload.unwrap_or_default()).map_err(rejected)?;
    let checked = if bin.is_some() { can_trace() } else { for_builtin(workload, &arguments) };
    checked.map_err(rejected)?;
    if let Some(why) = cannot_store(workload).filter(|_| durable && bin.is_none()) {
        return Err(rejected(why));
    }
    let jobs = jobs.map_or_else(|| thread::available_parallelism().map_or(1, usize::from), usize::from);
    let time_limit = time_limit.map(u64::from);
    let nodes = node_count.map(|text| {
        let (least, most) = text.split_once('-').unwrap_or((&text, &text));
        let range = least.parse().ok().zip(most.parse().ok()).map(|(least, most)| least..=most);
        let range = range.filter(|range| *range.start() > 0 && !range.is_empty() && *range.end() <= MAX_NODES);
        range.ok_or_else(|| invalid("node-count", &text, "Must be a positive integer, or two such as 3-5"))
    });
    let nodes = nodes.transpose().map_err(rejected)?;
    let faults =
        value("nemesis", nemesis.as_deref(), |text| if text == "none" { Ok(Vec::new()) } else { faults(text) })?;
    let budget = time_budget.as_deref().map(read_budget).transpose().map_err(rejected)?;
    let shard = shard.map_or(Ok(Shard::WHOLE), |text| read_shard(&text)).map_err(rejected)?;
    let known = corpus.as_deref().map_or(Ok(Vec::new()), |path| corpus::read(path, workload)).map_err(rejected)?;
    let count = seeds.unwrap_or(if budget.is_some() { u64::MAX } else { DEFAULT_SEEDS });
    let seeds = Seeds { first: first_seed, count, corpus: known, shard };
    let subject = Subject::of_bin(bin.as_ref());
    let swarm = Swarm { subject, arguments, seeds, jobs, time_limit, nodes, faults, ..Swarm::of(workload) };
    let swarm = Swarm { loss, duplication, jitter, durable, power_loss, processors, ..swarm };
    Ok(Plan { swarm, ends: Ends { budget, at_failure: until_failure }, quiet, corpus, report })
}

/// Reads the value of an option, if it is given; `read` returns the requirement that a bad text violates.
fn value<T>(option: &str, text: Option<&str>, read: fn(&str) -> Result<T, String>) -> Result<Option<T>, Rejection> {
    let read = |text| read(text).map_err(|must| Rejection::Errors(vec![invalid(option, text, &must)]));
    text.map(read).transpose()
}

fn read_budget(text: &str) -> Result<Duration, String> {
    let units = [("ms", 1e-3), ("s", 1.0), ("m", 60.0), ("h", 3600.0)];
    let seconds =
        units.iter().find_map(|(unit, seconds)| Some(text.strip_suffix(unit)?.parse::<f64>().ok()? * seconds));
    let budget = seconds.filter(|seconds| *seconds > 0.0).and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    budget.ok_or_else(|| invalid("time-budget", text, "Must be a time such as 90s, 10m or 2h"))
}

fn read_shard(text: &str) -> Result<Shard, String> {
    let shard = match text.strip_prefix("auto/").map(str::parse) {
        Some(Ok(of)) => Shard::of_task(of, |name| std::env::var(name).ok()),
        _ => text.parse(),
    };
    shard.map_err(|why| invalid("shard", text, &why))
}

/// Runs a swarm and prints its report; returns an exit status as a test does.
pub(super) fn swarm(arguments: SwarmArguments, output: &mut Output<'_>) -> io::Result<u8> {
    if let Some(SwarmCommand::Merge(arguments)) = &arguments.command {
        return merge::merge(arguments, output);
    }
    let plan = match read(arguments) {
        Ok(plan) => plan,
        Err(rejection) => return reject(&rejection, output),
    };
    if plan.swarm.subject == Subject::Builtin {
        print_command_on_panic();
    } else if let Err(why) = try_program(&plan.swarm) {
        write_line(output.page, why)?;
        return Ok(BROKEN);
    }
    run(&plan, output)
}

/// Starts the program once, because an error that keeps it from starting would fail every test.
fn try_program(swarm: &Swarm) -> Result<(), String> {
    block_stops();
    let config = swarm.config(swarm.seeds.first);
    let mut cluster = config.cluster(&Host::default()).map_err(|error| error.to_string())?;
    cluster.start(0).map_err(|why| format!("{} cannot be started: {why}", config.tested()))
}

fn run(plan: &Plan, output: &mut Output<'_>) -> io::Result<u8> {
    let Plan { swarm, ends, .. } = plan;
    let seeds = swarm.seeds.len();
    let progress = Progress::new(seeds, plan.quiet);
    let interrupts = Interrupts::new()?;
    let caught = interrupts.catch();
    let is_late = |budget: Option<Duration>| budget.is_some_and(|budget| progress.elapsed() >= budget);
    let ends = |phase| match phase {
        Phase::Tests => ends.at_failure && progress.some_fail() || is_late(ends.budget),
        Phase::Shrinking => is_late(ends.budget.map(|budget| budget * 3 / 2)),
    };
    let on_outcome = |failed: Option<&FailedCase>| progress.on_outcome(failed);
    let report = progress.during(|| swarm.run(&on_outcome, &ends, &|| caught.is_raised()));
    if let Some(path) = &plan.corpus
        && let Err(error) = corpus::add(path, &swarm.seeds.corpus, &report)
    {
        terminal::note(format_args!("{} cannot be written: {error}", path.display()));
    }
    let status = finish(&report, &plan.report, output)?;
    writeln!(output.page, "{:<16}{:.1} s", "took", progress.elapsed().as_secs_f64())?;
    if caught.is_raised() {
        let of = seeds.map(|seeds| format!(" of {seeds}")).unwrap_or_default();
        writeln!(output.page, "Interrupted after {}{of} seeds.", report.tests)?;
        return Ok(INTERRUPTED);
    }
    Ok(status)
}

/// Prints a report, writes it to its files, and returns the exit status.
fn finish(report: &SwarmReport, files: &ReportFiles, output: &mut Output<'_>) -> io::Result<u8> {
    write!(output.page, "{report}")?;
    let mut is_written = true;
    if let Some(path) = &files.json
        && let Err(error) = fs::write(path, serde_json::to_vec_pretty(report)?)
    {
        write_line(output.page, format_args!("{} cannot be written: {error}", path.display()))?;
        is_written = false;
    }
    if let Some(path) = &files.markdown
        && let Err(error) = markdown::append(path, &report.to_markdown())
    {
        write_line(output.page, format_args!("{} cannot be written: {error}", path.display()))?;
        is_written = false;
    }
    if let Some(error) = junit::write(&[report.to_suite()], files.junit.as_deref()) {
        write_line(output.page, error)?;
        is_written = false;
    }
    Ok(if is_written { status_of(report.verdict()) } else { BROKEN })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::options::parse;
    use crate::nemesis::Fault;
    use crate::workload::WorkloadKind;

    /// The arguments as a command of their own.
    #[derive(Debug, clap::Parser)]
    struct Line {
        #[command(flatten)]
        arguments: SwarmArguments,
    }

    fn swarm(line: &str) -> Result<Swarm, Rejection> {
        let line: Line = parse(line.split_whitespace().map(Into::into))?;
        read(line.arguments).map(|plan| plan.swarm)
    }

    fn seeds(swarm: &Swarm) -> (u64, u64) {
        (swarm.seeds.first, swarm.seeds.count)
    }

    #[test]
    fn a_budget_lifts_the_limit_of_seeds_unless_one_is_given() {
        let plan = |line: &str| {
            let line: Line = parse(line.split_whitespace().map(Into::into)).expect("good");
            read(line.arguments).expect("good")
        };
        for (text, seconds) in [("90s", 90), ("10m", 600), ("1.5h", 5400), ("2000ms", 2)] {
            let plan = plan(&format!("-w echo --time-budget {text}"));
            assert_eq!((plan.ends.budget, plan.swarm.seeds.count), (Some(Duration::from_secs(seconds)), u64::MAX));
        }
        let plan = plan("-w echo --time-budget 5s --seeds 7 --until-failure --shard 2/3");
        assert_eq!((plan.ends.at_failure, plan.swarm.seeds.count), (true, 7));
        assert_eq!(plan.swarm.seeds.shard, Shard { number: 2, of: 3 });
    }

    #[test]
    fn the_default_is_a_thousand_seeds_from_1_on_all_cores() {
        let swarm = swarm("-w broadcast").expect("good");
        assert_eq!((swarm.workload, seeds(&swarm)), (WorkloadKind::Broadcast, (1, 1000)));
        assert!(swarm.jobs > 0 && swarm.time_limit.is_none() && swarm.arguments.is_empty());
    }

    #[test]
    fn options_set_every_number_and_the_arguments_of_the_nodes() {
        let line = "-w g-set --seeds 5 --first-seed 70 --jobs 3 --time-limit 4 -- --max-staleness 1s";
        let swarm = swarm(line).expect("good");
        assert_eq!((seeds(&swarm), swarm.jobs, swarm.time_limit), ((70, 5), 3, Some(4)));
        assert_eq!(swarm.config(70).arguments, ["--max-staleness", "1s"]);
        assert_eq!(swarm.config(71).time_limit, Duration::from_secs(4));
    }

    #[test]
    fn nodes_and_faults_can_be_limited() {
        let swarm = swarm("-w broadcast --node-count 3-5 --nemesis kill,skew").expect("good");
        let drawn: Vec<_> = (0..200).map(|seed| swarm.config(seed)).collect();
        for nodes in 3..=5 {
            assert!(drawn.iter().any(|config| config.nodes.len() == nodes));
        }
        let is_allowed = |fault: &Fault| matches!(fault, Fault::Kill | Fault::Skew);
        assert!(drawn.iter().all(|config| (3..=5).contains(&config.nodes.len())));
        assert!(drawn.iter().all(|config| config.nemesis.iter().all(is_allowed)));
        assert!(drawn.iter().any(|config| config.nemesis.len() == 2));
        let swarm = super::tests::swarm("-w broadcast --node-count 1 --nemesis none").expect("good");
        assert_eq!((swarm.config(7).nodes.len(), &*swarm.config(7).nemesis), (1, &[][..]));
    }

    #[test]
    fn loss_and_duplication_can_be_left_out_without_changing_the_rest_of_a_test() {
        let [all, without] =
            ["", "--loss 0 --duplication 0"].map(|line| swarm(&format!("-w g-set {line}")).expect("good"));
        assert!((0..20).any(|seed| all.config(seed) != without.config(seed)));
        for seed in 0..20 {
            assert_eq!(
                without.config(seed),
                crate::runner::TestConfig { loss: 0.0, duplication: 0.0, ..all.config(seed) }
            );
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
            "-w echo --rate 5",
            "-w echo --node-count 0",
            "-w echo --node-count 5-3",
            "-w echo --nemesis kil",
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
