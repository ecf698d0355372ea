//! One message, and the contenders that parse or write it.

/// A row of the table in `benches/README.md`.
pub(super) struct Case {
    pub(super) name: String,
    pub(super) line_length: usize,
    pub(super) contenders: Vec<Contender>,
}

/// One way to parse or write the message. Its result has already been checked.
pub(super) struct Contender {
    pub(super) name: &'static str,
    /// Parses or writes the message the given number of times.
    pub(super) run: Box<dyn FnMut(u64)>,
}
