//! Differential tests for the echo, unique-ids, stats and availability checkers.

use std::collections::BTreeMap;

use rand::RngExt as _;

use super::calls::entries;
use super::generate::{Rng, Service, one_of};
use super::{Agreement, CheckReport as _, Verdict, compare, run_differential};
use crate::check::echo::{EchoReport, WrongEcho};
use crate::check::stats::{OutcomeCounts, StatsReport};
use crate::check::unique_ids::UniqueIdsReport;
use crate::check::{Availability, availability, echo, stats, unique_ids};
use crate::edn::Value;
use crate::history::{History, Op, OpKind};

/// A service whose replies may be wrong or missing.
struct Replies {
    functions: &'static [&'static str],
    mistake_rate: f64,
    failure_rate: f64,
    string_id_rate: f64,
    last_id: i64,
}

impl Replies {
    /// Returns the body of a reply to `echo`, which may contain the wrong text or no text.
    fn echo(&self, requested: &Value, rng: &mut Rng) -> Value {
        let echo = if rng.random_bool(self.mistake_rate) {
            one_of(rng, &[&Value::str("Please echo 1"), &Value::Nil, &Value::Int(3)]).clone()
        } else {
            requested.clone()
        };
        Value::record([("type", Value::str("echo_ok")), ("echo", echo)])
    }

    /// Returns an ID, which may repeat an earlier one.
    fn next_id(&mut self, rng: &mut Rng) -> Value {
        self.last_id += 1;
        let id = if rng.random_bool(self.mistake_rate) { rng.random_range(0..=self.last_id) } else { self.last_id };
        if rng.random_bool(self.string_id_rate) { Value::str(id.to_string()) } else { Value::Int(id) }
    }
}

impl Service for Replies {
    fn request(&mut self, _: u64, rng: &mut Rng) -> (&'static str, Value) {
        let f = one_of(rng, self.functions);
        (f, if f == "echo" { Value::str(format!("Please echo {}", rng.random_range(0..9))) } else { Value::Nil })
    }

    fn perform(&mut self, _: u64, f: &str, requested: &Value, rng: &mut Rng) -> (OpKind, Value) {
        if rng.random_bool(self.failure_rate) {
            return (one_of(rng, &[OpKind::Fail, OpKind::Info]), requested.clone());
        }
        let reply = if f == "echo" { self.echo(requested, rng) } else { self.next_id(rng) };
        (OpKind::Ok, reply)
    }
}

fn service(functions: &'static [&'static str]) -> impl Fn(&mut Rng) -> Replies {
    move |rng| Replies {
        functions,
        mistake_rate: one_of(rng, &[0.0, 0.1, 0.5]),
        failure_rate: one_of(rng, &[0.0, 0.1]),
        string_id_rate: one_of(rng, &[0.0, 0.0, 0.0, 1.0, 0.2]),
        last_id: 0,
    }
}

/// The oracle for echo: every operation with a definite outcome must return the text that it sent.
fn echoes(history: &History) -> (Verdict, EchoReport) {
    let mut wrong = Vec::new();
    for request in entries(history, OpKind::Invoke) {
        let completion = history.ops().iter().find(|op| op.index > request.index && op.process == request.process);
        let Some(completion) = completion else { continue };
        if completion.kind == OpKind::Info || completion.value.get("echo") == Some(&request.value) {
            continue;
        }

        let reply_index = if completion.kind == OpKind::Ok { Some(completion.index) } else { None };
        wrong.push(WrongEcho { sent: request.value.clone(), received: completion.value.clone(), reply_index });
    }
    (Verdict::from(wrong.is_empty()), EchoReport(wrong))
}

