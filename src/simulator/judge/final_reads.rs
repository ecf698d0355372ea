//! Checks the final read that every client performs ten seconds after the faults heal.
//!
//! The replica comparison cannot replace this check, because the comparison happens another ten seconds later and does
//! not look for lost values.

use std::collections::BTreeSet;

use gossip_gloomers_checker::check::{Verdict, Violation};
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{History, Op, OpKind};

use super::check_outcome::violation;
use super::{Check, CheckOutcome, Layout, Results};
use crate::runner::TestConfig;
use crate::workload::Agreement;

/// Fails if a final read did not succeed, if two final reads differ, or if all of them lack an acknowledged value.
/// Returns `None` if the workload does not require agreement, if a client program chose the final operations, or if
/// the checker has already rejected the history.
pub(super) fn check(history: &History, config: &TestConfig, results: &Results) -> Option<CheckOutcome> {
    let expected = config.swarm_rules().final_reads;
    if expected == Agreement::None || results.workload.verdict() == Verdict::False {
        return None;
    }
    Some(CheckOutcome::of(Check::FinalReads, first_violation(history, config, expected).as_slice(), &["history.txt"]))
}

/// Finds the first final read that failed or differs from the earlier ones. If all agree, and are `expected` to be
/// complete, looks for a lost write.
fn first_violation(history: &History, config: &TestConfig, expected: Agreement) -> Option<Violation> {
    // The final reads are the last reads of the history, one for each client thread.
    let reads: Vec<_> = history.pairs().filter(|(invocation, _)| invocation.f == "read").collect();
    let final_start = reads.len().checked_sub(config.concurrency)?;
    let (first_read, later_reads) = reads[final_start..].split_first()?;

    match agreed_values(*first_read, later_reads, config) {
        Err(violation) => Some(violation),
        Ok(values) if expected == Agreement::Complete => lost_write(history, config, &values),
        Ok(_) => None,
    }
}

/// The invocation of a read, and its completion if it has one.
type ReadPair<'a> = (&'a Op, Option<&'a Op>);

/// Returns the values that all reads returned. Fails at the first read that did not succeed or returned other values.
fn agreed_values(first: ReadPair<'_>, later: &[ReadPair<'_>], config: &TestConfig) -> Result<BTreeSet<i64>, Violation> {
    let (first_node, first_values) = node_and_values(first, config)?;
    for &read in later {
        let (node, values) = node_and_values(read, config)?;
        if let Some(value) = first_values.symmetric_difference(&values).next() {
            let sentence = format!("the final reads on {first_node} and {node} disagree about {value}");
            return Err(violation("disagree", sentence));
        }
    }
    Ok(first_values)
}

/// Returns the node of a final read and the values that it returned. Fails if the read did not succeed.
fn node_and_values<'a>(read: ReadPair<'_>, config: &'a TestConfig) -> Result<(&'a str, BTreeSet<i64>), Violation> {
    let (invocation, completion) = read;
    let node = node_name(invocation, config);
    match completion {
        Some(op) if op.kind == OpKind::Ok => Ok((node, contents(&op.value))),
        Some(_) | None => Err(violation("failed", format!("the final read on {node} did not succeed"))),
    }
}

/// Finds the first acknowledged write whose value is not among the `final_values`.
fn lost_write(history: &History, config: &TestConfig, final_values: &BTreeSet<i64>) -> Option<Violation> {
    let mut writes = history.client_ops().map(|(_, op)| op).filter(|op| op.f != "read" && op.kind == OpKind::Ok);
    let lost = writes.find(|op| op.value.as_int().is_some_and(|value| !final_values.contains(&value)))?;
    let node = node_name(lost, config);
    Some(violation("lost", format!("{node} acknowledged {}, but no final read returned it", lost.value)))
}

/// Returns the node that a client's operation was sent to.
fn node_name<'a>(op: &Op, config: &'a TestConfig) -> &'a str {
    let index = Layout::of(config).node_of(op).expect("a client performed the operation");
    &config.nodes[index]
}

/// Returns the elements of a set, or the single value of a counter.
fn contents(value: &Value) -> BTreeSet<i64> {
    match value.items() {
        Some(items) => items.filter_map(|item| item.as_int()).collect(),
        None => value.as_int().into_iter().collect(),
    }
}

#[cfg(test)]
mod tests {
    use gossip_gloomers_checker::check::testing::history;

    use super::*;

    #[test]
    fn final_reads_must_succeed_agree_and_have_every_acknowledged_value() {
        let config = TestConfig { nodes: TestConfig::numbered_nodes(2), concurrency: 2, ..TestConfig::default() };
        for (on_n0, on_n1, expected) in [
            ("0 ok read [7]", "1 ok read [7]", None),
            ("0 fail read nil", "1 ok read [7]", Some("the final read on n0 did not succeed")),
            ("0 ok read [7]", "1 info read nil", Some("the final read on n1 did not succeed")),
            ("0 ok read []", "1 ok read [7]", Some("the final reads on n0 and n1 disagree about 7")),
            ("0 ok read []", "1 ok read []", Some("n1 acknowledged 7, but no final read returned it")),
        ] {
            let lines = ["1 invoke add 7", "1 ok add 7", "0 invoke read nil", on_n0, "1 invoke read nil", on_n1];
            let found = first_violation(&history(&lines), &config, Agreement::Complete);
            assert_eq!(found.map(|it| it.sentence).as_deref(), expected);
        }
    }
}
