//! Records what each requested fault and each step of a scenario did, so that a test does not pass silently because a
//! fault had no effect.
//!
//! Some faults, such as a kill, take effect at once. Others, such as a partition, take effect only when a message or a
//! disk access meets them. For those, the ledger reads a [`Counter`] when the fault starts and when it is replaced.

use std::collections::{BTreeMap, HashSet};

use gossip_gloomers_runtime::time::Time;

use crate::cluster::{Skew, Switch};
use crate::config::TestConfig;
use crate::nemesis::{Family, Fault, FaultEffect, FaultTransition, NemesisAction};
use crate::network::{MessageFault, MessagePosition};
use crate::scenario::{MessageChoice, ScenarioAction, ScenarioStep};
use crate::testbed::Testbed;
use crate::testbed::fault_summary::{EffectiveFault, IneffectiveFault};
use crate::testbed::recording::Recording;

/// A kind of fault that a user can ask for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RequestedFault {
    Nemesis(Fault),
    /// A step that ends a fault, or any step that was never executed.
    Ending,
    Message(MessagePosition, MessageFault),
    /// A fault for the message that the network's selection with this number chooses.
    Selection(usize, MessageFault),
    /// A suspension of a thread, with the time from which it can occur, and its node.
    Switch((Time, usize, Switch)),
    Loss,
    Duplication,
    Late,
    PowerLoss,
}

/// A running total of the effects of one kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Counter {
    Partitioned,
    Lost,
    Held,
    Lagged,
    Disk(usize),
    Damaged,
}

/// A fault that an option or a step asked for.
#[derive(Debug)]
struct LedgerEntry {
    kind: RequestedFault,
    source: Source,
    /// The index of the step in the run's recording, if it has been performed.
    recorded: Option<usize>,
    was_injected: bool,
    /// The number of effects, in the [unit](Kind::unit) of the kind.
    effects: u64,
}

/// The origin of a request for a fault.
#[derive(Debug)]
enum Source {
    /// An option, in plain words, because a challenge or a swarm may have set it.
    Option(String),
    /// One action of the nemesis. Its effects also count for the option that named the fault.
    Nemesis,
    /// A step of the scenario.
    Step(Box<ScenarioStep>),
}

impl Source {
    fn of(step: &ScenarioStep) -> Self {
        Self::Step(Box::new(step.clone()))
    }
}

/// The faults of one test.
#[derive(Debug, Default)]
pub(crate) struct FaultLedger {
    entries: Vec<LedgerEntry>,
    /// For each counter, the index of the entry that its increases belong to, and its value when that entry took over.
    owners: BTreeMap<Counter, (usize, u64)>,
    /// Whether the network drops messages at random.
    is_losing: bool,
    /// The steps that were skipped because their roles gave no victims.
    skipped: Vec<IneffectiveFault>,
}

/// The facts about a finished test that the ledger cannot observe itself.
#[derive(Debug)]
pub(crate) struct Ending<'a> {
    /// The steps of the scenario that were not executed.
    pub(crate) remaining_steps: Vec<&'a ScenarioStep>,
    /// The number of power failures that had an effect that a plain kill does not have.
    pub(crate) power_failures: u64,
    /// Whether any program sent data over a socket.
    pub(crate) has_sockets: bool,
}

impl RequestedFault {
    const fn name(self) -> Option<&'static str> {
        Some(match self {
            Self::Nemesis(fault) => fault.name(),
            Self::Ending => return None,
            Self::Message(_, fault) | Self::Selection(_, fault) => fault.name(),
            Self::Switch(_) => "preempt",
            Self::Loss => "loss",
            Self::Duplication => "duplication",
            Self::Late => "late",
            Self::PowerLoss => "power-loss",
        })
    }

    const fn unit(self) -> &'static str {
        match self {
            Self::Nemesis(fault) => fault.spec().unit,
            Self::Late | Self::Message(..) | Self::Selection(..) | Self::Loss | Self::Duplication => "message",
            Self::Switch(_) | Self::Ending | Self::PowerLoss => "time",
        }
    }
}

impl Counter {
    /// Returns the total, or `None` if the cluster does not keep it.
    fn read(self, testbed: &Testbed<'_>) -> Option<u64> {
        match self {
            Self::Partitioned => Some(testbed.router.network.fault_counts().partitioned),
            Self::Lost => Some(testbed.router.network.fault_counts().lost),
            Self::Held => Some(testbed.router.network.fault_counts().held),
            Self::Lagged => Some(testbed.router.network.fault_counts().lagged),
            Self::Disk(node) => testbed.router.cluster.disk_fault_count(node),
            Self::Damaged => Some(testbed.damage_count),
        }
    }
}

