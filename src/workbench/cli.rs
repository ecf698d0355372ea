//! The `gloomers` commands and their exit statuses (protocol §4.7).

mod challenges;
mod check;
mod completions;
mod debug;
mod determinism;
mod experiments;
mod explain;
mod manual;
pub mod options;
mod output;
mod progress;
mod prompt;
mod server;
mod slow_start;
mod stored_run;
mod supervisor;
mod swarm;

use std::ffi::OsString;
use std::fmt::Display;
use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use clap::{Args, CommandFactory as _, Parser, Subcommand};
use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_checker::terminal::{self, write_line};
use gossip_gloomers_diagnosis::locate::Locations;
use gossip_gloomers_simulator::cluster::Halt;
use gossip_gloomers_simulator::cluster::crash_output::excerpt;
use gossip_gloomers_simulator::cluster::processes::{SignalHandlers, interrupts};
use gossip_gloomers_simulator::judge::Judgement;
use gossip_gloomers_simulator::runner::activity::Activity;
use gossip_gloomers_simulator::runner::culprit;
use gossip_gloomers_simulator::runner::{HostResources, NodeSource, Outcome, TestConfig, TestError, execute};
use gossip_gloomers_simulator::workload::WorkloadKind;

use crate::cli::options::{
    Rejection, TestArguments, TestOptions, did_you_mean, heading, parse, suggest_command, workloads,
};
use crate::cli::output::{HANGING_INDENT, ReportWriter, warn, wrap_message};
use crate::cli::progress::TestProgress;
use crate::report::finish::{BROKEN, FailedTest, INTERRUPTED, VALID, finish, report_broken};
use crate::report::screen::{Color, Screen};
use crate::report::store::{ERROR, ROOT, RunFolder};
use crate::report::stored_test;

/// The exit status for invalid arguments.
pub const BAD_ARGUMENTS: u8 = 254;

/// The exit status when `--check-determinism` finds that two runs of a test differ.
pub const NONDETERMINISTIC: u8 = 3;

/// The width of the label column in lines such as `seed            1`.
const LABEL_WIDTH: usize = 16;

const EXAMPLES: &str = "
  gloomers test -w broadcast --node-count 25 --rate 100 --latency 100
  gloomers test -w echo --bin ./my-node
  gloomers check store/latest -w broadcast
  gloomers explain store/latest
  gloomers swarm -w broadcast --seeds 1000";

/// Test the nodes of a distributed system the way Maelstrom does, without a JVM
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
    Reporting(ReportingCommand),
    Node(NodeArguments),
    #[command(hide = true)]
    RunServer(server::ServerArguments),
}

/// The commands that print a report and return an exit status: all except those that run as a node.
#[derive(Debug, Subcommand)]
enum ReportingCommand {
    Test(Box<TestArguments>),
    #[command(alias = "analyze")]
    Check(check::CheckArguments),
    Explain(explain::ExplainArguments),
    Debug(debug::DebugArguments),
    Challenges(challenges::ChallengesArguments),
    Swarm(Box<swarm::SwarmArguments>),
    Completions(completions::CompletionsArguments),
    Man(manual::ManArguments),
    /// Removed: reports no longer need a web server.
    #[command(hide = true)]
    Serve(ServeArguments),
}

/// Accepts any arguments, so that an old `gloomers serve` command line gets an explanation instead of a parse error.
#[derive(Debug, Args)]
struct ServeArguments {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    ignored: Vec<String>,
}

/// Run the built-in node for a workload on stdin and stdout until the input ends
#[derive(Debug, Args)]
#[command(after_help = workloads(""))]
struct NodeArguments {
    /// The workload to serve (listed below)
    #[arg(value_name = "WORKLOAD")]
    workload: String,
    /// Arguments for the node
    #[arg(value_name = "ARGUMENTS")]
    arguments: Vec<String>,
}

/// The destinations of a command's output.
pub struct Output<'a> {
    /// The writer for the report, normally stdout.
    pub writer: &'a mut dyn Write,
    /// The kind of display that the report is written to, which determines its width and colors.
    pub screen: Screen,
    /// The folder that contains all run folders.
    pub store: &'a Path,
}

impl Output<'_> {
    /// Prints prose, wrapped to the width of the screen. Control characters in it, including newlines, are escaped.
    fn print(&mut self, text: impl Display) -> io::Result<()> {
        writeln!(self.writer, "{}", self.screen.wrap(&text.to_string(), HANGING_INDENT))
    }
}

