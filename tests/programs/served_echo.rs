//! An echo node on `serve`, which `tests/examples/served.rs` runs.

use std::process::ExitCode;

use gossip_gloomers::{Json, requests, serve};

requests! { enum Request<'a> { "echo" => Echo { echo: Json<'a> } } }

fn main() -> ExitCode {
    serve::<Request>(|request, node| match request {
        Request::Echo { echo } => node.reply("echo_ok").field("echo", echo).end(),
    })
}
