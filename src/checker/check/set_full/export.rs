//! Converts a set report into results, violation summaries and explanations.

use super::{SetReport, SetViolation, StaleElement};
use crate::check::{AnomalyKind, BasicAnomaly, CheckReport, Paragraph, Quantiles, Verdict, Violation, in_words};
use crate::edn::Value;
use crate::history::Op;

impl CheckReport for SetReport {
    /// The verdict is invalid if an element was lost. Otherwise it is unknown if no element is stable.
    fn verdict(&self) -> Verdict {
        match (self.lost.len(), self.stable) {
            (0, 0) => Verdict::Unknown,
            (0, _) => Verdict::True,
            _ => Verdict::False,
        }
    }

    fn to_edn(&self) -> Value {
        let list = |values: &[Value]| Value::List(values.to_vec());
        let count = |values: &[Value]| Value::count(values.len());
        let entries = [
            ("valid?", Some(self.verdict().to_value())),
            ("attempt-count", Some(Value::count(self.attempts))),
            ("stable-count", Some(Value::count(self.stable))),
            ("lost-count", Some(count(&self.lost))),
            ("lost", Some(list(&self.lost))),
            ("never-read-count", Some(count(&self.never_read))),
            ("never-read", Some(list(&self.never_read))),
            ("stale-count", Some(count(&self.stale))),
            ("stale", Some(list(&self.stale))),
            ("worst-stale", Some(Value::List(self.worst_stale.iter().map(StaleElement::to_edn).collect()))),
            ("stable-latencies", self.stable_latencies.map(Quantiles::to_edn)),
            ("lost-latencies", self.lost_latencies.map(Quantiles::to_edn)),
            // Maelstrom's check for duplicates within a read never fires (protocol §13.3).
            ("duplicated-count", Some(Value::Int(0))),
            ("duplicated", Some(Value::Map(vec![]))),
            ("gloomers", Some(self.extended_to_edn())),
        ];
        Value::record(entries.into_iter().filter_map(|(key, value)| Some((key, value?))))
    }

    fn violations(&self) -> Vec<Violation> {
        let what = ["acknowledged value was lost", "acknowledged values were lost"];
        let lost = Violation::listed(BasicAnomaly::LostValue.into(), what, self.lost.len(), &self.lost);
        let none_stable = (self.stable == 0 && self.verdict() != Verdict::True).then(|| Violation {
            anomaly: BasicAnomaly::NoneStable.into(),
            count: 1,
            sentence: "no value became stable, that is, visible in all later reads".to_owned(),
        });
        lost.into_iter().chain(none_stable).collect()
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
            .flat_map(|of| of.sentences().map(|sentence| Paragraph::labeled(of.anomaly.name(), sentence)))
            .collect()
    }

    fn extended_to_edn(&self) -> Value {
        let anomalies = self.extended.iter().map(|violation| (violation.anomaly.name(), violation.to_edn()));
        let sentences = (!self.extended.is_empty()).then(|| in_words(&self.extended_paragraphs()));
        let is_valid = ("valid?", self.extended.is_empty().into());
        Value::record(std::iter::once(is_valid).chain(anomalies).chain(sentences))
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
