//! Converts a linearizability report into Knossos-style results and violation summaries.

use std::borrow::Cow;

use super::{Configuration, KeyOutcome, KeyReport, LinearizableReport, MAX_LISTED, RegisterViolation};
use crate::check::{AnomalyKind, BasicAnomaly, CheckReport, Paragraph, Verdict, Violation, quoted};
use crate::edn::Value;
use crate::history::Op;
use crate::words::counted;

impl LinearizableReport {
    fn violating(&self) -> impl Iterator<Item = (&Value, &RegisterViolation)> {
        self.keys.iter().filter_map(|KeyReport { key, outcome }| {
            if let KeyOutcome::Violation(violation) = outcome { Some((key, &**violation)) } else { None }
        })
    }

    /// Describes how far the search got on each undecided key.
    fn undecided(&self) -> Violation {
        let mut reasons = Vec::new();
        for KeyReport { key, outcome } in &self.keys {
            if let KeyOutcome::Undecided(gave_up) = outcome {
                reasons.push(format!("key {}: {gave_up}", quoted(key)));
            }
        }
        let count = reasons.len();
        if count > MAX_LISTED {
            reasons.truncate(MAX_LISTED);
            reasons.push("…".to_owned());
        }

        let keys = counted(self.keys.len(), "key");
        let sentence = format!("the search gave up on {count} of {keys}: {}", reasons.join("; "));
        Violation { anomaly: AnomalyKind::Other("undecided"), count, sentence }
    }

    /// Returns the entries of the `:gloomers` map, which Maelstrom's results do not have.
    fn extended_entries(&self) -> Vec<(&'static str, Value)> {
        let mut entries = Vec::new();
        let windows: Vec<_> =
            self.violating().map(|(key, violation)| (key.clone(), Value::lines(violation.window.clone()))).collect();
        if !windows.is_empty() {
            entries.push(("windows", Value::Map(windows)));
        }
        if !self.vanished.is_empty() {
            let counts = self.vanished.iter().map(|it| (it.key.clone(), Value::count(it.missing.len())));
            entries.push(("vanished", Value::Map(counts.collect())));
        }
        entries
    }
}

impl CheckReport for LinearizableReport {
    fn verdict(&self) -> Verdict {
        self.keys.iter().map(KeyReport::verdict).fold(Verdict::True, Verdict::merge)
    }

    fn to_edn(&self) -> Value {
        let verdict = self.verdict();
        let results = self.keys.iter().map(|report| (report.key.clone(), report.to_edn()));
        let failures = self.violating().map(|(key, _)| key.clone());
        let mut entries = vec![
            ("valid?", verdict.to_value()),
            ("results", Value::Map(results.collect())),
            ("failures", Value::Vector(failures.collect())),
        ];

        if verdict == Verdict::Unknown {
            entries.push(("error", Value::str(self.undecided().sentence)));
        }
        let extended = self.extended_entries();
        if !extended.is_empty() {
            entries.push(("gloomers", Value::record(extended)));
        }
        Value::record(entries)
    }

    fn violations(&self) -> Vec<Violation> {
        if self.verdict() == Verdict::Unknown {
            return vec![self.undecided()];
        }

        let keys: Vec<_> = self.violating().map(|(key, _)| key).collect();
        let words = ["key is not linearizable", "keys are not linearizable"];
        let Some(mut summary) = Violation::listed(BasicAnomaly::NotLinearizable.into(), words, keys.len(), keys) else {
            return Vec::new();
        };
        if let Some((_, first_violation)) = self.violating().next()
            && let Some(caption) = first_violation.window.first()
        {
            summary.sentence.extend(["; ", caption]);
        }
        vec![summary]
    }

    fn extended_verdict(&self) -> Option<Verdict> {
        (!self.vanished.is_empty()).then_some(Verdict::False)
    }

