//! Finishes a test: writes its files, prints the report, and determines the exit status.

use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Instant;

use crate::check::{Availability, Budget, Verdict};
use crate::cluster::{Halt, can_trace};
use crate::edn::{self, Value};
use crate::experiments::Cause;
use crate::explain::{self, Evidence, Line, Setting, deaths_in_one_line, silent_nodes};
use crate::judge::{Assessment, Check, CheckOutcome, Judgement, Signature, judge};
use crate::network::{Muted, Unread};
use crate::report::Run;
use crate::report::cause;
use crate::report::challenges::Challenge;
use crate::report::findings::Findings;
use crate::report::junit::{self, Suite};
use crate::report::markdown::RunSummary;
use crate::report::screen::Screen;
use crate::report::store::RunFolder;
use crate::report::summary::{Facts, abridged, closing, summary, warnings};
use crate::runner::{Outcome, Remark, Subject, TestConfig, TestError};
use crate::terminal::{self, Filter};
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

/// How results are reported.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReportOptions {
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
}

/// A test that failed.
#[derive(Debug)]
pub struct Failed<'a> {
    /// What happened.
    pub outcome: &'a Outcome,
    /// The signature of its failure.
    pub signature: &'a Signature,
    /// The numbers of messages that may have to do with it.
    pub suspects: Vec<u64>,
}

/// Finds what a failed test needs in order to fail.
pub type FindCause<'a> = dyn Fn(&Failed<'_>) -> Option<Cause> + 'a;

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
            json: false,
            verbose: false,
            junit: None,
            markdown: None,
            check_timeout: Duration::from_secs(60),
            name: NameOfRun::Latest,
        }
    }
}

/// A finished run.
#[derive(Debug)]
pub struct Finished {
    /// The exit status.
    pub status: u8,
    /// The checks and the verdict, or which nodes crashed.
    pub assessment: Result<Assessment, String>,
}

/// Everything that the reports of a run show. Each exporter renders this one value.
struct RunReport<'a> {
    outcome: &'a Outcome,
    config: &'a TestConfig,
    judgement: &'a Judgement,
    /// The nodes that crashed, or the warning that the test was cut short.
    broken: Option<String>,
    findings: Findings,
    /// The first findings, as lines.
    explained: Vec<Line>,
    /// The map of results, or of the error if a node crashed.
    edn: Value,
}

/// The part of the configuration that explanations need.
fn setting(config: &TestConfig) -> Setting {
    Setting {
        workload: config.workload,
        nodes: config.nodes.clone(),
        concurrency: config.concurrency,
        models: config.consistency_models.clone(),
        is_total: config.availability == Some(Availability::Total),
        excuses_kills: config.excuses_kills(),
        tested: config.tested(),
    }
}

/// Has a test judged, writes its files, prints the report to `page` and returns the exit status of protocol §4.7. Files
/// that cannot be written are named in the report, and change nothing else.
///
/// If a node crashed, there is a history but no verdict. If the test was cut short, the history up to then is checked.
pub fn finish(
    mut outcome: Outcome,
    config: &TestConfig,
    options: &ReportOptions,
    store: &mut RunFolder,
    (page, screen): (&mut dyn Write, Screen),
    find: &FindCause<'_>,
) -> io::Result<Finished> {
    outcome.extended.remarks.extend(store.write_history(&outcome.history).map(Remark::Reported));
    let setting = setting(config);
    store.write_journal(explain::file::text(&setting, &outcome.journal));
    let evidence = Evidence::new(&setting, &outcome.history, &outcome.journal);
    if outcome.crashes.is_empty() {
        outcome.extended.remarks.extend(silent_nodes(&evidence).into_iter().map(Remark::Reported));
    }
    let mut judgement = judge(&outcome, config, time_limit(options.check_timeout));
    let mut findings = match judgement.assessment() {
        Some(good) if good.verdict == Verdict::True && good.caveat().is_none() => Findings::default(),
        assessment => Findings::of(&evidence, assessment.map(|it| &*it.results.workload), config.rules.is_strict),
    };
    let cause = judgement.failure().filter(|_| outcome.cut_short.is_none()).and_then(|failure| {
        let failed = Failed { outcome: &outcome, signature: &failure.signature, suspects: findings.suspects() };
        add_cause(&find(&failed)?, &mut findings, store)
    });
    let (edn, broken, status) = match &mut judgement {
        Judgement::Checked(assessment) => {
            assessment.results.extended.as_mut().expect("the results of a run").cause = cause;
            let warning = outcome.cut_short.as_ref().map(|error| cut_short(error, seconds(&outcome)));
            (assessment.to_edn(), warning, status_of(assessment.verdict))
        }
        Judgement::Broken(failure) => {
            let deaths = deaths_in_one_line(&evidence);
            (error_to_edn(&deaths, Some(&failure.signature), cause), Some(deaths), BROKEN)
        }
    };
    let run = if options.name == NameOfRun::Folder { store.folder().to_owned() } else { store.latest() };
    let explained = findings.briefly(&run);
    let report = RunReport { outcome: &outcome, config, judgement: &judgement, broken, findings, explained, edn };
    report.write_files(options, store);
    if options.json {
        writeln!(page, "{}", report.edn.to_json())?;
        for why in store.missing() {
            terminal::note(why);
        }
    } else {
        report.print(options, store, page, screen)?;
    }
    let RunReport { broken, .. } = report;
    let assessment = match judgement {
        Judgement::Checked(assessment) => Ok(*assessment),
        Judgement::Broken(_) => Err(broken.expect("the deaths were described")),
    };
    Ok(Finished { status: outcome.cut_short.as_ref().map_or(status, status_of_error), assessment })
}

