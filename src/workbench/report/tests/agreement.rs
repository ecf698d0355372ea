//! Checks over all combinations of results that the formats of a verdict agree, and say only true things of Maelstrom.

use std::fmt;

use gossip_gloomers_checker::check::{AnomalyKind, Verdict};
use gossip_gloomers_simulator::judge::{Assessment, Check, CheckOutcome, EarlyEnd, Excuse, Standard};
use serde_json::{Value as Json, json};

use super::{FixedReport, results};
use crate::report::junit::{CaseResult, Suite};
use crate::report::screen::Screen;
use crate::report::summary::{SummaryContext, plain_closing, summary};

/// One check of each class: Maelstrom's, one that always counts, a strict one, and one beyond Maelstrom's.
const CHECKS: [Check; 4] = [Check::Workload, Check::Facts, Check::Converged, Check::Progress];

/// Returns an outcome of each class for one check.
fn all_outcomes(check: Check) -> [CheckOutcome; 5] {
    let excused = |excuse| CheckOutcome { excuse: Some(excuse), ..outcome(check, Verdict::False) };
    [
        outcome(check, Verdict::True),
        outcome(check, Verdict::False),
        outcome(check, Verdict::Unknown),
        excused(Excuse::Recovered("a kill".to_owned())),
        excused(Excuse::Disturbed("a kill".to_owned())),
    ]
}

/// Returns every way to give a result to each of the `checks`.
fn all_combinations(checks: &[Check]) -> Vec<Vec<CheckOutcome>> {
    let Some((last_check, earlier_checks)) = checks.split_last() else { return vec![Vec::new()] };
    let mut combinations = Vec::new();
    for earlier_outcomes in all_combinations(earlier_checks) {
        for last_outcome in all_outcomes(*last_check) {
            let mut outcomes = earlier_outcomes.clone();
            outcomes.push(last_outcome);
            combinations.push(outcomes);
        }
    }
    combinations
}

/// Returns the verdict of the workload's checker, before any excuse.
fn workload_verdict(outcomes: &[CheckOutcome]) -> Verdict {
    outcomes.iter().find(|it| it.check == Check::Workload).expect("the workload is checked").found
}

fn outcome(check: Check, found: Verdict) -> CheckOutcome {
    CheckOutcome {
        check,
        found,
        excuse: None,
        anomalies: vec![AnomalyKind::Other("anomaly")],
        why: "why".to_owned(),
        is_mere_lag: false,
        is_requested: false,
        refined_kinds: Vec::new(),
        look_at: Vec::new(),
    }
}

/// How the history of a test came about.
#[derive(Clone, Copy, PartialEq)]
enum HistoryOrigin {
    /// The test ran to its end, as it would in Maelstrom.
    AsInMaelstrom,
    /// Maelstrom would have recorded another history.
    UnlikeMaelstrom,
    EndedEarly(EarlyEnd),
}

impl HistoryOrigin {
    const fn early_end(self) -> Option<EarlyEnd> {
        match self {
            Self::EndedEarly(end) => Some(end),
            Self::AsInMaelstrom | Self::UnlikeMaelstrom => None,
        }
    }
}

/// Assesses a test whose checks had these `outcomes`.
fn assess_outcomes(outcomes: &[CheckOutcome], standard: Standard, origin: HistoryOrigin) -> Assessment {
    let mut results = results(FixedReport { verdict: workload_verdict(outcomes), ..FixedReport::default() });
    results.has_other_history = origin == HistoryOrigin::UnlikeMaelstrom;
    Assessment::new(results, outcomes.to_vec(), standard, origin.early_end())
}

#[test]
fn the_words_the_status_the_json_and_junit_never_contradict_each_other() {
    let origins = [
        HistoryOrigin::AsInMaelstrom,
        HistoryOrigin::UnlikeMaelstrom,
        HistoryOrigin::EndedEarly(EarlyEnd::Interrupted),
        HistoryOrigin::EndedEarly(EarlyEnd::Stopped),
        HistoryOrigin::EndedEarly(EarlyEnd::Aborted),
    ];
    for outcomes in all_combinations(&CHECKS) {
        for standard in [Standard::Plain, Standard::Challenge, Standard::Strict] {
            for origin in origins {
                let rendered = RenderedVerdict::new(outcomes.clone(), standard, origin);
                rendered.assert_formats_agree();
                rendered.assert_claims_about_maelstrom_hold();
                rendered.assert_no_failure_is_hidden();
            }
        }
    }
}

/// An assessment, with its inputs and its reports.
struct RenderedVerdict {
    outcomes: Vec<CheckOutcome>,
    /// The verdict that Maelstrom would give, if that is known.
    maelstrom_verdict: Option<Verdict>,
    assessment: Assessment,
    text: String,
    suite: Suite,
}

