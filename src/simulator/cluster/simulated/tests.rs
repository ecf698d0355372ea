//! Tests of simulated nodes that are paused, slow, skewed, killed or out of disk space.

use std::assert_matches;

use gossip_gloomers_runtime::gossip::Settings;
use gossip_gloomers_runtime::nodes::Broadcast;

use super::*;
use crate::network::jitter::Jitter;

const INIT: &[u8] = concat!(
    r#"{"src":"c0","dest":"n0","body":{"type":"init","msg_id":1,"node_id":"n0","node_ids":["n0","n1"]}}"#,
    "\n"
)
.as_bytes();

fn read(client: &str) -> String {
    format!("{{\"src\":\"{client}\",\"dest\":\"n0\",\"body\":{{\"type\":\"read\",\"msg_id\":1}}}}\n")
}

fn lines(cluster: &mut SimulatedCluster, until: Time) -> Vec<String> {
    let mut lines = Vec::new();
    while cluster.now() < until {
        cluster
            .wait(Some(until), &mut |_, _, line| lines.push(String::from_utf8_lossy(line).into_owned()))
            .expect("the wait has a deadline");
    }
    lines
}

/// Returns a cluster whose only node has replied to `init` and whose clock reads 1 ms.
fn started() -> SimulatedCluster {
    started_with(INIT)
}

fn started_with(init: &[u8]) -> SimulatedCluster {
    let mut cluster = SimulatedCluster::of::<Broadcast>(1, 1, &<Broadcast as Node>::Options::default());
    cluster.start(0).expect("the node starts");
    cluster.deliver(0, init);
    assert_eq!(lines(&mut cluster, Time::from_millis(1)).len(), 1);
    cluster
}

#[test]
fn a_paused_node_is_silent_and_ignores_expired_requests_when_resumed() {
    let mut cluster = started();
    // Give the node a value to gossip, so that it sets a timer.
    cluster
        .deliver(0, b"{\"src\":\"c1\",\"dest\":\"n0\",\"body\":{\"type\":\"broadcast\",\"message\":1,\"msg_id\":1}}\n");
    lines(&mut cluster, Time::from_millis(500));
    cluster.pause(0);
    cluster.deliver(0, read("c2").as_bytes());
    assert_eq!(lines(&mut cluster, Time::from_millis(20_000)), [""; 0]);
    cluster.resume(0);
    let end = cluster.now() + Duration::from_millis(1);
    assert!(lines(&mut cluster, end).iter().all(|line| !line.contains("read_ok")), "c2 has stopped waiting");
    // The node is slow, and this request may have been queued behind a full pipe during the pause.
    cluster.slow(0, Duration::from_millis(500));
    cluster.deliver(0, read("c3").as_bytes());
    let end = cluster.now() + Duration::from_millis(610);
    assert!(lines(&mut cluster, end).iter().all(|line| !line.contains("read_ok")), "c3 may have stopped waiting");
    cluster.slow(0, Duration::ZERO);
    cluster.deliver(0, read("c4").as_bytes());
    let end = cluster.now() + Duration::from_millis(1);
    assert_eq!(lines(&mut cluster, end).iter().filter(|line| line.contains("read_ok")).count(), 1);
}

#[test]
fn a_slow_node_reads_late_but_in_order_until_it_recovers() {
    let mut cluster = started();
    cluster.slow(0, Duration::from_millis(300));
    cluster.deliver(0, read("c2").as_bytes());
    let count_replies = |lines: &[String]| lines.iter().filter(|line| line.contains("read_ok")).count();
    assert_eq!(count_replies(&lines(&mut cluster, Time::from_millis(300))), 0);
    assert_eq!(count_replies(&lines(&mut cluster, Time::from_millis(301))), 1);
    cluster.deliver(0, read("c3").as_bytes());
    cluster.slow(0, Duration::ZERO);
    cluster.deliver(0, read("c4").as_bytes());
    let replies = lines(&mut cluster, Time::from_millis(302));
    let dests: Vec<_> = replies.iter().filter_map(|line| line.split('"').nth(7)).filter(|to| *to != "n1").collect();
    assert_eq!(dests, ["c3", "c4"]);
}

