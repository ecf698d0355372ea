//! Tests that [correct solutions](super::correct_solutions) never miss a challenge, however unusual their design is.

use std::ops::Range;

use gossip_gloomers_checker::check::Verdict;
use gossip_gloomers_diagnosis::workers::{default_threads, parallel_map};
use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::judge::Judgement;
use gossip_gloomers_simulator::runner::TestConfig;

use super::correct_solutions::{Design, Reads, Visibility, Writer};
use super::tapped_nodes::{config, run_and_check, run_and_judge};
use crate::cli::swarm::tests::swarm;

const USUAL: Design = Design {
    writer: Writer::AnyNode,
    reads: Reads::FromOwnCopy,
    visibility: Visibility::AtOnce,
    batch_interval: Duration::from_millis(100),
    clock_tick: Duration::from_nanos(1),
    lock_time: Duration::ZERO,
    refuses_listings: false,
};
const LAGGING: Design = Design { batch_interval: Duration::from_secs(3), ..USUAL };
const LAGGING_FOLLOWERS: Design = Design { writer: Writer::Leader, ..LAGGING };
const ONCE_EVERYWHERE: Design =
    Design { visibility: Visibility::OnceEverywhere, batch_interval: Duration::from_secs(1), ..USUAL };

/// Each design, with the challenges whose text allows it. A single node may not lag, a log needs one writer for each
/// key, and in challenge 6 a node may neither refuse a request nor wait for another node.
const SOLUTIONS: &[(&str, Design, &[&str])] = &[
    ("reads lag by seconds", LAGGING, &["4", "6b", "6b-cut", "6c"]),
    (
        "followers forward everything",
        Design { writer: Writer::Leader, reads: Reads::FromLeader, ..USUAL },
        &["4", "5a", "5b", "5c"],
    ),
    ("followers forward writes, and lag by seconds", LAGGING_FOLLOWERS, &["4", "5b", "5c"]),
    (
        "followers lag, and refuse to list their commits",
        Design { refuses_listings: true, ..LAGGING_FOLLOWERS },
        &["5b"],
    ),
    ("each key has an owner", Design { writer: Writer::KeyOwner, ..USUAL }, &["5b", "5c"]),
    ("each key has an owner, and copies lag by seconds", Design { writer: Writer::KeyOwner, ..LAGGING }, &["5b"]),
    (
        "one node wins all ties",
        Design { clock_tick: Duration::from_millis(100), ..USUAL },
        &["6a", "6b", "6b-cut", "6c"],
    ),
    ("writes appear once every node has them", ONCE_EVERYWHERE, &["4", "6b", "6b-cut", "6c"]),
    ("messages appear once every node has them", Design { writer: Writer::KeyOwner, ..ONCE_EVERYWHERE }, &["5b", "5c"]),
    (
        "contended writes are refused",
        Design { writer: Writer::KeyOwner, lock_time: Duration::from_millis(20), ..USUAL },
        &["4", "5a", "5b", "5c"],
    ),
];

/// A fraction of the challenges' load, for long enough to judge replication.
const LIGHT_LOAD: &str = "--rate 100 --time-limit 6";

fn run(design: Design, test: TestConfig) -> Judgement {
    run_and_judge(&TestConfig { subject: design.nodes(), ..test })
}

