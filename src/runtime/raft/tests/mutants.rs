//! Replicas with deliberate mistakes, each of which the checks must find within a thousand seeds.

use super::cluster::{Conditions, Haste, Letter, Mutant, Violation};
use super::faults::{conditions, run};
use crate::raft::{Body, Position, Progress, Raft, Role, Session};
use crate::time::Duration;

/// Asserts that some run with the mutant violates a property. A mere crash, such as a bad index, does not count.
fn assert_found(mutant: Mutant) {
    assert_found_in(conditions, mutant);
}

/// Three nodes with disks on a slow network, where elections overlap: what goes wrong in them alone is rare.
fn contended(_: u64) -> Conditions {
    let calm = Conditions::calm(3, Duration::from_millis(100));
    Conditions { has_disks: true, is_constant: false, haste: Haste::Always, ..calm }
}

/// As [`contended`], where voters are restarted.
fn restarting(seed: u64) -> Conditions {
    Conditions { haste: Haste::WithRestarts, ..contended(seed) }
}

/// As [`contended`], where leaders are cut off with commands that nobody else has.
fn cut_off(seed: u64) -> Conditions {
    Conditions { haste: Haste::WithCuts, ..contended(seed) }
}

/// As [`assert_found`], under other conditions.
fn assert_found_in(conditions: fn(u64) -> Conditions, mutant: Mutant) {
    let seed = (0..1000).find(|seed| violates(conditions(*seed), *seed, mutant)).expect("some seed finds it");
    // Without the mutant, the same run must pass.
    run(conditions(seed), seed, Mutant::NONE);
}

fn violates(conditions: Conditions, seed: u64, mutant: Mutant) -> bool {
    std::panic::catch_unwind(|| run(conditions, seed, mutant)).is_err_and(|panic| panic.is::<Violation>())
}

#[test]
fn a_crash_is_not_taken_for_a_finding() {
    assert!(!violates(conditions(0), 0, after_step(|_| panic!("index out of range"))));
}

const fn on_message(change: fn(&mut Raft, &mut Letter)) -> Mutant {
    Mutant { on_message: change, ..Mutant::NONE }
}

const fn after_step(change: fn(&mut Raft)) -> Mutant {
    Mutant { after_step: change, ..Mutant::NONE }
}

#[test]
fn a_vote_that_is_not_stored_is_found() {
    assert_found_in(restarting, Mutant { after_start: |raft| raft.vote = None, ..Mutant::NONE });
}

#[test]
fn a_term_that_is_not_stored_is_found() {
    assert_found_in(restarting, Mutant { after_start: |raft| raft.term = raft.log.last().term, ..Mutant::NONE });
}

#[test]
fn a_vote_for_a_candidate_with_an_older_log_is_found() {
    assert_found(on_message(|_, letter| {
        if let Body::Vote(_, last) = &mut letter.message.body {
            *last = Position { term: u64::MAX, index: u64::MAX };
        }
    }));
}

#[test]
fn a_leader_that_commits_an_entry_of_an_earlier_term_by_counting_is_found() {
    // Without the entry that begins a term, which travels with those of earlier terms.
    let mutant = after_step(|raft| {
        if let Role::Leader(leader) = &raft.role {
            let last = raft.log.last();
            if last.term == raft.term && raft.log.get(last.index).is_some_and(|entry| entry.source.number == 0) {
                raft.log.truncate(last.index);
            }
            let mut matched: Vec<_> = leader.followers.iter().map(|follower| follower.matched).collect();
            matched.sort_unstable();
            raft.commit = raft.commit.max(matched[matched.len() + 1 - raft.quorum()]);
        }
    });
    assert_found_in(cut_off, mutant);
}

#[test]
fn a_read_without_a_majority_is_found() {
    assert_found(after_step(|raft| {
        if let Role::Leader(_) = raft.role {
            raft.requests.confirm(raft.requests.asked, crate::time::Time::ZERO);
        }
    }));
}

#[test]
fn a_node_that_counts_one_holder_too_many_is_found() {
    assert_found(on_message(|_, letter| {
        if let Body::Append(append) = &mut letter.message.body {
            append.holders += 1;
        }
    }));
}

#[test]
fn a_follower_that_reports_entries_that_it_lacks_is_found() {
    assert_found(on_message(|_, letter| {
        if let Body::Report(report) = &mut letter.message.body
            && let Progress::Lacks(index) = report.progress
        {
            report.progress = Progress::Matches(index);
        }
    }));
}

#[test]
fn a_command_that_is_executed_at_each_arrival_is_found() {
    assert_found(after_step(|raft| {
        if let Role::Leader(leader) = &mut raft.role {
            leader.sessions.fill(Session::default());
        }
        raft.sessions.fill(Session::default());
    }));
}

#[test]
fn a_node_that_takes_part_without_its_state_is_found() {
    assert_found(Mutant { pretends: true, ..Mutant::NONE });
}

#[test]
fn a_founder_that_does_not_wait_for_all_votes_is_found() {
    assert_found(after_step(|raft| {
        if let Role::Learner(learner) = &mut raft.role {
            learner.votes[1..].fill(true);
        }
    }));
}

#[test]
fn a_follower_that_joins_pieces_of_two_snapshots_is_found() {
    assert_found(on_message(|raft, letter| {
        if let Body::Snapshot { at, .. } = letter.message.body {
            letter.sum = crc32fast::hash([&*raft.partial.text, &letter.data].concat().as_bytes());
            (raft.partial.at, raft.partial.sum) = (at, letter.sum);
        }
    }));
}
