//! Finds a few calls that prove that a register is not linearizable.
//!
//! Leaving out calls can create a violation: a read has no explanation once its write is gone. A counterexample must
//! therefore stay non-linearizable whichever other calls of the history are added back. It is built from acknowledged
//! *witnesses*. For each witness that observed a value, it also has
//!
//! - every *source*: a write of that value that may have been the last write before the witness, and
//! - a write that overwrote all earlier writes of that value before the witness was invoked.
//!
//! In any linearization of a history that contains these calls, each witness then follows one of its sources, so
//! removing the other calls leaves a linearization. An acknowledged cas that is not a witness counts as a plain write,
//! because its own sources may be missing. An indeterminate cas keeps its condition, so the sources include the writes
//! of the value that it expects.

use std::collections::{BTreeSet, HashMap, VecDeque};

use super::calls::{Register, RegisterCall, RegisterOp};
use super::model::calls_until;
use super::search::{SearchOutcome, linearize};
use super::violation::{Unlinearizable, detail_budget};
use crate::check::SearchBudget;

/// The maximum number of calls, counting back from the violation, among which the witnesses are sought.
pub(super) const MAX_WITNESSES: usize = 1 << 10;
/// The number of searches that may run out of steps before the best counterexample so far is returned.
const MAX_ABANDONED_SEARCHES: usize = 8;

/// The calls that show a violation.
#[derive(Debug)]
pub(super) struct Counterexample {
    /// The calls in invocation order, including the violating call.
    pub(super) calls: Vec<usize>,
    /// Whether the calls prove the violation. Otherwise, they are only the violating call and its sources.
    pub(super) is_proof: bool,
}

/// Finds a small set of calls that proves the violation. The set is minimized as far as the budget allows.
///
/// If no proof is found, the result has only the violating call and the writes that relate to the value it observed,
/// and `is_proof` is false.
pub(super) fn find(calls: &[RegisterCall], violation: &Unlinearizable, budget: &SearchBudget) -> Counterexample {
    let culprit = violation.call;
    if violation.has_unwritten_value {
        return Counterexample { calls: vec![culprit], is_proof: true };
    }

    let calls = calls_until(calls, calls[culprit].end());
    let mut acknowledged: Vec<_> = (0..calls.len()).filter(|call| calls[*call].completion.is_some()).collect();
    acknowledged.sort_by_key(|call| calls[*call].completion);

    // Try the latest 1, 2, 4, … acknowledged calls as witnesses, and reduce the first set that is a proof.
    let mut finder = Finder { calls: &calls, budget, origins: HashMap::new(), abandoned: 0 };
    let mut count = 1;
    while count <= MAX_WITNESSES {
        let latest = &acknowledged[acknowledged.len().saturating_sub(count)..];
        if finder.is_proof(latest) {
            let witnesses = finder.reduce(latest.to_vec());
            return Counterexample { calls: finder.needed_calls(&witnesses).into_iter().collect(), is_proof: true };
        }
        count *= 2;
    }
    Counterexample { calls: finder.needed_calls(&[culprit]).into_iter().collect(), is_proof: false }
}

/// The writes that a witness may or may not have observed.
#[derive(Debug, Default)]
struct Origins {
    /// The writes from which the observed value may stem.
    sources: Vec<usize>,
    /// The last relevant write that was overwritten before the witness was invoked.
    overwritten: Option<OverwrittenWrite>,
}

/// Two writes, of which the first was acknowledged before the second was invoked.
#[derive(Debug, Clone, Copy)]
struct OverwrittenWrite {
    write: usize,
    overwriter: usize,
}

impl Origins {
    /// Finds the writes of the value that `calls[witness]` observed. A write that was certainly overwritten before the
    /// witness began is not a source.
    fn of(calls: &[RegisterCall], witness: usize) -> Self {
        let mut origins = Self::default();
        let observer = &calls[witness];
        let Some(seen) = observer.effect.observes() else { return origins };

        // The last write that precedes the witness has overwritten every write that precedes that write.
        let last_write = calls.iter().rposition(|call| !call.effect.is_read() && precedes(call, observer));
        let invoked_in_time = &calls[..calls.partition_point(|call| call.invocation < observer.end())];

        let mut relevant_values = vec![seen];
        let mut queue = VecDeque::from([seen]);
        while let Some(value) = queue.pop_front() {
            for (write, call) in invoked_in_time.iter().enumerate() {
                if write == witness || call.effect.sets() != Some(value) {
                    continue;
                }
                if let Some(overwriter) = last_write
                    && precedes(call, &calls[overwriter])
                {
                    origins.keep_latest_overwritten(calls, OverwrittenWrite { write, overwriter });
                    continue;
                }

                origins.sources.push(write);
                // An indeterminate cas can take effect only after a write of the value that it expects.
                if let RegisterOp::Cas(expected, _) = call.effect
                    && call.completion.is_none()
                    && !relevant_values.contains(&expected)
                {
                    relevant_values.push(expected);
                    queue.push_back(expected);
                }
            }
        }
        origins
    }

