//! Finds operations that reported a key as missing after a write to that key was acknowledged. Maelstrom accepts such
//! operations, because it treats a read of nil as legal in every state and ignores failed operations.

use std::borrow::Cow;

use super::calls::pair;
use crate::check::interner::Interner;
use crate::edn::Value;
use crate::history::{History, Op, OpKind};

/// The error of an operation on a key that does not exist.
const MISSING: &str = "key-does-not-exist";

/// A key that went missing after it was written.
#[derive(Debug, Clone, PartialEq)]
pub struct Vanished {
    /// The register's key.
    pub key: Value,
    /// The index of the last write that was acknowledged before the first operation in `missing` was invoked.
    pub written: u64,
    /// The indices of the later operations that found the key missing.
    pub missing: Vec<u64>,
}

/// The writes to one key, and the operations that found it missing.
#[derive(Default)]
struct KeyActivity {
    /// The history positions at which writes were acknowledged.
    writes: Vec<usize>,
    /// The position of the last acknowledged write before the key first went missing.
    written: Option<usize>,
    missing: Vec<u64>,
    /// Whether a client tried to write nil, which would make a missing key legal.
    is_cleared: bool,
}

/// Returns the keys that an operation found missing after an acknowledged write, in order of first use. A key is
/// skipped if any client tried to write nil to it, because it may then be missing legally.
pub(super) fn find(history: &History) -> Vec<Vanished> {
    let mut keys = Interner::default();
    let mut activities: Vec<KeyActivity> = Vec::new();
    for (position, op) in history.client_ops() {
        let Some((key, argument)) = pair(&op.value) else { continue };
        let key_id = keys.intern(&key);
        if key_id == activities.len() {
            activities.push(KeyActivity::default());
        }
        activities[key_id].record(history, position, &argument);
    }

    let mut vanished = Vec::new();
    for (key, activity) in keys.values().iter().zip(activities) {
        if !activity.is_cleared
            && let Some(write_position) = activity.written
        {
            let written = history.ops()[write_position].index;
            vanished.push(Vanished { key: key.clone(), written, missing: activity.missing });
        }
    }
    vanished
}

impl KeyActivity {
    /// Records the invocation or completion at `position`. `argument` is its value without the key.
    fn record(&mut self, history: &History, position: usize, argument: &Value) {
        let op = &history.ops()[position];
        let new_value = match &*op.f {
            "write" => Some(Cow::Borrowed(argument)),
            "cas" => pair(argument).map(|(_, to)| to),
            _ => None,
        };
        if new_value.as_deref().is_some_and(Value::is_nil) {
            // Even an attempt to write nil may make a missing key legal.
            self.is_cleared = true;
        }
        if op.kind == OpKind::Invoke {
            return;
        }

        let Some(invocation) = history.partner(position) else { return };
        if op.kind == OpKind::Ok && new_value.is_some() {
            self.writes.push(position);
        }

        // A missing key is wrong only if a write was acknowledged before this operation began.
        let is_nil_read = op.f == "read" && op.kind == OpKind::Ok && argument.is_nil();
        let is_missing = is_nil_read || is_missing_key_error(op);
        if is_missing && let Some(write) = self.writes.iter().rfind(|write| **write < invocation) {
            self.written.get_or_insert(*write);
            self.missing.push(op.index);
        }
    }
}

/// Returns whether an operation failed because its key did not exist.
fn is_missing_key_error(op: &Op) -> bool {
    if op.kind != OpKind::Fail {
        return false;
    }
    let Some(error) = &op.error else { return false };
    // An error is either a name or a list that starts with one.
    let first = error.items().and_then(|mut parts| parts.next());
    let name = first.as_deref().unwrap_or(error);
    name.as_keyword().or_else(|| name.as_str()) == Some(MISSING)
}
