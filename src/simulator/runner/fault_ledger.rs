//! Records what each requested fault and each step of a scenario did, so that a test does not pass silently because a
//! fault had no effect.
//!
//! Some faults, such as a kill, take effect at once. Others, such as a partition, take effect only when a message or a
//! disk access meets them. For those, the ledger reads a [`Counter`] when the fault starts and when it is replaced.

use std::collections::{BTreeMap, BTreeSet};

use super::fault_summary::{EffectiveFault, IneffectiveFault};
use super::testbed::Testbed;
use crate::cluster::Skew;
use crate::nemesis::{Fault, FaultEffect, FaultTransition, NemesisAction};
use crate::network::{MessageFault, MessagePosition};
use crate::scenario::{ScenarioAction, ScenarioStep, format_duration};

/// A kind of fault that a user can ask for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Nemesis(Fault),
    /// A step that ends a fault, or any step that was never executed.
    Ending,
    Message(MessagePosition, MessageFault),
    Loss,
    Duplication,
    PowerLoss,
}

/// A running total of the effects of one kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Counter {
    Partitioned,
    Lost,
    Disk(usize),
}

/// A fault that an option or a step asked for.
#[derive(Debug)]
struct Entry {
    kind: Kind,
    /// The option or the step, in the user's words.
    request: String,
    was_injected: bool,
    /// The number of effects, in the [unit](Kind::unit) of the kind.
    effects: u64,
}

/// The faults of one test.
#[derive(Debug, Default)]
pub(super) struct FaultLedger {
    entries: Vec<Entry>,
    /// For each counter, the index of the entry that its increases belong to, and its value when that entry took over.
    owners: BTreeMap<Counter, (usize, u64)>,
    /// Whether the network drops messages at random.
    is_losing: bool,
}

/// The facts about a finished test that the ledger cannot observe itself.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ending<'a> {
    /// The steps of the scenario that were not executed.
    pub(super) remaining_steps: &'a [ScenarioStep],
    /// The number of power failures that had an effect that a plain kill does not have.
    pub(super) power_failures: u64,
    /// Whether any program sent data over a socket.
    pub(super) has_sockets: bool,
}

impl Kind {
    const fn name(self) -> Option<&'static str> {
        Some(match self {
            Self::Nemesis(fault) => fault.name(),
            Self::Ending => return None,
            Self::Message(_, MessageFault::Dropped) => "lose",
            Self::Message(_, MessageFault::Duplicated) => "repeat",
            Self::Message(_, MessageFault::Delayed(_)) => "delay",
            Self::Loss => "loss",
            Self::Duplication => "duplication",
            Self::PowerLoss => "power-loss",
        })
    }

    const fn unit(self) -> &'static str {
        match self {
            Self::Nemesis(Fault::Partition | Fault::OneWay) | Self::Message(..) | Self::Loss | Self::Duplication => {
                "message"
            }
            Self::Nemesis(Fault::Disk(_)) => "disk operation",
            Self::Nemesis(_) | Self::Ending | Self::PowerLoss => "time",
        }
    }
}

impl Counter {
    /// Returns the total, or `None` if the cluster does not keep it.
    fn read(self, testbed: &Testbed<'_>) -> Option<u64> {
        match self {
            Self::Partitioned => Some(testbed.router.network.fault_counts().partitioned),
            Self::Lost => Some(testbed.router.network.fault_counts().lost),
            Self::Disk(node) => testbed.router.cluster.disk_fault_count(node),
        }
    }
}

impl FaultLedger {
    /// Creates a ledger with an entry for each fault that the test's options ask for.
    pub(super) fn new(testbed: &Testbed<'_>) -> Self {
        let (config, mut ledger) = (testbed.config, Self::default());
        for fault in &config.nemesis {
            ledger.add(Kind::Nemesis(*fault), format!("--nemesis {}", fault.name()));
        }
        if config.loss > 0.0 {
            let entry = ledger.add_injected(Kind::Loss, "--loss".to_owned());
            ledger.hand_over(Counter::Lost, entry, testbed);
            ledger.is_losing = true;
        }
        ledger
    }

