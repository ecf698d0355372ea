//! The layout of a swarm's printed report: labeled rows, and commands below them.

use std::fmt;

use crate::report::screen::Screen;
use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_diagnosis::explain::text::INDENT;

/// The width of the label column in the printed report.
const LABEL_WIDTH: usize = 16;

/// Writes a label and its text. Long text wraps within the text column.
pub(super) fn write_row(f: &mut fmt::Formatter<'_>, label: &str, text: impl fmt::Display) -> fmt::Result {
    let row = format!("{label:<width$} {text}", width = LABEL_WIDTH - 1);
    writeln!(f, "{}", Screen::Redirected.wrap(&row, LABEL_WIDTH))
}

/// Writes a command on a line of its own, unwrapped so that it can be copied.
pub(super) fn write_command(f: &mut fmt::Formatter<'_>, command: &str) -> fmt::Result {
    writeln!(f, "    {}", one_line(command))
}

/// Writes the lines of an explanation. The topic in its title becomes the label, and its steps line up with the text.
pub(super) fn write_paragraph(f: &mut fmt::Formatter<'_>, lines: &[String]) -> fmt::Result {
    let Some((title, steps)) = lines.split_first() else { return Ok(()) };
    let (topic, title) = title.split_once(": ").unwrap_or(("", title));
    write_row(f, &format!("  {}", topic.trim_start()), title)?;
    let margin = " ".repeat(LABEL_WIDTH - INDENT);
    steps
        .iter()
        .try_for_each(|step| writeln!(f, "{}", Screen::Redirected.wrap(&format!("{margin}{step}"), LABEL_WIDTH)))
}
