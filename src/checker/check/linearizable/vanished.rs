//! Finds operations that reported a key as missing after a write to that key was acknowledged. Maelstrom accepts such
//! operations, because it treats a read of nil as legal in every state and ignores failed operations.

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

/// Returns the keys that went missing after a write, in order of first use.
pub(super) fn find(history: &History) -> Vec<Vanished> {
    let (mut keys, mut all) = (Interner::default(), Vec::<KeyActivity>::new());
    for (position, op) in history.client_ops() {
        let Some((key, value)) = pair(&op.value) else { continue };
        let id = keys.intern(&key);
        all.resize_with(keys.values().len(), KeyActivity::default);
        let known = &mut all[id];
        let sets = match &*op.f {
            "write" => Some(value.is_nil()),
            "cas" => pair(&value).map(|(_, to)| to.is_nil()),
            _ => None,
        };
        known.is_cleared |= sets == Some(true);
        let Some(begin) = history.partner(position).filter(|_| op.kind != OpKind::Invoke) else { continue };
        if op.kind == OpKind::Ok && sets == Some(false) {
            known.writes.push(position);
        }
        let is_missing = op.f == "read" && op.kind == OpKind::Ok && value.is_nil() || is_missing_key_error(op);
        if is_missing && let Some(written) = known.writes.iter().rfind(|written| **written < begin) {
            known.written.get_or_insert(*written);
            known.missing.push(op.index);
        }
    }
    let found = keys.values().iter().zip(all).filter(|(_, known)| !known.is_cleared && !known.missing.is_empty());
    let vanished = found.filter_map(|(key, KeyActivity { written, missing, .. })| {
        Some(Vanished { key: key.clone(), written: history.ops()[written?].index, missing })
    });
    vanished.collect()
}

/// Returns whether an operation failed because its key did not exist.
fn is_missing_key_error(op: &Op) -> bool {
    let Some(error) = op.error.as_ref().filter(|_| op.kind == OpKind::Fail) else { return false };
    let first = error.items().and_then(|mut parts| parts.next());
    let name = first.as_deref().unwrap_or(error);
    name.as_keyword().or_else(|| name.as_str()) == Some(MISSING)
}
