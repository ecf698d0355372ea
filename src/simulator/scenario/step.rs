//! A scenario and its steps.

use gossip_gloomers_checker::quote::abridge;
use gossip_gloomers_runtime::time::Duration;

use super::action::ScenarioAction;
use super::duration::format_duration;
use crate::nemesis::Fault;
use crate::network::MessageFault;

/// An action and the time at which it is due.
#[derive(Debug, Clone)]
pub struct ScenarioStep {
    /// The due time, on the same clock as the times in the history.
    pub at: Duration,
    /// The action as the user wrote it.
    pub text: String,
    /// The parsed action.
    pub action: ScenarioAction,
    /// The time from which a step that selects a message by its type no longer applies.
    pub until: Option<Duration>,
    /// Whether a plan can pass even if this step has no effect.
    pub is_optional: bool,
    /// The line of the file that has the action, if the step comes from a file. Equality ignores it.
    pub line: Option<usize>,
}

impl ScenarioStep {
    /// Creates a step with the user's `text` for its action.
    pub const fn new(at: Duration, text: String, action: ScenarioAction) -> Self {
        Self { at, text, action, until: None, is_optional: false, line: None }
    }

    /// Creates a step for a test with these nodes.
    pub fn of(at: Duration, action: ScenarioAction, nodes: &[String]) -> Self {
        Self::new(at, action.to_text(nodes), action)
    }

    /// Describes the step for a message, as in ``the step `heal` at 2s``.
    pub fn describe(&self) -> String {
        format!("the step `{}` at {}", abridge(self.text.trim()), format_duration(self.at))
    }
}

impl PartialEq for ScenarioStep {
    fn eq(&self, other: &Self) -> bool {
        let Self { at, text, action, until, is_optional, line: _ } = self;
        (at, text, action, until, is_optional)
            == (&other.at, &other.text, &other.action, &other.until, &other.is_optional)
    }
}

/// The settings that a plan has in addition to its steps.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PlanSettings {
    /// Whether seq-kv answers from its newest state unless a step says otherwise. If not, the seed chooses the state.
    pub has_fresh_reads: bool,
    /// The faults that are healed after the main phase although no step injects them, as a nemesis would do.
    pub heals: Vec<Fault>,
    /// Whether the check for progress begins with a recovery period even if no recent step has injected a fault, as it
    /// would after random message loss that happened to spare every message.
    pub recovers: bool,
}

/// The steps of a scenario, sorted by time.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Scenario {
    steps: Vec<ScenarioStep>,
    plan: Option<PlanSettings>,
    /// Whether old copies come without random replays, as in a regression test that was saved before those existed.
    pub(crate) omits_random_replays: bool,
}

impl Scenario {
    /// Creates a scenario from steps in any order. It is a plan if any step is an operation.
    pub fn of(steps: impl IntoIterator<Item = ScenarioStep>) -> Self {
        let mut steps: Vec<_> = steps.into_iter().collect();
        steps.sort_by_key(|step| step.at);
        let has_operations = steps.iter().any(|step| step.action.is_operation());
        let plan = if has_operations { Some(PlanSettings::default()) } else { None };
        Self { steps, plan, omits_random_replays: false }
    }

    /// Creates a plan from steps in any order. It may have no operation.
    pub fn plan_of(steps: impl IntoIterator<Item = ScenarioStep>, settings: PlanSettings) -> Self {
        Self { plan: Some(settings), ..Self::of(steps) }
    }

    /// Returns the steps, sorted by time.
    pub fn steps(&self) -> &[ScenarioStep] {
        &self.steps
    }

    pub fn has_replays(&self) -> bool {
        self.steps.iter().any(|step| step.action.is_replay())
    }

    /// Returns the settings of a plan, or `None` if the test's generator chooses the operations.
    pub const fn plan(&self) -> Option<&PlanSettings> {
        self.plan.as_ref()
    }

    /// Returns whether the scenario changes nothing about a test.
    pub const fn is_empty(&self) -> bool {
        self.steps.is_empty() && self.plan.is_none() && !self.omits_random_replays
    }

    /// Returns whether a step sets the latency of a message.
    pub(crate) fn has_delays(&self) -> bool {
        self.steps
            .iter()
            .any(|step| matches!(step.action, ScenarioAction::Message { message_fault: MessageFault::Delayed(_), .. }))
    }

    /// Returns the number of operations, or of turns, that the scenario lists.
    pub fn operations(&self) -> usize {
        self.steps.iter().filter(|step| step.action.is_operation()).count()
    }

    /// Inserts a step after all steps that are due at the same time or earlier.
    pub fn add(&mut self, step: ScenarioStep) {
        let place = self.steps.partition_point(|other| other.at <= step.at);
        self.steps.insert(place, step);
    }
}
