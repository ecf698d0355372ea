//! Tests the limits on the sizes of messages, operations, buffers and log records.

use std::iter::once;

use super::STARTED;
use crate::gossip::incident::Unacknowledged;
use crate::gossip::log::{Log, Origin};
use crate::gossip::progress::{Inbound, Outbound};
use crate::gossip::runs::{Origins, RunWriter};

const PAYLOAD_BYTES: usize = 256 << 10;

/// Returns a log of operations, each given as the node that created it and its size with a leading comma.
fn log(operations: &[(u32, usize)]) -> Log {
    let mut log = Log::default();
    for &(node, bytes) in operations {
        let origin_index = log.intern(Origin { node, incarnation: STARTED });
        let number = log.held().numbers(origin_index).watermark();
        log.insert(origin_index, number, None, once(b"x".repeat(bytes - 1).as_slice()));
    }
    log
}

#[test]
fn a_run_is_cut_only_if_it_exceeds_the_payload_of_a_message() {
    for (bytes, first_left_out) in [(PAYLOAD_BYTES, None), (PAYLOAD_BYTES + 1, Some(1))] {
        let log = log(&[(0, bytes - 10), (0, 10)]);
        // The text that precedes the list does not count.
        let mut out = b"ops:".to_vec();
        assert_eq!(RunWriter::default().write(&mut out, &log, once(0..2), Origins::All), first_left_out, "{bytes}");
    }
}

/// Starts a round with three operations of these sizes, and writes each of the first `count` as a range of its own.
/// Returns the labels, and whether they were all copied from the shared ones.
fn write_round(sizes: [usize; 3], count: u32) -> (Vec<u8>, bool) {
    let log_from = |node| log(&[(node, sizes[0]), (node + 1, sizes[1]), (node + 2, sizes[2])]);
    let labels = |written: &Log| {
        let mut writer = RunWriter::default();
        writer.start_round(&log_from(0));
        writer.write(&mut Vec::new(), written, (0..count).map(|start| start..start + 1), Origins::All);
        writer.labels
    };
    // A copy shows only if the shared labels are those of another log, whose operations come from other nodes.
    let shared = labels(&log_from(0));
    let is_copied = labels(&log_from(3)) == shared;
    (shared, is_copied)
}

#[test]
fn shared_labels_are_copied_exactly_while_the_message_stays_within_its_payload() {
    let (labels, _) = write_round([100, 100, 100], 3);
    let room = PAYLOAD_BYTES - 200 - labels.len();
    assert_eq!([room, room + 1].map(|bytes| write_round([100, 100, bytes], 3).1), [true, false]);
}

#[test]
fn a_round_shares_labels_only_if_its_operations_fit_into_one_message() {
    let room = PAYLOAD_BYTES - 200;
    assert_eq!([room, room + 1].map(|bytes| write_round([100, 100, bytes], 1).1), [true, false]);
}

#[test]
fn the_log_drops_a_batch_only_if_it_exceeds_32_mib() {
    // The first operation is an earlier batch, and does not count.
    let limit = 32 << 20;
    assert_eq!(log(&[(0, 10), (0, limit)]).end(), 2);

    let log = log(&[(0, 10), (0, limit + 1), (0, 3)]);
    assert_eq!((log.end(), log.list(0..log.end()).len()), (2, 13));
}

#[test]
fn eight_ranges_behind_a_gap_are_remembered() {
    for (early_ranges, held_end) in [(7, 8), (8, 9), (9, 9)] {
        let mut inbound = Inbound::default();
        for start in (1..=early_ranges).chain([0]) {
            inbound.record_range(start..start + 1);
        }
        assert_eq!(inbound.held_end, held_end, "{early_ranges} early ranges");
    }
}

/// Returns the text with which a record lists all operations of a log.
fn listed(log: &Log) -> String {
    Unacknowledged { log, held: &Outbound::default().held }.to_string().replace("; unacknowledged: ", "")
}

#[test]
fn a_record_lists_ten_operations_and_counts_the_rest() {
    let ten = ["x"; 10].join(", ");
    assert_eq!(listed(&log(&[(0, 2); 10])), ten);
    assert_eq!(listed(&log(&[(0, 2); 11])), format!("{ten} and 1 more"));
}

#[test]
fn a_record_shows_forty_bytes_of_an_operation() {
    let forty = "x".repeat(40);
    assert_eq!(listed(&log(&[(0, 1 + 40)])), forty);
    assert_eq!(listed(&log(&[(0, 1 + 41)])), format!("{forty}..."));
}
