//! A custom CRDT: a set that supports adding and removing elements at any node, even during a network partition.
//!
//! This is the observed-remove set of Shapiro et al. Each add has a unique tag, and a remove deletes only the tags that
//! the removing node has seen. If one node adds an element while another concurrently removes it, the add wins.
//!
//! [`Replicated`] delivers every operation to every node. This file only defines what the operations do.
//!
//! ```console
//! $ cargo build --release --no-default-features --example removable_set
//! $ cargo run --release -- test -w g-set --bin target/release/examples/removable_set --nemesis partition
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

use gossip_gloomers::application::{Application, Replica};
use gossip_gloomers::gossip::{Origin, Replicated, View};
use gossip_gloomers::node::ReplyTo;
use gossip_gloomers::outbox::Outbox;
use gossip_gloomers::requests;

requests! {
    /// Requests from clients.
    #[derive(Debug)]
    enum Request<'a> {
        /// Adds an element.
        "add" => Add { element: i64 },
        /// Removes an element. Adds that this node has not seen yet are not affected.
        "remove" => Remove { element: i64 },
        /// Returns all elements.
        "read" => Read {},
    }
}

/// Uniquely identifies an add: the node, the node's incarnation, and a sequence number within that incarnation.
type Tag = (u64, u64, u64);

/// Marks an operation as an add, which removes no tag. It cannot collide with a real tag, since no incarnation is 0.
const NO_TAG: Tag = (0, 0, 0);

/// The state of the set after applying all operations received so far.
#[derive(Debug, Default)]
struct Elements {
    added: BTreeMap<Tag, i64>,
    removed: BTreeSet<Tag>,
}

impl Elements {
    /// Returns the tags of all adds of `element` that have not been removed.
    fn tags(&self, element: i64) -> Vec<Tag> {
        self.added.iter().filter(|(_, added)| **added == element).map(|(tag, _)| *tag).collect()
    }

    fn read(&self) -> BTreeSet<i64> {
        self.added.values().copied().collect()
    }
}

impl View for Elements {
    /// `(element, NO_TAG)` adds the element. `(element, tag)` removes the add with that tag.
    type Op<'a> = (i64, Tag);

    /// Applies an operation. The order of arrival does not matter, because a removed tag is remembered and can never be
    /// added again.
    fn apply(&mut self, origin: Origin, number: u32, (element, removed): (i64, Tag)) -> bool {
        if removed != NO_TAG {
            self.added.remove(&removed);
            return self.removed.insert(removed);
        }
        let tag = (origin.node.into(), origin.incarnation, number.into());
        if !self.removed.contains(&tag) {
            self.added.insert(tag, element);
        }
        true
    }
}

impl Application for Elements {
    type Log = Replicated<Self>;
    type Request<'a> = Request<'a>;

    const KIND: &'static str = "removable-set";

    fn on_request(log: &mut Self::Log, from: ReplyTo, request: Request<'_>, out: &mut Outbox<Replica<Self>>) {
        match request {
            Request::Add { element } => {
                log.append((element, NO_TAG), out).expect("four integers fit in an operation");
                out.reply(from, "add_ok").end();
            }
            Request::Remove { element } => {
                for tag in log.view().tags(element) {
                    log.append((element, tag), out).expect("four integers fit in an operation");
                }
                out.reply(from, "remove_ok").end();
            }
            Request::Read {} => out.reply(from, "read_ok").field("value", log.view().read()).end(),
        }
    }
}

fn main() -> ExitCode {
    gossip_gloomers::event_loop::main::<Replica<Elements>>()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use gossip_gloomers::simulation::{Fault, Simulation, Workload};

    use super::*;

    const INCARNATION: u64 = 5;

    /// Returns the contents of the set after applying `operations`, each given as (node, sequence number, operation).
    fn apply_all<'a>(operations: impl IntoIterator<Item = &'a (u32, u32, (i64, Tag))>) -> BTreeSet<i64> {
        let mut set = Elements::default();
        for (node, number, operation) in operations {
            set.apply(Origin { node: *node, incarnation: INCARNATION }, *number, *operation);
        }
        set.read()
    }

    #[test]
    fn a_concurrent_add_wins_over_a_remove_in_any_delivery_order() {
        let operations = [
            (0, 1, (7, NO_TAG)),
            (1, 1, (7, NO_TAG)),
            (2, 1, (7, (0, INCARNATION, 1))),
            (2, 2, (8, NO_TAG)),
            (0, 2, (8, (2, INCARNATION, 2))),
        ];
        // Generate all permutations of the five operations: the five-digit base-5 numbers with no repeated digit.
        let orders = (0..5_usize.pow(5)).map(|number| [0, 1, 2, 3, 4].map(|digit| number / 5_usize.pow(digit) % 5));
        let orders: Vec<_> = orders.filter(|order| BTreeSet::from(*order).len() == 5).collect();
        assert_eq!(orders.len(), 120);
        for order in orders {
            assert_eq!(apply_all(order.map(|index| &operations[index])), BTreeSet::from([7]), "{order:?}");
        }
    }

    #[test]
    fn no_added_element_is_lost_under_partitions_and_pauses() {
        let interval = Duration::from_secs(3);
        let set = Simulation::of::<Replica<Elements>>().rate(50.0).time_limit(Duration::from_secs(15)).loss(0.1);
        for seed in 0..3 {
            let set = set.clone().faults(&[Fault::Partition, Fault::Pause], interval).seed(seed);
            let report = set.run(Workload::GSet).expect("the options are valid");
            assert!(report.is_valid(), "{report:?}");
        }
    }
}
