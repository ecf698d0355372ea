//! Checks txn-list-append and txn-rw-register histories by analyzing their dependency graph (Kingsbury & Alvaro,
//! *Elle*, 2020; protocol §13.7 to §13.9).
//!
//! A cycle means that no serial order of the transactions explains their reads. The edge types in the cycle determine
//! the anomaly, and the requested consistency models determine which anomalies are prohibited. The top-level result
//! keys match Maelstrom's. The `:gloomers` key holds the anomalies that Maelstrom does not detect, and explanations of
//! all anomalies.

mod anomaly;
mod append;
mod case;
mod collector;
mod cycles;
mod graph;
mod guarantees;
mod models;
mod own_writes;
mod register;
mod report;
mod steps;
mod transactions;
mod visibility;

use std::collections::BTreeMap;
use std::mem::{Discriminant, discriminant};
use std::ops::Range;

use anomaly::{AnomalySet, ExtraOrder};
use collector::{CasesByAnomaly, Collector};
use graph::{Edges, Graph, PROCESS};
use guarantees::ExtraChecks;
use register::{EXTENDED_PREFERENCE, MAELSTROM_PREFERENCE, RegisterAnalysis};
use report::AnomalyVerdict;
use transactions::{Transactions, Txn};
use visibility::Examined;

pub use anomaly::Anomaly;
pub use case::{CycleEdge, ReadAnomaly, TxnCase};
pub use graph::{REALTIME, RW};
pub use report::TxnReport;
pub use transactions::TxnWorkload;

use super::{Caveat, CheckError, CheckerOptions, SearchBudget, Verdict, quoted};
use crate::edn::Value;
use crate::history::{History, OpKind};

/// The maximum number of edges in a graph. This many take about 500 MB. A transaction normally has only a few edges,
/// unless many transactions read the initial state or a version that many others overwrote.
const MAX_EDGES: usize = 20_000_000;

/// An analysis stops collecting edges beyond this count, because [`bounded_graph`] is certain to reject them.
const MAX_COLLECTED_EDGES: usize = 2 * MAX_EDGES;

/// The model that is checked by default, as in Maelstrom.
pub const DEFAULT_MODEL: &str = "strict-serializable";

/// Checks that every name is a known consistency model.
///
/// # Errors
/// Fails on an unknown name. The error message lists the known names.
pub fn check_models(names: &[String]) -> Result<(), CheckError> {
    prohibited_anomalies(names).map(drop)
}

/// Returns the names of all consistency models, sorted.
#[must_use]
pub fn model_names() -> Vec<&'static str> {
    models::names().into_iter().collect()
}

/// Checks a list-append history.
///
/// # Errors
/// Fails if a model is unknown, or if the history contains anything other than reads and appends of unique elements.
pub fn check_append(history: &History, models: &[String], budget: &SearchBudget) -> Result<TxnReport, CheckError> {
    let options =
        CheckerOptions { consistency_models: models.to_vec(), budget: budget.clone(), ..CheckerOptions::default() };
    check(history, TxnWorkload::Append, &options)
}

/// Checks a read-write register history under both Maelstrom's rules and the extended rules. The extended rules also
/// use what the `options` say about the test.
///
/// # Errors
/// Fails if a model is unknown, or if the history contains anything other than reads and writes of unique values.
pub fn check_register(history: &History, options: &CheckerOptions) -> Result<TxnReport, CheckError> {
    check(history, TxnWorkload::Register, options)
}

