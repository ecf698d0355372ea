//! Tests of a swarm's report: its formats, and the merging of shards.

use std::assert_matches;

use gossip_gloomers_simulator::judge::{Aliases, FailureKind, Signature};

use super::text::MAX_KINDS;
use super::*;
use crate::swarm::failed::KindFinding;
use crate::swarm::groups::{MAX_DETAILED, MAX_MESSAGES};

fn case(seed: u64) -> SwarmCase {
    SwarmCase { seed, command: format!("gloomers test --seed {seed}") }
}

/// Creates a failure as the first releases stored it, without a signature or kinds.
fn failed(seed: u64) -> FailedCase {
    FailedCase {
        case: case(seed),
        failure: "something is lost".into(),
        signature: None,
        kinds: vec![],
        is_unchecked: false,
        operations: None,
        extra_faults: None,
        shrunk: None,
        also_shrunk: vec![],
        plan: None,
    }
}

/// Creates a report with a failure for each list of kinds, from seed 1.
fn with_kinds(tests: &[&str], known: &[&str]) -> SwarmReport {
    let finding = |name: &str| {
        let (_, anomaly) = name.split_once(':').expect("a check and an anomaly");
        KindFinding {
            kind: FailureKind::from(name.to_owned()),
            aliases: Aliases::default(),
            failure: anomaly.into(),
            story: Vec::new(),
            finding: None,
        }
    };
    let mut failures = Vec::new();
    for (seed, kinds) in (1..).zip(tests) {
        failures.push(FailedCase { kinds: kinds.split(' ').map(finding).collect(), ..failed(seed) });
    }
    let known = KnownKinds(known.iter().map(|name| (*name).to_owned()).collect());
    SwarmReport { failures, known, ..report(1, 1, []) }
}

fn summaries(report: &SwarmReport) -> Vec<String> {
    report.groups().iter().map(KindGroup::summary).collect()
}

/// Creates the report of shard `number` of `total`, with one failure for each seed in `failing`.
fn report(number: u64, total: u64, failing: impl IntoIterator<Item = u64>) -> SwarmReport {
    SwarmReport {
        version: Version,
        tested: BTreeSet::new(),
        build: None,
        workload: "echo".into(),
        options: "echo".into(),
        first_seed: 1,
        seeds: 99,
        shards: total,
        done_shards: vec![number],
        interrupted_shards: vec![],
        is_merged: false,
        tests: 33,
        skipped_seeds: None,
        operations: 5,
        succeeded: None,
        unknown: 1,
        unknown_case: None,
        unknown_corpus: Vec::new(),
        exposure: Exposure::default(),
        inexact: 0,
        failures: failing.into_iter().map(failed).collect(),
        known: KnownKinds::default(),
        entries: Vec::new(),
        stalest: vec![Measured { case: case(number), value: 7 }],
        costliest: Vec::new(),
        assertions: None,
    }
}

#[test]
fn a_kind_lists_only_its_first_seeds() {
    assert_eq!(summaries(&report(1, 1, 1..=5)), ["unclassified, seeds 1, 2, 3, 4, 5"]);
    let text = report(1, 1, 1..=6).to_string();
    assert!(text.contains("\nfailures        6\n  6 tests       unclassified, seeds 1, 2, 3, 4, 5, …\n"), "{text}");
}

#[test]
fn the_example_of_a_kind_is_the_shortest_test_with_the_fewest_faults_outside_the_challenges() {
    let test = |(seed, faults, operations): (u64, &str, usize)| FailedCase {
        extra_faults: Some(faults.split(' ').map(str::to_owned).collect()),
        operations: Some(operations),
        ..failed(seed)
    };
    let failures = [(1, "kill loss", 5), (2, "kill", 90), (3, "pause", 40)].map(test).to_vec();
    let mut report = SwarmReport { failures, ..report(1, 1, []) };
    assert!(report.to_string().starts_with("seed 3          (may need pause, which no challenge uses)"), "{report}");
    let shrunk = r#"{"seed": 3, "command": "", "failure": "", "tries": 1, "untried_faults": ["pause"]}"#;
    report.failures[2].shrunk = serde_json::from_str(shrunk).expect("a shrunk test");
    assert!(report.to_string().contains("; seed 1 fails without pause)"), "{report}");
}

#[test]
fn a_failed_swarm_ends_with_its_totals_and_its_first_new_finding_however_many_kinds_it_has() {
    for count in [1, 5, MAX_KINDS + 1] {
        let kinds: Vec<_> = (0..=count).map(|number| format!("facts:bug-{number}")).collect();
        let text = with_kinds(&kinds.iter().map(String::as_str).collect::<Vec<_>>(), &["facts:bug-0"]).to_string();
        let (_, ending) = text.split_once("\nworkload ").expect("the report has totals");
        assert!(ending.lines().count() < 24 && ending.contains("\nfailures "), "{text}");
        assert!(ending.contains("\nbug-1\n") && ending.ends_with("\ngloomers test --seed 2\n"), "{text}");
        assert!(!text.contains("valid test"), "{text}");
    }
}

