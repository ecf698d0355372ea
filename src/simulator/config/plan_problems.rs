//! Checks that a scenario or a plan fits the rest of its test.

use std::collections::HashSet;

use gossip_gloomers_runtime::time::Duration;

use super::TestConfig;
use crate::nemesis::Fault;
use crate::scenario::{ScenarioAction, ScenarioStep, format_duration};

/// The maximum number of steps whose problems are listed. A wrong option can put every step of a long plan at fault.
const MAX_PROBLEMS: usize = 10;

/// The latest time of a step, which keeps the clock far from overflowing.
const MAX_DURATION: Duration = Duration::from_secs(1_000_000_000);

impl TestConfig {
    /// Returns a message for each of the first steps that the test cannot perform.
    pub(super) fn scenario_conflicts(&self) -> Vec<String> {
        let mut written = HashSet::new();
        let conflicts = self.scenario.steps().iter().filter_map(|step| {
            let why = self.step_problem(step, &mut written)?;
            let line = step.line.map(|line| format!("line {line}: ")).unwrap_or_default();
            Some(format!("--scenario: {line}\"{}\" at {} {why}", step.text, format_duration(step.at)))
        });
        let has_two_sources = self.scenario.plan().is_some() && !self.nemesis.is_empty();
        let nemesis = "--scenario: a plan lists all of its test's faults, so it cannot be combined with a nemesis or \
                       run in a swarm";
        conflicts.take(MAX_PROBLEMS).chain(has_two_sources.then(|| nemesis.to_owned())).collect()
    }

    /// Returns the problem of a step, worded to follow the step. `written` holds the values of the earlier operations.
    fn step_problem(&self, step: &ScenarioStep, written: &mut HashSet<String>) -> Option<String> {
        let is_built_in = self.guarantees().obeys_generator;
        let needed_clients = step.action.needed_clients(self.nodes.len());
        let problem = match &step.action {
            _ if needed_clients > 0 && is_built_in => "needs --client; the built-in clients have no faults".to_owned(),
            _ if needed_clients > self.concurrency => format!("needs --concurrency {needed_clients} or more"),
            action if action.is_timed() && step.at >= self.time_limit && self.scenario.plan().is_none() => {
                format!("must come before the end of the main phase (--time-limit {})", self.time_limit.as_secs_f64())
            }
            _ if step.until.unwrap_or(step.at) > MAX_DURATION => "must come within one billion seconds".to_owned(),
            action if action.fault().is_some_and(Fault::is_virtual) && !self.virtual_time => {
                "needs --virtual-time".to_owned()
            }
            ScenarioAction::Preempt { .. } if self.processors == 1 => "needs --processors 2 or more".to_owned(),
            ScenarioAction::Turn { .. } if is_built_in => {
                "needs --client; the built-in clients use `invoke`".to_owned()
            }
            ScenarioAction::Turn { client, .. } if *client >= self.concurrency => {
                format!("needs --concurrency {} or more", client.saturating_add(1))
            }
            ScenarioAction::Invoke { .. } if !is_built_in => {
                "cannot be used with --client, which chooses its own operations; use `turn`".to_owned()
            }
            ScenarioAction::Invoke { node, client, .. } if self.threads_of(*node, *client).next().is_none() => {
                format!("needs --concurrency {}n or more", client.unwrap_or_default() + 1)
            }
            ScenarioAction::Invoke { request, .. } => {
                format!("is invalid: {}", self.request_problem(request, written)?)
            }
            ScenarioAction::Fault(_)
            | ScenarioAction::Aimed(_)
            | ScenarioAction::Message { .. }
            | ScenarioAction::Loss(_)
            | ScenarioAction::Send { .. }
            | ScenarioAction::Turn { .. }
            | ScenarioAction::Preempt { .. }
            | ScenarioAction::Wait => return None,
        };
        Some(problem)
    }

    fn request_problem(&self, request: &str, written: &mut HashSet<String>) -> Option<String> {
        let descriptor = self.workload.descriptor();
        let request = match serde_json::from_str(request) {
            Ok(request) => request,
            Err(error) => return Some(error.to_string()),
        };
        if let Err(error) = descriptor.invocation(&request) {
            return Some(error.to_string());
        }
        let mut values = descriptor.values_of(&request).into_iter().filter(|_| descriptor.data.has_unique_values());
        let (_, value) = values.find(|(key, value)| !written.insert(format!("{key} {value}")))?;
        Some(format!("the value {value} is written twice, and the checker could not tell the two writes apart"))
    }
}
