//! Rules of this repository that the compiler and clippy cannot check.

use std::path::{Path, PathBuf};

use crate::skip::skip;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

const LONGEST_FILE: usize = 600;
const LONGEST_LINE: usize = 120;

/// Modules that must not use descriptors, clocks or threads.
const PURE: [&str; 8] = ["nodes", "gossip", "raft", "wire", "engine.rs", "outbox", "node.rs", "wheel"];

/// Names of modules that are too general.
const TOO_GENERAL: [&str; 10] =
    ["util", "utils", "common", "helper", "helpers", "types", "manager", "misc", "shared", "context"];

/// A source file, by its path below the root.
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

/// Every Rust file below the folders.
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

/// Fails with all offences.
fn assert_none(offences: &[String]) {
    assert!(offences.is_empty(), "\n{}", offences.join("\n"));
}

fn everything() -> Vec<Source> {
    sources(&["src", "tests", "benches", "examples"])
}

#[test]
fn every_file_begins_with_its_purpose() {
    let offences = everything().into_iter().filter(|source| !source.text.starts_with("//! "));
    assert_none(&offences.map(|source| source.path).collect::<Vec<_>>());
}

#[test]
fn no_file_is_too_long_and_no_line_too_wide() {
    let mut offences = Vec::new();
    for Source { path, text } in everything() {
        let lines = text.lines().count();
        if lines > LONGEST_FILE {
            offences.push(format!("{path}: {lines} lines"));
        }
        let wide = text.lines().enumerate().filter(|(_, line)| line.chars().count() > LONGEST_LINE);
        offences.extend(wide.map(|(number, _)| format!("{path}:{}: too wide", number + 1)));
    }
    assert_none(&offences);
}

#[test]
fn state_machines_know_no_descriptors_clocks_or_threads() {
    let mut offences = Vec::new();
    for Source { path, text } in sources(&["src/runtime"]) {
        if path.contains("/tests") || !PURE.iter().any(|pure| path.trim_start_matches("src/runtime/").starts_with(pure))
        {
            continue;
        }
        for (number, line) in text.lines().enumerate() {
            // Writing to memory is not I/O.
            let line = line.replace("use std::io::Write as _;", "");
            for word in ["std::io", "std::fs", "std::net", "std::thread", "mio::", "Instant", "SystemTime", "rustix"] {
                if line.contains(word) {
                    offences.push(format!("{path}:{}: {word}", number + 1));
                }
            }
        }
    }
    assert_none(&offences);
}

#[test]
fn module_names_are_specific() {
    let mut offences = Vec::new();
    for Source { path, .. } in everything() {
        let is_too_general = path.split('/').any(|part| TOO_GENERAL.contains(&part.trim_end_matches(".rs")));
        let hidden = path.starts_with("src/") && path.ends_with("/mod.rs");
        if is_too_general || hidden {
            offences.push(path);
        }
    }
    assert_none(&offences);
}

/// The harness hides what a passing test prints, so a skip that does not use `tests/skip.rs` would be invisible.
#[test]
fn tests_are_skipped_only_through_the_helper() {
    let mut offences = Vec::new();
    for Source { path, text } in sources(&["src", "tests", "examples"]) {
        if path == "tests/skip.rs" || path == "tests/tidy.rs" {
            continue;
        }
        for (at, _) in ["print!(", "println!(", "say("].iter().flat_map(|printer| text.match_indices(printer)) {
            let statement = text[at..].split(';').next().unwrap_or_default();
            if statement.split('"').nth(1).is_some_and(|message| message.to_lowercase().contains("skip")) {
                offences.push(format!("{path}:{}: use skip() of tests/skip.rs", text[..at].lines().count()));
            }
        }
    }
    assert_none(&offences);
}

#[test]
fn a_skip_is_visible_in_a_passing_test_and_fails_if_the_prerequisite_is_required() {
    // Without cargo's home, the test of the oldest Rust finds no dependencies and skips.
    let empty = tempfile::tempdir().expect("a folder");
    let run = |required: &str| {
        let mut tests = std::process::Command::new(std::env::current_exe().expect("this program"));
        tests.arg("no_dependency_needs_a_newer_rust").env("CARGO_HOME", empty.path()).env("TESTS_REQUIRE", required);
        tests.env_remove("RUST_TEST_NOCAPTURE").output().expect("the tests run")
    };
    let skipped = run("python3 chromium");
    assert!(skipped.status.success(), "{skipped:?}");
    assert!(String::from_utf8_lossy(&skipped.stderr).contains("\nskipped: the oldest Rust"), "{skipped:?}");
    assert!(!run("python3 linux-dependencies").status.success());
}

