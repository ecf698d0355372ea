//! Tests that checkpoints leave a correct run alone.

use std::cell::RefCell;

use gossip_gloomers_checker::check::{SearchBudget, Verdict};
use gossip_gloomers_runtime::time::Duration;

use crate::judge::{execute_until, judge};
use crate::nemesis::Fault;
use crate::network::{Latency, Shape};
use crate::runner::{HostResources, Outcome, Rules, Ruling, TestConfig, Unwatched, execute, execute_with_referee};
use crate::workload::WorkloadKind;

fn with_kills(workload: WorkloadKind) -> TestConfig {
    let model = workload.descriptor().swarm.model.unwrap_or("strict-serializable");
    TestConfig {
        workload,
        nodes: TestConfig::numbered_nodes(3),
        concurrency: 6,
        rate: 30.0,
        time_limit: Duration::from_secs(5),
        latency: Latency { shape: Shape::Exponential, mean_ms: 20 },
        nemesis: vec![Fault::Partition, Fault::Kill],
        nemesis_interval: Duration::from_secs(1),
        consistency_models: vec![model.to_owned()],
        rules: Rules { is_strict: true, excuses_faults: true, checks_progress: false },
        virtual_time: true,
        ..TestConfig::default()
    }
}

#[test]
fn correct_nodes_keep_their_history_and_no_start_of_it_has_a_verdict() {
    for workload in WorkloadKind::MAELSTROM {
        let (config, host) = (with_kills(workload), HostResources::default());
        let whole = execute(&config, &host, &mut Unwatched).expect("the test runs");
        let mut watched = execute_until(&config, &host, &mut Unwatched, &|_, _| true).expect("the test runs");
        assert_eq!(watched.history, whole.history, "{workload:?}");
        watched.extended.settled_at = Some(Duration::ZERO);
        for length in (1..whole.history.ops().len()).step_by(13) {
            watched.history = whole.history.ops()[..length].iter().cloned().collect();
            let judgement = judge(&watched, &config, SearchBudget::Steps);
            assert_eq!(judgement.verdict(), Verdict::Unknown, "{workload:?} {length}: {:?}", judgement.failure());
        }
    }
}

#[test]
fn checks_of_the_history_take_a_small_share_of_the_work() {
    let config = TestConfig { rate: 1_000.0, nemesis: Vec::new(), ..with_kills(WorkloadKind::UniqueIds) };
    let lengths = RefCell::new(Vec::new());
    let referee = |so_far: &Outcome| {
        lengths.borrow_mut().push(so_far.history.ops().len() as u64);
        Ruling::NoFailure
    };
    let outcome = execute_with_referee(&config, &HostResources::default(), &mut Unwatched, Some(&referee));
    let lengths = lengths.into_inner();
    assert!(lengths.len() > 2 && lengths[0] < 100, "{lengths:?}");
    assert!(20 * lengths.iter().sum::<u64>() < outcome.expect("the test runs").work, "{lengths:?}");
}
