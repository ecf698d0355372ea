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
use std::mem::discriminant;

use anomaly::AnomalySet;
use collector::{CasesByAnomaly, Collector};
use graph::{Edges, Graph};
use guarantees::ExtraChecks;
use report::AnomalyVerdict;
use transactions::{Transactions, Txn};
use visibility::Examined;

pub use anomaly::Anomaly;
pub use case::{CycleEdge, ReadAnomaly, TxnCase};
use graph::PROCESS;
pub use graph::{REALTIME, RW};
pub use report::TxnReport;
pub use transactions::TxnWorkload;

use super::{Caveat, CheckError, CheckerOptions, SearchBudget, Verdict, quoted};
use crate::edn::Value;
use crate::history::{History, OpKind};

/// The maximum number of edges in a graph. This many take about 500 MB. A transaction normally has only a few edges,
/// unless many transactions read the initial state or a version that many others overwrote.
const MAX_EDGES: usize = 20_000_000;

/// The model that is checked by default, as in Maelstrom.
pub const DEFAULT_MODEL: &str = "strict-serializable";

/// Checks that every name is a known consistency model.
///
/// # Errors
/// Fails on an unknown name. The error message lists the known names.
pub fn check_models(names: &[String]) -> Result<(), CheckError> {
    prohibited(names).map(drop)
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
    check(history, models, budget, TxnWorkload::Append, Replication::Possible)
}

/// Checks a read-write register history under both Maelstrom's rules and the extended rules.
///
/// # Errors
/// Fails if a model is unknown, or if the history contains anything other than reads and writes of unique values.
pub fn check_register(history: &History, models: &[String], budget: &SearchBudget) -> Result<TxnReport, CheckError> {
    check(history, models, budget, TxnWorkload::Register, Replication::Possible)
}

/// Like [`check_register`], but also uses what the `options` say about the test.
///
/// # Errors
/// Fails where [`check_register`] does.
pub fn check_register_with(history: &History, options: &CheckerOptions) -> Result<TxnReport, CheckError> {
    let replication = if options.has_one_node { Replication::Impossible } else { Replication::Possible };
    check(history, &options.consistency_models, &options.budget, TxnWorkload::Register, replication)
}

/// Runs Maelstrom's checks and the extended ones. Extended anomalies are reported even if the former give up.
fn check(
    history: &History,
    models: &[String],
    budget: &SearchBudget,
    workload: TxnWorkload,
    replication: Replication,
) -> Result<TxnReport, CheckError> {
    let mut prohibited = prohibited(models)?;
    let transactions = Transactions::new(history, workload)?;
    let input = TxnHistory { history, transactions: &transactions, workload, budget, replication };
    let default = [DEFAULT_MODEL.to_owned()];
    let models = if models.is_empty() { &default } else { models };
    let mut additions = ExtraChecks::of(models, workload, visibility::limits(&transactions));
    let (extended, examined) = extended_anomalies(input, &prohibited, &additions);
    if !examined.skipped.is_empty() {
        let keys = examined.skipped.iter().map(|key| quoted(transactions.key(*key)));
        additions.caveats.push(Caveat::AmbiguousKeys(keys.collect()));
    }
    let judge = if workload.is_list() { judge_append } else { judge_register };
    let mut report = match judge(input, &prohibited) {
        Ok(report) => report,
        Err(problem) if extended.is_empty() => return Err(problem),
        Err(problem) => TxnReport::undecided(workload, &problem),
    };
    report.has_checked_guarantees = examined.has_read && !additions.prohibited.is_empty();
    if !checks_internal(&prohibited, &additions) && extended.contains_key(&Anomaly::Internal) {
        // The extended order of versions assumes that a transaction sees its own writes, so its cycles mean nothing.
        report.extended_found = report.found.clone();
        // Maelstrom's cases include reads that the models allow.
        report.extended_found.insert(Anomaly::Internal, Vec::new());
        prohibited.insert(Anomaly::Internal);
    }
    report.extend(extended, &prohibited, additions);
    Ok(report)
}

fn judge_append(input: TxnHistory<'_>, prohibited: &AnomalySet) -> Result<TxnReport, CheckError> {
    let transactions = input.transactions;
    reject_duplicate_writes(transactions)?;
    let append = append::AppendAnalysis::new(transactions);
    let mut collector = Collector::new(input);
    let graph = append.graph(extra_edges(transactions, prohibited))?;
    collector.add_cycles(&graph, |from, to, label| append.explain_edge(from, to, label));
    drop(graph);
    append::find(&append, input, &mut collector);
    let mut report = TxnReport::of(collector, TxnWorkload::Append, prohibited);
    if let Some((key, element)) = append.unwritten() {
        let (key, element) = (quoted(transactions.key(key)), quoted(transactions.value(element)));
        report.maelstrom = AnomalyVerdict::none();
        report.error = Some(format!(
            "element {element} of key {key} appears in a read or a request, but no reply reports that it was appended"
        ));
    }
    Ok(report)
}

