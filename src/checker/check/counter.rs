//! Checks the final reads of a g-counter or pn-counter against the sum of its adds (protocol §13.4).
//!
//! An indeterminate add may or may not take effect, so a final read may return the sum of all acknowledged adds plus
//! any subset of the indeterminate ones. The possible sums are stored as intervals, which is compact when the deltas
//! are small. [`reads`] checks the non-final reads, which Maelstrom ignores.

mod reads;

pub use reads::NonFinalReads;

use super::brief_list;
use super::{AnomalyKind, BasicAnomaly, Caveat, CheckError, CheckReport, Paragraph, Verdict, Violation, quoted};
use crate::edn::Value;
use crate::history::{History, Op, OpKind};

/// The maximum number of impossible reads that the results list.
const MAX_LISTED: usize = 8;

/// The name of the anomaly for a read that no subset of the adds explains.
const IMPOSSIBLE: AnomalyKind = AnomalyKind::Basic(BasicAnomaly::ImpossibleRead);

/// The final reads and the possible sums.
#[derive(Debug, Clone, PartialEq)]
pub struct CounterReport {
    /// The values of all final reads.
    pub final_reads: Vec<i64>,
    /// The possible sums, as sorted intervals.
    pub acceptable: Vec<(i64, i64)>,
    /// The final reads whose value is not a possible sum.
    pub wrong: Vec<Op>,
    /// The result of checking the non-final reads.
    pub non_final: NonFinalReads,
}

/// Checks a counter. The history is invalid if a final read is not a possible sum.
///
/// `sent` holds the values of requests that the history does not record.
///
/// # Errors
/// Fails if the value of an add or a final read is not a 64-bit integer.
pub fn check(history: &History, sent: &[Value]) -> Result<CounterReport, CheckError> {
    let acceptable = possible_sums(history)?;
    let mut final_reads = Vec::new();
    let mut wrong = Vec::new();
    for read in completions(history, "read", OpKind::Ok).filter(|op| op.is_final()) {
        let value = integer(read)?;
        if !acceptable.iter().any(|(low, high)| (*low..=*high).contains(&value)) {
            wrong.push(read.clone());
        }
        final_reads.push(value);
    }
    Ok(CounterReport { final_reads, acceptable, wrong, non_final: reads::check(history, sent) })
}

/// Returns the values that the counter may have after all adds, as sorted inclusive intervals.
fn possible_sums(history: &History) -> Result<Vec<(i64, i64)>, CheckError> {
    let mut acknowledged_sum = 0_i64;
    for add in completions(history, "add", OpKind::Ok) {
        acknowledged_sum = acknowledged_sum.saturating_add(integer(add)?);
    }

    // An add that never completed is indeterminate, too.
    let open_adds = history.pairs().filter(|(op, end)| op.f == "add" && end.is_none()).map(|(op, _)| op);
    let mut sums = vec![(acknowledged_sum, acknowledged_sum)];
    for add in completions(history, "add", OpKind::Info).chain(open_adds) {
        sums = with_or_without(&sums, integer(add)?);
    }
    Ok(sums)
}

fn completions<'a>(history: &'a History, f: &'a str, outcome: OpKind) -> impl Iterator<Item = &'a Op> {
    history.client_ops().map(|(_, op)| op).filter(move |op| op.kind == outcome && op.f == f)
}

fn integer(op: &Op) -> Result<i64, CheckError> {
    op.value.as_int().ok_or_else(|| CheckError::malformed(op, "counter values must be 64-bit integers"))
}

/// Returns the sums that are possible after an optional add of `delta`, as sorted and merged intervals.
fn with_or_without(sums: &[(i64, i64)], delta: i64) -> Vec<(i64, i64)> {
    let shifted = sums.iter().map(|(low, high)| (low.saturating_add(delta), high.saturating_add(delta)));
    let mut intervals: Vec<_> = sums.iter().copied().chain(shifted).collect();
    intervals.sort_unstable();

    let mut merged: Vec<(i64, i64)> = Vec::new();
    for (low, high) in intervals {
        match merged.last_mut() {
            // The intervals are inclusive, so adjacent ones merge, too.
            Some((_, last_high)) if low <= last_high.saturating_add(1) => *last_high = high.max(*last_high),
            Some(_) | None => merged.push((low, high)),
        }
    }
    merged
}

