//! The g-set workload: a grow-only set.

use gossip_gloomers_checker::check::keyed_sets;
use gossip_gloomers_runtime::nodes::program;

use super::add_and_read::{AddRequests, AddsAndReads};
use super::forms::FieldType;
use super::forms::Template::{Field, Nil};
use super::predicates::{is_list_or_nil, is_read};
use super::roles::Role;
use super::{Agreement, BuiltIn, Data, Descriptor, LossOnKill, SwarmRules};
use crate::workload::client::{ErrorPolicy, is_list};

pub(super) const G_SET: Descriptor = Descriptor {
    name: "g-set",
    about: "a set that only grows",
    built_in: Some(BuiltIn {
        operations: |_| Ok(Box::new(AddsAndReads::new(ELEMENTS))),
        forms: &[("add", Field("element", FieldType::Integer)), ("read", Nil)],
        protocol: |_| Box::new(ELEMENTS),
        set_up: |_, _| None,
    }),
    operations: ":add with an element and :read of a list",
    owns: |op| op.f == "add" || is_read(op, is_list_or_nil),
    check: |history, options| keyed_sets::check(history, &options.sent),
    data: Data::Set,
    bodies: &[("add", &[("element", Role::Values)]), ("read_ok", &[("value", Role::Values)])],
    node: Some(&program::G_SET),
    swarm: SwarmRules {
        large_clusters: true,
        loss: LossOnKill::Values,
        final_reads: Agreement::Complete,
        ..SwarmRules::DEFAULT
    },
};

const ELEMENTS: AddRequests = AddRequests {
    add: "add",
    body: |element| format!(r#"{{"element":{element},"type":"add"}}"#),
    added: "add_ok",
    contents: &[("value", is_list)],
    generate: |added, _| Some(added),
    error_policy: ErrorPolicy { maps_errors: false, idempotent: &[], reusable: false },
    marks_final: false,
};
