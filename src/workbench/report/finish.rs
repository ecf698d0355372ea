//! Finishes a test: writes its files, prints the report, and determines the exit status.

use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Instant;

use crate::check::{Availability, Budget, Verdict};
use crate::cluster::{Halt, can_trace};
use crate::edn::{self, Value};
use crate::experiments::Cause;
use crate::explain::{self, Evidence, Line, Setting, deaths_in_one_line, silent_nodes};
use crate::network::{Muted, Unread};
use crate::report::Run;
use crate::report::cause;
use crate::report::challenges::Challenge;
use crate::report::findings::Findings;
use crate::report::junit::{self, Suite};
use crate::report::markdown::RunSummary;
use crate::report::results::{Check, Results, results};
use crate::report::screen::Screen;
use crate::report::store::RunFolder;
use crate::report::summary::{Facts, abridged, closing_line, summary};
use crate::report::violations::{CheckOutcome, outcomes, uncounted};
use crate::test::{OperationError, Outcome, TestConfig, TestError};
use crate::workload::WorkloadKind;
use gossip_gloomers_runtime::time::Duration;

/// Every test was valid.
pub const VALID: u8 = 0;
/// A test was invalid.
pub const INVALID: u8 = 1;
/// A test could not be decided.
pub const UNKNOWN: u8 = 2;
/// The user pressed Ctrl-C.
pub const INTERRUPTED: u8 = 130;
/// A test could not be run to its end.
pub const BROKEN: u8 = 255;

/// How results are judged and reported.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReportOptions {
    /// Whether violations that Maelstrom does not report fail the test.
    pub strict: bool,
    /// Whether to print the results as JSON and nothing else.
    pub json: bool,
    /// Whether to print the whole map of results before the summary.
    pub verbose: bool,
    /// The file for the outcomes of the checks as `JUnit` XML.
    pub junit: Option<PathBuf>,
    /// The file that a summary is appended to as Markdown.
    pub markdown: Option<PathBuf>,
    /// How long the checkers may search after the run.
    pub check_timeout: Duration,
    /// How the report names the run.
    pub name: NameOfRun,
    /// Whose nodes were tested, in words; empty if that is not known.
    pub tested: String,
}

/// Whose nodes are tested if no others are given.
pub fn builtin(workload: WorkloadKind) -> String {
    format!("built-in {} node (no --bin)", workload.name())
}

impl ReportOptions {
    /// The nodes' executable, if they are not the built-in ones.
    pub fn bin(&self, workload: WorkloadKind) -> Option<&str> {
        Some(&*self.tested).filter(|tested| *tested != builtin(workload))
    }
}

/// A test that failed.
#[derive(Debug)]
pub struct Failed<'a> {
    /// What happened.
    pub outcome: &'a Outcome,
    /// By what its failure is known again; nothing if nodes ended by themselves.
    pub signs: Vec<Sign>,
    /// The numbers of messages that may have to do with it.
    pub suspects: Vec<u64>,
}

/// Finds what a failed test needs in order to fail.
pub type FindCause<'a> = dyn Fn(&Failed<'_>) -> Option<Cause> + 'a;

/// A check that failed, and one of the anomalies that it found.
pub type Sign = (Check, &'static str);

/// What is wrong with a test that ran to its end, by its results and their outcomes.
pub fn signs(results: &Results, outcomes: &[CheckOutcome]) -> Vec<Sign> {
    let failed = outcomes.iter().filter(|outcome| outcome.verdict == Verdict::False);
    let of = |outcome: &CheckOutcome| {
        let check = outcome.check;
        let violations = match results.reports().find(|(other, _)| *other == check) {
            Some((_, report)) => report.violations(),
            None if check == Check::Gloomers => results.workload.extended_violations(),
            None => Vec::new(),
        };
        let mut names: Vec<_> = violations.iter().map(|violation| violation.anomaly).collect();
        if names.is_empty() {
            // A check of the run as a whole finds one thing.
            names.push(check.name());
        }
        names.into_iter().map(move |anomaly| (check, anomaly))
    };
    failed.flat_map(of).collect()
}

/// How a report names its run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum NameOfRun {
    /// By the link to the latest one.
    #[default]
    Latest,
    /// By its folder, since others follow.
    Folder,
}

