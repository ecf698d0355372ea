//! A brute-force oracle that applies Elle's definitions to every pair of transactions and every cycle.

use std::collections::BTreeSet;

use super::database::{Datatype, KEYS, Mop, Seen, Txn};
use super::graph::{Graph, PROCESS, REALTIME, RW, WR, WW};
use crate::check::Verdict;
use crate::history::OpKind;

/// Non-cycle anomalies. Every model prohibits the first two, and most models prohibit all seven. [`INTERNAL`] and
/// [`LOST_UPDATE`] are kept separate because only some models prohibit them.
const FORBIDDEN: [&str; 7] =
    ["duplicate-elements", "cyclic-versions", "G1a", "G1b", "dirty-update", "incompatible-order", "future-read"];
const INTERNAL: &str = "internal";
const LOST_UPDATE: &str = "lost-update";

/// A consistency model. It prohibits the first `forbidden` entries of [`FORBIDDEN`], the anomalies in `others`, and
/// cycles made of `edges`. With `allows_adjacent_rw`, a cycle with two adjacent rw edges is allowed.
pub(super) struct Model {
    pub(super) name: &'static str,
    forbidden: usize,
    others: &'static [&'static str],
    edges: u8,
    allows_adjacent_rw: bool,
}

const fn model(name: &'static str, others: &'static [&'static str], edges: u8) -> Model {
    Model { name, forbidden: FORBIDDEN.len(), others, edges, allows_adjacent_rw: false }
}

/// The models as specified in protocol §13.7.
pub(super) const MODELS: [Model; 11] = [
    Model { forbidden: 2, ..model("read-uncommitted", &[], WW) },
    model("read-committed", &[], WW | WR),
    model("read-atomic", &[INTERNAL], WW | WR),
    model("cursor-stability", &[LOST_UPDATE], WW | WR),
    model("parallel-snapshot-isolation", &[INTERNAL, LOST_UPDATE], WW | WR),
    model("repeatable-read", &[LOST_UPDATE], WW | WR | RW),
    Model { allows_adjacent_rw: true, ..model("snapshot-isolation", &[INTERNAL, LOST_UPDATE], WW | WR | RW) },
    model("serializable", &[INTERNAL, LOST_UPDATE], WW | WR | RW),
    model("strong-session-serializable", &[INTERNAL, LOST_UPDATE], WW | WR | RW | PROCESS),
    Model {
        allows_adjacent_rw: true,
        ..model("strong-snapshot-isolation", &[INTERNAL, LOST_UPDATE], WW | WR | RW | REALTIME)
    },
    model("strict-serializable", &[INTERNAL, LOST_UPDATE], WW | WR | RW | REALTIME),
];

impl Model {
    pub(super) fn forbids_every_cycle(&self) -> bool {
        self.edges & RW != 0 && !self.allows_adjacent_rw && self.others.contains(&INTERNAL)
    }

    fn forbids_a_cycle_in(&self, graph: &Graph) -> bool {
        if self.allows_adjacent_rw {
            graph.has_cycle_without_adjacent_rw(self.edges)
        } else {
            graph.has_cycle(self.edges)
        }
    }

    fn forbids(&self, anomaly: &str) -> bool {
        FORBIDDEN[..self.forbidden].iter().chain(self.others).any(|name| *name == anomaly)
    }
}

/// The oracle's findings for a history.
pub(super) struct Naive {
    pub(super) verdict: Verdict,
    /// Whether the history is too ambiguous to determine its anomalies.
    pub(super) is_undecidable: bool,
    /// The non-cycle anomalies that the checker must report.
    pub(super) reported: BTreeSet<&'static str>,
    /// Every cycle class that occurs.
    pub(super) cycles: BTreeSet<&'static str>,
    /// The anomalies that Maelstrom does not detect.
    pub(super) extended: BTreeSet<&'static str>,
}

impl Naive {
    /// Analyzes a history. Returns `None` if two different lists tie for a key's longest read, which makes the key's
    /// element order ambiguous.
    pub(super) fn new(txns: &[Txn], datatype: Datatype, model: &Model) -> Option<Self> {
        let history = OracleHistory { txns };
        let Inference { mut anomalies, mut graph, is_undecidable } = match datatype {
            Datatype::List => history.infer_from_lists()?,
            Datatype::Register => history.infer_from_registers(),
        };
        anomalies.extend(history.common_anomalies());
        anomalies.retain(|name| model.forbids(name));
        if model.edges & REALTIME != 0 {
            history.add_realtime_edges(&mut graph);
        }
        if model.edges & PROCESS != 0 {
            history.add_process_edges(&mut graph);
        }

        let has_violation = !anomalies.is_empty() || model.forbids_a_cycle_in(&graph);
        let verdict = if is_undecidable {
            Verdict::Unknown
        } else if has_violation {
            Verdict::False
        } else if graph.is_empty {
            empty_graph_verdict(datatype)
        } else {
            Verdict::True
        };

        // An empty graph is reported, but is added only now so that it does not count as a violation above.
        if graph.is_empty {
            anomalies.insert("empty-transaction-graph");
        }
        Some(Self {
            verdict,
            is_undecidable,
            reported: anomalies,
            cycles: graph.cycle_classes(),
            extended: history.extended_anomalies(),
        })
    }
}

/// Returns Maelstrom's verdict on a history without dependencies, which differs between its two workloads.
const fn empty_graph_verdict(datatype: Datatype) -> Verdict {
    match datatype {
        Datatype::List => Verdict::Unknown,
        Datatype::Register => Verdict::False,
    }
}

/// The findings that depend on whether the keys hold lists or registers.
pub(super) struct Inference {
    pub(super) anomalies: BTreeSet<&'static str>,
    /// The ww, wr and rw edges.
    pub(super) graph: Graph,
    /// Whether the writer of some value cannot be determined.
    pub(super) is_undecidable: bool,
}

/// A micro-operation, or step, of an acknowledged transaction.
#[derive(Clone, Copy)]
pub(super) struct AckedMop<'a> {
    pub(super) txn: &'a Txn,
    pub(super) index: usize,
    pub(super) mop: &'a Mop,
}

