//! Tests of the order and the grouping of findings.

use std::path::Path;

use super::*;
use crate::explain::{ExplanationStep, Hint, ReportLine};

fn explanation(topic: Topic, title: &str) -> Explanation {
    Explanation::new(topic, title.to_owned(), vec![ExplanationStep::remark(title).at(0)])
}

#[test]
fn a_short_report_has_the_finding_then_the_plan_then_other_findings_then_the_trace() {
    let mut findings = Findings::from(vec![explanation(Topic::WrongSum, "large"), explanation(Topic::Vanished, "key")]);
    let minimal = Findings::from(vec![explanation(Topic::WrongSum, "small"), explanation(Topic::NoSuccess, "cas")]);
    findings.add_cause(explanation(Topic::Cause { needs_no_fault: true }, "plan"), Some(&minimal));
    let lines = findings.short_report(&[ReportLine::Step("row".to_owned())], Path::new("run")).lines();
    let titles: Vec<_> =
        lines.iter().filter(|line| matches!(line, ReportLine::Title(_))).map(ReportLine::text).collect();
    let expected = [
        "wrong sum: in the minimal test, small",
        "cause: plan",
        "vanished: in the full test, key",
        "Run `gloomers explain run` to see 2 findings of the full test.",
        "trace (`gloomers trace run/minimal` prints all of it; > marks what the finding or a fault refers to):",
    ];
    assert_eq!(titles, expected);
}

#[test]
fn a_hint_that_several_findings_share_is_given_once() {
    let hinted = |topic| Explanation {
        hints: vec![Hint::NoCommunication { has_ended_early: false }],
        ..explanation(topic, "title")
    };
    let findings = Findings::from(vec![hinted(Topic::NotLinearizable), hinted(Topic::Vanished)]);
    let lines = findings.short_report(&[], Path::new("run")).lines();
    assert_eq!(lines.iter().filter(|line| line.text().contains("hint:")).count(), 1);
}

#[test]
fn explanations_are_grouped_by_topic_hints_and_symptom_and_not_by_wording() {
    let failed = |title, symptom: &str| Explanation {
        symptom: crate::explain::ObservedSymptom::Output(symptom.to_owned()),
        ..explanation(Topic::NoSuccess, title)
    };
    let findings = Findings::from(vec![
        failed("one wording", "KeyError: 4"),
        failed("one wording", "TypeError"),
        failed("another wording", "KeyError: 17"),
        Explanation { hints: vec![Hint::LostUpdates { count: 1 }], ..failed("one wording", "TypeError") },
        Explanation { topic: Topic::Silent, ..failed("one wording", "TypeError") },
    ]);
    assert_eq!(findings.groups(), [0, 1, 0, 3, 4]);
}
