//! Checks that the built-in nodes are valid and send the expected number of messages.

use std::collections::BTreeSet;

use serde_json::json;
use test_support::patience::with_slack;

use super::run::{Run, time_limit};

/// Asserts that no node was muted, that every operation succeeded, and that clients exchanged exactly two messages per
/// request. `rounds` is the number of setup requests (`init`, `topology`) that each node receives.
fn assert_clean(run: &Run, nodes: u64, rounds: u64) {
    run.assert_verdict(true, 0);
    assert_eq!(run.result("/gloomers/muted"), json!([]));
    let ops = run.count("/stats/count");
    assert!(ops > 0);
    assert_eq!(run.count("/stats/ok-count"), ops);
    let expected = 2 * (nodes * rounds + ops);
    for count in ["send-count", "recv-count", "msg-count"] {
        assert_eq!(run.count(&format!("/net/clients/{count}")), expected, "{count}");
    }
}

fn assert_partitioned(run: &Run) {
    let history = run.file("history.edn").expect("read the history");
    assert!(history.contains(":f :start-partition"), "no fault was injected");
}

#[test]
fn every_echo_gets_a_reply() {
    let run = Run::lasting(2, "-w echo --node-count 1 --rate 50");
    assert_clean(&run, 1, 1);
    assert_eq!(run.count("/net/servers/msg-count"), 0);
}

#[test]
fn ids_are_unique() {
    let run = Run::lasting(2, "-w unique-ids --node-count 3 --rate 300 --concurrency 2n");
    assert_clean(&run, 3, 1);
    assert_eq!(run.count("/workload/duplicated-count"), 0);
    assert_eq!(run.count("/net/servers/msg-count"), 0);
}

#[test]
fn ids_are_unique_and_available_in_partitions() {
    let run = Run::lasting(
        5,
        "-w unique-ids --node-count 3 --rate 100 --availability total --nemesis partition \
         --nemesis-interval 1",
    );
    assert_clean(&run, 3, 1);
    assert_partitioned(&run);
    assert_eq!(run.count("/workload/duplicated-count"), 0);
    assert_eq!(run.result("/availability/valid"), json!(true));
}

fn assert_broadcast(run: &Run) {
    assert_clean(run, 5, 2);
    let acknowledged = run.count("/workload/attempt-count");
    assert!(acknowledged > 0);
    assert_eq!(run.count("/workload/stable-count"), acknowledged);
    assert_eq!(run.count("/workload/lost-count"), 0);
    assert!(messages_per_operation(run) > 0.0);
}

fn messages_per_operation(run: &Run) -> f64 {
    run.result("/net/servers/msgs-per-op").as_f64().expect("a number")
}

#[test]
fn every_value_reaches_every_node() {
    assert_broadcast(&Run::lasting(4, "-w broadcast --node-count 5 --rate 30"));
}

#[test]
fn every_value_reaches_every_node_after_partitions() {
    let run = Run::lasting(5, "-w broadcast --node-count 5 --rate 30 --nemesis partition --nemesis-interval 1");
    assert_broadcast(&run);
    assert_partitioned(&run);
}

const CHALLENGE_3D: &str = "-w broadcast --node-count 25 --rate 100 --latency 100";

fn assert_all_25_agree(run: &Run) {
    assert_clean(run, 25, 2);
    assert_eq!(run.count("/workload/stable-count"), run.count("/workload/attempt-count"));
}

#[test]
fn every_value_reaches_every_node_of_25() {
    assert_all_25_agree(&Run::lasting(3, CHALLENGE_3D));
}

#[test]
fn the_built_in_node_gets_its_arguments() {
    // With this much staleness, the hub sends nothing before the final reads. Its values count as lost or as very
    // late, depending on which node is read last.
    let run = Run::lasting(2, "-w broadcast --node-count 2 --rate 50 -- --max-staleness 3600s");
    assert!(run.count("/workload/lost-count") > 0 || run.count("/workload/stable-latencies/1") > 5000);
}

/// Asserts that a shortened challenge 3d needs at most `per_op` messages per operation. The first second costs more
/// than the rest, so the limits are looser than for a full run.
fn assert_message_budget(node_arguments: &str, per_op: f64) {
    let run = Run::of(&format!("{CHALLENGE_3D} --time-limit 6 --virtual-time --seed 1 {node_arguments}"));
    assert_all_25_agree(&run);
    let measured = messages_per_operation(&run);
    assert!(measured <= per_op, "{node_arguments}: {measured}");
}

