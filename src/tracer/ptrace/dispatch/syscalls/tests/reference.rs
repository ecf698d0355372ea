//! Generates the table in `docs/system-calls.md`, and checks that the page is current.

use std::fmt::Write as _;
use std::path::Path;

use super::super::row::{Support, Syscall};
use super::super::table::TABLE;

/// The line after which the page is generated.
const MARK: &str = "<!-- The rest of this page is generated from src/tracer/ptrace/dispatch/syscalls/table.rs. -->\n";

/// Returns the word by which the page describes how a call is supported.
const fn support_word(support: &Support) -> &'static str {
    match support {
        Support::Handled(_) | Support::Files(_) | Support::Paths(..) | Support::Untrapped => "modeled",
        Support::Harmless => "harmless",
        Support::Noted | Support::NotedIfItBlocks => "noted",
        Support::Refused(_) | Support::Fails(_) | Support::Missing => "refused",
    }
}

/// Formats the rows of a Markdown table. Calls with the same support and remark share a row, and a call that simply
/// works has none.
fn rows(calls: &[Syscall]) -> String {
    let mut groups: Vec<(String, Vec<String>)> = Vec::new();
    for Syscall { signature, support, remark, .. } in calls {
        let support = support_word(support);
        if remark.is_empty() && matches!(support, "modeled" | "harmless") {
            continue;
        }
        let description = format!("{support} | {remark}");
        let name = format!("`{}`", signature.name);
        match groups.iter_mut().find(|(other, _)| *other == description) {
            Some((_, names)) => names.push(name),
            None => groups.push((description, vec![name])),
        }
    }

    let mut rows = String::new();
    for (description, names) in groups {
        writeln!(rows, "| {} | {description} |", names.join(", ")).expect("a string can grow");
    }
    rows
}

#[test]
fn the_reference_page_is_current() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/system-calls.md");
    let page = std::fs::read_to_string(&path).expect("the page exists");
    let (introduction, _) = page.split_once(MARK).expect("the page has the mark");

    let mut expected = format!("{introduction}{MARK}");
    for (heading, calls) in TABLE {
        let rows = rows(calls);
        if !rows.is_empty() {
            write!(expected, "\n## {heading}\n\n| Calls | Support | Remark |\n|---|---|---|\n{rows}")
                .expect("a string can grow");
        }
    }
    test_support::golden::assert_file(&path, &expected);
}
