//! The clients of the set and counter workloads, which add integers and read the whole state.
//!
//! Each operation is a read or an add with equal probability. Every client performs one final read.

use chacha20::ChaCha8Rng;
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::Op;
use gossip_gloomers_runtime::time::{Duration, Time};
use rand::RngExt as _;
use rand::seq::SliceRandom as _;

use super::{ClientAction, ConvergenceProbe, Protocol, field};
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
    fn next(&mut self, threads: &Threads, _: Time, rng: &mut ChaCha8Rng) -> Option<(usize, Invocation)> {
        let thread = threads.round_robin()?;
        while !rng.random::<bool>() {
            if let Some(value) = (self.additions.generate)(self.added, rng) {
                self.added += 1;
                return Some((thread, Invocation::new(self.additions.add, Value::Int(value))));
            }
        }
        Some((thread, Invocation::new("read", Value::Nil)))
    }

    fn reads_after(&self, op: &Op) -> Vec<Invocation> {
        Vec::from_iter((op.f == self.additions.add).then(|| Invocation::new("read", Value::Nil)))
    }

    fn has_final_phase(&self) -> bool {
        true
    }

    fn next_final(&mut self, threads: &Threads, _: Duration, rng: &mut ChaCha8Rng) -> FinalStep {
        let left = self.to_read.get_or_insert_with(|| {
            let mut all: Vec<usize> = (0..threads.count()).collect();
            all.shuffle(rng);
            all
        });
        let Some(thread) = left.pop() else { return FinalStep::Over };
        let read = Invocation::new("read", Value::Nil);
        FinalStep::Begin(thread, if self.additions.marks_final { read.marked("final?", true.into()) } else { read })
    }
}

impl Protocol for AddRequests {
    fn begin(&mut self, _: usize, invocation: &Invocation) -> ClientAction {
        let AddRequests { body, added, contents, .. } = *self;
        ClientAction::Send(if let Value::Int(value) = invocation.value {
            Request::new(body(value), added, &[])
        } else {
            Request::new(READ, "read_ok", contents)
        })
    }

    fn on_reply(&mut self, _: usize, invocation: &Invocation, reply: Vec<(Box<str>, Value)>) -> ClientAction {
        let [(contents, _)] = self.contents;
        ClientAction::Complete(if invocation.f == "read" { field(reply, contents) } else { invocation.value.clone() })
    }

    fn error_policy(&self) -> ErrorPolicy {
        self.error_policy
    }

    fn convergence_probes(&self, _: &[Op]) -> Vec<Box<dyn ConvergenceProbe>> {
        vec![Box::new(Contents(self.contents))]
    }
}

/// Reads a replica's set or counter after the test.
#[derive(Debug)]
struct Contents(&'static [Field; 1]);

impl ConvergenceProbe for Contents {
    fn request(&self, _: &[Value]) -> Request {
        Request::new(READ, "read_ok", self.0)
    }

    fn receive(&self, reply: Vec<(Box<str>, Value)>, received: &mut Vec<Value>) -> bool {
        let [(name, _)] = self.0;
        let value = field(reply, name);
        *received = match value.items() {
            Some(items) => items.map(std::borrow::Cow::into_owned).collect(),
            None => Vec::from_iter(Some(value).filter(|value| !value.is_nil())),
        };
        received.sort_by_cached_key(|value| (value.as_int(), value.as_int().is_none().then(|| value.to_string())));
        received.dedup();
        false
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
        let (mut workload, threads) = (mix(workload), Threads::new(1));
        let ops = (0..30_000).filter_map(|_| workload.next(&threads, Time::ZERO, &mut rng));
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
            assert!(!Contents(&[("value", |_| true)]).receive(reply, &mut received));
            received
        };
        assert_eq!(receive(r#"[3,"b",1,2]"#), receive(r#"[1,2,2,3,"b"]"#));
        assert_eq!(receive("null"), receive("[]"));
        assert_eq!(receive("-7"), [Value::Int(-7)]);
    }
}