fn describe_interval(low: i64, high: i64) -> String {
    if low == high { low.to_string() } else { format!("{low} to {high}") }
}

/// Describes an impossible read.
fn describe_impossible_read(read: &Op) -> String {
    let index = read.index;
    let value = quoted(&read.value);
    format!(
        "operation {index} read {value}, which is not the sum of any subset of the adds invoked before the read \
         completed"
    )
}

impl CheckReport for CounterReport {
    fn verdict(&self) -> Verdict {
        Verdict::from(self.wrong.is_empty())
    }

    fn to_edn(&self) -> Value {
        let errors = Value::List(self.wrong.iter().map(Op::to_value).collect());
        let acceptable = self.acceptable.iter().map(|(low, high)| Value::ints(vec![*low, *high]));
        let mut entries = vec![
            ("valid?", self.verdict().to_value()),
            ("errors", if self.wrong.is_empty() { Value::Nil } else { errors }),
            ("final-reads", Value::List(self.final_reads.iter().copied().map(Value::Int).collect())),
            ("acceptable", Value::List(acceptable.collect())),
        ];

        let impossible = &self.non_final.impossible;
        if !impossible.is_empty() {
            let extended = Value::record([
                ("valid?", false.into()),
                ("impossible-read-count", Value::count(impossible.len())),
                ("impossible-reads", Value::List(impossible.iter().take(MAX_LISTED).map(Op::to_value).collect())),
            ]);
            entries.push(("gloomers", extended));
        }
        Value::record(entries)
    }

    fn violations(&self) -> Vec<Violation> {
        if self.wrong.is_empty() {
            return Vec::new();
        }

        let mut distinct: Vec<String> = Vec::new();
        for value in self.final_reads.iter().map(ToString::to_string) {
            if !distinct.contains(&value) {
                distinct.push(value);
            }
        }
        let returned = brief_list(&distinct, ", ");

        let intervals: Vec<_> = self.acceptable.iter().map(|&(low, high)| describe_interval(low, high)).collect();
        let expected = brief_list(&intervals, " or ");
        let sentence = format!("the counter should be {expected}, but the final reads returned {returned}");
        vec![Violation { anomaly: BasicAnomaly::WrongSum.into(), count: self.wrong.len(), sentence }]
    }

    fn extended_verdict(&self) -> Option<Verdict> {
        (!self.non_final.impossible.is_empty()).then_some(Verdict::False)
    }

    fn extended_violations(&self) -> Vec<Violation> {
        let Some(first) = self.non_final.impossible.first() else { return Vec::new() };
        let count = self.non_final.impossible.len();
        vec![Violation {
            anomaly: IMPOSSIBLE,
            count,
            sentence: format!("{count} × {IMPOSSIBLE}: {}", describe_impossible_read(first)),
        }]
    }

    fn paragraphs(&self) -> Vec<Paragraph> {
        let Some(first) = self.non_final.impossible.first() else { return Vec::new() };
        vec![Paragraph::labeled(IMPOSSIBLE.name(), describe_impossible_read(first))]
    }

    fn requested_violations(&self) -> Vec<Violation> {
        self.extended_violations()
    }

