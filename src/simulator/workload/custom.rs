//! The custom workload, which accepts any operations and has no checker of its own. A checker program or the
//! programs' assertions judge its tests.

use gossip_gloomers_checker::check::{CheckReport, Verdict};
use gossip_gloomers_checker::edn::Value;

use super::{Data, Descriptor, SwarmRules};

pub(super) const CUSTOM: Descriptor = Descriptor {
    name: "custom",
    about: "any operations; needs --client, and --checker or --assertions",
    built_in: None,
    operations: "any operation",
    owns: |_| true,
    check: |_, _| Ok(Box::new(NothingChecked)),
    data: Data::Opaque,
    bodies: &[],
    node: None,
    swarm: SwarmRules::FOR_CLIENT_PROGRAMS,
};

/// The report in the place of the workload's checker.
#[derive(Debug)]
struct NothingChecked;

impl CheckReport for NothingChecked {
    fn verdict(&self) -> Verdict {
        Verdict::True
    }

    fn to_edn(&self) -> Value {
        Value::record([("valid?", true.into())])
    }
}
