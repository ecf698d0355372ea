//! Describes every system call once. The seccomp filter, the dispatch, the log and the reference page are derived from
//! this table. A call that is not in the table is trapped, refused and noted.
//!
//! A call that concerns only files has a method of `Files` as its handler. Every other handler is a method of `Tracer`,
//! because it may have to wake or park threads.

mod row;
mod table;

use std::sync::LazyLock;

pub(crate) use row::{Argument, CALL_WORK, Support, Syscall, Test, Trap};

/// The rows of this architecture's system calls, indexed by number.
static BY_NUMBER: LazyLock<Vec<Option<&Syscall>>> = LazyLock::new(|| {
    let mut rows: Vec<Option<&Syscall>> = Vec::new();
    for row in table::TABLE.iter().flat_map(|(_, rows)| *rows) {
        let Some(number) = row.signature.number().map(usize::from) else { continue };
        rows.resize(rows.len().max(number + 1), None);
        assert!(rows[number].is_none(), "two system calls have the number {number}");
        rows[number] = Some(row);
    }
    rows
});

/// Returns the row of the system call with this number.
pub(crate) fn find(number: i64) -> Option<&'static Syscall> {
    *BY_NUMBER.get(usize::try_from(number).ok()?)?
}

/// Returns the row for each number from 0 to the highest known one.
pub(super) fn by_number() -> &'static [Option<&'static Syscall>] {
    &BY_NUMBER
}

/// Returns the name of a system call, or a description with its number if it is unknown.
pub(crate) fn name(number: i64) -> String {
    match find(number) {
        Some(row) => row.signature.name.to_owned(),
        None => format!("system call {number}"),
    }
}

#[cfg(test)]
mod tests;
