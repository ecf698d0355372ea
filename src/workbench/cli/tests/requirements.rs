//! Tests the table of requirements in `docs/judging.md`. Each enforced requirement has a
//! [solution](super::wrong_solutions) that breaks it and no other, and that solution must miss its challenge.

use std::collections::BTreeSet;

use gossip_gloomers_checker::check::Verdict;
use gossip_gloomers_simulator::judge::Judgement;

use super::tapped_nodes;
use super::wrong_solutions::Scope::{Everywhere, OneNode, SomeKeys};
use super::wrong_solutions::{Mistake, Scope, WrongSolution};

const MANUAL: &str = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/judging.md"));

const EVERY_SCOPE: &[Scope] = &[Everywhere, OneNode, SomeKeys];
const BY_NODE: &[Scope] = &[Everywhere, OneNode];
const BY_KEY: &[Scope] = &[Everywhere, SomeKeys];

/// Short tests of the challenges. Those of 3d and 3e have their full length, without which no limit counts.
const IDS: &str = "2 --rate 50 --time-limit 2";
const ONE_SET: &str = "3a --time-limit 5";
const SETS: &str = "3b --time-limit 5";
const CUT_SETS: &str = "3c --nemesis-interval 3";
const COUNTER: &str = "4 --time-limit 1";
const ONE_LOG: &str = "5a --time-limit 4";
const LOGS: &str = "5b --rate 500 --time-limit 5";
const LONG_LOGS: &str = "5b --time-limit 10";
const ONE_STORE: &str = "6a --rate 200 --time-limit 3";
const STORES: &str = "6b --rate 100 --time-limit 5";
const CUT_STORES: &str = "6b-cut --rate 100 --time-limit 2";
const COMMITTED: &str = "6c --rate 400 --time-limit 4";

/// A mistake that breaks one requirement.
struct Violation {
    /// The start of the requirement in the table.
    requirement: &'static str,
    /// The value of `--challenge`, followed by further options.
    test: &'static str,
    mistake: Mistake,
    scopes: &'static [Scope],
}

const fn violation(
    requirement: &'static str,
    test: &'static str,
    mistake: Mistake,
    scopes: &'static [Scope],
) -> Violation {
    Violation { requirement, test, mistake, scopes }
}

const VIOLATIONS: &[Violation] = &[
    violation("No ID", IDS, Mistake::RepeatsIds, BY_NODE),
    violation("Every request succeeds", IDS, Mistake::Refuses, BY_NODE),
    violation("Reads return every", ONE_SET, Mistake::LosesWrites, BY_KEY),
    violation("Reads return only", ONE_SET, Mistake::Invents, &[Everywhere]),
    violation("Reads return only", SETS, Mistake::Invents, &[OneNode]),
    violation("Every value reaches", SETS, Mistake::KeepsWrites, EVERY_SCOPE),
    violation("Values also cross", CUT_SETS, Mistake::NeverRetries, BY_KEY),
    violation("Operations cost", "3d", Mistake::Chats(30), &[Everywhere]),
    violation("Operations cost", "3e", Mistake::Chats(20), &[Everywhere]),
    violation("The median latency", "3d", Mistake::Delays { one_in: 1, ms: 500 }, &[Everywhere]),
    violation("The median latency", "3e", Mistake::Delays { one_in: 1, ms: 1_200 }, &[Everywhere]),
    violation("The maximum latency", "3d", Mistake::Delays { one_in: 50, ms: 900 }, &[Everywhere]),
    violation("The maximum latency", "3e", Mistake::Delays { one_in: 50, ms: 4_000 }, &[OneNode]),
    violation("The final read", COUNTER, Mistake::LosesWrites, BY_NODE),
    violation("Each message has", ONE_LOG, Mistake::RepeatsOffsets, BY_KEY),
    violation("Offsets increase", ONE_LOG, Mistake::SwapsOffsets, BY_KEY),
    violation("No acknowledged message", ONE_LOG, Mistake::LosesWrites, BY_KEY),
    violation("No acknowledged message", ONE_LOG, Mistake::WithholdsLast, BY_KEY),
    violation("No acknowledged message", LOGS, Mistake::LosesWrites, &[OneNode]),
    violation("A poll starts", ONE_LOG, Mistake::PollsFromStart, BY_KEY),
    violation("A poll starts", LOGS, Mistake::PollsFromStart, &[OneNode]),
    violation("A node lists the offsets", ONE_LOG, Mistake::ForgetsCommits, BY_KEY),
    violation("A node lists the offsets", LONG_LOGS, Mistake::ForgetsCommits, EVERY_SCOPE),
    violation("A node lists the offsets", LONG_LOGS, Mistake::DropsOwnCommits, &[OneNode]),
    violation("A node lists the offsets", LOGS, Mistake::ErasesOtherCommits, &[Everywhere]),
    violation("A node lists the offsets", LONG_LOGS, Mistake::ListsFirstKey, &[Everywhere]),
    violation("A node lists the offsets", ONE_LOG, Mistake::Invents, BY_KEY),
    violation("A node lists the offsets", LOGS, Mistake::Invents, &[OneNode]),
    violation("The logs are replicated", LOGS, Mistake::KeepsWrites, &[Everywhere]),
    violation("The logs are replicated", LOGS, Mistake::ServesNothing, &[OneNode]),
    violation("A reply has the steps", ONE_STORE, Mistake::DropsLastStep, BY_KEY),
    violation("A reply has the steps", STORES, Mistake::DropsLastStep, &[OneNode]),
    violation("A key without", ONE_STORE, Mistake::Invents, BY_KEY),
    violation("A key without", STORES, Mistake::Invents, &[OneNode]),
    violation("A read returns the current", ONE_STORE, Mistake::KeepsFirstValue, BY_KEY),
    violation("A read returns the current", ONE_STORE, Mistake::LosesWrites, BY_KEY),
    violation("A read returns the current", ONE_STORE, Mistake::IgnoresOwnWrites, BY_KEY),
    violation("A read returns the current", STORES, Mistake::LosesWrites, &[Everywhere]),
    violation("Every transaction succeeds", ONE_STORE, Mistake::Refuses, &[Everywhere]),
    violation("Every transaction succeeds", CUT_STORES, Mistake::Refuses, BY_NODE),
    violation("Each node replicates", STORES, Mistake::KeepsWrites, BY_NODE),
    violation("Each node replicates", STORES, Mistake::LosesWrites, &[OneNode]),
    violation("No read sees an aborted", COMMITTED, Mistake::KeepsAbortedWrites, BY_NODE),
    violation("No read sees an intermediate", COMMITTED, Mistake::ReplicatesFirstWrite, EVERY_SCOPE),
    violation("Transactions do not read", COMMITTED, Mistake::Interleaves, BY_NODE),
];

