//! Formats explanations for the terminal.

use gossip_gloomers_checker::quote::{one_line, truncate_chars};

use crate::excerpt::both_ends;
use crate::explain::unusual::UnusualEvent;
use crate::explain::{Claim, Explanation, ExplanationStep, Hint, Site, StepFact};
pub use crate::trace::INDENT;
use crate::trace::Story;
use crate::words::seconds;

/// The maximum line length in characters. It is generous because explanations are short and long lines wrap.
const MAX_CHARS: usize = 400;

/// The maximum length of a row of a stall's traffic, which is the width of a small terminal. `report.html` shows
/// the whole row.
const MAX_TRAFFIC_ROW_CHARS: usize = 80;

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
    /// Adds a step for each row of a story that the explanation does not cite, and sorts the steps.
    pub fn add_story(&mut self, story: &Story) {
        for row in story.rows.iter().filter(|row| !row.is_cited) {
            self.steps.push(ExplanationStep::remark(row.text.clone()).at(row.time_us).with_messages(row.message));
        }
        self.sort_steps();
    }

    /// Sorts the steps by time. A stall's traffic is not in the order of time, and stays together at the end.
    pub(crate) fn sort_steps(&mut self) {
        let traffic: Vec<_> = self.steps.extract_if(.., |step| step.shows_traffic()).collect();
        super::sort_by_time(&mut self.steps);
        self.steps.extend(traffic);
    }

    /// Returns whether the title introduces the first step, so that no event or site may come between them.
    pub(super) fn introduces_example(&self) -> bool {
        let is_invocation = |step: &ExplanationStep| step.claim == Claim::Operation { kind: "invoke" };
        self.topic.is_unsuccessful() && self.steps.first().is_some_and(is_invocation)
    }

    /// Merges the unusual events into the steps by time. An event is skipped if a step already cites its message.
    fn steps_with_events(&self) -> Vec<ExplanationStep> {
        // No event may come between the title and the step that it introduces.
        let (example, later_steps) = self.steps.split_at(usize::from(self.introduces_example()));
        let mut merged = later_steps.to_vec();
        for event in &self.events {
            let is_cited = event.message.is_some_and(|id| self.steps.iter().any(|step| step.messages.contains(&id)));
            if !is_cited {
                insert_event(&mut merged, event);
            }
        }
        example.iter().cloned().chain(merged).collect()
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
                // Only the step lists the changes that a power failure undid.
                step.time_us == Some(outage.from_us) && outage.undone.is_empty()
            }
            _ => false,
        })
    }

    /// Returns the title, the hints (first, because they are the most useful), the steps, the listing and the command.
    ///
    /// The title, hints and steps take at most `max_lines` lines, which must be at least three. The places in
    /// the source code, the unusual events and a stall's traffic do not count.
    #[must_use]
    pub fn lines(&self, max_lines: usize) -> Vec<ReportLine> {
        let steps = self.steps_with_events();
        let steps_added_for_events = steps.len() - self.steps.len();

        let mut entries = self.title_and_hints();
        entries.extend(step_entries(steps.iter().filter(|step| !self.is_in_hint(step) && !step.shows_traffic())));
        omit_middle(&mut entries, max_lines.saturating_add(steps_added_for_events));
        entries.extend(steps.iter().filter(|step| step.shows_traffic()).map(traffic_entry));

        let mut lines = expand_sites(entries);
        lines.extend(self.closing_lines());
        escape_control_characters(&mut lines);
        lines
    }

    /// Returns the title with the explanation's sites, and the hints.
    fn title_and_hints(&self) -> Vec<LineWithSites<'_>> {
        // No site may come between the title and the example that it introduces. `closing_lines` shows them instead.
        let title_sites: &[Site] = if self.introduces_example() { &[] } else { &self.sites };
        let title = both_ends(&format!("{}: {}", self.topic.label(), self.title), MAX_CHARS);
        let mut entries = vec![LineWithSites { line: ReportLine::Title(title), sites: title_sites }];
        entries.extend(self.hints.iter().map(|hint| hint_entry(hint, "")));
        entries.extend(self.hint_of_full_test.iter().map(|hint| hint_entry(hint, " (in the full test)")));
        entries
    }

    /// Returns the lines after the steps: any sites that could not follow the title, the reason for missing sites, the
    /// listing and the command.
    fn closing_lines(&self) -> Vec<ReportLine> {
        let mut lines = Vec::new();
        if self.introduces_example() {
            lines.extend(self.sites.iter().flat_map(Site::lines).map(|text| indented(&text)));
        }
        lines.extend(self.missing_sites.iter().map(|reason| indented(&format!("No source lines: {reason}."))));
        lines.extend(self.listing.iter().map(|row| indented(row)));
        if let Some(command) = &self.command {
            lines.push(indented("To reproduce:"));
            lines.push(ReportLine::Command(command.clone()));
        }
        lines
    }
}

