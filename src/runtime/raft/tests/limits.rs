//! Tests each limit of a single replica at its value and one step beyond.

use crate::node::{Addressee, Peer, ReplyTo};
use crate::raft::limits::{HEARTBEAT, MAX_PAYLOAD, MAX_RETAINED_LOG, SNAPSHOT_THRESHOLD};
use crate::raft::log::{Command, Entry, Position, Session, Snapshot, Source};
use crate::raft::message::NUMBERS_END;
use crate::raft::progress::{Follower, Leader, SentChunk};
use crate::raft::replica::Raft;
use crate::raft::requests::{Attempt, RequestKind, Requests};
use crate::raft::role::Role;
use crate::time::{Duration, Time};

const NOW: Time = Time::ZERO;

/// Returns the leader of two nodes, which has applied entries of the given sizes.
fn leader(follower: Follower, entry_sizes: &[usize]) -> Raft {
    let mut raft = Raft::new(0, 2, 1, 1, Duration::ZERO);
    raft.role = Role::Leader(Leader { round: 0, followers: vec![follower; 2], sessions: Vec::new() });
    for size in entry_sizes {
        raft.log.push(Entry { term: 1, source: Source::default(), command: Command::Text(&vec![0; *size]) });
    }
    raft.applied_index = raft.log.last().index;
    raft
}

fn push_command(requests: &mut Requests, size: usize) {
    let from = ReplyTo { sender: Addressee::Peer(Peer::at(1)), msg_id: None, received: NOW };
    requests.push(from, &vec![0; size], RequestKind::Command, NOW);
}

#[test]
fn a_snapshot_is_due_only_beyond_the_threshold_which_is_higher_during_a_transfer() {
    let chunk = SentChunk { offset: 0, sent_at: NOW };
    for (last_chunk, threshold) in [(None, SNAPSHOT_THRESHOLD), (Some(chunk), MAX_RETAINED_LOG)] {
        let follower = Follower { last_chunk, ..Follower::default() };
        assert!(!leader(follower, &[threshold]).needs_snapshot(NOW), "{last_chunk:?}");
        assert!(leader(follower, &[threshold + 1]).needs_snapshot(NOW), "{last_chunk:?}");
    }
}

#[test]
fn the_entries_that_a_live_follower_lacks_are_retained_exactly_up_to_the_limit() {
    for (missing_bytes, base_index) in [(MAX_RETAINED_LOG, 0), (MAX_RETAINED_LOG + 1, 1)] {
        let mut raft = leader(Follower::default(), &[missing_bytes - 1, 1]);
        raft.snapshot.at = Position { term: 1, index: 1 };
        raft.compact(String::new(), NOW);
        assert_eq!(raft.log.base().index, base_index, "{missing_bytes} bytes");
    }
}

#[test]
fn a_follower_is_live_for_less_than_two_heartbeats() {
    let end = NOW + 2 * HEARTBEAT;
    assert!(Follower::default().is_live(end - Duration::from_nanos(1)));
    assert!(!Follower::default().is_live(end));
}

#[test]
fn a_number_in_the_sessions_of_a_snapshot_counts_only_below_the_limit() {
    for (number, expected) in [(NUMBERS_END - 1, NUMBERS_END - 1), (NUMBERS_END, 0)] {
        let mut raft = Raft::new(0, 1, 1, 1, Duration::ZERO);
        raft.snapshot = Snapshot::new(Position::default(), format!("7 {number} \n"));
        raft.apply_snapshot();
        assert_eq!(raft.sessions, [Session { process: 7, number: expected }]);
    }
}

#[test]
fn at_most_64_unacknowledged_entries_are_resent_with_new_ones() {
    let first_after = |sent_index| Follower { sent_index, ..Follower::default() }.first_to_send(0);
    assert_eq!([64, 65].map(first_after), [1, 2]);
}

#[test]
fn at_most_64_earlier_commands_are_resent_with_a_new_one() {
    let mut requests = Requests::new(1);
    let mut submit_one = || {
        push_command(&mut requests, 1);
        requests.submit(Attempt::First, NOW).commands
    };
    for _ in 0..64 {
        submit_one();
    }
    assert_eq!(submit_one(), 1..66);
    assert_eq!(submit_one(), 2..67);
}

#[test]
fn a_submission_holds_commands_exactly_up_to_the_payload_limit_and_at_least_one() {
    for (first_size, commands) in [(MAX_PAYLOAD - 1, 1..3), (MAX_PAYLOAD, 1..2), (MAX_PAYLOAD + 1, 1..2)] {
        let mut requests = Requests::new(1);
        push_command(&mut requests, first_size);
        push_command(&mut requests, 1);
        assert_eq!(requests.submit(Attempt::First, NOW).commands, commands, "{first_size} bytes");
    }
}

#[test]
fn the_retry_timeout_doubles_from_its_minimum_to_its_maximum() {
    // A round trip without any delay gives the shortest timeout.
    let mut requests = Requests::new(1);
    push_command(&mut requests, 1);
    requests.submit(Attempt::First, NOW);
    assert_eq!(requests.retry_at(), Time::from_millis(300));
    requests.on_applied(1, NOW);

    // Without a limit on the exponent, so many timeouts would overflow the factor.
    for milliseconds in [50, 100, 200, 400, 800].into_iter().chain([1000; 40]) {
        assert_eq!(requests.retry_at(), Time::from_millis(milliseconds));
        requests.on_timeout(NOW);
    }
}

#[test]
fn an_incarnation_is_kept_only_if_it_is_beyond_every_read_number_of_the_former_process() {
    const MAX_READS: u64 = 1 << 40;
    const FORMER: u64 = 5 * MAX_READS + 7;
    for (process, expected) in [(FORMER + MAX_READS, FORMER + MAX_READS), (FORMER + MAX_READS - 1, 7 * MAX_READS + 6)] {
        let mut requests = Requests::new(process);
        requests.advance_past(FORMER);
        assert_eq!((requests.process, requests.last_read), (expected, expected));
    }
}
