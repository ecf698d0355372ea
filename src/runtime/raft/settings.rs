//! Command-line options of the nodes built on Raft.

use crate::node::Options;
use crate::node::options::parse_duration_option;
use crate::time::Duration;

/// Upper limit of `--max-delay`. Requests must not time out while they wait to be batched.
///
/// With n nodes, a majority of q, r requests per second and a delay of D, a leader's batch holds b = 1 + r D requests.
/// The messages per operation are then the sum of these terms:
///
/// ```text
/// 2 (n - 1) / (n + r D)               from a follower to the leader, and the response
/// (q - 2) / b                         to relay a batch
/// 2 (q - 1) (1 - (1 - 1 / n)^b) / b   if the batch has requests from the leader's clients
/// 10 (n - q) / r                      to update the followers not needed for a majority
/// ```
pub const MAX_DELAY: Duration = Duration::from_millis(200);

/// The trade-off between latency and the number of messages.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Settings {
    /// `--max-delay`: how long a request may wait to be batched with others. The delay applies at the node that
    /// receives the request, and again at the leader.
    pub max_delay: Duration,
}

impl Options for Settings {
    const HELP: Option<&'static str> = Some(concat!(
        "--max-delay DURATION\n",
        "    How long a request may wait to be batched with others, such as 20ms.\n",
        "    A longer time saves messages. The maximum is 200ms. The default is 0.",
    ));

    fn parse(arguments: &mut dyn Iterator<Item = String>) -> Result<Self, String> {
        let max_delay = parse_duration_option("--max-delay", MAX_DELAY, arguments)?;
        Ok(Self { max_delay: max_delay.unwrap_or_default() })
    }
}
