//! What a challenge demands beyond Maelstrom's verdict: that the clients came to their operations, and that the nodes
//! keep what is written and share it. To a transaction that finds nothing, Maelstrom has no objection: it may have come
//! first.

use std::collections::BTreeSet;

use crate::edn::Value;
use crate::history::{History, OpKind};
use crate::judge::{Check, CheckOutcome};
use crate::runner::{Convergence, Difference};

/// So many reads find something, unless nothing is kept: a register is written 16 times before it is given up, so that
/// one read in 17 comes before the first write.
const ENOUGH_READS: usize = 100;

/// Why a valid test does not meet a challenge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Shortcoming {
    /// The judge found that the run showed nothing, or that nodes stopped for good.
    Caveat(CheckOutcome),
    /// The main phase began far fewer operations than requested.
    TooFewOperations,
    /// No transaction ever read what another had written.
    KeepsNothing,
    /// Not one register was the same on all nodes in the end.
    SharesNothing,
}

impl Shortcoming {
    pub(super) fn text(&self) -> &'static str {
        match self {
            Self::Caveat(caveat) if caveat.check == Check::Progress => "stalled",
            Self::Caveat(_) => "inconclusive",
            Self::TooFewOperations => "too few operations",
            Self::KeepsNothing => "no value was ever read",
            Self::SharesNothing => "no node has values of another",
        }
    }

    /// That of the transactions of a run, whatever the verdict on them. Nodes are compared only in virtual time.
    pub fn of(history: &History, convergence: Option<&Convergence>) -> Option<Self> {
        let shares_nothing = matches!(convergence, Some(Convergence::Different(Difference::Values { equal: 0, .. })));
        match reads(history) {
            Reads::Few => None,
            Reads::Empty => Some(Self::KeepsNothing),
            Reads::Found => shares_nothing.then_some(Self::SharesNothing),
        }
    }
}

/// What transactions read.
#[derive(Debug, PartialEq, Eq)]
enum Reads {
    /// There are too few to tell.
    Few,
    /// Never what another transaction had written.
    Empty,
    /// What another transaction had written.
    Found,
}

fn reads(history: &History) -> Reads {
    let written: BTreeSet<_> = history.pairs().flat_map(|(begun, _)| steps("w", &begun.value)).collect();
    let (mut count, mut is_found) = (0, false);
    for (begun, completed) in history.pairs() {
        let Some(completed) = completed.filter(|op| op.kind == OpKind::Ok) else { continue };
        let own: Vec<_> = steps("w", &begun.value).collect();
        is_found |= steps("r", &completed.value).any(|read| written.contains(&read) && !own.contains(&read));
        count += steps("r", &begun.value).count();
    }
    match is_found {
        _ if count < ENOUGH_READS => Reads::Few,
        true => Reads::Found,
        false => Reads::Empty,
    }
}

/// Key and value of each step of a transaction that reads or writes.
fn steps<'a>(f: &'a str, txn: &'a Value) -> impl Iterator<Item = (i64, Option<i64>)> + 'a {
    let steps = if let Value::Vector(steps) = txn { steps.as_slice() } else { &[] };
    steps.iter().filter_map(move |step| {
        let Value::Vector(parts) = step else { return None };
        let is_meant = parts.first()?.as_keyword() == Some(f);
        Some((parts.get(1)?.as_int()?, parts.get(2)?.as_int())).filter(|_| is_meant)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::tests::history;

    /// A history of a write and a hundred reads in other transactions, which find this.
    fn found(value: &str) -> History {
        let read = ["1 invoke txn [[:r 5 nil]]".to_owned(), format!("1 ok txn [[:r 5 {value}]]")];
        let lines = std::iter::repeat_n(read, ENOUGH_READS).flatten().collect::<Vec<_>>();
        let write = ["0 invoke txn [[:w 5 1] [:r 5 nil]]", "0 ok txn [[:w 5 1] [:r 5 1]]"];
        history(&write.into_iter().chain(lines.iter().map(String::as_str)).collect::<Vec<_>>())
    }

    #[test]
    fn nodes_must_keep_and_share_what_is_written() {
        let early = history(&["0 invoke txn [[:r 5 nil]]", "0 ok txn [[:r 5 nil]]"]);
        let echo = history(&["0 invoke echo \"a\"", "0 ok echo \"a\""]);
        let different = |equal| {
            let alone = [("n0".to_owned(), Vec::new()), ("n1".to_owned(), Vec::new())];
            Some(Convergence::Different(Difference::Values { key: Value::Int(5), alone, equal }))
        };
        for (history, convergence, expected) in [
            (found("nil"), Some(Convergence::Equal), Some(Shortcoming::KeepsNothing)),
            // Nobody wrote that.
            (found("2"), None, Some(Shortcoming::KeepsNothing)),
            (found("1"), different(0), Some(Shortcoming::SharesNothing)),
            (found("1"), different(1), None),
            (found("1"), None, None),
            (early, different(0), None),
            (echo, different(0), None),
        ] {
            assert_eq!(Shortcoming::of(&history, convergence.as_ref()), expected, "{convergence:?}");
        }
    }
}
