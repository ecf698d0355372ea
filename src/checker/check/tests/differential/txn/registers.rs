//! The oracle's rules for register histories.

use std::collections::BTreeSet;

use super::database::{Datatype, KEYS, Seen, Txn};
use super::graph::{Graph, RW, WR, WW};
use super::naive::{AckedMop, Inference, OracleHistory};
use crate::check::tests::differential::transitive_closure;

/// Returns the transaction's external read of `key`: its first step on the key, if that step is a read.
fn first_read(txn: &Txn, key: i64) -> Option<&Seen> {
    let first = txn.mops.iter().find(|mop| mop.key == key)?;
    if first.is_write { None } else { Some(&first.value) }
}

/// Returns the last value that the transaction wrote to `key`.
fn last_write(txn: &Txn, key: i64) -> Option<&Seen> {
    txn.mops.iter().rfind(|mop| mop.writes(key)).map(|mop| &mop.value)
}

/// Returns whether a read differs from its transaction's previous step on the key. Any value may follow nil.
fn contradicts_own_past(read: AckedMop<'_>) -> bool {
    let Some(previous) = read.earlier_on_key().last() else { return false };
    previous.value.is_some() && previous.value != read.mop.value
}

/// The known order of one register's versions.
#[derive(Default)]
struct KnownVersions<'a> {
    /// The `(read, written)` pairs of the transactions that read the register and then wrote it, without nil.
    updates: BTreeSet<(&'a Seen, &'a Seen)>,
}

impl KnownVersions<'_> {
    /// Returns whether `earlier` is known to come before `later`. Nil comes before every other version.
    fn precedes(&self, earlier: &Seen, later: &Seen) -> bool {
        if earlier.is_none() { later.is_some() } else { self.updates.contains(&(earlier, later)) }
    }

    /// Returns whether two or more versions form a cycle.
    fn is_cyclic(&self) -> bool {
        let versions: Vec<&Seen> = self.updates.iter().map(|(read, _)| *read).collect();
        let paths = transitive_closure(versions.len(), |from, to| {
            versions[from] != versions[to] && self.precedes(versions[from], versions[to])
        });
        (0..versions.len()).any(|index| paths[index][index])
    }
}

impl OracleHistory<'_> {
    /// Applies the rules for registers. If the updates of any key form a cycle, the updates of all keys are ignored.
    pub(super) fn infer_from_registers(&self) -> Inference {
        let mut anomalies = BTreeSet::new();
        if self.reads().any(contradicts_own_past) {
            anomalies.insert("internal");
        }
        let is_cyclic = KEYS.into_iter().any(|key| self.versions(key).is_cyclic());
        if is_cyclic {
            anomalies.insert("cyclic-versions");
        }

        let mut graph = Graph::new(self.txns.len(), Datatype::Register);
        for key in KEYS {
            let versions = if is_cyclic { KnownVersions::default() } else { self.versions(key) };
            self.add_register_edges(key, &versions, &mut graph);
        }

        let is_undecidable = KEYS.into_iter().any(|key| self.has_ambiguous_read(key));
        Inference { anomalies, graph, is_undecidable }
    }

    /// Orders the versions of `key` by the rule that a transaction's write follows its read.
    fn versions(&self, key: i64) -> KnownVersions<'_> {
        let updates = self
            .acknowledged()
            .filter_map(|(_, txn)| first_read(txn, key).zip(last_write(txn, key)))
            .filter(|(read, written)| read.is_some() && written.is_some())
            .collect();
        KnownVersions { updates }
    }

    /// Returns whether a value that was read from `key` has more than one writer.
    fn has_ambiguous_read(&self, key: i64) -> bool {
        let writer_count = |value| self.acknowledged().filter(|(_, txn)| last_write(txn, key) == Some(value)).count();
        self.acknowledged().filter_map(|(_, txn)| first_read(txn, key)).any(|value| writer_count(value) > 1)
    }

    /// Adds the wr, ww and rw edges on `key` between every pair of acknowledged transactions.
    fn add_register_edges(&self, key: i64, versions: &KnownVersions<'_>, graph: &mut Graph) {
        for (from, source) in self.acknowledged() {
            for (to, target) in self.acknowledged() {
                if let Some(written) = last_write(source, key)
                    && first_read(target, key) == Some(written)
                {
                    graph.add(from, to, WR);
                }

                let Some(new_version) = last_write(target, key) else { continue };
                let is_overwritten = |version| versions.precedes(version, new_version);
                if last_write(source, key).is_some_and(is_overwritten) {
                    graph.add(from, to, WW);
                }
                if first_read(source, key).is_some_and(is_overwritten) {
                    graph.add(from, to, RW);
                }
            }
        }
    }
}
