//! Common mistakes: a hint names each, no other is given, and the oracle checks all that is said.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::explain::expected::assert_expected;
use crate::explain::oracle::Oracle;
use crate::explain::run::{Run, assert_fits, has_part, hints, is_possible};

const SET: &str = "-w g-set --node-count 2 --rate 40 --time-limit 2 --latency 30 --strict";
const COUNTER: &str = "-w g-counter --node-count 1 --rate 40 --time-limit 2 --latency 20";
const LOG: &str =
    "-w kafka --node-count 1 --concurrency 4n --rate 100 --time-limit 2 --key-count 1 --latency 50 --delivery free";
const REGISTER: &str = "-w lin-kv --node-count 1 --concurrency 2n --rate 100 --time-limit 2";
const LISTS: &str = "-w txn-list-append --node-count 2 --rate 40 --time-limit 2 --key-count 2 --latency 20";

/// Runs a mistake of `mistakes.py`. The first hint of the type of `fact` must fit that pattern, and the only other
/// hints are of the types `others`.
fn is_named(mistake: &str, options: &str, fact: &Value, others: &[&str]) {
    if !is_possible() {
        return;
    }
    let run = Run::with("mistakes.py", &format!("{options} --virtual-time -- {mistake}"), 1);
    let (oracle, explanations) = (Oracle::of(&run), run.explanations(&[]));
    let name = fact["type"].as_str().expect("a type");
    let given: BTreeSet<_> = explanations.iter().flat_map(hints).collect();
    assert_eq!(given, others.iter().copied().chain([name]).collect(), "{}", run.printed);
    let with_place = |it| Some((it, hints(it).iter().position(|other| *other == name)?));
    let (first, place) = explanations.iter().find_map(with_place).expect("it is given");
    assert_fits(&first["hints"][place]["fact"], fact);
    assert_expected(&format!("mistake-{name}"), std::slice::from_ref(first));
    oracle.check(first);
    oracle.assert_hints_are_checked_in_full(first);
    for explanation in explanations.iter().take(10) {
        oracle.check(explanation);
    }
}

#[test]
fn ids_without_a_separator_are_taken_apart() {
    let options = "-w unique-ids --node-count 12 --rate 200 --time-limit 2";
    is_named(
        "joined",
        options,
        &json!({"type": "id-without-separator", "splits": [{"node": "n11"}, {"node": "n1", "rest": "11"}]}),
        &[],
    );
}

#[test]
fn ids_that_go_up_with_the_time_are_from_a_clock() {
    is_named(
        "seconds",
        "-w unique-ids --node-count 1 --time-limit 5",
        &json!({"type": "ids-from-clock", "per_second": 1}),
        &[],
    );
}

#[test]
fn an_id_that_was_given_after_a_failed_cas_is_named() {
    let options = "-w unique-ids --node-count 3 --rate 50 --time-limit 1 --latency 20";
    is_named("taken", options, &json!({"type": "id-after-failed-cas"}), &[]);
}

#[test]
fn ids_in_no_order_from_a_small_range_were_drawn() {
    is_named(
        "dice",
        "-w unique-ids --node-count 2 --rate 100 --time-limit 2",
        &json!({"type": "ids-from-small-range"}),
        &[],
    );
}

#[test]
fn a_node_that_repeats_other_messages_is_not_said_to_lack_retries() {
    let options = "-w g-set --node-count 3 --rate 20 --time-limit 4 --loss 0.4 --strict";
    is_named("any_answer", options, &json!({"type": "retries-ended-early", "answer": {}}), &["gave-up"]);
}

#[test]
fn sets_that_are_no_larger_are_seen_to_be_ignored() {
    is_named(
        "larger",
        &SET.replace("2 --latency", "4 --latency"),
        &json!({"type": "smaller-sets-ignored", "largest_size": 10}),
        &[],
    );
}

#[test]
fn a_missing_key_that_a_node_relied_on_is_a_stale_answer() {
    let options = "-w txn-list-append --node-count 1 --rate 20 --time-limit 2 --key-count 2";
    is_named("thunks", options, &json!({"type": "stale-missing-keys"}), &[]);
}

#[test]
fn a_replica_that_kept_an_earlier_write_of_a_transaction_is_named() {
    let options = "-w txn-rw-register --node-count 2 --rate 40 --time-limit 2 --consistency-models read-committed";
    is_named("first_write", options, &json!({"type": "part-of-transaction"}), &[]);
}

