//! Formats times, lists and counts for use in sentences.

use std::fmt::{self, Display, Formatter};

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::OpKind;
pub use gossip_gloomers_checker::words::{MAX_LISTED, counted, list, singular_or_plural};
use serde::Serialize;

pub(crate) const US_PER_MS: i64 = 1_000;

/// Formats microseconds as seconds, such as `1.31 s`.
#[must_use]
pub fn seconds(us: i64) -> String {
    const US_PER_HUNDREDTH: u64 = 10_000;

    let hundredths = (us.unsigned_abs() + US_PER_HUNDREDTH / 2) / US_PER_HUNDREDTH;
    let sign = if us < 0 && hundredths > 0 { "-" } else { "" };
    format!("{sign}{}.{:02} s", hundredths / 100, hundredths % 100)
}

/// Formats a time as `at 1.31 s`, or as `during startup` if it precedes the history.
pub(super) fn at_time(us: i64) -> String {
    if us < 0 { "during startup".to_owned() } else { format!("at {}", seconds(us)) }
}

/// Formats a time as `after 1.31 s`, or as `after startup` if it precedes the history.
pub(super) fn after_time(us: i64) -> String {
    if us < 0 { "after startup".to_owned() } else { format!("after {}", seconds(us)) }
}

/// Formats microseconds in a suitable unit, such as `430 ms`, `0.2 ms` or `1.31 s`.
#[must_use]
pub fn duration(us: i64) -> String {
    match us {
        0..10_000 => {
            let tenths_of_ms = us * 10 / US_PER_MS;
            format!("{}.{} ms", tenths_of_ms / 10, tenths_of_ms % 10)
        }
        10_000..1_000_000 => {
            let rounded_ms = (us + US_PER_MS / 2) / US_PER_MS;
            format!("{rounded_ms} ms")
        }
        _ => seconds(us),
    }
}

/// A set of nodes in cluster order. It is displayed as `n0 through n4` if they are consecutive, and otherwise as a
/// [`list`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct NodeList {
    names: Vec<String>,
    #[serde(skip)]
    is_range: bool,
}

impl From<Vec<String>> for NodeList {
    fn from(names: Vec<String>) -> Self {
        Self { names, is_range: false }
    }
}

impl NodeList {
    /// The maximum number of names in the compact form.
    const MAX_COMPACT_NAMES: usize = 4;

    /// Formats the nodes for a narrow row, as in `n1..n4`, `n0,n2` or `n0,n2,n4,n6+3`.
    #[must_use]
    pub fn compact(&self) -> String {
        if let [first, _, .., last] = &self.names[..]
            && self.is_range
        {
            return format!("{first}..{last}");
        }
        let (shown, omitted) = self.names.split_at(self.names.len().min(Self::MAX_COMPACT_NAMES));
        if omitted.is_empty() { shown.join(",") } else { format!("{}+{}", shown.join(","), omitted.len()) }
    }
}

impl Display for NodeList {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match &self.names[..] {
            [first, _, .., last] if self.is_range => write!(f, "{first} through {last}"),
            names => f.write_str(&list(names)),
        }
    }
}

/// Returns the `selected` nodes in the order of the `cluster`.
#[must_use]
pub fn node_list(selected: &[&str], cluster: &[String]) -> NodeList {
    let mut indices: Vec<_> = selected.iter().filter_map(|name| cluster.iter().position(|node| node == name)).collect();
    indices.sort_unstable();
    let is_range = indices.array_windows().all(|&[one, next]| one + 1 == next);
    NodeList { names: indices.into_iter().map(|index| cluster[index].clone()).collect(), is_range }
}

/// Returns the text of a string, and any other value as JSON.
pub(crate) fn unquoted(value: &Value) -> String {
    match value.as_str() {
        Some(text) => text.to_owned(),
        None => value.to_json(),
    }
}

/// Formats a count as `once`, `twice` or `3 times`.
#[must_use]
pub fn times(count: usize) -> String {
    match count {
        1 => "once".to_owned(),
        2 => "twice".to_owned(),
        _ => format!("{count} times"),
    }
}

/// Returns the subject and verb for a number of messages: `It was`, `Both were` or `All 3 were`.
#[must_use]
pub fn subject_and_verb(count: usize) -> String {
    match count {
        1 => "It was".to_owned(),
        2 => "Both were".to_owned(),
        _ => format!("All {count} were"),
    }
}

/// Returns the sentence that ends a list of `total` items, if only the first `shown` of them are listed.
pub(crate) fn not_shown(total: usize, shown: usize, noun: &str) -> Option<String> {
    if total <= shown {
        return None;
    }
    Some(format!("Not shown: {}.", counted(total - shown, &format!("more {noun}"))))
}

/// Formats the outcome of an operation and its error, such as `fail (no leader)`, and says what `info` means.
pub(crate) fn outcome_in_words(kind: OpKind, error: Option<&str>) -> String {
    match (kind, error) {
        (OpKind::Info, Some(error)) => format!("info (outcome unknown: {error})"),
        (OpKind::Info, None) => "info (outcome unknown)".to_owned(),
        (_, Some(error)) => format!("{} ({error})", kind.name()),
        (_, None) => kind.name().to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_rounded_to_hundredths_of_a_second() {
        assert_eq!([seconds(1_314_999), seconds(0), seconds(-12_000)], ["1.31 s", "0.00 s", "-0.01 s"]);
        assert_eq!([duration(430_400), duration(240), duration(1_500_000)], ["430 ms", "0.2 ms", "1.50 s"]);
    }

    #[test]
    fn info_is_explained() {
        assert_eq!(outcome_in_words(OpKind::Info, Some("timeout")), "info (outcome unknown: timeout)");
        assert_eq!(outcome_in_words(OpKind::Fail, Some("no leader")), "fail (no leader)");
    }

    #[test]
    fn omitted_items_are_counted() {
        assert_eq!(
            [not_shown(4, 4, "fault"), not_shown(6, 4, "fault")],
            [None, Some("Not shown: 2 more faults.".to_owned())]
        );
    }

    #[test]
    fn consecutive_nodes_are_shown_as_a_range() {
        let all: Vec<_> = (0..25).map(|number| format!("n{number}")).collect();
        let named = |some: &[&str]| node_list(some, &all).to_string();
        assert_eq!([named(&["n2", "n0", "n1"]), named(&["n1", "n0"])], ["n0 through n2", "n0 and n1"]);
        assert_eq!([named(&["n0", "n2", "n3"]), named(&["n9"])], ["n0, n2 and n3", "n9"]);
        assert_eq!(named(&all.iter().map(String::as_str).collect::<Vec<_>>()), "n0 through n24");
    }
}
