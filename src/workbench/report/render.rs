//! Renders the result of a test in each output format.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::path::Path;

use gossip_gloomers_checker::check::Verdict;
use gossip_gloomers_checker::words::counted;
use gossip_gloomers_diagnosis::diagnose::FinishedTest;
use gossip_gloomers_diagnosis::explain::ReportLine;
use gossip_gloomers_diagnosis::findings::SelectedFindings;
use gossip_gloomers_simulator::judge::{Assessment, Check, Judgement};
use gossip_gloomers_simulator::network::{Muted, TrailingText};
use gossip_gloomers_simulator::runner::activity::Activity;
use gossip_gloomers_simulator::runner::virtual_time_obstacle;
use gossip_gloomers_simulator::runner::{Outcome, Remark, TestConfig};

use super::challenges::{LimitsOutcome, LoadSource};
use super::entries::is_rewritable;
use super::json_lines;
use super::junit::{self, Suite};
use super::markdown::RunSummary;
use super::options::ReportOptions;
use super::print::{print_ending, print_results};
use super::run_report::{RunReport, cut_short, seconds};
use super::screen::Screen;
use super::store::RunFolder;
use super::summary::{Footer, SummaryContext, closing, crash_header, summary, warnings};
use super::{NextStep, Run};

/// A subset of the paths that `--json-file`, `--junit` and `--markdown-file` name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Destinations {
    /// Regular files, which can take each version of a report.
    Files,
    /// Pipes, devices and links, which can take only one.
    Streams,
}

impl Destinations {
    /// Returns `path` if it is among these destinations.
    pub fn select(self, path: Option<&Path>) -> Option<&Path> {
        let kind = if is_rewritable(path?) { Self::Files } else { Self::Streams };
        if kind == self { path } else { None }
    }
}

/// The entries that an earlier version of a report has added to the files that several tests share.
#[derive(Debug, Default)]
pub struct Drafts {
    json: String,
    markdown: String,
}