/// Runs each solution in the tests that `tests_of` returns for each of its challenges. No test may fail, and a solution
/// must pass some test.
fn assert_never_missed(tests_of: impl Fn(&str) -> Vec<TestConfig>) {
    let mut problems = Vec::new();
    for &(name, design, challenges) in SOLUTIONS {
        let mut has_passed = false;
        for challenge in challenges {
            let judge_test = |test: TestConfig| {
                let seed = test.seed;
                let judgement = run(design, test);
                let failure = judgement.failure().map(|failure| failure.description);
                Some((seed, judgement.verdict(), failure))
            };
            let results = parallel_map(default_threads(), tests_of(challenge).into_iter(), &|| false, judge_test);
            for (seed, verdict, failure) in results {
                has_passed |= verdict == Verdict::True;
                if let Some(failure) = failure {
                    problems.push(format!("{name}: {challenge}, seed {seed}: {failure}"));
                }
            }
        }
        if !has_passed {
            problems.push(format!("{name}: no test passed"));
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

fn swarm_tests(challenge: &str, seeds: Range<u64>) -> Vec<TestConfig> {
    let swarm = swarm(&format!("--challenge {challenge}")).expect("valid input");
    seeds.map(|seed| swarm.config(seed)).collect()
}

#[test]
fn no_correct_solution_misses_its_challenge() {
    assert_never_missed(|challenge| vec![config(&format!("--challenge {challenge} {LIGHT_LOAD} --seed 1"))]);
}

/// Returns a test with the options of a challenge, but without its rules.
fn plain_test(options: &str) -> TestConfig {
    TestConfig { has_challenge_rules: false, ..config(&format!("--challenge {options}")) }
}

#[test]
fn no_correct_solution_fails_a_plain_test() {
    assert_never_missed(|challenge| vec![plain_test(&format!("{challenge} {LIGHT_LOAD} --seed 1"))]);
}

#[test]
fn the_history_of_a_correct_solution_passes_gloomers_check() {
    for &(name, design, challenges) in SOLUTIONS {
        for challenge in challenges {
            let test =
                TestConfig { subject: design.nodes(), ..plain_test(&format!("{challenge} {LIGHT_LOAD} --seed 1")) };
            assert_eq!(run_and_check(&test), Verdict::True, "{name}: {challenge}");
        }
    }
}

#[test]
fn no_correct_solution_misses_a_test_that_ends_before_its_first_batch() {
    assert_never_missed(|challenge| vec![config(&format!("--challenge {challenge} --time-limit 400ms --seed 1"))]);
}

#[test]
fn no_correct_solution_fails_a_swarm_of_its_challenge() {
    assert_never_missed(|challenge| swarm_tests(challenge, 1..4));
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn no_correct_solution_misses_its_challenge_in_thirty_seeds() {
    let seeds = test_support::seeds::new_seeds(30);
    assert_never_missed(|challenge| swarm_tests(challenge, seeds.clone()));
    assert_never_missed(|challenge| {
        seeds.clone().map(|seed| TestConfig { seed, ..config(&format!("--challenge {challenge}")) }).collect()
    });
    assert_never_missed(|challenge| seeds.clone().map(|seed| TestConfig { seed, ..plain_test(challenge) }).collect());
}

#[test]
fn a_commit_that_is_listed_late_is_a_warning_unless_the_node_is_alone_or_the_test_is_strict() {
    let design = Design { writer: Writer::Leader, visibility: Visibility::OnceEverywhere, ..LAGGING };
    for (test, verdict) in [("5b", Verdict::True), ("5b --strict", Verdict::False), ("5a", Verdict::False)] {
        let judgement = run(design, config(&format!("--challenge {test} --rate 300 --time-limit 10 --seed 1")));
        let findings = judgement.assessment().expect("no node crashes").not_passed_if_strict();
        let anomalies: Vec<_> = findings.iter().flat_map(|it| it.anomaly_names()).collect();
        assert_eq!((judgement.verdict(), anomalies), (verdict, vec!["forgotten-commit"]), "{test}");
    }
}

#[test]
fn a_node_that_catches_up_during_the_recovery_meets_its_challenge_even_if_it_is_slow_or_refuses_to_answer() {
    let slow = Design { batch_interval: Duration::from_secs(8), ..LAGGING_FOLLOWERS };
    for design in [slow, Design { refuses_listings: true, ..slow }] {
        // Clients seldom list commits, so not every seed shows a late one.
        let mut late_count = 0;
        for seed in 1..=50 {
            let judgement = run(design, config(&format!("--challenge 5b --rate 300 --time-limit 15 --seed {seed}")));
            assert_eq!(judgement.verdict(), Verdict::True, "seed {seed} of {design:?}");

            let findings = judgement.assessment().expect("no node crashes").not_passed_if_strict();
            late_count += usize::from(findings.iter().any(|it| it.anomaly_names() == ["forgotten-commit"]));
            if late_count == 2 {
                break;
            }
        }
        assert_eq!(late_count, 2, "{design:?}");
    }
}
