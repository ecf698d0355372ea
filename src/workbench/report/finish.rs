//! Finishes a test: writes its files, prints the report, and determines the exit status.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Instant;

use gossip_gloomers_checker::check::{Availability, CheckReport as _, SearchBudget, Verdict};
use gossip_gloomers_checker::edn::{self, Value};
use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_checker::terminal::{self, Filter};
use gossip_gloomers_diagnosis::experiments::Cause;
use gossip_gloomers_diagnosis::explain::words::counted;
use gossip_gloomers_diagnosis::explain::{
    self, ClientPrograms, Evidence, ReportLine, RunInfo, SOURCE_SEPARATOR, silent_nodes, summarize_crashes,
};
use gossip_gloomers_diagnosis::locate::{self, Locations};
use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::cluster::processes::interrupts;
use gossip_gloomers_simulator::cluster::{Halt, can_trace};
use gossip_gloomers_simulator::judge::{
    AssertionsReport, Assessment, Check, CheckOutcome, Failure, Judgement, Signature, judge,
};
use gossip_gloomers_simulator::network::{Muted, TrailingText};
use gossip_gloomers_simulator::runner::activity::Activity;
use gossip_gloomers_simulator::runner::{
    ClientFailure, HostResources, Outcome, Remark, TestConfig, TestError, Unwatched, client_failure, execute, is_flood,
    is_requested,
};
use thiserror::Error;

use crate::report::Run;
use crate::report::cause;
use crate::report::challenges::Challenge;
use crate::report::findings::Findings;
use crate::report::junit::{self, Suite};
use crate::report::markdown::RunSummary;
use crate::report::screen::Screen;
use crate::report::store::{MINIMAL_TEST, RunFolder};
use crate::report::stored_test;
use crate::report::summary::{Summary, SummaryContext, closing, crash_summary, summary, warnings};

/// Exit status: every test was valid.
pub const VALID: u8 = 0;
/// Exit status: a test was invalid.
pub const INVALID: u8 = 1;
/// Exit status: a test's verdict was unknown.
pub const UNKNOWN: u8 = 2;
/// Exit status: the user pressed Ctrl-C.
pub const INTERRUPTED: u8 = 130;
/// Exit status: a test could not run to completion.
pub const BROKEN: u8 = 255;

/// Options that control how results are reported.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReportOptions {
    /// Whether to print the results as JSON and nothing else.
    pub json: bool,
    /// Whether to print the full results map before the summary.
    pub verbose: bool,
    /// The file to write a `JUnit` XML report to.
    pub junit: Option<PathBuf>,
    /// The file to append a Markdown summary to.
    pub markdown: Option<PathBuf>,
    /// The time limit for the checkers' searches.
    pub check_timeout: Duration,
    /// The path by which suggested commands refer to the run.
    pub run_path: RunPath,
}

/// The input to the search for a failure's cause.
#[derive(Debug)]
pub struct FailedTest<'a> {
    /// The outcome of the failed test.
    pub outcome: &'a Outcome,
    /// The signature of the failure.
    pub signature: &'a Signature,
    /// The IDs of messages that may be involved in the failure.
    pub suspects: Vec<u64>,
}

/// A function that searches for the minimal cause of a failure.
pub type FindCause<'a> = dyn Fn(&FailedTest<'_>) -> Option<Cause> + 'a;

/// The path by which a report refers to its run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum RunPath {
    /// The `latest` link.
    #[default]
    Latest,
    /// The run's own folder, for when later runs will move the `latest` link.
    Folder,
}

impl Default for ReportOptions {
    fn default() -> Self {
        Self {
            json: false,
            verbose: false,
            junit: None,
            markdown: None,
            check_timeout: Duration::from_secs(60),
            run_path: RunPath::Latest,
        }
    }
}

/// A finished run.
#[derive(Debug)]
pub struct Finished {
    /// The exit status.
    pub status: u8,
    /// The checks and the verdict, unless nodes crashed.
    pub assessment: Result<Assessment, NodesCrashed>,
    /// The explanations.
    pub findings: Findings,
}

