//! The starts and the ends of aimed faults that are still to come. No fault is ended by the end of another one.

use gossip_gloomers_runtime::time::{Duration, Time};

use crate::nemesis::{Fault, NemesisAction};

#[derive(Debug)]
enum Scheduled {
    /// A fault starts, and lasts for this time.
    Start(NemesisAction, Duration),
    /// A fault ends on these hosts, or on its links.
    End(Fault, Vec<usize>),
}

/// The entries are in time order. A host has at most one end for each family of faults.
#[derive(Debug, Default)]
pub(super) struct Schedule(Vec<(Time, Scheduled)>);

impl Schedule {
    pub(super) fn add(&mut self, at: Time, start: NemesisAction, length: Duration) {
        self.insert(at, Scheduled::Start(start, length));
    }

    pub(super) fn due(&self) -> Option<Time> {
        self.0.first().map(|(at, _)| *at)
    }

    /// Removes the next action that is due by `now`.
    pub(super) fn take(&mut self, now: Time) -> Option<NemesisAction> {
        self.due().filter(|due| *due <= now)?;
        Some(match self.0.remove(0).1 {
            Scheduled::Start(action, length) => {
                self.add_end(now + length, action.transition.fault(), action.effect.hosts());
                action
            }
            Scheduled::End(fault, hosts) => {
                let is_related =
                    |entry: &Scheduled| matches!(entry, Scheduled::End(it, _) if it.family() == fault.family());
                if self.0.iter().any(|(_, entry)| is_related(entry)) { fault.end_on(hosts) } else { fault.end() }
            }
        })
    }

    /// A fault that replaces an earlier one also replaces its end. Otherwise a host with two faults gets the later end.
    fn add_end(&mut self, at: Time, fault: Fault, mut hosts: Vec<usize>) {
        let (family, has_hosts) = (fault.family(), !hosts.is_empty());
        self.0.retain_mut(|(other_at, entry)| match entry {
            Scheduled::End(other, other_hosts) if other.family() == family => {
                if family.replaces(family) || *other_at <= at {
                    other_hosts.retain(|host| !hosts.contains(host));
                } else {
                    hosts.retain(|host| !other_hosts.contains(host));
                }
                !other_hosts.is_empty()
            }
            Scheduled::Start(..) | Scheduled::End(..) => true,
        });
        let is_covered = has_hosts && hosts.is_empty();
        if !is_covered {
            hosts.sort_unstable();
            self.insert(at, Scheduled::End(fault, hosts));
        }
    }

    fn insert(&mut self, at: Time, entry: Scheduled) {
        self.0.insert(self.0.partition_point(|(other, _)| *other <= at), (at, entry));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::ScenarioAction;

    /// Returns the ends of two faults, each of which has a start and a length in milliseconds.
    fn ends(faults: [(u64, &str, u64); 2]) -> Vec<String> {
        let (mut schedule, nodes) = (Schedule::default(), ["n0", "n1"].map(str::to_owned));
        for (at, text, length) in faults {
            let Ok(ScenarioAction::Fault(action)) = ScenarioAction::parse(text, &nodes) else { panic!("{text}") };
            schedule.add(Time::from_millis(at), action, Duration::from_millis(length));
        }
        let step =
            |ms| Some(format!("{ms} {}", ScenarioAction::Fault(schedule.take(Time::from_millis(ms))?).to_text(&nodes)));
        (0..20).filter_map(step).skip(2).collect()
    }

    #[test]
    fn each_fault_lasts_until_its_own_end() {
        assert_eq!(ends([(0, "hold n0 > n1", 5), (2, "hold n1 > n0", 9)]), ["11 release"]);
        assert_eq!(ends([(0, "kill n0", 9), (2, "kill n0 n1", 1)]), ["3 start n1", "9 start"]);
        assert_eq!(ends([(0, "pause n0 n1", 5), (2, "pause n1", 9)]), ["5 resume n0", "11 resume"]);
        assert_eq!(ends([(0, "slow n0 1s", 9), (2, "slow n0 2s", 1)]), ["3 end-slow"]);
    }
}
