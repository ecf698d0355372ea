//! The oracles' view of a history: the operations that may have taken effect.

use crate::history::{History, Op, OpKind};

/// An operation that did not fail. If it was acknowledged, it took effect between its invocation and its
/// acknowledgment. Otherwise it takes effect at any time after its invocation, or never.
#[derive(Clone, Copy)]
pub(super) struct PossibleCall<'a> {
    pub(super) invocation: &'a Op,
    pub(super) acknowledgment: Option<&'a Op>,
}

impl PossibleCall<'_> {
    /// Returns whether this is a call of the function `f`.
    pub(super) fn is(&self, f: &str) -> bool {
        self.invocation.f == f
    }

    /// Returns the history index of the acknowledgment.
    pub(super) fn acknowledged_at(&self) -> Option<u64> {
        self.acknowledgment.map(|op| op.index)
    }
}

/// Returns the operations that did not fail, in order of invocation.
pub(super) fn possible_calls(history: &History) -> Vec<PossibleCall<'_>> {
    let mut calls = Vec::new();
    for (invocation, completion) in history.pairs() {
        let has_failed = completion.is_some_and(|op| op.kind == OpKind::Fail);
        if !has_failed {
            let acknowledgment = completion.filter(|op| op.kind == OpKind::Ok);
            calls.push(PossibleCall { invocation, acknowledgment });
        }
    }
    calls
}

/// Returns the calls as they are known at the history index `end`: without later invocations and acknowledgments.
pub(super) fn prefix<'a>(calls: &[PossibleCall<'a>], end: u64) -> Vec<PossibleCall<'a>> {
    calls
        .iter()
        .filter(|call| call.invocation.index <= end)
        .map(|call| PossibleCall { acknowledgment: call.acknowledgment.filter(|op| op.index <= end), ..*call })
        .collect()
}

/// Returns the history indices of the acknowledgments, in ascending order.
pub(super) fn acknowledgments(calls: &[PossibleCall<'_>]) -> Vec<u64> {
    let mut indices: Vec<_> = calls.iter().filter_map(PossibleCall::acknowledged_at).collect();
    indices.sort_unstable();
    indices
}

/// Returns the clients' entries of the given type.
pub(super) fn entries(history: &History, kind: OpKind) -> impl Iterator<Item = &Op> {
    history.ops().iter().filter(move |op| op.is_client() && op.kind == kind)
}

/// Returns whether a dequeue without a reply may have taken a batch, because no other returned a single message.
pub(super) fn may_take_batches(history: &History) -> bool {
    !entries(history, OpKind::Ok).any(|op| op.f == "dequeue" && op.value.as_int().is_some())
}
