//! Test helpers that report assertions as an SDK does.

use gossip_gloomers_runtime::time::Time;
use serde_json::json;

use super::{Assertions, Collector, Kind};

/// Returns the line with which an SDK reports an assertion. A `condition` of `None` makes it an entry of the catalog.
pub fn line(kind: Kind, message: &str, condition: Option<bool>) -> String {
    let assert_type = match kind {
        Kind::Always | Kind::AlwaysOrUnreachable => "always",
        Kind::Sometimes => "sometimes",
        Kind::Reachable | Kind::Unreachable => "reachability",
    };
    let fields = json!({
        "assert_type": assert_type, "must_hit": kind.must_be_reached(), "hit": condition.is_some(),
        "condition": condition.unwrap_or(false), "message": message, "id": message, "details": null,
        "location": {"file": "node.py", "function": "add", "class": "", "begin_line": 7, "begin_column": 0},
    });
    json!({ "antithesis_assert": fields }).to_string()
}

/// Returns the line that reports a violated assertion.
pub fn violated(message: &str) -> String {
    line(Kind::Always, message, Some(false))
}

/// Returns a collector for the hosts n0 and c0.
pub(super) fn collector() -> Collector {
    Collector::new(vec!["n0".to_owned(), "c0".to_owned()])
}

/// Returns the assertions of a test in which n0 wrote these lines.
pub fn read(lines: impl IntoIterator<Item = String>) -> Assertions {
    let mut collector = collector();
    for line in lines {
        collector.feed(0, 0, Time::ZERO, (line + "\n").as_bytes());
    }
    collector.take(Time::ZERO)
}

/// Returns the assertions of a test in which n0 reported these conditions.
pub fn reported(reports: &[(Kind, &str, Option<bool>)]) -> Assertions {
    read(reports.iter().map(|(kind, message, condition)| line(*kind, message, *condition)))
}
