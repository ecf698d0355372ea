//! Differential test for broadcast and g-set. The oracle compares every element with every read.

use std::collections::BTreeSet;

use rand::RngExt as _;
use rand::seq::SliceRandom as _;

use super::generate::{Rng, Service, one_of, weighted};
use super::{Agreement, Verdict, compare, integers, run_differential};
use crate::check::Quantiles;
use crate::check::set_full::{self, SetReport, StaleElement};
use crate::edn::Value;
use crate::history::{History, Op, OpKind};

/// The number of stale elements that a report describes.
const MAX_WORST_STALE: usize = 8;

/// The maximum number of elements by which an ordered read lags behind.
const MAX_LAG: usize = 3;

const NANOS_PER_MILLI: i64 = 1_000_000;

/// A set that may lose elements, omit them from reads, or return extra ones.
struct Set {
    /// The name of the operation that adds an element.
    add_name: &'static str,
    add_count: i64,
    elements: Vec<i64>,
    /// The probability that an add is lost, or that a read misses an element.
    miss_rate: f64,
    /// Whether reads list elements in insertion order, like a replica that lags by a few elements.
    in_order: bool,
}

impl Set {
    /// Adds an element unless it is lost. Half of the unsuccessful adds take effect nevertheless.
    fn add(&mut self, element: i64, kind: OpKind, rng: &mut Rng) {
        if rng.random_bool(self.miss_rate) {
            return;
        }
        let is_dropped = kind != OpKind::Ok && rng.random_bool(0.5);
        if !is_dropped {
            self.elements.push(element);
        }
    }

    /// Returns the elements that a read by `process` sees. An ordered read lags behind, and any other read misses
    /// random elements and is shuffled. Either may include an invented element.
    fn read(&self, process: u64, rng: &mut Rng) -> Vec<i64> {
        let mut seen = self.elements.clone();
        if self.in_order {
            let lag = rng.random_range(0..=MAX_LAG);
            seen.truncate(seen.len().saturating_sub(lag));
            // Odd processes read from a second replica, which lacks the first element.
            if process % 2 == 1 && !seen.is_empty() {
                seen.remove(0);
            }
            seen.extend(Self::maybe_invent(rng));
        } else {
            seen.retain(|_| !rng.random_bool(self.miss_rate));
            seen.extend(Self::maybe_invent(rng));
            seen.shuffle(rng);
        }
        seen
    }

    /// Occasionally returns an arbitrary element, which a client may or may not have added.
    fn maybe_invent(rng: &mut Rng) -> Option<i64> {
        const INVENTION_RATE: f64 = 0.05;
        if rng.random_bool(INVENTION_RATE) { Some(rng.random_range(-3..100)) } else { None }
    }
}

impl Service for Set {
    fn request(&mut self, _: u64, rng: &mut Rng) -> (&'static str, Value) {
        if rng.random_bool(0.5) {
            return ("read", Value::Nil);
        }
        self.add_count += 1;
        // A few elements come from a small range, so that some are added twice.
        let element = if rng.random_bool(0.1) { rng.random_range(-2..5) } else { self.add_count };
        (self.add_name, Value::Int(element))
    }

    fn perform(&mut self, process: u64, f: &str, requested: &Value, rng: &mut Rng) -> (OpKind, Value) {
        let kind = weighted(rng, &[(OpKind::Ok, 4), (OpKind::Fail, 1), (OpKind::Info, 1)]);
        if f == self.add_name {
            self.add(requested.as_int().expect("an element"), kind, rng);
            return (kind, requested.clone());
        }

        let returns_nil = kind != OpKind::Ok || rng.random_bool(0.02);
        if returns_nil {
            return (kind, Value::Nil);
        }

        // The checker must accept both representations of a list.
        let seen = self.read(process, rng);
        if rng.random_bool(0.5) {
            (kind, Value::ints(seen))
        } else {
            (kind, Value::List(seen.into_iter().map(Value::Int).collect()))
        }
    }
}

#[derive(PartialEq)]
enum OracleOutcome {
    Stable,
    Lost,
    NeverRead,
}

/// The operations that decide the outcome of one element.
struct OracleElement<'a> {
    value: Value,
    /// The first completion that acknowledged or returned the element.
    known: Option<&'a Op>,
    /// The last invocation of a read that returned the element.
    last_present: Option<&'a Op>,
    /// The last invocation of a read that missed the element.
    last_absent: Option<&'a Op>,
}

impl<'a> OracleElement<'a> {
    /// Finds the successful operations that decide the outcome of `element`. Adding an element again resets its state,
    /// so operations that completed before its last add was invoked are ignored.
    fn new(history: &'a History, element: i64) -> Self {
        let value = Value::Int(element);
        let invokes_add = |op: &&Op| op.is_invocation() && op.value == value;
        let last_add = history.ops().iter().rfind(invokes_add).expect("a client tried to add the element");

        let mut known: Option<&Op> = None;
        let mut last_present = None;
        let mut last_absent = None;
        for (invocation, completion) in history.pairs() {
            let Some(completion) = completion else { continue };
            if completion.kind != OpKind::Ok || completion.index < last_add.index {
                continue;
            }

            // An add completes with its element, and a read with all the elements that it saw. The earliest completion
            // of either kind that has the element makes it known.
            let has_element = integers(&completion.value).contains(&element);
            if has_element && known.is_none_or(|earliest| completion.index < earliest.index) {
                known = Some(completion);
            }

            if invocation.f == "read" {
                if has_element {
                    last_present = Some(invocation);
                } else {
                    last_absent = Some(invocation);
                }
            }
        }
        Self { value, known, last_present, last_absent }
    }