/// A test has no verdict because nodes crashed. The message names the nodes and their errors.
#[derive(Debug, Error)]
#[error("{0}")]
pub struct NodesCrashed(String);

/// The content of a run's reports. Every output format renders this one value.
struct RunReport<'a> {
    outcome: &'a Outcome,
    config: &'a TestConfig,
    judgement: &'a Judgement,
    /// A description of the crashes, or the warning that the test was cut short.
    broken: Option<String>,
    findings: Findings,
    /// The most important explanations, followed by the command that reproduces the failure.
    explained: Vec<ReportLine>,
    /// Whether `explained` ends with a command that reproduces the run.
    has_command: bool,
    /// The results map, or an error map if a node crashed.
    edn: Value,
}

/// Extracts the part of the configuration that explanations need.
fn setting(config: &TestConfig, outcome: &Outcome) -> RunInfo {
    RunInfo {
        workload: config.workload,
        nodes: config.nodes.clone(),
        concurrency: config.concurrency,
        models: config.consistency_models.clone(),
        is_total: config.availability == Some(Availability::Total),
        excuses_kills: config.excuses_kills(),
        is_flooded: outcome.aborted_by.as_ref().is_some_and(is_flood),
        has_power_loss: config.power_loss,
        tested: config.describe_nodes(),
        client_programs: config.client.as_ref().map(|_| ClientPrograms {
            hosts: config.client_hosts(),
            failure: outcome.aborted_by.as_ref().and_then(client_failure).cloned(),
        }),
        violations: locate::assertions::violations(config, outcome),
    }
}