#[test]
fn a_node_that_ended_long_after_its_last_message_is_shown_with_what_it_waited_for() {
    says(
        "impatient",
        "-w g-counter --node-count 1 --rate 1 --latency 500",
        &json!({"claim": "sent", "node": "n0", "to": "lin-kv"}),
        &json!({"claim": "had"}),
    );
}

#[test]
fn a_zero_that_alone_is_missing_is_named() {
    is_named("zero", SET, &json!({"type": "only-zero-lost"}), &[]);
}

#[test]
fn a_neighbor_that_is_told_nothing_is_named() {
    let options = "-w broadcast --node-count 3 --topology line --time-limit 2 --strict";
    is_named("last_neighbour", options, &json!({"type": "neighbor-left-out", "copies": {"n2": 2}}), &[]);
}

#[test]
fn values_that_came_between_a_batch_and_its_answer_are_dropped_with_it() {
    is_named("clears", SET, &json!({"type": "dropped-with-answer"}), &["not-passed-on"]);
}

#[test]
fn adds_that_came_during_a_flush_are_what_is_missing() {
    is_named("flush", COUNTER, &json!({"type": "adds-during-flush"}), &[]);
}

#[test]
fn an_add_with_two_successful_cas_was_added_twice() {
    is_named("again", COUNTER, &json!({"type": "added-twice"}), &[]);
}

#[test]
fn reads_that_are_the_sum_of_some_adds_are_called_so() {
    is_named(
        "unsigned",
        "-w pn-counter --node-count 1 --time-limit 4",
        &json!({"type": "weighted-sum", "weight": "non-negative"}),
        &[],
    );
}

#[test]
fn reads_that_lack_the_adds_before_a_kill_are_called_so() {
    let options = "-w g-counter --node-count 1 --rate 20 --time-limit 12 --nemesis kill --nemesis-interval 2";
    is_named("unsigned", options, &json!({"type": "sum-since-kill"}), &[]);
}

#[test]
fn a_node_that_took_a_part_of_a_batch_comes_before_those_that_it_did_not_tell() {
    is_named("stops", SET, &json!({"type": "part-of-batch"}), &[]);
}

#[test]
fn nodes_that_forward_some_sends_and_decide_the_same_log_alone_both_own_it() {
    let options = "-w kafka --node-count 2 --rate 40 --time-limit 1 --key-count 4 --latency 10";
    is_named("owners", options, &json!({"type": "two-owners"}), &[]);
}

#[test]
fn a_cas_that_succeeded_without_a_key_is_named_with_its_call() {
    is_named("creates", REGISTER, &json!({"type": "cas-created-key", "call": {"service": "lin-kv"}}), &[]);
}

#[test]
fn a_rule_that_fits_the_final_reads_by_chance_is_not_named() {
    if is_possible() {
        let run =
            Run::of("counter_race.py", "-w g-counter --node-count 3 --rate 20 --time-limit 4 --latency 20", 1_002);
        assert_eq!(hints(&run.explanations(&[])[0])[0], "lost-updates");
    }
}

#[test]
fn a_write_of_the_same_value_does_not_make_seq_kv_current() {
    is_named(
        "same_write",
        "-w g-counter --node-count 3 --rate 20 --time-limit 2",
        &json!({"type": "write-of-same-value"}),
        &["stale-reads"],
    );
}

/// The first explanation of a mistake has a part that fits one pattern, and no explanation has one that fits the other.
fn says(mistake: &str, options: &str, said: &Value, unsaid: &Value) {
    if is_possible() {
        let run = Run::with("mistakes.py", &format!("{options} --virtual-time -- {mistake}"), 1);
        let all = run.explanations(&[]);
        assert!(has_part(&all[0], said) && !all.iter().any(|it| has_part(it, unsaid)), "{}", run.explained(&[]));
        Oracle::of(&run).check(&all[0]);
    }
}

#[test]
fn what_only_looks_like_a_known_mistake_is_not_called_so() {
    let kills = "--node-count 1 --rate 20 --time-limit 12 --nemesis kill --nemesis-interval 2";
    says(
        "dice",
        &format!("-w unique-ids {kills}"),
        &json!({"type": "ids-from-small-range"}),
        &json!({"type": "ids-repeat-after-restart"}),
    );
    says(
        "counts",
        "-w unique-ids --nodes a,b --time-limit 2",
        &json!({"type": "same-ids-on-each-node"}),
        &json!({"type": "id-without-separator"}),
    );
    says("forwards", SET, &json!({"type": "not-killed"}), &json!({"type": "value-replaced"}));
    says(
        "nothing",
        &COUNTER.replace("40", "5"),
        &json!({"anomaly": "wrong sum"}),
        &json!({"type": "adds-during-flush"}),
    );
    says(
        "nothing",
        &format!("-w g-counter {kills}"),
        &json!({"anomaly": "wrong sum"}),
        &json!({"type": "sum-since-kill"}),
    );
    says(
        "insists",
        "-w g-set --node-count 2 --rate 20 --loss 0.2",
        &json!({"claim": "had"}),
        &json!({"claim": "sent"}),
    );
}

