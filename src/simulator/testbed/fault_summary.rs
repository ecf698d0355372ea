//! The entries of a test's summary about its faults: those that took effect, and those that did not.

use std::fmt;

/// A kind of fault that took effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EffectiveFault {
    /// The fault's name in options and scenarios.
    pub name: &'static str,
    /// The number of effects.
    pub count: u64,
    /// The unit of `count`, in the singular, such as "message".
    pub unit: &'static str,
}

impl fmt::Display for EffectiveFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, count, unit } = self;
        write!(f, "{name} ({count} {unit}{})", if *count == 1 { "" } else { "s" })
    }
}

/// An option or a step that had no effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IneffectiveFault {
    pub(crate) request: String,
    /// Whether the fault is a step of a plan, which must not pass without it.
    pub(crate) is_required: bool,
    /// Whether the fault may have had effects, but none on files.
    pub(crate) is_only_of_files: bool,
    pub(crate) reason: String,
}

impl fmt::Display for IneffectiveFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scope = if self.is_only_of_files { " on files" } else { "" };
        write!(f, "{} had no effect{scope}: {}", self.request, self.reason)
    }
}