/// Text that bypasses the filter of `terminal.rs` could carry a node's terminal escapes and workflow commands.
#[test]
fn the_workbench_prints_only_through_the_terminal_filter() {
    let mut offences = Vec::new();
    for Source { path, text } in sources(&["src/workbench"]) {
        let code = text.split("\n#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        for (number, line) in code.lines().enumerate().filter(|_| !path.contains("/tests")) {
            let prints = ["!(io::stderr()", "io::stderr().write", "&mut io::stderr()", "eprintln!", "!(io::stdout()"];
            if path != "src/workbench/terminal.rs" && prints.iter().any(|print| line.contains(print)) {
                offences.push(format!("{path}:{}: use terminal::note", number + 1));
            }
        }
    }
    assert_none(&offences);
}

#[test]
fn there_are_no_todos() {
    let mut offences = Vec::new();
    let later = ["TO", "FIX", "XX"].iter().zip(["DO", "ME", "X"]).map(|(a, b)| format!("{a}{b}")).collect::<Vec<_>>();
    for Source { path, text } in everything() {
        for (number, line) in text.lines().enumerate() {
            if later.iter().any(|word| line.contains(word)) {
                offences.push(format!("{path}:{}: {line}", number + 1));
            }
        }
    }
    assert_none(&offences);
}

#[test]
fn the_readme_and_the_front_page_show_the_first_node() {
    let file = read(&Path::new(ROOT).join("examples/first_node/echo.rs"));
    let (_, code) = file.split_once("\n\n").expect("a header");
    let front_page = read(&Path::new(ROOT).join("src/lib.rs"));
    let front_page = front_page.lines().map(|line| line.trim_start_matches("//!").trim_start_matches(' '));
    let flat = |text: &str| text.lines().map(str::trim_start).collect::<Vec<_>>().join("\n");
    assert!(front_page.collect::<Vec<_>>().join("\n").contains(&flat(code)), "src/lib.rs must show:\n{code}");
    assert!(read(&Path::new(ROOT).join("README.md")).contains(code), "README.md must show:\n{code}");
}

/// The sections that a text cites as `protocol §8.3`, also as `protocol §1.3 to §1.5` or `protocol §2.4, §10`, and
/// across the line breaks of a comment.
fn cited(text: &str) -> Vec<String> {
    let flat = text.split(['\n', ' ', '/', '!', '`', '(', ')']).filter(|word| !word.is_empty()).collect::<Vec<_>>();
    let mut sections = Vec::new();
    let mut continues = false;
    for word in flat {
        if let (true, Some(section)) = (continues, word.strip_prefix('§')) {
            let is_digit = |character: char| character.is_ascii_digit() || character == '.';
            let section = section.split(|character| !is_digit(character)).next().unwrap_or_default();
            sections.push(section.trim_matches('.').to_owned());
        } else {
            continues = word.eq_ignore_ascii_case("protocol") || continues && matches!(word, "and" | "to" | "or");
        }
    }
    sections
}

#[test]
fn every_section_that_is_cited_is_in_the_protocol() {
    let page = read(&Path::new(ROOT).join("docs/protocol.md"));
    let headings = page.lines().filter(|line| line.starts_with("## ") || line.starts_with("### "));
    let headings = headings.filter_map(|line| line.split(' ').nth(1)).map(|number| number.trim_end_matches('.'));
    let headings = headings.collect::<Vec<_>>();
    let mut count = 0;
    let mut offences = Vec::new();
    for Source { path, text } in everything() {
        for section in cited(&text) {
            count += 1;
            if path != "tests/tidy.rs" && !headings.contains(&section.as_str()) {
                offences.push(format!("{path}: docs/protocol.md has no §{section}"));
            }
        }
    }
    assert!(count > 50, "only {count} citations were recognized");
    assert_none(&offences);
}

/// Whether our own code needs a newer one, clippy says (`incompatible_msrv`).
#[test]
fn no_dependency_needs_a_newer_rust_than_this_crate_promises() {
    let mut cargo = std::process::Command::new(env!("CARGO"));
    cargo.args(["metadata", "--locked", "--offline", "--format-version", "1", "--filter-platform"]);
    cargo.arg(format!("{}-unknown-linux-gnu", std::env::consts::ARCH)).current_dir(ROOT);
    let output = cargo.output().expect("cargo runs");
    if !output.status.success() {
        skip("the oldest Rust", "linux-dependencies");
        return;
    }
    let metadata: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let needed = |package: &serde_json::Value| {
        let mut parts = package["rust_version"].as_str()?.split('.').map(|part| part.parse().expect("a number"));
        Some([parts.next()?, parts.next()?, parts.next().unwrap_or(0)])
    };
    let packages = metadata["packages"].as_array().expect("packages");
    let ours = packages.iter().find(|package| package["name"] == env!("CARGO_PKG_NAME")).and_then(needed);
    let ours: [u32; 3] = ours.expect("Cargo.toml has a rust-version");
    let newer = packages.iter().filter(|package| needed(package).is_some_and(|version| version > ours));
    assert_none(&newer.map(|package| format!("{} {}", package["name"], package["rust_version"])).collect::<Vec<_>>());
}
