//! Sends requests on a fixed schedule, without waiting for replies, to measure latency and the lateness of timers.
//!
//! A driver that waits for each reply sends nothing while the node pauses, so a pause delays only one of its requests.
//! Here it delays every request that is due in the meantime. The driver never sleeps, so it needs a core of its own.

use std::ops::Range;
use std::thread;
use std::time::{Duration, Instant};

use memchr::memchr_iter;
use serde_json::Value;

use crate::contender::{Contender, MESSAGE_IDS, NAMES, Running, broadcast, echo, wait_for_start_up};
use crate::{micros, quantile};

/// The time for which a node receives requests before the next node takes its turn.
const TURN: Duration = Duration::from_millis(200);

/// The time after which a missing reply counts as lost.
const PATIENCE: Duration = Duration::from_secs(30);

/// The time between requests when latency is measured. The slowest contender can sustain twice this rate.
const INTERVAL: Duration = Duration::from_micros(200);

/// The time after which the nodes with timers reply.
const DELAY: Duration = Duration::from_millis(50);

/// The times between requests that set a timer. Neither divides [`DELAY`], so no request arrives as a timer is due.
const TIMER_LOADS: [(&str, Duration); 2] =
    [("idle", Duration::from_micros(7_300)), ("under load", Duration::from_micros(73))];

/// The quantiles in the tables.
const QUANTILES: [f64; 5] = [0.5, 0.9, 0.99, 0.999, 1.0];

/// A node, and the times of its requests so far.
struct Row {
    contender: Contender,
    node: Running,
    /// Returns the request with the given ID.
    request: fn(u64) -> String,
    reply_type: &'static str,
    times: Vec<Times>,
}

/// The times of one request, from the start of its turn.
struct Times {
    due: Duration,
    sent: Duration,
    answered: Duration,
}

impl Times {
    fn latency(&self) -> Duration {
        self.answered.saturating_sub(self.due)
    }

    /// Returns by how much a reply that should take `DELAY` was late, or zero if it was early.
    fn lateness(&self) -> Duration {
        self.answered.saturating_sub(self.sent + DELAY)
    }
}

/// The raw results of a turn. Times count from its start.
struct Exchange {
    /// The time at which each request was sent.
    sent: Vec<Duration>,
    /// The time at which each line of `replies` arrived.
    answered: Vec<Duration>,
    replies: Vec<u8>,
}

impl Row {
    fn new(contender: Contender, request: fn(u64) -> String, reply_type: &'static str) -> Self {
        let node = contender.start();
        for pipe in node.pipes() {
            rustix::io::ioctl_fionbio(pipe, true).expect("a pipe can be non-blocking");
        }
        Self { contender, node, request, reply_type, times: Vec::new() }
    }

    fn echo(contender: Contender) -> Self {
        Self::new(contender, echo, "echo_ok")
    }

    /// Sends requests for the length of a [`TURN`], and checks that each gets one reply.
    fn turn(&mut self, interval: Duration) {
        let schedule: Vec<_> = (0..u32::MAX).map(|number| interval * number).take_while(|due| *due < TURN).collect();
        let first_id = MESSAGE_IDS.start + self.times.len() as u64;
        let ids = first_id..first_id + schedule.len() as u64;
        let requests: Vec<_> = ids.clone().map(self.request).collect();
        let exchange = self.send_on_schedule(&requests, &schedule);

        let reply_times = self.match_replies(&exchange, ids);
        for (index, answered) in reply_times.into_iter().enumerate() {
            self.times.push(Times { due: schedule[index], sent: exchange.sent[index], answered });
        }
    }

    /// Asserts that each request in `ids` got one reply, and returns the times of the replies in the order of `ids`.
    fn match_replies(&self, exchange: &Exchange, ids: Range<u64>) -> Vec<Duration> {
        let lines = exchange.replies.split_inclusive(|byte| *byte == b'\n');
        let mut arrivals: Vec<_> = lines.map(|line| self.checked_request_id(line)).zip(&exchange.answered).collect();
        // Multithreaded nodes may reply in any order.
        arrivals.sort_unstable();

        let answered_ids = arrivals.iter().map(|(id, _)| *id);
        assert!(answered_ids.eq(ids), "{} must reply to every request exactly once", self.contender.name);
        arrivals.into_iter().map(|(_, time)| *time).collect()
    }

