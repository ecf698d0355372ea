//! Simulates protocol bugs by altering the gossip messages that replicas receive. The swarm must find each bug.

use std::collections::BTreeSet;

use gossip_gloomers_runtime::engine::StateMachine;
use gossip_gloomers_runtime::nodes::program::{self, Program};
use gossip_gloomers_runtime::time::Time;
use gossip_gloomers_simulator::cluster::simulated::cluster_with_factory;
use gossip_gloomers_simulator::judge::Signature;
use gossip_gloomers_simulator::runner::NodeSource;
use gossip_gloomers_simulator::workload::WorkloadKind;
use serde_json::{Value as Json, json};
use test_support::gossip_meta::Meta;

use super::mutants::{assert_found, deliver, engine};
use crate::swarm::FailedCase;

/// A function that alters a received message and the contents of its `meta` field.
type Misread = Box<dyn FnMut(&mut Json, &mut Meta<'_>)>;

/// A node that alters each gossip message before processing it.
struct MisreadingNode {
    engine: Box<dyn StateMachine>,
    misread: Misread,
}

impl StateMachine for MisreadingNode {
    fn on_lines(&mut self, buffer: &mut [u8], lines: usize, now: Time) {
        let mut message: Json = serde_json::from_slice(&buffer[..lines]).expect("a message");
        if message["body"]["type"] != "gossip" {
            return self.engine.on_lines(buffer, lines, now);
        }
        let mut meta = Meta::parse(message["body"]["meta"].as_str().expect("a gossip message has this field"));
        if let Some(list) = message["body"]["ops"].as_str() {
            message["body"]["ops"] = serde_json::from_str(list).expect("the string holds a list of integers");
        }
        (self.misread)(&mut message, &mut meta);
        message["body"]["meta"] = json!(meta.to_string());
        deliver(&mut *self.engine, &message, now);
    }

    fn on_deadline(&mut self, now: Time) {
        self.engine.on_deadline(now);
    }

    fn next_deadline(&self) -> Option<Time> {
        self.engine.next_deadline()
    }

    fn output(&mut self) -> &mut Vec<u8> {
        self.engine.output()
    }
}

/// A broadcast node that stores each value with [`PREFIX`] before its digits, which its clients do not see.
struct LongValues(Box<dyn StateMachine>);

const PREFIX: &str = "1234567890";

impl StateMachine for LongValues {
    fn on_lines(&mut self, buffer: &mut [u8], lines: usize, now: Time) {
        let mut message: Json = serde_json::from_slice(&buffer[..lines]).expect("a message");
        if let Some(value) = message["body"].get_mut("message") {
            *value = format!("{PREFIX}{value}").parse().expect("an integer");
        }
        deliver(&mut *self.0, &message, now);
    }

    fn on_deadline(&mut self, now: Time) {
        self.0.on_deadline(now);
    }

    fn next_deadline(&self) -> Option<Time> {
        self.0.next_deadline()
    }

    fn output(&mut self) -> &mut Vec<u8> {
        let output = self.0.output();
        let lines = std::str::from_utf8(output).expect("the node writes text").split_inclusive('\n');
        let shorten = |line: &str| if line.contains("read_ok") { line.replace(PREFIX, "") } else { line.to_owned() };
        *output = lines.map(shorten).collect::<String>().into_bytes();
        output
    }
}

/// Creates a cluster in which every node alters the gossip messages that it receives.
fn misreading(program: Program, misread: fn() -> Misread) -> NodeSource {
    NodeSource::engines(move |count, seed, _| {
        Ok(cluster_with_factory(count, seed, move |_, incarnation, seed| {
            Box::new(MisreadingNode { engine: engine(program, incarnation, seed, None), misread: misread() })
        }))
    })
}

/// Returns the inner lists in a field of the message body.
fn entries<'a>(message: &'a mut Json, field: &str) -> impl Iterator<Item = &'a mut Vec<Json>> {
    let list = message["body"].get_mut(field).and_then(Json::as_array_mut);
    list.into_iter().flatten().filter_map(Json::as_array_mut)
}

#[test]
fn a_hub_that_forgets_one_follower_is_found() {
    // Gossip from n0 to n1 carries no operations, as if n1 had already acknowledged all of them.
    let skips = || -> Misread {
        Box::new(|message, meta| {
            if message["src"] == "n0" && message["dest"] == "n1" {
                message["body"]["ops"] = json!([]);
                meta.labels.to_mut().clear();
            }
        })
    };
    assert_found(WorkloadKind::Broadcast, misreading(program::BROADCAST, skips), 10);
}

