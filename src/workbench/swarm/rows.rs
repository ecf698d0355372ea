//! The layout of a swarm's report: labeled rows with commands below them, or blocks of Markdown.

use std::fmt;

use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_diagnosis::explain::text::INDENT;

use crate::report::markdown;
use crate::report::screen::{LABEL_WIDTH, Screen};

/// Lines of a printed report, which are wrapped for one screen.
#[derive(Debug, Default)]
pub(super) struct Rows {
    pub(super) text: String,
    screen: Screen,
}

impl Rows {
    pub(super) const fn new(screen: Screen) -> Self {
        Self { text: String::new(), screen }
    }

    fn add_wrapped(&mut self, line: &str, indent: usize) {
        self.text.extend([&self.screen.wrap(line, indent), "\n"]);
    }

    /// Adds a line at the left margin.
    pub(super) fn add_line(&mut self, line: &str) {
        self.add_wrapped(line, 0);
    }

    /// Adds a label and its text. Long text wraps within the text column.
    pub(super) fn add(&mut self, label: &str, text: impl fmt::Display) {
        self.add_wrapped(&format!("{label:<width$} {text}", width = LABEL_WIDTH - 1), LABEL_WIDTH);
    }

    /// Adds a command on a line of its own, unwrapped so that it can be copied.
    pub(super) fn add_command(&mut self, command: &str) {
        self.text.extend(["    ", &one_line(command), "\n"]);
    }

    /// Adds an explanation, which a report stores as plain lines: a heading of the form `topic: title`, and then its
    /// steps. The topic, if any, becomes the label, and the steps line up with the title.
    pub(super) fn add_paragraph(&mut self, lines: &[String]) {
        let Some((heading, steps)) = lines.split_first() else { return };
        let (topic, title) = heading.split_once(": ").unwrap_or(("", heading));
        self.add(&format!("  {}", topic.trim_start()), title);

        // The steps already have an indent of their own.
        let margin = " ".repeat(LABEL_WIDTH - INDENT);
        for step in steps {
            self.add_wrapped(&format!("{margin}{step}"), LABEL_WIDTH);
        }
    }
}

/// Formats a Markdown paragraph, after a blank line.
pub(super) fn markdown_paragraph(text: &str) -> String {
    format!("\n{}\n", markdown::escape(text))
}

/// Formats a command as a Markdown code block, after a blank line.
pub(super) fn markdown_command(command: &str) -> String {
    format!("\n{}", markdown::code("console", command))
}

/// Formats the lines, if there are any, as a Markdown code block after a blank line.
pub(super) fn markdown_lines(lines: &[String]) -> String {
    if lines.is_empty() { String::new() } else { format!("\n{}", markdown::code("text", &lines.join("\n"))) }
}
