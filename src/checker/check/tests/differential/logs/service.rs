//! A simulated kafka service with optional bugs.

use std::collections::BTreeMap;

use rand::RngExt as _;

use super::operations::{BEFORE_FIRST_OFFSET, KEYS, LoggedMessage, OracleSend};
use crate::check::tests::differential::generate::{Rng, Service, one_of, takes_effect, weighted};
use crate::edn::Value;
use crate::history::OpKind;

/// The probability that a poll leaves out a log.
const OMISSION_RATE: f64 = 0.3;

/// The probability that a failed send stays out of the log, as it should.
const ROLLBACK_RATE: f64 = 0.9;

const MAX_BATCH_SIZE: usize = 3;
const MAX_MISTAKES_PER_BATCH: usize = 2;

/// Two logs that may lose, duplicate, reorder or invent messages.
#[derive(Default)]
pub(super) struct Logs {
    last_message: i64,
    contents: BTreeMap<String, Vec<LoggedMessage>>,
    /// The position of each process in each log.
    positions: BTreeMap<u64, BTreeMap<&'static str, usize>>,
    mistake_rate: f64,
}

#[derive(Clone, Copy)]
enum PollMistake {
    RepeatFirst,
    DropLast,
    Reverse,
    Invent,
    Seek,
}

impl PollMistake {
    const ALL: [Self; 5] = [Self::RepeatFirst, Self::DropLast, Self::Reverse, Self::Invent, Self::Seek];
}

/// Builds a transaction with a single micro-operation.
fn txn(parts: Vec<Value>) -> Value {
    Value::Vector(vec![Value::Vector(parts)])
}

fn send_txn(key: &str, sent: Value) -> Value {
    txn(vec![Value::keyword("send"), Value::str(key), sent])
}

/// Returns a message that was sent recently or is not sent yet, at an offset that is likely to be in use.
fn invent_message(last_message: i64, rng: &mut Rng) -> LoggedMessage {
    LoggedMessage { offset: rng.random_range(0..7), message: last_message + rng.random_range(-3..3) }
}

impl Logs {
    pub(super) fn new(mistake_rate: f64) -> Self {
        Self { mistake_rate, ..Self::default() }
    }

    /// Executes a successful poll, and returns the value of its completion.
    fn poll(&mut self, process: u64, rng: &mut Rng) -> Value {
        let mut polled = Vec::new();
        for key in KEYS {
            if rng.random_bool(OMISSION_RATE) {
                continue;
            }
            let batch = self.next_batch(process, key, rng);
            let pairs = batch.into_iter().map(LoggedMessage::to_value).collect();
            polled.push((Value::str(key), Value::Vector(pairs)));
        }
        txn(vec![Value::keyword("poll"), Value::Map(polled)])
    }

    /// Returns the next few messages of a log, possibly with mistakes, and advances the position of `process`.
    fn next_batch(&mut self, process: u64, key: &'static str, rng: &mut Rng) -> Vec<LoggedMessage> {
        let log = self.contents.entry(key.to_owned()).or_default();
        let position = self.positions.entry(process).or_default().entry(key).or_default();
        let mut batch = log[*position..].to_vec();
        batch.truncate(rng.random_range(0..=MAX_BATCH_SIZE));
        *position += batch.len();

        for _ in 0..MAX_MISTAKES_PER_BATCH {
            if !rng.random_bool(self.mistake_rate) {
                continue;
            }
            match one_of(rng, &PollMistake::ALL) {
                PollMistake::RepeatFirst => batch.extend(log.first()),
                PollMistake::DropLast => {
                    batch.pop();
                }
                PollMistake::Reverse => batch.reverse(),
                PollMistake::Invent => batch.push(invent_message(self.last_message, rng)),
                PollMistake::Seek => *position = rng.random_range(0..=log.len()),
            }
        }
        batch
    }

    /// Executes a send that completes as `kind`, and returns the value of its completion.
    fn send(&mut self, requested: &Value, kind: OpKind, rng: &mut Rng) -> Value {
        let OracleSend { key, message, .. } = OracleSend::parse(requested);
        let logged = LoggedMessage { offset: self.next_offset(&key, rng), message };
        if self.stores_message(kind, rng) {
            let log = self.contents.entry(key.clone()).or_default();
            log.push(logged);
            log.sort_unstable();
        }

        if kind == OpKind::Ok { send_txn(&key, logged.to_value()) } else { requested.clone() }
    }

    /// Chooses the offset of a new message, which is normally 1 or 2 past the last offset in the log.
    ///
    /// By mistake, it may pick any offset from 0 up to the normal one. This happens at half of `mistake_rate`, because
    /// `stores_message` uses the other half to lose messages.
    fn next_offset(&self, key: &str, rng: &mut Rng) -> i64 {
        let last = self.contents.get(key).and_then(|log| log.last());
        let offset = last.map_or(BEFORE_FIRST_OFFSET, |it| it.offset) + one_of(rng, &[1, 1, 2]);
        if rng.random_bool(self.mistake_rate / 2.0) { rng.random_range(0..=offset) } else { offset }
    }

    /// Decides whether a send that completes as `kind` reaches the log. Half of a send's mistakes lose the message.
    fn stores_message(&self, kind: OpKind, rng: &mut Rng) -> bool {
        if rng.random_bool(self.mistake_rate / 2.0) {
            return false;
        }
        if kind == OpKind::Fail { !rng.random_bool(ROLLBACK_RATE) } else { takes_effect(rng, kind) }
    }
}

impl Service for Logs {
    fn request(&mut self, process: u64, rng: &mut Rng) -> (&'static str, Value) {
        let f = weighted(rng, &[("send", 4), ("assign", 1), ("poll", 3)]);
        let value = match f {
            "send" => {
                self.last_message += 1;
                send_txn(one_of(rng, &KEYS), Value::Int(self.last_message))
            }
            "assign" => {
                // The process starts over, with both logs or with one of them.
                self.positions.remove(&process);
                let keys = one_of(rng, &[&KEYS[..], &KEYS[..1], &KEYS[1..]]);
                Value::Vector(keys.iter().map(|key| Value::str(*key)).collect())
            }
            _ => txn(vec![Value::keyword("poll")]),
        };
        (f, value)
    }

    fn perform(&mut self, process: u64, f: &str, requested: &Value, rng: &mut Rng) -> (OpKind, Value) {
        let kind = weighted(rng, &[(OpKind::Fail, 1), (OpKind::Info, 1), (OpKind::Ok, 6)]);
        let value = match f {
            "send" => self.send(requested, kind, rng),
            "poll" if kind == OpKind::Ok => self.poll(process, rng),
            _ => requested.clone(),
        };
        (kind, value)
    }
}
