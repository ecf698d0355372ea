//! Operations that found a key missing after a write to it was acknowledged. Maelstrom lets them pass: to it, a read of
//! nil fits every state, and an error says nothing of the register.

use super::calls::pair;
use crate::check::interner::Interner;
use crate::edn::Value;
use crate::history::{History, Op, OpKind};

/// The error of an operation on a key that does not exist.
const MISSING: &str = "key-does-not-exist";

/// A key that was written and then missing.
#[derive(Debug, Clone, PartialEq)]
pub struct Vanished {
    /// The key.
    pub key: Value,
    /// The index of the last acknowledgement of a write before the first of the following began.
    pub written: u64,
    /// The indices of the operations that began later and found nothing.
    pub missing: Vec<u64>,
}

/// What is known of a key.
#[derive(Default)]
struct Known {
    /// The positions of the acknowledgements of writes, and the last of them before the key was missing.
    writes: Vec<usize>,
    written: Option<usize>,
    missing: Vec<u64>,
    /// Whether nil may have been written, too.
    is_cleared: bool,
}

/// The keys that were missing after a write, in the order of their first operations.
pub(super) fn find(history: &History) -> Vec<Vanished> {
    let (mut keys, mut all) = (Interner::default(), Vec::<Known>::new());
    for (position, op) in history.client_ops() {
        let Some((key, value)) = pair(&op.value) else { continue };
        let id = keys.intern(&key);
        all.resize_with(keys.values().len(), Known::default);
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
        let is_missing = op.f == "read" && op.kind == OpKind::Ok && value.is_nil() || is_of_missing_key(op);
        if is_missing && let Some(written) = known.writes.iter().rfind(|written| **written < begin) {
            known.written.get_or_insert(*written);
            known.missing.push(op.index);
        }
    }
    let found = keys.values().iter().zip(all).filter(|(_, known)| !known.is_cleared && !known.missing.is_empty());
    let vanished = found.filter_map(|(key, Known { written, missing, .. })| {
        Some(Vanished { key: key.clone(), written: history.ops()[written?].index, missing })
    });
    vanished.collect()
}

/// Whether an operation failed since its key did not exist.
fn is_of_missing_key(op: &Op) -> bool {
    let Some(error) = op.error.as_ref().filter(|_| op.kind == OpKind::Fail) else { return false };
    let first = error.items().and_then(|mut parts| parts.next());
    let name = first.as_deref().unwrap_or(error);
    name.as_keyword().or_else(|| name.as_str()) == Some(MISSING)
}
