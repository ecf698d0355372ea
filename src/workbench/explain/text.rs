//! Explanations as lines for the terminal.

use crate::explain::words::seconds;
use crate::explain::{Explanation, Hint, Step};
use crate::quote::{cut, one_line};

/// The maximum length of a line: an explanation has few of them, which may wrap.
const MAX_CHARS: usize = 400;

/// The width of the column of times.
const WIDTH: usize = 9;

/// Where the text of a step begins.
pub const INDENT: usize = WIDTH + 2;

/// A line of a report. The variant decides how a terminal wraps it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Line {
    /// The empty line before a paragraph.
    Blank,
    /// The title of an explanation, or another sentence at the left margin.
    Title(String),
    /// A hint, a step or a row of a listing, including its indentation.
    Step(String),
    /// A shell command. It is never wrapped, so that it can be copied.
    Command(String),
}

impl Line {
    /// The line without wrapping.
    #[must_use]
    pub fn text(&self) -> &str {
        match self {
            Self::Blank => "",
            Self::Title(text) | Self::Step(text) | Self::Command(text) => text,
        }
    }

    /// The text of each line, for formats that do not wrap.
    #[must_use]
    pub fn texts(lines: &[Self]) -> Vec<String> {
        lines.iter().map(|line| line.text().to_owned()).collect()
    }
}

impl Explanation {
    /// The title, a line for each hint, which says most, and one for each step, at most `most`, which must be at
    /// least three; then the listing and the command.
    #[must_use]
    pub fn lines(&self, most: usize) -> Vec<Line> {
        let mut now = i64::MIN;
        let line = |Step { time_us, sentence, .. }: &Step| {
            // What holds from an earlier time on belongs to the step before.
            let time_us = time_us.filter(|us| *us >= now);
            now = time_us.unwrap_or(now);
            let at = time_us.map_or_else(String::new, seconds);
            cut(&format!("{at:>WIDTH$}  {sentence}"), MAX_CHARS)
        };
        let hint =
            |hint: &Hint| cut(&format!("{:>WIDTH$}  {}: {}", "hint:", hint.pattern(), hint.sentence()), MAX_CHARS);
        let mut lines = vec![Line::Title(cut(&format!("{}: {}", self.topic.name(), self.title), MAX_CHARS))];
        lines.extend(self.hints.iter().map(hint).chain(self.steps.iter().map(line)).map(Line::Step));
        if lines.len() > most {
            // The conclusion is at the end, so the middle is left out.
            let ending = lines.split_off(lines.len() - most / 2);
            let left_out = lines.len() - (most - most / 2 - 1);
            lines.truncate(most - most / 2 - 1);
            lines.push(Line::Step(format!("{:>WIDTH$}  … {left_out} more steps", "")));
            lines.extend(ending);
        }
        lines.extend(self.listing.iter().map(|line| Line::Step(format!("{:INDENT$}{line}", ""))));
        if let Some(command) = &self.command {
            lines.extend([Line::Step(format!("{:INDENT$}To see only that:", "")), Line::Command(command.clone())]);
        }
        // Sentences contain types, keys and values as nodes wrote them.
        for line in &mut lines {
            if let Line::Title(text) | Line::Step(text) | Line::Command(text) = line {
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
    fn a_long_explanation_loses_its_middle() {
        let step = |number: i64| Step::remark(format!("step {number}")).at(number * 1_000_000);
        let steps = (1..=20).map(step).collect();
        let explanation = Explanation::new(Topic::Anomaly("lost"), "4 is lost".to_owned(), steps);
        let lines = Line::texts(&explanation.lines(12));
        assert_eq!(lines.len(), 12);
        assert_eq!(lines[0], "lost: 4 is lost");
        assert_eq!([&lines[4], &lines[6]], ["   4.00 s  step 4", "  15.00 s  step 15"]);
        assert!(lines[5].contains("10"), "the number of omitted steps: {}", lines[5]);
        assert_eq!(lines[11], "  20.00 s  step 20");
        assert_eq!(explanation.lines(21).len(), 21);
    }
}
