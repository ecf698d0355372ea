//! Common mistakes: a hint names each, no other is given, and the oracle checks all that is said.

use std::collections::BTreeSet;

use crate::explain::oracle::Oracle;
use crate::explain::run::{Run, hints, is_possible};

const SET: &str = "-w g-set --node-count 2 --rate 40 --time-limit 2 --latency 30 --strict";
const COUNTER: &str = "-w g-counter --node-count 1 --rate 40 --time-limit 2 --latency 20";
const LOG: &str =
    "-w kafka --node-count 1 --concurrency 4n --rate 100 --time-limit 2 --key-count 1 --latency 50 --delivery free";
const REGISTER: &str = "-w lin-kv --node-count 1 --concurrency 2n --rate 100 --time-limit 2";
const LISTS: &str = "-w txn-list-append --node-count 2 --rate 40 --time-limit 2 --key-count 2 --latency 20";

/// Runs a mistake of `mistakes.py`; the first explanation with the first of these patterns has these words in its
/// last hint.
fn is_named(mistake: &str, options: &str, patterns: &[&str], words: &str) {
    if !is_possible() {
        return;
    }
    let run = Run::with("mistakes.py", &format!("{options} --virtual-time -- {mistake}"), 1);
    let (oracle, explanations) = (Oracle::of(&run), run.explanations(&[]));
    let first = explanations.iter().find(|it| hints(it).contains(&patterns[0])).expect(&run.printed);
    let given: BTreeSet<_> = explanations.iter().flat_map(hints).collect();
    let is_first =
        first["hints"].as_array().and_then(|all| all.last()).is_some_and(|it| it.to_string().contains(words));
    assert!(is_first && given == patterns.iter().copied().collect(), "{given:?}: {}", run.printed);
    for explanation in explanations.iter().take(10) {
        oracle.check(explanation);
    }
}

#[test]
fn ids_without_a_separator_are_taken_apart() {
    let options = "-w unique-ids --node-count 12 --rate 200 --time-limit 2";
    is_named("joined", options, &["name and count run together"], "n1 followed by 11");
}

#[test]
fn ids_that_go_up_with_the_time_are_from_a_clock() {
    is_named("seconds", "-w unique-ids --node-count 1 --time-limit 5", &["ids from a clock"], "each second");
}

#[test]
fn an_id_that_was_given_after_a_failed_cas_is_named() {
    let options = "-w unique-ids --node-count 3 --rate 50 --time-limit 1 --latency 20";
    is_named("taken", options, &["failed cas ignored"], "without asking again");
}

#[test]
fn ids_in_no_order_from_a_small_range_were_drawn() {
    is_named("dice", "-w unique-ids --node-count 2 --rate 100 --time-limit 2", &["ids from a small range"], "no order");
}

#[test]
fn a_node_that_repeats_other_messages_is_not_said_to_lack_retries() {
    let options = "-w g-set --node-count 3 --rate 20 --time-limit 4 --loss 0.4 --strict";
    is_named("any_answer", options, &["retries ended early", "gave up"], "each receiver must confirm for itself");
}

#[test]
fn sets_that_are_no_larger_are_seen_to_be_ignored() {
    is_named("larger", &SET.replace("2 --latency", "4 --latency"), &["smaller sets ignored"], "at most 10 values");
}

#[test]
fn a_missing_key_that_a_node_relied_on_is_a_stale_answer() {
    let options = "-w txn-list-append --node-count 1 --rate 20 --time-limit 2 --key-count 2";
    is_named("thunks", options, &["stale answer of a service"], "where a key must exist, ask again");
}

#[test]
fn a_replica_that_kept_an_earlier_write_of_a_transaction_is_named() {
    let options = "-w txn-rw-register --node-count 2 --rate 40 --time-limit 2 --consistency-models read-committed";
    is_named("first_write", options, &["a transaction taken in part"], "by the same one");
}

#[test]
fn a_node_that_ended_long_after_its_last_message_is_shown_with_what_it_waited_for() {
    says("impatient", "-w g-counter --node-count 1 --rate 1 --latency 500", "n0 sent read to lin-kv", "last given");
}

#[test]
fn a_zero_that_alone_is_missing_is_named() {
    is_named("zero", SET, &["only 0"], "nothing is wrong with any other");
}

#[test]
fn a_neighbour_that_is_told_nothing_is_named() {
    let options = "-w broadcast --node-count 3 --topology line --time-limit 2 --strict";
    is_named("last_neighbour", options, &["a neighbour left out"], "sent it to n2 twice");
}

#[test]
fn values_that_came_between_a_batch_and_its_answer_are_dropped_with_it() {
    is_named("clears", SET, &["not passed on", "dropped with an answer"], "between its news to ");
}

#[test]
fn adds_that_came_during_a_flush_are_what_is_missing() {
    is_named("flush", COUNTER, &["added during a flush"], "while the node was storing");
}

#[test]
fn an_add_with_two_successful_cas_was_added_twice() {
    is_named("again", COUNTER, &["added twice"], "and so did another");
}

#[test]
fn reads_that_are_the_sum_of_some_adds_are_called_so() {
    is_named("unsigned", "-w pn-counter --node-count 1 --time-limit 4", &["what the reads add up"], "not negative");
}

#[test]
fn reads_that_lack_the_adds_before_a_kill_are_called_so() {
    let options = "-w g-counter --node-count 1 --rate 20 --time-limit 12 --nemesis kill --nemesis-interval 2";
    is_named("unsigned", options, &["what the reads add up"], "after which their node was not killed");
}

