//! Decides whether a system call on file descriptors blocks and until when, and which blocked calls need rechecking.
//!
//! Only the real kernel knows the contents of pipes and sockets, so the caller passes readiness as an argument.

use gossip_gloomers_runtime::time::Time;

/// The type of a file descriptor, as far as it affects blocking.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DescriptorKind {
    /// A regular file or directory, which is always ready.
    File,
    /// `/dev/random` or `/dev/urandom`.
    Random,
    /// The node's stdin, which only the tracer's caller writes to.
    Input,
    /// A socket, which may have a timeout.
    Socket,
    /// A pipe, a timer, or anything else.
    Other,
}

/// How long a system call may block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Blocking {
    /// The call or its file descriptor is nonblocking.
    Never,
    /// The call blocks until this local time at the latest.
    Until(Time),
    Forever,
}

/// How a system call on file descriptors proceeds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WaitOutcome {
    /// A file descriptor is ready, so the call runs without blocking.
    Runs,
    /// Nothing is ready and the call returns at once. It may be part of a [polling loop](super::polling).
    Polls,
    /// The call blocks, either indefinitely or until the given time.
    Waits(Option<Time>),
}

/// Decides how a call proceeds at the local time `now`.
pub(crate) fn call(is_ready: bool, blocking: Blocking, now: Time) -> WaitOutcome {
    if is_ready {
        return WaitOutcome::Runs;
    }
    match blocking {
        Blocking::Until(due) if now < due => WaitOutcome::Waits(Some(due)),
        Blocking::Forever => WaitOutcome::Waits(None),
        Blocking::Never | Blocking::Until(_) => WaitOutcome::Polls,
    }
}

/// The events on a node since its blocked threads were last rechecked. Each variant implies the earlier ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum WakeReason {
    #[default]
    Nothing,
    /// A thread has run, a timer has expired, network traffic has arrived, or the node's output has been read.
    Activity,
    /// The tracer's caller has written to the node's stdin.
    Input,
}

impl WakeReason {
    /// Merges a new wake reason into this one.
    pub(crate) fn add(&mut self, wake_reason: Self) {
        *self = wake_reason.max(*self);
    }

    /// Returns whether a file descriptor of this kind may have become ready.
    pub(crate) fn affects(self, kind: DescriptorKind) -> bool {
        self >= if kind == DescriptorKind::Input { Self::Input } else { Self::Activity }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_call_blocks_only_if_nothing_is_ready_and_it_has_not_timed_out(
            is_ready: bool, due in 0..9_u64, now in 0..9_u64,
        ) {
            let [due, now] = [due, now].map(Time::from_nanos);
            let all = [Blocking::Never, Blocking::Until(due), Blocking::Forever];
            let outcomes = all.map(|blocking| call(is_ready, blocking, now));
            let limited = if due > now { WaitOutcome::Waits(Some(due)) } else { WaitOutcome::Polls };
            let not_ready = [WaitOutcome::Polls, limited, WaitOutcome::Waits(None)];
            let expected = if is_ready { [WaitOutcome::Runs; 3] } else { not_ready };
            prop_assert_eq!(outcomes, expected);
        }

        #[test]
        fn later_activity_does_not_hide_new_input(
            all in prop::collection::vec(
                prop::sample::select(&[WakeReason::Nothing, WakeReason::Activity, WakeReason::Input][..]),
                0..5,
            ),
        ) {
            let mut wake_reason = WakeReason::default();
            for more in &all {
                wake_reason.add(*more);
            }
            prop_assert_eq!(wake_reason.affects(DescriptorKind::Input), all.contains(&WakeReason::Input));
            let has_activity = all.iter().any(|reason| *reason != WakeReason::Nothing);
            prop_assert_eq!(wake_reason.affects(DescriptorKind::Socket), has_activity);
        }
    }
}