/// Stores a cause and adds it to the findings; returns its entry for the results, if anything was found.
fn add_cause(cause: &Cause, findings: &mut Findings, store: &mut RunFolder) -> Option<Value> {
    let explanation = cause::explain(cause, store);
    let entry = explanation.command.as_ref().map(|command| cause::to_edn(cause, command));
    findings.add_cause(explanation);
    entry
}

/// The length of the history.
fn seconds(outcome: &Outcome) -> f64 {
    outcome.history.ops().last().map_or(0.0, |op| Duration::from_nanos(op.time.unsigned_abs()).as_secs_f64())
}

impl RunReport<'_> {
    /// Writes the results, the page, and the `JUnit` and Markdown files if they are wanted.
    fn write_files(&self, options: &ReportOptions, store: &mut RunFolder) {
        let Self { outcome, config, findings, .. } = self;
        let (assessment, broken) = (self.judgement.assessment(), self.broken.as_deref());
        if assessment.is_some() {
            store.write_results(&self.edn);
        }
        store.write_page(&Run { outcome, assessment, config, remarks: &self.remarks_of_page(), findings });
        let explained = &Line::texts(&self.explained);
        let checks = assessment.map_or(&[][..], |assessment| &assessment.checks);
        let mut suite = Suite::of_run(config, assessment.map(|_| seconds(outcome)), checks, broken, explained);
        suite.output.extend(assessment.into_iter().flat_map(|it| self.errors().chain(uncounted(it))));
        let markdown = RunSummary { config, assessment, broken, explained };
        let errors = [junit::write(&[suite], options.junit.as_deref()), markdown.write(options.markdown.as_deref())];
        errors.into_iter().flatten().for_each(|error| store.miss(error));
    }

    /// The errors of operations, without the ordinary ones if the test is valid.
    fn errors(&self) -> impl Iterator<Item = String> {
        let is_valid = self.judgement.verdict() == Verdict::True;
        let errors = self.outcome.extended.errors.iter();
        errors.filter(move |error| !is_valid || !error.is_ordinary).map(ToString::to_string)
    }

    /// The remarks on a test in which nodes crashed.
    fn remarks_without_verdict(&self) -> impl Iterator<Item = String> {
        let cut_short = self.outcome.cut_short.iter().map(|error| format!("the test was cut short: {error}"));
        cut_short.chain(shown(&self.outcome.extended.remarks))
    }

    /// The lines that the page shows beside the verdict.
    fn remarks_of_page(&self) -> Vec<String> {
        let Some(assessment) = self.judgement.assessment() else {
            return self
                .broken
                .iter()
                .map(|deaths| format!("{deaths}."))
                .chain(self.remarks_without_verdict())
                .collect();
        };
        let extended = assessment.results.extended.as_ref().expect("the results of a run");
        let short = extended.throughput.shortfall().map(|why| format!("The test is shorter than asked for: {why}."));
        let is_listed_apart = |outcome: &&CheckOutcome| matches!(outcome.check, Check::Muted | Check::Unread);
        let failed = assessment.not_passed().filter(|outcome| !is_listed_apart(outcome));
        (self.broken.iter().cloned().chain(short))
            .chain(extended.muted.iter().map(Muted::in_words))
            .chain(extended.unread.iter().map(Unread::in_words))
            .chain(failed.map(|failed| format!("{} is {}: {}", failed.check.name(), failed.verdict.word(), failed.why)))
            .chain(uncounted(assessment))
            .chain(self.errors())
            .chain(shown(&extended.remarks))
            .collect()
    }

    /// Prints the report for people.
    fn print(
        &self,
        options: &ReportOptions,
        store: &RunFolder,
        page: &mut dyn Write,
        screen: Screen,
    ) -> io::Result<()> {
        let Self { outcome, config, .. } = self;
        let Some(assessment) = self.judgement.assessment() else {
            print_lines(page, screen, &self.explained)?;
            writeln!(page)?;
            let deaths = self.broken.iter().map(|deaths| format!("There is no verdict: {deaths}"));
            for line in self.remarks_without_verdict().chain(store.missing().iter().cloned()).chain(deaths) {
                writeln!(page, "{}", screen.wrap(&line, 4))?;
            }
            return print_link(page, screen, store);
        };
        let mut explained = self.explained.clone();
        if assessment.verdict == Verdict::False && !config.virtual_time && config.has_faults() && can_trace().is_ok() {
            let hint = "With --virtual-time, experiments say which fault or which message a failure needs.";
            explained.extend([Line::Blank, Line::Title(hint.to_owned())]);
        }
        let facts = Facts {
            notes: Vec::new(),
            is_builtin: config.subject == Subject::Builtin,
            is_measured: Challenge::measures(config),
            has_files: true,
            folder: store.folder().to_owned(),
            missing: store.missing().to_vec(),
            cut_short: self.broken.clone(),
        };
        let (summary, closing) =
            (summary(assessment, &facts, screen), closing(assessment, outcome.cut_short.as_ref(), screen));
        print_report(page, screen, options.verbose.then_some(&self.edn), &explained, &summary, &closing)?;
        print_link(page, screen, store)
    }
}