impl Default for ReportOptions {
    fn default() -> Self {
        Self {
            strict: false,
            json: false,
            verbose: false,
            junit: None,
            markdown: None,
            check_timeout: Duration::from_secs(60),
            name: NameOfRun::Latest,
            tested: String::new(),
        }
    }
}

/// A finished run.
#[derive(Debug)]
pub struct Finished {
    /// The exit status.
    pub status: u8,
    /// The results, or which nodes crashed.
    pub results: Result<Results, String>,
}

/// What explanations need to know.
fn setting(config: &TestConfig, report: &ReportOptions) -> Setting {
    let TestConfig { workload, concurrency, .. } = *config;
    let (nodes, models) = (config.nodes.clone(), config.consistency_models.clone());
    let (is_total, tested) = (config.availability == Some(Availability::Total), report.tested.clone());
    Setting { workload, nodes, concurrency, models, is_total, tested }
}

/// Writes the files of a run, prints the report to `page` and returns the exit status of protocol §4.7. Files that
/// cannot be written are named in the report, and change nothing else.
///
/// If a node crashed, there is a history but no verdict. If the test was cut short, the history up to then is checked.
/// `:valid?` is always Maelstrom's verdict, also where `--strict` fails the test.
pub fn finish(
    mut outcome: Outcome,
    config: &TestConfig,
    report: &ReportOptions,
    store: &mut RunFolder,
    (page, screen): (&mut dyn Write, Screen),
    find: &FindCause<'_>,
) -> io::Result<Finished> {
    let ops = outcome.history.ops();
    let seconds = ops.last().map_or(0.0, |op| Duration::from_nanos(op.time.unsigned_abs()).as_secs_f64());
    outcome.extended.remarks.extend(store.write_history(&outcome.history));
    let setting = setting(config, report);
    store.write_journal(explain::file::text(&setting, &outcome.journal));
    if !outcome.crashes.is_empty() {
        return without_verdict(&outcome, &setting, config, report, store, (page, screen), find);
    }
    let evidence = Evidence::new(&setting, &outcome.history, &outcome.journal);
    outcome.extended.remarks.extend(silent_nodes(&evidence));
    let cut_short = outcome.cut_short.as_ref().map(|failure| cut_short(failure, seconds));
    let extended = &outcome.extended;
    let mut results = results(&outcome, config, time_limit(report.check_timeout));
    let (verdict, status) = verdict_and_status(&results, report.strict);
    let outcomes = outcomes(&results, report.strict);
    let findings = &mut match verdict {
        Verdict::True => Findings::default(),
        Verdict::False | Verdict::Unknown => Findings::of(&evidence, Some(&*results.workload), report.strict),
    };
    if verdict == Verdict::False
        && let Some(cause) = find_cause(findings, (&outcome, signs(&results, &outcomes)), report, store, find)
        && let Some(extended) = &mut results.extended
    {
        extended.cause = Some(cause);
    }
    let edn = results.to_edn();
    store.write_results(&edn);
    let status = outcome.cut_short.as_ref().map_or(status, status_of);
    let is_reported_below = |outcome: &&CheckOutcome| matches!(outcome.check, Check::Muted | Check::Unread);
    let failed = outcomes.iter().filter(|outcome| outcome.verdict != Verdict::True && !is_reported_below(outcome));
    let failed =
        failed.map(|outcome| format!("{} is {}: {}", outcome.check.name(), outcome.verdict.word(), outcome.why));
    let short = extended.throughput.shortfall().map(|why| format!("The test is shorter than asked for: {why}."));
    let muted = extended.muted.iter().map(Muted::in_words);
    let unread = extended.unread.iter().map(Unread::in_words);
    let is_relevant = |error: &&OperationError| verdict != Verdict::True || !error.is_ordinary;
    let errors: Vec<_> = extended.errors.iter().filter(is_relevant).map(ToString::to_string).collect();
    let remarks = cut_short.iter().cloned().chain(short).chain(muted).chain(unread).chain(failed);
    let remarks = remarks.chain(errors.iter().cloned()).chain(uncounted(&results, report.strict));
    let remarks = &remarks.chain(extended.remarks.iter().cloned()).collect::<Vec<_>>();
    let run = Run { outcome: &outcome, results: Some(&results), config, verdict: Some(verdict), remarks, findings };
    store.write_page(&run);
    let mut explained = findings.briefly(&named(store, report));
    let texts = Line::texts(&explained);
    let suite =
        Suite { output: errors, ..Suite::of_run(config, Some(seconds), &outcomes, cut_short.as_deref(), &texts) };
    if let Some(error) = junit::write(&[suite], report.junit.as_deref()) {
        store.miss(error);
    }
    let markdown = RunSummary {
        config,
        results: Some(&results),
        outcomes: &outcomes,
        broken: cut_short.as_deref(),
        explained: &texts,
    };
    if let Some(error) = markdown.write(report.markdown.as_deref()) {
        store.miss(error);
    }
    if report.json {
        writeln!(page, "{}", edn.to_json())?;
        for why in store.missing() {
            writeln!(io::stderr(), "{why}").ok();
        }
        return Ok(Finished { status, results: Ok(results) });
    }
    if verdict == Verdict::False && !config.virtual_time && config.has_faults() && can_trace().is_ok() {
        let hint = "With --virtual-time, experiments say which fault or which message a failure needs.";
        explained.extend([Line::Blank, Line::Title(hint.to_owned())]);
    }
    let closing = match &outcome.cut_short {
        None => closing_line(verdict).to_owned(),
        Some(TestError::Halt(Halt::Interrupted)) => "Interrupted; all nodes have been ended.".to_owned(),
        Some(TestError::Halt(Halt::Stopped)) => "Stopped where it was to; all nodes have been ended.".to_owned(),
        Some(failure) => format!("The test could not be run to its end: {failure}"),
    };
    let facts = Facts {
        is_builtin: report.bin(config.workload).is_none(),
        is_measured: Challenge::measures(config),
        has_files: true,
        folder: store.folder().to_owned(),
        missing: store.missing().to_vec(),
        cut_short,
    };
    let printed = report.verbose.then_some(&edn);
    print_report(page, screen, printed, &explained, &summary(&results, &outcomes, &facts, screen), &closing)?;
    print_link(page, screen, store)?;
    Ok(Finished { status, results: Ok(results) })
}

