//! Two async nodes that have both reached a limit on tasks, calls or retries serve again once their partition heals.

use std::cell::Cell;

use gossip_gloomers::logging::listener;
use gossip_gloomers::outbox::{MAX_CALL_BYTES, MAX_CALLS};
use gossip_gloomers::prelude::*;
use gossip_gloomers::tasks::MAX_TASKS;
use test_support::cluster::{NodeCluster, links};
use test_support::host::line;

const SECOND: Duration = Duration::from_secs(1);

/// The size of a large update, in bytes.
const LARGE: usize = 1 << 20;

/// The ways in which a node delivers an update to its peer.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
enum Delivery {
    Send,
    LargeSend,
    /// A periodic task sends the update.
    PeriodicSend,
    SpawnedCall,
    Call,
    LargeCall,
    TwoCalls,
    /// The handler sleeps between calls that are not retransmitted, so it needs a task but rarely a call.
    LoopWithSleep,
    /// The handler makes two calls that are not retransmitted, and gives up after their timeout.
    TwoSingleCalls,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Request {
    Write {
        delivery: Delivery,
    },
    Update {
        padding: String,
    },
    Receipt {
        padding: String,
    },
    /// The handler replies at once. If the message is new, the handler then awaits its delivery to the peer.
    Relay {
        is_new: bool,
    },
    Read,
}

#[derive(Serialize)]
#[serde(tag = "type", rename = "ok")]
struct Done {}

#[derive(Default)]
struct Replica {
    /// The number of updates that the periodic task has yet to send.
    unsent: usize,
}

thread_local! {
    /// The number of updates that `send_with_retry` has accepted, in both nodes.
    static ACCEPTED: Cell<usize> = const { Cell::new(0) };
    /// The number of updates that both nodes have applied.
    static APPLIED: Cell<usize> = const { Cell::new(0) };
    static WARNINGS: Cell<usize> = const { Cell::new(0) };
}

impl AsyncNode for Replica {
    type Request = Request;

    fn start(node: &Context<Self>, _: &NodeContext<'_, ()>) -> Result {
        node.every(SECOND / 100, async |node| {
            while node.read_state(|replica| replica.unsent > 0) {
                send(node, 0)?;
                node.state(|replica| replica.unsent -= 1);
            }
            Ok(())
        })
    }

    async fn handle(node: &Context<Self>, request: Request) -> Result {
        match request {
            Request::Write { delivery } => deliver(node, delivery).await?,
            // An update needs a further task and a call of its own, so the limits on both can stand in its way.
            Request::Update { padding } => {
                node.keep_error_codes();
                return node.spawn(async move |node| {
                    // So can the limits on retries. Only the first updates meet a full node, and the rest save time.
                    if APPLIED.get() < 4 {
                        let receipt = Request::Receipt { padding: padding.repeat(2) };
                        node.send_with_retry(peer(node), &receipt)?;
                        node.call_with_retry::<()>(peer(node), Policy::FOREVER, &receipt).await?;
                    }
                    node.write(LIN_KV, "key", 1).await?;
                    APPLIED.set(APPLIED.get() + 1);
                    node.reply(Done {})
                });
            }
            Request::Relay { is_new: true } => {
                node.reply(Done {})?;
                return Ok(node.call_with_retry(peer(node), Policy::FOREVER, Request::Relay { is_new: false }).await?);
            }
            Request::Receipt { .. } | Request::Relay { is_new: false } | Request::Read => {}
        }
        node.reply(Done {})
    }
}

fn peer(node: &Context<Replica>) -> Peer {
    node.others().next().expect("the cluster has two nodes")
}

fn update(size: usize) -> Request {
    Request::Update { padding: "x".repeat(size) }
}

fn send(node: &Context<Replica>, size: usize) -> Result {
    node.send_with_retry(peer(node), update(size))?;
    ACCEPTED.set(ACCEPTED.get() + 1);
    Ok(())
}

fn call_forever(node: &Context<Replica>, size: usize) -> tasks::Pending<Result<(), CallError>> {
    node.call_with_retry(peer(node), Policy::FOREVER, update(size))
}

fn call_once(node: &Context<Replica>) -> tasks::Pending<Result<(), CallError>> {
    node.call(peer(node), SECOND, update(0))
}

async fn deliver(node: &Context<Replica>, delivery: Delivery) -> Result {
    match delivery {
        Delivery::Send => send(node, 0)?,
        Delivery::LargeSend => send(node, LARGE)?,
        Delivery::PeriodicSend => node.state(|replica| replica.unsent += 1),
        Delivery::SpawnedCall => node.spawn(async |node| Ok(call_forever(node, 0).await?))?,
        Delivery::Call => call_forever(node, 0).await?,
        Delivery::LargeCall => call_forever(node, LARGE).await?,
        Delivery::TwoCalls => drop(quorum(2, [call_forever(node, 0), call_forever(node, 0)]).await?),
        Delivery::TwoSingleCalls => drop(quorum(2, [call_once(node), call_once(node)]).await?),
        Delivery::LoopWithSleep => {
            while call_once(node).await.is_err() {
                node.sleep(Duration::from_micros(node.random(0..1_000_000))).await;
            }
        }
    }
    Ok(())
}

/// Two nodes whose messages take no time.
struct Pair(NodeCluster<Async<Replica>>);

impl Pair {
    /// Returns two nodes that cannot reach each other.
    fn partitioned() -> Self {
        let mut cluster = NodeCluster::under_maelstrom(2);
        cluster.blocked = links(2).collect();
        Self(cluster)
    }

