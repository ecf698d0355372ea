//! `--challenge NAME`: takes the options that the user did not give from the table of challenges.

use clap::Args;
use gossip_gloomers_simulator::config::options::{Group, NODE_OPTIONS};

use super::error::Rejection;
use super::reader::OptionReader;
use super::table::TableArguments;
use crate::report::challenges::{ALL, Challenge};

/// The argument of `test` and `swarm`. Printed commands have the challenge's options in its place.
#[derive(Debug, Args)]
pub(in crate::cli) struct ChallengeArgument {
    /// Use a challenge's options, such as 3c
    ///
    /// Use the workload, nodes, network, faults and requirements of a challenge, such as 3c or 6b-cut; other options
    /// override them. A run that misses the challenge fails, even if Maelstrom would pass it
    #[arg(long, value_name = "NAME", help_heading = Group::Subject.heading())]
    challenge: Option<String>,
}

/// The arguments of a command, completed by those of its challenge.
pub(in crate::cli) struct WithChallenge<const COMMAND: u8> {
    pub(in crate::cli) challenge: Option<&'static Challenge>,
    pub(in crate::cli) table: TableArguments<COMMAND>,
    pub(in crate::cli) node_arguments: Vec<String>,
}

impl ChallengeArgument {
    /// Uses the options of `--challenge` as defaults for the `given` ones. The `randomized` options get no default,
    /// because the command chooses their values for each seed.
    pub(in crate::cli) fn complete<const COMMAND: u8>(
        &self,
        given: &TableArguments<COMMAND>,
        node_arguments: &[String],
        randomized: &[&str],
        reader: &mut OptionReader,
    ) -> Result<WithChallenge<COMMAND>, Rejection> {
        let challenge = reader.value("challenge", self.challenge.as_ref(), |id| find(id, given.values("workload")));
        reader.check()?;

        let Some(challenge) = challenge else {
            return Ok(WithChallenge {
                challenge: None,
                table: given.clone(),
                node_arguments: node_arguments.to_vec(),
            });
        };

        Ok(WithChallenge {
            challenge: Some(challenge),
            table: complete_options(challenge, given, randomized),
            node_arguments: complete_node_arguments(challenge, given, node_arguments),
        })
    }
}

/// Adds the options of a challenge that are neither `given` nor `randomized`.
fn complete_options<const COMMAND: u8>(
    challenge: &Challenge,
    given: &TableArguments<COMMAND>,
    randomized: &[&str],
) -> TableArguments<COMMAND> {
    // The node options are alternatives, so any one of the user's replaces all of the challenge's.
    let has_chosen_nodes = NODE_OPTIONS.iter().any(|name| given.has(name));
    given.with_defaults(|name| {
        let is_replaced = has_chosen_nodes && NODE_OPTIONS.contains(&name);
        if is_replaced || randomized.contains(&name) { None } else { challenge.value(name) }
    })
}

/// Returns the user's `node_arguments`. If there are none, a built-in node gets those of the challenge.
fn complete_node_arguments<const COMMAND: u8>(
    challenge: &Challenge,
    given: &TableArguments<COMMAND>,
    node_arguments: &[String],
) -> Vec<String> {
    let is_built_in = !given.has("bin") && !given.has("server");
    if is_built_in && node_arguments.is_empty() {
        challenge.arguments.split_whitespace().map(str::to_owned).collect()
    } else {
        node_arguments.to_vec()
    }
}

/// Returns the challenge with this ID or name, unless the user has named another workload.
pub(super) fn find(id: &str, named_workloads: &[String]) -> Result<&'static Challenge, String> {
    let Some(challenge) = ALL.iter().find(|it| it.id().eq_ignore_ascii_case(id) || it.name == id) else {
        return Err(format!("Must be one of {}", ALL.map(|it| it.id()).join(", ")));
    };
    let workload = challenge.value("workload").expect("every challenge names its workload");
    if named_workloads.iter().any(|named| named != workload) {
        return Err(format!("Its workload is {workload}; omit --workload"));
    }
    Ok(challenge)
}