impl FaultLedger {
    /// Creates a ledger with an entry for each fault that the test's options ask for.
    pub(crate) fn new(testbed: &Testbed<'_>) -> Self {
        let (config, mut ledger) = (testbed.config, Self::default());
        for fault in &config.nemesis {
            ledger.add(RequestedFault::Nemesis(*fault), Source::Option(format!("the {} fault", fault.name())), None);
        }
        if config.loss > 0.0 {
            let entry = ledger.add_injected(RequestedFault::Loss, Source::Option("message loss".to_owned()), None);
            ledger.hand_over(Counter::Lost, entry, testbed);
            ledger.is_losing = true;
        }
        ledger
    }

    /// Records an action of the nemesis. Call this before the action is injected.
    pub(crate) fn on_nemesis_action(&mut self, recorded: usize, action: &NemesisAction, testbed: &mut Testbed<'_>) {
        if let FaultTransition::Begins(fault) = action.transition {
            let entry = self.add(RequestedFault::Nemesis(fault), Source::Nemesis, Some(recorded));
            self.inject(entry, action, testbed);
        }
    }

    /// Records a step that starts or ends a fault. Call this before the action is injected.
    pub(crate) fn on_fault_step(
        &mut self,
        step: &ScenarioStep,
        recorded: usize,
        action: &NemesisAction,
        testbed: &mut Testbed<'_>,
    ) {
        let entry = self.add(kind_of(action), Source::of(step), Some(recorded));
        self.inject(entry, action, testbed);
    }

    /// Records a step that was skipped for this reason.
    pub(crate) fn on_skipped_step(&mut self, step: &ScenarioStep, reason: String, config: &TestConfig) {
        let is_required = config.scenario.plan().is_some() && !step.is_optional;
        self.skipped.push(IneffectiveFault { request: step.describe(), is_required, is_only_of_files: false, reason });
    }

    /// Records a step that has planned a fault for the message at `position`.
    pub(crate) fn on_message_step(
        &mut self,
        step: &ScenarioStep,
        recorded: Option<usize>,
        position: MessagePosition,
        fault: MessageFault,
    ) {
        self.add_injected(RequestedFault::Message(position, fault), Source::of(step), recorded);
    }

    /// Records a step that has become the network's selection with this number.
    pub(crate) fn on_selection_step(&mut self, step: &ScenarioStep, number: usize, fault: MessageFault) {
        self.add_injected(RequestedFault::Selection(number, fault), Source::of(step), None);
    }

    /// Records a step that asks for the suspension of a thread.
    pub(crate) fn on_switch_step(&mut self, step: &ScenarioStep, recorded: usize, switch: (Time, usize, Switch)) {
        self.add_injected(RequestedFault::Switch(switch), Source::of(step), Some(recorded));
    }

    /// Records a step that sets the share of lost messages.
    pub(crate) fn on_loss_step(&mut self, step: &ScenarioStep, recorded: usize, share: f64, testbed: &Testbed<'_>) {
        if share > 0.0 {
            let entry = self.add_injected(RequestedFault::Loss, Source::of(step), Some(recorded));
            self.hand_over(Counter::Lost, entry, testbed);
        } else if !self.is_losing {
            self.add_injected(RequestedFault::Ending, Source::of(step), Some(recorded));
        }
        self.is_losing = share > 0.0;
    }

    fn add(&mut self, kind: RequestedFault, source: Source, recorded: Option<usize>) -> usize {
        self.entries.push(LedgerEntry { kind, source, recorded, was_injected: false, effects: 0 });
        self.entries.len() - 1
    }

    fn add_injected(&mut self, kind: RequestedFault, source: Source, recorded: Option<usize>) -> usize {
        let entry = self.add(kind, source, recorded);
        self.entries[entry].was_injected = true;
        entry
    }