#[test]
#[ignore = "many seeds: .ci/thorough"]
fn acknowledging_more_than_was_received_is_found() {
    let overstated = || -> Misread { Box::new(|_, meta| meta.ack.iter_mut().for_each(|ack| ack.have += 1)) };
    assert_found(WorkloadKind::Broadcast, misreading(program::BROADCAST, overstated), 100);
}

#[test]
#[ignore = "many seeds: .ci/thorough"]
fn an_undetected_dropped_message_is_found() {
    // Each message appears to contain its sender's whole log, from the time that the sender started.
    let complete = || -> Misread { Box::new(|_, meta| meta.log = meta.log.map(|[start, length]| [0, start + length])) };
    assert_found(WorkloadKind::Broadcast, misreading(program::BROADCAST, complete), 100);
}

#[test]
#[ignore = "many seeds: .ci/thorough"]
fn a_digest_that_claims_one_operation_too_many_is_found() {
    let one_more = || -> Misread {
        Box::new(|message, _| {
            for origin in entries(message, "have") {
                origin[2] = json!(origin[2].as_u64().expect("a number") + 1);
            }
        })
    };
    // A node sends a digest only if it is shorter than the missing values. With short values, the size of the smallest
    // plan would depend on how many digits the seed's values have.
    let mutant = NodeSource::engines(move |count, seed, _| {
        Ok(cluster_with_factory(count, seed, move |_, incarnation, seed| {
            let engine = Box::new(LongValues(engine(program::BROADCAST, incarnation, seed, None)));
            Box::new(MisreadingNode { engine, misread: one_more() })
        }))
    });
    assert_found(WorkloadKind::Broadcast, mutant, 100);
}

#[test]
#[ignore = "many seeds: .ci/thorough"]
fn a_truncated_batch_is_found() {
    const OPERATIONS: u64 = 4;
    let cut = || -> Misread {
        Box::new(|message, meta| {
            let mut index_in_run = meta.labels.iter().flat_map(|label| 0..label.count);
            if let Some(operations) = message["body"].get_mut("ops").and_then(Json::as_array_mut) {
                operations.retain(|_| index_in_run.next() < Some(OPERATIONS));
            }
            meta.labels.to_mut().iter_mut().for_each(|label| label.count = label.count.min(OPERATIONS));
        })
    };
    assert_found(WorkloadKind::Broadcast, misreading(program::BROADCAST, cut), 100);
}

#[test]
#[ignore = "many seeds: .ci/thorough"]
fn counting_a_retransmitted_addition_twice_is_found() {
    // Operations that were already received get fresh sequence numbers, so they look new.
    const SEQUENCE_OFFSET: u64 = 1 << 20;
    let anew = || -> Misread {
        let mut known = BTreeSet::new();
        Box::new(move |message, meta| {
            let started = message["body"]["at"].as_u64().expect("a gossip message has a send time") - meta.age;
            for label in meta.labels.to_mut() {
                if !known.insert((label.node, started.cast_signed() + label.incarnation, label.first)) {
                    label.first += SEQUENCE_OFFSET;
                }
            }
        })
    };
    assert_found(WorkloadKind::PnCounter, misreading(program::PN_COUNTER, anew), 100);
}

/// A timestamp increment larger than the number of transactions that a node executes between two received transactions.
const TIMESTAMP_STEP: u64 = 1 << 20;

#[test]
fn registers_that_keep_the_value_received_last_are_found() {
    // Each received transaction gets a timestamp later than all earlier ones, instead of its execution time.
    let last = || -> Misread {
        let mut time = 0;
        Box::new(move |message, _| {
            for transaction in entries(message, "ops") {
                time += TIMESTAMP_STEP;
                transaction[0] = json!(time);
            }
        })
    };
    let found = assert_found(WorkloadKind::TxnRwRegister, misreading(program::TXN, last), 10);
    // The consistency model does not require replicas to converge.
    let differ = |failed: &FailedCase| failed.signature == Some(Signature::new("converged", ["different"]));
    assert!(found.failures.iter().any(differ), "{found}");
}

#[test]
fn a_poll_that_returns_messages_before_they_are_stable_is_found() {
    // The end of the sender's log is mistaken for the position that all nodes have replicated.
    let early = || -> Misread {
        Box::new(|_, meta| {
            if let Some([start, length]) = meta.log {
                meta.stable.get_or_insert_default()[1] = start + length;
            }
        })
    };
    assert_found(WorkloadKind::Kafka, misreading(program::KAFKA, early), 10);
}
