//! Collects the explanations of a run into one list, which the printed report, the HTML report, `JUnit`, Markdown and
//! `gloomers explain` all render.

use std::path::Path;

use gossip_gloomers_checker::check::{CheckReport, Paragraph};
use gossip_gloomers_checker::history::OpKind;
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
    /// Explains a history and its messages. `results` are the checkers' reports, if the history was checked.
    pub fn of(evidence: &Evidence<'_>, results: Option<&Results>, is_strict: bool) -> Self {
        let added = AddedFindings::of(results.map_or(&[], |results| &results.added));
        let ExplainedAnomalies { explanations, omitted: left, decisive, strict, .. } =
            ExplainedAnomalies::explain(evidence, results.map(|results| &*results.workload), added);
        let decisive = explanations.len().min(if is_strict { decisive + strict } else { decisive });
        // After a crash or a flood that cut the test short, every other finding may be a consequence, but a violated
        // assertion or fact may be the cause.
        let is_invalid =
            results.is_some_and(|it| ExplainedAnomalies::is_invalid_despite_crash(evidence, &*it.workload));
        let crashed = if evidence.setting.has_slow_flood || is_invalid { 0 } else { count_crashes(&explanations) };
        let violations = evidence.setting.violations.len() + evidence.setting.fact_violations.len();
        let crashed = if crashed > 0 { crashed + violations } else { 0 };
        let important = [crashed, decisive].into_iter().find(|count| *count > 0).unwrap_or(explanations.len());
        Self { explanations, omitted: left, important, ..Self::default() }
    }

    /// Returns every available explanation, even for a valid run.
    pub fn all(evidence: &Evidence<'_>, report: Option<&dyn CheckReport>, added: AddedFindings) -> Self {
        let ExplainedAnomalies { mut explanations, omitted: left, has_workload_anomalies: have_values, .. } =
            ExplainedAnomalies::explain(evidence, report, added);
        if !have_values && evidence.journal.crashes().is_empty() {
            explanations.extend(cost(evidence));
        }
        Self { important: explanations.len(), explanations, omitted: left, ..Self::default() }
    }

    /// Explains a history for which no message journal is available.
    pub fn of_history(results: &Results) -> Self {
        let AddedFindings { paragraphs, omitted } = AddedFindings::of(&results.added);
        let violations = [results.workload.violations(), results.workload.requested_violations()].concat();
        let is_decisive = |it: &Paragraph| violations.iter().any(|violation| violation.anomaly.name() == it.anomaly);
        let (decisive, others): (Vec<_>, Vec<_>) = results.workload.paragraphs().into_iter().partition(is_decisive);
        let paragraphs = decisive.into_iter().chain(paragraphs).chain(others);
        Self { omitted, ..paragraphs.map(Explanation::from_paragraph).collect::<Vec<_>>().into() }
    }

    /// Returns the explanation that a report shows first.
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
        let all = &self.explanations;
        (0..all.len())
            .map(|index| all[..index].iter().position(|it| it.has_same_cause(&all[index])).unwrap_or(index))
            .collect()
    }

    /// Adds places in the program's source code to the explanations. Call this before [`Findings::add_cause`].
    pub fn add_locations(&mut self, evidence: &Evidence<'_>, locations: &Locations) {
        locations.annotate(evidence, &mut self.explanations);
        if let Some(computation) = locations.endless_computation() {
            self.explanations.insert(0, computation);
            self.important += 1;
        }
    }

    /// Explains each failed check, given by its name and its reason, unless there already is an explanation of a
    /// failure. Operations that did not succeed do not explain why replicas or final reads differ, and a follower's
    /// refusal does not explain a stall. An anomaly that is only a warning explains nothing.
    pub fn add_failed_checks(&mut self, evidence: &Evidence<'_>, checks: Vec<(&str, String)>) {
        if let [(name, why)] = &checks[..]
            && Check::named(name) == Some(Check::Majority)
            && let Some(stall) = stalled_majority(evidence, why)
        {
            // No other finding has failed a check.
            self.explanations.insert(0, stall);
            self.important = 1;
            return;
        }

        let stall = checks.iter().find(|(name, _)| *name == Check::Progress.name()).map(|(_, why)| why);
        if let Some(stall) = stall {
            self.lead_with_stall(evidence, stall);
        }

        let rows: Vec<_> = checks.iter().filter_map(|(name, _)| Check::named(name)).map(Check::row).collect();
        let is_history_invalid = rows.iter().any(|row| matches!(row.subject, Subject::History | Subject::Requested));
        let misses_requirement =
            rows.iter().all(|row| matches!(row.required_by, RequiredBy::Challenge | RequiredBy::Availability));
        let is_incidental = |it: &Explanation| {
            let is_warning = !is_history_invalid && matches!(it.topic, Topic::Anomaly(_) | Topic::Vanished);
            is_warning || matches!(it.topic, Topic::Cost | Topic::Exception)
        };
        if checks.is_empty() || !self.explanations.iter().all(|it| is_incidental(it) || it.topic.is_unsuccessful()) {
            return;
        }
        if let Some(stall) = stall
            && let Some(refusal) = self.explanations.first().filter(|first| may_be_from_follower(evidence, first))
            && evidence.history.client_ops().any(|(_, op)| op.kind == OpKind::Ok)
        {
            // The shrinker must recognize the finding whether or not the rules of a test count the stall.
            let (topic, symptom) = (refusal.topic, refusal.symptom.clone());
            self.explanations.insert(0, Explanation { topic, symptom, ..failed_check(evidence, stall.clone()) });
            self.important = 1;
            return;
        }
        let is_unexplained = misses_requirement || self.explanations.iter().all(is_incidental);
        let disagreements: Vec<_> = checks.iter().map(|(name, why)| disagreement(evidence, name, why)).collect();
        if is_unexplained || disagreements.iter().all(Option::is_some) {
            let added = checks.into_iter().zip(disagreements);
            let added = added.map(|((name, why), known)| match Check::named(name) {
                Some(check) if check.row().subject == Subject::Cluster => {
                    Explanation::new(Topic::FailedCheck, why, Vec::new())
                }
                _ => known.unwrap_or_else(|| failed_check(evidence, why)),
            });
            self.explanations.splice(..0, added);
            self.explanations.sort_by_key(|it| it.topic.is_unsuccessful());
            self.important = self.explanations.partition_point(|it| !it.topic.is_unsuccessful());
        }
    }

    /// Puts the requests that stalled nodes did not serve before the anomaly that may follow from the stall. `stall` is
    /// the reason why the progress check failed.
    fn lead_with_stall(&mut self, evidence: &Evidence<'_>, stall: &str) {
        let is_silence = |it: &Explanation| shows_lasting_silence(evidence, it);
        let is_failure = |it: &Explanation| it.topic == Topic::NoSuccess && !may_be_from_follower(evidence, it);
        let all = &self.explanations;
        if self.first().is_some_and(|first| first.topic.may_follow_stall())
            && let Some(position) = all.iter().position(is_silence).or_else(|| all.iter().position(is_failure))
        {
            self.explanations[..=position].rotate_right(1);
            if position >= self.important {
                self.important += 1;
            }
        }

        if let Some(first) = self.explanations.first_mut()
            && is_silence(first)
        {
            stall.clone_into(&mut first.title);
        }
    }

    /// Inserts the cause that the shrinker found. `minimal` are the findings of the minimal test, if it is another run.
    pub fn add_cause(&mut self, cause: Explanation, minimal: Option<&Self>) {
        self.of_minimal_test = minimal.and_then(Self::first).cloned();
        self.story_of_minimal_test = minimal.and_then(|it| it.story.clone());
        self.explanations.insert(0, cause);
        self.important += 1;
    }

    /// Returns the first of each group of important explanations, without the cause.
    fn distinct(&self) -> impl Iterator<Item = &Explanation> {
        let important = &self.explanations[..self.important];
        let is_first =
            |(index, it): &(usize, &Explanation)| !important[..*index].iter().any(|to| it.has_same_cause(to));
        important.iter().enumerate().filter(move |it| is_first(it)).map(|(_, it)| it).filter(|it| !it.topic.is_cause())
    }

    /// Selects the most important explanations. The caller adds the command that reproduces the failure.
    ///
    /// The context of the first finding is the plan, the story or else the `trace`, and the titles of other findings.
    /// Without any of the former, it is up to two more explanations of different kinds.
    pub fn short_report(&self, trace: &[ReportLine], run: &Path) -> SelectedFindings {
        let mut others: Vec<_> = self.distinct().take(MAX_SHOWN).collect();
        others.retain(|other| Some(*other) != self.first());
        others.truncate(MAX_SHOWN - 1);
        let cause = self.explanations.iter().find(|it| it.topic.is_cause());
        let mut finding = self.main_finding().map(|it| it.without_innocent_sites().without_unrelated_messages());
        let mut context = Vec::new();
        let mut timeline = Vec::new();
        let mut shown = usize::from(finding.is_some() && self.of_minimal_test.is_none());
        let (story, folder) = match self.of_minimal_test {
            Some(_) => (&self.story_of_minimal_test, run.join(MINIMAL_TEST)),
            None => (&self.story, run.to_owned()),
        };
        if let Some(cause) = cause {
            let is_crash = finding.as_ref().is_some_and(|it| it.topic == Topic::Crashed);
            let max_lines = if story.is_some() && is_crash { MAX_CAUSE_LINES_BESIDE_STORY } else { MAX_CAUSE_LINES };
            context.extend(paragraph(&Explanation { command: None, ..cause.clone() }, max_lines));
            shown += 1;
        }
        let command = format!("gloomers trace {}", shell_word(&folder.display().to_string()));
        if let Some(story) = story {
            finding = finding.map(|it| it.beside_story(story));
            let heading = format!("story: {} (`{command}` has all):", story.title());
            timeline.extend([ReportLine::Blank, ReportLine::Title(heading)]);
            timeline.extend(story.lines().map(ReportLine::Row));
        } else if !trace.is_empty() {
            finding = finding.as_ref().map(Explanation::beside_trace);
            let heading =
                format!("trace (`{command}` prints all of it; {MARK} marks what the finding or a fault refers to):");
            timeline.extend([ReportLine::Blank, ReportLine::Title(heading)]);
            timeline.extend_from_slice(trace);
        }
        if context.is_empty() && timeline.is_empty() {
            context = other_paragraphs(finding.as_ref(), &others);
            shown += others.len();
        } else {
            let topic = finding.as_ref().map(|it| it.topic);
            others.retain(|it| Some(it.topic) != topic && !matches!(it.topic, Topic::NoSuccess | Topic::Refused));
            others.dedup_by_key(|other| other.topic);
            let scope = if cause.is_some() { "in the full test, " } else { "" };
            for other in others {
                let title = format!("{}: {scope}{}", other.topic.label(), other.title);
                context.extend([ReportLine::Blank, ReportLine::Title(one_line(&title).into_owned())]);
            }
        }

        let left = self.explanations.len() + self.omitted - shown;
        if left > 0 {
            let more = if self.of_minimal_test.is_some() {
                counted(left, "finding") + " of the full test"
            } else {
                counted(left, "more finding")
            };
            let hint = format!("Run `gloomers explain {}` to see {more}.", shell_word(&run.display().to_string()));
            context.extend([ReportLine::Blank, ReportLine::Title(hint)]);
        }
        SelectedFindings { finding, context, timeline }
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
