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
    /// Adds the challenge's options to those of the user, except for the options that the command has `drawn`.
    pub(in crate::cli) fn complete<const COMMAND: u8>(
        &self,
        given: &TableArguments<COMMAND>,
        node_arguments: &[String],
        drawn: &[&str],
        reader: &mut OptionReader,
    ) -> Result<WithChallenge<COMMAND>, Rejection> {
        let challenge = reader.value("challenge", self.challenge.as_ref(), |id| find(id, given.values("workload")));
        reader.check()?;
        let has_nodes = NODE_OPTIONS.iter().any(|name| given.has(name));
        let is_replaced = |name: &str| drawn.contains(&name) || has_nodes && NODE_OPTIONS.contains(&name);
        let table = given.with_defaults(|name| challenge?.value(name).filter(|_| !is_replaced(name)));
        let is_built_in = !given.has("bin") && !given.has("server");
        let node_arguments = match challenge.filter(|_| is_built_in && node_arguments.is_empty()) {
            Some(challenge) => challenge.arguments.split_whitespace().map(str::to_owned).collect(),
            None => node_arguments.to_vec(),
        };
        Ok(WithChallenge { challenge, table, node_arguments })
    }
}

/// Returns the challenge with this ID or name, unless the user has named another workload.
fn find(id: &str, workloads: &[String]) -> Result<&'static Challenge, String> {
    let unknown = || format!("Must be one of {}", ALL.map(|it| it.id()).join(", "));
    let challenge = ALL.iter().find(|it| it.id().eq_ignore_ascii_case(id) || it.name == id).ok_or_else(unknown)?;
    let own = challenge.value("workload").expect("every challenge names its workload");
    let other = workloads.iter().find(|workload| *workload != own);
    other.map_or(Ok(challenge), |_| Err(format!("Its workload is {own}; omit --workload")))
}
