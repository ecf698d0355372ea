//! `gloomers check`: checks stored histories from gloomers, Maelstrom or other programs.

mod recorded;

use std::fmt::Display;
use std::io::{self, BufRead};
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use gossip_gloomers_checker::check::net::{Counts, Traffic};
use gossip_gloomers_checker::check::{self, Verdict};
use gossip_gloomers_checker::edn::{self, Value};
use gossip_gloomers_checker::history::{self, History, decoded, open};
use gossip_gloomers_checker::quote::{one_line, quote};
use gossip_gloomers_checker::text_file;
use gossip_gloomers_diagnosis::explain::{Evidence, ReportLine, RunInfo};
use gossip_gloomers_diagnosis::findings::{Findings, SelectedFindings};
use gossip_gloomers_diagnosis::locate::Locations;
use gossip_gloomers_simulator::cluster::program::executable;
use gossip_gloomers_simulator::config::options::{Command, Group};
use gossip_gloomers_simulator::judge::{Assessment, Note, StoredJudgement, StoredRules, judge_stored};
use gossip_gloomers_simulator::runner::TestConfig;
use gossip_gloomers_simulator::runner::activity::Activity;
use gossip_gloomers_simulator::workload::{Data, WorkloadKind, shape};
use recorded::RecordedRun;

use super::output::warn;
use super::stored_run::{RunError, folder_of, messages};
use super::{Output, print_tested, reject};
use crate::cli::options::help::{DURATIONS, workload_names, workloads};
use crate::cli::options::{
    CheckTimeout, CommonArguments, ConfigFile, OptionReader, Printing, Rejection, ReportFiles, TableArguments,
};
use crate::exit_status::{BAD_ARGUMENTS, BROKEN, status_of};
use crate::report::junit::{self, Suite};
use crate::report::no_verdict::json_error;
use crate::report::options::ReportOptions;
use crate::report::print::{print_ending, print_results};
use crate::report::screen::Screen;
use crate::report::store::WHOLE_HISTORY;
use crate::report::summary::{SummaryContext, closing, summary, warning_lines};
use crate::report::{json_lines, markdown};
use crate::time_limit::time_limit;

/// The history file names to look for in a folder, in order of preference. `history.txt` has no timestamps, and
/// `jepsen.log` is all that a Jepsen test leaves if it does not finish.
const HISTORY_FILES: [&str; 8] = [
    "history.edn",
    "history.edn.zst",
    "history.edn.gz",
    "history.json",
    "history.jsonl",
    "history.txt",
    "history.txt.zst",
    "jepsen.log",
];

/// The history argument that stands for stdin.
const STDIN: &str = "-";

const AFTER_HELP: &str = "Exit status: 0 if every history is valid, 1 if a history is invalid, 2 if a history is \
    undecided or nothing was checked, 254 for invalid arguments or a file that is not a history of the workload, \
    255 if a report file cannot be written.";

/// Check histories from gloomers or Maelstrom (alias: analyze)
#[derive(Debug, Args)]
#[command(after_help = workload_names(), after_long_help = workloads(&format!("{DURATIONS}\n\n{AFTER_HELP}")))]
pub(super) struct CheckArguments {
    /// A run folder, such as store/latest, or a history file
    ///
    /// A history file (EDN, JSON, history.txt or jepsen.log, optionally compressed), a folder that contains one, or -
    /// for stdin [default with --store or --config: the latest run]
    #[arg(required_unless_present_any = ["store", "config"])]
    history: Vec<PathBuf>,
    #[command(flatten)]
    table: TableArguments<{ Command::Check as u8 }>,
    #[command(flatten)]
    pub(super) config: ConfigFile,
    /// The value of every register before its first write, in EDN or JSON, or the total of a bank [default: nil]
    #[arg(long, value_name = "V", help_heading = Group::Verdict.heading())]
    initial_value: Option<String>,
    /// Disable Maelstrom's rule that every kind of operation must succeed at least once
    #[arg(long, help_heading = Group::Verdict.heading())]
    no_stats: bool,
    /// Order the operations as in the file, or by their times [default: file, if both give the same verdict]
    #[arg(long, value_name = "ORDER", help_heading = Group::Verdict.heading())]
    order: Option<Order>,
    #[command(flatten)]
    check_timeout: CheckTimeout,
    #[command(flatten)]
    pub(super) common: CommonArguments,
    #[command(flatten)]
    printing: Printing,
    #[command(flatten)]
    files: ReportFiles,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Order {
    File,
    Time,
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
    #[error("it is not in a run folder that records its workload, so name the workload with -w")]
    NoWorkload,
    #[error("--order time needs an integer :time in every invocation and completion, and no end before its start")]
    NoTimes,
    #[error(
        "it is {} in file order, but {} in the order of its times. Pass --order time if all times come from one \
         clock, or else --order file",
        .0.word(),
        .1.word()
    )]
    TwoOrders(Verdict, Verdict),
}

