//! Collects the explanations of a run into one list, which the printed report, the HTML report, `JUnit`, Markdown and
//! `gloomers explain` all render.

use std::path::Path;

use gossip_gloomers_checker::check::{CheckReport, Paragraph};
use gossip_gloomers_checker::quote::{one_line, shell_word};
use gossip_gloomers_simulator::judge::{AddedFindings, Check, RequiredBy, Results, Subject};
use gossip_gloomers_simulator::network::MessageRecord;

use crate::explain::{
    Evidence, ExplainedAnomalies, Explanation, Hint, ReportLine, Topic, cost, disagreement, failed_check,
    may_be_from_follower, shows_lasting_silence, stalled_majority, unusual_events,
};
use crate::locate::Locations;
use crate::trace::{MARK, Story, TraceSubject};
use crate::words::counted;

/// The maximum number of explanations in a short report, not counting the cause.
const MAX_SHOWN: usize = 3;

/// The maximum number of lines per explanation in a short report.
pub const MAX_LINES: usize = 12;

/// The maximum number of lines for the cause in a short report.
pub const MAX_CAUSE_LINES: usize = 16;

/// The same limit beside the story of a crash, whose whole report must fit into 60 lines.
const MAX_CAUSE_LINES_BESIDE_STORY: usize = 4;

/// The folder within a run's folder that holds the run of its minimal test.
pub const MINIMAL_TEST: &str = "minimal";

/// The start of the title of the minimal test's explanation.
const IN_MINIMAL_TEST: &str = "in the minimal test, ";

/// The explanations of a run.
#[derive(Debug, Clone, Default)]
pub struct Findings {
    /// The explanations, most important first.
    pub explanations: Vec<Explanation>,
    /// The number of further findings for which no explanation was generated.
    pub omitted: usize,
    /// The first explanation of the minimal test, if that is another run. Its operations and messages are those that
    /// the cause describes.
    pub of_minimal_test: Option<Explanation>,
    /// The events that lead up to the first finding, if the run is too large for a trace.
    pub story: Option<Story>,
    story_of_minimal_test: Option<Story>,
    /// The number of leading explanations that a short report may show. If any explanations decide the verdict, only
    /// those are counted.
    important: usize,
}

/// A check that did not pass.
#[derive(Debug)]
pub struct CheckFailure<'a> {
    /// The name of the check. A stored run may have names that [`Check`] does not know.
    pub name: &'a str,
    pub reason: String,
}

impl CheckFailure<'_> {
    fn check(&self) -> Option<Check> {
        Check::named(self.name)
    }
}

/// The part of the findings that a report on a test has room for.
#[derive(Debug, Clone, Default)]
pub struct SelectedFindings {
    /// The most important finding.
    pub finding: Option<Explanation>,
    /// The other paragraphs, each after a blank line.
    pub context: Vec<ReportLine>,
    /// The trace or the story, after a blank line.
    pub timeline: Vec<ReportLine>,
}

impl SelectedFindings {
    /// Formats the report for a file, which is read from its start. A terminal shows the finding last.
    pub fn lines(&self) -> Vec<ReportLine> {
        let finding = self.finding.as_ref().map(|it| paragraph(it, MAX_LINES)).unwrap_or_default();
        [&finding[..], &self.context, &self.timeline].concat()
    }
}

impl Findings {
    /// Explains a history and its messages, and decides how many explanations a short report may show. `results` are
    /// the checkers' reports, if the history was checked.
    pub fn of(evidence: &Evidence<'_>, results: Option<&Results>, is_strict: bool) -> Self {
        let added = AddedFindings::of(results.map_or(&[], |results| &results.added));
        let report = results.map(|results| &*results.workload);
        let ExplainedAnomalies { explanations, omitted, decisive: decisive_count, strict: strict_count, .. } =
            ExplainedAnomalies::explain(evidence, report, added);

        // The explanations are sorted: those that decide the verdict lead, and the strict findings follow.
        let failing_count = if is_strict { decisive_count + strict_count } else { decisive_count };
        let important_count = match count_crash_findings(evidence, report, &explanations) {
            // The other findings may be mere consequences of a crash, so only those about the crash are shown.
            Some(count) => count,
            None if failing_count > 0 => failing_count.min(explanations.len()),
            // No explanation accounts for the verdict, so any of them may be relevant.
            None => explanations.len(),
        };
        Self { explanations, omitted, important: important_count, ..Self::default() }
    }