impl RenderedVerdict {
    /// Assesses and renders a test whose checks had these `outcomes`.
    fn new(mut outcomes: Vec<CheckOutcome>, standard: Standard, origin: HistoryOrigin) -> Self {
        let completion_verdict = Verdict::from(origin.early_end().is_none());
        outcomes.push(outcome(Check::Completed, completion_verdict));
        let assessment = assess_outcomes(&outcomes, standard, origin);
        let maelstrom_verdict =
            if origin == HistoryOrigin::AsInMaelstrom { Some(workload_verdict(&outcomes)) } else { None };

        let why_broken = if assessment.early_end.is_some() { Some("cut short") } else { None };
        let no_explanation = [];
        Self {
            outcomes,
            maelstrom_verdict,
            text: printed_verdict(&assessment),
            suite: Suite::of_checks(String::new(), Some(&assessment), why_broken, &no_explanation),
            assessment,
        }
    }

    /// Asserts that the exit status, the printed words, the JSON and the `JUnit` suite give the same verdict.
    fn assert_formats_agree(&self) {
        let Self { assessment, text, suite, .. } = self;
        let word = text.split_whitespace().nth(1).expect("the verdict follows its label");
        let (expected, closing_start) = self.expected_verdict_and_closing(word);

        let closing_line = text.lines().last().expect("the closing line");
        assert!(closing_line.starts_with(closing_start), "{self}");
        assert_eq!(closing_line.contains("looks good"), word == "valid", "{self}");

        let json: Json = serde_json::from_str(&assessment.to_edn().to_json()).expect("JSON");
        let expected_json = match expected {
            Verdict::True => json!(true),
            Verdict::False => json!(false),
            Verdict::Unknown => json!("unknown"),
        };
        assert_eq!(json["valid"], expected_json, "{self}");
        assert_eq!(suite.verdict(), expected, "{self}");
        assert_eq!(assessment.failure().is_some(), word == "invalid", "{self}");
    }

    /// Returns the verdict and the start of the closing line that go with the exit status and the printed `word`. An
    /// empty start allows any line. Panics if the status and the word contradict each other.
    fn expected_verdict_and_closing(&self, word: &str) -> (Verdict, &'static str) {
        let assessment = &self.assessment;
        let status = assessment.exit_status();
        // The statuses are literals, because scripts rely on these numbers.
        match (status, assessment.early_end, word) {
            (0, None, "valid") => (Verdict::True, "Everything looks good!"),
            (1, None, "invalid") => (Verdict::False, "Analysis invalid!"),
            (2, None, "unknown") => (Verdict::Unknown, "Errors occurred"),
            (2 | 255, Some(_), "invalid") => (Verdict::False, ""),
            (130, Some(_), "none") => (Verdict::Unknown, "Interrupted"),
            (2 | 255, Some(_), "unknown") => (Verdict::Unknown, ""),
            _ => panic!("{self}"),
        }
    }

    fn assert_claims_about_maelstrom_hold(&self) {
        for claimed in [Verdict::True, Verdict::False, Verdict::Unknown] {
            if self.text.contains(&format!("({} under Maelstrom's rules", claimed.word())) {
                assert_eq!(self.maelstrom_verdict, Some(claimed), "{self}");
            }
        }
    }

    /// Asserts that a check that did not pass is no passed `JUnit` case, and that it causes a nonzero exit status
    /// unless it is optional or the nodes recovered.
    fn assert_no_failure_is_hidden(&self) {
        let status = self.assessment.exit_status();
        for outcome in self.outcomes.iter().filter(|outcome| !outcome.has_passed()) {
            if let Some(case) = self.suite.cases.iter().find(|case| case.name == outcome.check.name()) {
                assert!(!matches!(case.result, CaseResult::Passed), "{self}");
            }

            let is_optional = self.assessment.standard != Standard::Strict && outcome.check == Check::Converged;
            let has_recovered = matches!(outcome.excuse, Some(Excuse::Recovered(_)));
            assert!(status != 0 || is_optional || has_recovered, "{self}");
        }
    }
}

impl fmt::Display for RenderedVerdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { outcomes, assessment, text, .. } = self;
        write!(f, "{:?}, status {}, {outcomes:?}:\n{text}", assessment.standard, assessment.exit_status())
    }
}

/// Returns the printed report from its verdict to its closing line.
fn printed_verdict(assessment: &Assessment) -> String {
    let header = summary(assessment, &SummaryContext::default(), Screen::Redirected).header;
    let start = header.find("verdict  ").expect("a summary has a verdict");
    header[start..].to_owned() + &plain_closing(assessment, Screen::Redirected)
}
