//! The echo loop that an experienced Rust programmer would write by hand: one thread, borrowed fields, a reply that is
//! assembled from pieces, and one write for each read. It has no timers, and exits on a bad line.

#[path = "stdout.rs"]
mod stdout;

use std::borrow::Cow;
use std::io;

use serde::Deserialize;

const BUFFER: usize = 128 << 10;

#[derive(Deserialize)]
pub struct Request<'a> {
    src: &'a str,
    dest: &'a str,
    body: Body<'a>,
}

#[derive(Deserialize)]
struct Body<'a> {
    #[serde(rename = "type")]
    kind: &'a str,
    msg_id: u64,
    #[serde(borrow, default)]
    echo: Cow<'a, str>,
}

/// Replies to `init` and `echo` until stdin ends. `parse` is the JSON parser under comparison.
pub fn serve(parse: impl Fn(&[u8]) -> io::Result<Request<'_>>) -> io::Result<()> {
    let mut input = vec![0; BUFFER];
    let mut end = 0;
    let mut output = Vec::new();
    loop {
        let length = rustix::io::read(rustix::stdio::stdin(), &mut input[end..])?;
        if length == 0 {
            return Ok(());
        }
        end += length;

        let mut start = 0;
        while let Some(line_length) = memchr::memchr(b'\n', &input[start..end]) {
            let request = parse(&input[start..start + line_length])?;
            reply(&request, &mut output)?;
            start += line_length + 1;
        }
        // Keep an incomplete line for the next read.
        input.copy_within(start..end, 0);
        end -= start;

        stdout::write_all(&output)?;
        output.clear();
    }
}

fn reply(request: &Request<'_>, output: &mut Vec<u8>) -> io::Result<()> {
    output.extend_from_slice(br#"{"src":""#);
    output.extend_from_slice(request.dest.as_bytes());
    output.extend_from_slice(br#"","dest":""#);
    output.extend_from_slice(request.src.as_bytes());
    output.extend_from_slice(br#"","body":{"in_reply_to":"#);
    output.extend_from_slice(itoa::Buffer::new().format(request.body.msg_id).as_bytes());
    if request.body.kind == "init" {
        output.extend_from_slice(br#","type":"init_ok""#);
    } else {
        output.extend_from_slice(br#","type":"echo_ok","echo":"#);
        serde_json::to_writer(&mut *output, &request.body.echo)?;
    }
    output.extend_from_slice(b"}}\n");
    Ok(())
}
