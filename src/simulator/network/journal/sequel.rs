//! The sequel of a journal records the checks that follow the history. Most runs discard it.

use gossip_gloomers_runtime::time::Time;

use super::{Fate, Journal, Slot};

/// A sequel's changes to the messages that were in flight when it began.
#[derive(Debug, Clone, Default)]
pub(super) struct EarlierMessages {
    /// The number of slots that belong to the earlier journal.
    pub(super) count: usize,
    pub(super) duplicated: Vec<Slot>,
    pub(super) fates: Vec<(Slot, Time, Fate)>,
}

impl Journal {
    /// Returns an empty journal that continues this one, within the same limits.
    pub(crate) fn sequel(&self) -> Self {
        Self {
            is_sequel: true,
            earlier: EarlierMessages { count: self.records.len(), ..EarlierMessages::default() },
            truncated_at: self.truncated_at,
            clients: self.clients,
            servers: self.servers,
            links: self.links.clone(),
            ..Self::default()
        }
    }

    /// Adds everything that the network has recorded in this journal's sequel.
    pub(crate) fn append(&mut self, sequel: Self) {
        assert_eq!(sequel.earlier.count, self.records.len(), "the sequel belongs to another journal");
        for slot in sequel.earlier.duplicated {
            self.duplicate(slot);
        }
        for (slot, at, fate) in sequel.earlier.fates {
            self.settle(slot, at, fate);
        }

        self.records.extend(sequel.records);
        self.choices.extend(sequel.choices);
        self.step_effects.extend(sequel.step_effects);
        self.requests.extend(sequel.requests);
        self.ignored.extend(sequel.ignored);
        self.ignored.truncate(super::MAX_IGNORED);
        self.mutes.extend(sequel.mutes);
        self.threads.extend(sequel.threads);

        self.truncated_at = sequel.truncated_at;
        self.clients = sequel.clients;
        self.servers = sequel.servers;
        self.links = sequel.links;
    }
}
