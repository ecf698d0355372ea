//! Generates `docs/options.md` from the help of each command, and checks that the page is current.
//!
//! To write the page again, run `GOLDEN=write cargo test --workspace --test workbench options_page`.

use std::fmt::Write as _;

use test_support::prose::collapse_whitespace;

use super::help;

const COMMANDS: [&str; 12] = [
    "test",
    "explain",
    "trace",
    "debug",
    "check",
    "challenges",
    "swarm",
    "swarm merge",
    "regress",
    "node",
    "completions",
    "man",
];

/// The line of an option or a workload is indented by at most this many spaces, and its further lines by more.
const MAX_ENTRY_INDENT: usize = 6;

/// Splits a help text into its options, its workloads, and its headings and paragraphs, which are not indented.
fn entries(help: &str) -> Vec<String> {
    let mut entries: Vec<String> = Vec::new();
    let mut is_in_paragraph = false;
    for line in help.split_inclusive('\n') {
        let indent = line.len() - line.trim_start_matches(' ').len();
        let is_blank = line.trim().is_empty();
        match entries.last_mut() {
            _ if is_blank => {}
            Some(entry) if indent > MAX_ENTRY_INDENT || is_in_paragraph && indent == 0 => entry.push_str(line),
            _ => entries.push(line.to_owned()),
        }
        is_in_paragraph = indent == 0 && !is_blank;
    }
    entries
}

/// Formats the help of `swarm` without the entries that the help of `test` has too, and names the omitted options.
fn swarm_section() -> String {
    let entries_of_test: Vec<_> = entries(&help("test")).iter().map(|entry| collapse_whitespace(entry)).collect();
    let mut shared_options = Vec::new();
    let mut text = String::new();
    let mut heading = None;
    for entry in entries(&help("swarm")) {
        if entry.ends_with(":\n") && !entry.starts_with(' ') {
            // A heading is written only if one of its entries remains.
            heading = Some(entry);
        } else if !entry.starts_with(' ') {
            write!(text, "\n{entry}").expect("a string can grow");
        } else if entries_of_test.contains(&collapse_whitespace(&entry)) {
            let option = entry.split_whitespace().take(2).find(|word| word.starts_with("--"));
            shared_options.extend(option.map(|name| format!("`{name}`")));
        } else {
            if let Some(heading) = heading.take() {
                write!(text, "\n{heading}").expect("a string can grow");
            }
            text += &entry;
        }
    }
    let shared: Vec<_> = shared_options.chunks(5).map(|names| names.join(", ")).collect();
    format!("```text{text}```\n\nThe workloads and these options are those of `test`:\n{}.\n", shared.join(",\n"))
}

#[test]
fn the_documented_options_match_the_help_of_every_command() {
    let mut page = "# Options\n\nThis page shows the `--help` output of each command.\n".to_owned();
    for command in COMMANDS {
        let section = if command == "swarm" { swarm_section() } else { format!("```text\n{}```\n", help(command)) };
        write!(page, "\n## gloomers {command}\n\n{section}").expect("a string can grow");
    }
    test_support::golden::assert_file(concat!(env!("REPOSITORY"), "/docs/options.md").as_ref(), &page);
}