    fn inject(&mut self, entry: usize, action: &NemesisAction, testbed: &mut Testbed<'_>) {
        self.entries[entry].was_injected = true;
        let family = action.transition.fault().family();
        let is_active = testbed.active_faults.has(family);
        let takes_effect_now = match &action.effect {
            FaultEffect::Partition(_) => return self.hand_over(Counter::Partitioned, entry, testbed),
            FaultEffect::Hold(_) | FaultEffect::Lag(..) => {
                let is_hold = matches!(action.effect, FaultEffect::Hold(_));
                self.hand_over(if is_hold { Counter::Held } else { Counter::Lagged }, entry, testbed);
                // The fault may end an earlier one.
                is_active
            }
            FaultEffect::Disk(_, nodes) => {
                return nodes.iter().for_each(|node| self.hand_over(Counter::Disk(*node), entry, testbed));
            }
            FaultEffect::Damage(..) => return self.hand_over(Counter::Damaged, entry, testbed),
            FaultEffect::Kill(nodes) => nodes.iter().any(|node| testbed.is_running(*node)),
            FaultEffect::Pause(nodes) => {
                nodes.iter().any(|node| testbed.is_running(*node) && !testbed.router.is_paused(*node))
            }
            // The normal speed may replace an earlier fault.
            FaultEffect::Slow(lags) => is_active || lags.iter().any(|(_, lag)| !lag.is_zero()),
            FaultEffect::Skew(skews) => is_active || skews.iter().any(|(_, skew)| *skew != Skew::default()),
            FaultEffect::SkewBack { faster_ppm, back, .. } => is_active || *faster_ppm != 0 || !back.is_zero(),
            FaultEffect::ClockBack(jumps) => jumps.iter().any(|(_, back)| !back.is_zero()),
            FaultEffect::End | FaultEffect::EndOn(_) if family == Family::Kill => {
                let mut hosts = 0..testbed.router.nodes() + testbed.router.client_conditions.len();
                hosts.any(|host| testbed.router.is_down(host) && action.effect.ends_on(host))
            }
            FaultEffect::End | FaultEffect::EndOn(_) => testbed.active_faults.has_any_ended_by(action),
        };
        self.entries[entry].effects += u64::from(takes_effect_now);
    }

    /// Credits further increases of a counter to `entry`.
    fn hand_over(&mut self, counter: Counter, entry: usize, testbed: &Testbed<'_>) {
        // A fault whose effects are not counted must not be called ineffective.
        let Some(total) = counter.read(testbed) else { return self.entries[entry].effects += 1 };
        if let Some((previous, start)) = self.owners.insert(counter, (entry, total)) {
            self.entries[previous].effects += total - start;
        }
    }

    /// Returns the kinds of fault that took effect, and the options and steps that did not. Marks the
    /// steps without an effect in the `recording`.
    pub(crate) fn close(
        mut self,
        testbed: &Testbed<'_>,
        ending: &Ending<'_>,
        recording: &mut Recording,
    ) -> (Vec<EffectiveFault>, Vec<IneffectiveFault>) {
        self.complete(testbed, ending);
        for entry in self.entries.iter().filter(|entry| entry.effects == 0) {
            if let Some(step) = entry.recorded {
                recording.steps[step].is_idle = true;
            }
            if let Source::Step(step) = &entry.source {
                recording.idle_steps.push(ScenarioStep::clone(step));
            }
        }
        let actions: Vec<_> = self.entries.extract_if(.., |entry| matches!(entry.source, Source::Nemesis)).collect();
        for action in actions {
            // The entries of the options come first.
            let option = self.entries.iter_mut().find(|entry| entry.kind == action.kind);
            let option = option.expect("the nemesis injects only requested faults");
            (option.was_injected, option.effects) = (true, option.effects + action.effects);
        }
        let mut effective: Vec<EffectiveFault> = Vec::new();
        for LedgerEntry { kind, effects, .. } in self.entries.iter().filter(|entry| entry.effects > 0) {
            let Some(name) = kind.name() else { continue };
            match effective.iter_mut().find(|fault| fault.name == name) {
                Some(fault) => fault.count += effects,
                None => effective.push(EffectiveFault { name, count: *effects, unit: kind.unit() }),
            }
        }
        let has_kills = self.entries.iter().any(|entry| {
            let RequestedFault::Nemesis(fault) = entry.kind else { return false };
            let kills_nodes = fault.family() == Family::Kill && !fault.is_of_clients();
            kills_nodes && (entry.effects > 0 || entry.was_injected && fault.is_of_files())
        });
        let is_plan = testbed.config.scenario.plan().is_some();
        let explain = |entry: &LedgerEntry| {
            let (request, is_required) = match &entry.source {
                // The end of a fault cannot hide a bug by having no effect.
                Source::Step(_) if is_plan && entry.kind == RequestedFault::Ending => return None,
                Source::Step(step) => (step.describe(), is_plan && !step.is_optional),
                Source::Option(text) => (text.clone(), false),
                Source::Nemesis => unreachable!("the actions of the nemesis were merged"),
            };
            // A power failure also leaves connections open and clears shared memory.
            let is_only_of_files =
                entry.kind == RequestedFault::PowerLoss && has_kills && testbed.config.has_programs();
            let reason = reason(entry, testbed, ending, has_kills);
            Some(IneffectiveFault { request, is_required, is_only_of_files, reason })
        };
        let idle = self.entries.iter().filter(|entry| entry.effects == 0).filter_map(explain);
        (effective, self.skipped.into_iter().chain(idle).collect())
    }

