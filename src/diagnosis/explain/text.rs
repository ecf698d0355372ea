//! Formats explanations for the terminal.

use gossip_gloomers_checker::quote::one_line;

use crate::excerpt::both_ends;
use crate::explain::{Claim, Explanation, ExplanationStep, Hint, Site, StepFact};
pub use crate::trace::INDENT;
use crate::trace::Story;
use crate::words::seconds;

/// The maximum line length in characters. It is generous because explanations are short and long lines wrap.
const MAX_CHARS: usize = 400;

/// The width of the time column.
const WIDTH: usize = INDENT - 2;

/// A line of a report. The variant decides how a terminal wraps it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReportLine {
    /// The empty line before a paragraph.
    Blank,
    /// The title of an explanation, or another sentence at the left margin.
    Title(String),
    /// A hint, a step or a row of a listing, including its indentation.
    Step(String),
    /// A shell command. It is never wrapped, so that it can be copied.
    Command(String),
    /// A row of a trace, including its indentation. It is never wrapped, so that a message stays verbatim.
    Row(String),
}

impl ReportLine {
    /// Returns the unwrapped text.
    #[must_use]
    pub fn text(&self) -> &str {
        match self {
            Self::Blank => "",
            Self::Title(text) | Self::Step(text) | Self::Command(text) | Self::Row(text) => text,
        }
    }

    /// Returns the text of each line, for formats that do not wrap.
    #[must_use]
    pub fn texts(lines: &[Self]) -> Vec<String> {
        lines.iter().map(|line| line.text().to_owned()).collect()
    }
}

impl Explanation {
    /// Adds a step for each row of a story that the explanation does not cite.
    pub fn add_story(&mut self, story: &Story) {
        for row in story.rows.iter().filter(|row| !row.is_cited) {
            self.steps.push(ExplanationStep::remark(row.text.clone()).at(row.time_us).with(row.message));
        }
        super::sort_by_time(&mut self.steps);
    }

    /// Returns whether the title introduces the first step, so that no event or site may come between them.
    pub(super) fn introduces_example(&self) -> bool {
        let is_invocation = |step: &ExplanationStep| step.claim == Claim::Operation { kind: "invoke" };
        self.topic.is_unsuccessful() && self.steps.first().is_some_and(is_invocation)
    }

    /// Returns the steps, with those unusual events among them that no step reports.
    fn steps_with_events(&self) -> Vec<ExplanationStep> {
        let mut steps = self.steps.clone();
        let example_steps = usize::from(self.introduces_example());
        for event in &self.events {
            if event.message.is_some_and(|id| self.steps.iter().any(|step| step.messages.contains(&id))) {
                continue;
            }
            let is_later = |step: &ExplanationStep| {
                let starts_with_event = step.claim == Claim::NotSent && step.time_us == Some(event.time_us);
                starts_with_event || step.time_us > Some(event.time_us)
            };
            let position = (example_steps..steps.len()).find(|it| is_later(&steps[*it])).unwrap_or(steps.len());
            steps.insert(position, ExplanationStep::remark(event.sentence.clone()).at(event.time_us));
            if let Some(place) = &event.place {
                steps.insert(position + 1, ExplanationStep::remark(format!("at {}", place.abbreviated())));
            }
        }
        steps
    }

    /// Returns the explanation without the steps that a hint already states.
    #[must_use]
    pub fn without_repetitions(&self) -> Self {
        Self { steps: self.steps.iter().filter(|step| !self.is_in_hint(step)).cloned().collect(), ..self.clone() }
    }

    /// Returns whether a hint already says what a step says.
    fn is_in_hint(&self, step: &ExplanationStep) -> bool {
        self.hints.iter().any(|hint| match (hint, &step.claim) {
            (Hint::NoRetry { to, .. }, Claim::NotSent) => step.node.as_ref() == Some(to),
            (Hint::IdsRepeatAfterRestart { outage, .. }, Claim::Outage) => {
                step.time_us == Some(outage.from_us) && outage.undone.is_empty()
            }
            _ => false,
        })
    }

