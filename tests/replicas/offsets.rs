//! Tests that kafka nodes give no offset to two messages, although they lose their state and some messages with it.

use std::collections::BTreeSet;
use std::time::Duration;

use gossip_gloomers::gossip::Settings;
use gossip_gloomers::nodes::Kafka;
use serde_json::json;
use test_support::cluster::NodeCluster;
use test_support::rng::Rng;

use crate::seeds::each_seed;

const LATENCY: Duration = Duration::from_millis(10);

fn send(cluster: &mut NodeCluster<Kafka>, node: usize) -> u64 {
    let reply = cluster.request(node, json!({"type": "send", "key": "k", "msg": 7}));
    reply["offset"].as_u64().expect("an offset is an integer")
}

fn cut_link(cluster: &mut NodeCluster<Kafka>) {
    cluster.blocked = [(0, 1), (1, 0)].into();
}

#[test]
fn no_series_of_kills_and_lost_directories_repeats_an_offset() {
    each_seed("no_series_of_kills_and_lost_directories_repeats_an_offset", 200, |seed| {
        let mut rng = Rng::new(seed);
        let nodes = rng.one_of(&[1, 2, 2, 3]);
        let has_disks = rng.percent(70);
        let start = if has_disks { NodeCluster::<Kafka>::with_disks } else { NodeCluster::starting };
        let mut cluster = start(nodes, LATENCY, Settings::default(), Rng::new(!seed));

        let mut offsets = BTreeSet::new();
        for message in 0..60 {
            let node = rng.index(nodes);
            match rng.below(10) {
                0 => cluster.partition(&mut rng),
                1 => cluster.heal(),
                2 if has_disks => {
                    cluster.wipe(node);
                    cluster.restart(node);
                }
                2 | 3 => {
                    cluster.clock_behind = rng.up_to(Duration::from_secs(60));
                    cluster.restart(node);
                }
                _ => cluster.send(node, json!({"type": "send", "key": "k", "msg": message})),
            }
            let longest_wait = rng.one_of(&[LATENCY, Duration::from_secs(3)]);
            cluster.advance(rng.up_to(longest_wait));

            for offset in cluster.replies.drain(..).filter_map(|reply| reply["offset"].as_u64()) {
                assert!(offsets.insert(offset), "offset {offset} was assigned twice");
            }
        }
    });
}

#[test]
fn a_node_that_is_killed_while_it_replaces_a_lost_directory_still_waits_until_it_has_caught_up() {
    let mut cluster = NodeCluster::<Kafka>::with_disks(2, LATENCY, Settings::default(), Rng::new(1));
    let first_offset = send(&mut cluster, 1);
    cluster.advance(Duration::from_secs(3));
    cut_link(&mut cluster);
    cluster.wipe(1);

    for _ in 0..2 {
        cluster.restart(1);
        cluster.send(1, json!({"type": "send", "key": "k", "msg": 8}));
        assert_eq!(cluster.reply_within(Duration::from_secs(2)), None);
    }
    cluster.heal();
    assert!(send(&mut cluster, 1) > first_offset);
}

#[test]
fn a_node_that_has_replaced_a_lost_directory_still_skips_the_lost_offsets_after_a_kill() {
    let mut cluster = NodeCluster::<Kafka>::with_disks(2, LATENCY, Settings::default(), Rng::new(1));
    cut_link(&mut cluster);
    let lost_offset = send(&mut cluster, 1);
    cluster.wipe(1);
    cluster.restart(1);
    cluster.heal();
    cluster.advance(Duration::from_secs(10));

    // With a complete directory, the node needs no peer.
    cut_link(&mut cluster);
    cluster.restart(1);
    assert!(send(&mut cluster, 1) > lost_offset);
}

#[test]
fn the_offset_of_a_lost_message_repeats_only_if_its_key_has_more_than_1024_messages() {
    for (messages, is_repeated) in [(1024, false), (1025, true)] {
        let mut cluster = NodeCluster::<Kafka>::of(1, LATENCY, Rng::new(1));
        let lost_offsets: Vec<_> = (0..messages).map(|_| send(&mut cluster, 0)).collect();
        cluster.restart(0);
        assert_eq!(lost_offsets.contains(&send(&mut cluster, 0)), is_repeated, "{messages} messages");
    }
}