    /// Adds the entries and the effects that are known only at the end.
    fn complete(&mut self, testbed: &Testbed<'_>, ending: &Ending<'_>) {
        let (config, network) = (testbed.config, &testbed.router.network);
        for (counter, (entry, start)) in &self.owners {
            self.entries[*entry].effects += counter.read(testbed).map_or(0, |total| total - start);
        }
        for step in &ending.remaining_steps {
            // A step with a position applies regardless of its time.
            if let ScenarioAction::Message {
                ends: [from, to],
                choice: MessageChoice::Position(number),
                message_fault,
            } = step.action
            {
                self.on_message_step(step, None, (from, to, number), message_fault);
            } else {
                self.add(RequestedFault::Ending, Source::of(step), None);
            }
        }
        // Several steps may ask for the same fault of one message.
        let mut applied = HashSet::new();
        let mut switches = testbed.router.cluster.switches().to_vec();
        for entry in &mut self.entries {
            entry.effects += u64::from(match entry.kind {
                RequestedFault::Message(position, fault) => {
                    network.has_applied(position, fault) && applied.insert((position, fault))
                }
                RequestedFault::Selection(number, _) => network.has_matched(number),
                RequestedFault::Switch((from, node, switch)) => {
                    let found = switches.iter().position(|it| it.0 >= from && (it.1, it.2) == (node, switch));
                    found.map(|index| switches.remove(index)).is_some()
                }
                RequestedFault::Nemesis(_)
                | RequestedFault::Ending
                | RequestedFault::Loss
                | RequestedFault::Duplication
                | RequestedFault::Late
                | RequestedFault::PowerLoss => false,
            });
        }
        for (is_requested, kind, option, effects) in [
            (
                config.duplication > 0.0,
                RequestedFault::Duplication,
                "message duplication",
                network.fault_counts().duplicated,
            ),
            (config.late > 0.0, RequestedFault::Late, "late delivery", network.fault_counts().postponed),
            (config.power_loss, RequestedFault::PowerLoss, "power loss", ending.power_failures),
        ] {
            let entry = LedgerEntry {
                kind,
                source: Source::Option(option.to_owned()),
                recorded: None,
                was_injected: true,
                effects,
            };
            self.entries.extend(is_requested.then_some(entry));
        }
    }
}

const fn kind_of(action: &NemesisAction) -> RequestedFault {
    match action.transition {
        FaultTransition::Begins(fault) => RequestedFault::Nemesis(fault),
        FaultTransition::Ends(_) => RequestedFault::Ending,
    }
}

/// Explains why an entry had no effect.
fn reason(entry: &LedgerEntry, testbed: &Testbed<'_>, ending: &Ending<'_>, has_kills: bool) -> String {
    let config = testbed.config;
    let sockets = if ending.has_sockets { ", and it does not apply to traffic on sockets" } else { "" };
    let (reason, detail) = match entry.kind {
        RequestedFault::Nemesis(_) if !entry.was_injected => {
            ("the nemesis never injected it", "; try a longer test or a shorter --nemesis-interval")
        }
        _ if !entry.was_injected => ("the test ended before the step was executed", ""),
        RequestedFault::Nemesis(fault) => {
            let has_no_minority = config.damages_minority && config.nodes.len() < 3 && entry.recorded.is_none();
            let detail = if fault.cuts() && config.hosts().len() == 1 {
                ", because there is only one node and the built-in clients are never cut off"
            } else if fault.is_of_files() && has_no_minority {
                ", because damaging only a minority needs at least three nodes"
            } else if fault.is_of_files() {
                "; it applies only to data in $GLOOMERS_NODE_DIR"
            } else {
                ""
            };
            (fault.spec().why_idle, detail)
        }
        RequestedFault::Ending => ("no such fault was active", ""),
        RequestedFault::Message(position, fault) if testbed.router.network.was_refused_by_tcp(position, fault) => {
            ("it met a TCP segment, and TCP discards a second copy", "")
        }
        RequestedFault::Message(..) => {
            ("it was applied to no message", if ending.has_sockets { " and to no packet" } else { "" })
        }
        RequestedFault::Selection(..) => (
            "it was applied to no message",
            if ending.has_sockets { ", and packets on sockets have no type" } else { "" },
        ),
        RequestedFault::Switch(_) => {
            ("no thread was suspended at that instruction", "; the step applies only to the same executable")
        }
        RequestedFault::Loss => ("it dropped no message", ""),
        RequestedFault::Duplication => ("it duplicated no message", sockets),
        RequestedFault::Late => ("it postponed no message", sockets),
        RequestedFault::PowerLoss if !config.has_programs() => {
            ("it applies only to programs, given with --bin or --server", "")
        }
        RequestedFault::PowerLoss if has_kills => ("no power failure undid a change", ""),
        RequestedFault::PowerLoss => ("no node was killed", "; it turns each kill into a power failure"),
    };
    [reason, detail].concat()
}
