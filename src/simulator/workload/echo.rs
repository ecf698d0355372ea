//! The echo workload: a node must reply with the payload of the request.

use chacha20::ChaCha8Rng;
use gossip_gloomers_checker::check::echo;
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_runtime::nodes::program;
use gossip_gloomers_runtime::time::Time;
use rand::RngExt as _;

use super::forms::{FieldType, Template};
use super::roles::Role;
use super::{BuiltIn, ClientAction, Data, Descriptor, Protocol, SwarmRules};
use crate::generator::{Invocation, OperationMix, Threads};
use crate::nemesis::Fault;
use crate::workload::client::{ErrorPolicy, Request, is_anything};

/// The number of distinct payloads.
const PAYLOADS: i32 = 128;

pub(super) const ECHO: Descriptor = Descriptor {
    name: "echo",
    about: "challenge 1: reply with the request's payload",
    built_in: Some(BuiltIn {
        operations: |_| Ok(Box::new(Echo)),
        forms: &[("echo", Template::Field("echo", FieldType::Text))],
        protocol: |_| Box::new(Echo),
        set_up: |_, _| None,
    }),
    operations: ":echo",
    owns: |op| op.f == "echo",
    check: |history, _| Ok(Box::new(echo::check(history))),
    data: Data::Nothing,
    bodies: &[("echo", &[("echo", Role::Values)]), ("echo_ok", &[("echo", Role::Values)])],
    node: Some(&program::ECHO),
    // The checker requires a reply to every request, which a killed or paused node cannot give.
    swarm: SwarmRules { faults: &[Fault::Partition, Fault::Slow, Fault::Skew], ..SwarmRules::DEFAULT },
};

#[derive(Debug)]
struct Echo;

impl OperationMix for Echo {
    /// In Maelstrom each thread has its own operation generator, so the thread is picked uniformly at random.
    fn next(&mut self, threads: &Threads, _: Time, rng: &mut ChaCha8Rng) -> Option<(usize, Invocation)> {
        let thread = threads.uniform(rng)?;
        let payload = format!("Please echo {}", rng.random_range(0..PAYLOADS));
        Some((thread, Invocation::new("echo", Value::Str(payload.into()))))
    }
}

impl Protocol for Echo {
    fn begin(&mut self, _: usize, invocation: &Invocation) -> ClientAction {
        let body = format!(r#"{{"echo":{},"type":"echo"}}"#, invocation.value.to_json());
        ClientAction::Send(Request::new(body, "echo_ok", &[("echo", is_anything)]))
    }

    /// The operation's value is the whole reply body.
    fn on_reply(&mut self, _: usize, _: &Invocation, reply: Vec<(Box<str>, Value)>) -> ClientAction {
        ClientAction::Complete(Value::Map(
            reply.into_iter().map(|(key, value)| (Value::Keyword(key.into_string().into()), value)).collect(),
        ))
    }

    fn error_policy(&self) -> ErrorPolicy {
        ErrorPolicy { maps_errors: true, idempotent: &[], reusable: false }
    }
}
