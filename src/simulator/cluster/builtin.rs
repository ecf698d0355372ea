//! Builds clusters of in-process nodes, which run in virtual time and need no `--bin`.

use gossip_gloomers_runtime::engine::EngineConfig;
use gossip_gloomers_runtime::node::{Node, Options as _};
use gossip_gloomers_runtime::nodes::program::Program;
use gossip_gloomers_runtime::raft::checked::SharedInvariants;

use super::simulated::{cluster_with_disks, cluster_with_starts};
use crate::cluster::simulated::{SimulatedCluster, StartParams};

/// Builds a cluster of `count` built-in nodes with the given arguments. The nodes get simulated disks if `durable` is
/// set and they support storage.
pub fn engines(
    program: Program,
    count: usize,
    seed: u64,
    arguments: &[String],
    durable: bool,
) -> Result<SimulatedCluster, String> {
    program.check(arguments)?;

    let arguments = arguments.to_vec();
    let invariants = SharedInvariants::default();
    let engine = move |StartParams { incarnation, seed, stored, .. }| {
        let config = EngineConfig { incarnation, seed, options: () };
        program.engine(&arguments, config, stored, &invariants).expect("the arguments were checked")
    };
    Ok(if durable && program.stores() {
        cluster_with_disks(count, seed, engine)
    } else {
        cluster_with_starts(count, seed, engine)
    })
}

/// Builds a cluster of `count` nodes of type `N`, parsing their options from `arguments`.
pub fn factory<N>(count: usize, seed: u64, arguments: &[String]) -> Result<SimulatedCluster, String>
where
    N: Node + 'static,
    N::Options: Clone,
{
    let options = N::Options::parse(&mut arguments.iter().cloned())?;
    Ok(SimulatedCluster::of::<N>(count, seed, &options))
}

#[cfg(test)]
mod tests {
    use gossip_gloomers_runtime::nodes::program::BROADCAST;

    use super::*;

    #[test]
    fn a_built_in_node_validates_its_arguments() {
        let arguments = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        assert_eq!(BROADCAST.check(&arguments("--max-staleness 1s")), Ok(()));
        assert!(BROADCAST.check(&arguments("--max-staleness soon")).is_err());
        assert!(engines(BROADCAST, 1, 1, &arguments("--what"), false).is_err());
    }
}
