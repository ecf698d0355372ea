//! Verifies that a stored history belongs to the requested workload. Checkers ignore unknown operations, so an empty
//! history, or a history from another workload, would otherwise be reported as valid.

mod fields;

use std::collections::BTreeMap;

use thiserror::Error;

pub use fields::{BadField, with_initial_as_nil};

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{History, NO_TIME, Op, OpKind};
use gossip_gloomers_checker::quote::{quote, truncate_chars};

use super::predicates::{is_list_of, is_pair};
use super::{Data, WorkloadKind};

/// The maximum length of a quoted value, in characters.
const MAX_QUOTED: usize = 60;

/// The reason why a history cannot be checked as this workload.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum WrongWorkload {
    /// The history has no client operations.
    #[error("it contains no client operations, so there is nothing to check")]
    Empty,
    /// An operation has a missing, contradictory or unsupported field.
    #[error(transparent)]
    Field(#[from] BadField),
    /// An operation does not belong to the workload.
    #[error("{op} at index {index} does not belong to the {workload} workload, which expects {known}{others}")]
    Operation {
        /// The index of the operation.
        index: u64,
        /// The operation.
        op: String,
        /// The workload.
        workload: &'static str,
        /// A description of the operations that the workload expects.
        known: &'static str,
        /// A clause that suggests the workloads that the history does match. It may be empty.
        others: String,
    },
}

/// Prepares a stored history for the checker of its workload.
///
/// # Errors
/// Fails if the history is empty, contains operations of another workload, or has fields that cannot be used.
pub fn prepared(workload: WorkloadKind, history: History) -> Result<History, WrongWorkload> {
    let history = completed(workload, fields::normalized(workload.descriptor().data, history)?);
    admit(workload, &history)?;
    Ok(history)
}

/// Checks that all operations in a history belong to the workload.
fn admit(workload: WorkloadKind, history: &History) -> Result<(), WrongWorkload> {
    if history.client_ops().next().is_none() {
        return Err(WrongWorkload::Empty);
    }
    let Some(op) = first_foreign_op(workload, history) else { return Ok(()) };

    let value = quote(&op.value.to_string());
    Err(WrongWorkload::Operation {
        index: op.index,
        op: format!(":{} :{} {}", op.kind.name(), quote(&op.f), truncate_chars(&value, MAX_QUOTED)),
        workload: workload.name(),
        known: workload.descriptor().operations,
        others: suggest_workloads(history),
    })
}

/// Returns the first client operation that does not belong to the workload.
fn first_foreign_op(workload: WorkloadKind, history: &History) -> Option<&Op> {
    let owns = workload.descriptor().owns;
    history.client_ops().map(|(_, op)| op).find(|op| !owns(op))
}

/// Returns a clause such as `; try -w g-set`, or an empty string if the history matches no workload.
fn suggest_workloads(history: &History) -> String {
    // The custom workload matches every history.
    let matching: Vec<_> = WorkloadKind::all()
        .filter(|&workload| workload != WorkloadKind::Custom && first_foreign_op(workload, history).is_none())
        .map(WorkloadKind::name)
        .collect();
    if matching.is_empty() { String::new() } else { format!("; try -w {}", matching.join(" or -w ")) }
}

/// Adds the keys or invocations that the workload's checker needs and that other tools may omit.
fn completed(workload: WorkloadKind, history: History) -> History {
    let adapted = match workload.descriptor().data {
        Data::Registers => with_key(&history),
        Data::Lists | Data::Versions => with_invocations(&history),
        Data::Nothing | Data::Ids | Data::Set | Data::Counter | Data::Logs | Data::Opaque => None,
    };
    adapted.unwrap_or(history)
}

/// If the history is for a single register, so that its operations have no keys, returns a copy in which every
/// operation has the key `register`.
fn with_key(history: &History) -> Option<History> {
    if !history.client_ops().all(|(_, op)| is_keyless_register_op(op)) {
        return None;
    }

    let mut ops = history.ops().to_vec();
    for op in ops.iter_mut().filter(|op| op.is_client()) {
        let value = std::mem::take(&mut op.value);
        op.value = Value::Vector(vec![Value::keyword("register"), value]);
    }
    Some(ops.into_iter().collect())
}

/// Returns whether an operation reads or writes a scalar, or swaps one scalar for another.
fn is_keyless_register_op(op: &Op) -> bool {
    let is_scalar = |value: &Value| value.items().is_none() && value.entries().is_none();
    match &*op.f {
        "read" | "write" => is_scalar(&op.value),
        "cas" => is_pair(&op.value) && is_list_of(&op.value, is_scalar),
        _ => false,
    }
}

