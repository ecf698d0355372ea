//! Tests clusters in which only the leader serves requests.

use std::assert_matches;
use std::cell::RefCell;
use std::collections::BTreeMap;

use gossip_gloomers_checker::check::{SearchBudget, Verdict};

use super::*;
use crate::judge::{Assessment, assess};
use crate::plan::{FinishedRun, Messages};
use crate::scenario::Scenario;

const NODES: usize = 5;

/// Executes a read, a write or an append of a transaction. A read gets its result as its value.
fn execute_step(data: &mut BTreeMap<String, Json>, step: &mut Json) {
    let [f, key, value] = &mut step.as_array_mut().expect("a list")[..] else { panic!("a step has three parts") };
    let stored = data.entry(key.to_string()).or_default();
    match (f.as_str(), stored) {
        (Some("r"), stored) => *value = stored.clone(),
        (Some("w"), stored) => *stored = value.clone(),
        (_, Json::Array(list)) => list.push(value.clone()),
        (_, stored) => *stored = json!([value]),
    }
}

/// Executes a request of lin-kv or a transaction.
pub(super) fn execute_on(data: &mut BTreeMap<String, Json>, body: &Json) -> Json {
    if let Some(mut steps) = body["txn"].as_array().cloned() {
        for step in &mut steps {
            execute_step(data, step);
        }
        return json!({"type": "txn_ok", "txn": steps});
    }

    let kind = body["type"].as_str().expect("a type");
    let value = data.entry(body["key"].to_string()).or_default();
    *value = match kind {
        "write" => body["value"].clone(),
        _ if value.is_null() => return json!({"type": "error", "code": 20}),
        "read" => return json!({"type": "read_ok", "value": value}),
        _ if *value == body["from"] => body["to"].clone(),
        _ => return json!({"type": "error", "code": 22}),
    };
    json!({"type": format!("{kind}_ok")})
}

/// Runs a test on nodes that share one store, which a restart empties. `respond` takes a node, the time since the
/// start, the store and the body of a request. It returns the body of the reply, if there is one.
pub(super) fn run_on_store(
    config: &TestConfig,
    respond: impl Fn(usize, Duration, &mut BTreeMap<String, Json>, &Json) -> Option<Json> + Copy + 'static,
) -> Outcome {
    let clock = Rc::new(Cell::new(Time::ZERO));
    let data = Rc::new(RefCell::new(BTreeMap::new()));
    let cluster = Scripted::new(config.nodes.len(), |node| {
        let clock = Rc::clone(&clock);
        let data = Rc::clone(&data);
        Box::new(move |message| {
            let body = if kind_of(message) == "init" {
                data.borrow_mut().clear();
                Some(json!({"type": "init_ok"}))
            } else {
                respond(node, clock.get().since(Time::ZERO), &mut data.borrow_mut(), &message["body"])
            };
            body.into_iter().map(|body| reply(message, body)).collect()
        })
    });
    run(config, &mut Scripted { clock, ..cluster }, &mut Unwatched).expect("the test runs")
}

fn refusal() -> Json {
    json!({"type": "error", "code": 11})
}

/// Runs a test in which a node refuses a request unless `serves` is true for that node and the current second.
fn run_with(config: &TestConfig, serves: impl Fn(usize, usize) -> bool + Copy + 'static) -> Outcome {
    run_on_store(config, move |node, now, data, body| {
        let second = now.as_secs().try_into().expect("a short test");
        Some(if serves(node, second) { execute_on(data, body) } else { refusal() })
    })
}

fn judged(config: &TestConfig, serves: impl Fn(usize, usize) -> bool + Copy + 'static) -> Assessment {
    assess(&run_with(config, serves), config, SearchBudget::default())
}

fn registers() -> TestConfig {
    let rules = Rules { is_strict: true, ..Rules::default() };
    TestConfig { workload: WorkloadKind::LinKv, concurrency: 2 * NODES, rate: 20.0, rules, ..config(NODES) }
}

