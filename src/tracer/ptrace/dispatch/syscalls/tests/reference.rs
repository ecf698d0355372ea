//! Generates the table in `docs/system-calls.md`, and checks that the page is current.

use std::fmt::Write as _;
use std::path::Path;

use super::super::row::{NONE, Support, Syscall, Trap};
use super::super::table::TABLE;

/// The line after which the page is generated.
const MARK: &str = "<!-- The rest of this page is generated from src/tracer/ptrace/dispatch/syscalls/table.rs. -->\n";

/// Formats a system call as a line of a Markdown table.
fn row(Syscall { signature, trap, support, remark, .. }: &Syscall) -> String {
    let [x86_64, aarch64] = [signature.x86_64, signature.aarch64]
        .map(|number| if number == NONE { "none".to_owned() } else { number.to_string() });
    let support = match support {
        Support::Handled(_) | Support::Files(_) | Support::Paths(..) | Support::Untrapped => "modeled",
        Support::Harmless => "harmless",
        Support::Noted | Support::NotedIfItBlocks => "noted",
        Support::Refused(_) | Support::Fails(_) | Support::Missing => "refused",
    };
    let trap = match trap {
        Trap::Never => "no",
        Trap::Always => "yes",
        Trap::SharedHost => "without namespaces",
        Trap::If(_) => "by argument",
    };
    format!("| `{}` | {x86_64} | {aarch64} | {support} | {trap} | {remark} |\n", signature.name)
}

#[test]
fn the_reference_page_is_current() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/system-calls.md");
    let page = std::fs::read_to_string(&path).expect("the page exists");
    let (introduction, _) = page.split_once(MARK).expect("the page has the mark");

    let mut expected = format!("{introduction}{MARK}");
    for (heading, calls) in TABLE {
        write!(expected, "\n## {heading}\n\n").expect("a string can grow");
        expected.push_str("| Call | x86-64 | ARM64 | Support | Trapped | Remark |\n");
        expected.push_str("|---|--:|--:|---|---|---|\n");
        expected.extend(calls.iter().map(row));
    }
    test_support::golden::assert_file(&path, &expected);
}
