//! Verdicts, violations, and the trait that every checker's report implements.

use std::any::Any;
use std::fmt;

use super::{AnomalyKind, Caveat, brief_list, quoted};
use crate::edn::Value;
use crate::quote::truncate_chars;
use crate::words::singular_or_plural;

/// The outcome of a checker or of a whole run, ordered from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Verdict {
    /// The history is valid.
    True,
    /// The checker could not decide.
    Unknown,
    /// The history is invalid.
    False,
}

impl Verdict {
    /// Returns the worse of two verdicts.
    #[must_use]
    pub fn merge(self, other: Self) -> Self {
        self.max(other)
    }

    /// Returns the verdict of a checker. An anomaly makes a history invalid even if a part of it could not be checked.
    pub(super) const fn of_findings(has_anomaly: bool, has_gap: bool) -> Self {
        match (has_anomaly, has_gap) {
            (true, _) => Self::False,
            (false, true) => Self::Unknown,
            (false, false) => Self::True,
        }
    }

    /// Reads the verdict from the `:valid?` key of a results map. A missing key means unknown.
    #[must_use]
    pub fn of(result: &Value) -> Self {
        if let Some(Value::Bool(valid)) = result.get("valid?") { Self::from(*valid) } else { Self::Unknown }
    }

    /// Returns the verdict as the summary prints it.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::True => "valid",
            Self::Unknown => "unknown",
            Self::False => "invalid",
        }
    }

    /// Returns the value for `:valid?`: `true`, `:unknown` or `false`.
    #[must_use]
    pub const fn to_value(self) -> Value {
        match self {
            Self::True => Value::Bool(true),
            Self::Unknown => Value::keyword("unknown"),
            Self::False => Value::Bool(false),
        }
    }
}

impl From<bool> for Verdict {
    fn from(valid: bool) -> Self {
        if valid { Self::True } else { Self::False }
    }
}

/// The report of one checker. The summary, the HTML report, the `JUnit` output, `--strict` and swarms all use this
/// interface.
pub trait CheckReport: Any + fmt::Debug + Send + Sync {
    /// Returns the verdict under Maelstrom's rules.
    fn verdict(&self) -> Verdict;

    /// Returns the report as it is written to `results.edn`.
    fn to_edn(&self) -> Value;

    /// Returns the reasons for the verdict. The list is empty for [`Verdict::True`].
    fn violations(&self) -> Vec<Violation> {
        Vec::new()
    }

    /// Returns the verdict of the extended checks, which go beyond Maelstrom's, if the workload has any.
    fn extended_verdict(&self) -> Option<Verdict> {
        None
    }

    /// Returns the violations that Maelstrom does not report.
    fn extended_violations(&self) -> Vec<Violation> {
        Vec::new()
    }

    /// Returns the violations of properties that the user explicitly requested but that Maelstrom does not check.
    /// These violations count even without `--strict`.
    fn requested_violations(&self) -> Vec<Violation> {
        Vec::new()
    }

    /// Returns the parts of the requested property that were not checked.
    fn caveats(&self) -> Vec<Caveat> {
        Vec::new()
    }

    /// Returns explanations of the first few cases of each anomaly, based on the history alone.
    fn paragraphs(&self) -> Vec<Paragraph> {
        Vec::new()
    }

    /// Returns how long values took to become visible on every node, if the checker measures that.
    fn stable_latencies(&self) -> Option<&Quantiles> {
        None
    }
}

/// A human-readable explanation of one case of an anomaly.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Paragraph {
    /// The name of the anomaly in the results.
    pub anomaly: &'static str,
    /// The text that precedes the title in the results, such as the name of the anomaly.
    pub label: Option<String>,
    /// The first line.
    pub title: String,
    /// The lines after the title.
    pub details: Vec<String>,
    /// The indices of the operations that show the anomaly. Reports list these operations in the order of time.
    pub ops: Vec<u64>,
}