    /// Returns every available explanation, even for a valid run.
    pub fn all(evidence: &Evidence<'_>, report: Option<&dyn CheckReport>, added: AddedFindings) -> Self {
        let ExplainedAnomalies { mut explanations, omitted, has_workload_anomalies, .. } =
            ExplainedAnomalies::explain(evidence, report, added);
        if !has_workload_anomalies && evidence.journal.crashes().is_empty() {
            explanations.extend(cost(evidence));
        }
        Self { important: explanations.len(), explanations, omitted, ..Self::default() }
    }

    /// Explains a history for which no message journal is available. The anomalies that decide the verdict come first.
    pub fn of_history(results: &Results) -> Self {
        let added = AddedFindings::of(&results.added);
        let violations = [results.workload.violations(), results.workload.requested_violations()].concat();
        let is_decisive = |it: &Paragraph| violations.iter().any(|violation| violation.anomaly.name() == it.anomaly);
        let (decisive, others): (Vec<_>, Vec<_>) = results.workload.paragraphs().into_iter().partition(is_decisive);

        let paragraphs = decisive.into_iter().chain(added.paragraphs).chain(others);
        let explanations: Vec<_> = paragraphs.map(Explanation::from_paragraph).collect();
        Self { omitted: added.omitted, ..Self::from(explanations) }
    }

    /// Returns the explanation that a report shows first. A node's failure is preferred, as it may cause the others.
    pub fn first(&self) -> Option<&Explanation> {
        self.distinct().min_by_key(|it| !it.topic.is_node_failure())
    }

    /// Returns the position of the [first](Self::first) explanation.
    pub fn first_index(&self) -> Option<usize> {
        let first = self.first()?;
        self.explanations.iter().position(|it| it == first)
    }

    /// Gives the first explanation its unusual events. `ranked` has the messages of a small plan, if the run is one.
    pub(crate) fn add_events<'a>(&mut self, evidence: &Evidence<'a>, ranked: &[&'a MessageRecord]) {
        if let Some(index) = self.first_index() {
            self.explanations[index].events = unusual_events(evidence, &self.explanations[index], ranked);
        }
    }

    /// Returns what the trace beside the [first](Self::first) explanation must show.
    pub fn trace_subject(&self) -> TraceSubject {
        self.first().map(Explanation::trace_subject).unwrap_or_default()
    }

    /// Returns, for each explanation, the index of the first explanation with the [same
    /// cause](Explanation::has_same_cause).
    pub fn groups(&self) -> Vec<usize> {
        let mut groups = Vec::new();
        for (index, explanation) in self.explanations.iter().enumerate() {
            let earlier = self.explanations[..index].iter().position(|it| it.has_same_cause(explanation));
            groups.push(earlier.unwrap_or(index));
        }
        groups
    }

    /// Adds places in the program's source code to the explanations. Call this before [`Findings::add_cause`].
    pub fn add_locations(&mut self, evidence: &Evidence<'_>, locations: &Locations) {
        locations.annotate(evidence, &mut self.explanations);
        if let Some(computation) = locations.endless_computation() {
            self.explanations.insert(0, computation);
            self.important += 1;
        }
    }

