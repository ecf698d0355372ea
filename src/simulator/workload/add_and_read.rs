//! The clients of the set and counter workloads, which add integers and read the whole state.
//!
//! Each operation is a read or an add with equal probability. Every client performs one final read.

use std::borrow::Cow;

use chacha20::ChaCha8Rng;
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::Op;
use gossip_gloomers_runtime::time::{Duration, Time};
use rand::RngExt as _;
use rand::seq::SliceRandom as _;

use super::{ClientAction, ConvergenceProbe, ProbeProgress, Protocol, field};
use crate::generator::{FinalStep, Invocation, OperationMix, Threads};
use crate::workload::client::{ErrorPolicy, Field, Request};

const READ: &str = "{\"type\":\"read\"}";

/// A workload's request types and fields, and its generator of values to add.
#[derive(Debug, Clone, Copy)]
pub(super) struct AddRequests {
    /// The name of the add operation, which is also the type of its request.
    pub(super) add: &'static str,
    /// Returns the body of the request that adds a value.
    pub(super) body: fn(i64) -> String,
    /// The type of the reply to an add.
    pub(super) added: &'static str,
    /// The field that holds the result in the reply to a read.
    pub(super) contents: &'static [Field; 1],
    /// Generates the value to add, given the number of earlier adds. `None` makes the caller pick between read and add
    /// again.
    pub(super) generate: fn(i64, &mut ChaCha8Rng) -> Option<i64>,
    /// The rules by which the clients map errors to outcomes.
    pub(super) error_policy: ErrorPolicy,
    /// Whether final reads are marked with `:final? true`.
    pub(super) marks_final: bool,
}

/// The operations of a set or a counter.
#[derive(Debug)]
pub(super) struct AddsAndReads {
    additions: AddRequests,
    added: i64,
    /// The threads that have not yet performed their final read. The last thread in the list reads next.
    to_read: Option<Vec<usize>>,
}

impl AddsAndReads {
    pub(super) fn new(additions: AddRequests) -> Self {
        Self { additions, added: 0, to_read: None }
    }
}

impl OperationMix for AddsAndReads {
    /// Draws a read or an add with equal probability, and draws again if the workload has no value for the add.
    fn next(&mut self, threads: &Threads, _: Time, rng: &mut ChaCha8Rng) -> Option<(usize, Invocation)> {
        let thread = threads.round_robin()?;
        loop {
            let is_read: bool = rng.random();
            if is_read {
                return Some((thread, Invocation::new("read", Value::Nil)));
            }
            if let Some(value) = (self.additions.generate)(self.added, rng) {
                self.added += 1;
                return Some((thread, Invocation::new(self.additions.add, Value::Int(value))));
            }
        }
    }

    fn reads_after(&self, op: &Op) -> Vec<Invocation> {
        if op.f == self.additions.add { vec![Invocation::new("read", Value::Nil)] } else { Vec::new() }
    }

    fn has_final_phase(&self) -> bool {
        true
    }

    /// Gives every thread one final read, in random order.
    fn next_final(&mut self, threads: &Threads, _: Duration, rng: &mut ChaCha8Rng) -> FinalStep {
        let remaining = self.to_read.get_or_insert_with(|| {
            let mut order: Vec<usize> = (0..threads.count()).collect();
            order.shuffle(rng);
            order
        });
        let Some(thread) = remaining.pop() else { return FinalStep::Over };

        let mut read = Invocation::new("read", Value::Nil);
        if self.additions.marks_final {
            read = read.marked("final?", true.into());
        }
        FinalStep::Begin(thread, read)
    }
}

impl Protocol for AddRequests {
    /// Sends an add if the invocation has a value to add, and otherwise a read.
    fn begin(&mut self, _: usize, invocation: &Invocation) -> ClientAction {
        let request = match invocation.value.as_int() {
            Some(value) => Request::new((self.body)(value), self.added, &[]),
            None => Request::new(READ, "read_ok", self.contents),
        };
        ClientAction::Send(request)
    }

    fn on_reply(&mut self, _: usize, invocation: &Invocation, reply: Vec<(Box<str>, Value)>) -> ClientAction {
        let [(contents, _)] = self.contents;
        ClientAction::Complete(if invocation.f == "read" { field(reply, contents) } else { invocation.value.clone() })
    }

    fn error_policy(&self) -> ErrorPolicy {
        self.error_policy
    }

