//! Message statistics (protocol §7).

use super::{CheckReport, Verdict, fraction_f32};
use crate::edn::Value;

pub use super::counts::{Counts, Traffic};

/// Message and operation counts for a test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NetReport {
    /// The message counts, in total and split into client and server traffic.
    pub counts: Counts,
    /// The number of operations that clients invoked.
    pub invocations: usize,
}

/// Creates a report of messages per client operation. The verdict is always valid.
#[must_use]
pub const fn check(counts: &Counts, invocations: usize) -> NetReport {
    NetReport { counts: *counts, invocations }
}

impl NetReport {
    /// Returns the number of inter-server messages per operation, or `None` if there were no operations.
    #[must_use]
    pub fn servers_per_op(&self) -> Option<f64> {
        self.per_op(self.counts.servers)?.as_float()
    }

    fn per_op(&self, traffic: Traffic) -> Option<Value> {
        (self.invocations > 0).then(|| Value::single(fraction_f32(traffic.msg, self.invocations)))
    }
}

impl CheckReport for NetReport {
    fn verdict(&self) -> Verdict {
        Verdict::True
    }

    fn to_edn(&self) -> Value {
        let Counts { all, clients, servers } = self.counts;
        Value::record([
            ("all", traffic_to_edn(all, self.per_op(all))),
            ("clients", traffic_to_edn(clients, None)),
            ("servers", traffic_to_edn(servers, self.per_op(servers))),
            ("valid?", true.into()),
        ])
    }
}

fn traffic_to_edn(traffic: Traffic, per_op: Option<Value>) -> Value {
    let mut entries = vec![
        ("send-count", Value::count(traffic.send)),
        ("recv-count", Value::count(traffic.recv)),
        ("msg-count", Value::count(traffic.msg)),
    ];
    if let Some(per_op) = per_op {
        entries.push(("msgs-per-op", per_op));
    }
    Value::record(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ratio_is_per_invocation_and_not_shown_for_clients() {
        let counts = Counts {
            all: Traffic { send: 918, recv: 900, msg: 918 },
            clients: Traffic { send: 342, recv: 342, msg: 342 },
            servers: Traffic { send: 576, recv: 558, msg: 576 },
        };
        let expected = "{:all {:send-count 918, :recv-count 900, :msg-count 918, :msgs-per-op 5.464286}, \
            :clients {:send-count 342, :recv-count 342, :msg-count 342}, \
            :servers {:send-count 576, :recv-count 558, :msg-count 576, :msgs-per-op 3.4285715}, :valid? true}";
        assert_eq!(check(&counts, 168).to_edn().to_string(), expected);
    }

    #[test]
    fn without_invocations_there_is_no_ratio() {
        assert!(!check(&Counts::default(), 0).to_edn().to_string().contains("msgs-per-op"));
    }
}
