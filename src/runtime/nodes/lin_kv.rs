//! Linearizable registers: reads, writes and compare-and-set on a replicated log.

use std::convert::Infallible;

use super::table::Table;
use crate::node::{Node, NodeContext, ReplyTo};
use crate::outbox::Outbox;
use crate::raft::{Answer, Raft, Received, Replica, Replicated, Settings, State, Tick};
use crate::requests;
use crate::storage::Stored;
use crate::time::Duration;
use crate::wire::{Array, ErrorCode, Json, elements};

requests! {
    /// Requests to the node.
    #[derive(Debug)]
    #[expect(clippy::large_enum_variant, reason = "requests are handled immediately and never stored")]
    pub enum Request<'a> {
        /// Read a key.
        "read" => Read { key: Json<'a> },
        /// Write a key.
        "write" => Write { key: Json<'a>, value: Json<'a> },
        /// Set a key to `to` if its current value is `from`.
        "cas" => Cas { key: Json<'a>, from: Json<'a>, to: Json<'a> },
        /// A message from another replica.
        "raft" => Raft(Received<'a>),
    }
}

/// The registers. A command is `[key]` for a read, `[key,value]` for a write, or `[key,from,to]` for a compare-and-set.
#[derive(Debug, Default)]
struct Registers(Table);

impl State for Registers {
    /// Maelstrom's lin-kv clients time out after one second.
    const PATIENCE: Duration = Duration::from_millis(900);

    fn execute<N: Node>(&mut self, command: &[u8], answer: Answer<'_, N>) {
        let mut parts = elements(command);
        let (key, first, second) = (parts.next().unwrap_or_default(), parts.next(), parts.next());
        if let (Some(value), None) = (first, second) {
            self.0.set(key, value);
            return drop(answer.reply("write_ok"));
        }
        match (first.zip(second), self.0.get(key)) {
            (None, Some(value)) => {
                if let Some(line) = answer.reply("read_ok") {
                    line.field_unchecked("value", |out| out.extend_from_slice(value)).end();
                }
            }
            (Some((from, to)), Some(value)) if value == from => {
                self.0.set(key, to);
                drop(answer.reply("cas_ok"));
            }
            (Some((from, _)), Some(value)) => {
                let (from, value) = (String::from_utf8_lossy(from), String::from_utf8_lossy(value));
                answer.error(ErrorCode::PRECONDITION_FAILED, format_args!("expected {from}, but had {value}"));
            }
            (_, None) => answer.error(ErrorCode::KEY_DOES_NOT_EXIST, "key does not exist"),
        }
    }

    fn save(&self, out: &mut String) {
        self.0.save(out);
    }

    fn restore(&mut self, text: &str) {
        self.0.restore(text);
    }
}

/// A node for the lin-kv workload.
#[derive(Debug)]
pub struct LinKv {
    registers: Replicated<Registers>,
    command: Vec<u8>,
}

impl Node for LinKv {
    type Request<'a> = Request<'a>;
    type Timer = Tick;
    type Call = Infallible;
    type Options = Settings;

    const STORES: bool = true;
    const KIND: &'static str = "lin-kv";

    fn can_have_stored(stored: &Stored) -> bool {
        Replicated::<Registers>::can_have_stored(stored)
    }

    fn start(context: &NodeContext<'_, Settings>, out: &mut Outbox<Self>) -> Self {
        let registers = Replicated::new(context, context.options, Registers::default(), out);
        Self { registers, command: Vec::new() }
    }

    fn on_settled(&mut self, out: &mut Outbox<Self>) {
        self.registers.on_settled(out);
    }

    fn on_request(&mut self, from: ReplyTo, request: Request<'_>, out: &mut Outbox<Self>) {
        let (parts, reads): (&[Json<'_>], bool) = match request {
            Request::Read { key } => (&[key], true),
            Request::Write { key, value } => (&[key, value], false),
            Request::Cas { key, from, to } => (&[key, from, to], false),
            Request::Raft(received) => return self.registers.on_message(from, &received, out),
        };
        self.command.clear();
        let mut array = Array::begin(&mut self.command);
        for part in parts {
            array.push(|out| part.write(out));
        }
        array.end();
        self.registers.request_encoded(from, &self.command, reads, out);
    }

    fn on_timer(&mut self, _: Tick, out: &mut Outbox<Self>) {
        self.registers.on_tick(out);
    }

    fn on_unstored(&mut self, out: &mut Outbox<Self>) {
        self.registers.on_unstored(out);
    }
}

impl Replica for LinKv {
    fn raft(&self) -> &Raft {
        self.registers.raft()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::{Engine, EngineConfig, StateMachine as _};
    use crate::time::Time;
    use crate::wire::PADDING;

    #[test]
    fn a_client_waiting_for_a_quorum_gets_an_error_when_storage_fails() {
        let config = EngineConfig { incarnation: 1, seed: 1, options: Settings::default() };
        let mut node = Engine::<LinKv>::durable(config, Stored::default());
        for body in [
            r#""type":"init","msg_id":1,"node_id":"n0","node_ids":["n0","n1","n2"]"#,
            r#""type":"write","msg_id":2,"key":1,"value":2"#,
        ] {
            let line = format!("{{\"src\":\"c1\",\"dest\":\"n0\",\"body\":{{{body}}}}}\n");
            node.on_lines(&mut [line.as_bytes(), &[0; PADDING]].concat(), line.len(), Time::ZERO);
        }
        let start = node.output().len();
        node.on_unstored(start);
        let output = String::from_utf8_lossy(&node.output()[start..]).into_owned();
        assert!(output.contains(r#""dest":"c1""#) && output.contains(r#""code":13"#), "{output}");
    }
}