/// Runs `gloomers` with the arguments of this process.
#[must_use]
pub fn main() -> ExitCode {
    let mut arguments: Vec<_> = std::env::args_os().skip(1).collect();
    let is_node = separate_node_arguments(&mut arguments);
    match command(&arguments) {
        Ok(Command::Node(arguments)) => node(arguments),
        Ok(Command::RunServer(arguments)) => server::run(&arguments),
        // A node must print nothing but protocol messages to stdout.
        Err(Rejection::Errors(errors)) if is_node => {
            errors.iter().for_each(warn);
            ExitCode::from(BAD_ARGUMENTS)
        }
        Ok(Command::Reporting(command)) => {
            // `explain` can be rerun at any time, so its remaining output may be discarded if the reader closes the
            // pipe, as `head` does.
            let survives_closed_pipe = !matches!(command, ReportingCommand::Explain(_));
            with_report_output(survives_closed_pipe, |output| run_supervised(command, output))
        }
        Err(rejection) => with_report_output(false, |output| reject(&rejection, output)),
    }
}

/// Inserts `--` after `node WORKLOAD`, so that all later arguments, even `--help`, go to the node. Returns whether the
/// command is `node`.
fn separate_node_arguments(words: &mut Vec<OsString>) -> bool {
    let is_node = words.first().is_some_and(|first| first == "node");
    if is_node && words.len() > 2 {
        words.insert(2, "--".into());
    }
    is_node
}

/// Parses the arguments that follow `gloomers`.
fn command(words: &[OsString]) -> Result<Command, Rejection> {
    match parse(words.iter().cloned()) {
        Ok(Gloomers { command }) => Ok(command),
        Err(Rejection::Errors(errors)) => {
            let suggestion = suggest_command(&Gloomers::command(), words);
            Err(Rejection::Errors(suggestion.map_or(errors, |suggestion| vec![suggestion])))
        }
        Err(help) => Err(help),
    }
}

