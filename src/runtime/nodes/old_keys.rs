//! Finds keys that releases up to `a52af363` kept apart, although they are equal objects.

use std::collections::BTreeMap;

use crate::storage::Stored;
use crate::wire::{ErrorText, sort_objects};

/// Returns whether the data may hold an object. Most data does not, and need not be decoded for a check.
pub(super) fn may_have_objects(stored: &Stored) -> bool {
    stored.snapshot.as_deref().into_iter().chain(stored.records()).any(|text| text.contains(&b'{'))
}

/// Checks that the JSON texts in `keys` stay distinct once their objects have sorted keys. A text may occur repeatedly.
///
/// # Errors
/// Names two texts of the same key. Each has a value of its own, and the node cannot know which one to keep.
pub(super) fn check_distinct<'a>(keys: impl Iterator<Item = &'a [u8]>) -> Result<(), String> {
    let mut by_sorted_text = BTreeMap::new();
    for key in keys.filter(|key| key.contains(&b'{')) {
        let first = *by_sorted_text.entry(sort_objects(key)).or_insert(key);
        if first != key {
            let [first, second] = [first, key].map(|text| ErrorText(&String::from_utf8_lossy(text)).to_string());
            return Err(format!(
                "the log of an earlier release has writes to the keys {first} and {second}, which are now equal; run \
                 that release until its nodes have caught up, and if both keys still exist, copy the values that you \
                 need into new directories"
            ));
        }
    }
    Ok(())
}
