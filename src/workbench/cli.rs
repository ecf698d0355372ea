//! The commands of `gloomers`, and their exit statuses (protocol §4.7).

mod challenges;
mod check;
mod completions;
mod determinism;
mod experiments;
mod explain;
mod manual;
pub mod options;
mod output;
mod progress;
mod prompt;
mod swarm;

use std::ffi::OsString;
use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use clap::{Args, CommandFactory as _, Parser, Subcommand};

use crate::cli::options::{
    Options, Rejection, TestArguments, did_you_mean, heading, parse, without_command, workloads,
};
use crate::cli::output::ReportWriter;
use crate::cli::progress::Progress;
use crate::cluster::Halt;
use crate::cluster::crash_output::excerpt;
use crate::cluster::processes::Interrupts;
use crate::judge::Judgement;
use crate::quote::one_line;
use crate::report::finish::{BROKEN, Failed, INTERRUPTED, VALID, finish, report_broken};
use crate::report::screen::{Color, Screen, hanging};
use crate::report::store::{ERROR, ROOT, RunFolder};
use crate::runner::{Host, Outcome, Subject, TestConfig, TestError, execute};
use crate::terminal::{self, write_line};
use crate::workload::WorkloadKind;

/// The exit status of bad arguments.
pub const BAD_ARGUMENTS: u8 = 254;

/// The exit status if a test comes out otherwise the second time.
pub const DIFFERENT: u8 = 3;

const EXAMPLES: &str = "
  gloomers test -w broadcast --node-count 25 --rate 100 --latency 100
  gloomers test -w echo --bin ./my-node
  gloomers check store/latest -w broadcast
  gloomers explain store/latest
  gloomers swarm -w broadcast --seeds 1000";

/// Tests the nodes of a distributed system as Maelstrom does, without a JVM
#[derive(Debug, Parser)]
#[command(name = "gloomers", version, subcommand_required = true, arg_required_else_help = true)]
#[command(after_help = workloads(&(heading("Examples") + EXAMPLES)))]
struct Gloomers {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    #[command(flatten)]
    Reporting(Reporting),
    Node(NodeArguments),
}

/// The commands other than `node`, which print a report and return an exit status.
#[derive(Debug, Subcommand)]
enum Reporting {
    Test(Box<TestArguments>),
    #[command(alias = "analyze")]
    Check(check::CheckArguments),
    Explain(explain::ExplainArguments),
    Challenges(challenges::ChallengesArguments),
    Swarm(Box<swarm::SwarmArguments>),
    Completions(completions::CompletionsArguments),
    Man(manual::ManArguments),
    /// The store was served once; its pages need no server.
    #[command(hide = true)]
    Serve(ServeArguments),
}

/// Whatever `gloomers serve` took.
#[derive(Debug, Args)]
struct ServeArguments {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    ignored: Vec<String>,
}

/// Runs the built-in node for a workload, on stdin and stdout, until the end of input
#[derive(Debug, Args)]
#[command(after_help = workloads(""))]
struct NodeArguments {
    /// Whose node to be: one of those below
    #[arg(value_name = "WORKLOAD")]
    workload: String,
    /// Arguments for the node
    #[arg(value_name = "ARGUMENTS")]
    arguments: Vec<String>,
}

/// The outputs of a command.
pub struct Output<'a> {
    /// The report for people: stdout.
    pub page: &'a mut dyn Write,
    /// What it appears on.
    pub screen: Screen,
    /// The folder of all runs.
    pub store: &'a Path,
}