    /// Returns the title, the hints (first, because they are the most useful), the steps, the listing and the command.
    ///
    /// The title, hints and steps take at most `max_lines` lines, which must be at least three. The places in
    /// the source code and the unusual events do not count.
    #[must_use]
    pub fn lines(&self, max_lines: usize) -> Vec<ReportLine> {
        let shortened = |line: String| both_ends(&line, MAX_CHARS);
        let mut now = i64::MIN;
        let mut line = |step: &ExplanationStep| {
            // A claim such as "no node sent the value" holds from some time onward. If that time precedes the previous
            // step, showing it would only confuse the reader. Other steps always need their time, because their
            // sentences omit it.
            let is_interval = step.claim == Claim::NotSent
                || matches!(step.fact(), Some(StepFact::OtherMessages { .. } | StepFact::JournalIncomplete));
            let time_us = step.time_us.filter(|us| !is_interval || *us >= now);
            now = time_us.unwrap_or(now);
            let at = time_us.map_or_else(String::new, seconds);
            shortened(format!("{at:>WIDTH$}  {}", step.sentence))
        };
        let hint = |hint: &Hint, scope: &str| {
            ReportLine::Step(shortened(format!("{:>WIDTH$}  {}{scope}: {}", "hint:", hint.pattern(), hint.sentence())))
        };
        let title = ReportLine::Title(shortened(format!("{}: {}", self.topic.label(), self.title)));
        let (leading_sites, trailing_sites) =
            self.sites.split_at(if self.introduces_example() { 0 } else { self.sites.len() });
        let mut entries: Vec<(ReportLine, &[Site])> = vec![(title, leading_sites)];
        entries.extend(self.hints.iter().map(|it| (hint(it, ""), &[][..])));
        entries.extend(self.hint_of_full_test.iter().map(|it| (hint(it, " (in the full test)"), &[][..])));
        let steps = self.steps_with_events();
        let max_lines = max_lines.saturating_add(steps.len() - self.steps.len());
        let steps = steps.iter().filter(|step| !self.is_in_hint(step));
        entries.extend(steps.map(|step| (ReportLine::Step(line(step)), &step.sites[..])));
        if entries.len() > max_lines {
            // The conclusion is at the end, so omit the middle.
            let omitted = max_lines - max_lines / 2 - 1..entries.len() - max_lines / 2;
            let gap = ReportLine::Step(format!("{:>WIDTH$}  … {} more steps", "", omitted.len()));
            entries.splice(omitted, [(gap, &[][..])]);
        }
        let (mut lines, mut shown) = (Vec::new(), Vec::<&Site>::new());
        for (line, sites) in entries {
            lines.push(line);
            for site in sites {
                if !shown.iter().any(|earlier| site.repeats(earlier)) {
                    lines.extend(site.lines().map(|text| ReportLine::Step(format!("{:INDENT$}{text}", ""))));
                    shown.push(site);
                }
            }
        }
        for text in trailing_sites.iter().flat_map(Site::lines) {
            lines.push(ReportLine::Step(format!("{:INDENT$}{text}", "")));
        }
        let missing = |reason: &String| ReportLine::Step(format!("{:INDENT$}No source lines: {reason}.", ""));
        lines.extend(self.missing_sites.iter().map(missing));
        lines.extend(self.listing.iter().map(|line| ReportLine::Step(format!("{:INDENT$}{line}", ""))));
        if let Some(command) = &self.command {
            lines.extend([
                ReportLine::Step(format!("{:INDENT$}To reproduce:", "")),
                ReportLine::Command(command.clone()),
            ]);
        }
        // Sentences quote types, keys and values from the nodes, which may contain control characters.
        for line in &mut lines {
            if let ReportLine::Title(text) | ReportLine::Step(text) | ReportLine::Command(text) = line {
                *text = one_line(text).into_owned();
            }
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::explain::Topic;

    #[test]
    fn a_step_that_precedes_the_previous_one_keeps_its_time() {
        let not_sent = ExplanationStep::new(Claim::NotSent, "never".to_owned()).at(0);
        let steps = vec![
            ExplanationStep::remark("late").at(2_000_000),
            ExplanationStep::remark("early").at(1_000_000),
            not_sent,
        ];
        let lines = ReportLine::texts(&Explanation::new(Topic::Journey, String::new(), steps).lines(12));
        assert_eq!(lines[1..], ["   2.00 s  late", "   1.00 s  early", "           never"]);
    }

    #[test]
    fn the_middle_of_a_long_explanation_is_omitted() {
        let step = |number: i64| ExplanationStep::remark(format!("step {number}")).at(number * 1_000_000);
        let steps = (1..=20).map(step).collect();
        let explanation = Explanation::new(Topic::Anomaly("lost"), "4 is lost".to_owned(), steps);
        let lines = ReportLine::texts(&explanation.lines(12));
        assert_eq!(lines.len(), 12);
        assert_eq!(lines[0], "lost: 4 is lost");
        assert_eq!([&lines[4], &lines[6]], ["   4.00 s  step 4", "  15.00 s  step 15"]);
        assert!(lines[5].contains("10"), "the number of omitted steps: {}", lines[5]);
        assert_eq!(lines[11], "  20.00 s  step 20");
        assert_eq!(explanation.lines(21).len(), 21);
    }
}
