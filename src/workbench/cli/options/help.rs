//! Styles for the help text. They match Cargo's colors and also apply to the sections after the options.

use clap::builder::StyledStr;
use clap::builder::styling::{AnsiColor, Style, Styles};
use gossip_gloomers_simulator::workload::WorkloadKind;

/// The maximum width of the help text in columns. On a narrower terminal, the help wraps at the terminal's width.
pub(super) const MAX_WIDTH: usize = 100;

const HEADING: Style = AnsiColor::BrightGreen.on_default().bold();
const LITERAL: Style = AnsiColor::BrightCyan.on_default().bold();

/// Cargo's colors.
pub(super) const STYLES: Styles = Styles::styled()
    .header(HEADING)
    .usage(HEADING)
    .literal(LITERAL)
    .placeholder(AnsiColor::Cyan.on_default())
    .error(AnsiColor::BrightRed.on_default().bold())
    .valid(LITERAL)
    .invalid(AnsiColor::Yellow.on_default().bold());

/// Formats the heading of a section that follows the options.
pub(in crate::cli) fn heading(text: &str) -> String {
    format!("{HEADING}{text}:{HEADING:#}")
}

/// Returns the end of a help text: the list of workloads, one per line, followed by `after`.
pub(in crate::cli) fn workloads(after: &str) -> StyledStr {
    let line = |kind: WorkloadKind| {
        let (name, about) = (kind.name(), kind.descriptor().about);
        format!("\n  {LITERAL}{name}{LITERAL:#}{:1$}{about}", "", 17 - name.len())
    };
    let list: String = WorkloadKind::all().map(line).collect();
    format!("{}{list}\n\n{after}", heading("Workloads")).trim_end().to_owned().into()
}