/// Runs `gloomers` with the arguments of this process.
#[must_use]
pub fn main() -> ExitCode {
    let mut arguments: Vec<_> = std::env::args_os().skip(1).collect();
    let is_node = leave_to_node(&mut arguments);
    match command(&arguments) {
        Ok(Command::Node(arguments)) => node(arguments),
        // A node must print nothing but protocol messages to stdout.
        Err(Rejection::Errors(errors)) if is_node => {
            errors.iter().for_each(terminal::note);
            ExitCode::from(BAD_ARGUMENTS)
        }
        Ok(Command::Reporting(command)) => {
            // What only shows something again may be cut off by `head`.
            let is_shown_once = !matches!(command, Reporting::Explain(_));
            reporting(is_shown_once, |output| run(command, output))
        }
        Err(rejection) => reporting(false, |output| reject(&rejection, output)),
    }
}

/// Marks the arguments after `node WORKLOAD`, even --help, as those of the node; returns whether it is this command.
fn leave_to_node(words: &mut Vec<OsString>) -> bool {
    let is_node = words.first().is_some_and(|first| first == "node");
    if is_node && words.len() > 2 {
        words.insert(2, "--".into());
    }
    is_node
}

/// Reads the words after `gloomers`.
fn command(words: &[OsString]) -> Result<Command, Rejection> {
    match parse(words.iter().cloned()) {
        Ok(Gloomers { command }) => Ok(command),
        Err(Rejection::Errors(errors)) => {
            let meant = without_command(&Gloomers::command(), words);
            Err(Rejection::Errors(meant.map_or(errors, |meant| vec![meant])))
        }
        Err(help) => Err(help),
    }
}

