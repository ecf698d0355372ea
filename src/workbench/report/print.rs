//! Prints the parts of a report in the order in which every command shows them.

use std::io::{self, Write};

use gossip_gloomers_checker::edn::{self, Value};
use gossip_gloomers_checker::terminal::Filter;
use gossip_gloomers_diagnosis::explain::{self, Explanation, ReportLine, SOURCE_SEPARATOR, SplitExplanation};
use gossip_gloomers_diagnosis::findings::{MAX_LINES, SelectedFindings, paragraph};

use super::screen::Screen;
use super::summary::Footer;

/// The end of a report, from its finding on, must fit into the 24 rows of a small terminal, above the shell's prompt.
pub const MAX_LAST_ROWS: usize = 23;

/// The indentation of the continuation lines of a title.
const TITLE_INDENT: usize = 4;

/// Prints the full results map.
pub fn print_results(out: &mut dyn Write, results: &Value) -> io::Result<()> {
    // Strings in the results may contain color codes, which a color terminal's own filter would let through.
    writeln!(out, "\n{}\n", Filter::default().apply(&edn::pretty(&edn::abridged(results))))
}

/// Prints the part of a report that follows its verdict, with the most useful lines last: the context, the run's
/// folder, the trace, the finding, the `next_step`, the page and the closing line that scripts rely on.
pub fn print_ending(
    out: &mut dyn Write,
    screen: Screen,
    SelectedFindings { finding, context, timeline }: &SelectedFindings,
    next_step: &[ReportLine],
    footer: &Footer,
    closing: &str,
) -> io::Result<()> {
    let Some(finding) = finding else {
        let lines = [&context[..], timeline, next_step].concat();
        return print_without_finding(out, screen, &lines, footer, closing);
    };

    let Footer { folder, page } = footer;
    print_lines(out, screen, context)?;
    if !folder.is_empty() {
        write!(out, "\n{folder}")?;
    }
    print_lines(out, screen, timeline)?;

    // Even piped output is wrapped for a terminal from here on, because its end is often read with `tail`.
    let next_step = wrap_lines(screen.or_small_terminal(), next_step);
    let last_lines = format!("{next_step}{page}\n{closing}\n");
    print_finding(out, screen, finding, &last_lines)
}

/// Prints the end of a report without a finding, in up to three paragraphs: the `lines`, the footer and `closing`.
fn print_without_finding(
    out: &mut dyn Write,
    screen: Screen,
    lines: &[ReportLine],
    Footer { folder, page }: &Footer,
    closing: &str,
) -> io::Result<()> {
    write!(out, "{}", wrap_lines(screen, lines))?;
    let folder_follows_lines = !lines.is_empty() && !folder.is_empty();
    if folder_follows_lines {
        writeln!(out)?;
    }

    // Each part of the footer is empty or ends with a newline.
    write!(out, "{folder}{page}")?;
    writeln!(out, "\n{closing}")
}

/// Prints a finding, followed by `last_lines`. If they need more than [`MAX_LAST_ROWS`] together, the details of the
/// finding come first, so that its gist stays on the screen.
fn print_finding(out: &mut dyn Write, screen: Screen, finding: &Explanation, last_lines: &str) -> io::Result<()> {
    // The end of piped output is often read with `tail`, so the ending, unlike the details, is fitted to a terminal.
    let terminal = screen.or_small_terminal();
    let fits_on_screen = |candidate: &Explanation| {
        let ending = format_ending(terminal, candidate, last_lines);
        terminal.rows(ending.trim_start()) <= MAX_LAST_ROWS
    };
    if fits_on_screen(finding) {
        return write!(out, "{}", format_ending(terminal, finding, last_lines));
    }

    let SplitExplanation { details, gist } = finding.split(fits_on_screen);
    // The first line is the title, which the gist has too.
    let below_title = &details.lines(MAX_LINES)[1..];
    if !below_title.is_empty() {
        writeln!(out, "\ndetails of the finding below:")?;
        print_lines(out, screen, below_title)?;
    }
    write!(out, "{}", format_ending(terminal, &gist, last_lines))
}

/// Formats all lines of a finding, followed by `last_lines`.
fn format_ending(screen: Screen, finding: &Explanation, last_lines: &str) -> String {
    wrap_lines(screen, &paragraph(finding, usize::MAX)) + last_lines
}

/// Prints explanations.
pub fn print_lines(out: &mut dyn Write, screen: Screen, lines: &[ReportLine]) -> io::Result<()> {
    lines.iter().try_for_each(|line| writeln!(out, "{}", wrap_line(screen, line)))
}

/// Formats lines, each with its newline.
pub fn wrap_lines(screen: Screen, lines: &[ReportLine]) -> String {
    lines.iter().map(|line| wrap_line(screen, line) + "\n").collect()
}

/// Wraps a line according to its kind. Commands are never wrapped, so that they can be copied.
fn wrap_line(screen: Screen, line: &ReportLine) -> String {
    match line {
        ReportLine::Blank => String::new(),
        ReportLine::Title(text) => screen.wrap(text, TITLE_INDENT),
        ReportLine::Step(text) => wrap_step(screen, text),
        ReportLine::Command(text) | ReportLine::Row(text) => text.clone(),
    }
}

/// Wraps a step of an explanation. Source text that does not fit beside its place moves to a line of its own.
fn wrap_step(screen: Screen, step: &str) -> String {
    let indent = explain::text::INDENT;
    let wrapped = screen.wrap(step, indent);
    let fits_on_one_line = !wrapped.contains('\n');
    if fits_on_one_line {
        return wrapped;
    }
    let Some((place, source)) = split_place_and_source(step) else { return wrapped };

    let source_line = format!("{:indent$}{SOURCE_SEPARATOR}{source}", "");
    let source_indent = indent + SOURCE_SEPARATOR.len();
    format!("{}\n{}", screen.wrap(place, indent), screen.wrap(&source_line, source_indent))
}

/// Splits a step that quotes source text into the indented place and the source text.
fn split_place_and_source(step: &str) -> Option<(&str, &str)> {
    // The separator consists of spaces, so the search must skip the step's indentation.
    let (_, source) = step.trim_start().split_once(SOURCE_SEPARATOR)?;
    let place = step.strip_suffix(source).expect("the source ends the step").trim_end();
    Some((place, source))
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
