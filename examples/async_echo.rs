//! Challenge 1 as an async node. `docs/runtime.md` starts with this program.

use gossip_gloomers::tasks::{self, AsyncNode, Context, Result};

#[derive(serde::Deserialize)]
#[serde(rename_all = "snake_case")]
enum Request {
    Echo { echo: String },
}

#[derive(serde::Serialize)]
#[serde(rename_all = "snake_case")]
enum Reply {
    EchoOk { echo: String },
}

#[derive(Default)]
struct Echo;

impl AsyncNode for Echo {
    type Request = Request;

    async fn handle(node: &Context<Self>, request: Request) -> Result {
        match request {
            Request::Echo { echo } => node.reply(Reply::EchoOk { echo }),
        }
    }
}

fn main() -> std::process::ExitCode {
    tasks::main::<Echo>()
}
