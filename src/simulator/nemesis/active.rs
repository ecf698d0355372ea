//! Tracks which faults a sequence of nemesis operations has started and not ended.

use super::{Family, FaultEffect, FaultTransition, NemesisAction};

/// The faults that have started and not ended.
#[derive(Debug, Default)]
pub struct ActiveFaults {
    faults: Vec<StartedFault>,
}

#[derive(Debug)]
struct StartedFault {
    family: Family,
    /// `None` if the fault names no host.
    host: Option<usize>,
}

impl ActiveFaults {
    /// Adds the faults that the action starts, or removes those that it ends.
    pub fn apply(&mut self, action: &NemesisAction) {
        match action.transition {
            FaultTransition::Begins(fault) => {
                let family = fault.family();
                let hosts = action.effect.hosts();
                if hosts.is_empty() {
                    self.faults.push(StartedFault { family, host: None });
                } else {
                    self.faults.extend(hosts.into_iter().map(|host| StartedFault { family, host: Some(host) }));
                }
            }
            FaultTransition::Ends(_) => self.faults.retain(|fault| !fault.is_ended_by(action)),
        }
    }

    pub fn has(&self, family: Family) -> bool {
        self.faults.iter().any(|fault| fault.family == family)
    }

    /// Returns whether the action would end any of the faults.
    pub fn has_any_ended_by(&self, action: &NemesisAction) -> bool {
        self.faults.iter().any(|fault| fault.is_ended_by(action))
    }
}

impl StartedFault {
    fn is_ended_by(&self, action: &NemesisAction) -> bool {
        if action.transition.fault().family() != self.family {
            return false;
        }
        match self.host {
            Some(host) => action.effect.ends_on(host),
            None => action.effect == FaultEffect::End,
        }
    }
}
