//! Prints the parts of a report in the order in which every command shows them.

use std::io::{self, Write};

use gossip_gloomers_checker::edn::{self, Value};
use gossip_gloomers_checker::terminal::Filter;
use gossip_gloomers_diagnosis::explain::{self, ReportLine, SOURCE_SEPARATOR};

use super::screen::Screen;
use super::summary::Summary;

/// Prints a report in this order: the full `results` map if given, the verdict, the explanations, the figures and
/// files, and the closing line that scripts rely on.
pub fn print_report(
    out: &mut dyn Write,
    screen: Screen,
    results: Option<&Value>,
    explained: &[ReportLine],
    summary: &Summary,
    closing: &str,
) -> io::Result<()> {
    if let Some(results) = results {
        // Strings in the results may contain color codes, which a color terminal's own filter would let through.
        writeln!(out, "\n{}\n", Filter::default().apply(&edn::pretty(&edn::abridged(results))))?;
    }
    write!(out, "{}", summary.verdict)?;
    print_lines(out, screen, explained)?;
    if !explained.is_empty() {
        writeln!(out)?;
    }
    writeln!(out, "{}\n{closing}", summary.details)
}

/// Prints explanations. Commands are never wrapped, so that they can be copied.
pub fn print_lines(out: &mut dyn Write, screen: Screen, lines: &[ReportLine]) -> io::Result<()> {
    lines.iter().try_for_each(|line| match line {
        ReportLine::Blank => writeln!(out),
        ReportLine::Title(text) => writeln!(out, "{}", screen.wrap(text, 4)),
        ReportLine::Step(text) => writeln!(out, "{}", wrap_step(screen, text)),
        ReportLine::Command(text) | ReportLine::Row(text) => writeln!(out, "{text}"),
    })
}

/// Wraps a step of an explanation. Source text that does not fit beside its place moves to a line of its own.
fn wrap_step(screen: Screen, step: &str) -> String {
    let indent = explain::text::INDENT;
    let wrapped = screen.wrap(step, indent);
    match step.trim_start().split_once(SOURCE_SEPARATOR) {
        Some((_, source)) if wrapped.contains('\n') => {
            let (place, source) =
                (&step[..step.len() - source.len()], format!("{:indent$}{SOURCE_SEPARATOR}{source}", ""));
            let source = screen.wrap(&source, indent + SOURCE_SEPARATOR.len());
            format!("{}\n{source}", screen.wrap(place.trim_end(), indent))
        }
        _ => wrapped,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn source_text_that_does_not_fit_beside_its_place_gets_its_own_line() {
        let step = |source: &str| format!("           n0 ended at node.py:3    {source}");
        assert_eq!(wrap_step(Screen::Redirected, &step("exit(1)")), step("exit(1)"));
        let long = format!("exit({})", ["1"; 30].join(", "));
        let expected = format!("           n0 ended at node.py:3\n               {long}");
        assert_eq!(wrap_step(Screen::Redirected, &step(&long)), expected);
    }
}
