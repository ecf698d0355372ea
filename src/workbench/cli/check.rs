//! `gloomers check`: checks stored histories from gloomers, Maelstrom or other programs.

use std::io::{self, BufRead};
use std::path::{Path, PathBuf};

use clap::Args;
use gossip_gloomers_checker::check::net::{Counts, Traffic};
use gossip_gloomers_checker::check::{self, Verdict};
use gossip_gloomers_checker::edn::{self, Value};
use gossip_gloomers_checker::history::{self, History, decoded, open};
use gossip_gloomers_checker::quote::{one_line, quote};
use gossip_gloomers_checker::text_file;
use gossip_gloomers_diagnosis::explain::Evidence;
use gossip_gloomers_diagnosis::findings::Findings;
use gossip_gloomers_diagnosis::locate::Locations;
use gossip_gloomers_simulator::cluster::program::executable;
use gossip_gloomers_simulator::judge::{Note, StoredJudgement, StoredRules, judge_stored};
use gossip_gloomers_simulator::runner::activity::Activity;
use gossip_gloomers_simulator::workload::{Data, WorkloadKind, shape};

use super::output::warn;
use super::stored_run::{RunError, folder_of, messages};
use super::{Output, print_tested, reject};
use crate::cli::options::{
    ArgumentError, JudgementArguments, Rejection, ValueError, judgement, workload_named, workloads,
};
use crate::exit_status::{BAD_ARGUMENTS, status_of};
use crate::report::no_verdict::print_json_error;
use crate::report::options::ReportOptions;
use crate::report::print::print_report;
use crate::report::screen::Screen;
use crate::report::summary::{SummaryContext, closing, summary, warning_lines};
use crate::time_limit::time_limit;

/// The history file names to look for in a folder, in order of preference. `history.txt` comes last because it has no
/// timestamps.
const HISTORY_FILES: [&str; 7] = [
    "history.edn",
    "history.edn.zst",
    "history.edn.gz",
    "history.json",
    "history.jsonl",
    "history.txt",
    "history.txt.zst",
];

/// The history argument that stands for stdin.
const STDIN: &str = "-";

const AFTER_HELP: &str = "Exit status: 0 if every history is valid, 1 if a history is invalid, 2 if a history is \
    undecided or nothing was checked, 254 for invalid arguments or a file that is not a history of the workload.";

/// Check stored histories from gloomers or Maelstrom (alias: analyze)
#[derive(Debug, Args)]
#[command(after_help = workloads(AFTER_HELP))]
pub(super) struct CheckArguments {
    /// A history file (EDN, JSON or history.txt, optionally compressed), a folder that contains one, or - for stdin
    #[arg(required = true)]
    history: Vec<PathBuf>,
    /// The workload that produced the history (listed below) [default with --checker: custom]
    #[arg(short, long, value_name = "NAME", required_unless_present = "checker")]
    workload: Option<String>,
    /// The value of every register before its first write, in EDN or JSON, or the total of a bank [default: nil]
    #[arg(long, value_name = "V")]
    initial_value: Option<String>,
    /// Disable Maelstrom's rule that every kind of operation must succeed at least once
    #[arg(long)]
    no_stats: bool,
    #[command(flatten)]
    judgement: JudgementArguments,
}

/// The reason why a history cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub(super) enum HistoryError {
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The input is not a well-formed history.
    #[error("{0}")]
    Malformed(String),
    /// The operations do not match the workload or its options.
    #[error("{0}")]
    Mismatch(String),
}

/// The validated arguments, which apply to every history.
struct CheckPlan {
    workload: WorkloadKind,
    /// The checker options. The time budget and the values that the scenario sent are filled in for each history.
    options: check::CheckerOptions,
    rules: StoredRules,
    report: ReportOptions,
    /// A note for each option that the workload does not use.
    unused: Vec<Note>,
}

/// Checks the histories and prints their reports. Returns the exit status for the worst verdict.
pub(super) fn check(arguments: &CheckArguments, output: &mut Output<'_>) -> io::Result<u8> {
    let plan = match CheckPlan::new(arguments) {
        Ok(plan) => plan,
        Err(errors) => return reject(&Rejection::Errors(errors), output),
    };
    let has_overview = arguments.history.len() > 1 && !plan.report.json;
    let (mut verdicts, mut overview) = (Vec::new(), String::new());
    for path in &arguments.history {
        let name = quote(&path.display().to_string());
        if has_overview {
            writeln!(output.writer, "==> {name} <==")?;
        }
        let verdict = plan.check(path, output)?;
        if has_overview {
            writeln!(output.writer)?;
            overview.extend([name.as_str(), "\t", verdict.map_or("not checked", Verdict::word), "\n"]);
        }
        verdicts.push(verdict);
    }
    write!(output.writer, "{overview}")?;
    let worst = verdicts.into_iter().try_fold(Verdict::True, |worst, verdict| Some(worst.merge(verdict?)));
    Ok(worst.map_or(BAD_ARGUMENTS, status_of))
}