/// Reports on a test in which nodes ended by themselves.
fn without_verdict(
    outcome: &Outcome,
    setting: &Setting,
    config: &TestConfig,
    report: &ReportOptions,
    store: &mut RunFolder,
    (page, screen): (&mut dyn Write, Screen),
    find: &FindCause<'_>,
) -> io::Result<Finished> {
    let evidence = Evidence::new(setting, &outcome.history, &outcome.journal);
    let findings = &mut Findings::of(&evidence, None, report.strict);
    let found = find_cause(findings, (outcome, Vec::new()), report, store, find);
    let deaths = deaths_in_one_line(&evidence);
    let cut_short = outcome.cut_short.as_ref().map(|failure| format!("the test was cut short: {failure}"));
    let remarks: Vec<_> = cut_short.into_iter().chain(outcome.extended.remarks.iter().cloned()).collect();
    let on_page: Vec<_> = std::iter::once(format!("{deaths}.")).chain(remarks.iter().cloned()).collect();
    store.write_page(&Run { outcome, results: None, config, verdict: None, remarks: &on_page, findings });
    let explained = findings.briefly(&named(store, report));
    report_broken(config, report, &deaths, &Line::texts(&explained), &mut io::sink())?;
    if report.json {
        let entries = [("valid?", Value::Nil), ("error", Value::str(deaths.as_str()))];
        let found = found.map(|cause| ("gloomers", Value::record([("cause", cause)])));
        writeln!(page, "{}", Value::record(entries.into_iter().chain(found)).to_json())?;
    } else {
        print_lines(page, screen, &explained)?;
        writeln!(page)?;
        for line in remarks.iter().chain(store.missing()) {
            writeln!(page, "{}", screen.wrap(line, 4))?;
        }
        writeln!(page, "{}", screen.wrap(&format!("There is no verdict: {deaths}"), 4))?;
        print_link(page, screen, store)?;
    }
    let status = outcome.cut_short.as_ref().map_or(BROKEN, status_of);
    Ok(Finished { status, results: Err(deaths) })
}

/// How a report names its run.
fn named(store: &RunFolder, report: &ReportOptions) -> PathBuf {
    if report.name == NameOfRun::Folder { store.folder().to_owned() } else { store.latest() }
}