    /// Records an action of the nemesis. Call this before the action is injected.
    pub(super) fn on_nemesis_action(&mut self, action: &NemesisAction, testbed: &mut Testbed<'_>) {
        if let FaultTransition::Begins(fault) = action.transition {
            // The entries of the options come first.
            let entry = self.entries.iter().position(|entry| entry.kind == Kind::Nemesis(fault));
            self.inject(entry.expect("the nemesis injects only requested faults"), action, testbed);
        }
    }

    /// Records a step that starts or ends a fault. Call this before the action is injected.
    pub(super) fn on_fault_step(&mut self, step: &ScenarioStep, action: &NemesisAction, testbed: &mut Testbed<'_>) {
        let entry = self.add(kind_of(action), describe(step));
        self.inject(entry, action, testbed);
    }

    /// Records a step that has planned a fault for the message at `position`.
    pub(super) fn on_message_step(&mut self, step: &ScenarioStep, position: MessagePosition, fault: MessageFault) {
        self.add_injected(Kind::Message(position, fault), describe(step));
    }

    /// Records a step that sets the share of lost messages.
    pub(super) fn on_loss_step(&mut self, step: &ScenarioStep, share: f64, testbed: &Testbed<'_>) {
        if share > 0.0 {
            let entry = self.add_injected(Kind::Loss, describe(step));
            self.hand_over(Counter::Lost, entry, testbed);
        } else if !self.is_losing {
            self.add_injected(Kind::Ending, describe(step));
        }
        self.is_losing = share > 0.0;
    }

    fn add(&mut self, kind: Kind, request: String) -> usize {
        self.entries.push(Entry { kind, request, was_injected: false, effects: 0 });
        self.entries.len() - 1
    }

    fn add_injected(&mut self, kind: Kind, request: String) -> usize {
        let entry = self.add(kind, request);
        self.entries[entry].was_injected = true;
        entry
    }

