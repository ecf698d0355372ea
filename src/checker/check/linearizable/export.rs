//! Converts a linearizability report into Knossos-style results and violation summaries.

use std::borrow::Cow;

use super::{Configuration, KeyOutcome, KeyReport, LinearizableReport, MAX_LISTED, RegisterViolation, Vanished};
use crate::check::{AnomalyKind, BasicAnomaly, CheckReport, Paragraph, Verdict, Violation, quoted};
use crate::edn::Value;
use crate::history::Op;

impl LinearizableReport {
    fn violating(&self) -> impl Iterator<Item = (&Value, &RegisterViolation)> {
        self.keys.iter().filter_map(|KeyReport { key, outcome }| {
            if let KeyOutcome::Violation(violation) = outcome { Some((key, &**violation)) } else { None }
        })
    }

    /// Returns the number of undecided keys and a sentence describing how far the search got on each.
    fn undecided_summary(&self) -> (usize, String) {
        let undecided = self.keys.iter().filter_map(|KeyReport { key, outcome }| {
            if let KeyOutcome::Undecided(end) = outcome { Some(format!("key {}: {end}", quoted(key))) } else { None }
        });
        let mut undecided: Vec<_> = undecided.collect();
        let count = undecided.len();
        let more = if count > MAX_LISTED { "; …" } else { "" };
        undecided.truncate(MAX_LISTED);
        let keys = self.keys.len();
        let noun = if keys == 1 { "key" } else { "keys" };
        (count, format!("the search gave up on {count} of {keys} {noun}: {}{more}", undecided.join("; ")))
    }
}

impl CheckReport for LinearizableReport {
    fn verdict(&self) -> Verdict {
        self.keys.iter().map(KeyReport::verdict).fold(Verdict::True, Verdict::merge)
    }

    fn to_edn(&self) -> Value {
        let results = self.keys.iter().map(|of_key| (of_key.key.clone(), of_key.to_edn()));
        let failures = self.violating().map(|(key, _)| key.clone());
        let windows: Vec<_> =
            self.violating().map(|(key, violation)| (key.clone(), Value::lines(violation.window.clone()))).collect();
        let verdict = self.verdict();
        let mut result = vec![
            ("valid?", verdict.to_value()),
            ("results", Value::Map(results.collect())),
            ("failures", Value::Vector(failures.collect())),
        ];
        if verdict == Verdict::Unknown {
            result.push(("error", Value::str(self.undecided_summary().1)));
        }
        let windows = (!windows.is_empty()).then_some(("windows", Value::Map(windows)));
        let vanished = self.vanished.iter().map(|of| (of.key.clone(), Value::count(of.missing.len())));
        let vanished = (!self.vanished.is_empty()).then(|| ("vanished", Value::Map(vanished.collect())));
        if windows.is_some() || vanished.is_some() {
            result.push(("gloomers", Value::record(windows.into_iter().chain(vanished))));
        }
        Value::record(result)
    }

    fn violations(&self) -> Vec<Violation> {
        if self.verdict() == Verdict::Unknown {
            let (count, sentence) = self.undecided_summary();
            return vec![Violation { anomaly: AnomalyKind::Other("undecided"), count, sentence }];
        }
        let keys: Vec<_> = self.violating().map(|(key, _)| key).collect();
        let first = self.violating().next().and_then(|(_, violation)| violation.window.first());
        let mut failures = Violation::listed(
            BasicAnomaly::NotLinearizable.into(),
            ["key is not linearizable", "keys are not linearizable"],
            keys.len(),
            keys.iter().copied(),
        );
        if let (Some(failures), Some(first)) = (&mut failures, first) {
            failures.sentence.extend(["; ", first]);
        }
        failures.into_iter().collect()
    }

    fn extended_verdict(&self) -> Option<Verdict> {
        (!self.vanished.is_empty()).then_some(Verdict::False)
    }

    fn extended_violations(&self) -> Vec<Violation> {
        let count = self.vanished.iter().map(|of| of.missing.len()).sum();
        let violation = |first: &Vanished| {
            let (key, written, found) = (quoted(&first.key), first.written, first.missing[0]);
            let noun = if count == 1 { "operation" } else { "operations" };
            let sentence = format!(
                "{count} {noun} found a key missing after an acknowledged write: key {key} was written by \
                 operation {written}, but operation {found} did not find it"
            );
            Violation { anomaly: BasicAnomaly::Vanished.into(), count, sentence }
        };
        self.vanished.first().map(violation).into_iter().collect()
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

    fn to_edn(&self) -> Value {
        let verdict = self.verdict().to_value();
        let valid = ("valid?", verdict.clone());
        let configs =
            |configs: &[Configuration]| ("configs", Value::List(configs.iter().map(Configuration::to_edn).collect()));
        let linearizable = match &self.outcome {
            KeyOutcome::Linearizable(last) => {
                Value::record([valid, configs(std::slice::from_ref(last)), ("final-paths", Value::List(vec![]))])
            }
            KeyOutcome::Undecided(end) => Value::record([valid, ("error", Value::str(end.to_string()))]),
            KeyOutcome::Violation(violation) => {
                let RegisterViolation { op, previous_ok, before, .. } = &**violation;
                let last = before.first().and_then(|config| config.last.as_ref());
                Value::record([
                    valid,
                    ("op", without_key(op)),
                    ("previous-ok", previous_ok.as_ref().map_or(Value::Nil, without_key)),
                    ("last-op", last.map_or(Value::Nil, without_key)),
                    ("final-paths", Value::Set(violation.paths().collect())),
                    configs(before),
                ])
            }
        };
        let timeline = Value::record([("valid?", true.into())]);
        Value::record([("linearizable", linearizable), ("timeline", timeline), ("valid?", verdict)])
    }
}

impl RegisterViolation {
    /// Returns Knossos's final paths: for each configuration, the last linearized operation and the reason why the
    /// violating operation cannot follow it.
    fn paths(&self) -> impl Iterator<Item = Value> + '_ {
        let step = |op: &Op, model| Value::record([("op", without_key(op)), ("model", model)]);
        self.before.iter().zip(&self.inconsistencies).map(move |(config, inconsistency)| {
            let last = config.last.as_ref().map(|last| step(last, config.model()));
            let inconsistency = Value::record([("msg", Value::str(inconsistency.as_str()))]);
            let inconsistent = Value::Tagged("knossos.model.Inconsistent".into(), Box::new(inconsistency));
            Value::Vector(last.into_iter().chain([step(&self.op, inconsistent)]).collect())
        })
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