    /// Makes sure that the leading explanations account for the checks that did not pass, by adding or moving some.
    pub fn add_failed_checks(&mut self, evidence: &Evidence<'_>, failures: &[CheckFailure<'_>]) {
        if failures.is_empty() {
            return;
        }
        // If only the majority's check failed, all other findings are mere warnings.
        if let [only] = failures
            && only.check() == Some(Check::Majority)
            && let Some(stall) = stalled_majority(evidence, &only.reason)
        {
            self.insert_as_only_important(stall);
            return;
        }

        // This comes first because `stall_behind_refusal` examines the leading explanation.
        let failed_progress = failures.iter().find(|it| it.name == Check::Progress.name());
        if let Some(progress) = failed_progress {
            self.lead_with_unserved_requests(evidence);
            self.retitle_leading_silence(evidence, &progress.reason);
        }
        if self.has_definite_explanation(failures) {
            return;
        }

        if let Some(stall) = failed_progress.and_then(|it| self.stall_behind_refusal(evidence, &it.reason)) {
            self.insert_as_only_important(stall);
        } else {
            self.lead_with_checks(evidence, failures);
        }
    }

    /// Returns whether an explanation bears on the `failures`, and says more than that operations did not succeed.
    fn has_definite_explanation(&self, failures: &[CheckFailure<'_>]) -> bool {
        self.explanations.iter().any(|it| !is_incidental(it.topic, failures) && !it.topic.is_unsuccessful())
    }

    fn insert_as_only_important(&mut self, explanation: Explanation) {
        self.explanations.insert(0, explanation);
        self.important = 1;
    }

    /// Returns an explanation of the stall, based on the check's reason `why`, to put before a leading finding that may
    /// be only a follower's normal refusal. Returns `None` for other findings, or if no operation succeeded.
    fn stall_behind_refusal(&self, evidence: &Evidence<'_>, why: &str) -> Option<Explanation> {
        let refusal = self.explanations.first()?;
        if !may_be_from_follower(evidence, refusal) || evidence.successes().next().is_none() {
            return None;
        }
        // Keep the refusal's topic and symptom. The shrinker compares these, and must see the same finding in a variant
        // whose rules do not check for stalls.
        Some(Explanation {
            topic: refusal.topic,
            symptom: refusal.symptom.clone(),
            ..failed_check(evidence, why.to_owned())
        })
    }

    /// Inserts an explanation of each failed check at the front, and recounts the important explanations.
    ///
    /// Does nothing if an existing finding is relevant to the checks. Missed requirements, and replicas or final reads
    /// that differ, get their own explanations even then, because unsuccessful operations cannot explain them.
    fn lead_with_checks(&mut self, evidence: &Evidence<'_>, failures: &[CheckFailure<'_>]) {
        let disagreements: Vec<_> = failures.iter().map(|it| disagreement(evidence, it.name, &it.reason)).collect();
        let need_own_explanations = disagreements.iter().all(Option::is_some) || are_requirements(failures);
        let has_relevant_finding = self.explanations.iter().any(|it| !is_incidental(it.topic, failures));
        if has_relevant_finding && !need_own_explanations {
            return;
        }

        let added = failures.iter().zip(disagreements).map(|(failure, found)| explain_check(evidence, failure, found));
        self.explanations.splice(..0, added);

        // The operations that did not succeed move to the end, where a short report omits them.
        self.explanations.sort_by_key(|it| it.topic.is_unsuccessful());
        self.important = self.explanations.partition_point(|it| !it.topic.is_unsuccessful());
    }

    /// Moves the explanation of unserved requests to the front and counts it as important, if the current first finding
    /// may be just a consequence of a stall. Requests without a reply are preferred to those that failed.
    fn lead_with_unserved_requests(&mut self, evidence: &Evidence<'_>) {
        if !self.first().is_some_and(|first| first.topic.may_follow_stall()) {
            return;
        }

        let is_failure = |it: &Explanation| it.topic == Topic::NoSuccess && !may_be_from_follower(evidence, it);
        let silence = self.explanations.iter().position(|it| shows_lasting_silence(evidence, it));
        let Some(position) = silence.or_else(|| self.explanations.iter().position(is_failure)) else { return };

        let was_important = position < self.important;
        let unserved = self.explanations.remove(position);
        self.explanations.insert(0, unserved);
        if !was_important {
            self.important += 1;
        }
    }

    fn retitle_leading_silence(&mut self, evidence: &Evidence<'_>, title: &str) {
        if let Some(first) = self.explanations.first_mut()
            && shows_lasting_silence(evidence, first)
        {
            title.clone_into(&mut first.title);
        }
    }

    /// Inserts the cause that the shrinker found. `minimal` are the findings of the minimal test, if it is another run.
    pub fn add_cause(&mut self, cause: Explanation, minimal: Option<&Self>) {
        self.of_minimal_test = minimal.and_then(Self::first).cloned();
        self.story_of_minimal_test = minimal.and_then(|it| it.story.clone());
        self.explanations.insert(0, cause);
        self.important += 1;
    }

    /// Returns the important explanations, skipping any that has the same cause as an earlier one. The explanation with
    /// `Topic::Cause` is skipped too.
    fn distinct(&self) -> impl Iterator<Item = &Explanation> {
        let important = &self.explanations[..self.important];
        important.iter().enumerate().filter_map(move |(index, explanation)| {
            let is_repeat = important[..index].iter().any(|earlier| explanation.has_same_cause(earlier));
            if is_repeat || explanation.topic.is_cause() { None } else { Some(explanation) }
        })
    }

    /// Selects the parts of a short report: the main finding, its context and the timeline. The caller adds the command
    /// that reproduces the failure.
    ///
    /// The other findings get whole paragraphs, unless the report has a cause or a timeline. Then they get only titles.
    pub fn short_report(&self, trace: &[ReportLine], run: &Path) -> SelectedFindings {
        let finding = self.abridged_finding(trace);
        let timeline = self.timeline(trace, run);

        let topic = finding.as_ref().map(|it| it.topic);
        let others = self.secondary_findings();
        let cause = self.explanations.iter().find(|it| it.topic.is_cause());
        let (mut context, context_paragraphs) = match cause {
            Some(cause) => {
                let mut lines = self.cause_paragraph(cause, topic);
                lines.extend(other_titles(topic, others, "in the full test, "));
                (lines, 1)
            }
            None if timeline.is_empty() => (other_paragraphs(finding.as_ref(), &others), others.len()),
            None => (other_titles(topic, others, ""), 0),
        };

        // An explanation of the full test counts as hidden unless it got a whole paragraph.
        let is_finding_from_full_test = finding.is_some() && self.of_minimal_test.is_none();
        let shown = if is_finding_from_full_test { context_paragraphs + 1 } else { context_paragraphs };
        let hidden = self.explanations.len() + self.omitted - shown;
        if hidden > 0 {
            context.extend([ReportLine::Blank, ReportLine::Title(self.advice_to_see(hidden, run))]);
        }
        SelectedFindings { finding, context, timeline }
    }

    /// Returns the main finding in the short form that stands beside the story, or else beside the `trace`.
    fn abridged_finding(&self, trace: &[ReportLine]) -> Option<Explanation> {
        let finding = self.main_finding()?.without_innocent_sites().without_unrelated_messages();
        Some(match self.main_story() {
            Some(story) => finding.beside_story(story),
            None if trace.is_empty() => finding,
            None => finding.beside_trace(),
        })
    }

    /// Returns the findings that a short report may show beside the first one.
    fn secondary_findings(&self) -> Vec<&Explanation> {
        let first = self.first();
        self.distinct().take(MAX_SHOWN).filter(|other| Some(*other) != first).take(MAX_SHOWN - 1).collect()
    }

    /// Returns the story of the run that the [main finding](Self::main_finding) is from.
    const fn main_story(&self) -> Option<&Story> {
        if self.of_minimal_test.is_some() { self.story_of_minimal_test.as_ref() } else { self.story.as_ref() }
    }

    fn cause_paragraph(&self, cause: &Explanation, main_topic: Option<Topic>) -> Vec<ReportLine> {
        let has_story_of_crash = self.main_story().is_some() && main_topic == Some(Topic::Crashed);
        let max_lines = if has_story_of_crash { MAX_CAUSE_LINES_BESIDE_STORY } else { MAX_CAUSE_LINES };
        paragraph(&Explanation { command: None, ..cause.clone() }, max_lines)
    }

    /// Formats the story, or else the `trace`, below a heading. `run` is the folder of the full test.
    fn timeline(&self, trace: &[ReportLine], run: &Path) -> Vec<ReportLine> {
        let folder = if self.of_minimal_test.is_some() { run.join(MINIMAL_TEST) } else { run.to_owned() };
        let command = format!("gloomers trace {}", shell_word(&folder.display().to_string()));

        let mut lines = Vec::new();
        if let Some(story) = self.main_story() {
            let heading = format!("story: {} (`{command}` has all):", story.title());
            lines.extend([ReportLine::Blank, ReportLine::Title(heading)]);
            lines.extend(story.lines().map(ReportLine::Row));
        } else if !trace.is_empty() {
            let heading =
                format!("trace (`{command}` prints all of it; {MARK} marks what the finding or a fault refers to):");
            lines.extend([ReportLine::Blank, ReportLine::Title(heading)]);
            lines.extend_from_slice(trace);
        }
        lines
    }

    /// Says how to see the `hidden` findings for which a short report has no room.
    fn advice_to_see(&self, hidden: usize, run: &Path) -> String {
        let more = if self.of_minimal_test.is_some() {
            counted(hidden, "finding") + " of the full test"
        } else {
            counted(hidden, "more finding")
        };
        format!("Run `gloomers explain {}` to see {more}.", shell_word(&run.display().to_string()))
    }

    /// Returns the first finding, preferably in the minimal test. A hint may need more operations than that test has.
    fn main_finding(&self) -> Option<Explanation> {
        let Some(minimal) = &self.of_minimal_test else { return self.first().cloned() };
        let mut finding = prefixed(IN_MINIMAL_TEST, minimal);
        if finding.hints.is_empty()
            && let Some(full) = self.first().filter(|full| full.topic == finding.topic)
        {
            finding.hint_of_full_test = full.hints.first().cloned();
        }
        Some(finding)
    }

    /// Returns the explanations for the page, whose diagram opens on the steps of the first finding and its story.
    pub fn for_page(&self) -> Vec<Explanation> {
        let mut explanations = Vec::new();
        for explanation in &self.explanations {
            let mut shown = explanation.without_repetitions();
            if let Some(story) = &self.story
                && self.first() == Some(explanation)
            {
                shown.add_story(story);
            }
            explanations.push(shown);
        }
        explanations
    }

    /// Formats every explanation in full, each after a blank line. The explanations of the minimal test follow the
    /// cause.
    pub fn full_report(&self) -> Vec<ReportLine> {
        let mut lines = Vec::new();
        for explanation in &self.explanations {
            lines.extend(paragraph(explanation, usize::MAX));
            if explanation.topic.is_cause()
                && let Some(minimal) = &self.of_minimal_test
            {
                lines.extend(paragraph(&prefixed(IN_MINIMAL_TEST, minimal), usize::MAX));
            }
        }
        if self.omitted > 0 {
            let omitted = format!("{} not shown.", counted(self.omitted, "more finding"));
            lines.extend([ReportLine::Blank, ReportLine::Title(omitted)]);
        }
        lines
    }
}