/// Checks a history under Maelstrom's rules and under the extended rules.
///
/// If Maelstrom's rules cannot be applied to the history, their error is returned, unless the extended rules found an
/// anomaly. The report then contains that anomaly, and Maelstrom's verdict is unknown.
fn check(history: &History, workload: TxnWorkload, options: &CheckerOptions) -> Result<TxnReport, CheckError> {
    let default_models = [DEFAULT_MODEL.to_owned()];
    let models = if options.consistency_models.is_empty() { &default_models[..] } else { &options.consistency_models };
    let mut prohibited = prohibited_anomalies(models)?;
    let transactions = Transactions::new(history, workload)?;
    let replication = if options.has_one_node { Replication::Impossible } else { Replication::Possible };
    let input = TxnHistory { history, transactions: &transactions, workload, budget: &options.budget, replication };

    let mut extra_checks = ExtraChecks::for_models(models, workload, visibility::limits(&transactions));
    if options.requires_current_reads {
        extra_checks.require_current_reads();
    }
    let (extended_cases, examined) = extended_anomalies(input, &prohibited, &extra_checks);
    if !examined.skipped.is_empty() {
        let keys = examined.skipped.iter().map(|key| quoted(transactions.key(*key)));
        extra_checks.caveats.push(Caveat::AmbiguousKeys(keys.collect()));
    }

    let maelstrom_report = match workload {
        TxnWorkload::Append => judge_append(input, &prohibited),
        TxnWorkload::Register => judge_register(input, &prohibited),
    };
    let mut report = match maelstrom_report {
        Ok(report) => report,
        Err(problem) if extended_cases.is_empty() => return Err(problem),
        Err(problem) => TxnReport::undecided(workload, &problem),
    };
    // `extend` computes the extended verdict, which depends on this field and on the adjustments below.
    report.has_checked_guarantees = examined.has_read && !extra_checks.prohibited.is_empty();

    // Under models that allow internal anomalies, the extended rules report only the reads that miss a write of their
    // own transaction. Every model forbids those.
    if !checks_internal(&prohibited, &extra_checks) && extended_cases.contains_key(&Anomaly::Internal) {
        report.prepare_for_missed_own_writes();
        prohibited.insert(Anomaly::Internal);
    }
    report.extend(extended_cases, &prohibited, extra_checks);
    Ok(report)
}

/// Checks a list-append history under Maelstrom's rules.
fn judge_append(input: TxnHistory<'_>, prohibited: &AnomalySet) -> Result<TxnReport, CheckError> {
    let transactions = input.transactions;
    reject_duplicate_writes(transactions)?;
    let analysis = append::AppendAnalysis::new(transactions);

    let mut collector = Collector::new(input);
    let graph = analysis.graph(extra_edges(transactions, prohibited))?;
    collector.add_cycles(&graph, |from, to, label| analysis.explain_edge(from, to, label));
    // The graph can be very large, and the remaining checks do not need it.
    drop(graph);
    append::find(&analysis, input, &mut collector);

    let mut report = TxnReport::from_collector(collector, TxnWorkload::Append, prohibited);
    // Elle gives up on a history in which an element has no writer.
    if let Some((key, element)) = analysis.unwritten() {
        let key = quoted(transactions.key(key));
        let element = quoted(transactions.value(element));
        report.maelstrom = AnomalyVerdict::unknown();
        report.error = Some(format!(
            "element {element} of key {key} appears in a read or a request, but no reply reports that it was appended"
        ));
    }
    Ok(report)
}

/// Checks a register history twice: with the version order that Maelstrom infers, and with the extended order.
fn judge_register(input: TxnHistory<'_>, prohibited: &AnomalySet) -> Result<TxnReport, CheckError> {
    reject_mixed_key_types(input.transactions)?;
    let analysis = RegisterAnalysis::new(input.transactions)?;

    let collector = register_anomalies(input, &analysis, prohibited, &MAELSTROM_PREFERENCE)?;
    let mut report = TxnReport::from_collector(collector, TxnWorkload::Register, prohibited);
    let has_timed_out = report.error.is_some();
    if !has_timed_out {
        // For registers, Maelstrom reports an empty graph as invalid rather than unknown.
        report.maelstrom.verdict = Verdict::from(report.maelstrom.reported.is_empty());
    }

    report.extended_found = extended_register_anomalies(input, analysis, prohibited)?;
    Ok(report)
}

