//! The oracle's rules for list-append histories.

use std::collections::BTreeSet;

use super::database::{Datatype, KEYS, Mop, Txn};
use super::graph::{Graph, RW, WR, WW};
use super::naive::{AckedMop, Inference, OracleHistory, has_duplicates};
use crate::history::OpKind;

impl OracleHistory<'_> {
    /// Applies the rules for lists. Returns `None` if the order of some key's elements is ambiguous.
    pub(super) fn infer_from_lists(&self) -> Option<Inference> {
        let mut anomalies = self.list_read_anomalies();
        let mut graph = Graph::new(self.txns.len(), Datatype::List);
        self.add_edges_to_reads(&mut graph);

        let mut is_undecidable = false;
        for key in KEYS {
            let order = self.append_order(key)?;
            self.add_edges_to_appends(key, &order, &mut graph);
            if self.has_dirty_update(key, &order) {
                anomalies.insert("dirty-update");
            }
            is_undecidable |= self.has_unwritten(key, &order);
        }
        Some(Inference { anomalies, graph, is_undecidable })
    }

    /// Returns the distinct lists that were read from `key`.
    fn lists_read(&self, key: i64) -> BTreeSet<&[i64]> {
        self.reads().filter(|read| read.mop.key == key).map(|read| read.mop.elements()).collect()
    }

    /// Infers the order of a key's elements from its longest read. If no read saw an element and the key has exactly
    /// one append, that append is the order. Returns `None` if two different lists tie for longest.
    fn append_order(&self, key: i64) -> Option<Vec<i64>> {
        let lists = self.lists_read(key);
        let longest = lists.iter().copied().max_by_key(|list| list.len()).unwrap_or_default();
        let is_tied = lists.iter().any(|&list| list.len() == longest.len() && list != longest);
        if is_tied {
            return None;
        }
        if !longest.is_empty() {
            return Some(first_occurrences(longest));
        }

        let mops = self.possibly_committed().flat_map(|(_, txn)| &txn.mops);
        let appends: Vec<_> = mops.filter(|mop| mop.writes(key)).collect();
        match appends[..] {
            [only] => Some(only.elements().to_vec()),
            _ => Some(Vec::new()),
        }
    }

    /// Returns whether an element of `key` should have a writer, but no transaction reports appending it.
    ///
    /// Every element of `order` should have a writer. If the order is empty and clients tried to append exactly one
    /// element, that element should have one.
    fn has_unwritten(&self, key: i64, order: &[i64]) -> bool {
        let mentioned = self.mentioned_writes(key);
        let elements = if order.is_empty() && mentioned.len() == 1 { &mentioned } else { order };
        elements.iter().any(|&element| !self.txns.iter().any(|txn| txn.wrote(key, element)))
    }

    /// Finds the anomalies that show in a single read, or in a pair of reads.
    fn list_read_anomalies(&self) -> BTreeSet<&'static str> {
        let mut found = BTreeSet::new();
        for read in self.reads() {
            let list = read.mop.elements();
            if has_duplicates(list) {
                found.insert("duplicate-elements");
            }
            if sees_own_future(read) {
                found.insert("future-read");
            }
            if contradicts_own_past(read) {
                found.insert("internal");
            }

            let is_compatible = |other: &[i64]| list.starts_with(other) || other.starts_with(list);
            if !self.lists_read(read.mop.key).into_iter().all(is_compatible) {
                found.insert("incompatible-order");
            }
        }
        found
    }

    /// Returns whether an acknowledged append comes after a failed one in the key's order.
    fn has_dirty_update(&self, key: i64, order: &[i64]) -> bool {
        let writers = order.iter().filter_map(|&element| self.txns.iter().rfind(|txn| txn.wrote(key, element)));
        writers.skip_while(|txn| txn.kind != OpKind::Fail).any(|txn| txn.kind == OpKind::Ok)
    }

    /// Returns the ID of the last transaction that appended `element` to `key` and did not fail.
    fn appender(&self, key: i64, element: i64) -> Option<usize> {
        self.txns.iter().rposition(|txn| txn.kind != OpKind::Fail && txn.wrote(key, element))
    }

    /// Adds a wr edge to each reader from the transaction that appended the last element that it saw.
    fn add_edges_to_reads(&self, graph: &mut Graph) {
        for (reader, txn) in self.possibly_committed() {
            for read in txn.mops.iter().filter(|mop| !mop.is_write) {
                if let Some(&last) = read.elements().last()
                    && let Some(writer) = self.appender(read.key, last)
                    && writer != reader
                {
                    graph.add(writer, reader, WR);
                }
            }
        }
    }

    /// Adds the edges to each transaction that appended to `key`: ww from the writer of the previous element, and rw
    /// from the readers whose list ended with that element.
    fn add_edges_to_appends(&self, key: i64, order: &[i64], graph: &mut Graph) {
        for (to, txn) in self.possibly_committed() {
            for append in txn.mops.iter().filter(|mop| mop.writes(key)) {
                let previous = previous_element(order, append);
                if let Some(previous) = previous
                    && let Some(from) = self.appender(key, previous)
                    && from != to
                {
                    graph.add(from, to, WW);
                }

                for (from, reader) in self.acknowledged() {
                    if from != to && has_read_ending_with(reader, key, previous) {
                        graph.add(from, to, RW);
                    }
                }
            }
        }
    }
}

/// Returns the list without repetitions of an element.
fn first_occurrences(list: &[i64]) -> Vec<i64> {
    let mut distinct = Vec::new();
    for element in list {
        if !distinct.contains(element) {
            distinct.push(*element);
        }
    }
    distinct
}

/// Returns the element before an append. An append that is missing from `order` comes after all its elements.
fn previous_element(order: &[i64], append: &Mop) -> Option<i64> {
    order.iter().take_while(|element| !append.elements().contains(element)).last().copied()
}

/// Returns whether a transaction read a list that ends with `last`, or an empty list if `last` is `None`.
fn has_read_ending_with(txn: &Txn, key: i64, last: Option<i64>) -> bool {
    txn.mops.iter().any(|mop| mop.reads(key) && mop.elements().last().copied() == last)
}

/// Returns whether a read has an element that its own transaction appends later.
fn sees_own_future(read: AckedMop<'_>) -> bool {
    let later_appends = read.txn.mops[read.index..].iter().filter(|mop| mop.writes(read.mop.key));
    later_appends.flat_map(Mop::elements).any(|element| read.mop.elements().contains(element))
}

/// Returns whether a read contradicts the earlier steps of its transaction. The read must return the previous read of
/// the key followed by the transaction's appends since then.
fn contradicts_own_past(read: AckedMop<'_>) -> bool {
    let mut previous_read = None;
    let mut appended = Vec::new();
    for mop in read.earlier_on_key() {
        if mop.is_write {
            appended.extend_from_slice(mop.elements());
        } else {
            previous_read = Some(mop);
            appended.clear();
        }
    }

    match previous_read {
        None => !read.mop.elements().ends_with(&appended),
        // After a nil read, any value is accepted until the transaction itself appends to the key.
        Some(previous) if previous.value.is_none() && appended.is_empty() => false,
        Some(previous) => read.mop.value != Some([previous.elements(), &appended].concat()),
    }
}
