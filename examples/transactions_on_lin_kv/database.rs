//! An in-memory key-value store that executes transactions. Keys and values are stored as JSON text.

use std::collections::BTreeMap;

use gossip_gloomers::wire::{Json, MAX_REPLY};

/// An upper bound on the JSON size of a micro-operation, excluding its key and value, in bytes.
const OVERHEAD: usize = 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OpKind {
    Read,
    Write,
    Append,
}

/// A single read, write or append within a transaction.
#[derive(Debug, Clone)]
pub(super) struct MicroOp {
    kind: OpKind,
    key: Box<str>,
    value: Box<str>,
}

impl MicroOp {
    /// Returns the combined size of the key and the value, in bytes.
    pub(super) const fn bytes(&self) -> usize {
        self.key.len() + self.value.len()
    }

    /// Appends this micro-operation to the open JSON array in `out`, with `value` as its value.
    fn write(&self, value: &str, out: &mut Vec<u8>) {
        let name = match self.kind {
            OpKind::Read => "r",
            OpKind::Write => "w",
            OpKind::Append => "append",
        };
        if !out.ends_with(b"[") {
            out.push(b',');
        }
        for part in ["[\"", name, "\",", &self.key, ",", value, "]"] {
            out.extend_from_slice(part.as_bytes());
        }
    }
}

/// Parses the micro-operations of a transaction or batch. Returns `None` if the input is malformed.
pub(super) fn micro_ops(txn: Json<'_>) -> Option<Vec<MicroOp>> {
    let micro_op = |op: Json<'_>| {
        let mut parts = op.items()?;
        let (f, key, value) = (parts.next()?, parts.next()?, parts.next()?);
        let kind = match f.as_str()? {
            "r" => OpKind::Read,
            "w" => OpKind::Write,
            "append" => OpKind::Append,
            _ => return None,
        };
        parts.next().is_none().then(|| MicroOp { kind, key: text(key), value: text(value) })
    };
    txn.items()?.map(micro_op).collect()
}

fn text(value: Json<'_>) -> Box<str> {
    let mut text = Vec::new();
    value.write(&mut text);
    String::from_utf8_lossy(&text).into()
}

/// Serializes the writes and appends in `ops` as elements of a JSON array. `out` must already contain the opening `[`.
pub(super) fn write_changes(ops: &[MicroOp], out: &mut Vec<u8>) {
    for op in ops.iter().filter(|op| op.kind != OpKind::Read) {
        op.write(&op.value, out);
    }
}

/// Maps keys to values. Keys are compared as JSON text, so `1` and `"1"` are different keys.
#[derive(Debug, Default)]
pub(super) struct Database(BTreeMap<Box<str>, Box<str>>);

impl Database {
    /// Executes a transaction and returns its results as JSON. Returns `None` if the results would exceed
    /// [`MAX_REPLY`]; the writes take effect in either case.
    pub(super) fn apply(&mut self, ops: &[MicroOp]) -> Option<Vec<u8>> {
        let mut out = vec![b'['];
        let mut fits = true;
        for op in ops {
            let value = match op.kind {
                OpKind::Read => self.0.get(&op.key).map_or("null", |value| value),
                OpKind::Write => {
                    self.0.insert(op.key.clone(), op.value.clone());
                    &op.value
                }
                OpKind::Append => {
                    self.append(op);
                    &op.value
                }
            };
            fits &= out.len() + op.key.len() + value.len() < MAX_REPLY - OVERHEAD;
            if fits {
                op.write(value, &mut out);
            }
        }
        out.push(b']');
        fits.then_some(out)
    }

    fn append(&mut self, MicroOp { key, value, .. }: &MicroOp) {
        let list = match self.0.get(key).and_then(|list| list.strip_suffix(']')) {
            Some("[") | None => format!("[{value}]"),
            Some(open) => format!("{open},{value}]"),
        };
        self.0.insert(key.clone(), list.into());
    }
}
