//! A record of the errors that a type has raised while it was deserialized, including those that it has discarded.
//!
//! An untagged enum discards the errors of its variants, and serde creates errors without access to the deserializer.
//! A thread-local record is therefore the only way in which [`probe`](super::probe) can see them.

use std::cell::Cell;

/// The keys of a body that hold IDs.
pub(super) const IDS: [&str; 2] = ["msg_id", "in_reply_to"];

/// A key that is not valid UTF-8.
pub(super) const NOT_TEXT: &[u8] = b"\xff";

/// A character that no variant's name ends with.
pub(super) const MISSPELLING: char = '\0';

/// Facts about a type, learned from the errors that it has raised since the last call of [`take`].
#[derive(Debug, Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "the clues are independent of each other")]
pub(super) struct Clues {
    /// Whether an error other than a mismatch was raised, which a key of the protocol may have caused.
    pub has_failed: bool,
    /// Whether a field was missing, or a value had another type than expected.
    pub has_mismatch: bool,
    /// The name of a field that a struct has refused to read twice.
    pub duplicate: Option<&'static str>,
    /// Whether a map has refused the key [`NOT_TEXT`].
    pub has_map: bool,
    /// Whether an enum has refused a name that is one of its variants, followed by [`MISSPELLING`].
    pub has_variant: bool,
    /// Whether an enum has refused a variant's name because its content was missing.
    pub needs_content: bool,
}

impl Clues {
    const NONE: Self = Self {
        has_failed: false,
        has_mismatch: false,
        duplicate: None,
        has_map: false,
        has_variant: false,
        needs_content: false,
    };
}

thread_local! {
    static CLUES: Cell<Clues> = const { Cell::new(Clues::NONE) };
}

/// Returns the record, and clears it.
pub(super) fn take() -> Clues {
    CLUES.replace(Clues::NONE)
}

/// Returns the record, and keeps it.
#[inline]
pub(super) fn peek() -> Clues {
    CLUES.get()
}

/// Clears the record.
#[inline]
pub(super) fn clear() {
    CLUES.set(Clues::NONE);
}

/// Changes the record.
pub(super) fn record(change: impl FnOnce(&mut Clues)) {
    let mut clues = CLUES.get();
    change(&mut clues);
    CLUES.set(clues);
}
