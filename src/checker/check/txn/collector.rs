//! Collects the anomalies of a history.

use std::collections::BTreeMap;

use super::TxnHistory;
use super::anomaly::{Anomaly, CycleRule};
use super::case::{Component, CycleEdge, EdgeEvidence, TxnCase, TxnCycle};
use super::cycles::{CycleSearchResult, CycleSearchTimeout, GraphCycle, search};
use super::graph::Graph;

/// The maximum number of cases per anomaly that get an explanation.
pub(super) const MAX_EXPLAINED: usize = 3;

/// The cases found, grouped by anomaly.
pub(super) type CasesByAnomaly = BTreeMap<Anomaly, Vec<TxnCase>>;

/// Accumulates the anomalies found in a history.
pub(super) struct Collector<'a> {
    input: TxnHistory<'a>,
    pub(super) found: CasesByAnomaly,
    /// The progress of the search for cycles, if it did not finish.
    pub(super) unsearched: Option<CycleSearchTimeout>,
}

impl<'a> Collector<'a> {
    pub(super) const fn new(input: TxnHistory<'a>) -> Self {
        Self { input, found: BTreeMap::new(), unsearched: None }
    }

    pub(super) fn add(&mut self, anomaly: Anomaly, case: TxnCase) {
        self.found.entry(anomaly).or_default().push(case);
    }

    /// Searches `graph`, and adds its cycles and the components that violate a rule. An empty graph and a search that
    /// times out are recorded as anomalies too. `explain_edge` supplies the evidence for an edge.
    pub(super) fn add_cycles(&mut self, graph: &Graph, explain_edge: impl Fn(u32, u32, u8) -> Option<EdgeEvidence>) {
        if graph.is_empty() {
            self.add(Anomaly::EmptyGraph, TxnCase::EmptyGraph);
        }

        let CycleSearchResult { cycles, components, unsearched } = search(graph, self.input.budget);
        self.unsearched = unsearched;
        if let Some(progress) = unsearched {
            self.add(Anomaly::Timeout, TxnCase::SearchTimeout(progress));
        }

        for (rule, txn_ids) in components {
            self.add(rule.anomaly, component_case(self.input, rule, &txn_ids));
        }
        for cycle in cycles {
            self.add(cycle.anomaly, cycle_case(self.input, &cycle, &explain_edge));
        }
    }
}

/// Creates the case for a strongly connected component that violates `rule`.
fn component_case(input: TxnHistory<'_>, rule: &'static CycleRule, txn_ids: &[u32]) -> TxnCase {
    let ops = input.history.ops();
    let mut indices: Vec<u64> = txn_ids.iter().map(|txn_id| ops[input.transactions.txn(*txn_id).end].index).collect();
    indices.sort_unstable();

    let first = txn_ids.iter().take(MAX_EXPLAINED).map(|txn_id| input.op(*txn_id)).collect();
    TxnCase::Component(Component { rule, indices, first })
}

/// Creates the case for a cycle. `explain_edge` takes the source, the target and the label of an edge.
fn cycle_case(
    input: TxnHistory<'_>,
    cycle: &GraphCycle,
    explain_edge: impl Fn(u32, u32, u8) -> Option<EdgeEvidence>,
) -> TxnCase {
    let mut transactions = Vec::with_capacity(cycle.labels.len());
    let mut edges = Vec::with_capacity(cycle.labels.len());
    // The cycle repeats its first transaction at the end, so every label lies between two transactions.
    for (index, &label) in cycle.labels.iter().enumerate() {
        let from = cycle.transactions[index];
        let to = cycle.transactions[index + 1];
        let target_invocation = input.history.ops()[input.transactions.txn(to).begin].clone();
        transactions.push(input.op(from));
        edges.push(CycleEdge { label, evidence: explain_edge(from, to, label), target_invocation });
    }
    TxnCase::Cycle(TxnCycle { transactions, edges })
}
