//! Writes to stdout without the lock and the line buffer of the standard library.

use std::io;

pub fn write_all(bytes: &[u8]) -> io::Result<()> {
    let mut written = 0;
    while written < bytes.len() {
        written += rustix::io::write(rustix::stdio::stdout(), &bytes[written..])?;
    }
    Ok(())
}