impl CheckPlan {
    /// Validates the arguments, or returns all errors.
    fn new(arguments: &CheckArguments) -> Result<Self, Vec<String>> {
        let judgement = judgement(&arguments.judgement);
        let workload = arguments.workload.as_deref().map_or(Ok(WorkloadKind::Custom), workload_named);
        let checker = arguments.judgement.checks.checker.as_ref().map(PathBuf::from);
        let initial = arguments.initial_value.as_deref().map_or(Ok(Value::Nil), initial_value);
        let is_stdin_repeated = arguments.history.iter().filter(|path| *path == Path::new(STDIN)).count() > 1;
        let repeated =
            is_stdin_repeated.then(|| format!("\"{STDIN}\" is given more than once, but stdin can be read only once"));
        let unusable = checker_problem(checker.as_deref(), workload.as_ref().ok().copied());
        let problems: Vec<_> = repeated.into_iter().chain(unusable).collect();
        match (judgement, workload, initial) {
            (Ok((availability, consistency_models, report)), Ok(workload), Ok(initial_value))
                if problems.is_empty() =>
            {
                let options =
                    check::CheckerOptions { availability, consistency_models, initial_value, ..Default::default() };
                let is_strict = arguments.judgement.checks.strict;
                let rules = StoredRules { is_strict, ignores_stats: arguments.no_stats, checker };
                Ok(Self { workload, unused: unused_options(arguments, workload, &options), options, rules, report })
            }
            (judgement, workload, initial) => {
                let invalid = workload.err().into_iter().chain(initial.err());
                let others = invalid.map(|error| error.to_string()).chain(problems);
                Err(judgement.err().into_iter().flatten().chain(others).collect())
            }
        }
    }

    /// Checks one history and prints its report. Returns the verdict, or `None` if the history cannot be checked.
    fn check(&self, path: &Path, output: &mut Output<'_>) -> io::Result<Option<Verdict>> {
        let file = (path != Path::new(STDIN)).then(|| file(path.to_owned()));
        let name = file.as_deref().unwrap_or(path).display().to_string();
        let history = match self.read(file.as_deref()) {
            Ok(history) => history,
            Err(problem) => {
                let problem = format!("{} cannot be checked: {problem}", quote(&name));
                if self.report.json {
                    print_json_error(&problem, output.writer)?;
                } else {
                    output.print(problem)?;
                }
                return Ok(None);
            }
        };
        let activity = Activity::begin("reading the messages");
        let counts = file.as_ref().and_then(|file| counts(&file.with_file_name("results.edn")));
        // A Maelstrom run has neither a message journal nor a scenario.
        let messages = file.as_deref().map(messages);
        if let Some(Err(error @ RunError::UnreadableJournal { .. })) = &messages {
            warn(format_args!("Checking the history without its messages. {error}"));
        }
        let messages = messages.and_then(Result::ok);
        let evidence = messages.as_ref().map(|(setting, journal)| Evidence::new(setting, &history, journal));
        let sent = evidence.as_ref().map_or_else(Vec::new, Evidence::scenario_values);
        let options =
            check::CheckerOptions { budget: time_limit(self.report.check_timeout), sent, ..self.options.clone() };
        let activity = activity.then("checking the history");
        let mut judged = judge_stored(self.workload, &history, &options, counts.as_ref(), &self.rules);
        judged.notes.extend_from_slice(&self.unused);

        let (assessment, edn) = (&judged.assessment, judged.to_edn(&name));
        drop(activity);
        if self.report.json {
            writeln!(output.writer, "{}", edn.to_json())?;
            return Ok(Some(assessment.verdict));
        }
        if let Some((setting, _)) = &messages {
            print_tested(&one_line(&setting.tested), output.writer)?;
        }
        let results = &assessment.results;
        let activity = Activity::begin("explaining the result");
        let explained = match evidence.zip(file.as_deref()) {
            _ if assessment.verdict == Verdict::True => Vec::new(),
            Some((evidence, file)) => {
                let folder = folder_of(file);
                let counts_extended = self.rules.is_strict || !results.workload.requested_violations().is_empty();
                let mut findings = Findings::of(&evidence, Some(results), counts_extended);
                findings.add_locations(&evidence, &Locations::stored(folder));
                findings.short_report(folder)
            }
            None => Findings::of_history(results).full_report(),
        };
        drop(activity);
        let facts = SummaryContext {
            notes: judged.notes.iter().map(ToString::to_string).collect(),
            ..SummaryContext::default()
        };
        let (summary, closing) = (summary(assessment, &facts, output.screen), self.closing(&judged, output.screen));
        print_report(
            output.writer,
            output.screen,
            self.report.verbose.then_some(&edn),
            &explained,
            &summary,
            &closing,
        )?;
        Ok(Some(assessment.verdict))
    }

