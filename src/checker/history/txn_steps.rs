//! Reads the steps of a transaction, such as `[[:r 1 nil] [:append 1 5]]`, without copying them.

use crate::edn::Value;

/// One step of a transaction, which Jepsen calls a micro-operation.
#[derive(Debug, Clone, Copy)]
pub struct TxnStep<'a> {
    /// The function: `:r`, `:w` or `:append`.
    pub f: &'a Value,
    /// The key that the step reads or writes.
    pub key: &'a Value,
    /// The value that was read, written or appended. A read has `nil` until its transaction completes.
    pub value: &'a Value,
}

impl<'a> TxnStep<'a> {
    /// Reads a step. Returns `None` unless it has three parts.
    pub fn parse(step: &'a Value) -> Option<Self> {
        let [f, key, value] = elements(step) else { return None };
        Some(Self { f, key, value })
    }

    /// Returns whether the step reads its key.
    pub fn is_read(&self) -> bool {
        self.f.as_keyword() == Some("r")
    }

    /// Returns whether the step writes its key or appends to it.
    pub fn is_write(&self) -> bool {
        !self.is_read()
    }
}

/// Returns the steps in the value of a `txn` operation. Malformed steps are skipped; the checker reports them.
pub fn txn_steps(transaction: &Value) -> impl Iterator<Item = TxnStep<'_>> {
    elements(transaction).iter().filter_map(TxnStep::parse)
}

fn elements(value: &Value) -> &[Value] {
    if let Value::Vector(items) | Value::List(items) | Value::Set(items) = value { items } else { &[] }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_and_writes_are_told_apart_and_malformed_steps_are_skipped() {
        let transaction = crate::edn::read("[[:r 1 nil] [:w 2] 7 [:append 3 4] (:w 5 6)]").expect("EDN");
        let steps: Vec<_> = txn_steps(&transaction).map(|step| (step.is_write(), step.key.as_int())).collect();
        assert_eq!(steps, [(false, Some(1)), (true, Some(3)), (true, Some(5))]);
    }
}
