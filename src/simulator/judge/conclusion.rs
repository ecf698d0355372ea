//! Derives everything that a report says about a verdict, so that the commands and the formats cannot disagree.

use gossip_gloomers_checker::check::{CheckError, Verdict};
use gossip_gloomers_checker::edn::Value;

use super::check_outcome::outcomes_to_edn;
use super::exit_status::{status_of, status_of_early_end};
use super::{Assessment, Check, CheckOutcome, EarlyEnd, RequiredBy, Standard};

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
        // A test that did not run to completion is never valid.
        let (exit_status, valid) = match self.early_end {
            Some(end) => (status_of_early_end(end), self.verdict.merge(Verdict::Unknown)),
            None => (status_of(self.verdict), self.verdict),
        };
        Conclusion {
            word: self.word(),
            qualifier: self.qualifier(),
            closing_line: self.closing_line(),
            exit_status,
            valid,
            cases: self.junit_cases(),
        }
    }

    /// Returns the test cases of the `JUnit` report. The checks that decided the verdict come first, each with its own
    /// verdict. The checks that were set aside, such as excused ones, follow with `None`.
    fn junit_cases(&self) -> Vec<(&CheckOutcome, Option<Verdict>)> {
        let counted = self.checks.iter().filter(|it| !it.passes_by_excuse());
        let mut cases: Vec<_> = counted.map(|outcome| (outcome, Some(outcome.verdict()))).collect();
        cases.extend(self.set_aside().map(|outcome| (outcome, None)));
        cases
    }

    /// Returns the verdict as one word.
    fn word(&self) -> &'static str {
        if self.early_end == Some(EarlyEnd::Interrupted) {
            return "none";
        }
        match self.caveat() {
            Some(outcome) => outcome.check.caveat().word,
            None => self.verdict.word(),
        }
    }

    /// Returns the text after the verdict's word, with a leading space. It is empty unless the test was cut short, or
    /// the word results from stricter rules than Maelstrom's.
    fn qualifier(&self) -> String {
        if self.early_end.is_some() {
            " (the test was cut short)".to_owned()
        } else if self.results.clients().speaks_maelstrom
            && let Some(contrast) = self.contrast_with_maelstrom()
        {
            format!(" {contrast}")
        } else {
            String::new()
        }
    }

    /// Returns a phrase to follow the verdict if Maelstrom's rules and our stricter rules disagree. There are two such
    /// cases:
    ///
    /// - The test passed with a caveat, for which `--strict` would fail it.
    /// - The test did not pass, but only because of checks that Maelstrom does not have.
    fn contrast_with_maelstrom(&self) -> Option<String> {
        if self.caveat().is_some() {
            let passes_maelstrom = self.results.maelstrom_verdict() == Some(Verdict::True);
            let prefix = if passes_maelstrom { "valid under Maelstrom's rules, but " } else { "" };
            return Some(format!("({prefix}--strict would fail the test)"));
        }

        let misses_maelstroms_rules = self.not_passed().any(|it| !it.check.exceeds_maelstrom());
        if self.verdict == Verdict::True || misses_maelstroms_rules {
            return None;
        }
        let rules = self.describe_stricter_rules();
        match self.describe_maelstroms_view() {
            Some(view) => Some(format!("{rules} ({view})")),
            None => Some(rules.to_owned()),
        }
    }

    /// Names the rules beyond Maelstrom's under which the test did not pass.
    fn describe_stricter_rules(&self) -> &'static str {
        let misses_challenge = self.not_passed().any(|it| it.check.row().required_by == RequiredBy::Challenge);
        if misses_challenge || self.standard == Standard::Challenge {
            "by the rules of the challenge"
        } else if self.standard == Standard::Plan {
            "as a plan"
        } else {
            "with --strict"
        }
    }

    /// Describes Maelstrom's verdict on a test that did not pass, or else how Maelstrom treats the finding, if known.
    fn describe_maelstroms_view(&self) -> Option<String> {
        if let Some(verdict) = self.results.maelstrom_verdict() {
            Some(format!("{} under Maelstrom's rules", verdict.word()))
        } else if self.not_passed().all(|it| it.check == Check::Gloomers) {
            Some("Maelstrom does not look for this anomaly".to_owned())
        } else if self.not_passed().all(|it| it.check == Check::Replies) {
            Some("Maelstrom records the operation as indeterminate, and goes on".to_owned())
        } else {
            None
        }
    }

    /// Returns the last line of the report.
    fn closing_line(&self) -> String {
        match self.early_end {
            Some(EarlyEnd::Interrupted) => return "Interrupted. All nodes have been stopped.".into(),
            Some(EarlyEnd::Stopped) => return "The test was stopped as requested.".into(),
            Some(EarlyEnd::Aborted) => return "The test did not run to completion.".into(),
            None => {}
        }

        if let Some(outcome) = self.caveat() {
            let clause = outcome.check.caveat().clause;
            return match self.results.maelstrom_verdict() {
                Some(Verdict::True) => format!("Maelstrom's rules pass this run, but {clause}."),
                Some(_) | None => format!("This run passes once its faults are excused, but {clause}."),
            };
        }

        // Scripts rely on Maelstrom's three closing lines (protocol §14.4).
        let line = match self.verdict {
            Verdict::True => "Everything looks good! ヽ(‘ー`)ノ",
            Verdict::False => "Analysis invalid! (ﾉಥ益ಥ）ﾉ ┻━┻",
            Verdict::Unknown if self.has_anomaly() => "Errors occurred during analysis; see the findings above. ಠ~ಠ",
            Verdict::Unknown => "Errors occurred during analysis, but no anomalies found. ಠ~ಠ",
        };
        line.to_owned()
    }

    /// Returns whether the report shows that a node did something wrong, whatever the verdict is.
    fn has_anomaly(&self) -> bool {
        // Only a failure ends a run early.
        self.results.is_partial
            || self.results.check_error().is_some_and(CheckError::is_contradiction)
            || self.strict_findings.iter().any(|finding| finding.check != Check::Evidence)
    }

    /// Returns the full results map, as written to `results.edn` and `results.json`.
    pub fn to_edn(&self) -> Value {
        let maelstrom_verdict = self.results.maelstrom_verdict().unwrap_or(Verdict::Unknown);
        // `strict-findings` lists all findings that go beyond Maelstrom's checks. `self.strict_findings` has only those
        // that do not affect the verdict, so add those that do.
        let counted_findings = self
            .not_passed()
            .filter(|it| it.check.exceeds_maelstrom() || it.check.row().required_by == RequiredBy::Availability);
        let mut judged = vec![
            ("maelstrom-valid?", maelstrom_verdict.to_value()),
            ("strict-findings", outcomes_to_edn(counted_findings.chain(&self.strict_findings))),
        ];

        if self.set_aside().next().is_some() {
            judged.push(("set-aside", outcomes_to_edn(self.set_aside())));
        }
        if !self.advice.is_empty() {
            judged.push(("warnings", outcomes_to_edn(&self.advice)));
        }
        if let Some(failure) = self.failure() {
            judged.push(("signature", failure.signature.to_edn()));
        }
        self.results.to_edn(judged, self.conclusion().valid)
    }
}
