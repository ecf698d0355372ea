//! A record of the errors that a type has raised while it was deserialized, including those that it has discarded.
//!
//! An untagged enum discards the errors of its variants, and serde creates errors without access to the deserializer.
//! A thread-local record is therefore the only way in which [`probe`](super::probe) can see them.

use std::cell::Cell;

/// The keys of a body that hold IDs.
pub(super) const IDS: [&str; 2] = ["msg_id", "in_reply_to"];

/// A character that no variant's name ends with.
pub(super) const MISSPELLING: char = '\0';

/// What the errors since the last call of [`take`] reveal.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Clues {
    /// Whether an error was raised that a key of the protocol may have caused.
    pub has_failed: bool,
    /// The index in [`IDS`] of a key that a struct has refused to read twice.
    pub duplicate_id: Option<usize>,
    /// Whether an enum has refused a name that is one of its variants, followed by [`MISSPELLING`].
    pub has_variant: bool,
    /// Whether an enum has refused a variant's name because its content was missing.
    pub needs_content: bool,
}

thread_local! {
    static CLUES: Cell<Clues> =
        const { Cell::new(Clues { has_failed: false, duplicate_id: None, has_variant: false, needs_content: false }) };
}

/// Returns the record, and clears it.
pub(super) fn take() -> Clues {
    CLUES.take()
}

/// Changes the record.
pub(super) fn record(change: impl FnOnce(&mut Clues)) {
    let mut clues = CLUES.get();
    change(&mut clues);
    CLUES.set(clues);
}
