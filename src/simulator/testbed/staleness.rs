//! Reports nodes whose last read from seq-kv was stale. seq-kv allows stale reads, so a counter must handle them.

use std::fmt::{self, Display};

use gossip_gloomers_runtime::time::{Duration, Time};

use crate::services::StaleRead;

/// A node whose last read of some seq-kv key was stale. Times are measured from the start of the history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StaleReader {
    /// The node's ID.
    pub node: String,
    /// When the state that the node read was created.
    pub state: Duration,
    /// When the node read that state.
    pub read: Duration,
    /// See [`StaleRead::shortfall`].
    pub shortfall: Option<i64>,
}

impl StaleReader {
    /// Converts the times of a stale read so that they are measured from `zero`.
    pub(super) fn of(node: &str, StaleRead { state, read, shortfall }: StaleRead, zero: Time) -> Self {
        Self { node: node.to_owned(), state: state.since(zero), read: read.since(zero), shortfall }
    }
}

impl Display for StaleReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, state, read, .. } = self;
        let state = state.as_secs_f64();
        let read = read.as_secs_f64();
        write!(
            f,
            "{node} got a stale read from seq-kv at {read:.1} s: it saw the state as of {state:.1} s, which had since \
             been overwritten"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stale_read_is_reported_in_history_time() {
        let read = StaleRead { state: Time::from_millis(13_300), read: Time::from_millis(32_200), shortfall: None };
        let text = StaleReader::of("n1", read, Time::from_millis(1_000)).to_string();
        assert!(
            text.starts_with("n1 got a stale read from seq-kv at 31.2 s: it saw the state as of 12.3 s,"),
            "{text}"
        );
    }
}
