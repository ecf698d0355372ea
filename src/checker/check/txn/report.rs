//! The report of the transaction checkers: Maelstrom's results, plus the extended results under `:gloomers`.

use super::anomaly::{Anomaly, AnomalySet, EXTENDED, UNDECIDED};
use super::case::{ReadAnomaly, TxnCase};
use super::collector::{CasesByAnomaly, Collector, MAX_EXPLAINED};
use super::guarantees::ExtraChecks;
use super::models::{ModelNames, boundary, ruled_out};
use super::transactions::TxnWorkload;
use crate::check::{AnomalyKind, Caveat, CheckError, CheckReport, Paragraph, Verdict, Violation, in_words};
use crate::edn::Value;

/// The result of checking a transactional history.
#[derive(Debug, Clone, PartialEq)]
pub struct TxnReport {
    pub(super) workload: TxnWorkload,
    /// The reason why Maelstrom's rules could not reach a verdict, if they could not.
    pub(super) error: Option<String>,
    pub(super) maelstrom: AnomalyVerdict,
    /// All anomalies that Maelstrom's rules detect, prohibited or not.
    pub(super) found: CasesByAnomaly,
    /// The verdict under the extended rules, or `None` if they have nothing to add.
    pub(super) extended: Option<AnomalyVerdict>,
    /// The cases found by the extended rules. An entry here replaces the entry for the same anomaly in `found`.
    pub(super) extended_found: CasesByAnomaly,
    /// The anomalies that the requested models prohibit although Elle does not.
    requested: AnomalySet,
    caveats: Vec<Caveat>,
    /// Whether any read was checked against a requested guarantee. Such checks work even if the dependency graph is
    /// empty.
    pub has_checked_guarantees: bool,
}

/// The verdict on a set of anomalies.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct AnomalyVerdict {
    pub(super) verdict: Verdict,
    pub(super) reported: Vec<Anomaly>,
}

impl AnomalyVerdict {
    /// Computes the verdict: invalid if a prohibited anomaly was found, and otherwise unknown if the check was
    /// inconclusive.
    ///
    /// Prohibited anomalies are reported, as are those that make the check inconclusive.
    pub(super) fn judge(found: &AnomalySet, prohibited: &AnomalySet) -> Self {
        // Every model prohibits the `EXTENDED` anomalies.
        let is_violation = |anomaly: &Anomaly| prohibited.contains(anomaly) || EXTENDED.contains(anomaly);
        let mut reported: Vec<_> =
            found.iter().copied().filter(|it| is_violation(it) || UNDECIDED.contains(it)).collect();

        // An anomaly with a cycle rule says only that some cycle violates the rule's model. It is omitted if a more
        // specific anomaly already rules out that model.
        let specific = reported.iter().copied().filter(|anomaly| anomaly.cycle_rule().is_none());
        let already_ruled_out = ruled_out(specific);
        reported.retain(|anomaly| anomaly.cycle_rule().is_none_or(|rule| !already_ruled_out.contains(rule.model)));

        let verdict = if found.iter().any(is_violation) {
            Verdict::False
        } else if reported.is_empty() {
            Verdict::True
        } else {
            Verdict::Unknown
        };
        Self { verdict, reported }
    }

    pub(super) const fn unknown() -> Self {
        Self { verdict: Verdict::Unknown, reported: Vec::new() }
    }
}

impl TxnReport {
    /// Creates a report that has no extended results yet.
    pub(super) fn from_collector(collector: Collector<'_>, workload: TxnWorkload, prohibited: &AnomalySet) -> Self {
        let anomalies = collector.found.keys().copied().collect();
        let maelstrom = AnomalyVerdict::judge(&anomalies, prohibited);
        // A timeout is no error if a violation has already decided the verdict.
        let error = match collector.unsearched {
            Some(timeout) if maelstrom.verdict == Verdict::Unknown => Some(timeout.to_string()),
            _ => None,
        };
        Self::new(workload, error, maelstrom, collector.found)
    }

    /// Creates the report for a history that cannot be checked under Maelstrom's rules.
    pub(super) fn undecided(workload: TxnWorkload, problem: &CheckError) -> Self {
        Self::new(workload, Some(problem.to_string()), AnomalyVerdict::unknown(), CasesByAnomaly::new())
    }

    fn new(workload: TxnWorkload, error: Option<String>, maelstrom: AnomalyVerdict, found: CasesByAnomaly) -> Self {
        Self {
            workload,
            error,
            maelstrom,
            found,
            extended: None,
            extended_found: CasesByAnomaly::new(),
            requested: AnomalySet::new(),
            caveats: Vec::new(),
            has_checked_guarantees: false,
        }
    }

    /// Resets the extended cases before [`Self::extend`] adds reads that missed a write of their own transaction, under
    /// models that allow other internal anomalies.
    pub(super) fn prepare_for_missed_own_writes(&mut self) {
        // The extended order of versions assumes that a transaction sees its own writes, so its cycles mean nothing.
        self.extended_found = self.found.clone();
        // Maelstrom's cases include reads that the models allow.
        self.extended_found.insert(Anomaly::Internal, Vec::new());
    }

