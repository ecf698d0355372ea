//! The request of an async node borrows from the input line.

use gossip_gloomers::requests;
use gossip_gloomers::tasks::{AsyncNode, Context, Result};

requests! { enum Request<'a> { "echo" => Echo { echo: &'a str } } }

#[derive(Default)]
struct Echo;

impl AsyncNode for Echo {
    type Request = Request<'static>;

    async fn handle(_: &Context<Self>, _: Self::Request) -> Result {
        Ok(())
    }
}

fn main() {}
