//! Checks that a scenario or a plan fits the rest of its test.

use std::collections::HashSet;

use gossip_gloomers_checker::json;
use gossip_gloomers_runtime::time::Duration;

use super::TestConfig;
use crate::nemesis::Fault;
use crate::scenario::{ScenarioAction, ScenarioStep, format_duration};

/// The maximum number of steps whose problems are listed. A wrong option can put every step of a long plan at fault.
const MAX_PROBLEMS: usize = 10;

/// The latest time of a step, which keeps the clock far from overflowing.
const MAX_DURATION: Duration = Duration::from_secs(1_000_000_000);

impl TestConfig {
    /// Returns a message for each of the first steps that the test cannot perform, and one if a plan is combined with
    /// a nemesis.
    pub(super) fn scenario_conflicts(&self) -> Vec<String> {
        let mut conflicts = Vec::new();
        let mut written = HashSet::new();
        for step in self.scenario.steps() {
            let problem = self.step_problem(step).or_else(|| self.action_problem(&step.action, &mut written));
            let Some(problem) = problem else { continue };

            let line = step.line.map_or_default(|line| format!("line {line}: "));
            conflicts.push(format!("--scenario: {line}\"{}\" at {} {problem}", step.text, format_duration(step.at)));
            if conflicts.len() == MAX_PROBLEMS {
                break;
            }
        }

        if self.scenario.plan().is_some() && !self.nemesis.is_empty() {
            let conflict = "--scenario: a plan lists all of its test's faults, so it cannot be combined with a nemesis \
                            or run in a swarm";
            conflicts.push(conflict.to_owned());
        }
        conflicts
    }

    /// Checks the requirements that all kinds of step share: their clients, their time and their clock. Returns the
    /// first problem, worded to follow the step.
    fn step_problem(&self, step: &ScenarioStep) -> Option<String> {
        let has_built_in_clients = self.guarantees().obeys_generator;
        let needed_programs = step.action.needed_clients(self.nodes.len());
        if needed_programs > 0 && has_built_in_clients {
            return Some("needs --client; the built-in clients have no faults".to_owned());
        }
        if needed_programs > self.concurrency {
            return Some(format!("needs --concurrency {needed_programs} or more"));
        }

        // The main phase of a plan lasts until its last step, whatever the time limit is.
        let is_bound_by_time_limit = step.action.is_timed() && self.scenario.plan().is_none();
        if is_bound_by_time_limit && step.at >= self.time_limit {
            let limit = self.time_limit.as_secs_f64();
            return Some(format!("must come before the end of the main phase (--time-limit {limit})"));
        }
        if step.until.unwrap_or(step.at) > MAX_DURATION {
            return Some("must come within one billion seconds".to_owned());
        }

        if step.action.fault().is_some_and(Fault::is_virtual) && !self.virtual_time {
            return Some("needs --virtual-time".to_owned());
        }
        None
    }

    /// Checks the requirements that are specific to a kind of action. Returns the first problem, worded to follow the
    /// step. `written` collects the values of the operations that have been checked.
    fn action_problem(&self, action: &ScenarioAction, written: &mut HashSet<String>) -> Option<String> {
        let has_built_in_clients = self.guarantees().obeys_generator;
        match action {
            ScenarioAction::Preempt { .. } if self.processors == 1 => Some("needs --processors 2 or more".to_owned()),
            ScenarioAction::Turn { .. } if has_built_in_clients => {
                Some("needs --client; the built-in clients use `invoke`".to_owned())
            }
            ScenarioAction::Turn { client, .. } if *client >= self.concurrency => {
                Some(format!("needs --concurrency {} or more", client.saturating_add(1)))
            }
            ScenarioAction::Invoke { .. } if !has_built_in_clients => {
                Some("cannot be used with --client, which chooses its own operations; use `turn`".to_owned())
            }
            ScenarioAction::Invoke { node, client, .. } if self.threads_of(*node, *client).next().is_none() => {
                let threads_per_node = client.unwrap_or_default() + 1;
                Some(format!("needs --concurrency {threads_per_node}n or more"))
            }
            ScenarioAction::Invoke { request, .. } => {
                self.check_request(request, written).err().map(|problem| format!("is invalid: {problem}"))
            }
            ScenarioAction::Fault(_)
            | ScenarioAction::Aimed(_)
            | ScenarioAction::Message { .. }
            | ScenarioAction::Loss(_)
            | ScenarioAction::Send { .. }
            | ScenarioAction::Turn { .. }
            | ScenarioAction::Preempt { .. }
            | ScenarioAction::Wait => None,
        }
    }

    /// Checks that `text` is a request of the workload. If the checker needs unique values, adds each key and value of
    /// the request to `written`, and fails if the pair is there already.
    fn check_request(&self, text: &str, written: &mut HashSet<String>) -> Result<(), String> {
        let descriptor = self.workload.descriptor();
        let request = json::tree(text).map_err(|error| error.to_string())?;
        descriptor.invocation(&request).map_err(|error| error.to_string())?;
        if !descriptor.data.has_unique_values() {
            return Ok(());
        }

        for (key, value) in descriptor.values_of(&request) {
            let is_new = written.insert(format!("{key} {value}"));
            if !is_new {
                return Err(format!(
                    "the value {value} is written twice, and the checker could not tell the two writes apart"
                ));
            }
        }
        Ok(())
    }
}
