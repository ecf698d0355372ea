//! The hand-written echo node, on a parser of the caller's choice.

#[path = "hand_written.rs"]
mod hand_written;

use std::borrow::Cow;
use std::io;

use serde::Deserialize;

use hand_written::{Message, write_envelope, write_integer};

#[derive(Deserialize)]
pub struct Body<'a> {
    #[serde(rename = "type")]
    kind: &'a str,
    msg_id: u64,
    #[serde(borrow, default)]
    echo: Cow<'a, str>,
}

/// Replies to `init` and `echo` until stdin ends. `parse` is the JSON parser under comparison.
pub fn serve(parse: impl Fn(&[u8]) -> io::Result<Message<'_, Body<'_>>>) -> io::Result<()> {
    hand_written::serve(|line, out| {
        let Message { src, dest, body } = parse(line)?;
        write_envelope(out, dest, src);
        write_integer(out, r#"{"in_reply_to":"#, body.msg_id);
        if body.kind == "init" {
            out.extend_from_slice(br#","type":"init_ok""#);
        } else {
            out.extend_from_slice(br#","type":"echo_ok","echo":"#);
            serde_json::to_writer(&mut *out, &body.echo)?;
        }
        out.extend_from_slice(b"}}\n");
        Ok(())
    })
}