/// The oracle for unique-ids. Returns `None` if the IDs mix numbers and strings, which cannot be sorted.
fn unique_ids(history: &History) -> Option<(Verdict, UniqueIdsReport)> {
    let mut ids: Vec<Value> = entries(history, OpKind::Ok).map(|op| op.value.clone()).collect();
    if ids.iter().all(|id| id.as_int().is_some()) {
        ids.sort_by_key(Value::as_int);
    } else if ids.iter().all(|id| id.as_str().is_some()) {
        ids.sort_by(|a, b| a.as_str().cmp(&b.as_str()));
    } else {
        return None;
    }

    let mut duplicated = Vec::new();
    for copies in ids.chunk_by(|a, b| a == b) {
        if copies.len() > 1 {
            duplicated.push((copies[0].clone(), copies.len()));
        }
    }

    let first_copies = duplicated.iter().map(|(id, _)| {
        let indices: Vec<_> = entries(history, OpKind::Ok).filter(|op| op.value == *id).map(|op| op.index).collect();
        [indices[0], indices[1]]
    });
    let report = UniqueIdsReport {
        first_copies: first_copies.collect(),
        attempted: entries(history, OpKind::Invoke).count(),
        acknowledged: ids.len(),
        duplicated_count: duplicated.len(),
        duplicated,
        range: ids.first().cloned().zip(ids.last().cloned()),
    };
    Some((Verdict::from(report.duplicated.is_empty()), report))
}

fn count_outcomes(history: &History, is_counted: impl Fn(&Op) -> bool) -> OutcomeCounts {
    let count = |kind| entries(history, kind).filter(|op| is_counted(op)).count();
    OutcomeCounts { ok: count(OpKind::Ok), fail: count(OpKind::Fail), info: count(OpKind::Info) }
}

/// The oracle for stats: every function that has a completion must succeed at least once, except for `crash`.
fn statistics(history: &History) -> (Verdict, StatsReport) {
    let mut by_f = BTreeMap::new();
    let mut verdict = Verdict::True;
    for f in ["echo", "generate", "crash"] {
        let counts = count_outcomes(history, |op| op.f == f);
        if counts.ok + counts.fail + counts.info == 0 {
            continue;
        }
        if counts.ok == 0 && f != "crash" {
            verdict = Verdict::False;
        }
        by_f.insert(f.into(), counts);
    }

    let total = count_outcomes(history, |_| true);
    (verdict, StatsReport { total, by_f })
}

/// Compares the availability checker with the share of successful operations, under several requirements.
fn judge_availability(history: &History) -> Agreement {
    let invoked = entries(history, OpKind::Invoke).count();
    let succeeded = entries(history, OpKind::Ok).count();
    let cases = [
        (None, true),
        (Some(Availability::Total), succeeded == invoked),
        (Some(Availability::AtLeast(0.5)), 2 * succeeded >= invoked),
        (Some(Availability::AtLeast(0.75)), 4 * succeeded >= 3 * invoked),
    ];

    for (requirement, is_met) in cases {
        let verdict = availability::check(history, requirement).verdict();
        if verdict != Verdict::from(is_met) {
            return Err(format!("{verdict:?} for {requirement:?}, but {succeeded} of {invoked} operations succeeded"));
        }
    }
    Ok(vec![if succeeded == invoked { "available" } else { "unavailable" }])
}

#[test]
fn the_echo_checker_agrees_with_the_oracle() {
    let judge = |history: &History| compare(Ok(echo::check(history)), Some(echoes(history)));
    run_differential(20, service(&["echo"]), judge, &["valid", "invalid"]);
}

#[test]
fn the_unique_ids_checker_agrees_with_the_oracle() {
    let judge = |history: &History| compare(unique_ids::check(history), unique_ids(history));
    run_differential(20, service(&["generate"]), judge, &["valid", "invalid", "error"]);
}

#[test]
fn the_stats_and_availability_checkers_agree_with_the_oracle() {
    let judge = |history: &History| {
        let mut labels = compare(Ok(stats::check(history)), Some(statistics(history)))?;
        labels.extend(judge_availability(history)?);
        Ok(labels)
    };
    let required_labels = ["valid", "invalid", "available", "unavailable"];
    run_differential(20, service(&["echo", "generate", "crash"]), judge, &required_labels);
}
