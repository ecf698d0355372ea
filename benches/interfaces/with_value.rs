//! An async node whose bodies are `serde_json::Value`.

mod state;
mod value_bodies;

use gossip_gloomers::prelude::*;
use serde_json::Value;

use state::State;

impl AsyncNode for State {
    type Request = Value;

    async fn handle(node: &Context<Self>, request: Value) -> Result {
        node.reply(node.state(|state| value_bodies::answer(state, request)))
    }
}

fn main() -> ExitCode {
    State::main()
}
