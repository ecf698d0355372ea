//! The broadcast workload: a value that is sent to one node must reach all nodes.

use gossip_gloomers_checker::check::keyed_sets;
use gossip_gloomers_runtime::nodes::program;

use super::add_and_read::{AddRequests, AddsAndReads};
use super::forms::FieldType;
use super::forms::Template::{Field, Nil};
use super::predicates::{is_list_or_nil, is_read};
use super::roles::Role;
use super::topology::Topology;
use super::{Agreement, BuiltIn, Data, Descriptor, LossOnKill, SwarmRules};
use crate::workload::client::{ErrorPolicy, Request, is_list};

pub(super) const BROADCAST: Descriptor = Descriptor {
    name: "broadcast",
    about: "challenge 3: spread each value to all nodes",
    built_in: Some(BuiltIn {
        operations: |_| Ok(Box::new(AddsAndReads::new(MESSAGES))),
        forms: &[("broadcast", Field("message", FieldType::Integer)), ("read", Nil)],
        protocol: |_| Box::new(MESSAGES),
        set_up: |options, nodes| Some(topology_request(options.topology, nodes)),
    }),
    operations: ":broadcast with a value and :read of a list",
    owns: |op| op.f == "broadcast" || is_read(op, is_list_or_nil),
    check: |history, options| keyed_sets::check(history, &options.sent),
    data: Data::Set,
    bodies: &[
        ("topology", &[("topology", Role::Other)]),
        ("broadcast", &[("message", Role::Values)]),
        ("read_ok", &[("messages", Role::Values)]),
    ],
    node: Some(&program::BROADCAST),
    swarm: SwarmRules {
        large_clusters: true,
        loss: LossOnKill::Values,
        final_reads: Agreement::Complete,
        ..SwarmRules::DEFAULT
    },
};

const MESSAGES: AddRequests = AddRequests {
    add: "broadcast",
    body: |message| format!(r#"{{"type":"broadcast","message":{message}}}"#),
    added: "broadcast_ok",
    contents: &[("messages", is_list)],
    generate: |added, _| Some(added),
    error_policy: ErrorPolicy { maps_errors: true, idempotent: &["read"], reusable: false },
    marks_final: true,
};

/// Returns the request that suggests its neighbors to a node.
fn topology_request(topology: Topology, nodes: &[String]) -> Request {
    let topology = topology.to_json(nodes);
    Request::new(format!("{{\"type\":\"topology\",\"topology\":{topology}}}"), "topology_ok", &[])
}
