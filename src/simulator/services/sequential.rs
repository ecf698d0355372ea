//! seq-kv: all callers see the writes in the same order, but possibly late (protocol §8.3).
//!
//! Each write creates a new version of the whole store. A request is first tried on a random version between the last
//! one that its caller saw and the newest. If the request leaves that version unchanged, the reply from that version is
//! returned. Otherwise the request is applied to the newest version. The last 32 versions are kept in a ring buffer,
//! and an older version number refers to the version that has overwritten its slot.
//!
//! Consecutive versions differ in at most one key, so the ring is stored as the recent values of each key.

use std::collections::{BTreeMap, VecDeque};

use chacha20::ChaCha8Rng;
use gossip_gloomers_runtime::time::Time;
use rand::RngExt as _;

use super::StaleRead;
use super::request::{JsonText, Operation, Reply, ServiceRequest};

/// The number of versions in the ring buffer.
const RING_SIZE: u64 = 32;

#[derive(Debug, Default)]
pub(super) struct Sequential {
    /// The newest version number. Version 0 is the empty store.
    last: u64,
    /// The last version that each caller saw.
    seen: BTreeMap<Box<str>, u64>,
    /// The recent values of each key, oldest first, each with the version that wrote it.
    keys: BTreeMap<String, Vec<(u64, JsonText)>>,
    /// The creation times of the versions in the ring, oldest first. The empty store has no entry.
    created: VecDeque<Time>,
    /// For each caller, the keys whose last read was stale.
    stale: BTreeMap<Box<str>, BTreeMap<String, StaleRead>>,
}

impl Sequential {
    pub(super) fn handle(
        &mut self,
        caller: &str,
        request: &ServiceRequest,
        now: Time,
        staleness: &mut Option<u64>,
        rng: &mut ChaCha8Rng,
    ) -> Reply {
        let first = self.seen.get(caller).copied().unwrap_or(0);
        let planned = staleness.map(|writes| self.last.saturating_sub(writes).max(first));
        let picked = planned.unwrap_or_else(|| rng.random_range(first..=self.last));
        *staleness = Some(self.last - picked);
        let state = self.last - (self.last - picked) % RING_SIZE;
        let current = self.at(&request.key, state);
        let (written, reply) = request.operation.apply(current, true);
        if written.is_none_or(|written| current.is_some_and(|current| current.same(&written))) {
            self.seen.insert(caller.into(), picked);
            if matches!(request.operation, Operation::Read) {
                self.note_read(caller, &request.key, state, now);
            }
            return reply;
        }
        let (written, reply) = request.operation.apply(self.at(&request.key, self.last), true);
        self.last += 1;
        self.created.push_back(now);
        if self.created.len() as u64 > RING_SIZE {
            self.created.pop_front();
        }
        self.seen.insert(caller.into(), self.last);
        if let Some(value) = written {
            self.change(&request.key, value);
        }
        reply
    }

    /// Returns one stale read per caller. If several keys were stale, returns the read of the oldest version, with the
    /// sum of their shortfalls.
    pub(super) fn stale_reads(&self) -> impl Iterator<Item = (&str, StaleRead)> {
        let oldest = |keys: &BTreeMap<String, StaleRead>| {
            let shortfall = keys.values().try_fold(0_i64, |sum, read| sum.checked_add(read.shortfall?));
            keys.values().min_by_key(|read| read.state).map(|oldest| StaleRead { shortfall, ..*oldest })
        };
        self.stale.iter().filter_map(move |(caller, keys)| Some((&**caller, oldest(keys)?)))
    }

    fn note_read(&mut self, caller: &str, key: &str, state: u64, now: Time) {
        let newest = self.keys.get(key).and_then(|values| values.last()).map_or(0, |(since, _)| *since);
        let ring = self.last - self.created.len() as u64;
        let created = usize::try_from(state.wrapping_sub(ring + 1)).ok().and_then(|place| self.created.get(place));
        let number = |state| self.at(key, state).map_or(Some(0), JsonText::as_int);
        let shortfall = number(self.last).zip(number(state)).and_then(|(newest, read)| newest.checked_sub(read));
        let read = StaleRead { state: created.copied().unwrap_or(Time::ZERO), read: now, shortfall };
        let stale_keys = self.stale.entry(caller.into()).or_default();
        if newest > state {
            stale_keys.insert(key.to_owned(), read);
        } else {
            stale_keys.remove(key);
        }
    }

    /// Returns a key's value in the given version.
    fn at(&self, key: &str, state: u64) -> Option<&JsonText> {
        let values = self.keys.get(key)?;
        values.iter().rev().find(|(since, _)| *since <= state).map(|(_, value)| value)
    }

    /// Sets a key's value in the newest version, and drops the values that no version in the ring contains.
    fn change(&mut self, key: &str, value: JsonText) {
        let values = self.keys.entry(key.to_owned()).or_default();
        values.push((self.last, value));
        let oldest = self.last.saturating_sub(RING_SIZE - 1);
        let obsolete = values.iter().rposition(|(since, _)| *since <= oldest).unwrap_or(0);
        values.drain(..obsolete);
    }
}