#[test]
fn a_passed_swarm_says_what_passed_and_has_no_ranking_under_a_challenge() {
    let plain = report(1, 1, []).to_string();
    assert!(plain.contains("valid test") && plain.ends_with("\nThe nodes passed 32 of 33 echo tests.\n"), "{plain}");
    let text = SwarmReport { options: "echo --challenge 1 --rate 5".into(), ..report(1, 1, []) }.to_string();
    assert!(!text.contains("valid test") && text.ends_with(" 32 of 33 variants of challenge 1.\n"), "{text}");

    let limited = SwarmReport { options: "broadcast --challenge 3d".into(), ..report(1, 1, []) }.to_string();
    assert!(limited.contains("3d, whose limits"), "{limited}");
    let known = with_kinds(&["workload:lost"], &["workload:lost"]).to_string();
    assert!(known.ends_with("only known failures in 1.\n"), "{known}");
}

#[test]
fn a_swarm_passes_only_if_every_kind_of_every_test_is_known() {
    let verdict = |known| with_kinds(&["progress:stall", "progress:stall workload:lost"], known).verdict();
    assert_eq!(verdict(&["progress:stall"]), Verdict::False);
    assert_eq!(verdict(&["progress:stall", "workload:los"]), Verdict::False);
    assert_eq!(verdict(&["progress:*", "workload:lost"]), Verdict::True);
}

#[test]
fn an_anomaly_that_never_occurs_alone_is_only_listed_until_the_others_are_known() {
    let tests = ["workload:G0", "workload:G0 workload:G1c"];
    assert_eq!(summaries(&with_kinds(&tests, &[]))[1], "workload:G1c (only with other anomalies), seed 2");
    let expected = ["workload:G1c, seed 2", "workload:G0 (known), seeds 1, 2"];
    assert_eq!(summaries(&with_kinds(&tests, &["workload:G0"])), expected);
}

#[test]
fn many_kinds_of_one_check_are_cut_off_and_do_not_hide_another_check() {
    let crashes: Vec<_> = (0..MAX_KINDS).map(|number| format!("crashed:{number}")).collect();
    let text = with_kinds(&[&crashes.join(" "), "workload:lost"], &[]).to_string();
    assert_eq!([text.matches("\n  kind ").count(), text.matches("\n  1 test ").count()], [MAX_DETAILED, MAX_KINDS]);
    assert!(text.contains("workload:lost, in 1 test") && text.contains("have 1 more kind."), "{text}");
}

#[test]
fn a_failure_from_an_earlier_release_joins_the_group_of_its_signature() {
    let mut report = with_kinds(&["workload:lost"], &[]);
    let signature = Some(Signature::new("workload", ["lost", "none-stable"]));
    report.failures.push(FailedCase { signature, ..failed(2) });
    assert_eq!(summaries(&report), ["workload:lost, seeds 1, 2"]);
}

#[test]
fn a_long_description_is_wrapped_but_the_command_is_not() {
    let command = format!("gloomers test{}", " --strict".repeat(20));
    let case = SwarmCase { seed: 1, command: command.clone() };
    let text = FailedCase { case, failure: "a value was lost; ".repeat(20), ..failed(1) }.to_string();
    let long_lines: Vec<_> = text.lines().filter(|line| line.len() > 120).map(str::trim).collect();
    assert_eq!(long_lines, [command]);
}

#[test]
fn each_kind_is_a_junit_case_and_the_other_seeds_are_grouped() {
    let suite = report(1, 1, [7, 9]).to_suite();
    let names: Vec<_> = suite.cases.iter().map(|case| &*case.name).collect();
    assert_eq!(names, ["unclassified", "unknown seeds (1)", "valid seeds (30)"]);
    let CaseResult::Failed(FailureDetails { text, .. }) = &suite.cases[0].result else { panic!("{suite:?}") };
    assert!(text.contains("something is lost\n") && text.ends_with(" gloomers test --seed 7\n"), "{text}");
}

