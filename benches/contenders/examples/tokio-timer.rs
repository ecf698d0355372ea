//! A node on tokio's single-threaded runtime that replies to each `echo` request after 50 ms, like `examples/timer.rs`.

use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::time::Duration;

use serde::Deserialize;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::unix::pipe::Receiver;

const DELAY: Duration = Duration::from_millis(50);

#[derive(Deserialize)]
struct Message<'a> {
    src: &'a str,
    dest: &'a str,
    body: Body<'a>,
}

#[derive(Deserialize)]
struct Body<'a> {
    r#type: &'a str,
    msg_id: u64,
    #[serde(default)]
    echo: &'a str,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> io::Result<()> {
    // `tokio::io::stdin` would read on another thread.
    let stdin = io::stdin().as_fd().try_clone_to_owned()?;
    let mut lines = BufReader::new(Receiver::from_owned_fd(stdin)?).lines();
    while let Some(line) = lines.next_line().await? {
        // The delay counts from here, so parsing and spawning do not add to it.
        let timer = tokio::time::sleep(DELAY);
        let Message { src, dest, body: Body { r#type: kind, msg_id, echo } } = serde_json::from_str(&line)?;
        let body = format!(r#"{{"type":"{kind}_ok","in_reply_to":{msg_id},"echo":"{echo}"}}"#);
        let reply = format!(r#"{{"src":"{dest}","dest":"{src}","body":{body}}}"#) + "\n";
        tokio::spawn(async move {
            timer.await;
            io::stdout().write_all(reply.as_bytes())
        });
    }
    Ok(())
}
