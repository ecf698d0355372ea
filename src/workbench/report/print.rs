//! Prints the parts of a report in the order in which every command shows them.

use std::io::{self, Write};

use gossip_gloomers_checker::edn::{self, Value};
use gossip_gloomers_checker::terminal::Filter;
use gossip_gloomers_diagnosis::explain::{self, Explanation, ReportLine, SOURCE_SEPARATOR};
use gossip_gloomers_diagnosis::findings::{MAX_LINES, SelectedFindings, paragraph};

use super::screen::Screen;

/// The number of lines of a small terminal. The end of a report, from its finding on, must fit into them.
const SCREEN_LINES: usize = 24;

/// Prints the full results map.
pub fn print_results(out: &mut dyn Write, results: &Value) -> io::Result<()> {
    // Strings in the results may contain color codes, which a color terminal's own filter would let through.
    writeln!(out, "\n{}\n", Filter::default().apply(&edn::pretty(&edn::abridged(results))))
}

/// Prints the part of a report that follows its verdict, with the most useful lines last: the context, the finding, the
/// `next_step`, the `footer` and the closing line that scripts rely on.
pub fn print_ending(
    out: &mut dyn Write,
    screen: Screen,
    SelectedFindings { finding, context }: &SelectedFindings,
    next_step: &[ReportLine],
    footer: &str,
    closing: &str,
) -> io::Result<()> {
    let last_lines = |finding: Option<&Explanation>| -> io::Result<String> {
        let mut lines = finding.map(|it| paragraph(it, MAX_LINES)).unwrap_or_default();
        lines.extend_from_slice(next_step);
        if !footer.is_empty() && lines.len() + context.len() > 0 {
            lines.push(ReportLine::Blank);
        }
        let mut text = Vec::new();
        print_lines(&mut text, screen, &lines)?;
        Ok(format!("{}{footer}\n{closing}\n", String::from_utf8_lossy(&text)))
    };
    print_lines(out, screen, context)?;
    let mut text = last_lines(finding.as_ref())?;
    if screen.rows(text.trim_start()) > SCREEN_LINES
        && let Some(finding) = finding
    {
        let (details, gist) = finding.split(MAX_LINES);
        if details.len() > 1 {
            writeln!(out)?;
            print_lines(out, screen, &details)?;
        }
        text = last_lines(Some(&gist))?;
    }
    write!(out, "{text}")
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