fn judge_register(input: TxnHistory<'_>, prohibited: &AnomalySet) -> Result<TxnReport, CheckError> {
    let transactions = input.transactions;
    reject_mixed_key_types(transactions)?;
    let register = register::RegisterAnalysis::new(transactions)?;
    let judge = |register: &register::RegisterAnalysis, preference: &[u8]| {
        let mut collector = Collector::new(input);
        let graph = register.graph(extra_edges(transactions, prohibited), preference)?;
        collector.add_cycles(&graph, |from, to, label| register.explain_edge(transactions, from, to, label));
        register::find(register, input, &mut collector);
        Ok::<_, CheckError>(collector)
    };
    let mut report =
        TxnReport::of(judge(&register, &register::MAELSTROM_PREFERENCE)?, TxnWorkload::Register, prohibited);
    if report.error.is_none() {
        // For registers, Maelstrom reports an inconclusive check as invalid rather than unknown.
        report.maelstrom.verdict = Verdict::from(report.maelstrom.reported.is_empty());
    }
    let mut observed = register.with_process_order(transactions);
    if requires_real_time(prohibited) {
        observed.add_real_time_order(transactions);
    }
    let strict = judge(&observed, &register::EXTENDED_PREFERENCE)?;
    report.extended_found = strict.found;
    // These cycles take a longer argument, so they are sought only if there is no plainer anomaly.
    if prohibited.contains(&Anomaly::GSingleItemRealtime)
        && report.extended_found.keys().all(|anomaly| !prohibited.contains(anomaly))
        && transactions.written_twice.is_none()
        && observed.add_update_order()
        && let Ok(further) = judge(&observed, &register::EXTENDED_PREFERENCE)
    {
        report.extended_found = further.found;
    }
    Ok(report)
}

/// Finds the prohibited anomalies that Maelstrom does not detect.
fn extended_anomalies(
    input: TxnHistory<'_>,
    prohibited: &AnomalySet,
    additions: &ExtraChecks,
) -> (CasesByAnomaly, Examined) {
    let mut collector = Collector::new(input);
    steps::invented(input, &mut collector);
    steps::mismatched_replies(input, &mut collector);
    if checks_internal(prohibited, additions) {
        steps::reads_after_nil(input, &mut collector);
    } else {
        own_writes::find(input, &mut collector);
    }
    let examined = visibility::find(input, &additions.guarantees, &mut collector);
    (collector.found, examined)
}

/// Returns whether the models forbid every read that contradicts an earlier step of its transaction.
fn checks_internal(prohibited: &AnomalySet, additions: &ExtraChecks) -> bool {
    prohibited.contains(&Anomaly::Internal) || additions.implied.contains(&Anomaly::Internal)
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

fn prohibited(models: &[String]) -> Result<AnomalySet, CheckError> {
    let default = [DEFAULT_MODEL.to_owned()];
    let models = if models.is_empty() { &default } else { models };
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
    let Some(one) = transactions.keys.values().first() else { return Ok(()) };
    let class = |key: &Value| {
        if let Value::Ints(_) | Value::List(_) = key { discriminant(&Value::Vector(vec![])) } else { discriminant(key) }
    };
    let Some(other) = transactions.keys.values().iter().find(|key| class(key) != class(one)) else { return Ok(()) };
    let (one, other) = (quoted(one), quoted(other));
    Err(CheckError::Invalid(format!("the keys {one} and {other} have different types")))
}

/// Returns whether the models require real-time order.
fn requires_real_time(prohibited: &AnomalySet) -> bool {
    prohibited.iter().any(|anomaly| anomaly.name().ends_with("-realtime"))
}

/// Returns the real-time or process edges, if the models require either order.
fn extra_edges(transactions: &Transactions, prohibited: &AnomalySet) -> Edges {
    let mut edges = Vec::new();
    if requires_real_time(prohibited) {
        realtime(transactions.numbered(), &mut edges);
    } else if prohibited.iter().any(|anomaly| anomaly.name().ends_with("-process")) {
        process(transactions, &mut edges);
    }
    edges
}

/// Adds real-time edges from each acknowledged transaction to the transactions invoked after it completed. Transitive
/// edges are omitted, so a transaction has at most one incoming edge per client. The transactions must be in completion
/// order.
fn realtime<'a>(transactions: impl Iterator<Item = (u32, &'a Txn)>, edges: &mut Edges) {
    let mut begins: Vec<(usize, u32)> = Vec::new();
    let mut completed: Vec<(u32, &Txn)> = Vec::new();
    for (txn_id, transaction) in transactions {
        begins.push((transaction.begin, txn_id));
        if transaction.kind == OpKind::Ok {
            assert!(completed.last().is_none_or(|(_, last)| last.end < transaction.end), "not in completion order");
            completed.push((txn_id, transaction));
        }
    }
    begins.sort_unstable();
    // `completed[first..next]` are the transactions that have completed, and that no completed transaction follows.
    let (mut first, mut next) = (0, 0);
    for (begin, txn_id) in begins {
        while let Some((_, latest)) = completed.get(next).filter(|(_, transaction)| transaction.end < begin) {
            while completed[first].1.end < latest.begin {
                first += 1;
            }
            next += 1;
        }
        for (earlier, _) in &completed[first..next] {
            edges.push((*earlier, txn_id, REALTIME));
        }
    }
}

/// Adds a process edge from each acknowledged transaction to the next one by the same process.
fn process(transactions: &Transactions, edges: &mut Edges) {
    let mut last = BTreeMap::new();
    for (txn_id, transaction) in transactions.acknowledged() {
        if let Some(earlier) = last.insert(transaction.process, txn_id) {
            edges.push((earlier, txn_id, PROCESS));
        }
    }
}

/// Builds the graph, or fails if there are more than [`MAX_EDGES`] edges.
fn bounded(vertices: usize, edges: Edges, preference: &[u8]) -> Result<Graph, CheckError> {
    if edges.len() > MAX_EDGES {
        return Err(CheckError::TooManyEdges { limit: MAX_EDGES });
    }
    Ok(Graph::new(vertices, edges, preference))
}

#[cfg(test)]
mod tests;
