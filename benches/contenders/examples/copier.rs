//! Copies stdin to stdout, which measures the cost of the pipes alone.

#[path = "../stdin.rs"]
mod stdin;
#[path = "../stdout.rs"]
mod stdout;

use std::io;

const BUFFER: usize = 128 << 10;

fn main() -> io::Result<()> {
    let input = rustix::stdio::stdin();
    let buffer = stdin::buffer(BUFFER);
    loop {
        let length = rustix::io::read(input, &mut *buffer)?;
        if length == 0 {
            return Ok(());
        }
        stdout::write_all(&buffer[..length])?;
    }
}