    /// An element is stable if the last read has it, and lost if the last read misses it although it was known.
    fn outcome(&self) -> OracleOutcome {
        if let Some(present) = self.last_present
            && self.last_absent.is_none_or(|absent| absent.index < present.index)
        {
            return OracleOutcome::Stable;
        }
        match (self.known, self.last_absent) {
            (Some(known), Some(absent)) if known.index < absent.index => OracleOutcome::Lost,
            _ => OracleOutcome::NeverRead,
        }
    }

    /// Returns the time from when the element was known until just after the last read that contradicts its outcome.
    fn latency_ms(&self) -> i64 {
        let Some(known) = self.known else { return 0 };
        let last_contrary = if self.outcome() == OracleOutcome::Stable { self.last_absent } else { self.last_present };
        let settled_at = last_contrary.map_or(0, |read| read.time + 1);
        (settled_at - known.time).max(0) / NANOS_PER_MILLI
    }
}

fn latency_quantiles(elements: &[&OracleElement<'_>]) -> Option<Quantiles> {
    if elements.is_empty() {
        return None;
    }
    let mut latencies: Vec<i64> = elements.iter().map(|element| element.latency_ms()).collect();
    latencies.sort_unstable();

    // Quantile levels are given as percentages to avoid floating-point error. The index is rounded down.
    let count = latencies.len();
    let percentile = |percent: usize| latencies[(count * percent / 100).min(count - 1)];
    Some([0, 50, 95, 99, 100].map(percentile).into())
}

/// Describes the stale elements with the highest latencies.
fn worst_stale(stale: &[&OracleElement<'_>]) -> Vec<StaleElement> {
    // A stable ascending sort that is then reversed puts ties in descending order.
    let mut by_latency = stale.to_vec();
    by_latency.sort_by_key(|element| element.latency_ms());
    by_latency
        .iter()
        .rev()
        .take(MAX_WORST_STALE)
        .map(|element| StaleElement {
            element: element.value.clone(),
            latency_ms: element.latency_ms(),
            known: element.known.map(as_reported),
            last_absent: element.last_absent.map(as_reported),
        })
        .collect()
}

/// Returns an operation as it appears in a report, which calls a broadcast an add.
fn as_reported(op: &Op) -> Op {
    if op.f == "broadcast" { Op { f: "add".into(), ..op.clone() } } else { op.clone() }
}

fn values(elements: &[&OracleElement<'_>]) -> Vec<Value> {
    elements.iter().map(|element| element.value.clone()).collect()
}

/// Returns the expected report, without the extended checks and the explanations of losses.
fn oracle(history: &History) -> SetReport {
    let added: BTreeSet<i64> = history.pairs().filter_map(|(invocation, _)| invocation.value.as_int()).collect();
    let elements: Vec<_> = added.into_iter().map(|element| OracleElement::new(history, element)).collect();

    let with_outcome = |outcome| elements.iter().filter(|it| it.outcome() == outcome).collect::<Vec<_>>();
    let stable = with_outcome(OracleOutcome::Stable);
    let lost = with_outcome(OracleOutcome::Lost);
    let never_read = with_outcome(OracleOutcome::NeverRead);
    let late: Vec<_> = stable.iter().copied().filter(|it| it.latency_ms() > 0).collect();

    SetReport {
        attempts: elements.len(),
        stable: stable.len(),
        lost: values(&lost),
        never_read: values(&never_read),
        stale: values(&late),
        worst_stale: worst_stale(&late),
        stable_latencies: latency_quantiles(&stable),
        lost_latencies: latency_quantiles(&lost),
        extended: Vec::new(),
        losses: Vec::new(),
    }
}

/// Compares the checker's verdict and report with the oracle's.
fn judge(history: &History) -> Agreement {
    let expected = oracle(history);
    let verdict = if !expected.lost.is_empty() {
        Verdict::False
    } else if expected.stable == 0 {
        Verdict::Unknown
    } else {
        Verdict::True
    };
    let counts = [
        ("stable", expected.stable),
        ("lost", expected.lost.len()),
        ("unread", expected.never_read.len()),
        ("stale", expected.stale.len()),
    ];

    // The oracle leaves `extended` and `losses` empty.
    let found = set_full::check(history).map(|report| SetReport { extended: Vec::new(), losses: Vec::new(), ..report });
    let mut labels = compare(found, Some((verdict, expected)))?;
    for (label, count) in counts {
        if count > 0 {
            labels.push(label);
        }
    }
    Ok(labels)
}

#[test]
fn the_set_checker_agrees_with_the_oracle() {
    for add_name in ["broadcast", "add"] {
        let service = |rng: &mut Rng| Set {
            add_name,
            add_count: 0,
            elements: Vec::new(),
            miss_rate: one_of(rng, &[0.0, 0.05, 0.4]),
            in_order: rng.random_bool(0.5),
        };
        run_differential(20, service, judge, &["valid", "invalid", "unknown", "stable", "lost", "unread", "stale"]);
    }
}
