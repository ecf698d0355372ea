//! Tests each kafka anomaly with a small history.

use super::super::testing::run;
use super::*;
use crate::check::testing::lines_of;

fn results<L: AsRef<str>>(lines: &[L]) -> Value {
    check(&run(lines)).expect("the history is well formed").to_edn()
}

/// Returns the `:error-types` list for a history.
fn errors<L: AsRef<str>>(lines: &[L]) -> String {
    results(lines).get("error-types").expect("the key is always present").to_string()
}

const SENT: [&str; 3] = ["0 ok send [[:send 9 [0 1]]]", "0 ok send [[:send 9 [2 2]]]", "1 ok send [[:send 9 [5 3]]]"];

const ALL: &str = "9 ok poll [[:poll {9 [[0 1] [2 2] [5 3]]}]]";

#[test]
fn in_order_sends_and_polls_are_valid_despite_offset_gaps() {
    let lines = [&SENT[..], &["7 ok assign [9]", "7 ok poll [[:poll {9 [[0 1]]}]]", ALL]].concat();
    let result = results(&lines).to_string();
    let expected = "{:valid? true, :worst-realtime-lag {:time 0.008, :process 7, :key 9, :lag 0.005}, \
                    :bad-error-types (), :error-types (), :info-txn-causes ()}";
    assert_eq!(result, expected);
}

#[test]
fn the_lag_is_measured_from_when_the_next_message_was_known() {
    let lines = [&SENT[..], &["7 ok assign [9]", "7 ok poll [[:poll {}]]", ALL]].concat();
    let lag = results(&lines).get("worst-realtime-lag").expect("the key is always present").to_string();
    assert_eq!(lag, "{:time 0.008, :process 7, :key 9, :lag 0.007}");
    let nothing = results(&["0 ok assign [9]", "0 ok poll [[:poll {}]]", "0 ok poll [[:poll {}]]"]);
    let lag = nothing.get("worst-realtime-lag").expect("the key is always present").to_string();
    assert_eq!(lag, "{:time 0.004, :process 0, :key 9, :lag 0.0}");
}