/// Returns a plan that writes to `leader` after one second, and then performs `steps`.
fn one_write(leader: usize, steps: &str) -> TestConfig {
    let write = format!(r#"{{ at = "1s", do = 'invoke n{leader} {{"type":"write","key":1,"value":10}}' }}"#);
    let plan = Scenario::parse(&format!("version = 2\nstep = [{write}, {steps}]"), &registers().nodes);
    TestConfig { scenario: plan.expect("a valid plan").scenario, reads_back: true, ..registers() }
}

#[test]
fn the_final_read_finds_a_lost_write_whichever_node_leads() {
    for leader in 0..NODES {
        let verdict = |steps| judged(&one_write(leader, steps), move |node, _| node == leader).verdict;
        assert_eq!(verdict("{ at = '2s', do = 'kill n0' }, { at = '3s', do = 'start' }"), Verdict::False);
        assert_eq!(verdict(""), Verdict::True);
    }
}

#[test]
fn the_next_attempt_does_not_hide_a_refused_write_that_took_effect() {
    for workload in [WorkloadKind::LinKv, WorkloadKind::TxnListAppend] {
        let config = TestConfig { workload, finds_leader: true, reads_back: true, ..registers() };
        let outcome = run_on_store(&config, |node, _, data, body| {
            if node == 1 {
                return Some(execute_on(data, body));
            }
            if body["type"] != "cas" {
                execute_on(data, body);
            }
            Some(refusal())
        });
        assert_eq!(assess(&outcome, &config, SearchBudget::default()).results.workload.verdict(), Verdict::False);
    }
}

#[test]
fn final_reads_are_repeated_for_as_long_as_some_of_them_are_served() {
    let config = TestConfig { finds_leader: true, reads_back: true, ..registers() };
    // After the main phase, the leader serves one request per second.
    let last_served = &*Box::leak(Box::new(Cell::new(0)));
    let log =
        run_with(&config, |node, second| node == 1 && (second < 10 || last_served.replace(second) < second)).requests;
    assert!(log.unserved_reads.is_empty(), "{:?}", log.unserved_reads);
}

#[test]
fn final_reads_wait_for_an_election() {
    let assessment = judged(&one_write(0, ""), |node, second| node == 0 && !(2..14).contains(&second));
    assert_eq!(assessment.verdict, Verdict::True);
}

#[test]
fn a_write_that_no_node_reads_back_is_reported_even_if_the_cluster_recovers_later() {
    let rules = Rules { checks_progress: true, ..registers().rules };
    let config = TestConfig { rules, ..one_write(0, "") };
    let assessment = judged(&config, |node, second| node == 0 && !(2..20).contains(&second));
    assert_eq!(assessment.verdict, Verdict::Unknown);
    assert!(assessment.not_passed().any(|check| check.anomaly_names() == ["unread-writes"]));
}

#[test]
fn the_progress_check_finds_a_late_leader_and_fails_without_one() {
    let rules = Rules { is_strict: true, excuses_faults: true, checks_progress: true };
    for seed in 0..20 {
        let config = TestConfig { rules, seed, rate: 5.0, time_limit: Duration::from_secs(5), ..registers() };
        let late = judged(&config, |node, second| node == NODES - 1 && second >= 6);
        let anomalies: Vec<_> = late.not_passed().flat_map(crate::judge::CheckOutcome::anomaly_names).collect();
        assert_eq!((late.verdict, anomalies), (Verdict::Unknown, vec!["no-success-in-main-phase"]), "{seed}");
    }
    let stalled = judged(&TestConfig { rules, ..registers() }, |_, second| second < 2);
    assert!(stalled.not_passed().any(|check| check.anomaly_names() == ["no-progress"]));
}

#[test]
fn followers_may_refuse_the_comparison_of_replicas_if_the_leader_serves_it() {
    let config = TestConfig { workload: WorkloadKind::TxnRwRegister, virtual_time: true, ..registers() };
    let compared = |until| run_with(&config, move |node, second| node == 1 && second < until).extended.convergence;
    assert_eq!(compared(usize::MAX), Some(Convergence::Equal));
    assert_matches!(compared(5), Some(Convergence::Different(Divergence::Unresponsive { .. })));
}

#[test]
fn most_requests_go_to_the_leader_and_the_other_nodes_are_still_tried() {
    let config = TestConfig { finds_leader: true, reads_back: true, rate: 200.0, ..registers() };
    let log = run_with(&config, |node, second| node == second / 4).requests;
    let late: Vec<_> = log.requests[..log.main_phase].iter().filter(|it| it.sent.as_secs() >= 5).collect();
    assert!(4 * late.iter().filter(|it| it.result.is_served()).count() > 3 * late.len());
    assert!((0..NODES).all(|node| late.iter().any(|it| it.node == Some(node))));
}

#[test]
fn finding_the_leader_changes_nothing_if_no_node_refuses() {
    let history = |finds_leader| run_with(&TestConfig { finds_leader, ..registers() }, |_, _| true).history;
    assert_eq!(history(true), history(false));
}

#[test]
fn a_run_with_redirects_is_valid_and_its_plan_replays_it() {
    let serves = |node, second| node == second % (NODES + 1);
    for seed in 0..16 {
        let config = TestConfig {
            workload: if seed % 2 == 0 { WorkloadKind::LinKv } else { WorkloadKind::TxnListAppend },
            rules: Rules { is_strict: true, excuses_faults: true, checks_progress: true },
            nemesis: vec![Fault::Partition, Fault::Pause],
            finds_leader: true,
            reads_back: seed >= 4,
            has_short_recovery: true,
            seed,
            ..registers()
        };
        let outcome = run_with(&config, serves);
        assert_eq!(assess(&outcome, &config, SearchBudget::default()).failure(), None, "{seed}");
        let again = run_with(&FinishedRun { config: &config, outcome: &outcome }.to_plan(Messages::Seeded), serves);
        let (first, again) = (outcome.history.ops(), again.history.ops());
        assert_eq!(first.iter().zip(again).find(|(one, other)| one != other), None, "{seed}");
        assert_eq!(first.len(), again.len(), "{seed}");
    }
}
