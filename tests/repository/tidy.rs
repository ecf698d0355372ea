//! Checks source code conventions that the compiler and clippy cannot.

use std::path::{Path, PathBuf};

use crate::{ROOT, read_file};

const MAX_FILE_LINES: usize = 600;
const MAX_LINE_WIDTH: usize = 120;

/// Runtime modules that must not use file descriptors, clocks or threads.
const PURE: [&str; 9] = ["tasks", "nodes", "gossip", "raft", "wire", "engine", "outbox", "node.rs", "wheel"];

/// Module names that are too vague to be allowed.
const TOO_GENERAL: [&str; 10] =
    ["util", "utils", "common", "helper", "helpers", "types", "manager", "misc", "shared", "context"];

/// A source file, with its path relative to the repository root.
struct Source {
    path: String,
    text: String,
}

fn collect(folder: &Path, into: &mut Vec<PathBuf>) {
    let Ok(entries) = folder.read_dir() else { return };
    for entry in entries {
        let path = entry.expect("readable").path();
        if path.is_dir() {
            collect(&path, into);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            into.push(path);
        }
    }
}

/// Returns every Rust file under `folders`, sorted by path.
fn sources(folders: &[&str]) -> Vec<Source> {
    let mut paths = Vec::new();
    for folder in folders {
        collect(&Path::new(ROOT).join(folder), &mut paths);
    }
    assert!(!paths.is_empty());
    paths.sort();
    let source = |path: PathBuf| Source {
        text: read(&path),
        path: path.strip_prefix(ROOT).expect("below the root").to_string_lossy().replace('\\', "/"),
    };
    paths.into_iter().map(source).collect()
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Panics with the list of violations, unless it is empty.
fn assert_none(violations: &[String]) {
    assert!(violations.is_empty(), "\n{}", violations.join("\n"));
}

fn all_sources() -> Vec<Source> {
    sources(&["src", "tests", "benches", "examples"])
}

#[test]
fn every_file_begins_with_a_module_comment() {
    let violations = all_sources().into_iter().filter(|source| !source.text.starts_with("//! "));
    assert_none(&violations.map(|source| source.path).collect::<Vec<_>>());
}

#[test]
fn no_file_is_too_long_and_no_line_too_wide() {
    let mut violations = Vec::new();
    for Source { path, text } in all_sources() {
        let lines = text.lines().count();
        if lines > MAX_FILE_LINES {
            violations.push(format!("{path}: {lines} lines"));
        }
        let wide = text.lines().enumerate().filter(|(_, line)| line.chars().count() > MAX_LINE_WIDTH);
        violations.extend(wide.map(|(number, _)| format!("{path}:{}: too wide", number + 1)));
    }
    assert_none(&violations);
}

#[test]
fn state_machines_use_no_io_clocks_or_threads() {
    let mut violations = Vec::new();
    for Source { path, text } in sources(&["src/runtime"]) {
        if path.contains("/tests") || !PURE.iter().any(|pure| path.trim_start_matches("src/runtime/").starts_with(pure))
        {
            continue;
        }
        for (number, line) in text.lines().enumerate() {
            // Writing to memory is not I/O.
            if ["Write as _", "{Result, Write}", "{Error, Result, Write}"]
                .iter()
                .any(|names| line.trim() == format!("use std::io::{names};"))
            {
                continue;
            }
            for word in ["std::io", "std::fs", "std::net", "std::thread", "mio::", "Instant", "SystemTime", "rustix"] {
                if line.contains(word) {
                    violations.push(format!("{path}:{}: {word}", number + 1));
                }
            }
        }
    }
    assert_none(&violations);
}

#[test]
fn module_names_are_specific() {
    let mut violations = Vec::new();
    for Source { path, .. } in all_sources() {
        let is_too_general = path.split('/').any(|part| TOO_GENERAL.contains(&part.trim_end_matches(".rs")));
        let hidden = path.starts_with("src/") && path.ends_with("/mod.rs");
        if is_too_general || hidden {
            violations.push(path);
        }
    }
    assert_none(&violations);
}

/// The test profile enables debug assertions only for the runtime crate (see `Cargo.toml`), so a debug assertion
/// anywhere else would not be checked by the tests.
#[test]
fn debug_assertions_appear_only_in_the_runtime() {
    let mut violations = Vec::new();
    for Source { path, text } in all_sources() {
        if !path.starts_with("src/runtime/") && path != "tests/repository/tidy.rs" {
            let lines = text
                .lines()
                .enumerate()
                .filter(|(_, line)| ["debug_assert!", "debug_assert_"].iter().any(|name| line.contains(name)));
            violations.extend(lines.map(|(index, _)| format!("{path}:{}: use assert! outside the runtime", index + 1)));
        }
    }
    assert_none(&violations);
}

/// The harness hides what a passing test prints, so a skip that does not use `test_support::skip` would be invisible.
#[test]
fn tests_are_skipped_only_through_the_helper() {
    let mut violations = Vec::new();
    for Source { path, text } in sources(&["src", "tests", "examples"]) {
        if path == "tests/support/skip.rs" || path == "tests/repository/tidy.rs" {
            continue;
        }
        for (at, _) in ["print!(", "println!(", "say("].iter().flat_map(|printer| text.match_indices(printer)) {
            let statement = text[at..].split(';').next().unwrap_or_default();
            if statement.split('"').nth(1).is_some_and(|message| message.to_lowercase().contains("skip")) {
                violations.push(format!("{path}:{}: use skip() of tests/support/skip.rs", text[..at].lines().count()));
            }
        }
    }
    assert_none(&violations);
}

/// Text that bypasses the filter in `terminal.rs` could carry terminal escapes and GitHub workflow commands from a
/// node.
#[test]
fn the_workbench_prints_only_through_the_terminal_filter() {
    let mut violations = Vec::new();
    for Source { path, text } in sources(&["src/checker", "src/simulator", "src/diagnosis", "src/workbench"]) {
        let code = text.split("\n#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        for (number, line) in code.lines().enumerate().filter(|_| !path.contains("/tests")) {
            let prints = ["!(io::stderr()", "io::stderr().write", "&mut io::stderr()", "eprintln!", "!(io::stdout()"];
            if path != "src/checker/terminal.rs" && prints.iter().any(|print| line.contains(print)) {
                violations.push(format!("{path}:{}: use terminal::note", number + 1));
            }
        }
    }
    assert_none(&violations);
}

#[test]
fn there_are_no_todos() {
    let mut violations = Vec::new();
    let markers = ["TO", "FIX", "XX"].iter().zip(["DO", "ME", "X"]).map(|(a, b)| format!("{a}{b}")).collect::<Vec<_>>();
    for Source { path, text } in all_sources() {
        for (number, line) in text.lines().enumerate() {
            if markers.iter().any(|word| line.contains(word)) {
                violations.push(format!("{path}:{}: {line}", number + 1));
            }
        }
    }
    assert_none(&violations);
}

#[test]
fn the_readme_the_guide_and_the_front_page_show_the_same_first_node() {
    let file = read_file("examples/first_node/echo.rs");
    let (_, code) = file.split_once("\n\n").expect("a header");
    let front_page = read_file("src/lib.rs");
    let front_page = front_page.lines().map(|line| line.trim_start_matches("//!").trim_start_matches(' '));
    let flat = |text: &str| text.lines().map(str::trim_start).collect::<Vec<_>>().join("\n");
    assert!(front_page.collect::<Vec<_>>().join("\n").contains(&flat(code)), "src/lib.rs must show:\n{code}");
    for page in ["README.md", "docs/runtime.md"] {
        let text = read_file(page);
        assert!(text.split("```rust\n").nth(1).is_some_and(|rest| rest.starts_with(code)), "{page} must show:\n{code}");
    }
}

#[test]
fn the_tests_of_every_example_are_run() {
    let modules = read_file("tests/examples/own_tests.rs");
    let mut violations = Vec::new();
    for Source { path, text } in sources(&["examples"]) {
        if text.contains("#[test]") && !modules.contains(&path) {
            violations.push(format!("{path}: add it to tests/examples/own_tests.rs"));
        }
    }
    assert_none(&violations);
}

/// A user's crate has none of our features, so a copy of the example would silently lose the code that needs one.
#[test]
fn no_example_depends_on_a_feature() {
    let mut violations = Vec::new();
    for Source { path, text } in sources(&["examples"]) {
        for (index, line) in text.lines().enumerate() {
            if line.replace(' ', "").contains("feature=\"") {
                violations.push(format!("{path}:{}: remove the condition on a feature", index + 1));
            }
        }
    }
    assert_none(&violations);
}

#[test]
fn every_part_of_the_thorough_checks_is_a_nightly_job() {
    let [script, workflow] = [".ci/thorough", ".github/workflows/nightly.yml"].map(read_file);
    let list = |text: &str, start: &str, end: char| -> Vec<String> {
        let (list, _) = text.split_once(start).and_then(|(_, rest)| rest.split_once(end)).expect(start);
        list.replace(',', " ").split_whitespace().map(str::to_owned).collect()
    };
    let defined: Vec<_> =
        script.lines().filter_map(|line| Some(line.strip_prefix("part_")?.split_once('(')?.0)).collect();
    assert_eq!(list(&script, "\nparts=(", ')'), defined);
    assert_eq!(list(&workflow, " part: [", ']'), defined);
}

#[test]
fn the_release_workflow_leaves_the_checkout_clean() {
    let workflow = read_file(".github/workflows/release.yml");
    let (_, job) = workflow.split_once("\n  github:").expect("the workflow has that job");
    let words: Vec<_> = job.split_whitespace().collect();
    let folders: Vec<_> = words.windows(2).filter(|pair| ["path:", "mkdir"].contains(&pair[0])).collect();
    assert!(!folders.is_empty() && folders.iter().all(|pair| pair[1].starts_with("target/")), "{folders:?}");
}

#[test]
fn any_failed_command_fails_the_build_step_of_the_reusable_workflow() {
    let workflow = read_file(".github/workflows/test-node.yml");
    let mut steps = workflow.lines().filter_map(|line| line.trim().strip_prefix("run: "));
    let step = steps.find(|step| step.contains("$BUILD")).expect("the workflow has that step");
    assert!(step.starts_with("bash -e -o pipefail "), "{step}");
}

/// Returns the protocol sections that `text` cites. Recognizes `protocol §8.3`, `protocol §1.3 to §1.5` and `protocol
/// §2.4, §10`, even when a citation spans several comment lines.
fn cited(text: &str) -> Vec<String> {
    let words = text.split(['\n', ' ', '/', '!', '`', '(', ')']).filter(|word| !word.is_empty());

    let mut sections = Vec::new();
    let mut is_in_citation = false;
    for word in words {
        if word.eq_ignore_ascii_case("protocol") {
            is_in_citation = true;
        } else if is_in_citation && let Some(rest) = word.strip_prefix('§') {
            let number: String = rest.chars().take_while(|it| it.is_ascii_digit() || *it == '.').collect();
            sections.push(number.trim_matches('.').to_owned());
        } else if !matches!(word, "and" | "to" | "or") {
            is_in_citation = false;
        }
    }
    sections
}

#[test]
fn every_cited_protocol_section_exists() {
    let page = read_file("docs/design/protocol.md");
    let headings = page.lines().filter(|line| line.starts_with("## ") || line.starts_with("### "));
    let headings = headings.filter_map(|line| line.split(' ').nth(1)).map(|number| number.trim_end_matches('.'));
    let headings = headings.collect::<Vec<_>>();
    let mut count = 0;
    let mut violations = Vec::new();
    for Source { path, text } in all_sources() {
        for section in cited(&text) {
            count += 1;
            if path != "tests/repository/tidy.rs" && !headings.contains(&section.as_str()) {
                violations.push(format!("{path}: docs/design/protocol.md has no §{section}"));
            }
        }
    }
    assert!(count > 50, "only {count} citations were recognized");
    assert_none(&violations);
}