/// A row of the table.
struct Requirement {
    text: &'static str,
    /// The kinds of failure that the row names. A requirement that is not enforced has none.
    kinds: BTreeSet<&'static str>,
}

fn requirements() -> Vec<Requirement> {
    let (_, section) = MANUAL.split_once("## What a pass means").expect("the manual has the section");
    let rows = section.lines().skip_while(|line| !line.starts_with("|---")).skip(1);
    let mut requirements = Vec::new();
    for row in rows.take_while(|line| line.starts_with('|')) {
        let cells: Vec<_> = row.split('|').map(str::trim).collect();
        let ["", _challenge, text, check, ""] = cells[..] else { panic!("not a row: {row}") };
        let quoted_words = check.split('`').skip(1).step_by(2);
        let kinds = if check.starts_with("None") { BTreeSet::new() } else { quoted_words.collect() };
        requirements.push(Requirement { text, kinds });
    }
    requirements
}

fn run(test: &str, mistake: Mistake, scope: Scope) -> Judgement {
    let seed = std::env::var("SEED").unwrap_or_else(|_| "1".to_owned());
    let config = tapped_nodes::config(&format!("--challenge {test} --seed {seed}"));
    let (judgement, _) = tapped_nodes::run(&config, WrongSolution::new(mistake, scope));
    judgement
}

#[test]
fn every_enforced_requirement_has_a_solution_that_breaks_it() {
    for Requirement { text, kinds } in requirements() {
        let is_tested = VIOLATIONS.iter().any(|it| text.starts_with(it.requirement));
        assert_eq!(is_tested, !kinds.is_empty(), "{text}");
    }
}

/// Asserts that each mistake fails a check that the table names for its requirement, and that the same solution meets
/// its challenge without the mistake.
fn assert_caught(violations: &[&Violation]) {
    let tests: BTreeSet<_> = violations.iter().map(|it| it.test).collect();
    for test in tests {
        let judgement = run(test, Mistake::None, Everywhere);
        assert_eq!(judgement.verdict(), Verdict::True, "{test}: {:?}", judgement.failure());
    }

    let requirements = requirements();
    let mut problems = Vec::new();
    for Violation { requirement, test, mistake, scopes } in violations {
        let row = requirements.iter().find(|it| it.text.starts_with(requirement)).expect(requirement);
        for &scope in *scopes {
            let failure = run(test, *mistake, scope).failure();
            let kinds: Vec<_> = failure.iter().flat_map(|it| &it.kinds).map(ToString::to_string).collect();
            if !kinds.iter().any(|kind| row.kinds.contains(kind.as_str())) {
                problems.push(format!("{test}: {mistake:?}, {scope:?}: found {kinds:?}, not {:?}", row.kinds));
            }
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn a_solution_that_breaks_a_requirement_fails_the_check_that_the_table_names() {
    assert_caught(&VIOLATIONS.iter().filter(|it| it.test != "3e").collect::<Vec<_>>());
}

#[test]
fn a_lack_of_replication_is_claimed_only_if_the_replicas_differ() {
    for (mistake, finding) in [
        (Mistake::KeepsWrites, "no value was replicated from n1"),
        (Mistake::LosesWrites, "no other node ever returned a write of n1"),
    ] {
        let failure = run(STORES, mistake, OneNode).failure().expect("the challenge is missed");
        assert!(failure.description.contains(finding), "{}", failure.description);
    }
}

#[test]
fn a_near_miss_of_the_limit_on_messages_runs_to_its_end_and_names_the_most_repeated_one() {
    let judgement = run("3e", Mistake::Chats(20), Everywhere);
    assert!(!judgement.results().expect("no node crashes").is_partial);
    let assessment = judgement.assessment().expect("no node crashes");
    assert!(assessment.not_passed().any(|it| it.why.contains(r#"{"type":"chat"} was sent"#)));
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn a_solution_that_exceeds_a_limit_of_3e_misses_that_challenge() {
    assert_caught(&VIOLATIONS.iter().filter(|it| it.test == "3e").collect::<Vec<_>>());
}
