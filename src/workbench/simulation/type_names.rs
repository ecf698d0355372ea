//! Writes the names of types as users import them, so that a printed simulation can be pasted into a test.

use std::any::type_name;

use gossip_gloomers_runtime::nodes::{Broadcast, GSet, LinKv, ListAppend, PnCounter};

/// Rewrites the result of `type_name`, which expands aliases and leads through private modules.
pub(super) fn as_imported(name: &str) -> String {
    let public_paths = [
        (type_name::<Broadcast>(), "gossip_gloomers::nodes::Broadcast"),
        (type_name::<GSet>(), "gossip_gloomers::nodes::GSet"),
        (type_name::<LinKv>(), "gossip_gloomers::nodes::LinKv"),
        (type_name::<ListAppend>(), "gossip_gloomers::nodes::ListAppend"),
        (type_name::<PnCounter>(), "gossip_gloomers::nodes::PnCounter"),
        ("gossip_gloomers_runtime::tasks::adapter::", "gossip_gloomers::tasks::"),
        ("gossip_gloomers_runtime::", "gossip_gloomers::"),
    ];
    let mut name = name.to_owned();
    for (defined, public) in public_paths {
        name = name.replace(defined, public);
    }
    name
}
