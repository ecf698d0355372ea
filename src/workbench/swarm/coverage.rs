//! Counts the tests of a swarm that reached each assertion, to show what the swarm never exercised.

use std::collections::BTreeMap;

use gossip_gloomers_simulator::cluster::assertions::{Assertion, Assertions, Kind, Location, MAX_ASSERTIONS};
use serde::{Deserialize, Serialize};

use super::rows::Rows;
use crate::report::markdown;

/// The maximum number of unreached assertions that are printed. The JSON report has all of them.
const MAX_LISTED: usize = 50;

/// The assertions of a swarm's tests. The order in which tests and shards are added does not matter.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Coverage {
    /// The assertions that any test evaluated or declared, sorted by kind and message. A shard must store those that
    /// it reached too, because they cancel those that another shard did not reach.
    known: Vec<Covered>,
    /// Whether there were more than [`MAX_ASSERTIONS`], so that some were not counted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_truncated: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Covered {
    #[serde(flatten)]
    assertion: Assertion,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    location: Option<Location>,
    /// The number of tests that reached the assertion, with a true condition in the case of `sometimes`.
    reached: usize,
}

impl Covered {
    /// Adds the coverage of the same assertion in other tests.
    fn merge(&mut self, other: Self) {
        self.reached = self.reached.saturating_add(other.reached);
        // Keep the lowest location, so that the order of merging does not matter.
        self.location = match (self.location.take(), other.location) {
            (Some(ours), Some(theirs)) => Some(ours.min(theirs)),
            (ours, theirs) => ours.or(theirs),
        };
    }

    fn describe(&self) -> String {
        let location = self.location.as_ref().map_or_default(|location| format!(" at {location}"));
        format!("{}{location}", self.assertion)
    }
}

impl Coverage {
    /// Returns the coverage of one test.
    pub(super) fn of(assertions: Assertions) -> Self {
        let known = assertions.known.into_iter().map(|(assertion, state)| Covered {
            assertion,
            location: state.location,
            reached: usize::from(state.is_reached),
        });
        Self { known: known.collect(), is_truncated: assertions.is_truncated }
    }

    /// Adds the coverage of other tests. Sorts the assertions, and keeps only the first [`MAX_ASSERTIONS`].
    pub(super) fn merge(&mut self, other: Self) {
        let mut totals = BTreeMap::<Assertion, Covered>::new();
        for covered in self.known.drain(..).chain(other.known) {
            if let Some(total) = totals.get_mut(&covered.assertion) {
                total.merge(covered);
            } else {
                totals.insert(covered.assertion.clone(), covered);
            }
        }

        self.is_truncated |= other.is_truncated || totals.len() > MAX_ASSERTIONS;
        self.known.extend(totals.into_values().take(MAX_ASSERTIONS));
    }

    fn unreached(&self) -> impl Iterator<Item = &Covered> {
        self.known.iter().filter(|it| it.assertion.kind.must_be_reached() && it.reached == 0)
    }

    /// Returns a line for each of the first unreached assertions, and a line that counts the others.
    fn listed(&self) -> impl Iterator<Item = String> {
        let mut lines: Vec<_> = self.unreached().take(MAX_LISTED).map(Covered::describe).collect();
        let omitted = self.unreached().skip(MAX_LISTED).count();
        if omitted > 0 {
            lines.push(format!("and {omitted} more, which --json-file lists"));
        }
        lines.into_iter()
    }

    /// Summarizes the coverage of the assertions in one line, such as `12 known, 3 never reached`.
    fn summary(&self) -> String {
        if self.known.is_empty() {
            return "none was read; run one seed with `gloomers test --assertions` for details".to_owned();
        }
        let is_sometimes = |it: &Covered| it.assertion.kind == Kind::Sometimes;
        let never = if self.unreached().any(is_sometimes) { "never reached or never true" } else { "never reached" };
        let truncated = if self.is_truncated { "; there were too many to count them all" } else { "" };
        format!("{} known, {} {never}{truncated}", self.known.len(), self.unreached().count())
    }

    /// Formats the summary and the unreached assertions as Markdown.
    pub(super) fn to_markdown(&self) -> String {
        let summary = format!("\nAssertions: {}\n", markdown::escape(&self.summary()));
        let items: Vec<_> = self.listed().map(|line| format!("- {}\n", markdown::escape(&line))).collect();
        if items.is_empty() { summary } else { format!("{summary}\n{}", items.concat()) }
    }

    /// Returns the summary and the unreached assertions as lines of text.
    pub(super) fn lines(&self) -> impl Iterator<Item = String> {
        std::iter::once(format!("assertions: {}", self.summary())).chain(self.listed())
    }

    /// Writes the rows of the printed report.
    pub(super) fn write(&self, rows: &mut Rows) {
        rows.add("assertions", self.summary());
        for line in self.listed() {
            rows.add("  unreached", line);
        }
    }
}

#[cfg(test)]
mod tests {
    use gossip_gloomers_simulator::cluster::assertions::testing::reported;

    use super::*;

    fn merged(all: impl IntoIterator<Item = Coverage>) -> Coverage {
        let mut sum = Coverage::default();
        all.into_iter().for_each(|coverage| sum.merge(coverage));
        sum
    }

    #[test]
    fn an_assertion_is_unreached_only_if_no_shard_reached_it() {
        let shard = |is_first: bool| {
            let coverage = Coverage::of(reported(&[
                (Kind::Sometimes, "in the first", Some(is_first)),
                (Kind::Sometimes, "<b>in none\n", Some(false)),
                (Kind::Reachable, "in the second", (!is_first).then_some(true)),
                (Kind::Always, "declared", None),
                (Kind::AlwaysOrUnreachable, "optional", None),
                (Kind::Unreachable, "forbidden", None),
            ]));
            serde_json::from_str::<Coverage>(&serde_json::to_string(&coverage).expect("serializable")).expect("valid")
        };
        let all = merged([true, false].map(shard));
        assert_eq!(all, merged([false, true].map(shard)));
        let expected = [r#"sometimes "<b>in none\n" at node.py:7"#, r#"always "declared" at node.py:7"#];
        assert_eq!(all.listed().collect::<Vec<_>>(), expected);
        assert!(
            all.to_markdown().contains("declared") && !all.to_markdown().contains("\"<b>"),
            "{}",
            all.to_markdown()
        );
        assert!(Coverage::default().summary().contains("none was read"));
    }

    #[test]
    fn the_numbers_of_counted_and_of_listed_assertions_are_limited() {
        let numbered = |numbers: std::ops::Range<usize>| {
            let assertion = |number: usize| Assertion { kind: Kind::Reachable, message: number.to_string() };
            let known = numbers.map(|number| Covered { assertion: assertion(number), location: None, reached: 0 });
            Coverage { known: known.collect(), is_truncated: false }
        };
        let mut all = merged([numbered(0..MAX_ASSERTIONS)]);
        assert!(!all.is_truncated);
        all.merge(numbered(MAX_ASSERTIONS..MAX_ASSERTIONS + 1));
        assert!(all.known.len() == MAX_ASSERTIONS && all.summary().contains("too many"));
        let last = |count| numbered(0..count).listed().last().expect("a line");
        assert!(last(MAX_LISTED).starts_with("reachable") && last(MAX_LISTED + 1).starts_with("and 1 more"));
    }
}