#[test]
fn a_cluster_of_25_needs_little_more_than_one_message_per_operation() {
    assert_message_budget("", 1.4);
}

#[test]
fn the_allowed_staleness_determines_the_number_of_messages() {
    assert_message_budget("-- --max-staleness 1700ms", 1.0);
    assert_message_budget("-- --max-staleness 0", 14.0);
}

#[test]
fn sets_are_equal_at_every_node() {
    assert_clean(&Run::lasting(4, "-w g-set --node-count 5 --rate 30"), 5, 1);
}

/// Returns the set of values in each final read.
fn final_reads(run: &Run) -> Vec<BTreeSet<u64>> {
    let history = run.file("history.edn").unwrap_or_default();
    let reads = history.lines().filter(|op| op.contains(":type :ok") && op.contains(":final? true"));
    let values = |op: &str| {
        let (_, list) = op.split_once(":value [").expect("a read returns a list");
        let (list, _) = list.split_once(']').expect("the list is closed");
        list.split_whitespace().map(|value| value.parse().expect("values are integers")).collect()
    };
    reads.map(values).collect()
}

/// Runs a broadcast test in which nodes are down for a while. `recovered` is the mark of their return in the history.
fn with_outages(nemesis: &str, recovered: &str) -> Run {
    let options = format!("-w broadcast --node-count 5 --rate 30 --nemesis-interval 2 {nemesis}");
    let attempt = |slack| Run::of(&format!("{options} {} --client-timeout {}", time_limit(8, slack), 5 * slack));
    with_slack(attempt, |run| run.has_enough_operations() && run.entries(recovered) > 0 && final_reads(run).len() == 5)
}

#[test]
fn killed_nodes_rejoin_after_a_restart() {
    let run = with_outages("--nemesis kill --seed 8", " :started");
    let history = run.file("history.edn").expect("read the history");
    assert!(history.contains(" :killed") && history.contains(" :started"), "no fault was injected");
    // A kill may lose values, so the verdict may be either, but all nodes must agree.
    let reads = final_reads(&run);
    assert_eq!(reads.len(), 5, "{}", run.stdout);
    assert!(reads.iter().all(|read| *read == reads[0] && !read.is_empty()), "{reads:?}");
    assert_eq!(run.result("/gloomers/muted"), json!([]));
}

#[test]
fn paused_nodes_catch_up_after_resuming() {
    let run = with_outages("--nemesis pause --seed 4", " :resumed");
    let history = run.file("history.edn").expect("read the history");
    assert!(history.contains(" :paused") && history.contains(" :resumed"), "no fault was injected");
    run.assert_verdict(true, 0);
    assert_eq!(final_reads(&run).len(), 5);
}

#[test]
fn the_same_checks_pass_in_virtual_time() {
    let arguments = "-w broadcast --node-count 5 --time-limit 5 --rate 30 --nemesis partition --nemesis-interval 1 \
         --virtual-time --seed 5";
    let run = Run::of(arguments);
    assert_broadcast(&run);
    assert_partitioned(&run);
    // Half of the operations are broadcasts, so flooding with acknowledgments would cost four messages per operation.
    assert!(messages_per_operation(&run) < 8.0, "{}", run.stdout);
    assert_eq!(run.file("history.edn"), Run::of(arguments).file("history.edn"), "histories differ");
}

#[test]
fn a_counter_on_a_service_converges() {
    let run = Run::lasting(4, "-w g-counter --node-count 3 --rate 50 --latency 10 --nemesis partition");
    assert_clean(&run, 3, 1);
    assert_eq!(run.result("/workload/errors"), json!(null));
    assert!(run.count("/net/servers/msg-count") > 0, "no request was sent to the service");
}

#[test]
fn a_log_loses_nothing() {
    let attempt =
        |slack| Run::of(&format!("-w kafka --node-count 2 --concurrency 2n --rate 100 {}", time_limit(4, slack)));
    let run = with_slack(attempt, |run| run.entries(":type :invoke") > 200);
    run.assert_verdict(true, 0);
    assert_eq!(run.result("/gloomers/muted"), json!([]));
    assert_eq!(run.result("/workload/error-types"), json!([]));
    assert!(run.count("/stats/by-f/send/ok-count") > 50);
}
