//! Tests `--help`, `--version` and the argument errors of the built-in nodes.

use std::process::Command;

const GOSSIP: &[&str] = &["--max-staleness", "--data-dir"];
const RAFT: &[&str] = &["--max-delay", "--data-dir"];

/// Each built-in node's executable, and its options that take a value.
const NODES: [(&str, &[&str]); 10] = [
    (env!("CARGO_BIN_EXE_broadcast"), GOSSIP),
    (env!("CARGO_BIN_EXE_echo"), &[]),
    (env!("CARGO_BIN_EXE_g-counter"), &["--data-dir"]),
    (env!("CARGO_BIN_EXE_g-set"), GOSSIP),
    (env!("CARGO_BIN_EXE_kafka"), GOSSIP),
    (env!("CARGO_BIN_EXE_lin-kv"), RAFT),
    (env!("CARGO_BIN_EXE_pn-counter"), GOSSIP),
    (env!("CARGO_BIN_EXE_txn"), GOSSIP),
    (env!("CARGO_BIN_EXE_txn-list-append"), RAFT),
    (env!("CARGO_BIN_EXE_unique-ids"), &["--data-dir"]),
];

/// Runs a node without input. Returns its stdout if it succeeds, and otherwise its stderr. The other must be empty.
fn run(program: &str, arguments: &[&str]) -> Result<String, String> {
    let folder = tempfile::tempdir().expect("create a folder");
    let output = Command::new(program).args(arguments).current_dir(&folder).env_remove("RUST_LOG").output();
    let output = output.expect("run the node");
    let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).expect("UTF-8"));
    let (result, other) = if output.status.success() { (Ok(stdout), stderr) } else { (Err(stderr), stdout) };
    assert_eq!(other, "", "{program} {arguments:?}");
    result
}

#[test]
fn help_lists_exactly_the_options_that_a_node_accepts() {
    for (program, options) in NODES {
        let help = run(program, &["--help"]).expect("--help succeeds");
        assert_eq!(run(program, &["--fast", "-h"]).as_ref(), Ok(&help));
        let listed: Vec<_> = help.split_whitespace().filter(|word| word.starts_with("--")).collect();
        assert_eq!(listed, [options, &["--help", "--version"]].concat());
        assert!(help.contains("RUST_LOG") && help.lines().all(|line| line.len() <= 80), "{help}");
        for option in [GOSSIP, RAFT].concat() {
            assert_eq!(run(program, &[option, "0"]).is_ok(), listed.contains(&option), "{program} {option}");
        }
    }
}

#[test]
fn help_states_the_true_maximum_of_a_duration() {
    for (program, option, maximum, longer) in [
        (env!("CARGO_BIN_EXE_broadcast"), "--max-staleness", "1h", "3600001ms"),
        (env!("CARGO_BIN_EXE_lin-kv"), "--max-delay", "200ms", "201ms"),
    ] {
        assert!(run(program, &["--help"]).is_ok_and(|help| help.contains(&format!("The maximum is {maximum}."))));
        assert!(run(program, &[option, maximum]).is_ok() && run(program, &[option, longer]).is_err());
    }
}

#[test]
fn every_node_prints_its_name_and_version() {
    for (program, _) in NODES {
        let (_, name) = program.rsplit_once('/').expect("the path is absolute");
        for option in ["--version", "-V"] {
            assert_eq!(
                run(program, &[option]),
                Ok(format!("{name} (gossip-gloomers) {}\n", env!("CARGO_PKG_VERSION")))
            );
        }
    }
}

#[test]
fn an_unknown_argument_points_to_the_help() {
    for (program, _) in NODES {
        let error = run(program, &["--fast"]).expect_err("no node has this option");
        assert!(error.contains("\"--fast\"") && error.ends_with("(see --help)\n"), "{error}");
        assert!(!error.contains("only option") && !error.contains("takes none"), "{error}");
    }
}
