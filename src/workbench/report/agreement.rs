//! Checks over all combinations of results that the formats of a verdict agree, and say only true things of Maelstrom.

use gossip_gloomers_checker::check::{AnomalyKind, Verdict};
use gossip_gloomers_simulator::judge::{Assessment, Check, CheckOutcome, CheckResult, EarlyEnd, Excuse, Standard};
use serde_json::{Value as Json, json};

use super::junit::{CaseResult, Suite};
use super::screen::Screen;
use super::summary::{SummaryContext, closing, summary};
use super::tests::{FixedReport, results};

/// One check of each class: Maelstrom's, one that always counts, a strict one, and a caveat.
const CHECKS: [Check; 4] = [Check::Workload, Check::Facts, Check::Converged, Check::Progress];

/// Returns each result, with the verdict of the checker that had it.
fn all_results() -> [(CheckResult, Verdict); 5] {
    [
        (CheckResult::Passed, Verdict::True),
        (CheckResult::Failed, Verdict::False),
        (CheckResult::Undecided, Verdict::Unknown),
        (CheckResult::Excused(Excuse::Recovered("a kill".to_owned())), Verdict::False),
        (CheckResult::Excused(Excuse::Disturbed("a kill".to_owned())), Verdict::False),
    ]
}

fn outcome(check: Check, result: CheckResult) -> CheckOutcome {
    CheckOutcome {
        check,
        result,
        anomalies: vec![AnomalyKind::Other("anomaly")],
        why: "why".to_owned(),
        refined_kinds: Vec::new(),
        look_at: Vec::new(),
    }
}

#[test]
fn the_words_the_status_the_json_and_junit_never_contradict_each_other() {
    let ends = [None, Some(EarlyEnd::Interrupted), Some(EarlyEnd::Stopped), Some(EarlyEnd::Aborted)];
    for combination in 0..5_usize.pow(4) {
        let chosen = [1, 5, 25, 125].map(|place| all_results()[combination / place % 5].clone());
        for standard in [Standard::Maelstrom, Standard::Plan, Standard::Challenge, Standard::Strict] {
            for (early_end, has_other_history) in ends.map(|end| (end, false)).into_iter().chain([(None, true)]) {
                let mut all: Vec<_> =
                    CHECKS.iter().zip(&chosen).map(|(check, it)| outcome(*check, it.0.clone())).collect();
                all.push(outcome(Check::Completed, Verdict::from(early_end.is_none()).into()));
                let mut results = results(FixedReport { verdict: chosen[0].1, ..FixedReport::default() });
                results.has_other_history = has_other_history;
                let maelstrom = (!has_other_history && early_end.is_none()).then_some(chosen[0].1);
                assert_agreement(&Assessment::new(results, all.clone(), standard, early_end), &all, maelstrom);
            }
        }
    }
}

/// `maelstrom` is the verdict that Maelstrom would give, if that is known.
fn assert_agreement(assessment: &Assessment, all: &[CheckOutcome], maelstrom: Option<Verdict>) {
    let heading = summary(assessment, &SummaryContext::default(), Screen::Redirected).header;
    let heading = heading[heading.find("verdict  ").expect("a summary has a verdict")..].to_owned();
    let text = heading + &closing(assessment, false, Screen::Redirected);
    let word = text.split_whitespace().nth(1).expect("the verdict");
    let last = text.lines().last().expect("the closing line");
    let valid = serde_json::from_str::<Json>(&assessment.to_edn().to_json()).expect("JSON")["valid"].take();
    let suite = Suite::of_checks(String::new(), Some(assessment), assessment.early_end.map(|_| "cut short"), &[]);
    let (status, standard) = (assessment.conclusion().exit_status, assessment.standard);
    let context = || format!("{standard:?}, status {status}, valid {valid}, {all:?}:\n{text}");

    let (expected, closing_start) = match (status, assessment.early_end, word) {
        (0, None, "valid") => (Verdict::True, "Everything looks good!"),
        (0, None, "stalled") if standard == Standard::Maelstrom => (Verdict::True, ""),
        (1, None, "invalid") => (Verdict::False, "Analysis invalid!"),
        (2, None, "unknown") => (Verdict::Unknown, "Errors occurred"),
        (2 | 255, Some(_), "invalid") => (Verdict::False, ""),
        (130, Some(_), "none") => (Verdict::Unknown, "Interrupted"),
        (2 | 255, Some(_), "unknown" | "inconclusive") => (Verdict::Unknown, ""),
        _ => panic!("{}", context()),
    };
    assert!(last.starts_with(closing_start) && last.contains("looks good") == (word == "valid"), "{}", context());
    let as_json = if expected == Verdict::Unknown { json!("unknown") } else { json!(expected == Verdict::True) };
    assert_eq!((&valid, suite.verdict()), (&as_json, expected), "{}", context());
    assert_eq!(assessment.failure().is_some(), word == "invalid", "{}", context());

    for claimed in [Verdict::True, Verdict::False, Verdict::Unknown] {
        let says_passed = claimed == Verdict::True && text.contains("Maelstrom's rules pass");
        let is_claimed = says_passed || text.contains(&format!("({} under Maelstrom's rules", claimed.word()));
        assert!(!is_claimed || maelstrom == Some(claimed), "{}", context());
    }
    for outcome in all.iter().filter(|outcome| outcome.result != CheckResult::Passed) {
        let case = suite.cases.iter().find(|case| case.name == outcome.check.name());
        assert!(!case.is_some_and(|case| matches!(case.result, CaseResult::Passed)), "{}", context());
        let is_optional = matches!(
            (standard, outcome.check),
            (Standard::Maelstrom, Check::Converged | Check::Progress)
                | (Standard::Plan | Standard::Challenge, Check::Converged)
        );
        let has_recovered = matches!(outcome.result, CheckResult::Excused(Excuse::Recovered(_)));
        assert!(status != 0 || is_optional || has_recovered, "{}", context());
    }
}
