//! Assigns dense IDs to values, in order of first appearance.

use std::collections::HashMap;
use std::ops::Index;

use crate::edn::{Identity, Value};

/// Non-negative integers below this limit are looked up in a table instead of a hash map, because workloads generate
/// their values by counting up from zero. A full table uses 4 MB.
const TABLE_SIZE: usize = 1 << 20;

/// Marks an unused table entry.
const NONE: u32 = u32::MAX;

/// A two-way mapping between values and their IDs.
#[derive(Debug, Default)]
pub(super) struct Interner {
    values: Vec<Value>,
    /// The ID of each small integer, or [`NONE`].
    small: Vec<u32>,
    others: HashMap<Identity, usize>,
}

impl Interner {
    /// Returns the ID of `value`, assigning the next free ID if the value is new.
    pub(super) fn intern(&mut self, value: &Value) -> usize {
        if let Some(id) = self.id_of(value) {
            return id;
        }

        let id = self.values.len();
        self.values.push(value.clone());

        // Small integers index a table directly, which avoids hashing. The table holds only IDs that fit in a `u32` and
        // differ from `NONE`, its mark for an unused entry. All other values go into the hash map.
        if let Some(index) = value.as_int().and_then(table_index)
            && let Ok(entry) = u32::try_from(id)
            && entry != NONE
        {
            if self.small.len() <= index {
                self.small.resize(index + 1, NONE);
            }
            self.small[index] = entry;
        } else {
            self.others.insert(value.identity(), id);
        }
        id
    }

    /// Returns the values in the order of their IDs.
    pub(super) fn values(&self) -> &[Value] {
        &self.values
    }

    /// Returns the ID of `value`, if it has one.
    pub(super) fn id_of(&self, value: &Value) -> Option<usize> {
        if let Value::Int(int) = value { self.id_of_int(*int) } else { self.others.get(&value.identity()).copied() }
    }

    /// Returns the ID of an integer, if it has one.
    #[inline]
    pub(super) fn id_of_int(&self, int: i64) -> Option<usize> {
        if let Some(index) = table_index(int) {
            return self.small.get(index).filter(|id| **id != NONE).map(|id| *id as usize);
        }
        // Avoid computing an identity that cannot be found.
        if self.others.is_empty() {
            return None;
        }
        self.others.get(&Value::Int(int).identity()).copied()
    }
}

impl Index<usize> for Interner {
    type Output = Value;

    fn index(&self, id: usize) -> &Value {
        &self.values[id]
    }
}

#[inline]
fn table_index(int: i64) -> Option<usize> {
    usize::try_from(int).ok().filter(|index| *index < TABLE_SIZE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_values_share_an_id_and_ids_are_dense() {
        let mut ids = Interner::default();
        let values = [Value::Int(5), Value::Int(-1), Value::Int(1 << 40), Value::str("5"), Value::ints(vec![5])];
        for (id, value) in values.iter().enumerate() {
            assert_eq!(ids.id_of(value), None);
            assert_eq!(ids.intern(value), id);
            assert_eq!(ids.intern(value), id);
            assert_eq!(ids.id_of(value), Some(id));
        }
        assert_eq!(ids.id_of_int(-1), Some(1));
        assert_eq!(ids.id_of(&Value::Vector(vec![Value::Int(5)])), Some(4));
        assert_eq!(ids.id_of(&Value::Float(5.0)), None);
    }
}