/// Returns the number of leading explanations that are about a crash, a broken client or a flood.
fn count_crashes(explanations: &[Explanation]) -> usize {
    explanations.iter().take_while(|it| matches!(it.topic, Topic::Crashed | Topic::Client | Topic::Flood)).count()
}

/// Returns whether each known check among the `failures` is a requirement of a challenge or of availability.
fn are_requirements(failures: &[CheckFailure<'_>]) -> bool {
    let mut checks = failures.iter().filter_map(CheckFailure::check);
    checks.all(|it| matches!(it.row().required_by, RequiredBy::Challenge | RequiredBy::Availability))
}

/// Returns whether a topic says nothing about the `failed` checks. In a valid history, an anomaly is only a warning.
fn is_incidental(topic: Topic, failed: &[CheckFailure<'_>]) -> bool {
    let mut checks = failed.iter().filter_map(CheckFailure::check);
    let is_history_invalid = checks.any(|it| matches!(it.row().subject, Subject::History | Subject::Requested));
    let is_warning = !is_history_invalid && matches!(topic, Topic::Anomaly(_) | Topic::Vanished);
    is_warning || matches!(topic, Topic::Cost | Topic::Exception)
}

/// If crashes may have caused the other findings, counts the crashes and the violated assertions and facts, which may
/// in turn have caused the crashes. Otherwise returns `None`.
fn count_crash_findings(
    evidence: &Evidence<'_>,
    report: Option<&dyn CheckReport>,
    explanations: &[Explanation],
) -> Option<usize> {
    let is_invalid_anyway = report.is_some_and(|it| ExplainedAnomalies::is_invalid_despite_crash(evidence, it));
    let crashes = count_crashes(explanations);
    if crashes == 0 || is_invalid_anyway || evidence.setting.has_slow_flood {
        return None;
    }
    Some(crashes + evidence.setting.violations.len() + evidence.setting.fact_violations.len())
}

/// Explains a failed check by the `disagreement` of the nodes' data, if there is one. A check of the whole cluster is
/// described by its reason alone.
fn explain_check(
    evidence: &Evidence<'_>,
    failure: &CheckFailure<'_>,
    disagreement: Option<Explanation>,
) -> Explanation {
    let reason = failure.reason.clone();
    if failure.check().is_some_and(|check| check.row().subject == Subject::Cluster) {
        Explanation::new(Topic::FailedCheck, reason, Vec::new())
    } else {
        disagreement.unwrap_or_else(|| failed_check(evidence, reason))
    }
}

/// Formats one title, starting with `scope`, for each further topic. Failed and refused operations are left out.
fn other_titles(main_topic: Option<Topic>, mut others: Vec<&Explanation>, scope: &str) -> Vec<ReportLine> {
    others.retain(|it| Some(it.topic) != main_topic && !matches!(it.topic, Topic::NoSuccess | Topic::Refused));
    others.dedup_by_key(|other| other.topic);

    let mut lines = Vec::new();
    for other in others {
        let title = format!("{}: {scope}{}", other.topic.label(), other.title);
        lines.extend([ReportLine::Blank, ReportLine::Title(one_line(&title).into_owned())]);
    }
    lines
}

/// Formats the findings beside the main one, so that each kind of hint appears once in the report.
fn other_paragraphs(main: Option<&Explanation>, others: &[&Explanation]) -> Vec<ReportLine> {
    let mut given: Vec<_> = main.iter().flat_map(|it| &it.hints).map(Hint::pattern).collect();
    let mut lines = Vec::new();
    for other in others {
        let mut other = other.without_innocent_sites();
        other.hints.retain(|hint| !given.contains(&hint.pattern()));
        given.extend(other.hints.iter().map(Hint::pattern));
        lines.extend(paragraph(&other, MAX_LINES));
    }
    lines
}

/// Formats an explanation after a blank line.
pub fn paragraph(explanation: &Explanation, max_lines: usize) -> Vec<ReportLine> {
    let mut lines = vec![ReportLine::Blank];
    lines.extend(explanation.lines(max_lines));
    lines
}

fn prefixed(prefix: &str, explanation: &Explanation) -> Explanation {
    Explanation { title: format!("{prefix}{}", explanation.title), ..explanation.clone() }
}

impl From<Vec<Explanation>> for Findings {
    fn from(explanations: Vec<Explanation>) -> Self {
        Self { important: explanations.len(), explanations, ..Self::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::explain::ExplanationStep;

    fn explanation(topic: Topic, title: &str) -> Explanation {
        Explanation::new(topic, title.to_owned(), vec![ExplanationStep::remark(title).at(0)])
    }

    #[test]
    fn a_short_report_has_the_finding_then_the_plan_then_other_findings_then_the_trace() {
        let mut findings =
            Findings::from(vec![explanation(Topic::WrongSum, "large"), explanation(Topic::Vanished, "key")]);
        let minimal = Findings::from(vec![explanation(Topic::WrongSum, "small"), explanation(Topic::NoSuccess, "cas")]);
        findings.add_cause(explanation(Topic::Cause { needs_no_fault: true }, "plan"), Some(&minimal));
        let lines = findings.short_report(&[ReportLine::Step("row".to_owned())], Path::new("run")).lines();
        let titles: Vec<_> =
            lines.iter().filter(|line| matches!(line, ReportLine::Title(_))).map(ReportLine::text).collect();
        let expected = [
            "wrong sum: in the minimal test, small",
            "cause: plan",
            "vanished: in the full test, key",
            "Run `gloomers explain run` to see 2 findings of the full test.",
            "trace (`gloomers trace run/minimal` prints all of it; > marks what the finding or a fault refers to):",
        ];
        assert_eq!(titles, expected);
    }

    #[test]
    fn a_hint_that_several_findings_share_is_given_once() {
        let hinted = |topic| Explanation {
            hints: vec![Hint::NoCommunication { has_ended_early: false }],
            ..explanation(topic, "title")
        };
        let findings = Findings::from(vec![hinted(Topic::NotLinearizable), hinted(Topic::Vanished)]);
        let lines = findings.short_report(&[], Path::new("run")).lines();
        assert_eq!(lines.iter().filter(|line| line.text().contains("hint:")).count(), 1);
    }

    #[test]
    fn explanations_are_grouped_by_topic_hints_and_symptom_and_not_by_wording() {
        let failed = |title, symptom: &str| Explanation {
            symptom: crate::explain::ObservedSymptom::Output(symptom.to_owned()),
            ..explanation(Topic::NoSuccess, title)
        };
        let findings = Findings::from(vec![
            failed("one wording", "KeyError: 4"),
            failed("one wording", "TypeError"),
            failed("another wording", "KeyError: 17"),
            Explanation { hints: vec![Hint::LostUpdates { count: 1 }], ..failed("one wording", "TypeError") },
            Explanation { topic: Topic::Silent, ..failed("one wording", "TypeError") },
        ]);
        assert_eq!(findings.groups(), [0, 1, 0, 3, 4]);
    }
}