/// If the history has no invocations, returns a copy with invocations added. Each invocation is placed as early as its
/// process allows, so that the copy implies no real-time order that the original lacks.
fn with_invocations(history: &History) -> Option<History> {
    if history.invocation_count() > 0 {
        return None;
    }

    // A process is idle from the start of the history, and again right after each of its completions.
    let mut idle_since = BTreeMap::new();
    let mut invocations_before: BTreeMap<usize, Vec<Op>> = BTreeMap::new();
    for (position, completion) in history.client_ops() {
        let earliest = idle_since.entry(completion.process).or_insert(0);
        let invocation = Op { kind: OpKind::Invoke, time: NO_TIME, ..completion.clone() };
        invocations_before.entry(*earliest).or_default().push(invocation);
        *earliest = position + 1;
    }

    let mut ops = Vec::new();
    for (position, op) in history.ops().iter().enumerate() {
        if let Some(invocations) = invocations_before.remove(&position) {
            ops.extend(invocations);
        }
        ops.push(op.clone());
    }
    Some(ops.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use gossip_gloomers_checker::check::testing::history;

    use super::*;

    fn refused(workload: WorkloadKind, lines: &[&str]) -> String {
        admit(workload, &history(lines)).expect_err("foreign").to_string()
    }

    /// A sample history for each workload.
    const SAMPLES: [(WorkloadKind, &[&str]); 13] = [
        (WorkloadKind::Echo, &["0 invoke echo 1", "0 ok echo {:echo 1}"]),
        (WorkloadKind::UniqueIds, &["0 invoke generate nil", "0 ok generate 1"]),
        (WorkloadKind::Broadcast, &["0 invoke broadcast 1", "0 ok broadcast 1", "0 invoke read nil", "0 ok read [1]"]),
        (WorkloadKind::GSet, &["0 invoke add 1", "0 ok add 1", "0 invoke read nil", "0 ok read [1]"]),
        (WorkloadKind::PnCounter, &["0 invoke add -1", "0 ok add -1", "0 invoke read nil", "0 ok read -1"]),
        (WorkloadKind::GCounter, &["0 invoke add 1", "0 info add 1", "5 invoke read nil", "5 ok read 1"]),
        (
            WorkloadKind::Kafka,
            &["0 invoke send [[:send \"9\" 1]]", "0 ok send [[:send \"9\" [0 1]]]", "0 invoke crash nil"],
        ),
        (WorkloadKind::LinKv, &["0 invoke cas [0 [1 2]]", "0 fail cas [0 [1 2]]", "0 invoke read [0 nil]"]),
        (
            WorkloadKind::TxnListAppend,
            &["0 invoke txn [[:append 1 1] [:r 1 nil]]", "0 ok txn [[:append 1 1] [:r 1 [1]]]"],
        ),
        (WorkloadKind::TxnRwRegister, &["0 invoke txn [[:w 1 1] [:r 1 nil]]", "0 ok txn [[:w 1 1] [:r 1 1]]"]),
        (WorkloadKind::Bank, &["0 invoke transfer {:from 0, :to 1, :amount 2}", "1 ok read {0 1, 1 nil}"]),
        (WorkloadKind::Mutex, &["0 invoke acquire nil", "0 ok acquire {:token 7}", "0 invoke release [1 nil]"]),
        (WorkloadKind::Queue, &["0 invoke enqueue 1", "1 ok dequeue nil", "2 info drain nil", "3 ok drain []"]),
    ];

    #[test]
    fn only_its_own_workload_accepts_a_history() {
        for (own, lines) in SAMPLES {
            for (other, _) in SAMPLES {
                // A g-counter history is also a valid pn-counter history.
                let both = own == WorkloadKind::GCounter && other == WorkloadKind::PnCounter;
                assert_eq!(admit(other, &history(lines)).is_ok(), own == other || both, "{own:?} as {other:?}");
            }
        }
    }

    #[test]
    fn malformed_values_of_locks_queues_and_banks_are_rejected() {
        let cases = [
            (WorkloadKind::Mutex, "0 invoke acquire {:lock 1}"),
            (WorkloadKind::Mutex, "0 invoke release [1]"),
            (WorkloadKind::Queue, "0 invoke enqueue nil"),
            (WorkloadKind::Queue, "0 ok drain nil"),
            (WorkloadKind::Bank, "0 invoke transfer {:from 0, :amount 1}"),
            (WorkloadKind::Bank, "0 invoke transfer {:from 0, :to 1, :amount 0.5}"),
            (WorkloadKind::Bank, "0 ok read nil"),
            (WorkloadKind::Bank, "0 ok read [[0 5] [1 5]]"),
            (WorkloadKind::Bank, "0 ok read {0 \"5\"}"),
        ];
        for (workload, line) in cases {
            assert!(admit(workload, &history(&[line])).is_err(), "{line}");
        }
    }

    #[test]
    fn the_error_names_the_operation_and_the_workloads_that_have_it() {
        let error = refused(WorkloadKind::LinKv, SAMPLES[2].1);
        let wanted = ":invoke :broadcast 1 at index 0 does not belong to the lin-kv workload, which expects \
                      :read [key value], :write [key value] and :cas [key [from to]]; try -w broadcast";
        assert_eq!(error, wanted);
        let long = format!("0 invoke dance {:?}", "x".repeat(1_000));
        assert!(refused(WorkloadKind::Echo, &[&long]).len() < 200, "the quoted value is shortened");
    }

    #[test]
    fn a_history_without_client_operations_is_rejected() {
        assert_eq!(admit(WorkloadKind::Echo, &history(&[])), Err(WrongWorkload::Empty));
        let nemesis = history(&[":nemesis info start-partition :one"]);
        assert_eq!(admit(WorkloadKind::Broadcast, &nemesis), Err(WrongWorkload::Empty));
    }
}
