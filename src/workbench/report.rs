//! Reports on a run: the printed summary, JSON, `JUnit` XML, Markdown, `report.html` and the index of all runs.
//!
//! These modules only render results. They never judge a history, replay a test or run an experiment.
//!
//! `report.html` depends only on the history, the message journal and the results, so in virtual time the same seed
//! produces the same bytes. A chart that omits data states how much it omits.

pub mod cause;
pub mod challenges;
pub mod computing;
mod entries;
pub mod escape;
pub mod json_lines;
pub mod junit;
pub mod markdown;
pub mod no_verdict;
mod operations;
pub mod options;
mod page;
pub mod print;
pub mod regression;
pub mod render;
pub mod run_report;
pub mod screen;
pub mod store;
pub mod stored_test;
pub mod summary;

use std::collections::BTreeMap;

use gossip_gloomers_diagnosis::findings::Findings;
use gossip_gloomers_diagnosis::trace::OpMessages;
use gossip_gloomers_simulator::judge::{Assessment, Results};
use gossip_gloomers_simulator::runner::{Outcome, TestConfig};

/// The data that `report.html` is generated from: a finished run and its analysis.
#[derive(Debug, Clone, Copy)]
pub struct Run<'a> {
    /// The history, message journal and measurements.
    pub outcome: &'a Outcome,
    /// The checks and the verdict; `None` if a node crashed.
    pub assessment: Option<&'a Assessment>,
    /// The test configuration.
    pub config: &'a TestConfig,
    /// The value of `--challenge`, if the test is a challenge.
    pub challenge: Option<&'a str>,
    /// Notes shown next to the verdict: crashed or muted nodes, and the reason for each failed check.
    pub remarks: &'a [String],
    /// The explanations of the failure, if any.
    pub findings: &'a Findings,
    /// The messages of a plan's operations, by the index of the invocation.
    pub op_messages: &'a BTreeMap<u64, OpMessages>,
    /// The paths at which messages between servers hold the clients' values, if they were looked for.
    pub value_paths: Option<&'a [String]>,
    /// The command that the report of a failed test recommends.
    pub next_step: Option<&'a NextStep>,
}

/// Names what was tested. The node arguments belong to it, because the program may be just an interpreter.
fn describe_tested(config: &TestConfig) -> String {
    let nodes = config.describe_nodes();
    if config.arguments.is_empty() { nodes } else { format!("{nodes} (arguments: {})", config.arguments.join(" ")) }
}

/// The one command to run after a failed test.
#[derive(Debug, Clone)]
pub struct NextStep {
    /// The words that precede the command and say what it does.
    pub introduction: String,
    /// The command line, quoted for a shell.
    pub command: String,
}

impl<'a> Run<'a> {
    /// Returns the checkers' reports, if the history was checked.
    fn results(&self) -> Option<&'a Results> {
        self.assessment.map(|assessment| &assessment.results)
    }
}

/// Returns the noun in which the size of a plan is counted.
fn plan_unit(config: &TestConfig) -> &'static str {
    if config.guarantees().obeys_generator { "operation" } else { "turn" }
}

#[cfg(test)]
mod tests;