    /// Reads the history from `file`, or from stdin if there is no file.
    fn read(&self, file: Option<&Path>) -> Result<History, HistoryError> {
        let _activity = Activity::begin("reading the history");
        let history = parsed(file.map_or_else(|| decoded(io::stdin()), open), self.workload)?;
        let initial = &self.options.initial_value;
        if self.workload.descriptor().data != Data::Versions || initial.is_nil() {
            return Ok(history);
        }
        shape::with_initial_as_nil(history, initial).map_err(|error| HistoryError::Mismatch(error.to_string()))
    }

    /// Returns the closing lines of a report. A history that fails only the statistics rule gets its own message, so
    /// that the failure is not mistaken for a consistency violation.
    fn closing(&self, judged: &StoredJudgement, screen: Screen) -> String {
        if !judged.fails_only_stats() {
            return closing(&judged.assessment, None, screen);
        }
        let uses_registers = self.workload.descriptor().data == Data::Registers;
        let passes = match (self.rules.checker.is_some(), uses_registers) {
            (true, _) => "passes the checkers",
            (false, true) => "is linearizable",
            (false, false) => "passes the workload's checker",
        };
        let message = format!(
            "The history {passes}, but it fails Maelstrom's statistics rule that every kind of operation must succeed \
             at least once. Pass --no-stats to disable that rule."
        );
        format!("{}{}", warning_lines(&judged.assessment, screen), screen.wrap(&message, 0))
    }
}

/// Returns the reason why the checker program cannot be used, or why the workload needs one.
fn checker_problem(checker: Option<&Path>, workload: Option<WorkloadKind>) -> Option<String> {
    match checker {
        Some(path) => executable(path).err().map(|why| format!("{} cannot be executed: {why}", path.display())),
        None => (workload == Some(WorkloadKind::Custom))
            .then(|| "-w custom checks nothing by itself; give a program with --checker".to_owned()),
    }
}

/// Parses `--initial-value`. A bare word is read as a string because the shell strips the quotes around it.
fn initial_value(text: &str) -> Result<Value, ArgumentError> {
    match edn::read(text) {
        Ok(Value::Symbol(word)) => Ok(Value::Str(word)),
        Ok(value) => Ok(value),
        Err(error) => Err(ArgumentError::invalid("initial-value", &quote(text), ValueError::parser(error))),
    }
}

/// Returns a note for each given option that the workload does not use.
fn unused_options(arguments: &CheckArguments, workload: WorkloadKind, options: &check::CheckerOptions) -> Vec<Note> {
    let (data, given) = (workload.descriptor().data, &arguments.judgement);
    let has_time_limit = given.checks.checker.is_some() || workload.searches();
    let unused = [
        ("--initial-value", arguments.initial_value.is_some() && !workload.uses_initial_value()),
        ("--check-timeout", given.checks.check_timeout.is_some() && !has_time_limit),
        ("--strict", given.checks.strict && matches!(data, Data::Nothing | Data::Ids)),
    ];
    let unused =
        unused.into_iter().filter(|(_, is_unused)| *is_unused).map(|(name, _)| Note::UnusedOption(name, workload));
    let models =
        given.checks.consistency_models.first().and_then(|_| workload.unused_models(&options.consistency_models));
    models.map(Note::NotChecked).into_iter().chain(unused).collect()
}

/// Reads the message counts from a results file, because a history does not contain them.
fn counts(results: &Path) -> Option<Counts> {
    let results = edn::read(&text_file::read(results).ok()?).ok()?;
    let net = results.get("net")?;
    let traffic = |group: &str| {
        let count = |key: &str| usize::try_from(net.get(group)?.get(key)?.as_int()?).ok();
        Some(Traffic { send: count("send-count")?, recv: count("recv-count")?, msg: count("msg-count")? })
    };
    Some(Counts { all: traffic("all")?, clients: traffic("clients")?, servers: traffic("servers")? })
}

/// Returns the history file in `path` if it is a folder, and otherwise `path` itself.
pub(super) fn file(path: PathBuf) -> PathBuf {
    if !path.is_dir() {
        return path;
    }
    let mut files = HISTORY_FILES.iter().map(|name| path.join(name));
    files.find(|file| file.exists()).unwrap_or_else(|| path.join(HISTORY_FILES[0]))
}

/// Reads a history and checks that its operations belong to the workload.
pub(super) fn history(file: &Path, workload: WorkloadKind) -> Result<History, HistoryError> {
    parsed(open(file), workload)
}

fn parsed(text: io::Result<Box<dyn BufRead>>, workload: WorkloadKind) -> Result<History, HistoryError> {
    let history = history::read(text?).map_err(|error| HistoryError::Malformed(error.to_string()))?;
    shape::prepared(workload, history).map_err(|error| HistoryError::Mismatch(error.to_string()))
}