/// Inserts a step for an event by its time, and another one for its source line if that is known.
fn insert_event(steps: &mut Vec<ExplanationStep>, event: &UnusualEvent) {
    let position = steps.iter().position(|step| follows_event(step, event.time_us)).unwrap_or(steps.len());
    steps.insert(position, ExplanationStep::remark(event.sentence.clone()).at(event.time_us));
    if let Some(place) = &event.place {
        steps.insert(position + 1, ExplanationStep::remark(format!("at {}", place.abbreviated())));
    }
}

/// Returns whether a step belongs after an event. The claim that nothing was sent from the event's time on does too.
fn follows_event(step: &ExplanationStep, event_us: i64) -> bool {
    let Some(step_us) = step.time_us else { return false };
    if step.claim == Claim::NotSent { step_us >= event_us } else { step_us > event_us }
}

/// A line that counts toward the limit of an explanation, and the sites that are printed below it.
struct LineWithSites<'a> {
    line: ReportLine,
    sites: &'a [Site],
}

/// Escapes the control characters in the types, keys and values that sentences quote from the nodes.
fn escape_control_characters(lines: &mut [ReportLine]) {
    for line in lines {
        if let ReportLine::Title(text) | ReportLine::Step(text) | ReportLine::Command(text) = line {
            *text = one_line(text).into_owned();
        }
    }
}

fn indented(text: &str) -> ReportLine {
    ReportLine::Step(format!("{:INDENT$}{text}", ""))
}

/// Returns a line with a label in the time column, shortened to [`MAX_CHARS`].
fn labeled(label: &str, text: &str) -> ReportLine {
    ReportLine::Step(both_ends(&format!("{label:>WIDTH$}  {text}"), MAX_CHARS))
}

fn hint_entry<'a>(hint: &Hint, scope: &str) -> LineWithSites<'a> {
    LineWithSites { line: labeled("hint:", &format!("{}{scope}: {}", hint.pattern(), hint.sentence())), sites: &[] }
}

/// Labels each step with its time.
fn step_entries<'a>(steps: impl Iterator<Item = &'a ExplanationStep>) -> Vec<LineWithSites<'a>> {
    let mut entries = Vec::new();
    let mut last_shown_us = i64::MIN;
    for step in steps {
        let mut label = String::new();
        if let Some(time_us) = time_to_show(step, last_shown_us) {
            label = seconds(time_us);
            last_shown_us = time_us;
        }
        entries.push(LineWithSites { line: labeled(&label, &step.sentence), sites: &step.sites });
    }
    entries
}

/// Formats the heading or a row of a stall's traffic. A row is cut to one line of a small terminal, so that all rows
/// fit on its last screen.
fn traffic_entry(step: &ExplanationStep) -> LineWithSites<'_> {
    let label = step.time_us.map_or_default(seconds);
    let quotes_message = step.time_us.is_some();
    if !quotes_message {
        return LineWithSites { line: labeled(&label, &step.sentence), sites: &step.sites };
    }

    // Escapes take room too, and so does the ellipsis.
    let row = format!("{label:>WIDTH$}  {}", one_line(&step.sentence));
    LineWithSites { line: ReportLine::Step(truncate_chars(&row, MAX_TRAFFIC_ROW_CHARS - 1)), sites: &step.sites }
}

/// Returns the time for a step's label. A claim such as "no node sent the value" holds from some time onward, and that
/// time would only confuse the reader if it precedes the last one shown.
fn time_to_show(step: &ExplanationStep, last_shown_us: i64) -> Option<i64> {
    let time_us = step.time_us?;
    let is_interval = step.claim == Claim::NotSent
        || matches!(step.fact(), Some(StepFact::OtherMessages { .. } | StepFact::JournalIncomplete));
    if is_interval && time_us < last_shown_us { None } else { Some(time_us) }
}

/// Shortens the entries to `max_lines` by replacing the middle with a count. The end stays, as it has the conclusion.
/// `max_lines` must be positive.
fn omit_middle(entries: &mut Vec<LineWithSites<'_>>, max_lines: usize) {
    if entries.len() <= max_lines {
        return;
    }
    let tail_lines = max_lines / 2;
    // The count takes one line.
    let head_lines = max_lines - tail_lines - 1;
    let omitted = head_lines..entries.len() - tail_lines;
    let line = indented(&format!("… {} more steps", omitted.len()));
    entries.splice(omitted, [LineWithSites { line, sites: &[] }]);
}

/// Returns each line, followed by those of its sites that do not repeat an earlier one.
fn expand_sites(entries: Vec<LineWithSites<'_>>) -> Vec<ReportLine> {
    let mut lines = Vec::new();
    let mut shown: Vec<&Site> = Vec::new();
    for LineWithSites { line, sites } in entries {
        lines.push(line);
        for site in sites {
            if !shown.iter().any(|earlier| site.repeats(earlier)) {
                lines.extend(site.lines().map(|text| indented(&text)));
                shown.push(site);
            }
        }
    }
    lines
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