/// Judges a test, writes its files, prints the report to `out` and returns the exit status (protocol §4.7). A file that
/// cannot be written is listed in the report and has no other effect.
///
/// If a node crashed, the history is stored but not checked. If the test was cut short, the partial history is checked.
pub fn finish(
    mut outcome: Outcome,
    config: &TestConfig,
    options: &ReportOptions,
    store: &mut RunFolder,
    (out, screen): (&mut dyn Write, Screen),
    find: &FindCause<'_>,
) -> io::Result<Finished> {
    let activity = Activity::begin("writing the history");
    outcome.extended.remarks.extend(store.write_history(&outcome.history).map(Remark::Reported));
    let setting = setting(config, &outcome);
    store.write_journal(explain::file::serialize(&setting, &outcome.journal));
    let evidence = Evidence::new(&setting, &outcome.history, &outcome.journal);
    if outcome.crashes.is_empty() {
        outcome.extended.remarks.extend(silent_nodes(&evidence).into_iter().map(Remark::Reported));
    }
    let activity = activity.then("checking the history");
    let mut judgement = judge(&outcome, config, time_limit(options.check_timeout));
    let has_passed = judgement.assessment().is_some_and(|it| it.verdict == Verdict::True && it.caveat().is_none());
    let activity = activity.then("explaining the result");
    let mut findings = if has_passed {
        Findings::default()
    } else {
        Findings::of(&evidence, judgement.assessment().map(|it| &it.results), config.rules.is_strict)
    };
    let was_stopped = outcome.aborted_by.as_ref().is_some_and(is_requested);
    if let Some(assessment) = judgement.assessment().filter(|_| !was_stopped && outcome.aborted_by.is_none()) {
        findings.add_failed_checks(&evidence, assessment.not_passed().map(|check| check.why.clone()));
    }
    let activity = activity.then("replaying the test to find source lines");
    stored_test::write(config, store);
    if !has_passed && !was_stopped {
        let locations = Locations::find(config, &evidence, &findings.explanations, outcome.aborted_by.is_some());
        if !locations.is_empty() {
            store.write(locate::FILE_NAME, |file| Ok(serde_json::to_writer(file, &locations)?));
        }
        findings.add_locations(&evidence, &locations);
    }
    drop(activity);
    let (found, minimal) = judgement
        .failure()
        .filter(|_| outcome.aborted_by.is_none())
        .and_then(|Failure { signature, .. }| {
            let found = find(&FailedTest { outcome: &outcome, signature: &signature, suspects: findings.suspects() })?;
            let is_other_test = found.is_known() && found.config != *config && !interrupts::is_raised();
            let minimal = is_other_test.then(|| run_minimal_test(&found.config, &signature, options, store)).flatten();
            Some((found, minimal))
        })
        .unzip();
    let activity = Activity::begin("writing the report");
    let (mut cause, mut reproduction) = (None, None);
    if let Some(found) = found {
        let explanation = cause::explain(&found, store);
        if let Some(command) = &explanation.command {
            cause = Some(cause::to_edn(&found, command));
            let is_reduced = found.is_minimal && found.config != *config;
            let title = if is_reduced { "To reproduce the failure in a minimal test:" } else { REPRODUCE };
            reproduction = Some((title, command.clone()));
        }
        findings.add_cause(explanation, minimal.flatten().as_ref());
    }
    // A test that the user stopped has not failed, unless its partial history is invalid.
    let has_failed = judgement.verdict() == Verdict::False || !has_passed && !was_stopped;
    if reproduction.is_none() && has_failed {
        reproduction = Some(original_test(&outcome, judgement.verdict(), config, store));
    }
    let (edn, broken, status) = match &mut judgement {
        Judgement::Checked(assessment) => {
            assessment.results.extended.as_mut().expect("a run has extended results").cause = cause;
            let warning = outcome.aborted_by.as_ref().map(|error| cut_short(error, seconds(&outcome)));
            (assessment.to_edn(), warning, status_of(assessment.verdict))
        }
        Judgement::Broken(failure) => {
            let crashes = summarize_crashes(&evidence);
            let assertions = AssertionsReport::of(&outcome, config);
            (error_to_edn(&crashes, Some(&failure.signature), cause, assertions), Some(crashes), BROKEN)
        }
    };
    let run = if options.run_path == RunPath::Folder { store.folder().to_owned() } else { store.latest() };
    let (mut explained, has_command) = (findings.short_report(&run), reproduction.is_some());
    if let Some((title, command)) = reproduction {
        explained.extend([
            ReportLine::Blank,
            ReportLine::Title(title.to_owned()),
            ReportLine::Command(one_line(&command).into_owned()),
        ]);
    }
    let report =
        RunReport { outcome: &outcome, config, judgement: &judgement, broken, findings, explained, has_command, edn };
    report.write_files(options, store);
    drop(activity);
    if options.json {
        writeln!(out, "{}", report.edn.to_json())?;
        for why in store.write_errors() {
            terminal::print_stderr_line(Screen::Redirected.wrap(why, 2));
        }
    } else {
        report.print(options, store, out, screen)?;
    }
    let RunReport { broken, findings, .. } = report;
    let assessment = match judgement {
        Judgement::Checked(assessment) => Ok(*assessment),
        Judgement::Broken(_) => Err(NodesCrashed(broken.expect("a broken judgement has a description"))),
    };
    Ok(Finished { status: outcome.aborted_by.as_ref().map_or(status, status_of_error), assessment, findings })
}

/// Runs the minimal test and stores it within the run's folder. Returns its findings if it fails as expected.
fn run_minimal_test(
    config: &TestConfig,
    expected: &Signature,
    options: &ReportOptions,
    store: &mut RunFolder,
) -> Option<Findings> {
    let activity = Activity::begin("running the minimal test");
    let mut folder = store.nested(MINIMAL_TEST);
    let host = HostResources { logs: Some(folder.node_logs()), ..HostResources::default() };
    let outcome = execute(config, &host, &mut Unwatched).ok();
    let failure =
        outcome.as_ref().and_then(|outcome| judge(outcome, config, time_limit(options.check_timeout)).failure());
    let Some(outcome) = outcome.filter(|_| failure.is_some_and(|failure| failure.signature.matches(expected))) else {
        std::fs::remove_dir_all(folder.folder()).ok();
        return None;
    };
    drop(activity);
    let options = ReportOptions { check_timeout: options.check_timeout, ..ReportOptions::default() };
    let finished = finish(outcome, config, &options, &mut folder, (&mut io::sink(), Screen::Redirected), &|_| None);
    folder.write_errors().iter().for_each(|error| store.record_error(error.clone()));
    Some(finished.expect("writing to a sink cannot fail").findings)
}

