//! The mutex workload, in which client programs acquire and release locks.

use gossip_gloomers_checker::check::linearizable::mutex;
use gossip_gloomers_checker::history::OpKind;

use super::{Data, Descriptor, SwarmRules};

pub(super) const MUTEX: Descriptor = Descriptor {
    name: "mutex",
    about: "locks that have one holder at a time; needs --client",
    built_in: None,
    operations: ":acquire and :release, with no value or the name of a lock",
    owns: |op| {
        matches!(&*op.f, "acquire" | "release") && (op.kind != OpKind::Invoke || mutex::lock_name(&op.value).is_some())
    },
    check: |history, options| Ok(Box::new(mutex::check(history, &options.consistency_models, &options.budget)?)),
    data: Data::Opaque,
    bodies: &[],
    node: None,
    swarm: SwarmRules::FOR_CLIENT_PROGRAMS,
};

impl Descriptor {
    /// Returns whether a client holds a lock from its `acquire` to its `release`.
    pub fn has_locks(&self) -> bool {
        self.name == MUTEX.name
    }
}
