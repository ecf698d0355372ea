//! Tests that a Raft-based node can store its own records, and that they survive Raft's snapshots.

use std::time::Duration;

use gossip_gloomers::engine::{Engine, EngineConfig, StateMachine as _};
use gossip_gloomers::node::{Node, NodeContext, ReplyTo};
use gossip_gloomers::outbox::Outbox;
use gossip_gloomers::raft::{Answer, Received, Replicated, Settings, State, Tick};
use gossip_gloomers::requests;
use gossip_gloomers::storage::Storage;
use test_support::bare_node::{BareNode, EPOCH};
use test_support::host::{init, line};

requests! {
    /// Requests to the node.
    enum Request<'a> {
        /// Increments the counter. The command is large enough to trigger a snapshot every few requests.
        "add" => Add {},
        /// A message between replicas.
        "raft" => Raft(Received<'a>),
    }
}

#[derive(Debug, Default)]
struct Count(u64);

impl State for Count {
    const PATIENCE: Duration = Duration::from_secs(3);

    fn execute<N: Node>(&mut self, _: &[u8], answer: Answer<'_, N>) {
        self.0 += 1;
        if let Some(line) = answer.reply("add_ok") {
            line.end();
        }
    }

    fn save(&self, out: &mut String) {
        out.push_str(&self.0.to_string());
    }

    fn restore(&mut self, text: &str) {
        self.0 = text.parse().expect("a snapshot is an integer");
    }
}

/// A node whose state consists of the records it recovered at startup and a replicated counter.
#[derive(Debug)]
struct Counter(Vec<Vec<u8>>, Replicated<Count>);

/// The node's own records. The second deliberately resembles a Raft record.
const OWN_RECORDS: [&[u8]; 2] = [b"mine", b"e 1 2 3 4 5 6"];

impl Node for Counter {
    type Request<'a> = Request<'a>;
    type Timer = Tick;
    type Call = !;
    type Options = Settings;

    const STORES: bool = true;

    fn start(context: &NodeContext<'_, Settings>, out: &mut Outbox<Self>) -> Self {
        let found =
            context.stored.records().filter(|record| OWN_RECORDS.contains(record)).map(<[u8]>::to_vec).collect();
        if context.seed == WITH_SNAPSHOTS {
            out.persist_snapshot(OWN_RECORDS[0].to_vec());
        } else if context.stored.is_empty() {
            for record in OWN_RECORDS {
                out.persist(record);
            }
        }
        Self(found, Replicated::new(context, context.options, Count::default(), out))
    }

    fn on_settled(&mut self, out: &mut Outbox<Self>) {
        self.1.on_settled(out);
    }

    fn on_request(&mut self, from: ReplyTo, request: Request<'_>, out: &mut Outbox<Self>) {
        match request {
            Request::Add {} => self.1.execute(from, format!("{:?}", "x".repeat(5_000)).as_bytes(), out),
            Request::Raft(message) => self.1.on_message(from, &message, out),
        }
    }

    fn on_timer(&mut self, _: Tick, out: &mut Outbox<Self>) {
        self.1.on_tick(out);
    }
}

/// With this seed, the node replaces its stored records with a snapshot on every start.
const WITH_SNAPSHOTS: u64 = 8;

#[test]
fn node_records_survive_raft_snapshots() {
    assert_survives_restarts(7);
}

#[test]
fn a_node_snapshot_does_not_replace_the_raft_state() {
    assert_survives_restarts(WITH_SNAPSHOTS);
}

/// Starts a counter four times on one disk, and asserts that each start recovers the count and the node's own records.
fn assert_survives_restarts(seed: u64) {
    let folder = tempfile::tempdir().expect("create a folder");
    let mut total = 0;
    for (start, adds) in [0, 3, 20, 0].into_iter().enumerate() {
        let (mut storage, stored) = Storage::open(folder.path()).expect("open the storage");
        let config = EngineConfig { incarnation: EPOCH + start as u64, seed, options: Settings::default() };
        let mut node = BareNode::of(Engine::<Counter>::durable(config, stored));

        let mut lines = vec![init("c0", "n0", &["n0"])];
        lines.extend((0..adds).map(|_| line("c1", "n0", r#"{"type":"add","msg_id":2}"#)));
        for line in lines {
            node.feed(line.as_bytes());
            storage.commit(node.engine.unsaved().expect("the engine is durable")).expect("commit the batch");
            node.advance(Duration::from_secs(1), |node| {
                storage.commit(node.engine.unsaved().expect("the engine is durable")).expect("commit the batch");
            });
        }

        let replies = String::from_utf8_lossy(node.output()).matches("add_ok").count();
        let Counter(found, count) = node.engine.node().expect("the node is initialized");
        total += adds as u64;
        assert_eq!((replies, count.state().0), (adds, total), "start {start}");
        if seed == WITH_SNAPSHOTS {
            assert_eq!(found.is_empty(), start == 0, "start {start}");
        } else {
            assert_eq!(found.len(), if start == 0 { 0 } else { OWN_RECORDS.len() }, "start {start}");
        }
    }
}