impl RunReport<'_> {
    /// Prints the results as JSON, or the part of the report that follows the [`header`]. A file that could not be
    /// written is listed in the latter.
    pub fn render(
        &self,
        options: &ReportOptions,
        store: &RunFolder,
        out: &mut dyn Write,
        screen: Screen,
    ) -> io::Result<()> {
        if !options.json {
            return self.print(options, store, out, screen);
        }
        writeln!(out, "{}", self.edn.to_json())
    }

    /// Writes the results and the HTML report to the run's folder.
    pub fn write_files(&self, store: &mut RunFolder) {
        let _activity = Activity::begin("writing the report");
        let Self { outcome, config, findings, op_messages, .. } = self;
        let assessment = self.judgement.assessment();
        // As in Maelstrom, a run in which a node crashed has no results file.
        if assessment.is_some() {
            store.write_results(&self.edn);
        }
        store.write_html_report(&Run {
            outcome,
            assessment,
            config,
            challenge: self.challenge.as_deref(),
            remarks: &self.html_remarks(),
            findings,
            op_messages,
            value_paths: self.value_paths.as_deref(),
            next_step: self.next_step.as_ref(),
        });
    }

    /// Writes the JSON, `JUnit` and Markdown files that were requested, and replaces the `drafts` in them. Write
    /// errors are recorded in `store`.
    pub fn export(&self, options: &ReportOptions, to: Destinations, drafts: &mut Drafts, store: &mut RunFolder) {
        let _activity = Activity::begin("writing the report");
        let json_file = to.select(options.json_file.as_deref());
        let junit_file = to.select(options.junit.as_deref());
        let markdown_file = to.select(options.markdown.as_deref());

        let explained = self.explanation_lines();
        let suite = self.junit_suite(&explained);
        let markdown = self.markdown_summary(&explained);

        let errors = [
            json_lines::replace(json_file, &mut drafts.json, || self.edn.to_json()),
            junit::write(&[suite], junit_file),
            markdown.replace(markdown_file, &mut drafts.markdown),
        ];
        for error in errors.into_iter().flatten() {
            store.record_missing_request(error);
        }
    }

    /// Returns the explanations, the next step and the note on a modified challenge as plain text.
    fn explanation_lines(&self) -> Vec<String> {
        let mut lines = self.explained.lines();
        if let Some(next_step) = &self.next_step {
            lines.extend(next_step.lines());
        }
        let mut texts = ReportLine::texts(&lines);
        texts.extend(self.limits_note.clone());
        texts
    }

    fn markdown_summary<'a>(&'a self, explained: &'a [String]) -> RunSummary<'a> {
        let assessment = self.judgement.assessment();
        RunSummary { config: self.config, assessment, broken: self.broken.as_deref(), explained }
    }

    /// Converts the checks to test cases. The errors of operations and the warnings become the suite's output.
    fn junit_suite(&self, explained: &[String]) -> Suite {
        let broken = self.broken.as_deref();
        let Some(assessment) = self.judgement.assessment() else {
            return Suite::of_run(self.config, None, None, broken, explained);
        };
        let mut suite = Suite::of_run(self.config, Some(seconds(self.outcome)), Some(assessment), broken, explained);
        suite.output.extend(self.operation_errors());
        suite.output.extend(warnings(assessment));
        suite
    }

    /// Returns the errors that operations ended with. Expected errors are omitted if the test is valid.
    fn operation_errors(&self) -> impl Iterator<Item = String> {
        let is_valid = self.judgement.verdict() == Verdict::True;
        let errors = self.outcome.extended.errors.iter();
        errors.filter(move |error| !is_valid || !error.is_expected).map(ToString::to_string)
    }

    /// Returns the lines that the HTML report shows next to the verdict.
    fn html_remarks(&self) -> Vec<String> {
        match self.judgement.assessment() {
            Some(assessment) => self.remarks_on_verdict(assessment),
            None => self.remarks_on_crashes(),
        }
    }

    /// Returns the page's remarks on a test in which nodes crashed, starting with the crashes.
    fn remarks_on_crashes(&self) -> Vec<String> {
        let mut remarks = Vec::new();
        if let Some(crashes) = &self.broken {
            remarks.push(format!("{crashes}."));
        }
        remarks.extend(early_end_sentence(self.outcome));
        remarks.extend(remarks_without_verdict(self.outcome));
        remarks
    }

    /// Returns the page's remarks on a checked test, starting with any reasons why the test is incomplete.
    fn remarks_on_verdict(&self, assessment: &Assessment) -> Vec<String> {
        let extended = assessment.results.extended.as_ref().expect("a run has extended results");
        let mut remarks = Vec::new();
        remarks.extend(self.broken.clone());
        if let Some(why) = LoadSource::of(self.config).unexpected_shortfall(&extended.throughput) {
            remarks.push(format!("The test was shorter than requested: {why}."));
        }
        remarks.extend(early_end_sentence(self.outcome));

        remarks.extend(describe_failed_checks(assessment));
        remarks.extend(warnings(assessment));
        remarks.extend(self.operation_errors());
        remarks.extend(self.limits_note.clone());
        remarks.extend(visible_remarks(&extended.remarks));
        remarks
    }

    /// Returns the lines that name the run's files.
    fn footer(&self, store: &RunFolder, screen: Screen) -> Footer {
        let files = SummaryContext {
            folder: Some(store.folder().to_owned()),
            html_report: Some(store.path("report.html")).filter(|path| path.is_file()),
            write_errors: store.write_errors().to_vec(),
            ..SummaryContext::default()
        };
        Footer::new(self.judgement.assessment(), &files, screen)
    }

    /// Prints the human-readable report, without its [`header`].
    fn print(&self, options: &ReportOptions, store: &RunFolder, out: &mut dyn Write, screen: Screen) -> io::Result<()> {
        let footer = self.footer(store, screen);
        let mut next_step: Vec<_> = self.next_step.iter().flat_map(NextStep::lines).collect();
        if let Some(advice) = &options.swarm_advice
            && self.judgement.assessment().is_some_and(Assessment::is_valid)
        {
            next_step.extend([ReportLine::Blank, ReportLine::Command(advice.clone())]);
        }
        let explained = self.findings_with_hint();

        if options.verbose && self.judgement.assessment().is_some() {
            print_results(out, &self.edn)?;
        }
        print_ending(out, screen, &explained, &next_step, &footer, &self.closing_lines(screen))
    }

    /// Returns the findings to print, with a hint if virtual time could find the cause of the failure.
    fn findings_with_hint(&self) -> SelectedFindings {
        let mut explained = self.explained.clone();
        let is_invalid = self.judgement.assessment().is_some_and(|it| it.verdict == Verdict::False);
        if is_invalid && would_virtual_time_help(self.config) {
            let hint = "Run the test with --virtual-time to find out which fault or message causes the failure.";
            explained.context.extend([ReportLine::Blank, ReportLine::Title(hint.to_owned())]);
        }
        explained
    }

    /// Returns the last lines of the report, which state the verdict or the reason why there is none.
    fn closing_lines(&self, screen: Screen) -> String {
        if let Some(assessment) = self.judgement.assessment() {
            let is_challenge = LimitsOutcome::applies_to(self.config) && !self.config.has_faults();
            return closing(assessment, is_challenge, screen);
        }

        // A node crashed. The judgement then has results only for an anomaly that is independent of the crash.
        let sentence = if self.judgement.results().is_some() {
            "There is no verdict, but the history has an anomaly that the crash cannot have caused."
        } else {
            "There is no verdict: the history is not judged after a crash."
        };
        screen.wrap(sentence, 0)
    }
}