/// The line that introduces a command that reproduces a failure exactly.
const REPRODUCE: &str = "To reproduce the failure:";

/// Returns an introductory line and the command that reruns the original, unshrunk test.
fn original_test(
    outcome: &Outcome,
    verdict: Verdict,
    config: &TestConfig,
    store: &mut RunFolder,
) -> (&'static str, String) {
    let scenario = &config.scenario;
    let file = (!scenario.steps().is_empty()).then(|| store.share("scenario.toml", &scenario.to_toml()));
    let title = match (outcome.extended.is_reproducible, verdict) {
        (false, _) => "To run the test again with the same seed and options:",
        // A stalled or inconclusive run exits with 0, so there is no failure to reproduce.
        (true, Verdict::True) => "To replay this run:",
        (true, Verdict::False | Verdict::Unknown) => REPRODUCE,
    };
    (title, config.command(file.as_deref()))
}

/// Returns the duration of the history in seconds.
fn seconds(outcome: &Outcome) -> f64 {
    outcome.history.ops().last().map_or(0.0, |op| Duration::from_nanos(op.time.unsigned_abs()).as_secs_f64())
}

impl RunReport<'_> {
    /// Writes the results, the HTML report, and the `JUnit` and Markdown files if they were requested.
    fn write_files(&self, options: &ReportOptions, store: &mut RunFolder) {
        let Self { outcome, config, findings, .. } = self;
        let (assessment, broken) = (self.judgement.assessment(), self.broken.as_deref());
        if assessment.is_some() {
            store.write_results(&self.edn);
        }
        store.write_html_report(&Run { outcome, assessment, config, remarks: &self.html_remarks(), findings });
        let explained = &ReportLine::texts(&self.explained);
        let checks = assessment.map_or(&[][..], |assessment| &assessment.checks);
        let mut suite = Suite::of_run(config, assessment.map(|_| seconds(outcome)), checks, broken, explained);
        suite.output.extend(assessment.into_iter().flat_map(|it| self.errors().chain(advisory_findings(it))));
        let markdown = RunSummary { config, assessment, broken, explained };
        let errors = [junit::write(&[suite], options.junit.as_deref()), markdown.write(options.markdown.as_deref())];
        errors.into_iter().flatten().for_each(|error| store.record_error(error));
    }

    /// Returns the errors that operations ended with. Expected errors are omitted if the test is valid.
    fn errors(&self) -> impl Iterator<Item = String> {
        let is_valid = self.judgement.verdict() == Verdict::True;
        let errors = self.outcome.extended.errors.iter();
        errors.filter(move |error| !is_valid || !error.is_expected).map(ToString::to_string)
    }

    /// Returns the remarks on a test in which nodes crashed.
    fn remarks_without_verdict(&self) -> impl Iterator<Item = String> {
        let cut_short = self.outcome.aborted_by.iter().map(|error| format!("the test was cut short: {error}"));
        cut_short.chain(visible_remarks(&self.outcome.extended.remarks))
    }

    /// Returns the lines that the HTML report shows next to the verdict.
    fn html_remarks(&self) -> Vec<String> {
        let Some(assessment) = self.judgement.assessment() else {
            return self
                .broken
                .iter()
                .map(|crashes| format!("{crashes}."))
                .chain(self.remarks_without_verdict())
                .collect();
        };
        let extended = assessment.results.extended.as_ref().expect("a run has extended results");
        let short = extended.throughput.shortfall().map(|why| format!("The test was shorter than requested: {why}."));
        let is_listed_separately = |outcome: &&CheckOutcome| matches!(outcome.check, Check::Muted | Check::Unread);
        let failed = assessment.not_passed().filter(|outcome| !is_listed_separately(outcome));
        (self.broken.iter().cloned().chain(short))
            .chain(extended.muted.iter().map(Muted::in_words))
            .chain(extended.trailing_text.iter().map(TrailingText::describe))
            .chain(failed.map(|it| format!("{} check ({}): {}", it.check.name(), it.verdict.word(), it.why)))
            .chain(advisory_findings(assessment))
            .chain(self.errors())
            .chain(visible_remarks(&extended.remarks))
            .collect()
    }

    /// Prints the human-readable report.
    fn print(&self, options: &ReportOptions, store: &RunFolder, out: &mut dyn Write, screen: Screen) -> io::Result<()> {
        let Self { outcome, config, has_command, .. } = *self;
        let facts = SummaryContext {
            has_command,
            is_measured: Challenge::measures(config),
            folder: Some(store.folder().to_owned()),
            html_report: Some(store.path("report.html")).filter(|path| path.is_file()),
            write_errors: store.write_errors().to_vec(),
            ..SummaryContext::default()
        };
        let Some(assessment) = self.judgement.assessment() else {
            let facts = SummaryContext { notes: self.remarks_without_verdict().collect(), ..facts };
            let summary = crash_summary(&self.crashed_nodes(), &facts, screen);
            let closing = "There is no verdict: the history is not checked after a crash.";
            return print_report(out, screen, None, &self.explained, &summary, closing);
        };
        let mut explained = self.explained.clone();
        if assessment.verdict == Verdict::False && !config.virtual_time && config.has_faults() && can_trace().is_ok() {
            let hint = "Run the test with --virtual-time to find out which fault or message causes the failure.";
            explained.extend([ReportLine::Blank, ReportLine::Title(hint.to_owned())]);
        }
        let summary = summary(assessment, &SummaryContext { cut_short: self.broken.clone(), ..facts }, screen);
        let closing = closing(assessment, outcome.aborted_by.as_ref(), screen);
        print_report(out, screen, options.verbose.then_some(&self.edn), &explained, &summary, &closing)
    }

    /// Describes the crashed nodes in a few words: "n2", "3 nodes" or "every node".
    fn crashed_nodes(&self) -> String {
        let nodes: BTreeSet<&str> = self.outcome.crashes.iter().map(|crash| &*crash.node).collect();
        match nodes.len() {
            1 => nodes.into_iter().collect(),
            count if nodes.iter().any(|name| !self.config.nodes.iter().any(|node| node == name)) => {
                counted(count, "host")
            }
            count if count == self.config.nodes.len() => "every node".to_owned(),
            count => counted(count, "node"),
        }
    }
}