    fn inject(&mut self, entry: usize, action: &NemesisAction, testbed: &mut Testbed<'_>) {
        self.entries[entry].was_injected = true;
        let is_active = testbed.log.fault_free.is_active(action.transition.fault());
        let takes_effect_now = match &action.effect {
            FaultEffect::Partition(_) => return self.hand_over(Counter::Partitioned, entry, testbed),
            FaultEffect::Disk(_, nodes) => {
                return nodes.iter().for_each(|node| self.hand_over(Counter::Disk(*node), entry, testbed));
            }
            FaultEffect::Kill(nodes) => nodes.iter().any(|node| testbed.is_running(*node)),
            FaultEffect::Pause(nodes) => {
                nodes.iter().any(|node| testbed.is_running(*node) && !testbed.router.paused[*node])
            }
            // The normal speed may replace an earlier fault.
            FaultEffect::Slow(lags) => is_active || lags.iter().any(|(_, lag)| !lag.is_zero()),
            FaultEffect::Skew(skews) => is_active || skews.iter().any(|(_, skew)| *skew != Skew::default()),
            FaultEffect::SkewBack { faster_ppm, back, .. } => is_active || *faster_ppm != 0 || !back.is_zero(),
            FaultEffect::ClockBack(jumps) => jumps.iter().any(|(_, back)| !back.is_zero()),
            FaultEffect::Restart => testbed.router.down.contains(&true),
            FaultEffect::Heal
            | FaultEffect::Resume
            | FaultEffect::EndSlow
            | FaultEffect::EndSkew
            | FaultEffect::EndClockBack
            | FaultEffect::EndDisk(_) => is_active,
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

    /// Returns the kinds of fault that took effect, and the options and steps that did not.
    pub(super) fn close(
        mut self,
        testbed: &Testbed<'_>,
        ending: Ending<'_>,
    ) -> (Vec<EffectiveFault>, Vec<IneffectiveFault>) {
        self.complete(testbed, ending);
        let mut effective: Vec<EffectiveFault> = Vec::new();
        for Entry { kind, effects, .. } in self.entries.iter().filter(|entry| entry.effects > 0) {
            let Some(name) = kind.name() else { continue };
            match effective.iter_mut().find(|fault| fault.name == name) {
                Some(fault) => fault.count += effects,
                None => effective.push(EffectiveFault { name, count: *effects, unit: kind.unit() }),
            }
        }
        let has_kills = effective.iter().any(|fault| fault.name == Fault::Kill.name());
        let explain = |entry: Entry| IneffectiveFault {
            // A power failure also leaves connections open and clears shared memory.
            is_only_of_files: entry.kind == Kind::PowerLoss && has_kills && testbed.config.has_programs(),
            reason: reason(&entry, testbed, ending, has_kills),
            request: entry.request,
        };
        (effective, self.entries.into_iter().filter(|entry| entry.effects == 0).map(explain).collect())
    }

    /// Adds the entries and the effects that are known only at the end.
    fn complete(&mut self, testbed: &Testbed<'_>, ending: Ending<'_>) {
        let (config, network) = (testbed.config, &testbed.router.network);
        for (counter, (entry, start)) in &self.owners {
            self.entries[*entry].effects += counter.read(testbed).map_or(0, |total| total - start);
        }
        for step in ending.remaining_steps {
            match step.action {
                // Such a step applies regardless of its time.
                ScenarioAction::Message { ends: [from, to], number: Some(number), message_fault } => {
                    self.on_message_step(step, (from, to, number), message_fault);
                }
                ScenarioAction::Fault(_)
                | ScenarioAction::Message { .. }
                | ScenarioAction::Loss(_)
                | ScenarioAction::Send { .. } => drop(self.add(Kind::Ending, describe(step))),
            }
        }
        // Several steps may select the same message.
        let mut positions = BTreeSet::new();
        for entry in &mut self.entries {
            if let Kind::Message(position, fault) = entry.kind {
                entry.effects = (network.has_applied(position, fault) && positions.insert(position)).into();
            }
        }
        for (is_requested, kind, option, effects) in [
            (config.duplication > 0.0, Kind::Duplication, "--duplication", network.fault_counts().duplicated),
            (config.power_loss, Kind::PowerLoss, "--power-loss", ending.power_failures),
        ] {
            let entry = Entry { kind, request: option.to_owned(), was_injected: true, effects };
            self.entries.extend(is_requested.then_some(entry));
        }
    }
}

const fn kind_of(action: &NemesisAction) -> Kind {
    match action.transition {
        FaultTransition::Begins(fault) => Kind::Nemesis(fault),
        FaultTransition::Ends(_) => Kind::Ending,
    }
}

fn describe(step: &ScenarioStep) -> String {
    format!("the step `{}` at {}", step.text.trim(), format_duration(step.at))
}

/// Explains why an entry had no effect.
fn reason(entry: &Entry, testbed: &Testbed<'_>, ending: Ending<'_>, has_kills: bool) -> String {
    let config = testbed.config;
    let sockets = if ending.has_sockets { ", and it does not apply to traffic on sockets" } else { "" };
    let (reason, detail) = match entry.kind {
        Kind::Nemesis(_) if !entry.was_injected => {
            ("the nemesis never injected it", "; try a longer test or a shorter --nemesis-interval")
        }
        _ if !entry.was_injected => ("the test ended before the step was executed", ""),
        Kind::Nemesis(Fault::Partition | Fault::OneWay) => (
            "it dropped no message",
            if config.nodes.len() == 1 { ", because there is only one node and clients are never cut off" } else { "" },
        ),
        Kind::Nemesis(Fault::Disk(_)) => ("it failed or blocked no disk operation", ""),
        Kind::Nemesis(Fault::Pause) => ("its nodes were down or already paused", ""),
        Kind::Nemesis(Fault::Kill) => ("its nodes were down", ""),
        Kind::Nemesis(_) => ("it left the speed and the clocks of the nodes as they were", ""),
        Kind::Ending => ("no such fault was active", ""),
        Kind::Message(..) => ("it was applied to no message", sockets),
        Kind::Loss => ("it dropped no message", ""),
        Kind::Duplication => ("it duplicated no message", sockets),
        Kind::PowerLoss if !config.has_programs() => ("it applies only to programs, given with --bin or --server", ""),
        Kind::PowerLoss if has_kills => ("no power failure undid a change", ""),
        Kind::PowerLoss => ("no node was killed", "; it turns each kill into a power failure"),
    };
    [reason, detail].concat()
}