/// Runs a command with its report on stdout, or on stderr once stdout fails.
fn reporting(outlives_reader: bool, command: impl FnOnce(&mut Output<'_>) -> io::Result<u8>) -> ExitCode {
    // A file beyond the size limit shall be a write error, as on a full disk, instead of ending this process.
    signal_hook::flag::register(signal_hook::consts::SIGXFSZ, Arc::new(AtomicBool::new(false))).ok();
    let mut page = ReportWriter::new(io::stdout().lock(), io::stderr(), outlives_reader).on(output::screen());
    let mut output = Output { page: &mut page, screen: output::screen(), store: ROOT.as_ref() };
    let status = command(&mut output).unwrap_or_else(|error| {
        terminal::note(error);
        BROKEN
    });
    page.flush().ok();
    ExitCode::from(status)
}

fn node(NodeArguments { workload, arguments }: NodeArguments) -> ExitCode {
    if let Ok(kind) = WorkloadKind::named(&workload) {
        return kind.node().run_with(&mut arguments.into_iter());
    }
    let known = WorkloadKind::ALL.map(WorkloadKind::name);
    let (names, hint) = (known.join(", "), did_you_mean(&workload, &known));
    terminal::note(format_args!("There is no built-in node for {workload:?}, only for {names}{hint}"));
    ExitCode::from(BAD_ARGUMENTS)
}

/// Runs a command and returns its exit status.
fn run(command: Reporting, output: &mut Output<'_>) -> io::Result<u8> {
    match command {
        Reporting::Test(arguments) => test(&arguments, output),
        Reporting::Check(arguments) => check::check(&arguments, output),
        Reporting::Explain(arguments) => explain::explain(&arguments, output),
        Reporting::Challenges(arguments) => challenges::challenges(&arguments, output),
        Reporting::Swarm(arguments) => swarm::swarm(*arguments, output),
        Reporting::Completions(arguments) => completions::completions(&arguments, output),
        Reporting::Man(arguments) => manual::man(&arguments, output),
        Reporting::Serve(ServeArguments { ignored: _ }) => {
            let why =
                "gloomers serve has ended: the pages need no server. Open store/index.html in a browser.".to_owned();
            reject(&Rejection::Errors(vec![why]), output)
        }
    }
}

/// Prints the errors of a command line, or the help, and returns the exit status.
fn reject(rejection: &Rejection, output: &mut Output<'_>) -> io::Result<u8> {
    let (text, status) = match rejection {
        Rejection::Help(help) => (help, VALID),
        Rejection::Nothing(help) => (help, BAD_ARGUMENTS),
        Rejection::Errors(errors) => {
            for error in errors {
                writeln!(output.page, "{}", hanging(error.trim_end()))?;
            }
            return Ok(BAD_ARGUMENTS);
        }
    };
    if matches!(output.screen, Screen::Terminal { colors: true, .. }) {
        write!(output.page, "{}", text.ansi())?;
    } else {
        write!(output.page, "{text}")?;
    }
    Ok(status)
}

fn test(arguments: &TestArguments, output: &mut Output<'_>) -> io::Result<u8> {
    let mut options = match options::read(arguments) {
        Ok(options) => options,
        Err(rejection) => return reject(&rejection, output),
    };
    for note in options.notes.iter().filter(|_| !options.report.json) {
        write_line(output.page, note)?;
    }
    let interrupts = Interrupts::new()?;
    let first = options.seed.unwrap_or_else(|| u64::from(rand::random::<u32>()));
    for number in 0..options.test_count {
        options.config.seed = first.wrapping_add(number);
        let (status, store) = run_test(&options, &interrupts, output)?;
        let repeated = store.filter(|_| options.check_determinism && status != INTERRUPTED);
        let status = match repeated {
            Some(first) => repeat(&options, &interrupts, &first, status, output)?,
            None => status,
        };
        if status != VALID {
            return Ok(status);
        }
    }
    Ok(VALID)
}

/// Runs a test again and compares the two; returns the exit status of the first, unless they differ.
fn repeat(
    options: &Options,
    interrupts: &Interrupts,
    first: &RunFolder,
    status: u8,
    output: &mut Output<'_>,
) -> io::Result<u8> {
    let mut again = Output { page: &mut io::sink(), screen: Screen::File, store: output.store };
    let (status_again, second) = run_test(options, interrupts, &mut again)?;
    let Some(second) = second.filter(|_| status_again != INTERRUPTED) else { return Ok(status_again) };
    let difference = determinism::compare([first.folder(), second.folder()])?;
    let message = match &difference {
        None => "a second run is the same, byte for byte".to_owned(),
        Some(difference) => {
            format!("a second run, in {}, differs in {difference}", second.folder().display())
        }
    };
    // With --json, the page has nothing but results.
    let page: &mut dyn Write = if options.report.json { &mut terminal::Stderr::default() } else { output.page };
    format!("{:<16}{message}", "determinism").lines().try_for_each(|line| write_line(page, format_args!("{line}")))?;
    Ok(if difference.is_some() { DIFFERENT } else { status })
}

/// Runs a test and reports on it; returns its exit status, and its files if it began.
fn run_test(
    options: &Options,
    interrupts: &Interrupts,
    output: &mut Output<'_>,
) -> io::Result<(u8, Option<RunFolder>)> {
    let Options { config, report, .. } = options;
    if !report.json {
        let color = if config.subject == Subject::Builtin { Color::Yellow } else { Color::Plain };
        name_tested(&output.screen.paint(color, &config.tested()), output.page)?;
        writeln!(output.page, "{:<16}{}", "seed", config.seed)?;
        output.page.flush()?;
    }
    if let Err(why) = config.executable() {
        stop(options, &why.to_string(), output.page)?;
        return Ok((BROKEN, None));
    }
    let mut store = create_store(output, config);
    let status = match run_in_folder(options, &store, interrupts) {
        Ok(outcome) => {
            let find = |failed: &Failed<'_>| experiments::cause(options, interrupts, failed);
            let status = finish(outcome, config, report, &mut store, (output.page, output.screen), &find)?.status;
            // Experiments that Ctrl-C has skipped would differ from those of another run.
            if options.check_determinism && interrupts.catch().is_raised() { INTERRUPTED } else { status }
        }
        Err(TestError::Halt(Halt::Interrupted)) => {
            stop(options, "Interrupted; all nodes have been ended.", output.page)?;
            INTERRUPTED
        }
        Err(failure) => {
            store.write(ERROR, |file| writeln!(file, "{failure}"));
            let mut written = Vec::new();
            if let TestError::Unready { node, output_tail, .. } = &failure
                && !output_tail.stderr.is_empty()
            {
                written.push(format!("{} wrote to stderr:", one_line(node)));
                written.extend(output_tail.stderr.iter().map(|line| format!("    {line}")));
            }
            let signature = Judgement::of_error(&failure).failure().map(|failure| failure.signature);
            report_broken(config, report, (&failure.to_string(), signature.as_ref()), &written, output.page)?;
            if !report.json {
                print_failure(&failure, &store, output)?;
            }
            BROKEN
        }
    };
    Ok((status, Some(store)))
}

/// Prints whose nodes were tested, if that is known: the first line of each result.
fn name_tested(tested: &str, page: &mut dyn Write) -> io::Result<()> {
    if tested.is_empty() { Ok(()) } else { writeln!(page, "{:<16}{tested}", "tested") }
}

/// Reports, to people or programs, that a test has no verdict and why.
fn stop(Options { config, report, .. }: &Options, why: &str, page: &mut dyn Write) -> io::Result<()> {
    report_broken(config, report, (why, None), &[], page)?;
    if report.json { Ok(()) } else { write_line(page, why) }
}

/// Prints why a test could not be run, after what the node to blame wrote about it.
fn print_failure(
    failure: &TestError,
    store: &RunFolder,
    Output { page, screen, .. }: &mut Output<'_>,
) -> io::Result<()> {
    if let TestError::Unready { node, output_tail, .. } = failure
        && let lines @ [_, ..] = &*excerpt(&output_tail.stderr)
    {
        write_line(page, format_args!("{node} wrote to stderr:"))?;
        lines.iter().try_for_each(|line| write_line(page, format_args!("    {line}")))?;
    }
    let logs = store.node_logs();
    let has_text =
        |log: io::Result<std::fs::DirEntry>| log.and_then(|log| log.metadata()).is_ok_and(|file| file.len() > 0);
    if std::fs::read_dir(&logs).is_ok_and(|mut files| files.any(has_text)) {
        write_line(page, format_args!("All that nodes wrote to stderr is in {}", logs.display()))?;
    }
    writeln!(page, "{}", screen.wrap(&format!("The test could not be run: {failure}"), 4))
}

/// Creates the folder of a run; warns at once if that fails.
fn create_store(output: &Output<'_>, config: &TestConfig) -> RunFolder {
    let store = RunFolder::create(output.store, config.workload.name());
    for why in store.missing() {
        terminal::note(why);
    }
    store
}

/// Runs a test with its progress shown, and with the nodes' logs and data in the folder of the run.
fn run_in_folder(options: &Options, store: &RunFolder, interrupts: &Interrupts) -> Result<Outcome, TestError> {
    let (logs, data) = (Some(store.node_logs()), Some(store.path("data")));
    let host = Host { logs, data, log_stderr: options.log_stderr, interrupts: Some(interrupts) };
    let mut progress = Progress::new(options);
    if options.config.virtual_time {
        // In real time the cluster itself waits for Ctrl-C.
        progress = progress.in_virtual_time().until(interrupts.catch());
    }
    let ran = execute(&options.config, &host, &mut progress);
    keep(&progress, store);
    ran
}

/// Writes what was done at the prompt as a scenario, next to the results.
fn keep(progress: &Progress<'_>, store: &RunFolder) {
    let Some(scenario) = progress.scenario() else { return };
    let path = store.folder().join("scenario.toml");
    let kept = std::fs::write(&path, scenario.to_toml());
    let how = kept.map_or_else(|why| format!("cannot be kept: {why}"), |()| format!("is in {}", path.display()));
    terminal::note(format_args!("What was done {how}; --scenario FILE does it again"));
}

#[cfg(test)]
pub(crate) mod tests;
