//! A log of client requests and their results, from which the judge decides whether the cluster made progress.
//!
//! The history is not enough for that decision: in some workloads it does not distinguish a timeout from an error
//! reply, it contains operations that never reach a node, and it ends before the replicas are compared.

use std::collections::BTreeSet;
use std::ops::Range;

use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_runtime::wire::ErrorCode;

use super::fault_timeline::FaultTimeline;
use crate::workload::Data;
use crate::workload::client::FailureReason;

/// The requests of one test. Times are measured from the start of the history.
#[derive(Debug, Clone, Default)]
pub struct RequestLog {
    /// All requests, in order of completion.
    pub requests: Vec<RequestRecord>,
    /// The number of requests in the main phase, which come first in `requests`.
    pub main_phase: usize,
    /// The range of `requests` that belongs to the final phase.
    pub final_phase: Range<usize>,
    /// The number of requests whose operations are in the history.
    pub recorded: usize,
    /// The final reads of acknowledged writes that no node served, such as `read [3,null]`.
    pub unserved_reads: Vec<String>,
    /// The periods in which no fault was active.
    pub fault_free: FaultTimeline,
    /// A crash or other error that occurred after the history was closed.
    pub aborted: Option<String>,
}

impl RequestLog {
    /// Returns the number of requests that have completed.
    pub(crate) const fn completed(&self) -> usize {
        self.requests.len()
    }

    /// Returns the requests from this index on.
    pub(crate) fn since(&self, first: usize) -> &[RequestRecord] {
        &self.requests[first..]
    }

    pub(crate) const fn end_main_phase(&mut self) {
        self.main_phase = self.completed();
    }

    pub(crate) const fn end_final_phase(&mut self) {
        self.final_phase = self.main_phase..self.completed();
    }

    pub(crate) const fn end_history(&mut self) {
        self.recorded = self.completed();
    }

    /// Returns whether at least `count` requests have succeeded.
    pub(crate) fn has_successes(&self, count: usize) -> bool {
        self.requests.iter().filter(|it| it.result == RequestResult::Success).take(count).count() == count
    }

    /// Returns when a node last served a request.
    pub(crate) fn last_served_at(&self) -> Option<Duration> {
        self.requests.iter().rfind(|it| it.result.is_served()).map(|it| it.ended)
    }

    /// Returns whether any operation succeeded, also after the end of the history.
    pub fn has_success(&self) -> bool {
        self.requests.iter().any(|it| it.result == RequestResult::Success && it.f.is_some())
    }

    /// Returns whether the cluster was healthy at the end of the log. Two conditions must hold for each operation type:
    /// the last request to each node had a healthy result, and the last request overall was not rejected.
    ///
    /// A rejected operation is retried on the other nodes, so a rejection at the very end means that no node served it.
    pub(crate) fn ends_healthy(&self, data: Data) -> bool {
        if !self.last_results().all(|result| result.is_healthy(data)) {
            return false;
        }

        let mut seen_types = BTreeSet::new();
        for request in self.requests.iter().rev() {
            let Some(f) = request.f else { continue };
            let is_last_of_type = seen_types.insert(f);
            if is_last_of_type && request.result.is_rejected() {
                return false;
            }
        }
        true
    }

    /// Returns the result of each node's last request for each operation type.
    pub(crate) fn last_results(&self) -> impl Iterator<Item = RequestResult> {
        let mut seen = BTreeSet::new();
        self.requests.iter().rev().filter(move |it| seen.insert((it.node, it.f))).map(|request| request.result)
    }
}

/// One request from a client to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestRecord {
    /// The index of the node; `None` if the client chose its own nodes.
    pub node: Option<usize>,
    /// The operation that the request belongs to; `None` for a request that compares the replicas.
    pub f: Option<&'static str>,
    /// Whether the operation is known to ask for a change of the data.
    pub is_write: bool,
    /// When the client sent the request.
    pub sent: Duration,
    /// When the reply arrived or the request timed out.
    pub ended: Duration,
    /// The result of the request.
    pub result: RequestResult,
}

/// The result of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestResult {
    /// The node executed the request successfully.
    Success,
    /// The node executed the request and returned an expected error, as when a `cas` finds a different value.
    Declined,
    /// The node aborted a transaction with `txn-conflict`, which a leader does too.
    Conflict,
    /// The node returned some other definite error, as when a follower rejects a request that only the leader can
    /// serve.
    Refused,
    /// The node replied with an indefinite error, such as `crash`, or with a malformed body.
    Error,
    /// No reply arrived in time.
    Timeout,
}

impl RequestResult {
    /// Classifies a failed request. `is_regular` returns whether an error code is an expected result of the operation.
    pub(crate) fn of_failure(reason: &FailureReason, is_regular: impl Fn(i64) -> bool) -> Self {
        match reason {
            FailureReason::Timeout(_) => Self::Timeout,
            FailureReason::Error { code: Some(code), .. } if is_regular(*code) => Self::Declined,
            FailureReason::Error { code: Some(code), .. } if *code == ErrorCode::TXN_CONFLICT.0.cast_signed() => {
                Self::Conflict
            }
            _ if reason.is_definite() => Self::Refused,
            FailureReason::Error { .. } | FailureReason::Malformed { .. } => Self::Error,
        }
    }

    /// Returns whether a healthy node may keep returning this result in a workload with this kind of data.
    pub const fn is_healthy(self, data: Data) -> bool {
        self.is_served() || (self.is_rejected() && data.may_have_leader())
    }

    /// Returns whether the node has said that it did not execute the request.
    pub const fn is_rejected(self) -> bool {
        matches!(self, Self::Refused | Self::Conflict)
    }

    /// Returns whether the node executed the request.
    pub const fn is_served(self) -> bool {
        matches!(self, Self::Success | Self::Declined)
    }
}
