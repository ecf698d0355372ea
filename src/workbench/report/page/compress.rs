//! Compresses data into text that a browser can decode without a library: DEFLATE, then Base64.

use std::io::{self, Write as _};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use flate2::Compression;
use flate2::write::DeflateEncoder;

/// The compression level, from 1 to 9. Higher levels search much longer for a slightly smaller page.
const LEVEL: u32 = 4;

/// Compresses `data` and encodes the result as Base64.
pub(super) fn encode(data: &[u8]) -> io::Result<String> {
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::new(LEVEL));
    encoder.write_all(data)?;
    Ok(BASE64_STANDARD.encode(encoder.finish()?))
}