    /// Sends a request `count` times to each node. Returns the error code of each immediate reply, or `None` for a
    /// success.
    fn request(&mut self, body: &str, count: usize) -> Vec<Option<u64>> {
        let mut codes = Vec::new();
        for node in [0, 1] {
            for _ in 0..count {
                self.0.send_text(node, body);
                self.advance(Duration::ZERO);
                codes.extend(self.0.replies.iter().map(|reply| reply["code"].as_u64()));
            }
        }
        codes
    }

    fn write(&mut self, delivery: Delivery, count: usize) -> Vec<Option<u64>> {
        self.request(&format!(r#"{{"type":"write","delivery":"{delivery:?}","msg_id":1}}"#), count)
    }

    fn serves_reads(&mut self) -> bool {
        self.request(r#"{"type":"read","msg_id":1}"#, 1) == [None, None]
    }

    /// Advances the clock. The messages that the partition drops are not kept, because they can take a gigabyte.
    fn advance(&mut self, duration: Duration) {
        self.0.advance(duration);
        self.0.undelivered.clear();
    }

    /// Ends the partition, and checks that the backlogs drain, that no accepted message is lost, and that a further
    /// write succeeds.
    fn assert_recovery(&mut self, delivery: Delivery) {
        self.0.heal();
        self.advance(10 * SECOND);

        for node in self.0.nodes() {
            assert_eq!(format!("{node:?}"), "Async { tasks: 1, pending: 1, .. }", "{delivery:?}");
        }
        assert!(APPLIED.get() >= ACCEPTED.get(), "{} of {} updates have arrived", APPLIED.get(), ACCEPTED.get());
        assert_eq!(self.write(delivery, 1), [None, None], "{delivery:?}");
    }
}

/// Returns a partitioned pair that has reached a limit through `writes` requests to each node. Checks that each node
/// reports the limit once.
fn overloaded(delivery: Delivery, writes: usize) -> Pair {
    for counter in [&ACCEPTED, &APPLIED, &WARNINGS] {
        counter.set(0);
    }
    let previous = listener::replace(Some(|level, _| {
        if matches!(level.as_str(), "WARN" | "ERROR") {
            WARNINGS.set(WARNINGS.get() + 1);
        }
    }));

    let mut pair = Pair::partitioned();
    pair.write(delivery, writes);
    pair.advance(SECOND / 10);

    assert!(listener::replace(previous).is_some());
    assert_eq!(WARNINGS.get(), 2, "{delivery:?}");
    pair
}

fn assert_reads_and_recovery(delivery: Delivery, writes: usize) {
    let mut pair = overloaded(delivery, writes);
    assert!(pair.serves_reads(), "{delivery:?}");
    pair.assert_recovery(delivery);
}

#[test]
fn nodes_that_are_full_of_retried_sends_serve_reads_and_recover() {
    assert_reads_and_recovery(Delivery::PeriodicSend, MAX_TASKS + 10);
    assert_eq!(ACCEPTED.get(), 2 * (MAX_TASKS + 10), "the updates that had to wait were sent too");
}

#[test]
fn nodes_that_are_full_of_spawned_tasks_serve_reads_and_recover() {
    assert_reads_and_recovery(Delivery::SpawnedCall, MAX_TASKS + 10);
}

#[test]
fn nodes_that_are_full_of_retried_calls_serve_reads_and_recover() {
    assert_reads_and_recovery(Delivery::Call, MAX_CALLS + 10);
}

#[test]
fn nodes_that_are_full_of_single_calls_serve_reads_and_recover() {
    assert_reads_and_recovery(Delivery::TwoSingleCalls, MAX_CALLS / 2 + 10);
}

#[test]
#[ignore = "slow: copies many MiB; run by .ci/thorough"]
fn nodes_that_are_full_of_large_messages_serve_reads_and_recover() {
    for delivery in [Delivery::LargeSend, Delivery::LargeCall] {
        assert_reads_and_recovery(delivery, MAX_CALL_BYTES / LARGE + 1);
    }
}

#[test]
fn nodes_that_are_full_of_waiting_handlers_refuse_their_clients_and_recover() {
    let mut pair = overloaded(Delivery::LoopWithSleep, MAX_TASKS + 10);
    assert_eq!(pair.write(Delivery::LoopWithSleep, 1), [Some(11), Some(11)]);
    pair.assert_recovery(Delivery::LoopWithSleep);
}

#[test]
fn nodes_that_are_full_of_awaited_relays_serve_reads_and_recover() {
    const RELAY: &str = r#"{"type":"relay","is_new":true,"msg_id":1}"#;
    /// Enough requests of the client to take the places that are guaranteed to it.
    const CLIENT_RELAYS: usize = 200;

    let mut pair = Pair::partitioned();
    pair.request(RELAY, CLIENT_RELAYS);
    // The requests of a peer have the larger quota of calls.
    for (index, request) in [line("n1", "n0", RELAY), line("n0", "n1", RELAY)].iter().enumerate() {
        for _ in 0..MAX_TASKS {
            pair.0.deliver(index, request.as_bytes());
            pair.advance(Duration::ZERO);
        }
    }
    assert!(pair.serves_reads());
    pair.assert_recovery(Delivery::Send);
}

#[test]
fn other_calls_cannot_displace_a_message_that_was_accepted_for_retries() {
    let mut pair = overloaded(Delivery::TwoSingleCalls, MAX_CALLS / 2 + 10);
    assert_eq!(pair.write(Delivery::Send, 1), [None, None]);
    pair.assert_recovery(Delivery::Send);
}

#[test]
#[ignore = "slow: run by .ci/thorough"]
fn retried_sends_on_top_of_retried_calls_do_not_prevent_the_recovery() {
    let mut pair = overloaded(Delivery::TwoCalls, MAX_CALLS / 2 + 10);
    pair.write(Delivery::Send, 2000);
    pair.assert_recovery(Delivery::Send);
}
