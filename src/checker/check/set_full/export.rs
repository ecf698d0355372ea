//! Converts a set report into results, violation summaries and explanations.

use super::{SetReport, SetViolation, StaleElement};
use crate::check::{AnomalyKind, BasicAnomaly, CheckReport, Paragraph, Quantiles, Verdict, Violation, in_words};
use crate::edn::Value;
use crate::history::Op;

impl CheckReport for SetReport {
    /// The verdict is invalid if an element was lost. Otherwise it is unknown if no element is stable.
    fn verdict(&self) -> Verdict {
        if !self.lost.is_empty() {
            Verdict::False
        } else if self.stable == 0 {
            Verdict::Unknown
        } else {
            Verdict::True
        }
    }

    fn to_edn(&self) -> Value {
        let mut entries = vec![
            ("valid?", self.verdict().to_value()),
            ("attempt-count", Value::count(self.attempts)),
            ("stable-count", Value::count(self.stable)),
            ("lost-count", Value::count(self.lost.len())),
            ("lost", Value::List(self.lost.clone())),
            ("never-read-count", Value::count(self.never_read.len())),
            ("never-read", Value::List(self.never_read.clone())),
            ("stale-count", Value::count(self.stale.len())),
            ("stale", Value::List(self.stale.clone())),
            ("worst-stale", Value::List(self.worst_stale.iter().map(StaleElement::to_edn).collect())),
        ];
        if let Some(latencies) = self.stable_latencies {
            entries.push(("stable-latencies", latencies.to_edn()));
        }
        if let Some(latencies) = self.lost_latencies {
            entries.push(("lost-latencies", latencies.to_edn()));
        }

        // Maelstrom's check for duplicates within a read never fires (protocol §13.3).
        entries.push(("duplicated-count", Value::Int(0)));
        entries.push(("duplicated", Value::Map(vec![])));
        entries.push(("gloomers", self.extended_to_edn()));
        Value::record(entries)
    }

    fn violations(&self) -> Vec<Violation> {
        let mut violations = Vec::new();
        let words = ["acknowledged value was lost", "acknowledged values were lost"];
        if let Some(lost) = Violation::listed(BasicAnomaly::LostValue.into(), words, self.lost.len(), &self.lost) {
            violations.push(lost);
        }
        if self.stable == 0 {
            let sentence = "no value became stable, that is, visible in all later reads".to_owned();
            violations.push(Violation { anomaly: BasicAnomaly::NoneStable.into(), count: 1, sentence });
        }
        violations
    }

    fn extended_verdict(&self) -> Option<Verdict> {
        Some(Verdict::from(self.extended.is_empty()))
    }

    fn extended_violations(&self) -> Vec<Violation> {
        let listed = |violation: &SetViolation| {
            let SetViolation { anomaly, cases } = violation;
            let values = cases.iter().map(|case| &case.value);
            Violation::listed(AnomalyKind::Set(*anomaly), anomaly.summary(), cases.len(), values)
        };
        self.extended.iter().filter_map(listed).collect()
    }

    fn paragraphs(&self) -> Vec<Paragraph> {
        [self.losses.clone(), self.extended_paragraphs()].concat()
    }

    fn stable_latencies(&self) -> Option<&Quantiles> {
        self.stable_latencies.as_ref()
    }
}

impl SetReport {
    fn extended_paragraphs(&self) -> Vec<Paragraph> {
        self.extended
            .iter()
            .flat_map(|it| it.sentences().map(|sentence| Paragraph::labeled(it.anomaly.name(), sentence)))
            .collect()
    }

    /// Returns the `:gloomers` map, with the anomalies that Maelstrom does not report.
    fn extended_to_edn(&self) -> Value {
        let is_valid = self.extended.is_empty();
        let mut entries = vec![("valid?", is_valid.into())];
        entries.extend(self.extended.iter().map(|violation| (violation.anomaly.name(), violation.to_edn())));
        if !is_valid {
            entries.push(in_words(&self.extended_paragraphs()));
        }
        Value::record(entries)
    }
}

impl StaleElement {
    fn to_edn(&self) -> Value {
        let op = |op: &Option<Op>| op.as_ref().map_or(Value::Nil, Op::to_value);
        Value::record([
            ("element", self.element.clone()),
            ("outcome", Value::keyword("stable")),
            ("stable-latency", Value::Int(self.latency_ms)),
            ("lost-latency", Value::Nil),
            ("known", op(&self.known)),
            ("last-absent", op(&self.last_absent)),
        ])
    }
}
