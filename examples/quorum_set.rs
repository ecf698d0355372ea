//! A grow-only set on quorums: an add reaches a majority of the nodes, and a read merges the sets of a majority.

use std::collections::BTreeSet;
use std::time::Duration;

use gossip_gloomers::tasks::{self, AsyncNode, Context, Result, quorum};

#[derive(serde::Deserialize, serde::Serialize)]
#[serde(rename_all = "snake_case")]
enum Request {
    Add { element: i64 },
    Read,
}

#[derive(serde::Deserialize, serde::Serialize)]
#[serde(rename_all = "snake_case")]
enum Reply {
    AddOk,
    ReadOk { value: BTreeSet<i64> },
}

#[derive(Default)]
struct Set(BTreeSet<i64>);

impl AsyncNode for Set {
    type Request = Request;

    async fn handle(node: &Context<Self>, request: Request) -> Result {
        if node.sender().is_none() {
            // Half of the nodes, and this one, are a majority.
            let calls = node.others().map(|peer| node.call(peer, Duration::from_secs(1), &request));
            for reply in quorum(node.nodes().len() / 2, calls).await? {
                if let Reply::ReadOk { value } = reply {
                    node.state(|set| set.0.extend(value));
                }
            }
        }
        match request {
            Request::Add { element } => {
                node.state(|set| set.0.insert(element));
                node.reply(Reply::AddOk)
            }
            Request::Read => node.reply(Reply::ReadOk { value: node.state(|set| set.0.clone()) }),
        }
    }
}

fn main() -> std::process::ExitCode {
    tasks::main::<Set>()
}
