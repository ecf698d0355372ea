//! Collects the explanations of a run into one list, which the printed report, the HTML report, `JUnit`, Markdown and
//! `gloomers explain` all render.

use std::path::Path;

use crate::check::CheckReport;
use crate::explain::words::counted;
use crate::explain::{Evidence, ExplainedAnomalies, Explanation, ReportLine, Topic, cost};
use crate::locate::Locations;
use crate::quote::shell_word;

/// The maximum number of explanations in a short report, not counting the cause.
const MAX_SHOWN: usize = 3;

/// The maximum number of lines per explanation in a short report.
const MAX_LINES: usize = 12;

/// The maximum number of lines for the cause in a short report.
const MAX_CAUSE_LINES: usize = 16;

/// The explanations of a run.
#[derive(Debug, Default)]
pub struct Findings {
    /// The explanations, most important first.
    pub explanations: Vec<Explanation>,
    /// The number of further findings for which no explanation was generated.
    pub omitted: usize,
    /// The number of leading explanations that a short report may show. If any explanations decide the verdict, only
    /// those are counted.
    important: usize,
}

impl Findings {
    /// Explains a history and its messages. `report` is the workload checker's report, if the checker ran.
    pub fn of(evidence: &Evidence<'_>, report: Option<&dyn CheckReport>, is_strict: bool) -> Self {
        let ExplainedAnomalies { explanations, omitted: left, decisive, strict, .. } =
            ExplainedAnomalies::of(evidence, report);
        let decisive = explanations.len().min(if is_strict { decisive + strict } else { decisive });
        // After a crash or a flood, every other finding may be a consequence.
        let crashed = explanations.iter().take_while(|it| matches!(it.topic, Topic::Crashed | Topic::Flood)).count();
        let important = [crashed, decisive].into_iter().find(|count| *count > 0).unwrap_or(explanations.len());
        Self { explanations, omitted: left, important }
    }

    /// Returns every available explanation, even for a valid run.
    pub fn all(evidence: &Evidence<'_>, report: Option<&dyn CheckReport>) -> Self {
        let ExplainedAnomalies { mut explanations, omitted: left, has_workload_anomalies: have_values, .. } =
            ExplainedAnomalies::of(evidence, report);
        if !have_values && evidence.journal.crashes().is_empty() {
            explanations.extend(cost(evidence));
        }
        Self { important: explanations.len(), explanations, omitted: left }
    }

    /// Explains a history for which no message journal is available.
    pub fn of_history(report: &dyn CheckReport) -> Self {
        report.paragraphs().into_iter().map(Explanation::from_paragraph).collect::<Vec<_>>().into()
    }

    /// Returns the IDs of the messages that are most likely involved in the failure.
    pub fn suspects(&self) -> Vec<u64> {
        let first = self.explanations.iter().find(|it| it.value.is_some()).or_else(|| self.explanations.first());
        first.iter().flat_map(|first| &first.steps).flat_map(|step| step.messages.iter().copied()).collect()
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

    /// Inserts the cause that the experiments found.
    ///
    /// The cause normally goes first. However, it goes after any explanations of nodes that crashed, threw exceptions
    /// or deadlocked, and after the first explanation if that explanation is more specific than the cause.
    pub fn add_cause(&mut self, cause: Explanation) {
        let is_node_failure = |it: &&Explanation| it.topic.is_node_failure();
        let has_hint = self.explanations.first().is_some_and(|first| !first.hints.is_empty());
        let needs_no_fault = matches!(cause.topic, Topic::Cause { needs_no_fault: true });
        let is_vague = cause.steps.iter().all(|step| step.time_us.is_none()) || has_hint && needs_no_fault;
        let position = self.explanations.iter().take_while(is_node_failure).count().max(usize::from(is_vague));
        self.explanations.insert(position.min(self.important), cause);
        self.important += 1;
    }

    /// Formats the cause and up to three explanations of different kinds, each after a blank line, followed by the
    /// command that shows the rest. The caller prints the command that reproduces the cause.
    pub fn short_report(&self, run: &Path) -> Vec<ReportLine> {
        let mut lines = Vec::new();
        let mut shown: Vec<&Explanation> = Vec::new();
        let mut left = self.explanations.len() + self.omitted;
        for explanation in &self.explanations[..self.important] {
            let is_cause = explanation.topic.is_cause();
            if is_cause || shown.len() < MAX_SHOWN && !shown.iter().any(|other| explanation.has_same_cause(other)) {
                shown.extend((!is_cause).then_some(explanation));
                lines.push(ReportLine::Blank);
                lines.extend(if is_cause {
                    Explanation { command: None, ..explanation.clone() }.lines(MAX_CAUSE_LINES)
                } else {
                    explanation.lines(MAX_LINES)
                });
                left -= 1;
            }
        }
        if left > 0 {
            let (more, run) = (counted(left, "more finding"), run.display().to_string());
            let hint = format!("Run `gloomers explain {}` to see {more}.", shell_word(&run));
            lines.extend([ReportLine::Blank, ReportLine::Title(hint)]);
        }
        lines
    }

    /// Formats every explanation in full, each after a blank line.
    pub fn full_report(&self) -> Vec<ReportLine> {
        let paragraph =
            |explanation: &Explanation| std::iter::once(ReportLine::Blank).chain(explanation.lines(usize::MAX));
        let omitted = || ReportLine::Title(format!("{} not shown.", counted(self.omitted, "more finding")));
        let left = (self.omitted > 0).then(|| [ReportLine::Blank, omitted()]);
        self.explanations.iter().flat_map(paragraph).chain(left.into_iter().flatten()).collect()
    }
}

impl From<Vec<Explanation>> for Findings {
    fn from(explanations: Vec<Explanation>) -> Self {
        Self { important: explanations.len(), explanations, omitted: 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::explain::{ExplanationStep, Hint};

    fn explanation(topic: Topic, title: &str) -> Explanation {
        Explanation::new(topic, title.to_owned(), vec![ExplanationStep::remark(title).at(0)])
    }

    #[test]
    fn the_position_of_the_cause_depends_on_topics_and_not_on_titles() {
        let hinted = Explanation { hints: vec![Hint::NoCommunication], ..explanation(Topic::WrongSum, "") };
        for (first, needs_no_fault, position) in [
            (hinted.clone(), true, 1),
            (hinted, false, 0),
            (explanation(Topic::WrongSum, ""), true, 0),
            (explanation(Topic::Waiting, ""), false, 1),
            (explanation(Topic::Anomaly(Topic::Waiting.name()), ""), false, 0),
        ] {
            let mut findings = Findings::from(vec![first]);
            findings.add_cause(explanation(Topic::Cause { needs_no_fault }, ""));
            assert!(findings.explanations[position].topic.is_cause(), "{findings:?}");
        }
    }

    #[test]
    fn explanations_are_grouped_by_topic_hints_and_symptom_and_not_by_wording() {
        let failed =
            |title, symptom: &str| Explanation { symptom: symptom.to_owned(), ..explanation(Topic::NoSuccess, title) };
        let findings = Findings::from(vec![
            failed("one wording", "KeyError: 4"),
            failed("one wording", "TypeError"),
            failed("another wording", "KeyError: 17"),
            Explanation { hints: vec![Hint::NoCommunication], ..failed("one wording", "TypeError") },
            Explanation { topic: Topic::Silent, ..failed("one wording", "TypeError") },
        ]);
        assert_eq!(findings.groups(), [0, 1, 0, 3, 4]);
    }
}
