//! The facts about a run that its history and its journal lack, and that are needed to turn the run into a plan.

use gossip_gloomers_runtime::time::{Duration, Time};

use crate::cluster::Switch;
use crate::scenario::{ScenarioAction, ScenarioStep};

/// A fault, a turn or another step that a run performed. The history already has the operations of built-in clients.
#[derive(Debug, Clone)]
pub struct PerformedStep {
    pub at: Duration,
    /// The number of entries that the history had before the step.
    pub history_length: usize,
    pub action: ScenarioAction,
    /// Whether the step is a fault that had no effect.
    pub is_idle: bool,
}

/// The point at which the main phase of a run ended.
#[derive(Debug, Clone, Copy)]
pub struct MainPhaseEnd {
    pub at: Duration,
    /// The number of entries that the history had then.
    pub history_length: usize,
}

/// The record of one run.
#[derive(Debug, Clone, Default)]
pub struct Recording {
    /// The steps, in the order in which they were performed.
    pub steps: Vec<PerformedStep>,
    /// The steps of the test's own scenario that had no effect or were never performed.
    pub idle_steps: Vec<ScenarioStep>,
    /// The ID of the first message after the setup. Only the messages from this one on can be selected by their time.
    pub first_timed_message: u64,
    /// The end of the main phase, if that phase was completed.
    pub main_phase_end: Option<MainPhaseEnd>,
    /// The number of nodes that reported a leading role until the end of the main phase.
    pub leaders: usize,
    /// The time at which the history was closed.
    pub closed_at: Duration,
    /// Whether the check for progress had to heal the faults and wait, because no final phase had done so.
    pub has_recovered_for_check: bool,
    /// The suspensions of threads, each with its time and its node.
    pub switches: Vec<(Time, usize, Switch)>,
}