    /// Stores `candidate`, unless the overwritten write that is already stored completed later.
    fn keep_latest_overwritten(&mut self, calls: &[RegisterCall], candidate: OverwrittenWrite) {
        if self.overwritten.is_none_or(|stored| calls[stored.write].end() <= calls[candidate.write].end()) {
            self.overwritten = Some(candidate);
        }
    }
}

/// Returns whether `first` was acknowledged before `second` was invoked.
fn precedes(first: &RegisterCall, second: &RegisterCall) -> bool {
    first.completion.is_some_and(|completion| completion < second.invocation)
}

/// Tests sets of witnesses. Each set is in completion order, and ends with the violating call.
struct Finder<'a> {
    /// The history up to the violation.
    calls: &'a [RegisterCall],
    budget: &'a SearchBudget,
    origins: HashMap<usize, Origins>,
    /// The number of searches that gave up.
    abandoned: usize,
}

impl Finder<'_> {
    /// Returns the indices of all calls that a counterexample with these witnesses must contain.
    ///
    /// Besides the witnesses, these are the writes that each witness may have observed (its sources), and a write that
    /// shows that older writes of the same value were overwritten. The sources are cached in `self.origins`.
    fn needed_calls(&mut self, witnesses: &[usize]) -> BTreeSet<usize> {
        let calls = self.calls;
        let mut needed: BTreeSet<usize> = witnesses.iter().copied().collect();
        for &witness in witnesses {
            let origins = self.origins.entry(witness).or_insert_with(|| Origins::of(calls, witness));
            needed.extend(&origins.sources);
        }

        // Overwriters come second, because a write that is needed anyway may already serve as one.
        for &witness in witnesses {
            let origins = &self.origins[&witness];
            let Some(OverwrittenWrite { write, overwriter }) = origins.overwritten else { continue };
            let has_overwriter = needed.range(write..witness).any(|index| {
                let call = &calls[*index];
                !call.effect.is_read() && precedes(&calls[write], call) && precedes(call, &calls[witness])
            });
            if !has_overwriter {
                needed.insert(overwriter);
            }
            // If no source is acknowledged, include the overwritten write to show where the stale value came from.
            if origins.sources.iter().all(|source| calls[*source].completion.is_none()) {
                needed.insert(write);
            }
        }
        needed
    }

    /// Returns whether the witnesses and the calls that they need are known to have no linearization. Counts the
    /// searches that give up, and stops searching after [`MAX_ABANDONED_SEARCHES`] of them.
    fn is_proof(&mut self, witnesses: &[usize]) -> bool {
        if self.abandoned == MAX_ABANDONED_SEARCHES {
            return false;
        }

        let mut calls = Vec::new();
        for index in self.needed_calls(witnesses) {
            let mut call = self.calls[index];
            // An acknowledged cas that is not a witness counts as a write, because its own sources may be missing.
            if let RegisterOp::Cas(_, to) = call.effect
                && call.completion.is_some()
                && !witnesses.contains(&index)
            {
                call.effect = RegisterOp::Write(to);
            }
            calls.push(call);
        }

        match linearize(&Register, &calls, detail_budget(&calls, self.budget)) {
            SearchOutcome::Violation(_) => true,
            SearchOutcome::Linearizable(_) => false,
            SearchOutcome::GaveUp(_) => {
                self.abandoned += 1;
                false
            }
        }
    }

    /// Shrinks a list of witnesses that proves a violation, in the manner of delta debugging.
    ///
    /// Tries to remove consecutive runs of witnesses, oldest first, and halves the run length after each pass. A
    /// removal is kept if the rest is still a proof. The last witness is the violating call, and is never removed.
    fn reduce(&mut self, mut witnesses: Vec<usize>) -> Vec<usize> {
        let mut run_len = witnesses.len() / 2;
        let culprit = witnesses.pop().expect("a proof ends with the violating call");

        while run_len > 0 {
            let mut start = 0;
            while start < witnesses.len() && !self.budget.is_exhausted() {
                let end = (start + run_len).min(witnesses.len());
                let without_run = [&witnesses[..start], &witnesses[end..], &[culprit]].concat();
                if self.is_proof(&without_run) {
                    witnesses.drain(start..end);
                } else {
                    start = end;
                }
            }
            run_len /= 2;
        }

        witnesses.push(culprit);
        witnesses
    }
}
