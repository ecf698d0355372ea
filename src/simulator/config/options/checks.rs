//! The options for the requirements that the checkers apply, and for the transactions that they check.

use gossip_gloomers_checker::check::Availability;

use super::definition::Command::{Check, Swarm, Test};
use super::definition::{Group, OPTION, TestOption};
use super::values::{Refusal, be_positive, is_probability, number, one, parsed, set};
use crate::workload::WorkloadKind;

/// The maximum number of active keys. All are held in memory, although nearly all operations use only about twenty of
/// them.
const MAX_KEYS: u64 = 1_000_000;
/// The maximum number of operations in a transaction. At this length, a message is about a megabyte long.
const MAX_TXN_LENGTH: u64 = 10_000;

pub(super) const OPTIONS: &[TestOption] = &[
    TestOption {
        name: "availability",
        value: Some("A"),
        commands: &[Test, Swarm, Check],
        group: Group::Verdict,
        help: "Required availability: total, a fraction from 0 to 1, or, in a test or a swarm, majority, which \
               cuts a minority of the nodes off and requires the others to serve",
        brief: Some("Require total, majority, or 0 to 1"),
        other_defaults: &[(Check, "none, or without -w as in the run")],
        choices: || vec!["total", "majority"],
        example: "1/3",
        read: |test, text| {
            test.needs_majority = text == "majority";
            test.availability = if test.needs_majority { None } else { Some(availability(text)?) };
            Ok(())
        },
        is_in_range: |test| !matches!(test.availability, Some(Availability::AtLeast(share)) if !is_probability(share)),
        must: || "be total, majority, or a number from 0 to 1".to_owned(),
        show: |test| match test.availability {
            Some(Availability::Total) => one("total"),
            Some(Availability::AtLeast(share)) => one(share),
            None if test.needs_majority => one("majority"),
            None => Vec::new(),
        },
        ..OPTION
    },
    TestOption {
        name: "consistency-models",
        value: Some("M,..."),
        commands: &[Test, Swarm, Check],
        group: Group::Verdict,
        help: "Consistency models to check; -w queue accepts exactly-once and fifo, -w mutex reentrant and \
               fencing-tokens, and -w bank negative-balances",
        brief: Some("Guarantees"),
        default: Some("strict-serializable"),
        other_defaults: &[
            (Swarm, "strict-serializable, or read-committed with -w txn-rw-register"),
            (Check, "strict-serializable, or without -w as in the run"),
        ],
        brief_defaults: &[(Swarm, "depends on -w")],
        choices: WorkloadKind::model_names,
        example: "read-committed , prefix",
        read: |test, text| set(&mut test.consistency_models, models(text, test.workload)),
        show: |test| one(test.consistency_models.join(",")),
        ..OPTION
    },
    TestOption {
        name: "key-count",
        value: Some("N"),
        group: Group::Load,
        help: "Number of keys in use at a time, for transaction and log workloads",
        default: Some("10"),
        example: "3",
        read: |test, text| set(&mut test.key_count, parsed(text)),
        is_in_range: |test| (1..=MAX_KEYS).contains(&test.key_count),
        must: || be_positive(MAX_KEYS),
        show: |test| one(test.key_count),
        ..OPTION
    },
    TestOption {
        name: "max-txn-length",
        value: Some("N"),
        group: Group::Load,
        help: "Maximum number of operations per transaction",
        default: Some("4"),
        example: "2",
        read: |test, text| set(&mut test.max_txn_length, parsed(text)),
        is_in_range: |test| (1..=MAX_TXN_LENGTH).contains(&test.max_txn_length),
        must: || be_positive(MAX_TXN_LENGTH),
        show: |test| one(test.max_txn_length),
        ..OPTION
    },
    TestOption {
        name: "max-writes-per-key",
        value: Some("N"),
        group: Group::Load,
        help: "Number of writes to a key before it is retired",
        default: Some("16"),
        example: "9",
        read: |test, text| set(&mut test.max_writes_per_key, parsed(text)),
        is_in_range: |test| test.max_writes_per_key > 0,
        must: || be_positive(u64::MAX),
        show: |test| one(test.max_writes_per_key),
        ..OPTION
    },
];

fn availability(text: &str) -> Result<Availability, Refusal> {
    if text == "total" { Ok(Availability::Total) } else { number(text).map(Availability::AtLeast) }
}

/// Parses a comma-separated list of consistency models: `a,b` as in elle-cli, or `a , b` as in Maelstrom (protocol
/// §4.6). An unknown name is rejected here because the test could not reach a verdict.
fn models(text: &str, workload: WorkloadKind) -> Result<Vec<String>, Refusal> {
    let names: Vec<_> = text.split(',').map(|name| name.trim().to_owned()).collect();
    // Any known model is accepted here. `TestConfig::problems` later checks that it fits the workload.
    match WorkloadKind::check_models(None, &names) {
        Ok(()) => Ok(names),
        Err(error) => Err(refuse_models(names, workload, error.to_string())),
    }
}

/// Refuses the first unknown model among `names`. If the workload has models of its own, the reason lists those.
/// Otherwise it is `default_reason`.
fn refuse_models(names: Vec<String>, workload: WorkloadKind, default_reason: String) -> Refusal {
    let known = WorkloadKind::model_names();
    let unknown = names.into_iter().find(|name| !known.contains(&name.as_str()));
    let reason = unknown.as_deref().and_then(|name| workload.unknown_model(name)).unwrap_or(default_reason);
    Refusal { reason: Some(reason), unknown }
}
