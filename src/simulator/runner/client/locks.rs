//! Tracks the locks that a client program holds in the `mutex` workload.
//!
//! A killed holder cannot report its `release`, although the server may free its lock at any later time. The history
//! gets an indeterminate `release` in its place, so that the next holder is no conflict.

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{Op, OpKind};

const ACQUIRE: &str = "acquire";
const RELEASE: &str = "release";

/// The two entries of an `acquire` or a `release`.
#[derive(Debug, Clone)]
pub(super) struct LockEntries {
    pub(super) invocation: Op,
    pub(super) completion: Op,
}

#[derive(Debug, Default)]
pub(super) struct HeldLocks {
    /// Each successful `acquire` that has not been released, oldest first.
    acquires: Vec<LockEntries>,
}

impl HeldLocks {
    /// Adds the lock of a successful `acquire`, or removes the lock of a `release` that may have succeeded.
    pub(super) fn on_completion(&mut self, invocation: &Op, completion: &Op) {
        if invocation.f == ACQUIRE && completion.kind == OpKind::Ok {
            self.acquires.push(LockEntries { invocation: invocation.clone(), completion: completion.clone() });
        } else if invocation.f == RELEASE && completion.kind != OpKind::Fail {
            self.release(&invocation.value);
        }
    }

    /// Removes the newest lock that has `value` as its name or as its token, or else the newest lock of all.
    fn release(&mut self, value: &Value) {
        let is_named = |acquire: &LockEntries| acquire.invocation.value == *value || acquire.completion.value == *value;
        if let Some(index) = self.acquires.iter().rposition(is_named) {
            self.acquires.remove(index);
        } else {
            self.acquires.pop();
        }
    }

    /// Returns the invocation and the indeterminate completion of a release of the newest lock.
    pub(super) fn next_release(&self) -> Option<LockEntries> {
        let acquire = self.acquires.last()?.clone();
        // If the `acquire` returned a map, the release repeats it, because it may name the lock or its owner.
        let has_returned_map = acquire.completion.value.entries().is_some();
        let value = if has_returned_map { acquire.completion.value } else { acquire.invocation.value.clone() };

        let invocation = Op { f: RELEASE.into(), ..acquire.invocation };
        let completion = Op { kind: OpKind::Info, value, ..invocation.clone() };
        Some(LockEntries { invocation, completion })
    }
}