/// The findings that do not count for the verdict, the caveat first, a sentence each.
fn uncounted(assessment: &Assessment) -> impl Iterator<Item = String> {
    let caveat = assessment.caveat().map(|caveat| format!("Maelstrom's rules pass this run, but {}", caveat.why));
    caveat.into_iter().chain(warnings(assessment))
}

fn shown(remarks: &[Remark]) -> impl Iterator<Item = String> {
    remarks.iter().filter(|remark| remark.is_shown()).map(ToString::to_string)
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
        // The filter of a color terminal would let the colors in a string pass.
        writeln!(page, "\n{}", Filter::default().apply(&edn::pretty(&abridged(results))))?;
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

const fn status_of_error(failure: &TestError) -> u8 {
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
    (why, signature): (&str, Option<&Signature>),
    details: &[String],
    page: &mut dyn Write,
) -> io::Result<()> {
    let suite = Suite::of_run(config, None, &[], Some(why), details);
    let markdown = RunSummary { config, assessment: None, broken: Some(why), explained: details };
    let written = [junit::write(&[suite], report.junit.as_deref()), markdown.write(report.markdown.as_deref())];
    for error in written.into_iter().flatten() {
        terminal::note(error);
    }
    if report.json { writeln!(page, "{}", error_to_edn(why, signature, None).to_json()) } else { Ok(()) }
}

/// The JSON document of a test or history without a verdict.
pub fn print_json_error(why: &str, page: &mut dyn Write) -> io::Result<()> {
    writeln!(page, "{}", error_to_edn(why, None, None).to_json())
}

/// The results of a test without a verdict.
fn error_to_edn(why: &str, signature: Option<&Signature>, cause: Option<Value>) -> Value {
    let ours = signature.map(|signature| {
        let cause = cause.map(|cause| ("cause", cause));
        ("gloomers", Value::record(cause.into_iter().chain([("signature", signature.to_edn())])))
    });
    Value::record([("valid?", Value::Nil), ("error", Value::str(why))].into_iter().chain(ours))
}

/// The exit status of a verdict.
pub const fn status_of(verdict: Verdict) -> u8 {
    match verdict {
        Verdict::True => VALID,
        Verdict::False => INVALID,
        Verdict::Unknown => UNKNOWN,
    }
}

#[cfg(test)]
mod tests;
