//! Tracks the locks that a client program holds in the `mutex` workload.
//!
//! A killed holder cannot report its `release`, although the server may free its lock at any later time. The history
//! gets an indeterminate `release` in its place, so that the next holder is no conflict.

use gossip_gloomers_checker::history::{Op, OpKind};

const ACQUIRE: &str = "acquire";
const RELEASE: &str = "release";

/// The invocation and the completion of each successful `acquire` that has not been released, oldest first.
#[derive(Debug, Default)]
pub(super) struct HeldLocks(Vec<[Op; 2]>);

impl HeldLocks {
    pub(super) fn on_completion(&mut self, invocation: &Op, completion: &Op) {
        if invocation.f == ACQUIRE && completion.kind == OpKind::Ok {
            self.0.push([invocation.clone(), completion.clone()]);
        } else if invocation.f == RELEASE && completion.kind != OpKind::Fail {
            // A release may name its lock, give the token of its acquire, or have no value.
            let named = self.0.iter().rposition(|acquire| acquire.iter().any(|op| op.value == invocation.value));
            if let Some(index) = named.or(self.0.len().checked_sub(1)) {
                self.0.remove(index);
            }
        }
    }

    /// Returns the invocation and the indeterminate completion of a release of the newest lock.
    pub(super) fn next_release(&self) -> Option<[Op; 2]> {
        let [invocation, completion] = self.0.last()?.clone();
        // A map may name the lock or its owner.
        let value = if completion.value.entries().is_some() { completion.value } else { invocation.value.clone() };
        let invocation = Op { f: RELEASE.into(), ..invocation };
        Some([invocation.clone(), Op { kind: OpKind::Info, value, ..invocation }])
    }
}
