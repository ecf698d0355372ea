//! Test helpers that build histories from short lines and summarize reports.

use std::collections::BTreeSet;

use crate::history::History;

/// Builds a history from lines of the form `process type f value`, spaced one millisecond apart.
pub fn history(lines: &[&str]) -> History {
    read(lines)
}

/// Like [`history`], for any kind of string.
pub fn read<L: AsRef<str>>(lines: &[L]) -> History {
    let ops = lines.iter().enumerate().map(|(i, line)| {
        let [process, kind, f, value] = parts(line.as_ref());
        format!("{{:index {i}, :time {i}000000, :type :{kind}, :process {process}, :f :{f}, :value {value}}}\n")
    });
    ops.collect::<String>().parse().unwrap_or_else(|error| panic!("{error}"))
}

/// Like [`history`], but inserts an invocation with the same value before each completion that lacks one.
pub fn run<L: AsRef<str>>(lines: &[L]) -> History {
    let mut busy_processes = BTreeSet::new();
    let mut paired_lines = Vec::new();
    for line in lines.iter().map(AsRef::as_ref) {
        let [process, kind, f, value] = parts(line);
        let is_nemesis = process.starts_with(':');
        if kind == "invoke" {
            busy_processes.insert(process);
        } else {
            let was_invoked = busy_processes.remove(process);
            if !was_invoked && !is_nemesis {
                paired_lines.push(format!("{process} invoke {f} {value}"));
            }
        }
        paired_lines.push(line.to_owned());
    }
    read(&paired_lines)
}

/// Returns the lines of all paragraphs in a report.
pub fn lines_of(report: &impl super::CheckReport) -> Vec<String> {
    report.paragraphs().iter().flat_map(super::Paragraph::lines).collect()
}

/// Returns a report's verdict, followed by its reasons.
pub fn summary(report: &impl super::CheckReport) -> String {
    let reasons: Vec<_> = report.violations().into_iter().map(|violation| violation.sentence).collect();
    format!("{}: {}", report.verdict().word(), reasons.join("; "))
}

fn parts(line: &str) -> [&str; 4] {
    line.splitn(4, ' ').collect::<Vec<_>>().try_into().unwrap_or_else(|_| panic!("{line}"))
}