    fn extended_violations(&self) -> Vec<Violation> {
        let Some(first) = self.vanished.first() else { return Vec::new() };
        let count: usize = self.vanished.iter().map(|it| it.missing.len()).sum();
        let sentence = format!(
            "{operations} found a key missing after an acknowledged write: key {key} was written by operation \
             {writer}, but operation {reader} did not find it",
            operations = counted(count, "operation"),
            key = quoted(&first.key),
            writer = first.written,
            reader = first.missing[0]
        );
        vec![Violation { anomaly: BasicAnomaly::Vanished.into(), count, sentence }]
    }

    fn paragraphs(&self) -> Vec<Paragraph> {
        self.violating().map(|(_, violation)| Paragraph::new("not linearizable", violation.window.clone())).collect()
    }
}

impl KeyReport {
    const fn verdict(&self) -> Verdict {
        match self.outcome {
            KeyOutcome::Linearizable(_) => Verdict::True,
            KeyOutcome::Undecided(_) => Verdict::Unknown,
            KeyOutcome::Violation(_) => Verdict::False,
        }
    }

    /// Returns the results of one key, in the format of Jepsen's composed `linearizable` and `timeline` checkers.
    fn to_edn(&self) -> Value {
        let verdict = self.verdict().to_value();
        let mut analysis = vec![("valid?", verdict.clone())];
        match &self.outcome {
            KeyOutcome::Linearizable(config) => {
                analysis.push(("configs", Value::List(vec![config.to_edn()])));
                analysis.push(("final-paths", Value::List(vec![])));
            }
            KeyOutcome::Undecided(gave_up) => analysis.push(("error", Value::str(gave_up.to_string()))),
            KeyOutcome::Violation(violation) => {
                let last_op = violation.before.first().and_then(|config| config.last.as_ref());
                analysis.extend([
                    ("op", without_key(&violation.op)),
                    ("previous-ok", violation.previous_ok.as_ref().map_or(Value::Nil, without_key)),
                    ("last-op", last_op.map_or(Value::Nil, without_key)),
                    ("final-paths", Value::Set(violation.paths())),
                    ("configs", Value::List(violation.before.iter().map(Configuration::to_edn).collect())),
                ]);
            }
        }

        let timeline = Value::record([("valid?", true.into())]);
        Value::record([("linearizable", Value::record(analysis)), ("timeline", timeline), ("valid?", verdict)])
    }
}

impl RegisterViolation {
    /// Returns Knossos's final paths: for each configuration, the last linearized operation and the reason why the
    /// violating operation cannot follow it.
    fn paths(&self) -> Vec<Value> {
        let mut paths = Vec::new();
        for (config, inconsistency) in self.before.iter().zip(&self.inconsistencies) {
            let mut steps = Vec::new();
            if let Some(last) = &config.last {
                steps.push(Value::record([("op", without_key(last)), ("model", config.model())]));
            }
            let message = Value::record([("msg", Value::str(inconsistency.as_str()))]);
            let model = Value::Tagged("knossos.model.Inconsistent".into(), Box::new(message));
            steps.push(Value::record([("op", without_key(&self.op)), ("model", model)]));
            paths.push(Value::Vector(steps));
        }
        paths
    }
}

impl Configuration {
    fn model(&self) -> Value {
        let register = Value::record([("value", self.value.clone())]);
        Value::Tagged("knossos.model.CASRegister".into(), Box::new(register))
    }

    fn to_edn(&self) -> Value {
        Value::record([
            ("model", self.model()),
            ("last-op", self.last.as_ref().map_or(Value::Nil, without_key)),
            ("pending", Value::Vector(self.pending.iter().map(without_key).collect())),
        ])
    }
}

/// Converts an operation to EDN without its key, as Knossos prints it.
fn without_key(op: &Op) -> Value {
    let value = op.value.items().and_then(|mut pair| pair.nth(1)).map_or(Value::Nil, Cow::into_owned);
    Value::record([
        ("process", op.process.to_value()),
        ("type", Value::keyword(op.kind.name())),
        ("f", Value::Keyword(op.f.clone())),
        ("value", value),
        ("index", Value::Int(i64::try_from(op.index).unwrap_or(i64::MAX))),
        ("time", Value::Int(op.time)),
    ])
}