/// Returns one sentence for each finding that does not affect the verdict, starting with the caveat.
fn advisory_findings(assessment: &Assessment) -> impl Iterator<Item = String> {
    let caveat = assessment.caveat().map(|caveat| format!("Maelstrom's rules pass this run, but {}", caveat.why));
    caveat.into_iter().chain(warnings(assessment))
}

fn visible_remarks(remarks: &[Remark]) -> impl Iterator<Item = String> {
    remarks.iter().filter(|remark| remark.is_shown()).map(ToString::to_string)
}

/// Prints a report in this order: the full `results` map if given, the verdict, the explanations, the figures and
/// files, and the closing line that scripts rely on.
pub fn print_report(
    out: &mut dyn Write,
    screen: Screen,
    results: Option<&Value>,
    explained: &[ReportLine],
    summary: &Summary,
    closing: &str,
) -> io::Result<()> {
    if let Some(results) = results {
        // Strings in the results may contain color codes, which a color terminal's own filter would let through.
        writeln!(out, "\n{}\n", Filter::default().apply(&edn::pretty(&edn::abridged(results))))?;
    }
    write!(out, "{}", summary.verdict)?;
    print_lines(out, screen, explained)?;
    if !explained.is_empty() {
        writeln!(out)?;
    }
    writeln!(out, "{}\n{closing}", summary.details)
}

/// Prints explanations. Commands are never wrapped, so that they can be copied.
pub fn print_lines(out: &mut dyn Write, screen: Screen, lines: &[ReportLine]) -> io::Result<()> {
    lines.iter().try_for_each(|line| match line {
        ReportLine::Blank => writeln!(out),
        ReportLine::Title(text) => writeln!(out, "{}", screen.wrap(text, 4)),
        ReportLine::Step(text) => writeln!(out, "{}", wrap_step(screen, text)),
        ReportLine::Command(command) => writeln!(out, "{command}"),
    })
}