/// Finds register anomalies with a more complete version order than Maelstrom's.
///
/// The first search adds process order to `analysis`, and real-time order if the models require it. If it finds no
/// violation, a second search may add the update order, which follows from read-modify-write transactions.
fn extended_register_anomalies(
    input: TxnHistory<'_>,
    mut analysis: RegisterAnalysis,
    prohibited: &AnomalySet,
) -> Result<CasesByAnomaly, CheckError> {
    let transactions = input.transactions;
    analysis.add_process_order(transactions);
    if required_order(prohibited) == ExtraOrder::RealTime {
        analysis.add_real_time_order(transactions);
    }
    let found = register_anomalies(input, &analysis, prohibited, &EXTENDED_PREFERENCE)?.found;

    // Cycles that rely on the update order are harder to explain, so any other violation takes precedence.
    let has_violation = found.keys().any(|anomaly| prohibited.contains(anomaly));
    // That order is valid only if the models forbid lost updates in real time, and each value has a single writer.
    let can_order_updates = prohibited.contains(&Anomaly::GSingleItemRealtime) && transactions.written_twice.is_none();
    if has_violation || !can_order_updates {
        return Ok(found);
    }

    let has_grown = analysis.add_update_order();
    if !has_grown {
        return Ok(found);
    }
    match register_anomalies(input, &analysis, prohibited, &EXTENDED_PREFERENCE) {
        Ok(collector) => Ok(collector.found),
        // The graph now has too many edges, but the first search still holds.
        Err(_) => Ok(found),
    }
}

/// Finds all anomalies under the version order of `analysis`. Fails if the graph has too many edges.
fn register_anomalies<'a>(
    input: TxnHistory<'a>,
    analysis: &RegisterAnalysis,
    prohibited: &AnomalySet,
    label_preference: &[u8],
) -> Result<Collector<'a>, CheckError> {
    let transactions = input.transactions;
    let graph = analysis.graph(extra_edges(transactions, prohibited), label_preference)?;

    let mut collector = Collector::new(input);
    collector.add_cycles(&graph, |from, to, label| analysis.explain_edge(transactions, from, to, label));
    register::find(analysis, input, &mut collector);
    Ok(collector)
}

/// Finds the prohibited anomalies that Maelstrom does not detect. Returns their cases, and a summary of which reads the
/// visibility checks were able to examine.
fn extended_anomalies(
    input: TxnHistory<'_>,
    prohibited: &AnomalySet,
    extra_checks: &ExtraChecks,
) -> (CasesByAnomaly, Examined) {
    let mut collector = Collector::new(input);
    steps::invented(input, &mut collector);
    steps::mismatched_replies(input, &mut collector);
    if checks_internal(prohibited, extra_checks) {
        // Elle's check for internal anomalies applies, but it overlooks reads that follow a read of nil.
        steps::reads_after_nil(input, &mut collector);
    } else {
        // The models allow internal anomalies in general, but a transaction must still see its own writes.
        own_writes::find(input, &mut collector);
    }
    let examined = visibility::find(input, &extra_checks.guarantees, &mut collector);
    (collector.found, examined)
}

/// Returns whether the models forbid every read that contradicts an earlier step of its transaction.
fn checks_internal(prohibited: &AnomalySet, extra_checks: &ExtraChecks) -> bool {
    prohibited.contains(&Anomaly::Internal) || extra_checks.implied.contains(&Anomaly::Internal)
}

/// A history and its parsed transactions.
#[derive(Clone, Copy)]
struct TxnHistory<'a> {
    history: &'a History,
    transactions: &'a Transactions,
    workload: TxnWorkload,
    budget: &'a SearchBudget,
    replication: Replication,
}

/// Whether a write can take effect on some node after its transaction has completed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Replication {
    Possible,
    Impossible,
}

/// Returns the anomalies that any of `models` prohibits. Fails on an unknown model.
fn prohibited_anomalies(models: &[String]) -> Result<AnomalySet, CheckError> {
    models::prohibited(models).map_err(|models::UnknownModel(name)| {
        let known = model_names().join(", ");
        CheckError::Invalid(format!("unknown consistency model {name:?}; the known models are {known}"))
    })
}

fn reject_duplicate_writes(transactions: &Transactions) -> Result<(), CheckError> {
    let Some((key, value)) = transactions.written_twice else { return Ok(()) };
    Err(written_twice(&quoted(transactions.key(key)), &quoted(transactions.value(value))))
}

/// Creates the error for a value that was written to the same key twice, so that a read of it has no unique writer.
fn written_twice(key: &str, value: &str) -> CheckError {
    CheckError::Invalid(format!("{value} was written to key {key} more than once"))
}

