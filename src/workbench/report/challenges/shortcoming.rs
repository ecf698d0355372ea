//! Checks what a challenge requires beyond Maelstrom's verdict: nodes must store writes and replicate them.
//!
//! Maelstrom accepts a transaction that reads nothing, because it could have been ordered before every write.

use std::collections::BTreeSet;

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{History, OpKind};
use gossip_gloomers_simulator::judge::CheckOutcome;
use gossip_gloomers_simulator::runner::{Convergence, Divergence};

/// The minimum number of reads needed to conclude that the nodes store nothing if no read returns a value. A register
/// is written 16 times before it is retired, so only one read in 17 precedes the first write.
const MIN_READS: usize = 100;

/// The reason why a valid test does not meet a challenge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Shortcoming {
    /// The judge found that the run was inconclusive, or that nodes stalled or flooded the network.
    Caveat(CheckOutcome),
    /// The built-in nodes served far fewer operations than requested.
    TooFewOperations,
    /// No transaction ever read another transaction's write.
    NothingStored,
    /// No register ended up with the same value on all nodes.
    NothingReplicated,
    /// The program failed a second test, in which its threads were preempted. Holds the reason.
    Preempted(String),
}

impl Shortcoming {
    /// Returns a few words for the table.
    pub fn text(&self) -> &'static str {
        match self {
            Self::Caveat(caveat) => caveat.check.caveat_word(),
            Self::TooFewOperations => "too few operations",
            Self::NothingStored => "no value was ever read",
            Self::NothingReplicated => "no value was replicated",
            Self::Preempted(_) => "fails when preempted",
        }
    }

    /// Finds a shortcoming in a run's transactions, regardless of the verdict. Replicas are compared only in virtual
    /// time.
    pub fn of(history: &History, convergence: Option<&Convergence>) -> Option<Self> {
        let shares_nothing = matches!(convergence, Some(Convergence::Different(Divergence::Values { equal: 0, .. })));
        match reads(history) {
            Reads::Few => None,
            Reads::Empty => Some(Self::NothingStored),
            Reads::Found => shares_nothing.then_some(Self::NothingReplicated),
        }
    }
}

/// Whether transactions observed each other's writes.
#[derive(Debug, PartialEq, Eq)]
enum Reads {
    /// There were too few reads to tell.
    Few,
    /// No read returned another transaction's write.
    Empty,
    /// At least one read returned another transaction's write.
    Found,
}

fn reads(history: &History) -> Reads {
    let written: BTreeSet<_> = history.pairs().flat_map(|(invoked, _)| steps("w", &invoked.value)).collect();
    let (mut count, mut is_found) = (0, false);
    for (invoked, completed) in history.pairs() {
        let Some(completed) = completed.filter(|op| op.kind == OpKind::Ok) else { continue };
        let own: Vec<_> = steps("w", &invoked.value).collect();
        is_found |= steps("r", &completed.value).any(|read| written.contains(&read) && !own.contains(&read));
        count += steps("r", &invoked.value).count();
    }
    match is_found {
        _ if count < MIN_READS => Reads::Few,
        true => Reads::Found,
        false => Reads::Empty,
    }
}

/// Returns the key and value of each micro-operation of kind `f` (`r` or `w`) in a transaction.
fn steps<'a>(f: &'a str, txn: &'a Value) -> impl Iterator<Item = (i64, Option<i64>)> + 'a {
    let steps = if let Value::Vector(steps) = txn { steps.as_slice() } else { &[] };
    steps.iter().filter_map(move |step| {
        let Value::Vector(parts) = step else { return None };
        let is_wanted_kind = parts.first()?.as_keyword() == Some(f);
        Some((parts.get(1)?.as_int()?, parts.get(2)?.as_int())).filter(|_| is_wanted_kind)
    })
}

#[cfg(test)]
mod tests {
    use gossip_gloomers_checker::check::testing::history;

    use super::*;

    /// Returns a history with one write, followed by 100 transactions that each read `value`.
    fn found(value: &str) -> History {
        let read = ["1 invoke txn [[:r 5 nil]]".to_owned(), format!("1 ok txn [[:r 5 {value}]]")];
        let lines = std::iter::repeat_n(read, MIN_READS).flatten().collect::<Vec<_>>();
        let write = ["0 invoke txn [[:w 5 1] [:r 5 nil]]", "0 ok txn [[:w 5 1] [:r 5 1]]"];
        history(&write.into_iter().chain(lines.iter().map(String::as_str)).collect::<Vec<_>>())
    }

    #[test]
    fn nodes_must_store_and_replicate_writes() {
        let early = history(&["0 invoke txn [[:r 5 nil]]", "0 ok txn [[:r 5 nil]]"]);
        let echo = history(&["0 invoke echo \"a\"", "0 ok echo \"a\""]);
        let different = |equal| {
            let unique_values = [("n0".to_owned(), Vec::new()), ("n1".to_owned(), Vec::new())];
            Some(Convergence::Different(Divergence::Values { key: Value::Int(5), unique_values, equal }))
        };
        for (history, convergence, expected) in [
            (found("nil"), Some(Convergence::Equal), Some(Shortcoming::NothingStored)),
            // No transaction wrote 2.
            (found("2"), None, Some(Shortcoming::NothingStored)),
            (found("1"), different(0), Some(Shortcoming::NothingReplicated)),
            (found("1"), different(1), None),
            (found("1"), None, None),
            (early, different(0), None),
            (echo, different(0), None),
        ] {
            assert_eq!(Shortcoming::of(&history, convergence.as_ref()), expected, "{convergence:?}");
        }
    }
}
