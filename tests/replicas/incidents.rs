//! Tests the log records that explain why a value was late.

use std::cell::RefCell;
use std::fmt::Write as _;
use std::time::Duration;

use gossip_gloomers::gossip::Settings;
use gossip_gloomers::logging::listener;
use gossip_gloomers::nodes::Broadcast;
use serde_json::json;
use test_support::cluster::NodeCluster;
use test_support::rng::Rng;

use crate::network::{Action, Cluster, Network};

const LATENCY: Duration = Duration::from_millis(100);

thread_local! {
    static LOG: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Returns the records that all nodes log during `work`, none of which may be visible without `RUST_LOG`.
fn log_of(work: impl FnOnce()) -> String {
    let previous = listener::replace(Some(|level, text| {
        assert!(["INFO", "DEBUG"].contains(&level.as_str()), "{level}: {text}");
        LOG.with_borrow_mut(|log| writeln!(log, "{text}").expect("a String accepts any text"));
    }));
    work();
    _ = listener::replace(previous);
    LOG.take()
}

#[track_caller]
fn assert_mentions(log: &str, phrases: &[&str]) {
    for phrase in phrases {
        assert!(log.contains(phrase), "{phrase:?} is not in:\n{log}");
    }
}

/// Appends 20 operations per second at the running nodes in turn.
fn run_load(cluster: &mut Cluster, seconds: usize) {
    for operation in 0..20 * seconds {
        cluster.schedule(Duration::ZERO, Action::Append(operation % 3));
        cluster.advance(Duration::from_millis(50));
    }
}

fn warm_cluster() -> Cluster {
    let mut cluster = Cluster::new(3, Network::constant(LATENCY), Settings::default(), Rng::new(1));
    run_load(&mut cluster, 10);
    cluster
}

#[test]
fn a_healthy_cluster_logs_nothing() {
    let mut cluster = warm_cluster();
    assert_eq!(log_of(|| run_load(&mut cluster, 20)), "");
}

#[test]
fn the_loss_of_any_message_is_logged_with_its_operations() {
    for later in 1..=8 {
        let mut cluster = warm_cluster();
        cluster.dropped = Some(cluster.oracle.messages + later);
        assert_mentions(&log_of(|| run_load(&mut cluster, 5)), &["uptime 1", "; unacknowledged: "]);
    }
}

#[test]
fn a_lossy_network_is_logged() {
    let mut cluster = warm_cluster();
    cluster.network.loss = 20;
    let log = log_of(|| run_load(&mut cluster, 60));
    assert_mentions(&log, &["is lost or was overtaken", "has missed a message", "the network seems lossy"]);
}

#[test]
fn a_delay_is_logged_with_its_effect_on_the_schedule() {
    let mut cluster = warm_cluster();
    let log = log_of(|| {
        cluster.network = Network::constant(LATENCY * 3 / 2);
        run_load(&mut cluster, 1);
        cluster.network = Network::constant(LATENCY);
        run_load(&mut cluster, 20);
    });
    assert_mentions(&log, &["extra round", "lost 50 ms in transit", "slots are withdrawn", "offering slots"]);
}

#[test]
fn a_partition_and_its_end_are_logged() {
    let mut cluster = warm_cluster();
    cluster.schedule(Duration::ZERO, Action::Partition([(0, 1), (1, 0), (0, 2), (2, 0)].into()));
    let log = log_of(|| run_load(&mut cluster, 10));
    assert_mentions(&log, &["node 0 timed out", "node 0 is suspected", "became a hub", "following node 1"]);

    cluster.schedule(Duration::ZERO, Action::Heal);
    let log = log_of(|| run_load(&mut cluster, 10));
    assert_mentions(&log, &["node 0 is reachable", "following node 0", "sent a digest"]);
}

#[test]
fn a_restart_is_logged() {
    let mut cluster = warm_cluster();
    cluster.schedule(Duration::ZERO, Action::Kill(2));
    cluster.schedule(LATENCY, Action::Start(2));
    assert_mentions(&log_of(|| run_load(&mut cluster, 5)), &["node 2 has restarted"]);
}

#[test]
fn a_record_abridges_long_values_and_long_lists() {
    let mut cluster = NodeCluster::<Broadcast>::of(2, Duration::ZERO, Rng::new(1));
    cluster.blocked = [(1, 0)].into();
    cluster.request(1, json!({"type": "broadcast", "message": "é".repeat(1000)}));
    for value in 1..=12 {
        cluster.request(1, json!({"type": "broadcast", "message": value}));
    }

    let log = log_of(|| cluster.advance(Duration::from_secs(3)));
    let list = format!("\"{}..., 1, 2, 3, 4, 5, 6, 7, 8, 9 and 3 more", "é".repeat(19));
    assert_mentions(&log, &[&format!("node 0 timed out; unacknowledged: {list}\n")]);
}