/// Wraps a step of an explanation. Source text that does not fit beside its place moves to a line of its own.
fn wrap_step(screen: Screen, step: &str) -> String {
    let indent = explain::text::INDENT;
    let wrapped = screen.wrap(step, indent);
    match step.trim_start().split_once(SOURCE_SEPARATOR) {
        Some((_, source)) if wrapped.contains('\n') => {
            let (place, source) =
                (&step[..step.len() - source.len()], format!("{:indent$}{SOURCE_SEPARATOR}{source}", ""));
            let source = screen.wrap(&source, indent + SOURCE_SEPARATOR.len());
            format!("{}\n{source}", screen.wrap(place.trim_end(), indent))
        }
        _ => wrapped,
    }
}

/// Returns the warning for a test that `error` cut short after `seconds`.
fn cut_short(error: &TestError, seconds: f64) -> String {
    if let Some(ClientFailure { name, .. }) = client_failure(error) {
        return format!(
            "The test ended early, because the client {name} failed. The history so far was checked. If it lacks the \
             final operations, a value that appears lost may only be delayed."
        );
    }
    format!(
        "The test ended early, after {seconds:.1} s ({}). The partial history was checked, but faults were not healed \
         and the final operations are missing, so a value that appears lost may only be delayed.",
        Failure::of_error(error)
    )
}

const fn status_of_error(failure: &TestError) -> u8 {
    let TestError::Halt(halt) = failure else { return BROKEN };
    match halt {
        Halt::Interrupted => INTERRUPTED,
        Halt::Stopped => UNKNOWN,
        Halt::Io(_) => BROKEN,
    }
}

/// Returns a budget that runs out after `limit` of real time.
#[expect(clippy::disallowed_methods, reason = "no state machine is running, and the checkers read no clock themselves")]
pub fn time_limit(limit: Duration) -> SearchBudget {
    let start = Instant::now();
    SearchBudget::Timed(limit, Rc::new(move || start.elapsed() >= limit))
}

/// Reports a test that has no verdict in the requested formats: JSON, `JUnit` XML and Markdown. `why` is the reason,
/// and `details` are further lines of explanation.
pub fn report_broken(
    config: &TestConfig,
    report: &ReportOptions,
    (why, signature): (&str, Option<&Signature>),
    details: &[String],
    out: &mut dyn Write,
) -> io::Result<()> {
    let suite = Suite::of_run(config, None, &[], Some(why), details);
    let markdown = RunSummary { config, assessment: None, broken: Some(why), explained: details };
    let written = [junit::write(&[suite], report.junit.as_deref()), markdown.write(report.markdown.as_deref())];
    for error in written.into_iter().flatten() {
        terminal::print_stderr_line(Screen::Redirected.wrap(&error, 2));
    }
    if report.json { writeln!(out, "{}", error_to_edn(why, signature, None, None).to_json()) } else { Ok(()) }
}

/// Prints the JSON document for a test or history that has no verdict.
pub fn print_json_error(why: &str, out: &mut dyn Write) -> io::Result<()> {
    writeln!(out, "{}", error_to_edn(why, None, None, None).to_json())
}

/// Returns the results map for a test that has no verdict.
fn error_to_edn(
    why: &str,
    signature: Option<&Signature>,
    cause: Option<Value>,
    assertions: Option<AssertionsReport>,
) -> Value {
    let extension = signature.map(|signature| {
        let cause = cause.map(|cause| ("cause", cause));
        ("gloomers", Value::record(cause.into_iter().chain([("signature", signature.to_edn())])))
    });
    let assertions = assertions.map(|report| (Check::Assertions.name(), report.to_edn()));
    Value::record([("valid?", Value::Nil), ("error", Value::str(why))].into_iter().chain(assertions).chain(extension))
}

/// Returns the exit status for a verdict.
pub const fn status_of(verdict: Verdict) -> u8 {
    match verdict {
        Verdict::True => VALID,
        Verdict::False => INVALID,
        Verdict::Unknown => UNKNOWN,
    }
}

#[cfg(test)]
mod tests;
