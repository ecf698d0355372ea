//! Collects the anomalies of a history.

use std::collections::BTreeMap;

use super::TxnHistory;
use super::anomaly::{Anomaly, CycleRule};
use super::case::{self, Component, CycleEdge, EdgeEvidence, TxnCase};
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

    /// Searches `graph` and adds its cycles. `explain_edge` supplies the evidence for an edge.
    pub(super) fn add_cycles(&mut self, graph: &Graph, explain_edge: impl Fn(u32, u32, u8) -> Option<EdgeEvidence>) {
        if graph.is_empty() {
            self.add(Anomaly::EmptyGraph, TxnCase::EmptyGraph);
        }
        let TxnHistory { history, transactions, budget, .. } = self.input;
        let CycleSearchResult { cycles, components, unsearched } = search(graph, budget);
        self.unsearched = unsearched;
        if let Some(unsearched) = unsearched {
            self.add(Anomaly::Timeout, TxnCase::SearchTimeout(unsearched));
        }
        let ops = |numbers: &[u32]| numbers.iter().map(|txn_id| self.input.op(*txn_id)).collect::<Vec<_>>();
        let component = |(rule, numbers): (&'static CycleRule, Vec<u32>)| {
            let mut indices: Vec<u64> =
                numbers.iter().map(|id| history.ops()[transactions.of(*id).end].index).collect();
            indices.sort_unstable();
            let first = ops(&numbers[..numbers.len().min(MAX_EXPLAINED)]);
            (rule.anomaly, TxnCase::Component(Component { rule, indices, first }))
        };
        let cycle = |GraphCycle { anomaly, transactions: numbers, labels }: GraphCycle| {
            let edge = |(pair, label): (&[u32], &u8)| {
                let began = history.ops()[transactions.of(pair[1]).begin].clone();
                CycleEdge { label: *label, evidence: explain_edge(pair[0], pair[1], *label), target_invocation: began }
            };
            let edges = numbers.windows(2).zip(&labels).map(edge).collect();
            (anomaly, TxnCase::Cycle(case::TxnCycle { transactions: ops(&numbers[..labels.len()]), edges }))
        };
        let cases: Vec<_> = components.into_iter().map(component).chain(cycles.into_iter().map(cycle)).collect();
        for (anomaly, case) in cases {
            self.add(anomaly, case);
        }
    }
}
