//! Tests of the queue checker's verdicts and explanations.

use super::*;
use crate::check::testing::{lines_of, run, summary};

/// Checks a history that starts with successful enqueues of the messages 1 and 2.
fn checked(lines: &[&str]) -> QueueReport {
    check(&run(&[&["0 ok enqueue 1", "0 ok enqueue 2"], lines].concat()), &[])
}

#[test]
fn a_lost_message_is_named_with_its_enqueue_and_the_drain() {
    let report = checked(&["0 info enqueue 3", "1 ok dequeue nil", "1 ok drain [1]"]);
    let expected = [
        "1 acknowledged message was lost: 2",
        "Operation 3 enqueued 2.",
        "The final drain (operation 9) began later and succeeded, but no operation returned the message.",
    ];
    assert_eq!(lines_of(&report), expected);
    assert_eq!(report.paragraphs()[0].ops, [3, 9]);
}

#[test]
fn an_indeterminate_dequeue_excuses_one_message() {
    let report = checked(&["1 info dequeue nil", "2 ok drain [1]"]);
    assert_eq!((report.verdict(), report.caveats()), (Verdict::True, vec![Caveat::MaybeDequeued(1)]));
    let expected = "invalid: the queue lost at least 1 of these 2 acknowledged messages: 1, 2";
    assert_eq!(summary(&checked(&["1 info dequeue nil", "2 ok drain []"])), expected);
}

#[test]
fn an_indeterminate_dequeue_that_names_a_message_excuses_only_that_message() {
    let with = |dequeue| checked(&[dequeue, "2 ok drain [1]"]).verdict();
    let verdicts = ["1 info dequeue 2", "1 info dequeue 1", "1 info dequeue :timeout", "1 fail dequeue 2"].map(with);
    assert_eq!(verdicts, [Verdict::True, Verdict::False, Verdict::True, Verdict::False]);
}

#[test]
fn an_indeterminate_drain_makes_missing_messages_unknown() {
    let expected = "unknown: message loss was not checked, because a drain with an unknown outcome (operation 5) may \
                    have taken the missing messages";
    assert_eq!(summary(&checked(&["1 info drain [1]", "2 ok drain []"])), expected);
    assert_eq!(summary(&checked(&["1 info drain [1]", "2 ok drain [2]"])), "valid: ");
}

#[test]
fn a_message_that_is_acknowledged_after_the_drain_began_is_not_lost() {
    let report = checked(&["1 invoke drain nil", "0 ok enqueue 3", "1 ok drain [1 2]", "0 ok enqueue 4"]);
    assert_eq!((report.verdict(), report.caveats()), (Verdict::True, vec![Caveat::EnqueuedAfterDrain(2)]));
}

#[test]
fn a_history_that_cannot_show_a_loss_is_unknown() {
    let reason =
        |lines: &[&str]| summary(&check(&run(lines), &[])).replace("message loss was not checked, because ", "");
    assert_eq!(reason(&["0 info enqueue 1", "1 ok drain [1]"]), "unknown: no enqueue succeeded");
    assert!(reason(&["0 ok enqueue 1", "1 fail drain nil"]).starts_with("unknown: no final drain succeeded"));
    assert!(reason(&["1 ok drain []", "0 ok enqueue 1"]).starts_with("unknown: no enqueue succeeded before"));
    assert_eq!(reason(&["0 ok enqueue 1", "1 ok dequeue 1"]), "valid: ", "an empty queue needs no drain");
}

#[test]
fn only_final_drains_count_if_any_drain_is_marked() {
    let with = |last| checked(&["1 ok drain []", "1 invoke drain nil, :final? true", last]).verdict();
    assert_eq!(["1 fail drain nil", "1 ok drain []"].map(with), [Verdict::Unknown, Verdict::False]);
}

#[test]
fn a_message_must_be_enqueued_before_it_is_delivered() {
    let report = checked(&["0 fail enqueue 3", "1 ok drain [1 2 3 4 \"1\"]", "0 info enqueue 4"]);
    let expected = [
        "operation 7 returned 3, although its enqueue (operation 5) failed",
        "operation 7 returned 4, before its enqueue (operation 9) began",
        "operation 7 returned \"1\", which no client enqueued",
    ];
    assert_eq!(lines_of(&report), expected);
}

#[test]
fn duplicates_are_invalid_only_for_exactly_once() {
    let history =
        run(&["0 ok enqueue 1", "0 info enqueue 2", "1 ok enqueue 2", "2 ok dequeue 1", "2 ok drain [1 2 2]"]);
    let default = check(&history, &[]);
    assert_eq!(
        (default.verdict(), default.caveats()),
        (Verdict::True, vec![Caveat::AllowedDuplicates(1, EXACTLY_ONCE)])
    );
    let strict = check(&history, &[EXACTLY_ONCE.to_owned()]);
    assert_eq!(summary(&strict), "invalid: 1 message was duplicated: 1");
    assert_eq!(strict.paragraphs()[0].ops, [7, 9]);
}

#[test]
fn only_the_first_cases_are_explained() {
    let report = checked(&["0 ok enqueue 3", "0 ok enqueue 4", "1 ok drain [5 6 7 8]"]);
    assert_eq!((report.lost_count(), report.unexpected.len()), (4, 4));
    assert_eq!((report.paragraphs()[0].ops.len(), report.paragraphs().len()), (MAX_EXAMPLES + 1, MAX_EXAMPLES + 1));
}
