//! The queue workload, in which client programs enqueue and dequeue messages, and finally drain the queue.

use gossip_gloomers_checker::check::queue;
use gossip_gloomers_checker::history::OpKind;

use super::{Data, Descriptor, SwarmRules};

pub(super) const QUEUE: Descriptor = Descriptor {
    name: "queue",
    about: "a queue that loses no acknowledged message; needs --client",
    built_in: None,
    operations: ":enqueue with a message, :dequeue of a message or a batch, and :drain of a list of messages",
    owns: |op| match &*op.f {
        "enqueue" => op.kind != OpKind::Invoke || !op.value.is_nil(),
        "drain" => op.kind != OpKind::Ok || op.value.items().is_some(),
        f => f == "dequeue",
    },
    check: |history, options| Ok(Box::new(queue::check(history, &options.consistency_models)?)),
    data: Data::Opaque,
    bodies: &[],
    node: None,
    swarm: SwarmRules::FOR_CLIENT_PROGRAMS,
};