    fn convergence_probes(&self, _: &[Op]) -> Vec<Box<dyn ConvergenceProbe>> {
        vec![Box::new(Contents { fields: self.contents })]
    }
}

/// Reads a replica's set or counter after the test.
#[derive(Debug)]
struct Contents {
    fields: &'static [Field; 1],
}

impl ConvergenceProbe for Contents {
    fn request(&self, _: &[Value]) -> Request {
        Request::new(READ, "read_ok", self.fields)
    }

    /// Stores the counter, or the distinct elements of the set in a canonical order. No further request is needed.
    fn receive(&self, reply: Vec<(Box<str>, Value)>, received: &mut Vec<Value>) -> ProbeProgress {
        let [(field_name, _)] = self.fields;
        let contents = field(reply, field_name);
        *received = match contents.items() {
            Some(elements) => elements.map(Cow::into_owned).collect(),
            None if contents.is_nil() => Vec::new(),
            None => vec![contents],
        };

        // Integers are sorted by value, and all other elements by their text.
        received.sort_by_cached_key(|value| match value.as_int() {
            Some(number) => (Some(number), None),
            None => (None, Some(value.to_string())),
        });
        received.dedup();
        ProbeProgress::Done
    }
}

#[cfg(test)]
mod tests {
    use gossip_gloomers_checker::json;
    use rand::SeedableRng as _;

    use super::*;
    use crate::runner::TestConfig;
    use crate::workload::WorkloadKind;

    fn mix(workload: WorkloadKind) -> Box<dyn OperationMix> {
        let built_in = workload.descriptor().built_in.as_ref().expect("built-in operations");
        (built_in.operations)(&TestConfig::default().workload_options()).expect("any cluster fits")
    }

    /// Returns the values that are added within 30,000 operations.
    fn added(workload: WorkloadKind) -> Vec<i64> {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut mix = mix(workload);
        let threads = Threads::new(1);
        let ops = (0..30_000).filter_map(|_| mix.next(&threads, Time::ZERO, &mut rng));
        ops.filter_map(|(_, invocation)| invocation.value.as_int()).collect()
    }

    /// Asserts that each value in `range` was added approximately `about` times.
    fn assert_uniform(added: &[i64], range: std::ops::Range<i64>, about: usize) {
        for value in range {
            let count = added.iter().filter(|other| **other == value).count();
            assert!(count.abs_diff(about) < 150, "{value}: {count}");
        }
    }

    #[test]
    fn half_of_the_operations_add() {
        for workload in [WorkloadKind::Broadcast, WorkloadKind::GSet, WorkloadKind::PnCounter] {
            let added = added(workload);
            assert!((14_600..15_400).contains(&added.len()), "{}", added.len());
            if workload == WorkloadKind::PnCounter {
                assert_uniform(&added, -5..5, 1_500);
            } else {
                assert!((0..).zip(&added).all(|(index, value)| index == *value), "no element is added twice");
            }
        }
    }

    #[test]
    fn a_third_of_g_counter_operations_add_a_delta_from_0_to_4() {
        let added = added(WorkloadKind::GCounter);
        assert!((9_600..10_400).contains(&added.len()), "{}", added.len());
        assert_uniform(&added, 0..5, 2_000);
    }

    #[test]
    fn every_thread_performs_one_final_read() {
        let mut counter = mix(WorkloadKind::PnCounter);
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut next = || counter.next_final(&Threads::new(3), Duration::ZERO, &mut rng);
        let mut seen: Vec<usize> = (0..3)
            .map(|_| {
                let FinalStep::Begin(thread, read) = next() else { panic!("three threads read") };
                assert_eq!(read.marks, [(Value::keyword("final?"), Value::Bool(true))]);
                thread
            })
            .collect();
        seen.sort_unstable();
        assert_eq!(seen, [0, 1, 2]);
        assert_eq!(next(), FinalStep::Over);
    }

    #[test]
    fn sets_are_equal_in_any_order_and_counters_if_their_values_are() {
        let receive = |text: &str| {
            let mut received = Vec::new();
            let reply = vec![("value".into(), json::value(text).expect("JSON"))];
            assert_eq!(Contents { fields: &[("value", |_| true)] }.receive(reply, &mut received), ProbeProgress::Done);
            received
        };
        assert_eq!(receive(r#"[3,"b",1,2]"#), receive(r#"[1,2,2,3,"b"]"#));
        assert_eq!(receive("null"), receive("[]"));
        assert_eq!(receive("-7"), [Value::Int(-7)]);
    }
}
