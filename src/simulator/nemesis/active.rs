//! Tracks which faults a sequence of nemesis operations has started and not ended.

use super::{Family, FaultEffect, FaultTransition, NemesisAction};

/// The active faults. Each has its host, unless it names none.
#[derive(Debug, Default)]
pub struct ActiveFaults(Vec<(Family, Option<usize>)>);

impl ActiveFaults {
    pub fn apply(&mut self, action: &NemesisAction) {
        let FaultTransition::Begins(fault) = action.transition else {
            return self.0.retain(|active| !ends(action, *active));
        };
        let hosts = action.effect.hosts();
        self.0.extend(hosts.is_empty().then_some((fault.family(), None)));
        self.0.extend(hosts.into_iter().map(|host| (fault.family(), Some(host))));
    }

    pub fn has(&self, family: Family) -> bool {
        self.0.iter().any(|(active, _)| *active == family)
    }

    /// Returns whether the action would end any of the faults.
    pub fn has_any_ended_by(&self, action: &NemesisAction) -> bool {
        self.0.iter().any(|active| ends(action, *active))
    }
}

fn ends(action: &NemesisAction, (family, host): (Family, Option<usize>)) -> bool {
    action.transition.fault().family() == family
        && host.map_or(action.effect == FaultEffect::End, |host| action.effect.ends_on(host))
}
