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
    /// Prohibited anomalies are reported, as are those that make the check inconclusive. A `-cycle-exists` anomaly is
    /// omitted if a more specific anomaly already rules out the same model.
    pub(super) fn of(found: &CasesByAnomaly, prohibited: &AnomalySet) -> Self {
        let is_violation = |anomaly: &Anomaly| prohibited.contains(anomaly) || EXTENDED.contains(anomaly);
        let all = || found.keys().copied().filter(|anomaly| is_violation(anomaly) || UNDECIDED.contains(anomaly));
        let impossible = ruled_out(all().filter(|anomaly| anomaly.cycle_rule().is_none()));
        let is_new = |anomaly: &Anomaly| anomaly.cycle_rule().is_none_or(|of| !impossible.contains(of.model));
        let reported: Vec<_> = all().filter(is_new).collect();
        let verdict = match (found.keys().any(is_violation), reported.is_empty()) {
            (true, _) => Verdict::False,
            (false, true) => Verdict::True,
            (false, false) => Verdict::Unknown,
        };
        Self { verdict, reported }
    }
    pub(super) const fn none() -> Self {
        Self { verdict: Verdict::Unknown, reported: Vec::new() }
    }
}

impl TxnReport {
    /// Creates a report that has no extended results yet.
    pub(super) fn of(collector: Collector<'_>, workload: TxnWorkload, prohibited: &AnomalySet) -> Self {
        let maelstrom = AnomalyVerdict::of(&collector.found, prohibited);
        let unsearched = collector.unsearched.filter(|_| maelstrom.verdict == Verdict::Unknown);
        let error = unsearched.map(|unsearched| unsearched.to_string());
        Self::new(workload, error, maelstrom, collector.found)
    }

    /// Creates the report for a history that cannot be checked under Maelstrom's rules.
    pub(super) fn undecided(workload: TxnWorkload, problem: &CheckError) -> Self {
        Self::new(workload, Some(problem.to_string()), AnomalyVerdict::none(), CasesByAnomaly::new())
    }

    fn new(workload: TxnWorkload, error: Option<String>, maelstrom: AnomalyVerdict, found: CasesByAnomaly) -> Self {
        let (extended_found, requested, caveats) = Default::default();
        Self {
            workload,
            error,
            maelstrom,
            found,
            extended: None,
            extended_found,
            requested,
            caveats,
            has_checked_guarantees: false,
        }
    }

    /// Adds the anomalies that Maelstrom does not detect, and computes the extended verdict.
    pub(super) fn extend(&mut self, found: CasesByAnomaly, prohibited: &AnomalySet, additions: ExtraChecks) {
        for (anomaly, cases) in found {
            let known = self.found.get(&anomaly);
            self.extended_found.entry(anomaly).or_insert_with(|| known.cloned().unwrap_or_default()).extend(cases);
        }
        // For registers, the extended rules reran the whole search. For lists, they only add to Maelstrom's findings.
        let kept = self.found.keys().filter(|_| self.workload.is_list());
        let mut all: CasesByAnomaly =
            kept.chain(self.extended_found.keys()).map(|anomaly| (*anomaly, Vec::new())).collect();
        if self.has_checked_guarantees || all.keys().any(|anomaly| additions.prohibited.contains(anomaly)) {
            all.remove(&Anomaly::EmptyGraph);
        }
        let prohibited = prohibited | &additions.prohibited;
        let mut extended = AnomalyVerdict::of(&all, &prohibited);
        if extended.verdict != Verdict::False {
            extended = AnomalyVerdict::of(&all, &(&prohibited | &additions.implied));
        }
        let is_empty = self.workload.is_list() && extended.reported.is_empty() && additions.caveats.is_empty();
        self.extended = (!is_empty).then_some(extended);
        (self.requested, self.caveats) = (additions.prohibited, additions.caveats);
    }

    /// Guesses the initial value that the system under test uses. Returns a value that was read but never written,
    /// provided that it is the only such value.
    #[must_use]
    pub fn suspected_initial_value(&self) -> Option<Value> {
        let mut values = self.cases(Anomaly::Invented).iter().filter_map(|case| {
            if let TxnCase::Read { fault: ReadAnomaly::Invented { value, .. }, .. } = case { Some(value) } else { None }
        });
        let first = values.next()?;
        values.all(|value| value.same(first)).then(|| first.clone())
    }