/// Adds what a test that ran to its end needs in order to fail, and returns it for the results.
fn find_cause(
    findings: &mut Findings,
    (outcome, signs): (&Outcome, Vec<Sign>),
    report: &ReportOptions,
    store: &mut RunFolder,
    find: &FindCause<'_>,
) -> Option<Value> {
    if outcome.cut_short.is_some() {
        return None;
    }
    let cause = find(&Failed { outcome, signs, suspects: findings.suspects() })?;
    let explanation = cause::explain(&cause, report, store);
    let result = explanation.command.as_ref().map(|command| cause::to_edn(&cause, command));
    findings.add_cause(explanation);
    result
}

/// Prints the report of a run: the whole map of `results` if given, what explains the verdict, the summary, and the
/// closing line on which scripts rely.
pub fn print_report(
    page: &mut dyn Write,
    screen: Screen,
    results: Option<&Value>,
    explained: &[Line],
    summary: &str,
    closing: &str,
) -> io::Result<()> {
    if let Some(results) = results {
        writeln!(page, "\n{}", edn::pretty(&abridged(results)))?;
    }
    print_lines(page, screen, explained)?;
    if results.is_some() || !explained.is_empty() {
        writeln!(page)?;
    }
    writeln!(page, "{summary}\n{closing}")
}

/// Prints the lines of explanations. A command is never broken, so that it can be copied.
pub fn print_lines(page: &mut dyn Write, screen: Screen, lines: &[Line]) -> io::Result<()> {
    lines.iter().try_for_each(|line| match line {
        Line::Blank => writeln!(page),
        Line::Title(text) => writeln!(page, "{}", screen.wrap(text, 4)),
        Line::Step(text) => writeln!(page, "{}", screen.wrap(text, explain::text::INDENT)),
        Line::Command(command) => writeln!(page, "{command}"),
    })
}

/// Prints the path of `report.html` if it was written: the last line, where a click is near.
fn print_link(page: &mut dyn Write, screen: Screen, store: &RunFolder) -> io::Result<()> {
    let path = store.path("report.html");
    if path.is_file() { writeln!(page, "{}", screen.link(&path)) } else { Ok(()) }
}

/// The warning above the results of a test that was cut short.
fn cut_short(failure: &TestError, seconds: f64) -> String {
    format!(
        "The test was cut short after {seconds:.1} s ({failure}). What it had gathered is judged, but faults were not \
         healed and the last operations are missing: what looks lost may only be late."
    )
}

const fn status_of(failure: &TestError) -> u8 {
    let TestError::Halt(halt) = failure else { return BROKEN };
    match halt {
        Halt::Interrupted => INTERRUPTED,
        Halt::Stopped => UNKNOWN,
        Halt::Io(_) => BROKEN,
    }
}

/// A budget that is exhausted after this real time from now on.
#[expect(clippy::disallowed_methods, reason = "part of a host: no state machine is running, checkers read no clock")]
pub fn time_limit(limit: Duration) -> Budget {
    let begun = Instant::now();
    Budget::until(move || begun.elapsed() >= limit)
}

/// Reports as JSON, `JUnit` XML and Markdown, where requested, that a test has no verdict and why; `details` are lines
/// that explain it.
pub fn report_broken(
    config: &TestConfig,
    report: &ReportOptions,
    why: &str,
    details: &[String],
    page: &mut dyn Write,
) -> io::Result<()> {
    let suite = Suite::of_run(config, None, &[], Some(why), details);
    let markdown = RunSummary { config, results: None, outcomes: &[], broken: Some(why), explained: details };
    let written = [junit::write(&[suite], report.junit.as_deref()), markdown.write(report.markdown.as_deref())];
    for error in written.into_iter().flatten() {
        writeln!(io::stderr(), "{error}").ok();
    }
    if report.json { print_json_error(why, page) } else { Ok(()) }
}

/// The JSON document of a test or history without a verdict.
pub fn print_json_error(why: &str, page: &mut dyn Write) -> io::Result<()> {
    writeln!(page, "{}", Value::record([("valid?", Value::Nil), ("error", Value::str(why))]).to_json())
}

/// The verdict, in which the strict checks count if `strict` is set, and its exit status.
pub fn verdict_and_status(results: &Results, strict: bool) -> (Verdict, u8) {
    let verdict = if strict { results.strict_verdict() } else { results.verdict() };
    let status = match verdict {
        Verdict::True => VALID,
        Verdict::False => INVALID,
        Verdict::Unknown => UNKNOWN,
    };
    (verdict, status)
}

#[cfg(test)]
mod tests;