#[test]
fn a_write_that_was_refused_without_a_word_to_anybody_is_not_blamed() {
    says(
        "cut_off",
        "-w lin-kv --node-count 2 --concurrency 2n --rate 100 --time-limit 4",
        &json!({"anomaly": "not linearizable"}),
        &json!({"type": "false-definite-error"}),
    );
}

#[test]
fn a_node_that_hangs_is_shown_with_the_last_request_that_it_answered() {
    if is_possible() {
        let run =
            Run::with("mistakes.py", "-w g-counter --node-count 1 --time-limit 15 --virtual-time -- keeps_lock", 1);
        let all = run.explanations(&[]);
        assert!(all.iter().all(|it| it["anomaly"] != "crashed") && all[0]["anomaly"] == "stopped", "{all:?}");
        let (oracle, last) = (Oracle::of(&run), &all[0]["steps"][0]);
        oracle.check(&all[0]);
        assert_eq!(last["claim"], "had");
        assert_fits(&oracle.message(&last["messages"][0])["body"], &json!({"type": "add", "delta": 3}));
        assert_expected("mistake-keeps-lock", &all[..1]);
    }
}

#[test]
fn offsets_in_the_order_of_texts_are_called_so() {
    let options = "-w kafka --node-count 1 --rate 100 --time-limit 2 --key-count 1";
    is_named("as_text", options, &json!({"type": "offsets-out-of-order", "is_sorted_as_text": true}), &[]);
}

#[test]
fn a_poll_that_passes_a_message_under_way_crosses_a_gap() {
    is_named("gap", LOG, &json!({"type": "poll-across-gap"}), &[]);
}

#[test]
fn a_value_from_which_every_cas_succeeds_is_named() {
    is_named("unchecked", REGISTER, &json!({"type": "cas-from-value-never-refused", "from": "0"}), &[]);
}

#[test]
fn a_definite_error_for_a_write_that_happened_comes_first() {
    is_named("denies", REGISTER, &json!({"type": "false-definite-error", "error": "temporarily-unavailable"}), &[]);
}

#[test]
fn an_answer_with_the_reads_of_a_failed_attempt_is_named() {
    is_named("first_reads", LISTS, &json!({"type": "reads-of-earlier-attempt"}), &[]);
}

#[test]
fn a_transaction_whose_cas_failed_was_never_stored() {
    is_named("careless", LISTS, &json!({"type": "value-never-stored"}), &[]);
}

#[test]
fn transactions_that_are_stored_key_by_key_interleave() {
    is_named("key_by_key", LISTS, &json!({"type": "key-by-key"}), &[]);
}

#[test]
fn what_an_aborted_transaction_had_stored_is_shown() {
    let options = format!("{LISTS} --consistency-models read-committed");
    is_named("aborts", &options, &json!({"type": "written-before-abort"}), &["key-by-key"]);
}

#[test]
fn every_report_has_the_cause_and_the_drawing_of_the_anomaly_once() {
    if !is_possible() {
        return;
    }
    let options = format!("{REGISTER} --junit store/run.xml --markdown store/run.md --virtual-time -- unchecked");
    let run = Run::proven("mistakes.py", &options, 1, 20);
    let files = ["../../run.xml", "../../run.md", "report.html"];
    let files = files.map(|name| std::fs::read_to_string(run.file(name)).expect(name));
    let all = run.explanations(&[]);
    let texts = [&all[0]["hints"][0]["sentence"], &all[all.len() - 1]["title"]].map(|it| it.as_str().expect("text"));
    let [hint, cause] = texts.map(|text| run.printed.find(text));
    assert_fits(&all[all.len() - 1], &json!({"anomaly": "cause", "needs_no_fault": true}));
    assert!(hint.is_some() && hint < cause, "a hint says more than a smaller test: {}", run.printed);
    let drawn = run.printed.lines().find(|line| line.ends_with('✗')).expect(&run.printed).trim();
    for report in [&run.printed, &run.explained(&[])].into_iter().chain(&files) {
        assert!(report.contains(texts[1]) && report.matches(drawn).count() == 1, "{report}");
    }
}
