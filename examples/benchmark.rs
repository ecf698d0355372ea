//! Times one message through the runtime's reader, a handler and the writer, without system calls.

#![allow(clippy::disallowed_methods, clippy::print_stdout, reason = "a benchmark reads the clock and prints")]

use std::time::Instant;

use gossip_gloomers::engine::{Engine, EngineConfig, StateMachine as _};
use gossip_gloomers::prelude::*;
use gossip_gloomers::wire::PADDING;

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
enum Message {
    Gossip { origin: Peer, batch: Vec<i64> },
    GossipOk { origin: Peer, count: usize },
}

#[derive(Default)]
struct MyNode;

impl AsyncNode for MyNode {
    type Request = Message;

    async fn handle(node: &Context<Self>, request: Message) -> Result {
        let Message::Gossip { origin, batch } = request else { return Ok(()) };
        node.reply(Message::GossipOk { origin, count: batch.len() })
    }
}

const INIT: &str = r#"{"src":"c1","dest":"n0","body":{"type":"init","node_id":"n0","node_ids":["n0","n1"]}}"#;
const LINE: &str = r#"{"src":"c1","dest":"n0","body":{"type":"gossip","origin":"n1","batch":[1,2,3],"msg_id":1}}"#;
const ROUNDS: u32 = 200_000;

fn main() {
    let mut engine = Engine::<Async<MyNode>>::new(EngineConfig { incarnation: 1, seed: 1, options: () });
    let mut buffer = Vec::new();
    let mut feed = |engine: &mut Engine<_>, line: &str| {
        // The parser overwrites its input, and reads a little beyond the end.
        buffer.clear();
        buffer.extend_from_slice(line.as_bytes());
        buffer.push(b'\n');
        buffer.extend_from_slice(&[0; PADDING]);
        engine.output().clear();
        engine.on_lines(&mut buffer, line.len() + 1, Time::ZERO);
    };

    feed(&mut engine, INIT);
    let start = Instant::now();
    for _ in 0..ROUNDS {
        feed(&mut engine, LINE);
    }
    println!("{:?} per message", start.elapsed() / ROUNDS);
    print!("the last reply: {}", String::from_utf8_lossy(engine.output()));
}
