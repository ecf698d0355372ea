//! Reproduces two runs of the real Maelstrom (25 nodes, 100 ms latency, 100 operations per second for 20 s). Similar
//! results show that our network behaves like Maelstrom's.

use std::collections::BTreeMap;

use super::*;

const NODES: usize = 25;
/// The number of runs whose results are averaged.
const SEEDS: u64 = 2;

/// The median and 99th-percentile stable latency in ms, and the server messages per operation (protocol §13.3, §7).
struct Metrics {
    median: f64,
    high: f64,
    messages: f64,
}

#[expect(clippy::cast_precision_loss, reason = "a few thousand milliseconds and messages")]
fn measure(script: impl Fn(&mut Scripted)) -> Metrics {
    let mut sum = Metrics { median: 0.0, high: 0.0, messages: 0.0 };
    for seed in 0..SEEDS {
        let latency = Latency { shape: Shape::Constant, mean_ms: 100 };
        let config = TestConfig { latency, seed, time_limit: Duration::from_secs(20), ..config(NODES) };
        let mut cluster = Scripted::new(0, |_| unreachable!("added below"));
        script(&mut cluster);
        let outcome = test(&config, WorkloadKind::Broadcast, &mut cluster).expect("the test runs");
        let stable = stable_latencies_ms(outcome.history.ops());
        let percentile = |percent: usize| stable[stable.len() * percent / 100] as f64;
        sum.median += percentile(50) / SEEDS as f64;
        sum.high += percentile(99) / SEEDS as f64;
        sum.messages += outcome.counts.servers.msg as f64 / count(&outcome, OpKind::Invoke) as f64 / SEEDS as f64;
    }
    sum
}

/// Returns the sorted stable latencies: for each value, the time from when it was first acknowledged or read to the
/// invocation of the last read that missed it.
fn stable_latencies_ms(history: &[Op]) -> Vec<i64> {
    let mut begun: BTreeMap<Process, &Op> = BTreeMap::new();
    let mut known: BTreeMap<i64, i64> = BTreeMap::new();
    let mut absent: BTreeMap<i64, i64> = BTreeMap::new();
    let mut broadcasts = 0;
    for op in history {
        match (op.kind, &*op.f, &op.value) {
            (OpKind::Ok, "broadcast", Value::Int(value)) => drop(known.entry(*value).or_insert(op.time)),
            (OpKind::Ok, "read", Value::Ints(seen)) => {
                let mut missing = vec![true; broadcasts];
                for value in seen {
                    known.entry(value).or_insert(op.time);
                    missing[usize::try_from(value).expect("counted from 0")] = false;
                }
                let read = begun[&op.process].time;
                for (value, _) in (0..).zip(&missing).filter(|(_, missing)| **missing) {
                    let last = absent.entry(value).or_insert(read);
                    *last = read.max(*last);
                }
            }
            (OpKind::Invoke, f, _) => {
                broadcasts += usize::from(f == "broadcast");
                begun.insert(op.process, op);
            }
            _ => {}
        }
    }
    let latency =
        |(value, known): (&i64, &i64)| absent.get(value).map_or(0, |last| (last + 1 - known).max(0) / 1_000_000);
    let mut stable: Vec<i64> = known.iter().map(latency).collect();
    stable.sort_unstable();
    stable
}

/// Builds a star: leaves forward values to the hub immediately, and the hub sends a batch to all leaves 350 ms after
/// the first value in the batch arrived.
fn star(cluster: &mut Scripted) {
    for me in 0..NODES {
        let mut node = StarNode { me, clock: Rc::clone(&cluster.clock), ..StarNode::default() };
        cluster.alarms.push(Rc::clone(&node.alarm));
        cluster.nodes.push(Box::new(
            move |message| if message.is_null() { node.send_batch() } else { node.on_message(message) },
        ));
    }
}

const HUB: usize = 0;

#[derive(Default)]
struct StarNode {
    me: usize,
    clock: Rc<Cell<Time>>,
    alarm: Rc<Cell<Option<Time>>>,
    seen: Vec<Json>,
    /// The values that the hub has yet to send, each with the node that it came from.
    batch: Vec<(usize, Json)>,
}

impl StarNode {
    fn on_message(&mut self, message: &Json) -> Vec<String> {
        match kind_of(message) {
            "init" => vec![reply(message, json!({"type": "init_ok"}))],
            "topology" => vec![reply(message, json!({"type": "topology_ok"}))],
            "read" => vec![reply(message, json!({"type": "read_ok", "messages": self.seen}))],
            "broadcast" => {
                let value = &message["body"]["message"];
                self.learn(self.me, value);
                let mut lines = vec![reply(message, json!({"type": "broadcast_ok"}))];
                if self.me != HUB {
                    lines.push(self.news_for(HUB, &[value]));
                }
                lines
            }
            _ => {
                let from = message["src"].as_str().and_then(|name| name[1..].parse().ok()).expect("a node");
                for value in message["body"]["values"].as_array().expect("values") {
                    self.learn(from, value);
                }
                Vec::new()
            }
        }
    }

    fn learn(&mut self, from: usize, value: &Json) {
        self.seen.push(value.clone());
        if self.me == HUB {
            self.batch.push((from, value.clone()));
            if self.alarm.get().is_none() {
                self.alarm.set(Some(self.clock.get() + Duration::from_millis(350)));
            }
        }
    }

    /// Sends each leaf the values of the batch that came from other nodes.
    fn send_batch(&mut self) -> Vec<String> {
        let batch = std::mem::take(&mut self.batch);
        let mut lines = Vec::new();
        for leaf in 1..NODES {
            let values: Vec<_> = batch.iter().filter(|(from, _)| *from != leaf).map(|(_, value)| value).collect();
            if !values.is_empty() {
                lines.push(self.news_for(leaf, &values));
            }
        }
        lines
    }

    fn news_for(&self, peer: usize, values: &[&Json]) -> String {
        let body = json!({"type": "news", "values": values});
        json!({"src": format!("n{}", self.me), "dest": format!("n{peer}"), "body": body}).to_string()
    }
}

fn direct(cluster: &mut Scripted) {
    *cluster = Scripted::new(NODES, broadcast(NODES));
}

#[test]
fn direct_broadcast_matches_maelstroms_latency_and_message_count() {
    let Metrics { median, high, messages } = measure(direct);
    assert!((median - 75.0).abs() < 15.0, "{median}");
    assert!((high - 97.0).abs() < 15.0, "{high}");
    assert!((messages / 11.72 - 1.0).abs() < 0.05, "{messages}");
}

#[test]
fn a_batching_hub_matches_maelstroms_latency_and_message_count() {
    let Metrics { median, high, messages } = measure(star);
    assert!((median - 232.0).abs() < 15.0, "{median}");
    assert!((high - 447.0).abs() < 15.0, "{high}");
    assert!((messages / 1.138 - 1.0).abs() < 0.05, "{messages}");
}
