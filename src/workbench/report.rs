//! The reports of a run: summary, JSON, `JUnit` XML, the page `report.html`, and a row in the list of all runs.
//!
//! The page is a function of the history, the journal of messages and the results: the same seed in virtual time
//! gives the same bytes. Every chart states how much it leaves out, if it does.

#[cfg(feature = "command")]
pub mod cause;
pub mod challenges;
pub mod escape;
mod faults;
#[cfg(feature = "command")]
pub mod findings;
#[cfg(feature = "command")]
pub mod finish;
pub mod junit;
pub mod markdown;
pub mod metrics;
mod operations;
#[cfg(feature = "command")]
mod page;
#[cfg(test)]
mod recorded_runs;
pub mod screen;
#[cfg(feature = "command")]
pub mod store;
pub mod summary;

#[cfg(feature = "command")]
use crate::judge::{Assessment, Results};
#[cfg(feature = "command")]
use crate::report::findings::Findings;
use crate::runner::{Outcome, TestConfig};

/// A finished run, as the page shows it.
#[cfg(feature = "command")]
#[derive(Debug, Clone, Copy)]
pub struct Run<'a> {
    /// What happened.
    pub outcome: &'a Outcome,
    /// The checks and the verdict; `None` if a node crashed.
    pub assessment: Option<&'a Assessment>,
    /// The configuration.
    pub config: &'a TestConfig,
    /// Notes beside the verdict: nodes that crashed or were muted, and the reason of each check that failed.
    pub remarks: &'a [String],
    /// Why it failed.
    pub findings: &'a Findings,
}

#[cfg(feature = "command")]
impl<'a> Run<'a> {
    /// The reports of the checkers, if the history was checked.
    fn results(&self) -> Option<&'a Results> {
        self.assessment.map(|assessment| &assessment.results)
    }
}

#[cfg(all(test, feature = "command"))]
mod tests;
