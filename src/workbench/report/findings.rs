//! What went wrong in a run, as one list of explanations: the terminal, the page, `JUnit`, Markdown and
//! `gloomers explain` all show this.

use std::path::Path;

use crate::check::CheckReport;
use crate::explain::{Cases, Evidence, Explanation, Line, Topic, cost};
use crate::quote::shell_word;

/// How many explanations a report has beside the cause, and how many lines of each.
const MAX_SHOWN: usize = 3;
const MAX_LINES: usize = 12;

/// How many lines the cause has.
const MAX_CAUSE_LINES: usize = 16;

/// The explanations of a run, the most important first.
#[derive(Debug, Default)]
pub struct Findings {
    /// The first ones.
    pub explanations: Vec<Explanation>,
    /// How many more there are.
    pub left: usize,
    /// How many of the first are worth a place in a short report: if some decide the verdict, only these.
    important: usize,
}

impl Findings {
    /// Explains a history and its messages, and what the checker of the workload has found, if it was asked.
    pub fn of(evidence: &Evidence<'_>, report: Option<&dyn CheckReport>, is_strict: bool) -> Self {
        let Cases { explanations, left, decisive, strict, .. } = Cases::of(evidence, report);
        let decisive = explanations.len().min(if is_strict { decisive + strict } else { decisive });
        // When a node is dead, all else that went wrong may follow from that.
        let dead = explanations.iter().take_while(|it| it.topic == Topic::Crashed).count();
        let important = [dead, decisive].into_iter().find(|count| *count > 0).unwrap_or(explanations.len());
        Self { explanations, left, important }
    }

    /// All that there is to say of a run, also of a valid one.
    pub fn all(evidence: &Evidence<'_>, report: Option<&dyn CheckReport>) -> Self {
        let Cases { mut explanations, left, have_values, .. } = Cases::of(evidence, report);
        if !have_values && evidence.journal.deaths().is_empty() {
            explanations.extend(cost(evidence));
        }
        Self { important: explanations.len(), explanations, left }
    }

    /// Those of a history without its messages.
    pub fn of_history(report: &dyn CheckReport) -> Self {
        report.paragraphs().into_iter().map(Explanation::of_paragraph).collect::<Vec<_>>().into()
    }

    /// The numbers of the messages that most likely have to do with the failure.
    pub fn suspects(&self) -> Vec<u64> {
        let first = self.explanations.iter().find(|it| it.value.is_some()).or_else(|| self.explanations.first());
        first.iter().flat_map(|first| &first.steps).flat_map(|step| step.messages.iter().copied()).collect()
    }

    /// For each explanation, the index of the first one that [is like](Explanation::is_like) it.
    pub fn groups(&self) -> Vec<usize> {
        let all = &self.explanations;
        (0..all.len())
            .map(|index| all[..index].iter().position(|it| it.is_like(&all[index])).unwrap_or(index))
            .collect()
    }

    /// Adds what experiments have shown. That is the first thing to know, unless nodes died, threw or wait for each
    /// other, or it names no fault and says less than the first explanation.
    pub fn add_cause(&mut self, cause: Explanation) {
        let is_of_nodes = |it: &&Explanation| it.topic.is_node_failure();
        let has_hint = self.explanations.first().is_some_and(|first| !first.hints.is_empty());
        let needs_no_fault = matches!(cause.topic, Topic::Cause { needs_no_fault: true });
        let is_vague = cause.steps.iter().all(|step| step.time_us.is_none()) || has_hint && needs_no_fault;
        let place = self.explanations.iter().take_while(is_of_nodes).count().max(usize::from(is_vague));
        self.explanations.insert(place.min(self.important), cause);
        self.important += 1;
    }

    /// The first explanation of the first kinds and the cause, each after an empty line, and how to see the others.
    pub fn briefly(&self, run: &Path) -> Vec<Line> {
        let mut lines = Vec::new();
        let mut shown: Vec<&Explanation> = Vec::new();
        let mut left = self.explanations.len() + self.left;
        for explanation in &self.explanations[..self.important] {
            let is_cause = explanation.topic.is_cause();
            if is_cause || shown.len() < MAX_SHOWN && !shown.iter().any(|other| explanation.is_like(other)) {
                shown.extend((!is_cause).then_some(explanation));
                lines.push(Line::Blank);
                lines.extend(explanation.lines(if is_cause { MAX_CAUSE_LINES } else { MAX_LINES }));
                left -= 1;
            }
        }
        if left > 0 {
            lines.extend([
                Line::Blank,
                Line::Title(format!("{left} more: gloomers explain {}", shell_word(&run.display().to_string()))),
            ]);
        }
        lines
    }

    /// Every explanation, whole, each after an empty line.
    pub fn in_full(&self) -> Vec<Line> {
        let paragraph = |explanation: &Explanation| std::iter::once(Line::Blank).chain(explanation.lines(usize::MAX));
        let left = (self.left > 0).then(|| [Line::Blank, Line::Title(format!("{} more are not shown.", self.left))]);
        self.explanations.iter().flat_map(paragraph).chain(left.into_iter().flatten()).collect()
    }
}

impl From<Vec<Explanation>> for Findings {
    fn from(explanations: Vec<Explanation>) -> Self {
        Self { important: explanations.len(), explanations, left: 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::explain::{Hint, Step};

    fn explanation(topic: Topic, title: &str) -> Explanation {
        Explanation::new(topic, title.to_owned(), vec![Step::remark(title).at(0)])
    }

    #[test]
    fn the_place_of_the_cause_depends_on_types_and_not_on_titles() {
        let hinted = Explanation { hints: vec![Hint::NoCommunication], ..explanation(Topic::WrongSum, "") };
        for (first, needs_no_fault, place) in [
            (hinted.clone(), true, 1),
            (hinted, false, 0),
            (explanation(Topic::WrongSum, ""), true, 0),
            (explanation(Topic::Waiting, ""), false, 1),
            (explanation(Topic::Anomaly(Topic::Waiting.name()), ""), false, 0),
        ] {
            let mut findings = Findings::from(vec![first]);
            findings.add_cause(explanation(Topic::Cause { needs_no_fault }, ""));
            assert!(findings.explanations[place].topic.is_cause(), "{findings:?}");
        }
    }

    #[test]
    fn explanations_are_grouped_by_topic_hints_and_symptom_and_not_by_their_words() {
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
