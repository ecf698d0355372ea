//! The layout of a swarm's report: labeled rows with commands below them, or blocks of Markdown.

use std::fmt;

use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_diagnosis::explain::text::INDENT;

use crate::report::markdown;
use crate::report::screen::{LABEL_WIDTH, Screen};

/// Writes a label and its text. Long text wraps within the text column.
pub(super) fn write_row(f: &mut fmt::Formatter<'_>, label: &str, text: impl fmt::Display) -> fmt::Result {
    let row = format!("{label:<width$} {text}", width = LABEL_WIDTH - 1);
    writeln!(f, "{}", Screen::Redirected.wrap(&row, LABEL_WIDTH))
}

/// Writes a command on a line of its own, unwrapped so that it can be copied.
pub(super) fn write_command(f: &mut fmt::Formatter<'_>, command: &str) -> fmt::Result {
    writeln!(f, "    {}", one_line(command))
}

/// Writes an explanation, which a report stores as plain lines: a heading of the form `topic: title`, and then its
/// steps. The topic, if any, becomes the label, and the steps line up with the title.
pub(super) fn write_paragraph(f: &mut fmt::Formatter<'_>, lines: &[String]) -> fmt::Result {
    let Some((heading, steps)) = lines.split_first() else { return Ok(()) };
    let (topic, title) = heading.split_once(": ").unwrap_or(("", heading));
    write_row(f, &format!("  {}", topic.trim_start()), title)?;

    // The steps already have an indent of their own.
    let margin = " ".repeat(LABEL_WIDTH - INDENT);
    for step in steps {
        writeln!(f, "{}", Screen::Redirected.wrap(&format!("{margin}{step}"), LABEL_WIDTH))?;
    }
    Ok(())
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
