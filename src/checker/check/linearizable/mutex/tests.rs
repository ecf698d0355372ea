//! Tests of the mutex checker's verdicts and explanations.

use super::*;
use crate::check::testing::{lines_of, run, summary};

fn checked<L: AsRef<str>>(lines: &[L]) -> MutexReport {
    check(&run(lines), &SearchBudget::Steps)
}

#[test]
fn two_holders_are_named_with_the_late_release() {
    let earlier = ["2 ok acquire \"a\"", "2 ok release \"a\""];
    let report =
        checked(&[&earlier[..], &["0 ok acquire \"a\"", "1 ok acquire \"a\"", "0 info release \"a\""]].concat());
    let expected = [
        "lock \"a\" had two holders at once: operations 5 and 7",
        "Operation 5 acquired the lock, and so did operation 7. No release can have taken effect between them.",
        "The first holder began its release only afterwards (operation 8).",
    ];
    assert_eq!(lines_of(&report), expected);
    assert_eq!(report.paragraphs()[0].ops, [5, 7, 8]);
}

#[test]
fn an_indeterminate_release_may_free_the_lock_but_a_failed_one_does_not() {
    let with = |release| checked(&["0 ok acquire nil", release, "1 ok acquire nil"]);
    assert_eq!(with("0 info release nil").verdict(), Verdict::True);
    assert_eq!(with("0 invoke release nil").verdict(), Verdict::True);
    let failed = with("0 fail release nil");
    assert_eq!(summary(&failed), "invalid: the lock had two holders at once: operations 1 and 5");
    assert!(lines_of(&failed)[2].contains("release (operation 3) is reported as failed"), "{failed:?}");
}

#[test]
fn a_release_needs_an_acquire_that_may_have_happened() {
    let with = |acquire| summary(&checked(&[acquire, "1 ok release nil", "1 ok acquire nil"]));
    assert_eq!(with("0 info acquire nil"), "valid: ");
    assert_eq!(with("0 fail acquire nil"), "invalid: operation 3 released the lock while nobody held it");
}

#[test]
fn locks_are_named_by_the_invocation_and_checked_separately() {
    let lines = ["0 invoke acquire [1 nil]", "0 ok acquire 2", "1 ok acquire 2", "0 fail acquire 2"];
    assert_eq!(summary(&checked(&lines)), "valid: ");
    let report = checked(&[&lines[..], &["3 ok acquire 1", "4 ok acquire 2"]].concat());
    let expected = "invalid: lock 1 had two holders at once: operations 1 and 7 (2 locks have this anomaly)";
    assert_eq!(summary(&report), expected);
}

#[test]
fn a_history_that_cannot_show_two_holders_is_unknown() {
    let expected = "unknown: mutual exclusion was not checked, because no acquire succeeded";
    assert_eq!(summary(&checked(&["0 fail acquire nil", "1 info acquire nil"])), expected);
    let named_after_clients = summary(&checked(&["0 ok acquire \"c0\"", "1 ok acquire \"c1\""]));
    assert!(named_after_clients.starts_with("unknown") && named_after_clients.contains("no two processes"));
}

#[test]
fn a_search_that_gives_up_is_unknown() {
    let waiters = 0..=super::super::search::MAX_OPEN;
    let turns = waiters.clone().flat_map(|it| [format!("{it} ok acquire nil"), format!("{it} ok release nil")]);
    let lines: Vec<_> = waiters.map(|it| format!("{it} invoke acquire nil")).chain(turns).collect();
    assert!(summary(&checked(&lines)).starts_with("unknown: the lock could not be checked: more than 128"));
}