#[test]
fn a_node_that_took_a_part_of_a_batch_comes_before_those_that_it_did_not_tell() {
    is_named("stops", SET, &["part of a batch"], " (given before), ");
}

#[test]
fn nodes_that_forward_some_sends_and_decide_the_same_log_alone_both_own_it() {
    let options = "-w kafka --node-count 2 --rate 40 --time-limit 1 --key-count 4 --latency 10";
    is_named("owners", options, &["two owners of a log"], "all must agree");
}

#[test]
fn a_cas_that_succeeded_without_a_key_is_named_with_its_call() {
    is_named("creates", REGISTER, &["a cas that created its key"], "asked lin-kv with create_if_not_exists");
}

#[test]
fn a_rule_that_fits_the_final_reads_by_chance_is_not_named() {
    if is_possible() {
        let run =
            Run::of("counter_race.py", "-w g-counter --node-count 3 --rate 20 --time-limit 4 --latency 20", 1_002);
        assert_eq!(hints(&run.explanations(&[])[0])[0], "read-modify-write race");
    }
}

#[test]
fn a_write_of_the_same_value_does_not_make_seq_kv_current() {
    let patterns = ["write of the same value", "stale answer of a service"];
    is_named("same_write", "-w g-counter --node-count 3 --rate 20 --time-limit 2", &patterns, "came from the past");
}

/// Whether what is said first of a mistake has some words, and nothing that is said has others.
fn says(mistake: &str, options: &str, said: &str, unsaid: &str) {
    if is_possible() {
        let run = Run::with("mistakes.py", &format!("{options} --virtual-time -- {mistake}"), 1);
        let all = run.explanations(&[]);
        assert!(all[0].to_string().contains(said) && !run.explained(&[]).contains(unsaid), "{}", run.explained(&[]));
        Oracle::of(&run).check(&all[0]);
    }
}

#[test]
fn what_only_looks_like_a_known_mistake_is_not_called_so() {
    let kills = "--node-count 1 --rate 20 --time-limit 12 --nemesis kill --nemesis-interval 2";
    says("dice", &format!("-w unique-ids {kills}"), "ids from a small range", "after a restart");
    says("counts", "-w unique-ids --nodes a,b --time-limit 2", "the same ids on each node", "run together");
    says("forwards", SET, "did not keep the value", "had it and lost it");
    says("nothing", &COUNTER.replace("40", "5"), "wrong sum", "during a flush");
    says("nothing", &format!("-w g-counter {kills}"), "wrong sum", "keeps nothing in memory");
    says("insists", "-w g-set --node-count 2 --rate 20 --loss 0.2", "It was last given", " later, without an answer");
}

#[test]
fn a_write_that_was_refused_without_a_word_to_anybody_is_not_blamed() {
    says(
        "cut_off",
        "-w lin-kv --node-count 2 --concurrency 2n --rate 100 --time-limit 4",
        "not linearizable",
        "definite error",
    );
}

#[test]
fn a_node_that_hangs_is_shown_with_the_last_request_that_it_answered() {
    says(
        "keeps_lock",
        "-w g-counter --node-count 1 --time-limit 15",
        r#"last given {\"type\":\"add\",\"delta\":3"#,
        "crashed",
    );
}

#[test]
fn offsets_in_the_order_of_texts_are_called_so() {
    let options = "-w kafka --node-count 1 --rate 100 --time-limit 2 --key-count 1";
    is_named("as_text", options, &["offsets out of order"], "sorted as texts");
}

#[test]
fn a_poll_that_passes_a_message_under_way_crosses_a_gap() {
    is_named("gap", LOG, &["a poll across a gap"], "was not over");
}

#[test]
fn a_value_from_which_every_cas_succeeds_is_named() {
    is_named("unchecked", REGISTER, &["cas without a comparison"], " from 0 succeeded");
}

#[test]
fn a_definite_error_for_a_write_that_happened_comes_first() {
    is_named("denies", REGISTER, &["a definite error for what happened"], "temporarily-unavailable");
}

#[test]
fn an_answer_with_the_reads_of_a_failed_attempt_is_named() {
    is_named("first_reads", LISTS, &["reads of an earlier attempt"], "as the first attempt did");
}

#[test]
fn a_transaction_whose_cas_failed_was_never_stored() {
    is_named("careless", LISTS, &["failed cas ignored"], "no call stored it");
}

#[test]
fn transactions_that_are_stored_key_by_key_interleave() {
    is_named("key_by_key", LISTS, &["key by key"], "only a single call is atomic");
}

#[test]
fn what_an_aborted_transaction_had_stored_is_shown() {
    let options = format!("{LISTS} --consistency-models read-committed");
    is_named("aborts", &options, &["written before the abort", "key by key"], "and then answered with an error");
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
    let [hint, cause] = ["hint:", "\ncause:"].map(|words| run.printed.find(words));
    assert!(hint.is_some() && hint < cause, "a hint says more than a smaller test: {}", run.printed);
    let drawn = run.printed.lines().find(|line| line.ends_with('✗')).expect(&run.printed).trim();
    for report in [&run.printed, &run.explained(&[])].into_iter().chain(&files) {
        assert!(
            report.contains("it takes no injected fault: a test of ") && report.matches(drawn).count() == 1,
            "{report}"
        );
    }
}
