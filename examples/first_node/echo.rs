//! Challenge 1: a node that replies to each request with the text that it received.

use gossip_gloomers::prelude::*;

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Request {
    Echo { echo: String },
}

#[derive(Serialize)]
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

fn main() -> ExitCode {
    Echo::main()
}
