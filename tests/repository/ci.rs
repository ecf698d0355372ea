//! Tests that the repository's scripts fail if they cannot do what was asked, such as running a check.

use test_support::{executables, tools};

/// Runs `lines` as a script in `.ci`, on a machine that may lack the given prerequisites. In the script, `$1` is this
/// test program, and `cargo test` runs it. Returns whether the script passed, and its output.
fn run(lines: &str, may_lack: &str) -> (bool, String) {
    let root = tempfile::tempdir().expect("create a folder");
    let folder = root.path().join(".ci");
    std::fs::create_dir(&folder).expect("create a folder");
    std::fs::write(folder.join("machine"), include_str!("../../.ci/machine")).expect("copy the shared setup");
    let cargo = r#"tests=$1; cargo() { "$tests" "${@:3}"; }"#;
    executables::write(&folder.join("check"), format!("#!/usr/bin/env bash\n{cargo}\n. .ci/machine\n{lines}\n"));
    let mut check = tools::command(folder.join("check"));
    check.arg(std::env::current_exe().expect("locate the test binary")).current_dir(&root);
    let output = check.env("MAY_LACK", may_lack).output().expect("run the script");
    (output.status.success(), String::from_utf8_lossy_owned(output.stdout))
}

#[test]
fn a_skipped_test_fails_a_script_unless_the_machine_may_lack_its_prerequisite() {
    if !tools::has("the scripts in .ci", "bash") {
        return;
    }
    // Without bash in its `PATH`, the next test is skipped.
    let skipping = r#"PATH=/nonexistent "$1" --test-threads 2 ci::a_filter"#;
    let report = "skipped: ci::a_filter_that_selects_no_test_fails_a_script: the scripts in .ci: needs bash";
    // Some systems link /usr/sbin, which the tests always search, to /usr/bin.
    let skipping = if std::path::Path::new("/usr/sbin/bash").exists() { &format!("echo {report}") } else { skipping };
    for (may_lack, should_pass) in [("", false), ("go ash", false), ("go bash", true), ("anything", true)] {
        let (passed, output) = run(skipping, may_lack);
        assert!(passed == should_pass && output.contains(report), "{may_lack}: {output}");
    }
    assert!(!run("false", "anything").0);
}

#[test]
fn a_filter_that_selects_no_test_fails_a_script() {
    if !tools::has("the scripts in .ci", "bash") {
        return;
    }
    // With `--bench`, the harness selects all tests, but ignores them.
    for (filter, should_pass) in [("tidy::every_part", true), ("no_such_test", false), ("--bench", false)] {
        let (passed, output) = run(&format!("run_tests {filter}"), "");
        assert_eq!(passed, should_pass, "{output}");
    }
}

#[test]
fn an_unknown_flamegraph_is_an_error_that_lists_the_names() {
    if !tools::has("flamegraphs/record", "bash") {
        return;
    }
    for name in ["broadcast", "hub leaf", ""] {
        let mut record = tools::command(std::path::Path::new(crate::ROOT).join("flamegraphs/record"));
        let output = record.args(["hub", name]).output().expect("run the script");
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains("the names are: echo async-echo"), "{error}");
    }
}
