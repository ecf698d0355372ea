//! Limits for searches that can take exponential time.

use std::fmt;
use std::rc::Rc;
use std::time::Duration;

/// Determines when a checker gives up. Checkers never read a clock, so any deadline comes from the caller.
#[derive(Clone, Default)]
pub enum SearchBudget {
    /// Give up after each search's own step limit, which gives the same result on every machine.
    #[default]
    Steps,
    /// Give up when this function, which is polled periodically, returns true. Memory limits still apply.
    Until(Rc<dyn Fn() -> bool>),
    /// Like `Until`, for a function that returns true after this much real time.
    Timed(Duration, Rc<dyn Fn() -> bool>),
}

impl SearchBudget {
    /// Creates a budget that lasts until `is_over` returns true.
    pub fn until(is_over: impl Fn() -> bool + 'static) -> Self {
        Self::Until(Rc::new(is_over))
    }

    /// Returns whether the caller's deadline has passed.
    #[must_use]
    pub fn is_exhausted(&self) -> bool {
        match self {
            Self::Steps => false,
            Self::Until(is_over) | Self::Timed(_, is_over) => is_over(),
        }
    }

    /// Returns the limit on real time, if the budget is one.
    #[must_use]
    pub const fn time_limit(&self) -> Option<Duration> {
        if let Self::Timed(limit, _) = self { Some(*limit) } else { None }
    }

    /// Returns the step limit for a search whose default limit is `bound`. A deadline replaces the step limit.
    pub(super) const fn steps(&self, bound: u64) -> u64 {
        match self {
            Self::Steps => bound,
            Self::Until(_) | Self::Timed(..) => u64::MAX,
        }
    }
}

impl fmt::Debug for SearchBudget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Steps => "Steps",
            Self::Until(_) => "Until",
            Self::Timed(..) => "Timed",
        })
    }
}