fn sent(more: &[&'static str]) -> Vec<&'static str> {
    [&SENT, more].concat()
}

#[test]
fn anomalies_are_reported_with_their_evidence() {
    let skipping = "9 ok poll [[:poll {9 [[0 1] [5 3]]}]]";
    assert_eq!(errors(&sent(&[skipping])), "(:int-poll-skip :lost-write :unseen)");
    let back = ["0 ok send [[:send 9 [4 1]]]", "0 ok send [[:send 9 [3 2]]]", "1 ok poll [[:poll {9 [[3 2] [4 1]]}]]"];
    let other = "3 ok send [[:send 9 [2 8]]]";
    for (lines, name, expected) in [
        (sent(&["9 ok poll [[:poll {9 [[0 1]]}]]"]), "unseen", "{:time 7000000, :unseen {9 2}, :messages {9 (2 3)}}"),
        (
            sent(&["9 ok poll [[:poll {9 [[5 3]]}]]"]),
            "lost-write",
            "{:count 2, :errs ({:key 9, :value 1, :index 0, :max-read-index 2, ",
        ),
        (back.to_vec(), "nonmonotonic-send", "{:count 1, :errs ({:key 9, :values [1 2], :delta -1, :ops ["),
        (
            sent(&[ALL, "8 ok poll [[:poll {9 [[7 3]]}]]"]),
            "duplicate",
            "{:count 1, :errs ({:key 9, :value 3, :count 2, :offsets [5 7]})}",
        ),
        (
            sent(&[other, ALL, "8 ok poll [[:poll {9 [[2 8]]}]]"]),
            "inconsistent-offsets",
            "{:count 1, :errs ({:key 9, :offset 2, :index 1, :values #{2 8}})}",
        ),
    ] {
        let result = results(&lines);
        let shown = result.get(name).map_or_default(ToString::to_string);
        assert!(Verdict::of(&result) == Verdict::False && shown.starts_with(expected), "{name}: {shown}");
    }
}

const CYCLES: &str = ":G1c-realtime :strong-PL-2-cycle-exists";

#[test]
fn polling_a_message_before_its_send_is_a_cycle_even_if_the_send_fails() {
    let early = "9 ok poll [[:poll {9 [[0 1]]}]]";
    assert_eq!(errors(&[early, "0 ok send [[:send 9 [0 1]]]"]), format!("({CYCLES})"));
    let failed = [early, "0 fail send [[:send 9 1]]", "9 ok poll [[:poll {}]]"];
    assert_eq!(errors(&failed), format!("(:G1a {CYCLES})"));
}

#[test]
fn one_cycle_is_reported_per_strongly_connected_component() {
    let polls = ["8 ok poll [[:poll {9 [[0 1]]}]]", "9 ok poll [[:poll {9 [[1 2]]}]]"];
    let sends = ["0 ok send [[:send 9 [0 1]]]", "1 ok send [[:send 9 [1 2]]]"];
    let count = |result: &Value, kind: &str| result.get(kind).and_then(|errors| errors.get("count")?.as_int());
    let both = results(&[&polls[..], &["7 ok poll [[:poll {}]]"], &sends].concat());
    assert_eq!(count(&both, "G1c-realtime"), Some(1));
    let exists = both.get("strong-PL-2-cycle-exists").map(ToString::to_string).expect("reported as well");
    let expected = "{:count 1, :errs ({:type :strong-PL-2-cycle-exists, :not :strong-read-committed, \
                    :subgraph [:union :ww :wwp :wr :wrp :realtime], :scc-size 5, :scc #{1 3 5 7 9}})}";
    assert_eq!(exists, expected);
    let apart = results(&[polls[0], sends[0], polls[1], sends[1]]);
    assert_eq!(count(&apart, "G1c-realtime"), Some(2));
}

#[test]
fn the_order_within_a_transaction_is_checked() {
    let sends = |second: i64| format!("0 ok txn [[:send 9 [0 1]] [:send 9 [{second} 2]]]");
    let between = "1 ok send [[:send 9 [3 3]]]";
    let poll = |pairs: &str| format!("9 ok poll [[:poll {{9 [{pairs}]}}]]");
    let skipped = results(&[sends(4).as_str(), between, &poll("[0 1] [3 3] [4 2]")]);
    assert_eq!(skipped.get("error-types").map(ToString::to_string).as_deref(), Some("(:int-send-skip)"));
    assert_eq!(Verdict::of(&skipped), Verdict::True, "int-send-skip is allowed");
    let back = "0 ok txn [[:send 9 [5 1]] [:send 9 [4 2]]]";
    assert_eq!(errors(&[back, &poll("[4 2] [5 1]")]), "(:int-nonmonotonic-send)");
    let own = "0 ok txn [[:send 9 [0 1]] [:poll {9 [[0 1]]}]]";
    assert_eq!(errors(&[own, "1 ok poll [[:poll {}]]"]), "(:precommitted-read)");
    // An indeterminate transaction counts as committed once any of its messages has been polled.
    let unknown = ["0 info txn [[:send 9 [0 1]] [:send 9 [1 2]]]", "1 ok send [[:send 9 [2 3]]]"].map(str::to_owned);
    let with = |poll: String| errors(&[&unknown[..], &[poll]].concat());
    assert_eq!(with(poll("[0 1] [2 3]")), "(:int-poll-skip :lost-write)");
    assert_eq!(with(poll("[2 3]")), "()");
}

#[test]
fn unsent_messages_and_negative_offsets_are_errors() {
    let judge = |poll: &str| check(&run(&[poll])).expect_err("the history is malformed").to_string();
    let invented = judge("0 ok poll [[:poll {9 [[0 1]]}]]");
    assert_eq!(invented, "a poll of key 9 returned message 1, which was never sent to that key");
    assert!(judge("0 ok poll [[:poll {9 [[-1 1]]}]]").contains("index 1"));
}

#[test]
fn every_anomaly_is_described_in_one_sentence() {
    let (first, second, third) =
        ("7 ok poll [[:poll {9 [[0 1]]}]]", "7 ok poll [[:poll {9 [[2 2]]}]]", "7 ok poll [[:poll {9 [[5 3]]}]]");
    let back = "1 ok poll [[:poll {9 [[3 2] [4 1]]}]]";
    for (lines, sentence) in [
        (
            sent(&["3 ok send [[:send 9 [2 8]]]", ALL, "8 ok poll [[:poll {9 [[2 8]]}]]"]),
            "inconsistent-offsets: key 9: offset 2 holds both messages 2 and 8",
        ),
        (
            sent(&[ALL, "8 ok poll [[:poll {9 [[7 3]]}]]"]),
            "duplicate: key 9: message 3 was reported at offsets 5 and 7",
        ),
        (
            sent(&[third]),
            "lost-write: key 9: process 0 sent message 1, but no poll returned it, although later messages were polled",
        ),
        (sent(&[first]), "unseen: key 9: no poll returned the acknowledged messages 2 and 3"),
        (
            sent(&[ALL, "7 ok poll [[:poll {9 [[0 1] [5 3]]}]]"]),
            "int-poll-skip: key 9: a poll by process 7 returned messages 1 and 3, but skipped 2",
        ),
        (
            sent(&[ALL, "7 ok poll [[:poll {9 [[2 2] [0 1]]}]]"]),
            "int-nonmonotonic-poll: key 9: a poll by process 7 returned message 2 and then 1, out of log order",
        ),
        (sent(&[ALL, first, third]), "poll-skip: key 9: process 7 skipped 2 between two consecutive polls"),
        (
            sent(&[ALL, second, first]),
            "nonmonotonic-poll: key 9: process 7 polled message 2, but its next poll went back to 1",
        ),
        (
            vec!["0 ok send [[:send 9 [4 1]]]", "0 ok send [[:send 9 [3 2]]]", back],
            "nonmonotonic-send: key 9: process 0 sent message 1 before 2, but the log does not have them in that order",
        ),
        (
            sent(&["3 fail send [[:send 9 4]]", "9 ok poll [[:poll {9 [[0 1] [2 2] [5 3] [6 4]]}]]"]),
            "G1a: key 9: process 9 polled message 4, although its send by process 3 failed",
        ),
        (
            vec![first, "0 ok send [[:send 9 [0 1]]]"],
            "G1c-realtime: key 9: a poll returned message 1 before its send was invoked",
        ),
        (
            vec![
                "0 ok txn [[:send 9 [0 1]] [:send 9 [4 2]]]",
                "1 ok send [[:send 9 [3 3]]]",
                "9 ok poll [[:poll {9 [[0 1] [3 3] [4 2]]}]]",
            ],
            "int-send-skip: key 9: the log has 3 between messages 1 and 2, which process 0 sent in one transaction",
        ),
        (
            vec!["0 ok txn [[:send 9 [4 1]] [:send 9 [3 2]]]", back],
            "int-nonmonotonic-send: key 9: process 0 sent message 1 and then 2 in one transaction, but the log \
             does not have them in that order",
        ),
        (
            vec!["0 ok txn [[:send 9 [0 1]] [:poll {9 [[0 1]]}]]", "1 ok poll [[:poll {}]]"],
            "precommitted-read: key 9: process 0 polled message 1 in the same transaction that sent it",
        ),
        (
            vec!["0 ok poll [[:poll {}]]"],
            "empty-transaction-graph: no poll returned a message, so there are no dependencies to check",
        ),
    ] {
        let explanation = lines_of(&check(&run(&lines)).expect("the history is well formed"));
        assert!(explanation.iter().any(|line| line == sentence), "{sentence}: {explanation:?}");
    }
}
