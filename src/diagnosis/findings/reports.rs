//! Selects and formats the findings for the short report on a test, for its page and for the full report.

use std::path::Path;

use gossip_gloomers_checker::quote::{one_line, shell_word};

use super::Findings;
use crate::explain::{Explanation, Hint, ReportLine, Topic};
use crate::trace::{MARK, Story};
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

/// The start of the titles that follow the cause.
const IN_FULL_TEST: &str = "in the full test, ";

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
        let finding = self.finding.as_ref().map_or_default(|it| paragraph(it, MAX_LINES));
        [&finding[..], &self.context, &self.timeline].concat()
    }
}

/// The part of a short report between the main finding and the timeline.
struct ShortReportContext {
    lines: Vec<ReportLine>,
    /// The number of explanations that the lines show as whole paragraphs.
    paragraph_count: usize,
}

impl Findings {
    /// Selects the parts of a short report: the main finding, its context and the timeline. The caller adds the command
    /// that reproduces the failure.
    pub fn short_report(&self, trace: &[ReportLine], run: &Path) -> SelectedFindings {
        let finding = self.abridged_finding(trace);
        let timeline = self.timeline(trace, run);
        let mut context = self.context(finding.as_ref(), &timeline);

        let hidden = self.count_hidden(finding.as_ref(), &context);
        if hidden > 0 {
            context.lines.extend(heading(self.advice_to_see(hidden, run)));
        }
        SelectedFindings { finding, context: context.lines, timeline }
    }

    /// Formats the cause and the findings beside the `main` one. Those findings get whole paragraphs, unless a cause or
    /// a timeline takes the room. Then they get only titles.
    fn context(&self, main: Option<&Explanation>, timeline: &[ReportLine]) -> ShortReportContext {
        let main_topic = main.map(|it| it.topic);
        let others = self.secondary_findings();
        if let Some(cause) = self.explanations.iter().find(|it| it.topic.is_cause()) {
            let mut lines = self.cause_paragraph(cause, main_topic);
            lines.extend(other_titles(main_topic, others, IN_FULL_TEST));
            ShortReportContext { lines, paragraph_count: 1 }
        } else if timeline.is_empty() {
            ShortReportContext { lines: other_paragraphs(main, &others), paragraph_count: others.len() }
        } else {
            ShortReportContext { lines: other_titles(main_topic, others, ""), paragraph_count: 0 }
        }
    }

    /// Counts the findings of the full test that get no whole paragraph in a short report.
    fn count_hidden(&self, main: Option<&Explanation>, context: &ShortReportContext) -> usize {
        let is_main_from_full_test = main.is_some() && self.minimal_test_finding.is_none();
        let shown = context.paragraph_count + usize::from(is_main_from_full_test);
        self.explanations.len() + self.omitted - shown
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
        if self.minimal_test_finding.is_some() { self.story_of_minimal_test.as_ref() } else { self.story.as_ref() }
    }

    /// Formats the cause without its command, which is printed separately. The story of a crash leaves it less room.
    fn cause_paragraph(&self, cause: &Explanation, main_topic: Option<Topic>) -> Vec<ReportLine> {
        let has_story_of_crash = self.main_story().is_some() && main_topic == Some(Topic::Crashed);
        let max_lines = if has_story_of_crash { MAX_CAUSE_LINES_BESIDE_STORY } else { MAX_CAUSE_LINES };
        paragraph(&Explanation { command: None, ..cause.clone() }, max_lines)
    }

    /// Formats the story, or else the `trace`, below a heading. `run` is the folder of the full test.
    fn timeline(&self, trace: &[ReportLine], run: &Path) -> Vec<ReportLine> {
        let folder = if self.minimal_test_finding.is_some() { run.join(MINIMAL_TEST) } else { run.to_owned() };
        let command = format!("gloomers trace {}", shell_word(&folder.display().to_string()));

        let mut lines = Vec::new();
        if let Some(story) = self.main_story() {
            lines.extend(heading(format!("story: {} (`{command}` has all):", story.title())));
            lines.extend(story.lines().map(ReportLine::Row));
        } else if !trace.is_empty() {
            let legend = format!("{MARK} marks what the finding or a fault refers to");
            lines.extend(heading(format!("trace (`{command}` prints all of it; {legend}):")));
            lines.extend_from_slice(trace);
        }
        lines
    }

    /// Says how to see the `hidden` findings for which a short report has no room.
    fn advice_to_see(&self, hidden: usize, run: &Path) -> String {
        let more = if self.minimal_test_finding.is_some() {
            counted(hidden, "finding") + " of the full test"
        } else {
            counted(hidden, "more finding")
        };
        format!("Run `gloomers explain {}` to see {more}.", shell_word(&run.display().to_string()))
    }

    /// Returns the first finding of the minimal test, or else of the full test.
    fn main_finding(&self) -> Option<Explanation> {
        let Some(minimal) = &self.minimal_test_finding else { return self.first().cloned() };
        let mut finding = prefixed(IN_MINIMAL_TEST, minimal);
        // A hint may need more operations than the minimal test has.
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
            } else if !explanation.topic.is_cause() {
                shown.sort_steps();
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
                && let Some(minimal) = &self.minimal_test_finding
            {
                lines.extend(paragraph(&prefixed(IN_MINIMAL_TEST, minimal), usize::MAX));
            }
        }
        if self.omitted > 0 {
            lines.extend(heading(format!("{} not shown.", counted(self.omitted, "more finding"))));
        }
        lines
    }
}

/// Formats one title, starting with `scope`, for each series of findings with the same topic. The main topic and the
/// unsuccessful operations are left out.
fn other_titles(main_topic: Option<Topic>, mut others: Vec<&Explanation>, scope: &str) -> Vec<ReportLine> {
    others.retain(|it| Some(it.topic) != main_topic && !it.topic.is_unsuccessful());
    others.dedup_by_key(|other| other.topic);

    let mut lines = Vec::new();
    for other in others {
        let title = format!("{}: {scope}{}", other.topic.label(), other.title);
        lines.extend(heading(one_line(&title).into_owned()));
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

/// Formats a title after a blank line.
const fn heading(title: String) -> [ReportLine; 2] {
    [ReportLine::Blank, ReportLine::Title(title)]
}

fn prefixed(prefix: &str, explanation: &Explanation) -> Explanation {
    Explanation { title: format!("{prefix}{}", explanation.title), ..explanation.clone() }
}