/// Returns a line for each muted node, for each trailing text, and for each other check that did not pass.
fn describe_failed_checks(assessment: &Assessment) -> Vec<String> {
    let extended = assessment.results.extended.as_ref().expect("a run has extended results");
    let mut lines: Vec<_> = extended.muted.iter().map(Muted::in_words).collect();
    lines.extend(extended.trailing_text.iter().map(TrailingText::describe));

    for failed in assessment.not_passed() {
        let is_listed_above = matches!(failed.check, Check::Muted | Check::Unread);
        if !is_listed_above {
            lines.push(format!("{} check ({}): {}", failed.check.name(), failed.verdict().word(), failed.reason()));
        }
    }
    lines
}

/// Returns whether a test with faults ran in real time, although this machine can run it in virtual time.
fn would_virtual_time_help(config: &TestConfig) -> bool {
    if config.virtual_time || !config.has_faults() {
        return false;
    }
    !config.has_programs() || virtual_time_obstacle().is_none()
}

/// Returns the first part of a test's report, which has the figures and the verdict, and needs no diagnosis.
pub fn header(test: &FinishedTest<'_>, judgement: &Judgement, options: &ReportOptions, screen: Screen) -> String {
    let FinishedTest { config, outcome, .. } = test;
    let mut context = SummaryContext {
        cut_short: cut_short(outcome),
        early_end: early_end(outcome),
        faults: outcome.extended.effective_faults.clone(),
        shows_challenge_limits: LimitsOutcome::applies_to(config),
        load: LoadSource::of(config),
        ..SummaryContext::default()
    };

    if let Some(assessment) = judgement.assessment() {
        // The report of a test that is not valid already has a command with the seed.
        context.needs_seed = options.is_seed_random && assessment.is_valid();
        summary(assessment, &context, screen).header
    } else {
        // After a crash, there is no assessment to take the remarks from.
        context.notes = remarks_without_verdict(outcome).collect();
        crash_header(&crashed_nodes(config, outcome), &context, screen)
    }
}

/// Says when a final failure ended the test, if one did. The text follows the words "ended early".
fn early_end(outcome: &Outcome) -> Option<String> {
    let seconds = outcome.extended.settled_at?.as_secs_f64();
    Some(format!("at {seconds:.2} s, because nothing can undo the failure; checks that need the rest were skipped"))
}

fn early_end_sentence(outcome: &Outcome) -> Option<String> {
    early_end(outcome).map(|when| format!("The test ended early {when}."))
}

/// Returns the remarks on a test in which nodes crashed.
fn remarks_without_verdict(outcome: &Outcome) -> impl Iterator<Item = String> {
    let cut_short = outcome.aborted_by.iter().map(|error| format!("the test was cut short: {error}"));
    cut_short.chain(visible_remarks(&outcome.extended.remarks))
}

/// Describes what crashed in a few words: "n2", "3 nodes" or "every node". If several hosts crashed and some are not
/// nodes, such as client programs, the text is like "3 hosts".
fn crashed_nodes(config: &TestConfig, outcome: &Outcome) -> String {
    let crashed: BTreeSet<&str> = outcome.crashes.iter().map(|crash| &*crash.node).collect();
    let are_all_nodes = crashed.iter().all(|name| config.nodes.iter().any(|node| node == name));
    match crashed.len() {
        1 => outcome.crashes[0].node.clone(),
        count if !are_all_nodes => counted(count, "host"),
        count if count == config.nodes.len() => "every node".to_owned(),
        count => counted(count, "node"),
    }
}

fn visible_remarks(remarks: &[Remark]) -> impl Iterator<Item = String> {
    remarks.iter().filter(|remark| remark.is_shown()).map(ToString::to_string)
}
