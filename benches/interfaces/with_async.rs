//! An async node with serde types, as the README teaches.

mod serde_bodies;
mod state;

use gossip_gloomers::prelude::*;

use state::State;

serde_bodies::declare!();

impl AsyncNode for State {
    type Request = Request<String>;

    async fn handle(node: &Context<Self>, request: Self::Request) -> Result {
        node.reply(node.state(|state| serde_bodies::answer(state, request)))
    }
}

fn main() -> ExitCode {
    State::main()
}
