//! The loop that an experienced Rust programmer would write by hand: one thread, borrowed fields, a reply that is
//! assembled from pieces, and one write for each read. It has no timers, and exits on a bad line.

#[path = "stdin.rs"]
mod stdin;
#[path = "stdout.rs"]
mod stdout;

use std::io;

use serde::Deserialize;

const BUFFER: usize = 128 << 10;

#[derive(Deserialize)]
pub struct Message<'a, B> {
    pub src: &'a str,
    pub dest: &'a str,
    pub body: B,
}

/// Calls `handle` with each line and the output buffer, until stdin ends.
pub fn serve(mut handle: impl FnMut(&[u8], &mut Vec<u8>) -> io::Result<()>) -> io::Result<()> {
    let input = stdin::buffer(BUFFER);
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
            handle(&input[start..start + line_length], &mut output)?;
            start += line_length + 1;
        }
        // Keep an incomplete line for the next read.
        input.copy_within(start..end, 0);
        end -= start;

        stdout::write_all(&output)?;
        output.clear();
    }
}

/// Writes a message up to the start of its body. The names are not escaped.
#[inline]
pub fn write_envelope(out: &mut Vec<u8>, src: &str, dest: &str) {
    out.extend_from_slice(br#"{"src":""#);
    out.extend_from_slice(src.as_bytes());
    out.extend_from_slice(br#"","dest":""#);
    out.extend_from_slice(dest.as_bytes());
    out.extend_from_slice(br#"","body":"#);
}

/// Writes the fixed text `before`, and then a number.
#[inline]
pub fn write_integer(out: &mut Vec<u8>, before: &str, number: impl itoa::Integer) {
    out.extend_from_slice(before.as_bytes());
    out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
}
