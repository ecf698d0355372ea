//! Points in time. State machines receive the current time as an argument and never read a clock.

pub use std::time::Duration;

use std::ops::{Add, Sub};

/// A point in time, in nanoseconds since the process or the simulation started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Time(u64);

impl Time {
    /// The time at which the process or the simulation started.
    pub const ZERO: Self = Self(0);

    /// Returns the time `ns` nanoseconds after [`Time::ZERO`].
    #[must_use]
    pub const fn from_nanos(ns: u64) -> Self {
        Self(ns)
    }

    /// Returns the time `ms` milliseconds after [`Time::ZERO`].
    #[must_use]
    pub const fn from_millis(ms: u64) -> Self {
        Self(ms * 1_000_000)
    }

    /// Returns the number of nanoseconds since [`Time::ZERO`].
    #[must_use]
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// Returns the time elapsed since `earlier`, or zero if `earlier` is in the future.
    #[must_use]
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

/// Converts a duration to nanoseconds, saturating on overflow. `Duration::as_nanos` would compute with 128 bits.
#[inline]
fn nanos(duration: Duration) -> u64 {
    duration.as_secs().saturating_mul(1_000_000_000).saturating_add(duration.subsec_nanos().into())
}

impl Add<Duration> for Time {
    type Output = Self;

    /// Saturates at `u64::MAX` nanoseconds, which is about 584 years.
    fn add(self, delay: Duration) -> Self {
        Self(self.0.saturating_add(nanos(delay)))
    }
}

impl Sub<Duration> for Time {
    type Output = Self;

    /// Saturates at zero.
    fn sub(self, delay: Duration) -> Self {
        Self(self.0.saturating_sub(nanos(delay)))
    }
}