    /// Completes the report with the results of the extended rules, which detect anomalies that Maelstrom misses.
    ///
    /// Adds the cases in `found` and computes the extended verdict. Also stores the prohibited anomalies and the
    /// caveats of `extra_checks` in the report.
    pub(super) fn extend(&mut self, found: CasesByAnomaly, prohibited: &AnomalySet, extra_checks: ExtraChecks) {
        for (anomaly, cases) in found {
            // An entry in `extended_found` hides the entry for the same anomaly in `self.found`. A new entry therefore
            // starts as a copy of Maelstrom's cases.
            let maelstrom_cases = || self.found.get(&anomaly).cloned().unwrap_or_default();
            self.extended_found.entry(anomaly).or_insert_with(maelstrom_cases).extend(cases);
        }

        // Registers always have extended results, and lists only if there is something to report.
        let extended = self.judge_extended(prohibited, &extra_checks);
        let has_content = !extended.reported.is_empty() || !extra_checks.caveats.is_empty();
        if has_content || self.workload == TxnWorkload::Register {
            self.extended = Some(extended);
        }
        self.requested = extra_checks.prohibited;
        self.caveats = extra_checks.caveats;
    }

    /// Computes the verdict under the extended rules.
    fn judge_extended(&self, prohibited_by_elle: &AnomalySet, extra_checks: &ExtraChecks) -> AnomalyVerdict {
        // For registers, the extended rules reran the whole search. For lists, they only add to Maelstrom's findings.
        let mut anomalies: AnomalySet = self.extended_found.keys().copied().collect();
        if self.workload.is_list() {
            anomalies.extend(self.found.keys());
        }
        // An empty dependency graph normally makes the verdict unknown. The extra checks need no graph, so it is
        // ignored if they checked a read or found a violation.
        if self.has_checked_guarantees || !anomalies.is_disjoint(&extra_checks.prohibited) {
            anomalies.remove(&Anomaly::EmptyGraph);
        }

        let mut prohibited = prohibited_by_elle | &extra_checks.prohibited;
        let judged = AnomalyVerdict::judge(&anomalies, &prohibited);
        if judged.verdict == Verdict::False {
            return judged;
        }

        // No violation was found, so judge again with the `implied` anomalies prohibited too. They are indirect
        // evidence of a prohibited cycle, and are reported only as a last resort.
        prohibited.extend(&extra_checks.implied);
        AnomalyVerdict::judge(&anomalies, &prohibited)
    }

    /// Guesses the initial value that the system under test uses. Returns a value that was read but never written,
    /// provided that it is the only such value.
    #[must_use]
    pub fn suspected_initial_value(&self) -> Option<Value> {
        let mut values = self.cases(Anomaly::Invented).iter().filter_map(|case| {
            if let TxnCase::Read { fault: ReadAnomaly::Invented { value, .. }, .. } = case { Some(value) } else { None }
        });
        let first = values.next()?;
        if values.all(|value| value.same(first)) { Some(first.clone()) } else { None }
    }

    /// Returns the cases of an anomaly under the extended rules.
    pub(in crate::check) fn cases(&self, anomaly: Anomaly) -> &[TxnCase] {
        self.extended_found.get(&anomaly).or_else(|| self.found.get(&anomaly)).map_or(&[], Vec::as_slice)
    }

    /// Returns the first few cases of each reported anomaly, with the lines that explain them.
    pub fn reported_cases(&self) -> impl Iterator<Item = (Anomaly, &TxnCase, Vec<String>)> {
        let judged = self.extended.as_ref().unwrap_or(&self.maelstrom);
        judged.reported.iter().flat_map(move |&anomaly| {
            let cases = self.cases(anomaly).iter().take(MAX_EXPLAINED);
            cases.map(move |case| (anomaly, case, case.lines(anomaly, self.workload)))
        })
    }

    /// Returns whether an anomaly makes the history invalid under Maelstrom's rules.
    #[must_use]
    pub fn is_decisive(&self, anomaly: Anomaly) -> bool {
        self.maelstrom.verdict == Verdict::False && self.maelstrom.reported.contains(&anomaly)
    }

    /// Explains the first few cases of an anomaly. The first paragraph also gives the total count and a description.
    fn paragraphs_of(&self, anomaly: Anomaly) -> Vec<Paragraph> {
        let cases = self.cases(anomaly);
        let mut explanations = cases.iter().take(MAX_EXPLAINED).map(|case| case.lines(anomaly, self.workload));

        let Some(mut first_lines) = explanations.next() else { return Vec::new() };
        first_lines.insert(0, anomaly.description());
        let label = format!("{} × {}", cases.len(), anomaly.name());
        let mut paragraphs = vec![Paragraph { label: Some(label), ..Paragraph::new(anomaly.name(), first_lines) }];

        paragraphs.extend(explanations.map(|lines| Paragraph { label: None, ..Paragraph::new(anomaly.name(), lines) }));
        paragraphs
    }

