//! Challenge 3c: the node that gets a value from a client sends it to each peer until that peer acknowledges it.

use std::collections::BTreeSet;
use std::time::Duration;

use gossip_gloomers::tasks::{self, AsyncNode, Context, Result};

#[derive(serde::Deserialize, serde::Serialize)]
#[serde(rename_all = "snake_case")]
enum Request {
    Broadcast { message: i64 },
    Read,
    Topology,
}

#[derive(serde::Serialize)]
#[serde(rename_all = "snake_case")]
#[expect(clippy::enum_variant_names, reason = "the protocol names the replies")]
enum Reply<'a> {
    BroadcastOk,
    ReadOk { messages: &'a BTreeSet<i64> },
    TopologyOk,
}

#[derive(Default)]
struct Seen(BTreeSet<i64>);

impl AsyncNode for Seen {
    type Request = Request;

    async fn handle(node: &Context<Self>, request: Request) -> Result {
        match request {
            Request::Broadcast { message } => {
                node.state(|seen| seen.0.insert(message));
                if node.sender().is_none() {
                    for peer in node.others() {
                        node.spawn(async move |node| {
                            let copy = Request::Broadcast { message };
                            while node.call::<()>(peer, Duration::from_secs(1), &copy).await.is_err() {
                                node.sleep(Duration::from_millis(100)).await;
                            }
                            Ok(())
                        })?;
                    }
                }
                node.reply(Reply::BroadcastOk)
            }
            Request::Read => node.state(|seen| node.reply(Reply::ReadOk { messages: &seen.0 })),
            Request::Topology => node.reply(Reply::TopologyOk),
        }
    }
}

fn main() -> std::process::ExitCode {
    tasks::main::<Seen>()
}
