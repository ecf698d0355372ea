//! The bank workload, in which client programs transfer money between accounts and read all balances.

use gossip_gloomers_checker::check::bank;
use gossip_gloomers_checker::history::OpKind;

use super::predicates::is_read;
use super::{Data, Descriptor, SwarmRules};

pub(super) const BANK: Descriptor = Descriptor {
    name: "bank",
    about: "accounts whose total never changes; needs --client",
    built_in: None,
    operations: ":transfer with a map of from, to and integer amount, and :read of a map or list of integer balances",
    owns: |op| {
        let is_transfer = op.f == "transfer" && (op.kind != OpKind::Invoke || bank::transfer(&op.value).is_some());
        is_transfer || is_read(op, bank::is_balances)
    },
    check: |history, options| Ok(Box::new(bank::check(history, &options.initial_value, &options.consistency_models)?)),
    data: Data::Opaque,
    bodies: &[],
    node: None,
    swarm: SwarmRules::FOR_CLIENT_PROGRAMS,
};