    /// Returns the anomalies that the extended rules report.
    fn extended_anomalies(&self) -> &[Anomaly] {
        self.extended.as_ref().map_or(&[], |extended| &extended.reported)
    }

    /// Converts Maelstrom's cases of an anomaly to Elle's format, in which an empty graph is just `true`.
    fn cases_to_edn(&self, anomaly: Anomaly) -> Value {
        if anomaly == Anomaly::EmptyGraph {
            return true.into();
        }
        Value::Vector(self.found[&anomaly].iter().map(|case| case.to_edn(anomaly, self.workload)).collect())
    }

    /// Returns the results under the `:gloomers` key.
    fn extended_to_edn(&self, extended: &AnomalyVerdict) -> Value {
        let AnomalyVerdict { verdict, reported } = extended;
        let mut entries = vec![("valid?", verdict.to_value())];
        if !reported.is_empty() {
            let counts = reported.iter().map(|anomaly| (anomaly.name(), Value::count(self.cases(*anomaly).len())));
            entries.extend([
                ("anomaly-types", keywords(reported)),
                ("counts", Value::record(counts)),
                in_words(&self.paragraphs()),
            ]);
        }
        if !self.caveats.is_empty() {
            entries.push(("not-checked", Value::lines(self.caveats.iter().map(ToString::to_string).collect())));
        }
        Value::record(entries)
    }
}

impl CheckReport for TxnReport {
    fn verdict(&self) -> Verdict {
        self.maelstrom.verdict
    }

    fn to_edn(&self) -> Value {
        let AnomalyVerdict { verdict, reported } = &self.maelstrom;
        let mut result = vec![("valid?", verdict.to_value())];
        if !reported.is_empty() {
            let anomalies = reported.iter().map(|anomaly| (anomaly.name(), self.cases_to_edn(*anomaly)));
            let (weakest_violated, other_violated) = boundary(self.found.keys().copied());
            result.extend([
                ("anomaly-types", keywords(reported)),
                ("anomalies", Value::record(anomalies)),
                ("not", model_set(weakest_violated)),
                ("also-not", model_set(other_violated)),
            ]);
        } else if self.error.is_none() && self.workload == TxnWorkload::Register {
            // Maelstrom's results for registers have these keys even without anomalies.
            result.extend([("anomaly-types", keywords(&[])), ("anomalies", Value::Nil)]);
        }

        if let Some(error) = &self.error {
            result.push(("error", Value::str(error.as_str())));
        }
        if let Some(extended) = &self.extended {
            result.push(("gloomers", self.extended_to_edn(extended)));
        }
        Value::record(result)
    }

    fn violations(&self) -> Vec<Violation> {
        if let Some(error) = &self.error {
            return vec![Violation { anomaly: AnomalyKind::Other("undecided"), count: 1, sentence: error.clone() }];
        }
        let counts = self.maelstrom.reported.iter().map(|anomaly| (*anomaly, self.found[anomaly].len()));
        counts.map(|(anomaly, count)| violation(anomaly, count)).collect()
    }

    fn extended_verdict(&self) -> Option<Verdict> {
        self.extended.as_ref().map(|extended| extended.verdict)
    }

    fn extended_violations(&self) -> Vec<Violation> {
        let undetected = self.extended_anomalies().iter().filter(|anomaly| !self.maelstrom.reported.contains(anomaly));
        undetected.map(|anomaly| violation(*anomaly, self.cases(*anomaly).len())).collect()
    }

    fn requested_violations(&self) -> Vec<Violation> {
        let is_requested =
            |violation: &Violation| self.requested.iter().any(|it| AnomalyKind::Txn(*it) == violation.anomaly);
        self.extended_violations().into_iter().filter(is_requested).collect()
    }

    fn caveats(&self) -> Vec<Caveat> {
        self.caveats.clone()
    }

    fn paragraphs(&self) -> Vec<Paragraph> {
        let mut anomalies = self.extended_anomalies().to_vec();
        // List single-transaction cycles first, because a transaction that contradicts itself also causes larger
        // cycles.
        let is_self_loop = |case: &TxnCase| matches!(case, TxnCase::Cycle(cycle) if cycle.transactions.len() == 1);
        anomalies.sort_by_key(|anomaly| !self.cases(*anomaly).iter().any(is_self_loop));
        anomalies.into_iter().flat_map(|anomaly| self.paragraphs_of(anomaly)).collect()
    }
}

fn violation(anomaly: Anomaly, count: usize) -> Violation {
    let sentence = format!("{count} × {}: {}", anomaly.name(), anomaly.description());
    Violation { anomaly: AnomalyKind::Txn(anomaly), count, sentence }
}

fn model_set(models: ModelNames) -> Value {
    Value::Set(models.into_iter().map(Value::keyword).collect())
}

fn keywords(anomalies: &[Anomaly]) -> Value {
    Value::List(anomalies.iter().map(|anomaly| Value::keyword(anomaly.name())).collect())
}