impl AckedMop<'_> {
    /// Returns the transaction's earlier steps on the same key.
    pub(super) fn earlier_on_key(&self) -> impl Iterator<Item = &Mop> {
        self.txn.mops[..self.index].iter().filter(|mop| mop.key == self.mop.key)
    }
}

/// The transactions of a history in completion order. The ID of a transaction is its index in that order.
pub(super) struct OracleHistory<'a> {
    pub(super) txns: &'a [Txn],
}

impl<'a> OracleHistory<'a> {
    /// Returns the acknowledged transactions with their IDs.
    pub(super) fn acknowledged(&self) -> impl Iterator<Item = (usize, &'a Txn)> {
        self.txns.iter().enumerate().filter(|(_, txn)| txn.kind == OpKind::Ok)
    }

    /// Returns the transactions that did not fail, with their IDs.
    pub(super) fn possibly_committed(&self) -> impl Iterator<Item = (usize, &'a Txn)> {
        self.txns.iter().enumerate().filter(|(_, txn)| txn.kind != OpKind::Fail)
    }

    /// Returns every step of the acknowledged transactions.
    pub(super) fn steps(&self) -> impl Iterator<Item = AckedMop<'a>> {
        self.acknowledged()
            .flat_map(|(_, txn)| txn.mops.iter().enumerate().map(move |(index, mop)| AckedMop { txn, index, mop }))
    }

    /// Returns every read of the acknowledged transactions.
    pub(super) fn reads(&self) -> impl Iterator<Item = AckedMop<'a>> {
        self.steps().filter(|step| !step.mop.is_write)
    }

    /// Returns the elements that are written to `key` in any invocation or completion, once for each mention.
    pub(super) fn mentioned_writes(&self, key: i64) -> Vec<i64> {
        let mops = self.txns.iter().flat_map(|txn| txn.requested.iter().chain(&txn.mops));
        mops.filter(|mop| mop.writes(key)).flat_map(Mop::elements).copied().collect()
    }

    /// Finds the non-cycle anomalies that have the same definition for lists and registers.
    fn common_anomalies(&self) -> BTreeSet<&'static str> {
        let mut found = BTreeSet::new();
        if self.reads().any(|read| self.is_aborted_read(read.mop)) {
            found.insert("G1a");
        }
        if self.reads().any(|read| self.is_intermediate_read(read)) {
            found.insert("G1b");
        }
        if KEYS.into_iter().any(|key| self.has_lost_update(key)) {
            found.insert(LOST_UPDATE);
        }
        found
    }

    /// Returns whether a read saw an element that a failed transaction wrote.
    fn is_aborted_read(&self, read: &Mop) -> bool {
        let mut failed = self.txns.iter().filter(|txn| txn.kind == OpKind::Fail);
        failed.any(|txn| read.elements().iter().any(|&element| txn.wrote(read.key, element)))
    }

    /// Returns whether the last element of a read comes from an intermediate write (G1b). A write is intermediate if
    /// its transaction writes the same key again.
    ///
    /// The write may appear in several requests and replies, and is attributed to the last of them in the history. If
    /// that is the reader's own reply, the read is legal.
    fn is_intermediate_read(&self, read: AckedMop<'_>) -> bool {
        let Some(&element) = read.mop.elements().last() else { return false };
        let has_write = |mops: &[Mop]| has_intermediate_write(mops, read.mop.key, element);

        let request_positions = self.txns.iter().filter(|txn| has_write(&txn.requested)).map(|txn| txn.began_at);
        let reply_positions = self.txns.iter().filter(|txn| has_write(&txn.mops)).map(|txn| txn.ended_at);
        let last_position = request_positions.chain(reply_positions).max();
        last_position.is_some_and(|position| position != read.txn.ended_at)
    }

    /// Returns whether two transactions read the same version of `key`, and then both wrote that key.
    fn has_lost_update(&self, key: i64) -> bool {
        let versions: Vec<_> = self.acknowledged().filter_map(|(_, txn)| updated_version(txn, key)).collect();
        has_duplicates(&versions)
    }

    /// Links each acknowledged transaction to those that began after it, unless a third one lies in between.
    fn add_realtime_edges(&self, graph: &mut Graph) {
        for (from, earlier) in self.acknowledged() {
            for (to, later) in self.txns.iter().enumerate() {
                let is_between = |txn: &Txn| earlier.precedes(txn) && txn.precedes(later);
                if earlier.precedes(later) && !self.txns.iter().any(is_between) {
                    graph.add(from, to, REALTIME);
                }
            }
        }
    }

    /// Links each acknowledged transaction to the next one of its process.
    fn add_process_edges(&self, graph: &mut Graph) {
        for (from, earlier) in self.acknowledged() {
            let next = self.acknowledged().find(|(_, txn)| txn.process == earlier.process && earlier.precedes(txn));
            if let Some((to, _)) = next {
                graph.add(from, to, PROCESS);
            }
        }
    }

    /// Finds the anomalies that Maelstrom does not detect.
    fn extended_anomalies(&self) -> BTreeSet<&'static str> {
        let mut found = BTreeSet::new();
        if self.acknowledged().any(|(_, txn)| without_read_results(&txn.mops) != txn.requested) {
            found.insert("changed-answer");
        }
        for read in self.reads() {
            let written = self.mentioned_writes(read.mop.key);
            if read.mop.elements().iter().any(|element| !written.contains(element)) {
                found.insert("invented-value");
            }
        }
        found
    }
}

pub(super) fn has_duplicates<T: Ord>(items: &[T]) -> bool {
    items.iter().collect::<BTreeSet<_>>().len() < items.len()
}

fn without_read_results(mops: &[Mop]) -> Vec<Mop> {
    mops.iter().map(|mop| if mop.is_write { mop.clone() } else { Mop { value: None, ..*mop } }).collect()
}

/// Returns whether `mops` write `element` to `key`, and then write that key again.
fn has_intermediate_write(mops: &[Mop], key: i64, element: i64) -> bool {
    let Some(index) = mops.iter().position(|mop| mop.is_write_of(key, element)) else { return false };
    mops[index + 1..].iter().any(|mop| mop.writes(key))
}

/// Returns the transaction's first read of `key`, provided that it later writes the key.
fn updated_version(txn: &Txn, key: i64) -> Option<&Seen> {
    let first_read = txn.mops.iter().position(|mop| mop.reads(key))?;
    let is_written_later = txn.mops[first_read..].iter().any(|mop| mop.writes(key));
    if is_written_later { Some(&txn.mops[first_read].value) } else { None }
}
