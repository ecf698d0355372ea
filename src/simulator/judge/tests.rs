//! Tests the judge on built-in nodes that are made to break down after their first requests.

use gossip_gloomers_runtime::engine::{EngineConfig, StateMachine};
use gossip_gloomers_runtime::raft::checked::SharedInvariants;
use gossip_gloomers_runtime::time::{Duration, Time};
use serde_json::{Value as Json, json};

use super::*;
use crate::cluster::simulated::cluster_with_factory;
use crate::nemesis::Fault;
use crate::network::jitter::Jitter;
use crate::network::{BadLine, Latency, Muted, Shape};
use crate::runner::{HostResources, NodeSource, OverlapRemedy, Remark, Rules, Unwatched, execute};
use crate::scenario::Scenario;
use crate::workload::WorkloadKind;

const SWARM: Rules = Rules { is_strict: true, excuses_faults: true, checks_progress: true };

/// How a broken node handles a client request.
#[derive(Debug, Clone, Copy)]
enum Breakdown {
    Ignores,
    Replies { code: i64 },
}

/// A node that breaks down after one second, for the request types that `is_hit` selects.
struct BreaksDown {
    engine: Box<dyn StateMachine>,
    how: Breakdown,
    is_hit: fn(&str) -> bool,
}

impl StateMachine for BreaksDown {
    fn on_lines(&mut self, buffer: &mut [u8], lines: usize, now: Time) {
        let message: Json = serde_json::from_slice(&buffer[..lines]).expect("a message");
        let is_request = message["src"].as_str().is_some_and(|src| src.starts_with('c'));
        let is_hit = is_request && message["body"]["type"].as_str().is_some_and(self.is_hit);
        let has_broken_down = now >= Time::from_millis(1_000);
        if !is_hit || !has_broken_down {
            return self.engine.on_lines(buffer, lines, now);
        }
        if let Breakdown::Replies { code } = self.how {
            let body = json!({"type": "error", "code": code, "in_reply_to": message["body"]["msg_id"]});
            let reply = json!({"src": message["dest"], "dest": message["src"], "body": body});
            self.engine.output().extend_from_slice(format!("{reply}\n").as_bytes());
        }
    }

    fn on_deadline(&mut self, now: Time) {
        self.engine.on_deadline(now);
    }

    fn next_deadline(&self) -> Option<Time> {
        self.engine.next_deadline()
    }

    fn output(&mut self) -> &mut Vec<u8> {
        self.engine.output()
    }
}

fn config(workload: WorkloadKind, rules: Rules) -> TestConfig {
    TestConfig {
        workload,
        nodes: TestConfig::numbered_nodes(2),
        concurrency: 4,
        rate: 100.0,
        time_limit: Duration::from_secs(2),
        consistency_models: vec!["read-committed".to_owned()],
        virtual_time: true,
        rules,
        ..TestConfig::default()
    }
}

/// Replaces the test's nodes with built-in ones that [break down](BreaksDown).
fn breaking(config: TestConfig, how: Breakdown, is_hit: fn(&str) -> bool) -> TestConfig {
    let program = *config.workload.node().expect("a built-in node");
    let subject = NodeSource::engines(move |count, seed, _| {
        Ok(cluster_with_factory(count, seed, move |_, incarnation, seed| {
            let engine = program.engine(
                &[],
                EngineConfig { incarnation, seed, options: () },
                None,
                &SharedInvariants::default(),
            );
            Box::new(BreaksDown { engine: engine.expect("there are no arguments"), how, is_hit })
        }))
    });
    TestConfig { subject, ..config }
}

fn assessed(config: &TestConfig) -> Assessment {
    let outcome = execute(config, &HostResources::default(), &mut Unwatched).expect("the test runs");
    assess(&outcome, config, SearchBudget::Steps)
}

fn failed(assessment: &Assessment) -> Vec<Check> {
    assessment.checks.iter().filter(|it| it.verdict() == Verdict::False).map(|it| it.check).collect()
}

#[test]
fn a_cluster_that_stops_working_fails_the_swarm_rules_in_every_workload() {
    for workload in WorkloadKind::MAELSTROM {
        let healthy = assessed(&config(workload, SWARM));
        assert_eq!(healthy.verdict, Verdict::True, "{workload:?}: {:?}", healthy.checks);
        // Error codes 22 (precondition-failed) and 30 (txn-conflict) are those that correct nodes send most often.
        for how in [11, 13, 22, 30].map(|code| Breakdown::Replies { code }).into_iter().chain([Breakdown::Ignores]) {
            let broken = assessed(&breaking(config(workload, SWARM), how, |_| true));
            assert!(failed(&broken).contains(&Check::Progress), "{workload:?}, {how:?}: {:?}", broken.checks);
        }
    }
}

