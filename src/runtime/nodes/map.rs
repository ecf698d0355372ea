//! A map from JSON text to values, which grows without long pauses.
//!
//! The hash table grows one segment at a time. The keys and the values are in vectors, like the replicated log. A large
//! vector doubles quickly, because the allocator remaps its pages instead of copying them.

use std::hash::{BuildHasher as _, Hasher as _};
use std::num::NonZeroU32;

use foldhash::fast::FixedState;

use super::index::Index;

/// A map whose entries are numbered from 0 in the order of their insertion. Nothing is ever removed.
#[derive(Debug, Default)]
pub(super) struct Map<V> {
    /// One more than the number of each entry, by the hash of its key.
    index: Index,
    keys: Keys,
    values: Vec<V>,
}

/// The keys of all entries.
#[derive(Debug, Default)]
struct Keys {
    texts: Vec<u8>,
    /// For each entry, the offset in `texts` at which its key ends.
    ends: Vec<usize>,
}

impl Keys {
    #[inline]
    fn get(&self, number: usize) -> &[u8] {
        let start = if number == 0 { 0 } else { self.ends[number - 1] };
        &self.texts[start..self.ends[number]]
    }

    #[inline]
    fn push(&mut self, key: &[u8]) {
        self.texts.extend_from_slice(key);
        self.ends.push(self.texts.len());
    }
}

impl<V> Map<V> {
    /// Returns the number of the entry with this key.
    #[inline]
    pub(super) fn find(&self, key: &[u8]) -> Option<usize> {
        let has_key = |candidate| self.keys.get(entry_number(candidate)) == key;
        self.index.find(hash(key), has_key).map(entry_number)
    }

    /// Returns the value of the entry with this key.
    #[inline]
    pub(super) fn get(&self, key: &[u8]) -> Option<&V> {
        self.find(key).map(|number| &self.values[number])
    }

    /// Returns the number of the entry with this key. If there is none, inserts the default value.
    ///
    /// # Panics
    /// Panics if the map holds 2^32 - 1 entries.
    #[inline]
    pub(super) fn find_or_insert(&mut self, key: &[u8]) -> usize
    where
        V: Default,
    {
        let new_number = self.values.len();
        let has_key = |candidate| self.keys.get(entry_number(candidate)) == key;
        if let Some(existing) = self.index.find_or_insert(hash(key), has_key, index_value(new_number)) {
            return entry_number(existing);
        }

        self.keys.push(key);
        self.values.push(V::default());
        new_number
    }

    /// Returns the number of entries.
    pub(super) const fn len(&self) -> usize {
        self.values.len()
    }
}

impl<V> std::ops::Index<usize> for Map<V> {
    type Output = V;

    fn index(&self, number: usize) -> &V {
        &self.values[number]
    }
}

impl<V> std::ops::IndexMut<usize> for Map<V> {
    fn index_mut(&mut self, number: usize) -> &mut V {
        &mut self.values[number]
    }
}

/// Returns the number of the entry that a value of the index refers to.
const fn entry_number(value: NonZeroU32) -> usize {
    value.get() as usize - 1
}

/// Returns the value by which the index refers to an entry. The index cannot hold zero.
#[inline]
fn index_value(entry_number: usize) -> NonZeroU32 {
    u32::try_from(entry_number + 1).ok().and_then(NonZeroU32::new).expect("entries have 32-bit numbers")
}

/// Hashes a key. Not resistant to deliberate collisions.
#[inline]
fn hash(key: &[u8]) -> u32 {
    let mut hasher = FixedState::default().build_hasher();
    hasher.write(key);
    (hasher.finish() >> u32::BITS) as u32
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn entries_are_numbered_in_the_order_of_their_insertion(keys in prop::collection::vec(0..150_usize, 0..200)) {
            let mut map = Map::<u32>::default();
            let mut model = BTreeMap::new();
            // The keys are prefixes of each other, and one is empty.
            for key in keys.into_iter().map(|length| &[b'7'; 150][..length]) {
                prop_assert_eq!(map.find(key).zip(map.get(key).copied()), model.get(key).copied());
                let number = map.find_or_insert(key);
                let next = model.len();
                map[number] += 1;
                model.entry(key).or_insert((next, 0)).1 += 1;
                prop_assert_eq!((number, map[number]), model[key]);
            }
        }
    }

    #[test]
    fn keys_with_the_same_hash_are_distinct() {
        let mut seen = BTreeMap::new();
        let mut keys = (0_u32..).map(|number| number.to_string().into_bytes());
        let collision = keys.find_map(|key| Some([seen.insert(hash(&key), key.clone())?, key]));
        let keys = collision.expect("a hash has 32 bits");

        let mut map = Map::<()>::default();
        assert_eq!(keys.each_ref().map(|key| map.find_or_insert(key)), [0, 1]);
        assert_eq!(keys.each_ref().map(|key| map.find(key)), [Some(0), Some(1)]);
    }

    #[test]
    fn probe_sequences_are_short() {
        let keys: [fn(u64) -> String; 3] = [|n| n.to_string(), |n| (n << 40).to_string(), |n| format!("\"text {n}\"")];
        for key in keys {
            let mut map = Map::<()>::default();
            (0..1 << 15).for_each(|number| _ = map.find_or_insert(key(number).as_bytes()));
            assert!(map.index.displacement() < 1.0, "{} with keys like {}", map.index.displacement(), key(7));
        }
    }
}