/// Runs a command that prints its report to stdout, falling back to stderr if stdout fails.
fn with_report_output(survives_closed_pipe: bool, command: impl FnOnce(&mut Output<'_>) -> io::Result<u8>) -> ExitCode {
    // Catching SIGXFSZ turns an exceeded file size limit into a write error, like a full disk. By default the signal
    // would kill this process.
    signal_hook::flag::register(signal_hook::consts::SIGXFSZ, Arc::new(AtomicBool::new(false))).ok();
    let mut out = ReportWriter::new(io::stdout().lock(), io::stderr(), survives_closed_pipe).on(output::screen());
    let mut output = Output { writer: &mut out, screen: output::screen(), store: ROOT.as_ref() };
    let status = command(&mut output).unwrap_or_else(|error| {
        warn(error);
        BROKEN
    });
    out.flush().ok();
    ExitCode::from(status)
}

fn node(NodeArguments { workload, arguments }: NodeArguments) -> ExitCode {
    if let Some(node) = WorkloadKind::named(&workload).ok().and_then(WorkloadKind::node) {
        return node.run_with(&mut arguments.into_iter());
    }
    let known = WorkloadKind::MAELSTROM.map(WorkloadKind::name);
    let (names, hint) = (known.join(", "), did_you_mean(&workload, &known));
    warn(format_args!("There is no built-in node for {workload:?}. The workloads are {names}{hint}"));
    ExitCode::from(BAD_ARGUMENTS)
}

/// Runs a command that Ctrl-C ends in any phase, and returns its exit status.
fn run_supervised(command: ReportingCommand, output: &mut Output<'_>) -> io::Result<u8> {
    if let Err(error) = supervisor::start() {
        return reject(&Rejection::error(error), output);
    }
    let status = run(command, output)?;
    Ok(if interrupts::is_raised() { INTERRUPTED } else { status })
}

/// Runs a command and returns its exit status.
fn run(command: ReportingCommand, output: &mut Output<'_>) -> io::Result<u8> {
    match command {
        ReportingCommand::Test(arguments) => test(&arguments, output),
        ReportingCommand::Check(arguments) => check::check(&arguments, output),
        ReportingCommand::Explain(arguments) => explain::explain(&arguments, output),
        ReportingCommand::Debug(arguments) => debug::debug(&arguments, output),
        ReportingCommand::Challenges(arguments) => challenges::challenges(&arguments, output),
        ReportingCommand::Swarm(arguments) => swarm::swarm(*arguments, output),
        ReportingCommand::Completions(arguments) => completions::completions(&arguments, output),
        ReportingCommand::Man(arguments) => manual::man(&arguments, output),
        ReportingCommand::Serve(ServeArguments { ignored: _ }) => {
            let message = "gloomers serve was removed because reports no longer need a server. Open store/index.html \
                           in a browser.";
            reject(&Rejection::error(message), output)
        }
    }
}

/// Prints the help or the errors for a command line that is not executed, and returns the exit status.
fn reject(rejection: &Rejection, output: &mut Output<'_>) -> io::Result<u8> {
    let (text, status) = match rejection {
        Rejection::Help(help) => (help, VALID),
        Rejection::NoCommand(help) => (help, BAD_ARGUMENTS),
        Rejection::Errors(errors) => {
            for error in errors {
                writeln!(output.writer, "{}", wrap_message(output.screen, error))?;
            }
            return Ok(BAD_ARGUMENTS);
        }
    };
    if matches!(output.screen, Screen::Terminal { colors: true, .. }) {
        write!(output.writer, "{}", text.ansi())?;
    } else {
        write!(output.writer, "{text}")?;
    }
    Ok(status)
}

fn test(arguments: &TestArguments, output: &mut Output<'_>) -> io::Result<u8> {
    let mut options = match options::read(arguments) {
        Ok(options) => options,
        Err(rejection) => return reject(&rejection, output),
    };
    for note in options.notes.iter().filter(|_| !options.report.json) {
        output.print(note)?;
    }
    if options.quiet {
        supervisor::be_quiet();
    }
    let interrupts = SignalHandlers::new()?;
    let first = options.seed.unwrap_or_else(|| u64::from(rand::random::<u32>()));
    for number in 0..options.test_count {
        options.config.seed = first.wrapping_add(number);
        let (status, store, _) = run_test(&options, &interrupts, output)?;
        let repeated = store.filter(|_| options.check_determinism && status != INTERRUPTED);
        let status = match repeated {
            Some(first) => check_determinism(&options, &interrupts, &first, status, output)?,
            None => status,
        };
        if status != VALID {
            return Ok(status);
        }
    }
    Ok(VALID)
}

/// Runs a test a second time and compares the two runs. Returns `status`, the exit status of the first run, unless the
/// runs differ or the second one does not finish.
fn check_determinism(
    options: &TestOptions,
    interrupts: &SignalHandlers,
    first: &RunFolder,
    status: u8,
    output: &mut Output<'_>,
) -> io::Result<u8> {
    let mut again = Output { writer: &mut io::sink(), screen: Screen::Redirected, store: output.store };
    let (status_again, second, is_inexact) = run_test(options, interrupts, &mut again)?;
    let Some(second) = second.filter(|_| status_again != INTERRUPTED) else { return Ok(status_again) };
    let activity = Activity::begin("comparing the two runs");
    let difference = determinism::compare([first.folder(), second.folder()])?;
    drop(activity);
    let message = match &difference {
        None => "a second run was identical, byte for byte".to_owned(),
        Some(difference) => {
            let remark = if is_inexact { ", which depended on real time," } else { "" };
            format!("a second run ({}){remark} differs in {difference}", second.folder().display())
        }
    };
    // With --json, stdout contains only results.
    let out: &mut dyn Write = if options.report.json { &mut terminal::Stderr::default() } else { output.writer };
    let mut lines = message.lines();
    let summary = format!("{:<LABEL_WIDTH$}{}", "determinism", lines.next().expect("the message is not empty"));
    writeln!(out, "{}", output.screen.wrap(&summary, LABEL_WIDTH))?;
    // The remaining lines quote the two files, so they are not wrapped.
    lines.try_for_each(|line| write_line(out, line))?;
    Ok(if difference.is_some() { NONDETERMINISTIC } else { status })
}

/// Runs a test and prints its report. Returns the exit status, the run folder if the test was started, and whether
/// the run is known to have depended on real time.
fn run_test(
    options: &TestOptions,
    interrupts: &SignalHandlers,
    output: &mut Output<'_>,
) -> io::Result<(u8, Option<RunFolder>, bool)> {
    let TestOptions { config, report, .. } = options;
    if !report.json {
        let color = if config.subject == NodeSource::Builtin { Color::Yellow } else { Color::Plain };
        print_tested(&output.screen.paint(color, &config.describe_nodes()), output.writer)?;
        writeln!(output.writer, "{:<LABEL_WIDTH$}{}", "seed", config.seed)?;
        output.writer.flush()?;
    }
    if let Err(why) = config.resolved() {
        report_aborted(options, &why.to_string(), output)?;
        return Ok((BROKEN, None, false));
    }
    let mut store = create_store(output, config);
    let ran = run_in_folder(options, &store, interrupts);
    let is_inexact = ran.as_ref().is_ok_and(|outcome| !outcome.extended.is_exact);
    let status = match ran {
        Ok(outcome) => {
            let find = |failed: &FailedTest<'_>| experiments::cause(options, interrupts, failed);
            let status = finish(outcome, config, report, &mut store, (output.writer, output.screen), &find)?.status;
            // Ctrl-C may have skipped experiments without changing the verdict. No further run may follow.
            if interrupts::is_raised() { INTERRUPTED } else { status }
        }
        Err(TestError::Halt(Halt::Interrupted)) => {
            report_aborted(options, "Interrupted. All nodes have been stopped.", output)?;
            INTERRUPTED
        }
        Err(failure) => {
            store.write(ERROR, |file| writeln!(file, "{failure}"));
            let mut written = Vec::new();
            if let Some((node, output_tail)) = culprit(&failure)
                && !output_tail.stderr.is_empty()
            {
                written.push(format!("{} wrote to stderr:", one_line(node)));
                written.extend(output_tail.stderr.iter().map(|line| format!("    {line}")));
            }
            let activity = Activity::begin("replaying the test to find source lines");
            let places: Vec<_> = Locations::of_error(config, &failure).lines().collect();
            drop(activity);
            written.extend(places.iter().map(|line| one_line(line).into_owned()));
            let signature = Judgement::of_error(&failure).failure().map(|failure| failure.signature);
            report_broken(config, report, (&failure.to_string(), signature.as_ref()), &written, output.writer)?;
            if !report.json {
                print_failure(&failure, &places, &store, output)?;
            }
            BROKEN
        }
    };
    Ok((status, Some(store), is_inexact))
}

/// Prints the first line of a result, which names the program under test. Prints nothing if the program is unknown.
fn print_tested(tested: &str, out: &mut dyn Write) -> io::Result<()> {
    if tested.is_empty() { Ok(()) } else { writeln!(out, "{:<LABEL_WIDTH$}{tested}", "tested") }
}

/// Reports, in every requested format, why a test ended without a verdict.
fn report_aborted(
    TestOptions { config, report, .. }: &TestOptions,
    reason: &str,
    output: &mut Output<'_>,
) -> io::Result<()> {
    report_broken(config, report, (reason, None), &[], output.writer)?;
    if report.json { Ok(()) } else { output.print(reason) }
}

/// Prints why a test could not be run, followed by the stderr output of the node that caused the failure and the
/// `places` in its source code.
fn print_failure(failure: &TestError, places: &[String], store: &RunFolder, output: &mut Output<'_>) -> io::Result<()> {
    output.print(format_args!("The test could not be run: {failure}"))?;
    if let Some((node, output_tail)) = culprit(&failure)
        && let lines @ [_, ..] = &*excerpt(&output_tail.stderr)
    {
        output.print(format_args!("{node} wrote to stderr:"))?;
        lines.iter().try_for_each(|line| write_line(output.writer, format_args!("    {line}")))?;
    }
    places.iter().try_for_each(|line| write_line(output.writer, one_line(line)))?;
    let logs = store.node_logs();
    let has_text =
        |log: io::Result<std::fs::DirEntry>| log.and_then(|log| log.metadata()).is_ok_and(|file| file.len() > 0);
    if std::fs::read_dir(&logs).is_ok_and(|mut files| files.any(has_text)) {
        output.print(format_args!("The nodes' full stderr output is in {}", logs.display()))?;
    }
    Ok(())
}

/// Creates the run folder, and warns immediately if that fails.
fn create_store(output: &Output<'_>, config: &TestConfig) -> RunFolder {
    let store = RunFolder::create(output.store, config.workload.name());
    for why in store.write_errors() {
        warn(why);
    }
    store
}

/// Runs a test and shows its progress. The nodes' logs and data go into the run folder.
fn run_in_folder(options: &TestOptions, store: &RunFolder, interrupts: &SignalHandlers) -> Result<Outcome, TestError> {
    let (logs, data, files) = (Some(store.node_logs()), Some(store.path("data")), Some(store.path("files")));
    let host =
        HostResources { logs, data, files, log_stderr: options.log_stderr, interrupts: Some(interrupts), probe: None };
    let mut progress = TestProgress::new(options).until(interrupts.catch());
    if options.config.virtual_time {
        progress = progress.in_virtual_time();
    }
    let ran = execute(&options.config, &host, &mut progress);
    progress.note_slow_start(&options.config);
    save_scenario(&progress, store);
    ran
}

/// Saves the actions entered at the prompt as a scenario file in the run folder.
fn save_scenario(progress: &TestProgress<'_>, store: &RunFolder) {
    let Some(scenario) = progress.scenario() else { return };
    let path = store.path(stored_test::SCENARIO);
    match std::fs::write(&path, scenario.to_toml()) {
        Ok(()) => warn(format_args!("Saved this session to {}. Replay it with --scenario FILE.", path.display())),
        Err(error) => warn(format_args!("Cannot save this session to {}: {error}", path.display())),
    }
}

#[cfg(test)]
pub(crate) mod tests;
