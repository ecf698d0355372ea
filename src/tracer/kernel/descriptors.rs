//! Calls that wait for descriptors: whether one runs, or waits and until when, and which waits are worth another look.
//!
//! What pipes and sockets hold is known only to the kernel, so whether one is ready is an argument here.

use gossip_gloomers_runtime::time::Time;

/// What a descriptor is open for, as far as waiting for it is concerned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A file or a folder, which is always ready.
    File,
    /// `/dev/random` or `/dev/urandom`.
    Random,
    /// The node's stdin, which only the host fills.
    Input,
    /// A socket, which may have a time-out.
    Socket,
    /// A pipe, a timer, or anything else.
    Other,
}

/// How long a call is willing to wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Patience {
    /// Not at all: it has a flag for that, or its descriptor has.
    None,
    /// Until this time of its node.
    Until(Time),
    Endless,
}

/// What a call does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// It runs, and does not block.
    Runs,
    /// It runs, and finds nothing: it may be one of a [loop that polls](super::polling).
    Polls,
    /// It waits, for ever or until this time.
    Waits(Option<Time>),
}

/// What a call does at this time of its node.
pub(crate) fn call(is_ready: bool, patience: Patience, now: Time) -> Outcome {
    match patience {
        _ if is_ready => Outcome::Runs,
        Patience::Until(due) if now < due => Outcome::Waits(Some(due)),
        Patience::Endless => Outcome::Waits(None),
        Patience::None | Patience::Until(_) => Outcome::Polls,
    }
}

/// What has happened in a node since its waiting threads were last looked at; each includes those before it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum News {
    #[default]
    Nothing,
    /// One of its threads has run, a timer has expired, or the network has brought something.
    Activity,
    /// Its host has written to its stdin.
    Input,
}

impl News {
    /// Adds what has happened since.
    pub(crate) fn add(&mut self, news: Self) {
        *self = news.max(*self);
    }

    /// Whether a descriptor that was not ready before may be so now.
    pub(crate) fn concerns(self, kind: Kind) -> bool {
        self >= if kind == Kind::Input { Self::Input } else { Self::Activity }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_call_waits_only_if_nothing_is_ready_and_its_time_is_not_up(
            is_ready: bool, due in 0..9_u64, now in 0..9_u64,
        ) {
            let [due, now] = [due, now].map(Time::from_nanos);
            let all = [Patience::None, Patience::Until(due), Patience::Endless];
            let outcomes = all.map(|patience| call(is_ready, patience, now));
            let limited = if due > now { Outcome::Waits(Some(due)) } else { Outcome::Polls };
            let expected = if is_ready { [Outcome::Runs; 3] } else { [Outcome::Polls, limited, Outcome::Waits(None)] };
            prop_assert_eq!(outcomes, expected);
        }

        #[test]
        fn input_is_not_forgotten_whatever_follows_it(
            all in prop::collection::vec(prop::sample::select(&[News::Nothing, News::Activity, News::Input][..]), 0..5),
        ) {
            let mut news = News::default();
            for more in &all {
                news.add(*more);
            }
            prop_assert_eq!(news.concerns(Kind::Input), all.contains(&News::Input));
            prop_assert_eq!(news.concerns(Kind::Socket), all.iter().any(|news| *news != News::Nothing));
        }
    }
}