#[test]
fn a_cluster_that_still_reads_but_no_longer_writes_makes_no_progress() {
    use WorkloadKind::{Broadcast, GCounter, Kafka, LinKv};
    let (of_nodes, of_cluster) = ("failing-operation", "no-progress");
    for (workload, anomaly) in [(Broadcast, of_nodes), (GCounter, of_nodes), (Kafka, of_cluster), (LinKv, of_cluster)] {
        let is_write = |kind: &str| matches!(kind, "broadcast" | "add" | "send" | "write" | "cas");
        let broken = assessed(&breaking(config(workload, SWARM), Breakdown::Replies { code: 11 }, is_write));
        let signature = broken.failure().map(|failure| failure.signature());
        assert_eq!(signature, Some(Signature::new("progress", [anomaly])), "{workload:?}");
    }
}

#[test]
fn a_stall_fails_a_plain_test_that_maelstrom_passes() {
    let plain = assessed(&breaking(config(WorkloadKind::GSet, Rules::default()), Breakdown::Ignores, |_| true));
    assert_eq!((failed(&plain), plain.results.maelstrom_verdict()), (vec![Check::Progress], Some(Verdict::True)));
}

#[test]
fn a_stall_is_found_even_if_the_test_ends_soon_afterwards_during_a_partition() {
    for workload in WorkloadKind::MAELSTROM {
        let config = TestConfig { nemesis: vec![Fault::Partition], ..config(workload, Rules::default()) };
        let has_stalled = |config| failed(&assessed(&config)).contains(&Check::Progress);
        assert!(has_stalled(breaking(config.clone(), Breakdown::Replies { code: 13 }, |_| true)), "{workload:?}");
        assert!(!has_stalled(config), "{workload:?}");
    }
}

#[test]
fn a_register_that_declines_every_cas_is_excused_only_in_a_short_test() {
    let fails = |seconds| {
        let config = TestConfig { time_limit: Duration::from_secs(seconds), ..config(WorkloadKind::LinKv, SWARM) };
        // The pause delays the first operation until after the breakdown.
        let scenario = Scenario::parse(
            "[[step]]\nat = \"0s\"\ndo = \"pause n0 n1\"\n[[step]]\nat = \"1s\"\ndo = \"resume\"\n",
            &config.nodes,
        );
        let config = TestConfig { scenario: scenario.expect("a scenario").scenario, ..config };
        failed(&assessed(&breaking(config, Breakdown::Replies { code: 22 }, |kind| kind == "cas")))
            .contains(&Check::Stats)
    };
    assert_eq!([fails(2), fails(8)], [false, true]);
}

#[test]
fn a_test_without_operations_is_unknown() {
    let idle = assessed(&TestConfig { rate: 0.0, ..config(WorkloadKind::Echo, Rules::default()) });
    assert_eq!((idle.verdict, idle.word()), (Verdict::Unknown, "unknown"));
}

#[test]
fn the_fault_free_period_leaves_the_history_of_a_workload_with_final_reads_unchanged() {
    let history = |workload, rules| {
        let config = TestConfig { nemesis: vec![Fault::Partition], ..config(workload, rules) };
        execute(&config, &HostResources::default(), &mut Unwatched).expect("the test runs").history
    };
    for workload in WorkloadKind::MAELSTROM {
        let (plain, longer) = (history(workload, Rules::default()), history(workload, SWARM));
        assert!(longer.ops().starts_with(plain.ops()), "{workload:?}");
        assert_eq!(longer == plain, workload.descriptor().data.has_final_state(), "{workload:?}");
    }
}

#[test]
fn data_lost_by_killed_nodes_is_excused_only_on_request() {
    let judged = |seed, excuses_faults| {
        let config = config(WorkloadKind::Broadcast, Rules { excuses_faults, ..Rules::default() });
        let nemesis_interval = Duration::from_millis(300);
        assessed(&TestConfig { nemesis: vec![Fault::Kill], nemesis_interval, seed, ..config }).verdict
    };
    let seed = (0..20).find(|seed| judged(*seed, false) == Verdict::False).expect("a killed node loses a value");
    assert_ne!(judged(seed, true), Verdict::False);
}

#[test]
fn raft_without_disks_may_stall_only_if_half_of_its_nodes_lose_their_state() {
    let verdict = |killed: &str, breaks_down| {
        let config =
            TestConfig { nodes: TestConfig::numbered_nodes(3), concurrency: 6, ..config(WorkloadKind::LinKv, SWARM) };
        let scenario = format!("[[step]]\nat = \"1.5s\"\ndo = \"kill {killed}\"\n");
        let config =
            TestConfig { scenario: Scenario::parse(&scenario, &config.nodes).expect("a scenario").scenario, ..config };
        assessed(&if breaks_down { breaking(config, Breakdown::Ignores, |kind| kind != "init") } else { config })
            .verdict
    };
    assert_eq!([verdict("n0 n1", false), verdict("n0", false)], [Verdict::True; 2]);
    assert_eq!(verdict("n0", true), Verdict::False);
}

