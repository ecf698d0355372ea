//! Tests `swarm` and `regress` on a system that refuses `ptrace`, where they run in real time.

use std::fs;
use std::path::Path;

use test_support::binary::can_trace_python;
use test_support::prose::mentions;
use test_support::run::{Folder, Outcome};

use super::{SOURCES, forbidding};

/// Runs `gloomers` with a variant of `bug_and_fix.py`. Returns `None` if this machine cannot refuse `ptrace`.
fn without_tracing(folder: &Path, line: &str, variant: &str) -> Option<Outcome> {
    let mut command = forbidding(libc::SYS_ptrace).filter(|_| can_trace_python("a system without ptrace"))?;
    command.current_dir(folder).args(line.split(' ')).arg("--bin").arg(format!("{SOURCES}/bug_and_fix.py"));
    let outcome = Outcome::of(command.arg("--").args(variant.split(' ')));
    let text = &outcome.text;
    assert!(mentions(text, "Running in real time") && !text.contains("gloomers test --virtual-time"), "{text}");
    Some(outcome)
}

fn assert_loop(bug: &str, options: &str, plan: &str) {
    let folder = Folder::new();
    let run = |line: &str, variant: &str| without_tracing(folder.path(), line, variant);
    let Some(Outcome { status, text, .. }) = run(&format!("swarm {options} --until-failure --corpus kept/"), bug)
    else {
        return;
    };
    assert!(status == 1 && mentions(&text, plan) && text.contains("regression.toml --real"), "{text}");
    for (variant, expected) in [(bug.to_owned(), 1), (format!("{bug} fixed"), 0)] {
        let Outcome { status, text, .. } = run("regress kept", &variant).expect("it has run before");
        assert_eq!(status, expected, "{text}");
    }
}

#[test]
fn a_crash_gets_a_regression_test_in_real_time() {
    assert_loop("crash", "--challenge 1 --seeds 2 --time-limit 2", "this plan reproduces the failure");
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn a_lost_value_and_a_hang_get_regression_tests_in_real_time() {
    assert_loop("lost", "--challenge 3c", "with 1 operation and 1 fault");
    assert_loop("stall", "--challenge 1 --seeds 2 --time-limit 2", "this plan reproduces the failure");
}

#[test]
fn a_saved_test_that_needs_virtual_time_is_unknown_in_real_time() {
    let folder = Folder::new();
    let saved = "version = 4\n[test]\n[options]\nworkload = 'echo'\ntime-limit = 1\nnemesis = 'skew'\n";
    fs::write(folder.path().join("skew.toml"), saved).expect("the folder is writable");
    let Some(Outcome { status, text, .. }) = without_tracing(folder.path(), "regress skew.toml", "none") else {
        return;
    };
    assert!(status == 2 && mentions(&text, "cannot run in real time: --nemesis skew"), "{text}");
}

#[test]
fn a_saved_flood_cannot_pass_in_real_time() {
    let folder = Folder::new();
    let rest = "[options]\nworkload = 'echo'\nnode-count = 1\ninit-timeout = 120\nclient-timeout = 120\n[plan]\n\
                [[step]]\nat = '0s'\ndo = 'invoke n0 {\"type\":\"echo\",\"echo\":\"a\"}'";
    for (version, field) in [(4, "needs = ['virtual-time']"), (3, "finding = 'the nodes flood the network'")] {
        let saved = format!("version = {version}\n[test]\n{field}\n{rest}");
        fs::write(folder.path().join("flood.toml"), saved).expect("the folder is writable");
        let Some(Outcome { status, text, .. }) = without_tracing(folder.path(), "regress flood.toml", "none") else {
            return;
        };
        assert!(status == 2 && mentions(&text, "runs only in virtual time"), "{text}");
    }
}