/// Rejects register keys of mixed types, as Elle does. This happens, for example, if a node returns a numeric key as a
/// string.
fn reject_mixed_key_types(transactions: &Transactions) -> Result<(), CheckError> {
    let Some((first, others)) = transactions.keys.values().split_first() else { return Ok(()) };
    let Some(other) = others.iter().find(|key| key_type(key) != key_type(first)) else { return Ok(()) };
    Err(CheckError::Invalid(format!("the keys {} and {} have different types", quoted(first), quoted(other))))
}

/// Returns the type of a key. All representations of a sequence count as vectors.
fn key_type(key: &Value) -> Discriminant<Value> {
    if matches!(key, Value::Ints(_) | Value::List(_)) {
        return discriminant(&Value::Vector(Vec::new()));
    }
    discriminant(key)
}

/// Returns the strongest order that any prohibited anomaly takes into account.
fn required_order(prohibited: &AnomalySet) -> ExtraOrder {
    let orders = prohibited.iter().map(|anomaly| anomaly.split_order()).map(|(_, order)| order);
    orders.max().unwrap_or(ExtraOrder::None)
}

/// Returns the real-time or process edges, if the models require either order.
fn extra_edges(transactions: &Transactions, prohibited: &AnomalySet) -> Edges {
    match required_order(prohibited) {
        ExtraOrder::None => Edges::new(),
        ExtraOrder::Process => process_edges(transactions),
        ExtraOrder::RealTime => real_time_edges(transactions.numbered()),
    }
}

/// Returns real-time edges from each acknowledged transaction to the transactions invoked after it completed.
/// Transitive edges are omitted, so a transaction has at most one incoming edge per client. The transactions must be in
/// completion order.
fn real_time_edges<'a>(transactions: impl Iterator<Item = (u32, &'a Txn)>) -> Edges {
    let mut invocations: Vec<(usize, u32)> = Vec::new();
    let mut acknowledged: Vec<(u32, &Txn)> = Vec::new();
    for (txn_id, transaction) in transactions {
        invocations.push((transaction.begin, txn_id));
        if transaction.kind == OpKind::Ok {
            assert!(acknowledged.last().is_none_or(|(_, last)| last.end < transaction.end), "not in completion order");
            acknowledged.push((txn_id, transaction));
        }
    }
    invocations.sort_unstable();

    // The frontier is the range of `acknowledged` that needs a direct edge to the next invoked transaction.
    let mut frontier = 0..0;
    let mut edges = Edges::new();
    for (begin, txn_id) in invocations {
        advance_frontier(&mut frontier, &acknowledged, begin);
        for (earlier, _) in &acknowledged[frontier.clone()] {
            edges.push((*earlier, txn_id, REALTIME));
        }
    }
    edges
}

/// Updates `frontier` for a transaction that is invoked at the history position `now`.
///
/// `acknowledged` is in completion order, and `frontier` is the range of it that needs a direct real-time edge to the
/// new transaction. A transaction enters the range when it completes. It leaves once another transaction has both begun
/// and completed after it.
fn advance_frontier(frontier: &mut Range<usize>, acknowledged: &[(u32, &Txn)], now: usize) {
    while let Some((_, newest)) = acknowledged.get(frontier.end)
        && newest.end < now
    {
        frontier.end += 1;
        // A transaction that ended before `newest` began needs no direct edge, because it has a path through `newest`.
        while let Some((_, oldest)) = acknowledged.get(frontier.start)
            && oldest.end < newest.begin
        {
            frontier.start += 1;
        }
    }
}

/// Returns a process edge from each acknowledged transaction to the next one by the same process.
fn process_edges(transactions: &Transactions) -> Edges {
    let mut edges = Edges::new();
    let mut latest_by_process = BTreeMap::new();
    for (txn_id, transaction) in transactions.acknowledged() {
        if let Some(earlier) = latest_by_process.insert(transaction.process, txn_id) {
            edges.push((earlier, txn_id, PROCESS));
        }
    }
    edges
}

/// Builds the graph, or fails if there are more than [`MAX_EDGES`] edges.
fn bounded_graph(vertices: usize, edges: Edges, preference: &[u8]) -> Result<Graph, CheckError> {
    if edges.len() > MAX_EDGES {
        return Err(CheckError::TooManyEdges { limit: MAX_EDGES });
    }
    Ok(Graph::new(vertices, edges, preference))
}

#[cfg(test)]
mod tests;
