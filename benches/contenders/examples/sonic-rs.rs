//! The hand-written echo loop on sonic-rs.

#[path = "../hand_written.rs"]
mod hand_written;

use std::io;

fn main() -> io::Result<()> {
    hand_written::serve(|line| sonic_rs::from_slice(line).map_err(io::Error::other))
}