    /// Sends each request as soon as it is due, and polls without sleeping until there are as many replies.
    #[expect(clippy::disallowed_methods, reason = "benches measure time")]
    fn send_on_schedule(&mut self, requests: &[String], schedule: &[Duration]) -> Exchange {
        let name = self.contender.name;
        let mut sent = Vec::with_capacity(requests.len());
        let mut answered = Vec::with_capacity(requests.len());
        let mut replies = prefaulted_reply_buffer(requests);

        let start = Instant::now();
        while answered.len() < requests.len() {
            let now = start.elapsed();
            let next = sent.len();
            assert!(now < PATIENCE, "{name} must reply to every request");
            let is_due = schedule.get(next).is_some_and(|due| *due <= now);
            if is_due {
                let was_sent = self.node.try_send(requests[next].as_bytes());
                if was_sent {
                    sent.push(now);
                }
            }

            let received = self.node.try_receive(&mut replies);
            let new_replies = memchr_iter(b'\n', received).count();
            answered.resize(answered.len() + new_replies, start.elapsed());
            // The node may be waiting for this core.
            thread::yield_now();
        }
        Exchange { sent, answered, replies }
    }

    /// Asserts that a line is a successful reply, and returns the ID of its request.
    fn checked_request_id(&self, line: &[u8]) -> u64 {
        self.contender.check_type(line, self.reply_type);
        let body = &serde_json::from_slice::<Value>(line).expect("a message")["body"];
        // The copier returns the request itself.
        body["in_reply_to"].as_u64().or(body["msg_id"].as_u64()).expect("a reply")
    }

    /// Asserts that less than a tenth of the replies came early. A node reads its clock once per wake-up, so a few of
    /// its timers may start before their requests arrive.
    fn assert_replies_are_delayed(&self) {
        let early = self.times.iter().filter(|times| times.lateness().is_zero()).count();
        assert!(early < self.times.len() / 10, "{} must wait before it replies", self.contender.name);
    }

    /// Returns the cells of the table for the [`QUANTILES`] of `measure`, in microseconds.
    fn quantiles(&self, measure: impl Fn(&Times) -> Duration) -> String {
        let samples: Vec<_> = self.times.iter().map(measure).collect();
        QUANTILES.map(|fraction| format!("{:.0}", micros(quantile(&samples, fraction)))).join(" | ")
    }
}

/// Returns an empty buffer with room for twice the requests. Filling it once keeps page faults out of the measurement.
fn prefaulted_reply_buffer(requests: &[String]) -> Vec<u8> {
    let mut buffer = requests.concat().repeat(2).into_bytes();
    buffer.clear();
    buffer
}

/// Gives each row one turn per round, so that other load on the machine affects all rows equally.
fn take_turns(rows: &mut [Row], interval: Duration, rounds: usize) {
    wait_for_start_up();
    for _ in 0..rounds {
        for row in &mut *rows {
            row.turn(interval);
        }
    }
}

/// Prints each contender's latency, counted from the time at which each request was due.
#[expect(clippy::print_stdout, reason = "the table is the output of this program")]
pub(crate) fn compare_latency(rounds: usize) {
    let [ours, rivals @ ..] = NAMES.map(Contender::named).map(Row::echo);
    let mut rows = vec![
        ours,
        Row::echo(Contender::example("ours, async", "first_node")),
        Row::new(Contender::ours("broadcast").called("ours, broadcast"), broadcast, "broadcast_ok"),
    ];
    rows.extend(rivals);
    take_turns(&mut rows, INTERVAL, rounds);

    println!("\n| a request every {INTERVAL:?} | p50 µs | p90 µs | p99 µs | p99.9 µs | longest µs |");
    println!("|---|--:|--:|--:|--:|--:|");
    for row in rows {
        println!("| {} | {} |", row.contender.name, row.quantiles(Times::latency));
    }
}

/// Starts the nodes that reply after [`DELAY`].
fn start_timer_nodes() -> Vec<Row> {
    let mut contenders = vec![Contender::example("ours", "timer")];
    if cfg!(target_os = "linux") {
        contenders.push(Contender::floor_with_delay());
    }
    contenders.push(Contender::named("tokio-timer").called("tokio"));
    contenders.into_iter().map(Row::echo).collect()
}

/// Prints by how much the replies of nodes that wait for [`DELAY`] are late.
#[expect(clippy::print_stdout, reason = "the table is the output of this program")]
pub(crate) fn compare_timers(rounds: usize) {
    let loads = TIMER_LOADS.map(|(load, interval)| {
        let mut rows = start_timer_nodes();
        take_turns(&mut rows, interval, rounds);
        (load, rows)
    });

    println!("\n| lateness of timers | node | p50 µs | p90 µs | p99 µs | p99.9 µs | longest µs |");
    println!("|---|---|--:|--:|--:|--:|--:|");
    for (load, rows) in loads {
        for row in rows {
            row.assert_replies_are_delayed();
            println!("| {load} | {} | {} |", row.contender.name, row.quantiles(Times::lateness));
        }
    }
}
