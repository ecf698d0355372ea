//! A minimal echo node that uses the same libraries as ours (mio and simd-json's tape) but no runtime.
//!
//! It assumes that a batch fits in the buffer, that the replies fit in the pipe, and that every message is an `init` or
//! an `echo`.

#[path = "../stdin.rs"]
mod stdin;
#[path = "../stdout.rs"]
mod stdout;

use std::io::{self, Write as _};
use std::mem;
use std::os::fd::AsRawFd as _;

use memchr::memchr;
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use rustix::io::Errno;
use simd_json::{Buffers, INPUT_PADDING, Node, StaticNode, Tape};

const BUFFER: usize = 256 << 10;
/// The part of the buffer that holds input. The rest leaves room for the padding that simd-json needs.
const MAX_INPUT: usize = BUFFER / 2;
/// A read of fewer bytes has emptied the pipe.
const SHORT_READ: usize = BUFFER / 4;

/// The request fields needed to write a reply.
#[derive(Default)]
struct Request<'a> {
    src: &'a str,
    dest: &'a str,
    kind: &'a str,
    echo: &'a str,
    msg_id: i64,
}

impl<'a> Request<'a> {
    /// Collects the fields from a tape, on which keys and values alternate after the node of the outer object.
    fn read(nodes: &[Node<'a>]) -> Self {
        let mut request = Self::default();
        let mut key_index = 1;
        while let (Some(Node::String(key)), Some(value)) = (nodes.get(key_index), nodes.get(key_index + 1)) {
            match (*key, value) {
                ("src", Node::String(text)) => request.src = text,
                ("dest", Node::String(text)) => request.dest = text,
                ("type", Node::String(text)) => request.kind = text,
                ("echo", Node::String(text)) => request.echo = text,
                ("msg_id", Node::Static(StaticNode::I64(number))) => request.msg_id = *number,
                ("msg_id", Node::Static(StaticNode::U64(number))) => request.msg_id = number.cast_signed(),
                _ => {}
            }
            // Step over the key and the value. An array is skipped, while an object is entered.
            key_index += match value {
                Node::Array { count, .. } => count + 2,
                Node::Object { .. } | Node::String(_) | Node::Static(_) => 2,
            };
        }
        request
    }

    fn write_reply(&self, out: &mut Vec<u8>) -> io::Result<()> {
        let Self { src, dest, kind, echo, msg_id } = self;
        for part in [r#"{"src":""#, dest, r#"","dest":""#, src, r#"","body":{"type":""#, kind, r#"_ok","in_reply_to":"#]
        {
            out.extend_from_slice(part.as_bytes());
        }
        write!(out, "{msg_id}")?;
        if *kind == "echo" {
            for part in [r#","echo":""#, echo, "\""] {
                out.extend_from_slice(part.as_bytes());
            }
        }
        out.extend_from_slice(b"}}\n");
        Ok(())
    }
}

/// Waits for stdin, and then reads, parses and answers chunks of lines until the pipe is empty.
fn main() -> io::Result<()> {
    let input = rustix::stdio::stdin();
    fcntl_setfl(input, fcntl_getfl(input)? | OFlags::NONBLOCK)?;
    let mut poll = Poll::new()?;
    let mut events = Events::with_capacity(1);
    poll.registry().register(&mut SourceFd(&input.as_raw_fd()), Token(0), Interest::READABLE)?;

    let mut buffers = Buffers::default();
    let mut tape = Tape(Vec::new());
    let buffer = stdin::buffer(BUFFER);
    let mut pending = 0;
    let mut out = Vec::new();
    loop {
        poll.poll(&mut events, None)?;
        let closed = events.iter().any(mio::event::Event::is_read_closed);
        loop {
            let length = match rustix::io::read(input, &mut buffer[pending..MAX_INPUT]) {
                Ok(0) => return Ok(()),
                Ok(length) => length,
                Err(Errno::AGAIN) => break,
                Err(error) => return Err(error.into()),
            };

            let end = pending + length;
            let mut start = 0;
            while let Some(line_length) = memchr(b'\n', &buffer[start..end]) {
                let line = &mut buffer[start..start + line_length + INPUT_PADDING];
                // `reset` keeps the tape's memory, but ends its borrow of the line.
                let mut nodes = mem::replace(&mut tape, Tape(Vec::new())).reset();
                simd_json::fill_tape_padded(line, line_length, &mut buffers, &mut nodes).map_err(io::Error::other)?;
                Request::read(&nodes.0).write_reply(&mut out)?;
                tape = nodes.reset();
                start += line_length + 1;
            }
            // Keep an incomplete line for the next read.
            buffer.copy_within(start..end, 0);
            pending = end - start;

            stdout::write_all(&out)?;
            out.clear();

            // After a hangup, no further event comes, so the input must be read to its end.
            let is_pipe_empty = length < SHORT_READ;
            if is_pipe_empty && !closed {
                break;
            }
        }
    }
}
