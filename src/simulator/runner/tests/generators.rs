//! Tests that the clients depend only on the invocations that they are given, and not on the generator's state.

use std::collections::VecDeque;

use gossip_gloomers_checker::history::Op;
use gossip_gloomers_runtime::time::{Duration, Time};

use crate::generator::{FinalStep, Generator, Invocation, RandomGenerator, Threads};
use crate::network::jitter::stream;
use crate::network::{Latency, Shape};
use crate::runner::{GENERATOR_STREAM, Supervision, TestConfig, Unwatched, run_with_generator};
use crate::workload::WorkloadKind;

/// A list of invocations. With a `source` it records that generator's, and without one it replays them.
struct Recording {
    source: Option<RandomGenerator>,
    main_phase: VecDeque<(Time, usize, Invocation)>,
    final_phase: Option<VecDeque<FinalStep>>,
}

impl Generator for Recording {
    fn due(&self) -> Option<Time> {
        match &self.source {
            Some(source) => source.due(),
            None => self.main_phase.front().map(|(at, ..)| *at),
        }
    }

    fn next(&mut self, threads: &Threads, now: Time) -> Option<(usize, Invocation)> {
        let Some(source) = &mut self.source else {
            let (_, next_thread, _) = self.main_phase.front()?;
            if !threads.is_free(*next_thread) {
                return None;
            }
            return self.main_phase.pop_front().map(|(_, thread, invocation)| (thread, invocation));
        };
        let (thread, invocation) = source.next(threads, now)?;
        self.main_phase.push_back((now, thread, invocation.clone()));
        Some((thread, invocation))
    }

    fn on_completion(&mut self, thread: usize, op: &Op) {
        if let Some(source) = &mut self.source {
            source.on_completion(thread, op);
        }
    }

    fn has_final_phase(&self) -> bool {
        self.final_phase.is_some()
    }

    fn next_final(&mut self, threads: &Threads, elapsed: Duration) -> FinalStep {
        let steps = self.final_phase.as_mut().expect("there is a final phase");
        let Some(source) = &mut self.source else { return steps.pop_front().expect("the phase is not over") };
        let step = source.next_final(threads, elapsed);
        steps.push_back(step.clone());
        step
    }

    fn begin_fault_free_period(&mut self, _: Duration) {
        unreachable!("every request of the test is served");
    }
}

#[test]
fn replaying_the_invocations_of_a_test_gives_the_same_operations_in_every_workload() {
    for workload in WorkloadKind::MAELSTROM {
        let config = TestConfig {
            workload,
            nodes: TestConfig::numbered_nodes(3),
            concurrency: 6,
            rate: 50.0,
            time_limit: Duration::from_secs(3),
            latency: Latency { shape: Shape::Uniform, mean_ms: 5 },
            virtual_time: true,
            ..TestConfig::default()
        };
        let run = |generator: &mut Recording| {
            let mut cluster = config.simulated_cluster().expect("a built-in node");
            let outcome = run_with_generator(&config, generator, &mut cluster, &mut Unwatched, Supervision::default())
                .expect("the test runs");
            // After the end of a list the clients idle until the time limit, so the final phase starts a little later.
            let untimed = |op: &Op| Op { time: 0, ..op.clone() };
            outcome.history.ops().iter().map(untimed).collect::<Vec<_>>()
        };
        let mix = (config.client_kind().operations)(&config, &config.workload_options()).expect("the cluster fits");
        let source = RandomGenerator::new(mix, config.rate, stream(config.seed, GENERATOR_STREAM));
        let final_phase = source.has_final_phase().then(VecDeque::new);
        let mut recording = Recording { source: Some(source), main_phase: VecDeque::new(), final_phase };
        let original = run(&mut recording);
        assert!(original.len() > 100, "{workload:?}");
        recording.source = None;
        assert_eq!(run(&mut recording), original, "{workload:?}");
    }
}