impl Paragraph {
    /// Creates an unlabeled paragraph, using the first line as its title.
    pub(super) fn new(anomaly: &'static str, lines: impl IntoIterator<Item = String>) -> Self {
        let mut lines = lines.into_iter();
        Self {
            anomaly,
            label: None,
            title: lines.next().unwrap_or_default(),
            details: lines.collect(),
            ops: Vec::new(),
        }
    }

    /// Creates a one-sentence paragraph labeled with the name of the anomaly.
    pub(super) fn labeled(anomaly: &'static str, sentence: String) -> Self {
        Self { label: Some(anomaly.to_owned()), ..Self::new(anomaly, [sentence]) }
    }

    /// Sets the operations that show the anomaly.
    pub(super) fn with_ops(self, ops: impl IntoIterator<Item = u64>) -> Self {
        let mut ops: Vec<_> = ops.into_iter().collect();
        ops.sort_unstable();
        ops.dedup();
        Self { ops, ..self }
    }

    /// Returns the paragraph's lines as they appear in the results.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        let first = match &self.label {
            Some(label) => format!("{label}: {}", self.title),
            None => self.title.clone(),
        };
        std::iter::once(first).chain(self.details.iter().cloned()).collect()
    }
}

/// A summary of all cases of one anomaly.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The anomaly that the cases share.
    pub anomaly: AnomalyKind,
    /// The number of cases.
    pub count: usize,
    /// A one-line description for the summary.
    pub sentence: String,
}

/// The maximum number of values listed in a sentence.
const MAX_VALUES: usize = 8;
/// The maximum length of one listed value, in characters.
const MAX_VALUE_CHARS: usize = 60;

impl Violation {
    /// Creates the reason for an unknown verdict on a history that gives no evidence about `property`.
    pub(super) fn unchecked(property: &str, reason: &str) -> Self {
        let sentence = format!("{property} was not checked, because {reason}");
        Self { anomaly: AnomalyKind::Other("not-checked"), count: 1, sentence }
    }

    /// Creates a violation such as "2 values were lost: 3, 7", listing the first few `values`. Returns `None` if
    /// `count` is zero.
    pub(super) fn listed<'a>(
        anomaly: AnomalyKind,
        [singular, plural]: [&str; 2],
        count: usize,
        values: impl IntoIterator<Item = &'a Value>,
    ) -> Option<Self> {
        if count == 0 {
            return None;
        }

        let brief = |value: &Value| truncate_chars(&quoted(value), MAX_VALUE_CHARS);
        let mut listed_values: Vec<_> = values.into_iter().take(MAX_VALUES).map(brief).collect();
        if count > listed_values.len() {
            listed_values.push("…".to_owned());
        }

        let description = singular_or_plural(count, singular, plural);
        let sentence = format!("{count} {description}: {}", brief_list(&listed_values, ", "));
        Some(Self { anomaly, count, sentence })
    }
}

/// Builds the `:in-words` entry, which maps each anomaly's name to the paragraphs that explain it. The paragraphs of
/// one anomaly must be adjacent.
pub(super) fn in_words(paragraphs: &[Paragraph]) -> (&'static str, Value) {
    let mut entries = Vec::new();
    for group in paragraphs.chunk_by(|one, next| one.anomaly == next.anomaly) {
        let texts = group.iter().map(|paragraph| Value::lines(paragraph.lines())).collect();
        entries.push((group[0].anomaly, texts));
    }
    ("in-words", Value::record(entries))
}

/// Quantiles of latencies in milliseconds, at the levels that Maelstrom reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quantiles([i64; Self::LEVELS.len()]);

impl From<[i64; Quantiles::LEVELS.len()]> for Quantiles {
    fn from(ms: [i64; Self::LEVELS.len()]) -> Self {
        Self(ms)
    }
}

impl Quantiles {
    /// The quantile levels, from the minimum to the maximum.
    pub const LEVELS: [f64; 5] = [0.0, 0.5, 0.95, 0.99, 1.0];

