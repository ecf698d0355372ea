//! The counter workloads: an add on one node must be counted on all nodes. A g-counter has no negative deltas.

use gossip_gloomers_checker::check::{CheckerOptions, counter, keyed};
use gossip_gloomers_checker::history::History;
use gossip_gloomers_runtime::nodes::program;
use rand::RngExt as _;

use super::add_and_read::{AddRequests, AddsAndReads};
use super::descriptor::Checked;
use super::forms::FieldType;
use super::forms::Template::{Field, Nil};
use super::predicates::is_read;
use super::roles::{Body, Role};
use super::{Agreement, BuiltIn, Data, Descriptor, LossOnKill, SwarmRules};
use crate::workload::client::{ErrorPolicy, is_integer};

pub(super) const G_COUNTER: Descriptor = Descriptor {
    name: "g-counter",
    about: "challenge 4: a counter that only grows",
    built_in: Some(BuiltIn {
        operations: |_| Ok(Box::new(AddsAndReads::new(INCREMENTS))),
        forms: &[("add", Field("delta", FieldType::Natural)), ("read", Nil)],
        protocol: |_| Box::new(INCREMENTS),
        set_up: |_, _| None,
    }),
    operations: ":add with a non-negative integer and :read of an integer",
    owns: |op| {
        let is_increment = is_integer(&op.value) && op.value.as_int().is_none_or(|delta| delta >= 0);
        (op.f == "add" && is_increment) || is_read(op, is_integer)
    },
    check,
    data: Data::Counter,
    bodies: BODIES,
    node: Some(&program::G_COUNTER),
    swarm: SwarmRules { max_nodes: 5, duplication: false, ..SwarmRules::DEFAULT },
};

pub(super) const PN_COUNTER: Descriptor = Descriptor {
    name: "pn-counter",
    about: "a counter that can increase and decrease",
    built_in: Some(BuiltIn {
        operations: |_| Ok(Box::new(AddsAndReads::new(DELTAS))),
        forms: &[("add", Field("delta", FieldType::Integer)), ("read", Nil)],
        protocol: |_| Box::new(DELTAS),
        set_up: |_, _| None,
    }),
    operations: ":add with an integer and :read of an integer",
    owns: |op| (op.f == "add" && is_integer(&op.value)) || is_read(op, is_integer),
    check,
    data: Data::Counter,
    bodies: BODIES,
    node: Some(&program::PN_COUNTER),
    swarm: SwarmRules { loss: LossOnKill::Values, final_reads: Agreement::Equal, ..SwarmRules::DEFAULT },
};

/// Checks one counter, or one for each `:key`.
fn check(history: &History, options: &CheckerOptions) -> Checked {
    keyed::check(history, keyed::by_field(history), |history| counter::check(history, &options.sent))
}

const BODIES: &[Body] = &[("add", &[("delta", Role::Values)]), ("read_ok", &[("value", Role::Values)])];

const DELTAS: AddRequests = AddRequests {
    add: "add",
    body: |delta| format!(r#"{{"delta":{delta},"type":"add"}}"#),
    added: "add_ok",
    contents: &[("value", is_integer)],
    generate: |_, rng| Some(rng.random_range(-5..5)),
    error_policy: ErrorPolicy { maps_errors: false, idempotent: &[], reusable: false },
    marks_final: true,
};

/// The adds of a g-counter. If a delta is negative, a new operation is generated instead, so a third of the operations
/// are adds.
const INCREMENTS: AddRequests =
    AddRequests { generate: |_, rng| Some(rng.random_range(-5..5)).filter(|delta| *delta >= 0), ..DELTAS };
