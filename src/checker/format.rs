//! Versioning for files that another release of gloomers may have written: journals, shard reports, corpora and
//! scenarios.
//!
//! Each file records its format version, and a file with a newer version is rejected. Unknown keys are ignored and
//! reported to the user. In a journal, only the first line is checked for unknown keys.

use serde::de::{Deserialize, Deserializer, Error as _};
use serde::{Serialize, Serializer};
use serde_json::Value;

use crate::quote::quote;

/// The version field of a file, which is always written as `NEWEST`. With `#[serde(default)]`, a file without this
/// field is read as version 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Version<const NEWEST: u64>;

impl<const NEWEST: u64> Version<NEWEST> {
    /// Checks that this release can read format version `found`.
    ///
    /// # Errors
    /// Fails if `found` is newer than `NEWEST`.
    pub const fn check(found: u64) -> Result<Self, NewerVersion> {
        if found <= NEWEST { Ok(Self) } else { Err(NewerVersion { found, newest: NEWEST }) }
    }
}

/// The error for a file whose format is newer than this release can read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("it was written by a later version of gloomers (format {found}; this version reads up to {newest})")]
pub struct NewerVersion {
    found: u64,
    newest: u64,
}

impl<const NEWEST: u64> Serialize for Version<NEWEST> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(NEWEST)
    }
}

impl<'de, const NEWEST: u64> Deserialize<'de> for Version<NEWEST> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::check(u64::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}

/// Returns a note that lists the keys in `file` that are missing from `read`, its deserialized form. Returns `None` if
/// there are no such keys.
pub fn unknown_keys_note(file: &Value, read: &impl Serialize) -> Option<String> {
    let mut keys = Vec::new();
    collect_unknown_keys(file, &serde_json::to_value(read).ok()?, "", &mut keys);
    ignored_keys_note(&keys)
}

/// Returns the note that lists these unknown keys, if there are any.
pub fn ignored_keys_note(keys: &[String]) -> Option<String> {
    if keys.is_empty() {
        return None;
    }
    Some(format!("ignoring keys unknown to this version of gloomers: {}", quote(&keys.join(", "))))
}

/// Adds the path of each key that `file` has and `known` lacks, such as `steps.2.by`. Array elements count from 1.
fn collect_unknown_keys(file: &Value, known: &Value, prefix: &str, paths: &mut Vec<String>) {
    match (file, known) {
        (Value::Object(members), Value::Object(known_members)) => {
            for (key, value) in members {
                match known_members.get(key) {
                    Some(known_value) => collect_unknown_keys(value, known_value, &format!("{prefix}{key}."), paths),
                    None => paths.push(format!("{prefix}{key}")),
                }
            }
        }
        (Value::Array(items), Value::Array(known_items)) => {
            for (number, (item, known_item)) in (1..).zip(items.iter().zip(known_items)) {
                collect_unknown_keys(item, known_item, &format!("{prefix}{number}."), paths);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;
    use serde_json::json;

    use super::*;

    #[derive(Debug, Serialize, Deserialize)]
    struct File {
        #[serde(default)]
        version: Version<2>,
        steps: Vec<Step>,
    }

    #[derive(Debug, Serialize, Deserialize)]
    struct Step {
        at: u64,
    }

    #[test]
    fn only_files_in_a_newer_format_are_rejected() {
        let read = |text: &str| serde_json::from_str::<File>(text).map_err(|error| error.to_string());
        for text in [r#"{"steps":[]}"#, r#"{"version":1,"steps":[]}"#, r#"{"version":2,"steps":[]}"#] {
            let file = read(text).expect(text);
            assert_eq!(serde_json::to_string(&file).expect("the value is serializable"), r#"{"version":2,"steps":[]}"#);
        }
        // The version error takes precedence over errors in later fields.
        let why = read(r#"{"version":3,"steps":"none"}"#).expect_err("the format is newer");
        assert!(why.contains("later version of gloomers (format 3; this version reads up to 2)"), "{why}");
    }

    #[test]
    fn unknown_keys_are_reported_with_their_paths() {
        let file = json!({ "version": 2, "steps": [{ "at": 1 }, { "at": 2, "by": "n1" }], "title": 1 });
        let read: File = serde_json::from_value(file.clone()).expect("the known keys are valid");
        let sentence = unknown_keys_note(&file, &read).expect("two keys are unknown");
        assert!(sentence.ends_with(": steps.2.by, title"), "{sentence}");
        assert_eq!(unknown_keys_note(&json!({ "steps": [] }), &File { version: Version, steps: Vec::new() }), None);
    }
}
