//! A write-ahead log for the state that must survive when a node is killed.
//!
//! A node appends records while it handles messages. At the end of each wake-up, its host makes them durable with a
//! single sync, before it writes any message from that wake-up ([`Storage::commit`]). After a restart, the node
//! receives its records as [`Stored`]. From time to time, the node replaces the records with a snapshot of its state.
//!
//! A data directory contains log segments (`00000000000000000042.log`) and a snapshot
//! (`00000000000000000042.snapshot`), which covers all batches with a lower sequence number. The `owner` file
//! identifies the node and cluster that the directory belongs to. An incomplete batch at the end of the log is
//! discarded. Any other corruption is reported as an error with the file name and offset.
//!
//! A batch is written only after the previous one is durable. Invalid bytes are therefore an incomplete write if no
//! valid batch follows them, and corruption otherwise.
//!
//! A node keeps its state in memory, so it needs neither an index nor queries. Embedded databases such as redb and
//! fjall each take longer to build than the whole runtime. `benches/README.md` has a command that compares them.
//!
//! The log maintains these invariants:
//!
//! - Batches have consecutive sequence numbers within a segment, and each is durable before the next is written.
//! - A batch of records is never empty, because an empty batch seals its segment. A sealed segment is never reopened.
//! - A file is removed only after the snapshot that replaces it is durable.

mod directory;
mod files;
mod format;
#[cfg(feature = "simulation")]
mod memory;
#[cfg(test)]
mod tests;

use std::fmt;
use std::path::PathBuf;

use serde::de::DeserializeOwned;

use crate::wire::{Quote, record};

pub use directory::{SEGMENT, Storage};
pub use format::MAX_BATCH;
#[cfg(feature = "simulation")]
#[doc(hidden)]
pub use memory::MemoryLog;

/// The data that a node persists during one wake-up.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Batch {
    claim: Option<Claim>,
    snapshot: Option<Vec<u8>>,
    records: format::Records,
}

/// A node's request to become the owner of the data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Claim {
    owner: String,
    /// Whether this kind of node could have written the existing data.
    is_compatible: bool,
}

impl Batch {
    /// Returns whether there is nothing to store.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.snapshot.is_none() && self.records.bytes.is_empty()
    }

    /// Appends a record.
    ///
    /// # Panics
    /// Panics if the record is 4 GiB or longer. A shorter record that exceeds [`MAX_BATCH`] makes the commit fail.
    pub fn push(&mut self, record: &[u8]) {
        self.records.push(record);
    }

    /// Replaces all previous data, including that of earlier batches, with a snapshot.
    pub fn replace(&mut self, snapshot: Vec<u8>) {
        self.snapshot = Some(snapshot);
        self.records.bytes.clear();
    }

    /// Turns a pending snapshot into the first record of this batch, so that earlier batches are kept.
    pub(crate) fn demote_snapshot(&mut self) {
        if let Some(state) = self.snapshot.take() {
            let later = std::mem::take(&mut self.records);
            self.records.push(&state);
            self.records.bytes.extend_from_slice(&later.bytes);
        }
    }

    /// Claims the directory for `owner` at the next commit. The commit fails if the directory has a different owner, or
    /// if it has no owner and `is_compatible` is false.
    pub(crate) fn claim(&mut self, owner: String, is_compatible: bool) {
        self.claim = Some(Claim { owner, is_compatible });
    }

    /// Returns the records appended so far.
    pub(crate) fn records(&self) -> impl Iterator<Item = &[u8]> {
        format::records(&self.records.bytes)
    }

    fn clear(&mut self) {
        self.claim = None;
        self.discard_data();
    }

    /// Discards the records and the snapshot, but not the claim.
    pub(crate) fn discard_data(&mut self) {
        self.snapshot = None;
        self.records.bytes.clear();
    }
}

/// The data that a node persisted before it last stopped.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Stored {
    /// The latest snapshot.
    pub snapshot: Option<Vec<u8>>,
    records: Vec<u8>,
}

impl Stored {
    /// Returns whether nothing has ever been stored.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.snapshot.is_none() && self.records.is_empty()
    }

    /// Adds the data of a batch, as a commit and a restart would.
    pub(crate) fn append(&mut self, batch: Batch) {
        if batch.snapshot.is_some() {
            *self = Self { snapshot: batch.snapshot, records: Vec::new() };
        }
        self.records.extend(batch.records.bytes);
    }

    /// Returns the records written since the [snapshot](Self::snapshot), in order. The snapshot is not among them.
    pub fn records(&self) -> impl Iterator<Item = &[u8]> {
        format::records(&self.records)
    }

    /// Returns everything that is stored, as values of one serde type: first the snapshot, if there is one, and then
    /// the later records.
    ///
    /// # Errors
    /// Fails if the snapshot or a record is not a valid `T`. The message says which one, and why.
    pub fn replay_json<T: DeserializeOwned>(&self) -> Result<Vec<T>, String> {
        let mut values = Vec::new();
        if let Some(snapshot) = &self.snapshot {
            values.push(decode_json("snapshot", snapshot)?);
        }
        for record in self.records() {
            values.push(decode_json("record", record)?);
        }
        Ok(values)
    }
}

/// Decodes a stored value. `label` names the value in the error message.
fn decode_json<T: DeserializeOwned>(label: &str, text: &[u8]) -> Result<T, String> {
    record::read(text).map_err(|reason| {
        let type_name = std::any::type_name::<T>();
        format!("the stored {label} {} is not a {type_name}: {reason}", Quote::of(text))
    })
}

/// An error from opening or writing to a data directory.
#[derive(Debug)]
pub enum StorageError {
    /// A file operation failed. After a failed write or sync, the contents of the disk are unknown.
    Io {
        /// The operation that failed, as a verb.
        action: &'static str,
        /// The affected file or directory.
        path: PathBuf,
        /// The underlying error.
        error: std::io::Error,
    },
    /// Another process is using the directory.
    Locked(PathBuf),
    /// A file is corrupt.
    Damaged {
        /// The corrupt file.
        path: PathBuf,
        /// The byte offset at which the corruption starts.
        offset: usize,
        /// A description of the corruption.
        what: &'static str,
    },
    /// A segment of the log is missing.
    Gap {
        /// The data directory.
        directory: PathBuf,
        /// The sequence number of the first missing batch.
        next: u64,
    },
    /// A batch exceeds [`MAX_BATCH`].
    TooLarge(usize),
}

impl fmt::Display for StorageError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Io { action, path, error } => write!(f, "cannot {action} {}: {error}", path.display()),
            Self::Locked(path) => {
                write!(f, "another process is using {}: each node needs its own directory", path.display())
            }
            Self::Damaged { path, offset, what } => write!(
                f,
                "{} is damaged at byte {offset}: {what}. Data that the node acknowledged may be lost. If the other \
                 nodes have all the data, remove the directory. Never restore an older copy, because it lacks the \
                 later writes",
                path.display()
            ),
            Self::Gap { directory, next } => {
                write!(f, "the log in {} has no batch {next}: a file is missing", directory.display())
            }
            Self::TooLarge(length) => write!(f, "cannot store a batch of {length} bytes: the limit is {MAX_BATCH}"),
        }
    }
}

impl std::error::Error for StorageError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        if let Self::Io { error, .. } = self { Some(error) } else { None }
    }
}