#[test]
fn the_order_of_merging_does_not_matter() {
    let merged = |order: [u64; 3]| {
        let mut shards = order.map(|number| report(number, 3, [10 - number])).into_iter();
        let mut all = shards.next().expect("there are three shards");
        shards.for_each(|shard| all.merge(shard).expect("the shards belong to the same swarm"));
        all.is_merged = true;
        all
    };
    let all = merged([2, 3, 1]);
    assert_eq!(all, merged([1, 2, 3]));
    assert_eq!((all.tests, all.operations, all.unknown, all.incomplete_shards().len()), (99, 15, 3, 0));
    let failing: Vec<_> = all.failures.iter().map(|failed| failed.case.seed).collect();
    assert_eq!(failing, [7, 8, 9]);
    assert_eq!(all.stalest.iter().map(|stale| stale.case.seed).collect::<Vec<_>>(), [1, 2, 3]);
}

#[test]
fn missing_interrupted_and_duplicate_shards_are_detected() {
    let interrupted = SwarmReport { done_shards: vec![], interrupted_shards: vec![1], ..report(1, 4, []) };
    assert_eq!(interrupted.verdict(), Verdict::Unknown);
    let mut all = interrupted.clone();
    all.merge(report(3, 4, [])).expect("another shard");
    all.merge(report(4, 4, [])).expect("another shard");
    for twice in [interrupted, report(3, 4, [])] {
        assert_matches!(all.merge(twice), Err(MergeError::DuplicateShard(_)));
    }
    let other_nodes = SwarmReport { options: "echo --node-count 1-1".into(), ..report(2, 4, []) };
    for other in [report(2, 5, []), other_nodes] {
        assert_matches!(all.merge(other), Err(MergeError::DifferentSwarm { .. }));
    }
    all.is_merged = true;
    assert_eq!((all.incomplete_shards(), all.verdict()), (vec![1, 2], Verdict::Unknown));
    let markdown = all.to_markdown();
    assert!(markdown.contains("0 failed, incomplete: shards 1, 2 of 4 (interrupted or missing)\n"), "{markdown}");
    all.merge(report(2, 4, [])).expect("shard 2 was missing");
    assert_eq!(all.incomplete_shards(), [1]);
}

#[test]
fn a_report_round_trips_through_json() {
    let report = report(2, 3, [1, 2]);
    let text = serde_json::to_string(&report).expect("the value is serializable");
    assert_eq!(serde_json::from_str::<SwarmReport>(&text).expect("the JSON is a report"), report);
}

#[test]
fn a_merged_report_claims_no_seed_that_did_not_run() {
    let seeds = |last: SwarmReport| {
        let mut merged = report(1, 3, [4]);
        [report(2, 3, []), last].into_iter().try_for_each(|other| merged.merge(other)).expect("one swarm");
        merged.describe_seeds().replace(" (range 1 to 99, 3 of 3 shards)", "")
    };
    assert_eq!(seeds(report(3, 3, [])), "99");
    assert_eq!(seeds(SwarmReport { skipped_seeds: Some(2), ..report(3, 3, []) }), "99; 2 of the range did not run");
    assert_eq!(seeds(SwarmReport { tests: 30, ..report(3, 3, []) }), "96; 3 of the range did not run");
    assert_eq!(seeds(report(3, 3, [4])), "99; the shards repeated some seeds, and may have skipped others");
}

#[test]
fn a_swarm_passes_only_if_it_decided_half_of_its_tests() {
    let verdict = |tests, unknown| SwarmReport { tests, unknown, skipped_seeds: Some(1), ..report(1, 1, []) }.verdict();
    assert_eq!([verdict(10, 5), verdict(10, 6), verdict(0, 0)], [Verdict::True, Verdict::Unknown, Verdict::Unknown]);
}

#[test]
fn crashes_without_a_place_list_their_messages_and_each_can_be_known_alone() {
    let with_messages = |count: usize, known: &str| {
        let mut report = with_kinds(&vec!["crashed:exit-1"; count], &[known]);
        for (failed, letter) in report.failures.iter_mut().zip('a'..) {
            failed.kinds[0].aliases.former_name = Some(format!("crashed:{letter}").into());
        }
        (report.verdict(), report.notes(&report.groups()).concat())
    };
    let (verdict, notes) = with_messages(2, "crashed:a");
    assert!(verdict == Verdict::False && notes.contains("crashed:a (1 test), crashed:b (1 test)."), "{notes}");
    assert_eq!(with_messages(1, "crashed:a"), (Verdict::True, String::new()));
    assert!(with_messages(1, "crashed:exit-1").1.contains("covers every such exit"));
    assert!(with_messages(MAX_MESSAGES + 1, "crashed:a").1.contains("and 1 more"));
}

#[test]
fn a_report_says_what_maelstroms_name_for_a_history_that_is_not_linearizable_means() {
    let mut report = report(1, 1, [7]);
    report.failures[0].signature = Some(Signature::new("workload", ["failures"]));
    for text in [report.to_string(), report.to_markdown(), report.failures[0].to_string()] {
        assert!(text.contains("workload:failures (not linearizable)"), "{text}");
    }
}
