//! The records that a node stores, and the choice of who may replace them with a snapshot.

use super::Core;
use crate::storage::Batch;

/// The component that is allowed to compact the write-ahead log by taking a snapshot.
#[derive(Debug)]
pub(super) enum SnapshotOwner {
    /// The node takes its own snapshots.
    Node,
    /// The node's replicated log takes the snapshots. The node's own records are kept here and rewritten with each
    /// snapshot.
    ReplicatedLog(Vec<Vec<u8>>),
    /// The write-ahead log is never compacted.
    Disabled,
}

impl<T: Copy, C: Copy> Core<T, C> {
    /// Returns the data that must be durable before the output is written.
    pub(crate) const fn unsaved(&mut self) -> Option<&mut Batch> {
        self.unsaved.as_mut()
    }

    /// Disables compaction. From now on, the node's snapshots are stored as ordinary records.
    pub(crate) fn disable_compaction(&mut self) {
        if let Some(unsaved) = &mut self.unsaved {
            unsaved.demote_snapshot();
            self.snapshots = SnapshotOwner::Disabled;
        }
    }

    /// Hands compaction over to the node's replicated log. The node's own records, both those in `stored` and all later
    /// ones, are retained so that the log can write them again with each snapshot.
    pub(crate) fn delegate_compaction(&mut self, mut stored: Vec<Vec<u8>>) {
        if let Some(unsaved) = &mut self.unsaved {
            unsaved.demote_snapshot();
            stored.extend(unsaved.records().map(<[u8]>::to_vec));
            self.snapshots = SnapshotOwner::ReplicatedLog(stored);
        }
    }

    /// Like [`unsaved`](Self::unsaved), but also returns the node's own retained records.
    pub(crate) fn unsaved_and_retained(&mut self) -> Option<(&mut Batch, &[Vec<u8>])> {
        let kept = if let SnapshotOwner::ReplicatedLog(kept) = &self.snapshots { &kept[..] } else { &[] };
        Some((self.unsaved.as_mut()?, kept))
    }

    pub(crate) const fn is_durable(&self) -> bool {
        self.unsaved.is_some()
    }

    /// See [`Outbox::persist`](super::Outbox::persist).
    pub(crate) fn persist(&mut self, record: &[u8]) {
        if let Some(unsaved) = &mut self.unsaved {
            unsaved.push(record);
            if let SnapshotOwner::ReplicatedLog(kept) = &mut self.snapshots {
                kept.push(record.to_vec());
            }
        }
    }

    /// See [`Outbox::persist_snapshot`](super::Outbox::persist_snapshot).
    pub(crate) fn persist_snapshot(&mut self, state: Vec<u8>) {
        match &mut self.snapshots {
            SnapshotOwner::Node => {
                if let Some(unsaved) = &mut self.unsaved {
                    unsaved.replace(state);
                }
            }
            SnapshotOwner::ReplicatedLog(kept) => {
                kept.clear();
                self.persist(&state);
            }
            SnapshotOwner::Disabled => self.persist(&state),
        }
    }
}