#[test]
fn a_test_whose_operations_never_overlap_names_the_option_that_helps() {
    let remedy = |config: TestConfig| {
        let remarks = assessed(&config).results.extended.expect("a run").remarks;
        remarks.into_iter().find_map(|remark| if let Remark::NoOverlap(remedy) = remark { Some(remedy) } else { None })
    };
    let counter = config(WorkloadKind::PnCounter, Rules::default());
    let jittery = TestConfig { jitter: Jitter::Quiet, ..counter.clone() };
    assert_eq!(remedy(counter), Some(OverlapRemedy::Jitter));
    assert_eq!(remedy(TestConfig { concurrency: 1, ..jittery.clone() }), Some(OverlapRemedy::Concurrency));
    assert_eq!(remedy(TestConfig { rate: 2.0, ..jittery.clone() }), Some(OverlapRemedy::Rate));
    assert_eq!(remedy(jittery), None);
    let reads = [r#"invoke n0 {"type": "read"}"#, r#"invoke n1 {"type": "read"}"#];
    assert_eq!(remedy(planned(WorkloadKind::PnCounter, &reads.map(|read| (1, read)))), None);
    assert_eq!(remedy(config(WorkloadKind::Broadcast, Rules::default())), None, "broadcast does not look for races");
}

/// Returns the verdict of a check under `--excuse-faults` if both nodes stall, and the given nodes were muted. Each is
/// paired with whether it was muted for a late reply.
fn verdict_with_muted(workload: WorkloadKind, muted: &[(&str, bool)], check: Check) -> Verdict {
    let latency = Latency { shape: Shape::Constant, mean_ms: 1 };
    let config = breaking(TestConfig { latency, ..config(workload, SWARM) }, Breakdown::Ignores, |_| true);
    let mut outcome = execute(&config, &HostResources::default(), &mut Unwatched).expect("the test runs");
    let mute = |&(node, late_reply): &(&str, bool)| Muted {
        node: node.into(),
        line: String::new(),
        reason: BadLine::Empty,
        late_reply,
    };
    outcome.extended.muted = muted.iter().map(mute).collect();
    // Only a program or a node with a disk has an excuse for a late reply.
    let assessment = assess(&outcome, &TestConfig { durable: true, ..config }, SearchBudget::Steps);
    assessment.checks.iter().find(|it| it.check == check).expect("the check ran").verdict()
}

#[test]
fn a_late_reply_excuses_only_its_node_and_the_nodes_that_exchange_messages_with_it() {
    use WorkloadKind::{Echo, GSet};
    assert_eq!(verdict_with_muted(Echo, &[("n0", true)], Check::Progress), Verdict::False);
    assert_eq!(verdict_with_muted(Echo, &[("n0", true), ("n1", true)], Check::Progress), Verdict::Unknown);
    assert_eq!(verdict_with_muted(GSet, &[("n0", true)], Check::Progress), Verdict::Unknown);
    assert_eq!(verdict_with_muted(GSet, &[("n0", true)], Check::Muted), Verdict::Unknown);
    assert_eq!(verdict_with_muted(GSet, &[("n0", true), ("n1", false)], Check::Muted), Verdict::False);
}

/// Returns a test whose plan has these steps, each after its time in seconds.
fn planned(workload: WorkloadKind, steps: &[(u32, &str)]) -> TestConfig {
    let config = config(workload, Rules::default());
    let steps: Vec<_> = steps.iter().map(|(at, step)| format!("{{ at = '{at}s', do = '{step}' }}")).collect();
    let text = format!("plan = {{}}\nstep = [{}]", steps.join(", "));
    TestConfig { scenario: Scenario::parse(&text, &config.nodes).expect("a plan").scenario, ..config }
}

#[test]
fn nodes_that_serve_nothing_pass_no_plan() {
    for (workload, request) in [
        (WorkloadKind::UniqueIds, r#"invoke n0 {"type": "generate"}"#),
        (WorkloadKind::Broadcast, r#"invoke n0 {"type": "broadcast", "message": 1}"#),
        (WorkloadKind::LinKv, r#"invoke n0 {"type": "write", "key": 0, "value": 1}"#),
        (WorkloadKind::TxnListAppend, r#"invoke n0 {"type": "txn", "txn": [["append", 0, 1]]}"#),
    ] {
        let (pause, resume) = ((4, "pause n1"), (6, "resume"));
        for steps in [&[(5, request)][..], &[pause, (5, request), resume], &[pause, resume]] {
            let healthy = assessed(&planned(workload, steps));
            assert_eq!(healthy.exit_status(), 0, "{workload:?}, {steps:?}: {:?}", healthy.checks);
            for how in [Breakdown::Ignores, Breakdown::Replies { code: 11 }, Breakdown::Replies { code: 13 }] {
                let dead = assessed(&breaking(planned(workload, steps), how, |_| true));
                assert_eq!(dead.exit_status(), 1, "{workload:?}, {steps:?}, {how:?}: {:?}", dead.checks);
            }
        }
    }
}

#[test]
fn an_excuse_names_the_pause_and_not_a_later_fault_that_is_harmless() {
    for harmless in ["skew n0 1.01", "slow n0 10ms"] {
        let steps = [(1, "pause n0"), (2, r#"invoke n0 {"type": "generate"}"#), (3, harmless), (9, "resume")];
        let assessment = assessed(&planned(WorkloadKind::UniqueIds, &steps));
        let stats = assessment.checks.iter().find(|it| it.check == Check::Stats).expect("the check ran");
        assert!(stats.reason().contains("excused by the pause of n0"), "{}", stats.reason());
    }
}

#[test]
fn a_plan_excuses_a_failed_operation_only_if_a_fault_explains_it() {
    let steps = [(2, "kill n0"), (3, r#"invoke n0 {"type": "generate"}"#), (9, "start")];
    let config = planned(WorkloadKind::UniqueIds, &steps);
    let mut outcome = execute(&config, &HostResources::default(), &mut Unwatched).expect("the test runs");
    let stats = |outcome: &Outcome| {
        let assessment = assess(outcome, &config, SearchBudget::Steps);
        let stats = assessment.checks.iter().find(|it| it.check == Check::Stats).expect("the check ran");
        (assessment.verdict, stats.reason())
    };
    let (verdict, reason) = stats(&outcome);
    assert!(verdict == Verdict::True && reason.contains("excused by the kill of n0"), "{verdict:?}: {reason}");
    let log = outcome.requests.clone();
    for (second, expected) in [(1, Verdict::False), (10, Verdict::Unknown)] {
        let request = &mut outcome.requests.requests[0];
        (request.sent, request.ended) = (Duration::from_secs(second), Duration::from_secs(second));
        assert_eq!(stats(&outcome).0, expected, "the only request failed at {second} s");
    }
    outcome.requests = log;
    outcome.requests.requests.truncate(1);
    assert_eq!(stats(&outcome).0, Verdict::Unknown, "nothing shows that the node works");
}

#[test]
fn a_plan_may_have_nine_declined_operations_of_a_type_but_not_ten() {
    let verdict = |count| {
        let steps: Vec<_> = (5..).take(count).map(|at| (at, r#"invoke n0 {"type": "read", "key": 0}"#)).collect();
        assessed(&planned(WorkloadKind::LinKv, &steps)).verdict
    };
    assert_eq!([verdict(9), verdict(10)], [Verdict::True, Verdict::False]);
}

#[test]
fn a_test_that_a_passing_flood_has_shortened_is_not_strictly_valid() {
    let config = config(WorkloadKind::Echo, SWARM);
    let mut outcome = execute(&config, &HostResources::default(), &mut Unwatched).expect("the test runs");
    outcome.extended.was_cut_by_flood = true;
    assert_eq!(assess(&outcome, &config, SearchBudget::Steps).verdict, Verdict::Unknown);
}

#[test]
fn a_test_that_is_interrupted_in_any_phase_has_no_verdict() {
    use crate::runner::{HostResources, Phase, Watch, execute};

    struct Interrupter {
        phase: Phase,
        is_raised: bool,
    }
    impl Watch for Interrupter {
        fn on_phase(&mut self, phase: Phase) {
            self.is_raised |= phase == self.phase;
        }

        fn is_interrupted(&self) -> bool {
            self.is_raised
        }
    }
    let (workload, time_limit) = (WorkloadKind::Broadcast, Duration::from_secs(2));
    let config = TestConfig { workload, time_limit, virtual_time: true, ..TestConfig::default() };
    for phase in [Phase::Recovering, Phase::Final, Phase::Observing] {
        let outcome = execute(&config, &HostResources::default(), &mut Interrupter { phase, is_raised: false });
        let assessment = assess(&outcome.expect("the test has started"), &config, SearchBudget::default());
        assert_eq!((assessment.word(), assessment.exit_status()), ("none", 130), "{phase:?}");
        assert!(assessment.closing_line().starts_with("Interrupted"), "{phase:?}");
        // Only the last of these phases follows the history.
        assert_eq!(assessment.results.maelstrom_verdict().is_some(), phase == Phase::Observing, "{phase:?}");
    }
}