    /// Computes the quantiles of latencies given in milliseconds. Returns `None` if `ms` is empty.
    #[must_use]
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_precision_loss,
        clippy::cast_sign_loss,
        reason = "the product is an index between 0 and the number of latencies"
    )]
    pub fn of(mut ms: Vec<i64>) -> Option<Self> {
        let last = ms.len().checked_sub(1)?;
        ms.sort_unstable();
        let quantiles = Self::LEVELS.map(|level| {
            let rank = (ms.len() as f64 * level) as usize;
            ms[rank.min(last)]
        });
        Some(Self(quantiles))
    }

    /// Returns the latency in milliseconds at `level`, or `None` if `level` is not in [`Self::LEVELS`].
    #[must_use]
    pub fn at(&self, level: f64) -> Option<i64> {
        const TOLERANCE: f64 = 1e-9;
        self.iter().find(|(known, _)| (known - level).abs() < TOLERANCE).map(|(_, ms)| ms)
    }

    /// Iterates over `(level, milliseconds)` pairs.
    pub fn iter(&self) -> impl Iterator<Item = (f64, i64)> + '_ {
        Self::LEVELS.into_iter().zip(self.0)
    }

    /// Returns a map from level to latency. Like Maelstrom, it writes the levels 0 and 1 as integers.
    #[must_use]
    pub fn to_edn(self) -> Value {
        Value::Map(self.iter().map(|(level, ms)| (level_to_edn(level), Value::Int(ms))).collect())
    }
}

fn level_to_edn(level: f64) -> Value {
    match level {
        0.0 => Value::Int(0),
        1.0 => Value::Int(1),
        _ => Value::Float(level),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::BasicAnomaly;

    const LOST: AnomalyKind = AnomalyKind::Basic(BasicAnomaly::LostValue);

    #[test]
    fn the_worst_verdict_wins_and_verdicts_round_trip_through_edn() {
        let verdicts = [Verdict::True, Verdict::Unknown, Verdict::False];
        for (index, verdict) in verdicts.into_iter().enumerate() {
            assert_eq!(verdicts.map(|other| verdict.merge(other)), [0, 1, 2].map(|other| verdicts[index.max(other)]));
            assert_eq!(Verdict::of(&Value::record([("valid?", verdict.to_value())])), verdict);
        }
        assert_eq!(Verdict::of(&Value::Map(vec![])), Verdict::Unknown);
    }

    #[test]
    fn quantile_indices_are_rounded_down() {
        let quantiles = Quantiles::of((0..100).rev().collect()).expect("not empty");
        assert_eq!(quantiles.to_edn().to_string(), "{0 0, 0.5 50, 0.95 95, 0.99 99, 1 99}");
        assert_eq!((quantiles.at(0.95), quantiles.at(0.9)), (Some(95), None));
        assert_eq!(Quantiles::of(vec![]), None);
    }

    #[test]
    fn a_long_list_of_values_is_truncated_and_counted() {
        let values: Vec<_> = (1..10).map(Value::Int).collect();
        let violation = Violation::listed(LOST, ["value was lost", "values were lost"], values.len(), &values)
            .expect("the count is positive");
        assert_eq!(violation.sentence, "9 values were lost: 1, 2, 3, 4, 5, 6, 7, 8, …");
        assert_eq!(Violation::listed(LOST, ["value was lost", "values were lost"], 0, &[]), None);
        let ids = vec![Value::Int(i64::MAX); 9];
        let violation = Violation::listed(LOST, ["", ""], ids.len(), &ids).expect("the count is positive");
        assert!(violation.sentence.ends_with(&format!(" {}, …", i64::MAX)), "{}", violation.sentence);
        let map = Value::Map(vec![("a".into(), Value::Nil)]);
        let violation =
            Violation::listed(LOST, ["value was lost", "values were lost"], 1, [&map]).expect("the count is positive");
        assert_eq!(violation.sentence, "1 value was lost: {\"a\":null}");
    }
}
