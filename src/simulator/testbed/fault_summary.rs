//! The entries of a test's summary about its faults: those that took effect, and those that did not.

use std::fmt;

use gossip_gloomers_checker::words::counted;

/// The kinds of fault that took effect in a test, and the options and steps that did not.
#[derive(Debug)]
pub(crate) struct FaultSummary {
    pub(crate) effective: Vec<EffectiveFault>,
    pub(crate) ineffective: Vec<IneffectiveFault>,
}

impl FaultSummary {
    /// Returns the first step that a plan requires and that had no effect.
    pub(crate) fn missed_step(&self) -> Option<MissedStep> {
        let fault = self.ineffective.iter().find(|fault| fault.is_required)?;
        Some(MissedStep { description: fault.request.clone(), is_preemption: fault.is_preemption })
    }
}

/// A step that a plan requires and that had no effect.
#[derive(Debug, Clone)]
pub struct MissedStep {
    pub(crate) description: String,
    /// Whether the step suspends a thread.
    pub(crate) is_preemption: bool,
}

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
        write!(f, "{} ({})", self.name, counted(self.count, self.unit))
    }
}

/// An option or a step that had no effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IneffectiveFault {
    pub(crate) request: String,
    /// Whether the fault is a step of a plan, which must not pass without it.
    pub(crate) is_required: bool,
    /// Whether the fault is a step that suspends a thread.
    pub(crate) is_preemption: bool,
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
