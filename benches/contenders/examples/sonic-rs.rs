//! The hand-written echo loop on sonic-rs.

#[path = "../echo.rs"]
mod echo;

use std::io;

fn main() -> io::Result<()> {
    echo::serve(|line| sonic_rs::from_slice(line).map_err(io::Error::other))
}