    fn caveats(&self) -> Vec<Caveat> {
        if self.non_final.is_approximate { vec![Caveat::CounterRange] } else { Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::testing::run;
    use super::*;

    /// Returns the results for the given adds, each written as `outcome delta`, followed by the given final reads.
    fn result(adds: &[&str], reads: &[&str]) -> String {
        let adds = adds.iter().map(|add| format!("0 {}", add.replace(' ', " add ")));
        let reads = reads.iter().map(|value| format!("0 ok read {value}, :final? true"));
        let lines: Vec<_> = ["0 ok read 0".to_owned()].into_iter().chain(adds).chain(reads).collect();
        match check(&run(&lines), &[]) {
            Ok(report) => report.to_edn().to_string(),
            Err(problem) => problem.to_string(),
        }
    }

    #[test]
    fn the_sum_of_the_acknowledged_adds_is_valid_and_earlier_reads_do_not_matter() {
        let expected = "{:valid? true, :errors nil, :final-reads (3 3), :acceptable ([3 3])}";
        assert_eq!(result(&["ok 5", "fail 9", "ok -2"], &["3", "3"]), expected);
    }

    #[test]
    fn a_wrong_final_read_is_invalid_and_listed() {
        let result = result(&["ok 5"], &["5", "4"]);
        assert!(result.starts_with("{:valid? false, :errors (#jepsen.history.Op{:index 7, "), "{result}");
        assert!(result.ends_with(":value 4, :final? true}), :final-reads (5 4), :acceptable ([5 5])}"), "{result}");
    }

    #[test]
    fn an_indeterminate_add_may_or_may_not_count() {
        assert!(result(&["ok 1", "info 2", "info 1"], &["1", "4"]).ends_with(":acceptable ([1 4])}"));
        assert!(result(&["info 3"], &["0", "3"]).ends_with(":acceptable ([0 0] [3 3])}"));
        assert!(result(&["info 3"], &["1"]).starts_with("{:valid? false"));
        assert!(result(&["info -1", "info 0"], &["-1"]).ends_with(":acceptable ([-1 0])}"));
    }

    #[test]
    fn a_history_without_final_reads_is_valid() {
        assert_eq!(result(&["ok 1"], &[]), "{:valid? true, :errors nil, :final-reads (), :acceptable ([1 1])}");
    }

    #[test]
    fn a_non_integer_value_is_an_error_unless_its_add_failed() {
        let problem = result(&["ok 1", "info 1.5"], &["1"]);
        assert_eq!(problem, "the operation at index 5 (:add 1.5) is malformed: counter values must be 64-bit integers");
        assert!(result(&["ok nil"], &[]).contains("counter values must be 64-bit integers"));
        assert!(result(&["ok 1"], &["1.0"]).contains("counter values must be 64-bit integers"));
        assert!(result(&["ok 1", "fail 1.5"], &["1"]).starts_with("{:valid? true"));
    }

    fn earlier(lines: &[impl AsRef<str>], sent: &[Value]) -> (Vec<String>, bool) {
        let NonFinalReads { impossible, is_approximate } = check(&run(lines), sent).expect("a report").non_final;
        (impossible.iter().map(|read| read.value.to_string()).collect(), is_approximate)
    }

    #[test]
    fn a_non_final_read_may_be_stale_but_must_be_a_sum_of_invoked_adds() {
        let lines = ["0 ok add 3", "0 fail add 1", "0 ok add 5", "1 ok read 0", "1 ok read 5", "1 ok read 4"];
        let lines = [&lines[..], &["1 ok read 10", "0 invoke add 2", "1 ok read 10"]].concat();
        assert_eq!(earlier(&lines, &[]), (vec!["4".to_owned(), "10".to_owned()], false));
        assert_eq!(earlier(&lines, &[Value::Int(4)]).0, ["10"]);
    }

    #[test]
    fn too_many_intervals_fall_back_to_a_range_check() {
        let of_adds = |adds: u32| {
            let adds = (0..adds).map(|power| format!("0 ok add {}", 2_i64 << power));
            earlier(&adds.chain(["0 ok read 1", "0 ok read -1"].map(String::from)).collect::<Vec<_>>(), &[])
        };
        let most = reads::MAX_INTERVALS.ilog2();
        assert_eq!(of_adds(most), (vec!["1".to_owned(), "-1".to_owned()], false));
        assert_eq!(of_adds(most + 1), (vec!["-1".to_owned()], true));
        assert_eq!(of_adds(60), (vec!["-1".to_owned()], true));
    }

    proptest! {
        #[test]
        fn intervals_contain_exactly_the_subset_sums(deltas in prop::collection::vec(-9_i64..9, 0..8)) {
            let intervals = deltas.iter().fold(vec![(0, 0)], |sums, delta| with_or_without(&sums, *delta));
            let sum = |subset: u32| -> i64 {
                let chosen = deltas.iter().enumerate().filter(|(index, _)| subset & (1 << index) != 0);
                chosen.map(|(_, delta)| delta).sum()
            };
            let mut sums: Vec<i64> = (0..1 << deltas.len()).map(sum).collect();
            sums.sort_unstable();
            sums.dedup();
            let held: Vec<i64> = intervals.iter().flat_map(|(low, high)| *low..=*high).collect();
            prop_assert_eq!(held, sums);
        }
    }
}
