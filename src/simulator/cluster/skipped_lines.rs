//! Counts the facts and the assertions that could not be read.

/// One or more lines that were skipped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SkippedLines {
    pub(super) count: usize,
    /// A description of the first line and of its problem.
    pub(super) first: String,
}

impl SkippedLines {
    /// Counts another line. `describe` is called only for the first one.
    pub(super) fn add(skipped: &mut Option<Self>, describe: impl FnOnce() -> String) {
        match skipped {
            Some(lines) => lines.count += 1,
            None => *skipped = Some(Self { count: 1, first: describe() }),
        }
    }
}
