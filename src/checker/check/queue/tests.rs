//! Tests of the queue checker's verdicts and explanations.

use std::assert_matches;

use super::*;
use crate::check::testing::{lines_of, run, summary};

fn checked_as(history: &History, models: &[&str]) -> QueueReport {
    check(history, &models.iter().map(ToString::to_string).collect::<Vec<_>>()).expect("the history is not ambiguous")
}

/// Checks a history that starts with successful enqueues of the messages 1 and 2.
fn checked(lines: &[&str]) -> QueueReport {
    checked_as(&run(&[&["0 ok enqueue 1", "0 ok enqueue 2"], lines].concat()), &[])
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
fn an_indeterminate_dequeue_leaves_the_loss_of_one_message_undecided() {
    let report = checked(&["1 info dequeue nil", "2 ok drain [1]"]);
    let expected = "unknown: 1 acknowledged message may be lost: 2. No operation returned it, but a dequeue with an \
                    unknown outcome, such as operation 5, may have taken it. The outcomes of those operations";
    assert!(summary(&report).starts_with(expected), "{report:?}");
    let expected = "invalid: the queue lost at least 1 of these 2 acknowledged messages: 1, 2";
    let lines = ["0 ok enqueue 3", "1 ok dequeue 3", "1 info dequeue nil", "2 ok drain []"];
    assert_eq!(summary(&checked(&lines)), expected);
}

#[test]
fn an_indeterminate_dequeue_may_have_taken_a_batch_unless_the_dequeues_return_single_messages() {
    let cases: [(&[&str], Verdict); 7] = [
        (&["1 fail dequeue nil", "1 ok drain [3 4]"], Verdict::Unknown),
        (&["1 ok dequeue nil", "1 ok drain [3 4]"], Verdict::Unknown),
        (&["1 ok dequeue [3]", "1 ok drain [4]"], Verdict::Unknown),
        (&["1 ok dequeue 3", "1 ok dequeue [4]", "1 ok drain []"], Verdict::Unknown),
        (&["1 ok dequeue 3", "1 ok drain [4]"], Verdict::False),
        (&["1 ok drain [3 4]", "0 ok enqueue 5", "1 ok dequeue 5"], Verdict::False),
        (&["3 invoke dequeue nil", "3 info dequeue 3", "1 ok drain [4]"], Verdict::False),
    ];
    // Only the indeterminate dequeue can have taken the messages 1 and 2.
    let start = ["2 info dequeue nil", "0 ok enqueue 3", "0 ok enqueue 4"];
    for (rest, verdict) in cases {
        let lines = [&start, rest].concat();
        assert_eq!(checked(&lines).verdict(), verdict, "{rest:?}");
        assert_eq!(in_order(&[], &lines).verdict(), verdict, "{rest:?} with fifo");
    }
}

#[test]
fn an_indeterminate_dequeue_that_names_a_message_excuses_only_that_message() {
    let with = |dequeue| checked(&["1 invoke dequeue nil", dequeue, "2 ok drain [1]"]).verdict();
    let verdicts = ["1 info dequeue 2", "1 info dequeue 1", "1 info dequeue :timeout", "1 fail dequeue 2"].map(with);
    assert_eq!(verdicts, [Verdict::True, Verdict::False, Verdict::Unknown, Verdict::False]);
    let echoed = checked(&["1 invoke dequeue 2", "1 info dequeue 2", "2 ok drain [1]"]);
    assert_eq!(echoed.verdict(), Verdict::Unknown, "an argument of the dequeue is no message");
}

#[test]
fn an_indeterminate_drain_makes_missing_messages_unknown() {
    let with = |drain| summary(&checked(&["1 invoke drain nil", "1 info drain [1]", drain]));
    assert!(with("2 ok drain []").starts_with("unknown: 1 acknowledged message may be lost: 2."));
    assert_eq!(with("2 ok drain [2]"), "valid: ");
}

#[test]
fn an_operation_that_began_after_a_drain_excuses_nothing() {
    let verdict = |lines: &[&str]| checked(lines).verdict();
    for late in ["1 info dequeue nil", "1 invoke dequeue nil", "1 info drain nil"] {
        assert_eq!(verdict(&["2 ok drain [1]", late]), Verdict::False, "{late}");
        assert_eq!(verdict(&["2 invoke drain nil", late, "2 ok drain [1]"]), Verdict::Unknown, "{late}");
        assert_eq!(verdict(&["2 ok drain [1]", late, "3 ok drain []"]), Verdict::False, "{late}");
        let healed = ["2 ok drain [1]", late, ":nemesis info stop nil", "3 ok drain []"];
        assert_eq!(verdict(&healed), Verdict::Unknown, "a fault may have hidden the message from the first drain");
    }
    let expected = "A dequeue with an unknown outcome (operation 7) began only after a drain had emptied the queue.";
    assert_eq!(lines_of(&checked(&["2 ok drain [1]", "1 info dequeue nil"]))[3], expected);
}

#[test]
fn a_dequeue_may_return_a_batch() {
    for batch in ["[1 2]", "(2 1)", "#{1 2}", "[1 2 nil]"] {
        let report = checked(&[&format!("1 ok dequeue {batch}"), "1 ok dequeue []", "1 ok drain []"]);
        assert_eq!((report.verdict(), report.delivered_count), (Verdict::True, 2), "{batch}");
    }
    assert_eq!(summary(&checked(&["1 ok drain [[1] [2]]"])), "valid: ");
    let expected = "invalid: 1 acknowledged message was lost: 2; 1 message was delivered without being enqueued: 3";
    assert_eq!(summary(&checked(&["1 ok dequeue [1 3]", "1 ok drain []"])), expected);
    let with = |value| checked(&["1 ok dequeue []", "1 invoke dequeue nil", value, "2 ok drain []"]).verdict();
    let verdicts = ["1 info dequeue []", "1 info dequeue [1 2]", "1 info dequeue [1]"].map(with);
    assert_eq!(verdicts, [Verdict::Unknown, Verdict::True, Verdict::False], "a batch of unknown size may hold both");
}

#[test]
fn a_message_may_be_a_list() {
    let with = |rest: &[&str]| {
        summary(&checked_as(&run(&[&["0 ok enqueue [0 1]", "0 ok enqueue [0 2]"], rest].concat()), &[]))
    };
    assert_eq!(with(&["1 ok dequeue [0 1]", "1 ok drain [[0 2]]"]), "valid: ");
    assert_eq!(with(&["1 ok dequeue [[0 1] [0 2]]", "1 ok dequeue []"]), "valid: ");
    assert!(with(&["1 ok dequeue [2 1]"]).ends_with("without being enqueued: [2,1]"));
}

#[test]
fn lists_that_may_have_another_meaning_are_refused() {
    let cases: [(&[&str], &str); 6] = [
        (&["0 ok enqueue 1", "1 ok dequeue {:messages [1]}"], "contains the message 1"),
        (&["0 ok enqueue 1", "1 ok dequeue [{:offset 0, :body 1}]"], "contains the message 1"),
        (&["0 ok enqueue 1", "0 ok enqueue [1]", "1 ok dequeue [1]"], "may be one message or a batch"),
        (&["0 ok enqueue [1 2]", "1 ok drain [1 2]"], "the enqueues seem to be batches"),
        (&["0 ok enqueue [1 2]", "1 ok dequeue [1]"], "the enqueues seem to be batches"),
        (&["0 ok enqueue [:a 1]", "1 invoke drain [:a nil]", "1 ok drain [:a [1]]"], "a queue for each key"),
    ];
    for (lines, expected) in cases {
        let error = check(&run(lines), &[]).expect_err(expected);
        assert_matches!(&error, CheckError::Ambiguous(why) if why.contains(expected));
    }
}

fn in_order(models: &[&str], lines: &[&str]) -> QueueReport {
    checked_as(&run(&[&["0 ok enqueue 1", "0 ok enqueue 2"], lines].concat()), &[&[FIFO], models].concat())
}

#[test]
fn a_fifo_queue_lets_no_message_overtake_another() {
    let expected = [
        "message 2 overtook message 1",
        "Operation 1 enqueued 1 before the enqueue of 2 (operation 3) began.",
        "Operation 5 returned 2 before operation 7 can have taken 1.",
    ];
    assert_eq!(lines_of(&in_order(&[], &["1 ok dequeue 2", "1 ok dequeue 1"])), expected);
    assert_eq!(checked(&["1 ok dequeue 2", "1 ok dequeue 1"]).verdict(), Verdict::True);
    let cases: [(&[&str], Verdict); 7] = [
        (&["1 invoke dequeue nil", "2 ok dequeue 2", "1 ok dequeue 1"], Verdict::True),
        (&["1 ok dequeue 1", "1 ok drain [2 1]"], Verdict::True),
        (&["1 ok drain #{2 1}"], Verdict::True),
        (&["1 invoke dequeue nil", "1 info dequeue 1", "2 ok drain [2 1]"], Verdict::True),
        (&["1 ok drain [2 1]"], Verdict::False),
        (&["1 ok dequeue 2"], Verdict::False),
        (&["0 ok enqueue 1", "1 ok drain [2 1 1]"], Verdict::Unknown),
    ];
    for (lines, verdict) in cases {
        assert_eq!(in_order(&[], lines).verdict(), verdict, "{lines:?}");
    }
}

#[test]
fn a_batch_cannot_have_taken_a_message_in_time_if_it_lists_a_later_one_first() {
    let (begin, early, end) = ("1 invoke dequeue nil", "2 ok dequeue [2]", "1 ok dequeue [2 1]");
    let (begin_repeat, end_repeat) = ("3 invoke dequeue nil", "3 ok dequeue [1]");
    let report = in_order(&[], &[begin, early, begin_repeat, end, end_repeat]);
    assert_eq!(report.verdict(), Verdict::False);
    let expected = [
        "Operation 8 returned 2 ahead of 1.",
        "No operation that returned 1 in order had begun when operation 6 returned a later message.",
    ];
    assert_eq!(lines_of(&report)[2..], expected);
    let in_time = in_order(&[], &[begin, begin_repeat, early, end, end_repeat]);
    assert_eq!(in_time.verdict(), Verdict::True, "the third dequeue may have taken 1 first");
}

#[test]
fn a_reversed_batch_is_not_blamed_if_the_message_was_overtaken_before_it_began() {
    let lines =
        ["0 ok enqueue 3", "2 ok dequeue [2]", "3 invoke dequeue nil", "1 ok dequeue [3 1]", "3 ok dequeue [1]"];
    assert_eq!(lines_of(&in_order(&[], &lines))[0], "message 2 overtook message 1");
}

#[test]
fn a_late_message_may_be_a_redelivery_unless_the_queue_delivers_exactly_once() {
    let lines = ["1 info dequeue nil", "2 ok dequeue 2", "2 ok dequeue 1"];
    assert!(summary(&in_order(&[], &lines)).starts_with("unknown: message 2 overtook message 1, unless operation 5"));
    assert_eq!(in_order(&[EXACTLY_ONCE], &lines).verdict(), Verdict::False);
}

#[test]
fn a_history_in_which_every_order_is_legal_gets_a_note() {
    let history = run(&["0 invoke enqueue 1", "1 ok enqueue 2", "0 ok enqueue 1", "2 ok drain [2 1]"]);
    let report = checked_as(&history, &[FIFO]);
    assert_eq!((report.verdict(), report.caveats()), (Verdict::True, vec![Caveat::NoOrderedMessages]));
}

#[test]
fn a_message_that_is_acknowledged_after_the_drain_began_is_not_lost() {
    let report = checked(&["1 invoke drain nil", "0 ok enqueue 3", "1 ok drain [1 2]", "0 ok enqueue 4"]);
    assert_eq!((report.verdict(), report.caveats()), (Verdict::True, vec![Caveat::EnqueuedAfterDrain(2)]));
}

#[test]
fn a_history_that_cannot_show_a_loss_is_unknown() {
    let reason =
        |lines: &[&str]| summary(&checked_as(&run(lines), &[])).replace("message loss was not checked, because ", "");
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
    let default = checked_as(&history, &[]);
    assert_eq!(
        (default.verdict(), default.caveats()),
        (Verdict::True, vec![Caveat::AllowedDuplicates(1, EXACTLY_ONCE)])
    );
    let strict = checked_as(&history, &[EXACTLY_ONCE]);
    assert_eq!(summary(&strict), "invalid: 1 message was duplicated: 1");
    assert_eq!(strict.paragraphs()[0].ops, [7, 9]);
}

#[test]
fn only_the_first_cases_are_explained() {
    let report = checked(&["0 ok enqueue 3", "0 ok enqueue 4", "1 ok drain [5 6 7 8]"]);
    assert_eq!((report.lost_count, report.unexpected.len()), (4, 4));
    assert_eq!((report.paragraphs()[0].ops.len(), report.paragraphs().len()), (MAX_EXAMPLES + 1, MAX_EXAMPLES + 1));
}
