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

use std::collections::{BTreeSet, HashMap};

use super::calls::{Register, RegisterCall, RegisterOp};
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

/// Returns a counterexample from which no witness can be removed, unless the budget ends first.
pub(super) fn find(calls: &[RegisterCall], violation: &Unlinearizable, budget: &SearchBudget) -> Counterexample {
    let culprit = violation.call;
    if violation.has_unwritten_value {
        return Counterexample { calls: vec![culprit], is_proof: true };
    }
    // A call that completes after the violation need not have taken effect by then, just like a timed-out call.
    let end = calls[culprit].end();
    let until_then = calls.iter().take_while(|call| call.invocation < end);
    let calls: Vec<_> =
        until_then.map(|call| RegisterCall { completion: call.completion.filter(|at| *at <= end), ..*call }).collect();
    let mut acknowledged: Vec<_> = (0..calls.len()).filter(|call| calls[*call].completion.is_some()).collect();
    acknowledged.sort_by_key(|call| calls[*call].completion);

    let mut finder = Finder { calls: &calls, budget, origins: HashMap::new(), abandoned: 0 };
    let latest = |count: usize| &acknowledged[acknowledged.len().saturating_sub(count)..];
    let mut suffixes = (0..=MAX_WITNESSES.ilog2()).map(|power| latest(1 << power));
    let proof = suffixes.find(|witnesses| finder.is_proof(witnesses));
    let witnesses = proof.map_or_else(|| vec![culprit], |witnesses| finder.reduce(witnesses.to_vec()));
    Counterexample { calls: finder.needed(&witnesses).into_iter().collect(), is_proof: proof.is_some() }
}

/// The writes that a witness may or may not have observed.
#[derive(Debug, Default)]
struct Origins {
    sources: Vec<usize>,
    /// The last relevant write that was overwritten before the witness was invoked, and a call that overwrote it.
    overwritten: Option<[usize; 2]>,
}

impl Origins {
    fn of(calls: &[RegisterCall], witness: usize) -> Self {
        let observer = &calls[witness];
        let (RegisterOp::Read(seen) | RegisterOp::Cas(seen, _)) = observer.effect else {
            return Self::default();
        };
        let last_write = calls.iter().rposition(|call| !call.effect.is_read() && precedes(call, observer));
        let (mut values, mut next) = (vec![seen], 0);
        let (mut sources, mut overwritten) = (Vec::new(), None::<usize>);
        while let Some(&value) = values.get(next) {
            next += 1;
            let earlier = calls.iter().enumerate().take_while(|(_, call)| call.invocation < observer.end());
            for (index, call) in earlier.filter(|(index, call)| *index != witness && call.effect.sets() == Some(value))
            {
                if last_write.is_some_and(|last_write| precedes(call, &calls[last_write])) {
                    overwritten = overwritten.into_iter().chain([index]).max_by_key(|write| calls[*write].end());
                    continue;
                }
                sources.push(index);
                if let (RegisterOp::Cas(expected, _), None) = (call.effect, call.completion)
                    && !values.contains(&expected)
                {
                    values.push(expected);
                }
            }
        }
        Self { sources, overwritten: overwritten.zip(last_write).map(<[usize; 2]>::from) }
    }
}

/// Returns whether `first` was acknowledged before `second` was invoked.
fn precedes(first: &RegisterCall, second: &RegisterCall) -> bool {
    first.completion.is_some_and(|at| at < second.invocation)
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
    /// Returns the witnesses and the calls that they need.
    fn needed(&mut self, witnesses: &[usize]) -> BTreeSet<usize> {
        let calls = self.calls;
        let mut needed: BTreeSet<usize> = witnesses.iter().copied().collect();
        for &witness in witnesses {
            needed.extend(&self.origins.entry(witness).or_insert_with(|| Origins::of(calls, witness)).sources);
        }
        for &witness in witnesses {
            let Origins { sources, overwritten: Some([write, last_write]) } = &self.origins[&witness] else { continue };
            let mut between = needed.range(*write..witness).map(|call| &calls[*call]);
            if !between.any(|it| !it.effect.is_read() && precedes(&calls[*write], it) && precedes(it, &calls[witness]))
            {
                needed.insert(*last_write);
            }
            // Without this write, a stale value would seem to come from nowhere.
            if sources.iter().all(|source| calls[*source].completion.is_none()) {
                needed.insert(*write);
            }
        }
        needed
    }

    /// Returns whether the witnesses and the calls that they need are known to have no linearization.
    fn is_proof(&mut self, witnesses: &[usize]) -> bool {
        if self.abandoned == MAX_ABANDONED_SEARCHES {
            return false;
        }
        let needed = self.needed(witnesses);
        let relaxed = |index: usize| match self.calls[index] {
            call @ RegisterCall { effect: RegisterOp::Cas(_, to), completion: Some(_), .. }
                if !witnesses.contains(&index) =>
            {
                RegisterCall { effect: RegisterOp::Write(to), ..call }
            }
            call => call,
        };
        let calls: Vec<_> = needed.into_iter().map(relaxed).collect();
        let outcome = linearize(&Register, &calls, detail_budget(&calls, self.budget));
        self.abandoned += usize::from(matches!(outcome, SearchOutcome::GaveUp(_)));
        matches!(outcome, SearchOutcome::Violation(_))
    }

    /// Removes ever shorter runs of witnesses from a proof, starting with the oldest.
    fn reduce(&mut self, mut witnesses: Vec<usize>) -> Vec<usize> {
        let mut length = witnesses.len() / 2;
        while length > 0 {
            let mut start = 0;
            while start + 1 < witnesses.len() && !self.budget.is_exhausted() {
                let end = (start + length).min(witnesses.len() - 1);
                let fewer = [&witnesses[..start], &witnesses[end..]].concat();
                if self.is_proof(&fewer) {
                    witnesses = fewer;
                } else {
                    start = end;
                }
            }
            length /= 2;
        }
        witnesses
    }
}
