//! The unique-ids workload: no two requests may get the same ID.

use chacha20::ChaCha8Rng;
use gossip_gloomers_checker::check::unique_ids;
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_runtime::nodes::program;
use gossip_gloomers_runtime::time::Time;

use super::forms::Template;
use super::roles::Role;
use super::{BuiltIn, ClientAction, Data, Descriptor, Protocol, SwarmRules, field};
use crate::generator::{Invocation, OperationMix, Threads};
use crate::workload::client::{ErrorPolicy, Request, is_anything};

pub(super) const UNIQUE_IDS: Descriptor = Descriptor {
    name: "unique-ids",
    about: "challenge 2: generate globally unique IDs",
    built_in: Some(BuiltIn {
        operations: |_| Ok(Box::new(UniqueIds)),
        forms: &[("generate", Template::Nil)],
        protocol: |_| Box::new(UniqueIds),
        set_up: |_, _| None,
    }),
    operations: ":generate",
    owns: |op| op.f == "generate",
    check: |history, _| Ok(Box::new(unique_ids::check(history)?)),
    data: Data::Ids,
    bodies: &[("generate_ok", &[("id", Role::Values)])],
    node: Some(&program::UNIQUE_IDS),
    swarm: SwarmRules { large_clusters: true, ..SwarmRules::DEFAULT },
};

#[derive(Debug)]
struct UniqueIds;

impl OperationMix for UniqueIds {
    fn next(&mut self, threads: &Threads, _: Time, _: &mut ChaCha8Rng) -> Option<(usize, Invocation)> {
        Some((threads.round_robin()?, Invocation::new("generate", Value::Nil)))
    }
}

impl Protocol for UniqueIds {
    fn begin(&mut self, _: usize, _: &Invocation) -> ClientAction {
        ClientAction::Send(Request::new("{\"type\":\"generate\"}", "generate_ok", &[("id", is_anything)]))
    }

    fn on_reply(&mut self, _: usize, _: &Invocation, reply: Vec<(Box<str>, Value)>) -> ClientAction {
        ClientAction::Complete(field(reply, "id"))
    }

    fn error_policy(&self) -> ErrorPolicy {
        ErrorPolicy { maps_errors: true, idempotent: &[], reusable: true }
    }
}
