//! The starts and the ends of aimed faults that are still to come. No fault is ended by the end of another one.

use gossip_gloomers_runtime::time::{Duration, Time};

use crate::nemesis::{Family, Fault, NemesisAction};

#[derive(Debug)]
enum Scheduled {
    /// A fault starts, and lasts for this time.
    Start(NemesisAction, Duration),
    /// A fault ends on these hosts, or on its links.
    End(Fault, Vec<usize>),
}

/// The entries are in time order. A host has at most one end for each family of faults.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    entries: Vec<(Time, Scheduled)>,
}

impl Schedule {
    pub(super) fn add(&mut self, at: Time, start: NemesisAction, length: Duration) {
        self.insert(at, Scheduled::Start(start, length));
    }

    pub(super) fn due(&self) -> Option<Time> {
        self.entries.first().map(|(at, _)| *at)
    }

    /// Removes the next action that is due by `now`. Taking the start of a fault schedules its end.
    pub(super) fn take(&mut self, now: Time) -> Option<NemesisAction> {
        if self.due()? > now {
            return None;
        }

        let (_, entry) = self.entries.remove(0);
        match entry {
            Scheduled::Start(action, length) => {
                self.add_end(now + length, action.transition.fault(), action.effect.hosts());
                Some(action)
            }
            // An end on all hosts would cut the other faults of the family short.
            Scheduled::End(fault, hosts) if self.has_end_of(fault.family()) => Some(fault.end_on(hosts)),
            Scheduled::End(fault, _) => Some(fault.end()),
        }
    }

    fn has_end_of(&self, family: Family) -> bool {
        self.entries.iter().any(|(_, entry)| matches!(entry, Scheduled::End(fault, _) if fault.family() == family))
    }

    /// Schedules the end of a fault on `hosts`. The list is empty for a link fault, such as a partition.
    ///
    /// A host has at most one scheduled end per fault family. If it already has one, it is removed either from that end
    /// or from the new one, as `keep_one_end_per_host` decides. The end of a link fault always replaces the previous
    /// end of its family.
    fn add_end(&mut self, at: Time, fault: Fault, mut hosts: Vec<usize>) {
        let had_hosts = !hosts.is_empty();
        self.keep_one_end_per_host(fault.family(), at, &mut hosts);
        self.remove_ends_without_hosts(fault.family());

        let all_hosts_end_later = had_hosts && hosts.is_empty();
        if !all_hosts_end_later {
            hosts.sort_unstable();
            self.insert(at, Scheduled::End(fault, hosts));
        }
    }

    /// Compares a new end with the scheduled ends of its family. A host that is in both stays only in the end that
    /// prevails: the new one if the family's faults replace each other, and otherwise the later one.
    fn keep_one_end_per_host(&mut self, family: Family, new_at: Time, new_hosts: &mut Vec<usize>) {
        for (old_at, entry) in &mut self.entries {
            if let Scheduled::End(old_fault, old_hosts) = entry
                && old_fault.family() == family
            {
                let new_end_prevails = family.replaces(family) || *old_at <= new_at;
                if new_end_prevails {
                    old_hosts.retain(|host| !new_hosts.contains(host));
                } else {
                    new_hosts.retain(|host| !old_hosts.contains(host));
                }
            }
        }
    }

    /// Removes the ends of a family that have lost all their hosts, or that belong to an earlier fault of links.
    fn remove_ends_without_hosts(&mut self, family: Family) {
        self.entries.retain(|(_, entry)| match entry {
            Scheduled::End(fault, hosts) => fault.family() != family || !hosts.is_empty(),
            Scheduled::Start(..) => true,
        });
    }

    /// Inserts an entry after all entries that are due at the same time or earlier.
    fn insert(&mut self, at: Time, entry: Scheduled) {
        let index = self.entries.partition_point(|(other_at, _)| *other_at <= at);
        self.entries.insert(index, (at, entry));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::ScenarioAction;

    /// Returns the ends of two faults, each of which has a start and a length in milliseconds.
    fn ends(faults: [(u64, &str, u64); 2]) -> Vec<String> {
        let nodes = ["n0", "n1"].map(str::to_owned);
        let mut schedule = Schedule::default();
        for (at, text, length) in faults {
            let Ok(ScenarioAction::Fault(action)) = ScenarioAction::parse(text, &nodes) else { panic!("{text}") };
            schedule.add(Time::from_millis(at), action, Duration::from_millis(length));
        }

        let mut ends = Vec::new();
        for ms in 0..20 {
            if let Some(action) = schedule.take(Time::from_millis(ms))
                && !action.transition.is_start()
            {
                ends.push(format!("{ms} {}", ScenarioAction::Fault(action).to_text(&nodes)));
            }
        }
        ends
    }

    #[test]
    fn each_fault_lasts_until_its_own_end() {
        assert_eq!(ends([(0, "hold n0 > n1", 5), (2, "hold n1 > n0", 9)]), ["11 release"]);
        assert_eq!(ends([(0, "kill n0", 9), (2, "kill n0 n1", 1)]), ["3 start n1", "9 start"]);
        assert_eq!(ends([(0, "pause n0 n1", 5), (2, "pause n1", 9)]), ["5 resume n0", "11 resume"]);
        assert_eq!(ends([(0, "slow n0 1s", 9), (2, "slow n0 2s", 1)]), ["3 end-slow"]);
    }
}