    /// Returns the cases of an anomaly under the extended rules.
    pub(in crate::check) fn cases(&self, anomaly: Anomaly) -> &[TxnCase] {
        self.extended_found.get(&anomaly).or_else(|| self.found.get(&anomaly)).map_or(&[], Vec::as_slice)
    }

    /// Returns the first few cases of each reported anomaly, with the lines that explain them.
    pub fn reported_cases(&self) -> impl Iterator<Item = (Anomaly, &TxnCase, Vec<String>)> {
        let extended = self.extended.iter().flat_map(|extended| &extended.reported);
        let only = self.maelstrom.reported.iter().filter(|_| self.extended.is_none());
        let anomalies = extended.chain(only).copied();
        anomalies.flat_map(move |anomaly| {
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
        let paragraph = |(index, case): (usize, &TxnCase)| {
            let heading = (index == 0).then(|| anomaly.description());
            let label = (index == 0).then(|| format!("{} × {}", cases.len(), anomaly.name()));
            let lines = heading.into_iter().chain(case.lines(anomaly, self.workload));
            Paragraph { label, ..Paragraph::new(anomaly.name(), lines) }
        };
        cases.iter().take(MAX_EXPLAINED).enumerate().map(paragraph).collect()
    }

    fn extended_to_edn(&self, extended: &AnomalyVerdict) -> Value {
        let AnomalyVerdict { verdict, reported } = extended;
        let counts = reported.iter().map(|anomaly| (anomaly.name(), Value::count(self.cases(*anomaly).len())));
        let mut entries = vec![("valid?", verdict.to_value())];
        if !reported.is_empty() {
            let counts = ("counts", Value::record(counts));
            entries.extend([("anomaly-types", keywords(reported)), counts, in_words(&self.paragraphs())]);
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
            let anomalies = reported.iter().map(|anomaly| {
                let cases = self.found[anomaly].iter().map(|case| case.to_edn(*anomaly, self.workload));
                let is_bare = *anomaly == Anomaly::EmptyGraph;
                (anomaly.name(), if is_bare { true.into() } else { Value::Vector(cases.collect()) })
            });
            let (not, also_not) = boundary(self.found.keys().copied());
            let names = |names: ModelNames| Value::Set(names.into_iter().map(Value::keyword).collect());
            result.extend([
                ("anomaly-types", keywords(reported)),
                ("anomalies", Value::record(anomalies)),
                ("not", names(not)),
                ("also-not", names(also_not)),
            ]);
        } else if self.error.is_none() && self.workload == TxnWorkload::Register {
            result.extend([("anomaly-types", keywords(&[])), ("anomalies", Value::Nil)]);
        }
        result.extend(self.error.as_ref().map(|error| ("error", Value::str(error.as_str()))));
        result.extend(self.extended.as_ref().map(|extended| ("gloomers", self.extended_to_edn(extended))));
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
        let extended = self.extended.iter().flat_map(|extended| &extended.reported);
        let undetected = extended.filter(|anomaly| !self.maelstrom.reported.contains(anomaly));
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
        let mut extended: Vec<_> = self.extended.iter().flat_map(|extended| &extended.reported).collect();
        // List single-transaction cycles first, because a transaction that contradicts itself also causes larger
        // cycles.
        let is_alone = |case: &TxnCase| matches!(case, TxnCase::Cycle(cycle) if cycle.transactions.len() == 1);
        extended.sort_by_key(|anomaly| !self.cases(**anomaly).iter().any(is_alone));
        extended.into_iter().flat_map(|anomaly| self.paragraphs_of(*anomaly)).collect()
    }
}

fn violation(anomaly: Anomaly, count: usize) -> Violation {
    Violation { anomaly: AnomalyKind::Txn(anomaly), count, sentence: heading(anomaly, count) }
}

fn heading(anomaly: Anomaly, count: usize) -> String {
    format!("{count} × {}: {}", anomaly.name(), anomaly.description())
}

fn keywords(anomalies: &[Anomaly]) -> Value {
    Value::List(anomalies.iter().map(|anomaly| Value::keyword(anomaly.name())).collect())
}