#[test]
fn replies_wait_for_the_disk() {
    let took = |make: fn(usize, u64, &Settings) -> SimulatedCluster| {
        let mut cluster = make(1, 1, &Settings::default());
        cluster.delay(Delays::new(Jitter::Busy, 1, 0));
        cluster.start(0).expect("the node starts");
        cluster.deliver(0, INIT);
        for value in 0..100 {
            let line =
                format!(r#"{{"src":"c1","dest":"n0","body":{{"type":"broadcast","message":{value},"msg_id":1}}}}"#);
            cluster.deliver(0, format!("{line}\n").as_bytes());
            let mut is_acknowledged = false;
            while !is_acknowledged {
                let mut on_line =
                    |_, _, line: &[u8]| is_acknowledged |= String::from_utf8_lossy(line).contains("broadcast_ok");
                cluster.wait(None, &mut on_line).expect("the node replies");
            }
        }
        cluster.now().since(Time::ZERO)
    };
    let (without, with) = (took(SimulatedCluster::of::<Broadcast>), took(SimulatedCluster::durable::<Broadcast>));
    assert!(with > without + Duration::from_millis(20), "{with:?} with a disk, {without:?} without");
}

#[test]
fn a_kill_during_a_sync_may_or_may_not_lose_the_batch() {
    let is_kept = |seed: u64| {
        let mut cluster = SimulatedCluster::durable::<Broadcast>(1, seed, &Settings::default());
        cluster.start(0).expect("the node starts");
        cluster.deliver(0, INIT);
        lines(&mut cluster, Time::from_millis(1));
        // The line is read at once, because the delay of this wake-up has been drawn already.
        cluster.delays = Delays::new(Jitter::Quiet, seed, 0);
        cluster.deliver(0, read("c2").replace(r#""read""#, r#""broadcast","message":7"#).as_bytes());
        let state = cluster.hosts[0].process.as_ref().map(|process| process.state);
        cluster.kill(0);
        cluster.start(0).expect("the node starts");
        cluster.deliver(0, INIT);
        cluster.deliver(0, read("c3").as_bytes());
        let replies = lines(&mut cluster, Time::from_millis(200)).concat();
        matches!(state, Some(ProcessState::Syncing(_))).then(|| replies.contains(r#""messages":[7]"#))
    };
    assert_eq!((0..50).filter_map(is_kept).collect::<BTreeSet<_>>(), [false, true].into());
}

#[test]
fn a_node_with_a_full_disk_replies_with_an_error_and_exits() {
    let ends = |seed: u64| {
        let mut cluster = SimulatedCluster::durable::<Broadcast>(1, seed, &Settings::default());
        cluster.start(0).expect("the node starts");
        cluster.deliver(0, INIT);
        lines(&mut cluster, Time::from_millis(1));
        cluster.kill(0);
        let request = r#"{"src":"c1","dest":"n0","body":{"type":"broadcast","message":7,"msg_id":1}}"#;
        cluster.deliver(0, format!("{request}\n").as_bytes());
        assert_matches!(cluster.status(0), Status::Dead(_));
        let printed = lines(&mut cluster, Time::from_millis(2)).concat();
        cluster.deliver(0, read("c2").as_bytes());
        assert_eq!(lines(&mut cluster, Time::from_millis(3)), [""; 0]);
        assert!(!printed.contains("broadcast_ok"), "{printed}");
        printed.contains(r#""code":13"#)
    };
    let full = (0..100).filter(|seed| ends(*seed)).count();
    assert!((10..50).contains(&full), "{full} of 100");
}

#[test]
fn timers_fire_late_on_a_slow_node_and_early_on_a_fast_clock() {
    let as_follower = String::from_utf8_lossy(INIT).replace(r#""n0","n1""#, r#""n1","n0""#);
    let first_message_at = |prepare: fn(&mut SimulatedCluster)| {
        let mut cluster = started_with(as_follower.as_bytes());
        prepare(&mut cluster);
        // The node sets one timer until its peers are registered, then another for its first message to them.
        lines(&mut cluster, Time::from_millis(400));
        let mut at = None;
        while at.is_none() {
            let end = cluster.now() + Duration::from_millis(1);
            at = (!lines(&mut cluster, end).is_empty()).then(|| cluster.now().as_nanos() / 1_000_000);
        }
        at.expect("the node sends a message")
    };
    let expected = first_message_at(|_| {});
    let slow = first_message_at(|cluster| cluster.slow(0, Duration::from_millis(200)));
    assert!(slow.abs_diff(expected + 400) <= 2, "{slow} instead of {expected}");
    let fast = first_message_at(|cluster| cluster.skew(0, Skew { faster_ppm: 100_000, ahead: Duration::ZERO }));
    assert!(fast.abs_diff(expected * 10 / 11) <= 2, "{fast} instead of {expected}");
}

#[test]
fn a_wall_clock_jump_is_seen_at_the_next_start() {
    let incarnations = std::rc::Rc::new(std::cell::RefCell::new(Vec::new()));
    let record = std::rc::Rc::clone(&incarnations);
    let mut cluster = cluster_with_factory(1, 1, move |_, incarnation, seed| {
        record.borrow_mut().push(incarnation - EPOCH_US);
        Box::new(Engine::<Broadcast>::new(EngineConfig {
            incarnation,
            seed,
            options: gossip_gloomers_runtime::gossip::Settings::default(),
        }))
    });
    cluster.start(0).expect("the node starts");
    cluster.skew(0, Skew { faster_ppm: 0, ahead: Duration::from_secs(3600) });
    lines(&mut cluster, Time::from_millis(1_000));
    cluster.kill(0);
    cluster.start(0).expect("the node starts");
    assert_eq!(*incarnations.borrow(), [0, 3_601_000_000]);
}

#[test]
fn a_restarted_node_loses_its_in_memory_state() {
    let mut cluster = SimulatedCluster::of::<Broadcast>(1, 1, &<Broadcast as Node>::Options::default());
    for incarnation in 0..2 {
        cluster.start(0).expect("the node starts");
        assert_eq!(cluster.status(0), Status::Alive);
        cluster.deliver(0, INIT);
        cluster.deliver(0, read("c2").as_bytes());
        let end = cluster.now() + Duration::from_millis(1);
        let mut replies = lines(&mut cluster, end);
        // The node's first message to its peer can appear anywhere in the output.
        replies.retain(|line| line.contains(r#""dest":"c"#));
        assert!(
            replies.len() == 2 && replies[1].contains(r#""messages":[]"#),
            "incarnation {incarnation}: {replies:?}"
        );
        cluster.kill(0);
        assert_matches!(cluster.status(0), Status::Dead(_));
    }
}

/// Returns a cluster whose only node has a disk with this fault, and has just been sent a value.
fn broadcasting_with(fault: DiskFault) -> SimulatedCluster {
    let mut cluster = SimulatedCluster::durable::<Broadcast>(1, 1, &<Broadcast as Node>::Options::default());
    cluster.start(0).expect("the node starts");
    cluster.deliver(0, INIT);
    lines(&mut cluster, Time::from_millis(1));
    cluster.set_disk_fault(0, Some(fault));
    cluster.deliver(0, read("c2").replace(r#""read""#, r#""broadcast","message":7"#).as_bytes());
    cluster
}

#[test]
fn a_node_whose_write_fails_replies_with_an_error_and_exits() {
    for fault in [DiskFault::Error, DiskFault::Full, DiskFault::SyncError] {
        let mut cluster = broadcasting_with(fault);
        let lines = lines(&mut cluster, Time::from_millis(2));
        assert_matches!(&lines[..], [line] if line.contains(r#""type":"error""#), "{fault:?}");
        assert!(cluster.take_dead() == Some(0) && cluster.has_seen_disk_error(0), "{fault:?}");
        cluster.start(0).expect("the node starts");
        assert!(!cluster.has_seen_disk_error(0));
    }
}

#[test]
fn a_stalled_write_is_acknowledged_only_if_it_later_succeeds() {
    for (next, reply) in [(None, "broadcast_ok"), (Some(DiskFault::Error), "error")] {
        let mut cluster = broadcasting_with(DiskFault::Stall);
        assert_eq!(lines(&mut cluster, Time::from_millis(2_000)), [""; 0]);
        cluster.set_disk_fault(0, next);
        let mut replies = lines(&mut cluster, Time::from_millis(2_001));
        replies.retain(|line| line.contains(r#""dest":"c2""#));
        assert_matches!(&replies[..], [line] if line.contains(reply));
    }
}
