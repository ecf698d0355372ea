//! Finds the node that a client program used for an operation.

use std::collections::BTreeMap;

use super::Evidence;
use super::operations::ClientOp;

/// A message or a socket transfer from a client to a node.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct NodeContact {
    sent_us: i64,
    node_index: usize,
}

/// The contacts of each client, in the order of time.
#[derive(Debug)]
pub(super) struct Contacts {
    by_client: BTreeMap<String, Vec<NodeContact>>,
}

impl Contacts {
    pub(super) fn new(evidence: &Evidence<'_>) -> Self {
        let mut by_client: BTreeMap<String, Vec<_>> = BTreeMap::new();
        for record in evidence.journal.records().iter().chain(evidence.journal.transfers()) {
            if evidence.is_client(&record.src)
                && let Some(node_index) = evidence.node_index(&record.dest)
            {
                let contact = NodeContact { sent_us: evidence.us(record.sent), node_index };
                by_client.entry(record.src.to_string()).or_default().push(contact);
            }
        }

        for contacts in by_client.values_mut() {
            contacts.sort_unstable();
        }
        Self { by_client }
    }

    /// Returns the index of the node that a client contacted during an operation, if it contacted exactly one.
    pub(super) fn only_node(&self, client: &str, operation: ClientOp<'_>) -> Option<usize> {
        let contacts = self.by_client.get(client)?;
        let start = contacts.partition_point(|it| it.sent_us < operation.start_us());
        let mut during_operation = contacts[start..].iter().take_while(|it| it.sent_us <= operation.end_us());

        let node_index = during_operation.next()?.node_index;
        if during_operation.any(|it| it.node_index != node_index) {
            return None;
        }
        Some(node_index)
    }
}
