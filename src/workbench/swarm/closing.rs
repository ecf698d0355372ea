//! The last paragraph of a failed swarm: one finding, and the command to run next.

use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_diagnosis::explain::{Explanation, ReportLine, StepFact};
use gossip_gloomers_diagnosis::findings::MAX_LINES;
use serde::{Deserialize, Serialize};

use crate::report::print::wrap_lines;
use crate::report::screen::Screen;

/// The number of lines of a gist that are shown even if they do not fit: the title and the hint.
const MIN_GIST_LINES: usize = 2;

/// An explanation as the plain lines that a report stores.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FindingText {
    pub lines: Vec<String>,
    /// The title and the most useful of the other lines, the least useful last.
    pub gist: Vec<String>,
}

impl FindingText {
    pub(super) fn of(finding: &Explanation) -> Self {
        // A swarm saves no logs.
        let mut finding = finding.clone();
        finding.steps.retain(|step| !matches!(step.fact(), Some(StepFact::LogFile { .. })));

        let mut gist = finding.split(|_| true).gist;
        // A title alone may not even name the operation.
        if gist.hints.is_empty() && gist.steps.is_empty() {
            gist.steps.clone_from(&finding.steps);
        }
        Self { lines: ReportLine::texts(&finding.lines(MAX_LINES)), gist: ReportLine::texts(&gist.lines(MAX_LINES)) }
    }

    /// Returns a finding whose first lines serve as its gist.
    pub(super) fn from_lines(lines: Vec<String>) -> Self {
        Self { gist: lines.iter().take(MIN_GIST_LINES).cloned().collect(), lines }
    }
}

pub(super) struct Closing<'a> {
    pub(super) finding: FindingText,
    /// The sentence that introduces the command.
    pub(super) purpose: &'static str,
    pub(super) command: &'a str,
}

impl Closing<'_> {
    /// Formats the whole finding if that takes at most `max_rows`, and otherwise as much of its gist as fits.
    pub(super) fn fitted(&self, screen: Screen, max_rows: usize) -> String {
        let FindingText { lines, gist } = &self.finding;
        let mut text = self.format(screen, lines);
        for length in (MIN_GIST_LINES.min(gist.len())..=gist.len()).rev() {
            if screen.rows(&text) <= max_rows {
                break;
            }
            text = self.format(screen, &gist[..length]);
        }
        text
    }

    /// Returns the number of rows that the whole gist needs.
    pub(super) fn rows_of_gist(&self, screen: Screen) -> usize {
        screen.rows(&self.format(screen, &self.finding.gist))
    }

    fn format(&self, screen: Screen, finding: &[String]) -> String {
        let mut lines = vec![ReportLine::Blank];
        lines.extend(finding.first().cloned().map(ReportLine::Title));
        lines.extend(finding.iter().skip(1).cloned().map(ReportLine::Step));
        lines.push(ReportLine::Title(self.purpose.to_owned()));
        lines.push(ReportLine::Command(one_line(self.command).into_owned()));
        wrap_lines(screen, &lines)
    }
}