/// The error for a workload that has no checker of its own.
const NEEDS_CHECKER: &str = "-w custom checks nothing by itself; give a program with --checker";

/// The validated arguments, which apply to every history.
struct CheckPlan<'a> {
    arguments: &'a CheckArguments,
    /// The workload of all histories, or `None` if each is checked as its run was.
    workload: Option<WorkloadKind>,
    /// The checker options. The time budget and the values that the scenario sent are filled in for each history.
    options: check::CheckerOptions,
    rules: StoredRules,
    report: ReportOptions,
    /// The `JUnit` suite of each history so far.
    suites: Vec<Suite>,
    /// An error message for each report file that could not be written.
    write_errors: Vec<String>,
}

/// Checks the histories and prints their reports. Returns the exit status for the worst verdict.
pub(super) fn check(arguments: &CheckArguments, output: &mut Output<'_>) -> io::Result<u8> {
    let mut plan = match CheckPlan::new(arguments) {
        Ok(plan) => plan,
        Err(rejection) => return reject(&rejection, output),
    };
    let latest = [output.store.join("latest")];
    let paths = if arguments.history.is_empty() { &latest[..] } else { &arguments.history };
    json_lines::clear(plan.report.json_file.as_deref());
    let has_overview = paths.len() > 1 && !plan.report.json;
    let (mut verdicts, mut overview) = (Vec::new(), String::new());
    for path in paths {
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
    plan.write_errors.extend(junit::write(&plan.suites, plan.report.junit.as_deref()));
    plan.write_errors.iter().for_each(warn);
    let worst = verdicts.into_iter().try_fold(Verdict::True, |worst, verdict| Some(worst.merge(verdict?)));
    Ok(if plan.write_errors.is_empty() { worst.map_or(BAD_ARGUMENTS, status_of) } else { BROKEN })
}

impl<'a> CheckPlan<'a> {
    /// Validates the arguments, or returns all errors.
    fn new(arguments: &'a CheckArguments) -> Result<Self, Rejection> {
        let mut reader = OptionReader::of(&arguments.config);
        let given = reader.table(&arguments.table, TestConfig::default());
        reader.ranges(&given);
        let report = reader.report(&arguments.check_timeout, &arguments.printing, &arguments.files);
        let initial_value = reader.value("initial-value", arguments.initial_value.as_ref(), initial_value);
        if arguments.history.iter().filter(|path| *path == Path::new(STDIN)).count() > 1 {
            reader.errors.push(format!("\"{STDIN}\" is given more than once, but stdin can be read only once"));
        }
        let is_named = given.has("workload");
        if given.test.needs_majority {
            return Err(Rejection::error("--availability majority needs running nodes; use gloomers test"));
        }
        let TestConfig { workload, checker, availability, consistency_models, rules, .. } = given.test;
        let workload = is_named.then_some(workload).or(checker.is_some().then_some(WorkloadKind::Custom));
        reader.errors.extend(checker_problem(checker.as_deref(), workload));
        reader.check()?;
        let initial_value = initial_value.unwrap_or(Value::Nil);
        let options = check::CheckerOptions { availability, consistency_models, initial_value, ..Default::default() };
        let rules = StoredRules {
            is_strict: rules.is_strict,
            ignores_stats: arguments.no_stats,
            checker,
            ..StoredRules::default()
        };
        Ok(Self { arguments, workload, options, rules, report, suites: Vec::new(), write_errors: Vec::new() })
    }

    /// Checks one history and prints its report. Returns the verdict, or `None` if the history cannot be checked.
    fn check(&mut self, path: &Path, output: &mut Output<'_>) -> io::Result<Option<Verdict>> {
        let file = (path != Path::new(STDIN)).then(|| file(path.to_owned()));
        let name = file.as_deref().unwrap_or(path).display().to_string();
        let activity = Activity::begin("reading the messages");
        // A Maelstrom run has neither a message journal nor a scenario.
        let messages = file.as_deref().map(messages);
        drop(activity);
        let recorded = messages.as_ref().and_then(|messages| Some(&messages.as_ref().ok()?.0));
        let (workload, history, note) = match self.read(file.as_deref(), recorded) {
            Ok(read) => read,
            Err(problem) => return self.refuse(&name, &problem, output),
        };
        let activity = Activity::begin("checking the history");
        let mut options =
            check::CheckerOptions { budget: time_limit(self.report.check_timeout), ..self.options.clone() };
        // A run's files say nothing about another workload, or about another history that was put into its folder.
        let is_named = self.arguments.table.has("workload");
        let is_of_run = |file: &&Path| {
            let has_usual_name = HISTORY_FILES.iter().any(|name| file.ends_with(name));
            let of_run = recorded.map(|run| run.workload).or_else(|| workload_of_folder(folder_of(file)));
            !is_named || has_usual_name && of_run == Some(workload)
        };
        let crashes = match &messages {
            Some(Ok((_, journal))) => journal.crashes(),
            Some(Err(_)) | None => &[],
        };
        let run = file.as_deref().filter(is_of_run).map(|file| RecordedRun::read(folder_of(file), recorded, crashes));
        let rules = run.as_ref().map_or_else(|| self.rules.clone(), |run| self.inherit(run, &mut options));
        options.is_partial = run.is_some() && recorded.is_some_and(|it| it.settled_at_ns.is_some());
        options.has_one_node = run.is_some() && recorded.is_some_and(|it| it.nodes.len() == 1);
        let counts = file.as_ref().and_then(|file| counts(&file.with_file_name("results.edn")));
        if let Some(Err(error @ RunError::UnreadableJournal { .. })) = &messages {
            warn(format_args!("Checking the history without its messages. {error}"));
        }
        let messages = messages.and_then(Result::ok);
        let evidence = messages.as_ref().map(|(setting, journal)| Evidence::new(setting, &history, journal));
        options.sent = evidence.as_ref().map_or_else(Vec::new, Evidence::scenario_values);
        let mut judged = judge_stored(workload, &history, &options, counts.as_ref(), &rules);
        // An ambiguous history leaves a test unknown, and so its folder. A checker program may still refute it.
        if let Some(problem) = judged.ambiguity().filter(|_| !rules.has_client_programs && rules.checker.is_none()) {
            drop(activity);
            return self.refuse(&name, problem, output);
        }
        let verdict = judged.assessment.verdict;
        // A test appends its operations as they happen, so its order is not in doubt.
        if run.as_ref().and_then(RecordedRun::verdict).is_none()
            && let Some(other) = self.verdict_by_time(workload, &history, &options, &rules).filter(|it| *it != verdict)
        {
            drop(activity);
            return self.refuse(&name, &HistoryError::TwoOrders(verdict, other), output);
        }
        judged.notes.extend(note);
        judged.notes.extend(run.iter().flat_map(|run| run.notes(&rules, &options, verdict)));
        let assumes_model = matches!(workload.descriptor().data, Data::Lists | Data::Versions)
            && !self.arguments.table.has("consistency-models");
        if assumes_model && verdict == Verdict::False && run.as_ref().is_some_and(RecordedRun::may_have_weaker_models) {
            judged.notes.push(Note::UnknownModels);
        }
        judged.notes.extend(self.unused_options(workload));

        let (assessment, edn) = (&judged.assessment, judged.to_edn(&name));
        let activity = activity.then("explaining the result");
        let is_explained = !self.report.json || self.report.junit.is_some() || self.report.markdown.is_some();
        let results = &assessment.results;
        let explained = match evidence.zip(file.as_deref()) {
            _ if assessment.verdict == Verdict::True || !is_explained => SelectedFindings::default(),
            Some((evidence, file)) => {
                let folder = folder_of(file);
                let counts_extended = rules.is_strict || !results.workload.requested_violations().is_empty();
                let mut findings = Findings::of(&evidence, Some(results), counts_extended);
                findings.add_locations(&evidence, &Locations::stored(folder));
                findings.short_report(&[], folder)
            }
            None => {
                SelectedFindings { context: Findings::of_history(results).full_report(), ..SelectedFindings::default() }
            }
        };
        drop(activity);
        self.write_files(&name, || edn.to_json(), Ok(assessment), &ReportLine::texts(&explained.lines()));
        if self.report.json {
            writeln!(output.writer, "{}", edn.to_json())?;
            return Ok(Some(assessment.verdict));
        }
        if let Some((setting, _)) = &messages {
            print_tested(&one_line(&setting.tested), output.writer)?;
        }
        let facts = SummaryContext {
            notes: judged.notes.iter().map(ToString::to_string).collect(),
            ..SummaryContext::default()
        };
        let summary = summary(assessment, &facts, output.screen);
        let closing = self.closing(workload, &judged, output.screen);
        if self.report.verbose {
            print_results(output.writer, &edn)?;
        }
        write!(output.writer, "{}", summary.header)?;
        print_ending(output.writer, output.screen, &explained, &[], &summary.footer, &closing)?;
        Ok(Some(assessment.verdict))
    }

    /// Returns the verdict in time order, if that order differs from the file's and the user has not chosen one.
    fn verdict_by_time(
        &self,
        workload: WorkloadKind,
        history: &History,
        options: &check::CheckerOptions,
        rules: &StoredRules,
    ) -> Option<Verdict> {
        if self.arguments.order.is_some() || history::steps_back(history) == 0 {
            return None;
        }
        let options = check::CheckerOptions { budget: time_limit(self.report.check_timeout), ..options.clone() };
        Some(judge_stored(workload, &history::by_time(history)?, &options, None, rules).assessment.verdict)
    }

    /// Reports why the history `name` cannot be checked.
    fn refuse(&mut self, name: &str, problem: &dyn Display, output: &mut Output<'_>) -> io::Result<Option<Verdict>> {
        let problem = format!("{} cannot be checked: {problem}", quote(name));
        let json = json_error(&problem);
        self.write_files(name, || json.clone(), Err(&problem), &[]);
        if self.report.json { writeln!(output.writer, "{json}") } else { output.print(problem) }?;
        Ok(None)
    }

    /// Puts the requirements of a history's run into `options` and the returned rules, unless the arguments give the
    /// requirement themselves. If they name a workload or a checker, only a run with client programs passes them on,
    /// because its options also describe its system, such as whether a lock is re-entrant.
    fn inherit(&self, run: &RecordedRun, options: &mut check::CheckerOptions) -> StoredRules {
        // With only `--checker`, the workload is `custom`, which need not be the run's.
        let is_runs_workload = self.workload.is_none() || self.arguments.table.has("workload");
        let has_client_programs = run.has_client_programs && is_runs_workload;
        let inherits = |name| (self.workload.is_none() || has_client_programs) && !self.arguments.table.has(name);
        if let Some(models) = run.models.as_ref().filter(|_| inherits("consistency-models")) {
            options.consistency_models.clone_from(models);
        }
        if inherits("availability") {
            options.availability = run.availability;
        }
        let is_strict = if inherits("strict") { run.is_strict } else { self.rules.is_strict };
        let run_findings = if is_strict && is_runs_workload { run.findings() } else { Vec::new() };
        StoredRules { is_strict, has_client_programs, run_findings, ..self.rules.clone() }
    }

    /// Reads the history from `file`, or from stdin if there is no file, and returns it with its workload and any
    /// note on its times. `run` is what the journal beside the file records.
    fn read(
        &self,
        file: Option<&Path>,
        run: Option<&RunInfo>,
    ) -> Result<(WorkloadKind, History, Option<Note>), HistoryError> {
        let _activity = Activity::begin("reading the history");
        let opened = file.map(open).transpose()?;
        let workload = self.workload.or(run.map(|run| run.workload)).or_else(|| workload_of_folder(folder_of(file?)));
        let workload = workload.ok_or(HistoryError::NoWorkload)?;
        if workload == WorkloadKind::Custom && self.rules.checker.is_none() {
            return Err(HistoryError::Mismatch(NEEDS_CHECKER.to_owned()));
        }
        let history = unprepared(opened.map_or_else(|| decoded(io::stdin()), Ok))?;
        let note = history::has_unread_time(&history).then_some(Note::UnreadTimes);
        let mut history = prepared(history, workload)?;
        if self.arguments.order == Some(Order::Time) {
            history = history::by_time(&history).ok_or(HistoryError::NoTimes)?;
        }
        let initial = &self.options.initial_value;
        if workload.descriptor().data != Data::Versions || initial.is_nil() {
            return Ok((workload, history, note));
        }
        let history = shape::with_initial_as_nil(history, initial);
        Ok((workload, history.map_err(|error| HistoryError::Mismatch(error.to_string()))?, note))
    }

    /// Adds the result for the history `name`, or the reason why it has none, to the requested files.
    fn write_files(
        &mut self,
        name: &str,
        json: impl FnOnce() -> String,
        result: Result<&Assessment, &str>,
        explained: &[String],
    ) {
        self.suites.push(Suite::of_checks(name.to_owned(), result.ok(), result.err(), explained));
        let section = || markdown::section(&markdown::escape(name), result.ok(), result.err(), explained);
        self.write_errors.extend(json_lines::append(self.report.json_file.as_deref(), json));
        self.write_errors.extend(markdown::write(self.report.markdown.as_deref(), section));
    }

    /// Returns a note for each given option that the workload does not use.
    fn unused_options(&self, workload: WorkloadKind) -> Vec<Note> {
        let (data, arguments) = (workload.descriptor().data, self.arguments);
        let has_time_limit = self.rules.checker.is_some() || workload.searches();
        let unused = [
            ("--initial-value", arguments.initial_value.is_some() && !workload.uses_initial_value()),
            ("--check-timeout", arguments.check_timeout.check_timeout.is_some() && !has_time_limit),
            ("--strict", self.rules.is_strict && matches!(data, Data::Nothing | Data::Ids)),
        ];
        let unused =
            unused.into_iter().filter(|(_, is_unused)| *is_unused).map(|(name, _)| Note::UnusedOption(name, workload));
        let models = workload
            .unused_models(&self.options.consistency_models)
            .filter(|_| arguments.table.has("consistency-models"));
        models.map(Note::NotChecked).into_iter().chain(unused).collect()
    }

    /// Returns the closing lines of a report. A history that fails only the statistics rule gets its own message, so
    /// that the failure is not mistaken for a consistency violation.
    fn closing(&self, workload: WorkloadKind, judged: &StoredJudgement, screen: Screen) -> String {
        if !judged.fails_only_stats() {
            return closing(&judged.assessment, false, screen);
        }
        let uses_registers = workload.descriptor().data == Data::Registers;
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
        None => (workload == Some(WorkloadKind::Custom)).then(|| NEEDS_CHECKER.to_owned()),
    }
}

/// Parses `--initial-value`. A bare word is read as a string because the shell strips the quotes around it.
fn initial_value(text: &str) -> Result<Value, String> {
    let value = edn::read(text).map_err(|error| error.to_string())?;
    Ok(if let Value::Symbol(word) = value { Value::Str(word) } else { value })
}

/// Returns the workload of a run without a journal, which Maelstrom and every release store in `WORKLOAD/START-TIME`.
fn workload_of_folder(folder: &Path) -> Option<WorkloadKind> {
    let folder = folder.canonicalize().ok()?;
    let (date, _) = folder.file_name()?.to_str()?.split_once('T')?;
    date.parse::<u32>().ok()?;
    WorkloadKind::named(folder.parent()?.file_name()?.to_str()?).ok()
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
    let history = unprepared(open(file))?;
    // A minimal test may need no operation at all.
    if history.client_ops().next().is_none() { Ok(history) } else { prepared(history, workload) }
}

/// Reads the history of the run in `folder` together with the operations after it, if the run has kept them.
pub(super) fn whole_history(folder: &Path, setting: &RunInfo) -> Result<Option<History>, HistoryError> {
    let file = folder.join(WHOLE_HISTORY);
    if file.exists() { history(&file, setting.workload).map(Some) } else { Ok(None) }
}

fn unprepared(text: io::Result<Box<dyn BufRead>>) -> Result<History, HistoryError> {
    history::read(text?).map_err(|error| HistoryError::Malformed(error.to_string()))
}

fn prepared(history: History, workload: WorkloadKind) -> Result<History, HistoryError> {
    shape::prepared(workload, history).map_err(|error| HistoryError::Mismatch(error.to_string()))
}
