//! Tests that `-h` fits on a screen, and that `--help` has the rest.

use test_support::run::Outcome;

use super::{mentions, without_files};

const COMMANDS: [&str; 12] = [
    "",
    "test",
    "check",
    "explain",
    "trace",
    "debug",
    "challenges",
    "swarm",
    "swarm merge",
    "node",
    "completions",
    "man",
];

fn help(line: &str) -> String {
    let Outcome { status, text, .. } = without_files(line);
    assert_eq!(status, 0, "{line}: {text}");
    text
}

#[test]
fn the_short_help_of_every_command_fits_in_24_lines_of_80_columns_and_points_to_the_rest() {
    for command in COMMANDS {
        let text = help(&format!("{command} -h"));
        assert!(text.lines().count() <= 24 && text.lines().all(|line| line.chars().count() <= 80), "{text}");
        let name = format!("gloomers {command}");
        assert!(text.contains(&format!("`{} --help`", name.trim_end())), "{text}");
        let full = help(&format!("{command} --help"));
        let options = text.split_whitespace().filter(|word| word.starts_with("--") && !word.contains('`'));
        for option in options {
            assert!(full.contains(option), "{option} is missing from {full}");
        }
        assert_eq!(help(&format!("help {command}")), full);
    }
}

#[test]
fn the_short_help_of_a_test_has_every_option_that_the_challenges_use() {
    let text = help("test -w echo --strict=false -h");
    let used = "--workload --bin --node-count --time-limit --rate --concurrency --latency --nemesis --availability \
                --consistency-models";
    for option in used.split_whitespace() {
        assert!(text.contains(&format!(" {option} <")), "{option} is missing from {text}");
    }
    assert!(!text.contains("--power-loss") && help("test --help").contains("--power-loss"));
}

#[test]
fn the_short_help_keeps_the_conditions_of_a_default_and_shows_the_arguments_of_the_nodes() {
    for (line, phrase) in [
        ("test -h", "[default: 1n; lin-kv 2n]"),
        ("test -h", "Usage: gloomers test [OPTIONS] [-- ARGUMENTS]"),
        ("swarm -h", "Guarantees [default: depends on -w]"),
        ("check -h", "[default: strict-serializable, or without -w as in the run]"),
    ] {
        assert!(mentions(&help(line), phrase), "{phrase} is missing from {}", help(line));
    }
    assert!(!mentions(&help("check --help"), "always on with --client"));
}
