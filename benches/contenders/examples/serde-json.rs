//! The hand-written echo loop on `serde_json`.

#[path = "../echo.rs"]
mod echo;

use std::io;

fn main() -> io::Result<()> {
    echo::serve(|line| {
        // Validating the line once is faster than letting the parser validate each string.
        let text = str::from_utf8(line).map_err(io::Error::other)?;
        serde_json::from_str(text).map_err(io::Error::other)
    })
}
