//! Compresses data into text that a browser can decode without a library: DEFLATE, then Base64.

use std::io::{self, Write as _};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use flate2::Compression;
use flate2::write::DeflateEncoder;

/// The compression level, from 1 to 9. Higher levels search much longer for a slightly smaller page.
const LEVEL: u32 = 4;

/// Compresses the JSON form of `value` and encodes the result as Base64.
pub(super) fn encode_json(value: &impl serde::Serialize) -> io::Result<String> {
    encode(&serde_json::to_vec(value)?)
}

/// Replaces each value with its difference from the previous one, which compresses better. The first value is kept.
pub(super) fn deltas(values: impl ExactSizeIterator<Item = i64>) -> Vec<i64> {
    let mut deltas = Vec::with_capacity(values.len());
    let mut previous = 0;
    for value in values {
        deltas.push(value - previous);
        previous = value;
    }
    deltas
}

/// Compresses `data` and encodes the result as Base64.
pub(super) fn encode(data: &[u8]) -> io::Result<String> {
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::new(LEVEL));
    encoder.write_all(data)?;
    Ok(BASE64_STANDARD.encode(encoder.finish()?))
}
