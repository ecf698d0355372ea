//! A map of bounded size that forgets the keys that have not been stored for the longest time.

use std::collections::HashMap;
use std::hash::Hash;

/// The number of recent keys that are always kept. The table holds up to twice as many, in about 40 MB for short facts.
pub(super) const KEPT_KEYS: usize = 50_000;

/// The keys are stored in two generations. When the young one is full, it replaces the old one.
#[derive(Debug)]
pub(super) struct KeyTable<K, V> {
    young: HashMap<K, V>,
    old: HashMap<K, V>,
    has_forgotten: bool,
}

impl<K, V> Default for KeyTable<K, V> {
    fn default() -> Self {
        Self { young: HashMap::new(), old: HashMap::new(), has_forgotten: false }
    }
}

impl<K: Hash + Eq, V> KeyTable<K, V> {
    pub(super) fn remove(&mut self, key: &K) -> Option<V> {
        self.young.remove(key).or_else(|| self.old.remove(key))
    }

    /// Stores a key that the table does not have.
    pub(super) fn insert(&mut self, key: K, value: V) {
        if self.young.len() == KEPT_KEYS {
            self.has_forgotten |= !self.old.is_empty();
            self.old = std::mem::take(&mut self.young);
        }
        self.young.insert(key, value);
    }

    pub(super) const fn has_forgotten(&self) -> bool {
        self.has_forgotten
    }
}
