//! Derives everything that a report says about a verdict, in one function, so that the formats cannot disagree.

use gossip_gloomers_checker::check::{CheckError, Verdict};
use gossip_gloomers_checker::edn::Value;

use super::assessment::{Assessment, EarlyEnd, Standard};
use super::checks::{Check, CheckOutcome, CheckResult};
use super::exit_status::{status_of, status_of_early_end};

/// The verdict on a checked history, in the form that each output needs.
#[derive(Debug)]
pub struct Conclusion<'a> {
    /// The verdict as one word. A pass with a [caveat](Assessment::caveat) is not called valid.
    pub word: &'static str,
    /// The text that follows the word, with a leading space. It may be empty.
    pub qualifier: String,
    /// The last line of the report.
    pub closing_line: String,
    pub exit_status: u8,
    /// The field `valid` of the results. It is true exactly if the exit status is 0.
    pub valid: Verdict,
    /// The test cases for `JUnit`: each check with its verdict, or with `None` if it was set aside.
    pub cases: Vec<(&'a CheckOutcome, Option<Verdict>)>,
}

impl Assessment {
    /// Returns what the reports say about the verdict.
    pub fn conclusion(&self) -> Conclusion<'_> {
        let caveat = self.caveat().map(|caveat| caveat.check);
        let maelstrom = self.results.maelstrom_verdict();
        let under_maelstrom = maelstrom.map(|verdict| format!("{} under Maelstrom's rules", verdict.word()));
        let is_due_to_standard = self.verdict != Verdict::True && self.not_passed().all(|it| it.check.is_strict());
        let qualifier = match (caveat, under_maelstrom) {
            _ if self.early_end.is_some() => " (the test was cut short)".to_owned(),
            // If Maelstrom cannot run the test, its rules do not apply and the strict checks are always on.
            _ if !self.results.clients().speaks_maelstrom => String::new(),
            (Some(_), Some(rules)) if maelstrom == Some(Verdict::True) => {
                format!(" ({rules}, but --strict would fail the test)")
            }
            (Some(_), _) => " (--strict would fail the test)".to_owned(),
            (None, rules) if is_due_to_standard => {
                let standard = match self.standard {
                    Standard::Plan => "as a plan",
                    Standard::Challenge => "with --challenge-rules",
                    Standard::Maelstrom | Standard::Strict => "with --strict",
                };
                format!(" {standard}{}", rules.map(|rules| format!(" ({rules})")).unwrap_or_default())
            }
            (None, _) => String::new(),
        };
        let but = |what: &str| match maelstrom {
            Some(Verdict::True) => format!("Maelstrom's rules pass this run, but {what}."),
            Some(_) | None => format!("This run passes once its faults are excused, but {what}."),
        };
        // Scripts rely on Maelstrom's three closing lines (protocol §14.4).
        let closing_line = match (self.early_end, caveat, self.verdict) {
            (Some(EarlyEnd::Interrupted), ..) => "Interrupted. All nodes have been stopped.".into(),
            (Some(EarlyEnd::Stopped), ..) => "The test was stopped as requested.".into(),
            (Some(EarlyEnd::Aborted), ..) => "The test did not run to completion.".into(),
            (None, Some(Check::Progress), _) => but("it stalled"),
            (None, Some(Check::Flood), _) => but("the nodes flooded the network"),
            (None, Some(_), _) => but("it is inconclusive"),
            (None, None, Verdict::True) => "Everything looks good! ヽ(‘ー`)ノ".into(),
            (None, None, Verdict::False) => "Analysis invalid! (ﾉಥ益ಥ）ﾉ ┻━┻".into(),
            (None, None, Verdict::Unknown) if self.has_anomaly() => {
                "Errors occurred during analysis; see the findings above. ಠ~ಠ".into()
            }
            (None, None, Verdict::Unknown) => "Errors occurred during analysis, but no anomalies found. ಠ~ಠ".into(),
        };
        let counted = self.checks.iter().filter(|it| it.result == CheckResult::Passed || it.verdict() != Verdict::True);
        Conclusion {
            word: caveat.map_or(self.verdict.word(), Check::caveat_word),
            qualifier,
            closing_line,
            exit_status: self.early_end.map_or(status_of(self.verdict), status_of_early_end),
            valid: self.early_end.map_or(self.verdict, |_| self.verdict.merge(Verdict::Unknown)),
            cases: counted.map(|it| (it, Some(it.verdict()))).chain(self.set_aside().map(|it| (it, None))).collect(),
        }
    }

    /// Returns whether the report shows that a node did something wrong, whatever the verdict is.
    fn has_anomaly(&self) -> bool {
        self.results.check_error().is_some_and(CheckError::is_contradiction)
            || self.warnings.iter().any(|warning| warning.check != Check::Evidence)
    }

    /// Returns the full results map, as written to `results.edn` and `results.json`.
    pub fn to_edn(&self) -> Value {
        let strict = self.not_passed().filter(|outcome| outcome.check.is_strict()).chain(&self.warnings);
        let mut judged = vec![
            ("maelstrom-valid?", self.results.maelstrom_verdict().unwrap_or(Verdict::Unknown).to_value()),
            ("strict-findings", Value::Vector(strict.map(CheckOutcome::to_edn).collect())),
        ];
        let set_aside: Vec<_> = self.set_aside().map(CheckOutcome::to_edn).collect();
        judged.extend((!set_aside.is_empty()).then_some(("set-aside", Value::Vector(set_aside))));
        judged.extend(self.failure().map(|failure| ("signature", failure.signature.to_edn())));
        self.results.to_edn(judged, self.conclusion().valid)
    }
}
