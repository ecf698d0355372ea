//! A minimal node for the echo workload: it replies to each request with the value that it received.

use std::process::ExitCode;

use gossip_gloomers::{Json, requests, serve};

requests! { enum Request<'a> { "echo" => Echo { echo: Json<'a> } } }

fn main() -> ExitCode {
    serve::<Request>(|request, node| match request {
        Request::Echo { echo } => node.reply("echo_ok").field("echo", echo).end(),
    })
}
