//! Writes and reads a serde value as a stored record. It uses the parser of messages, which reads floats exactly.

use memchr::memmem;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde::ser::Error as _;

use super::finite::check_floats;
use super::json::{Json, has_wide_integer};
use super::limits::Limits;
use super::serialize::serialize;
use super::writer::Unwritable;

/// Appends a value. It fails for a value that [`read`] could not parse, and for an infinity or a NaN.
pub(crate) fn write(value: &impl Serialize, out: &mut Vec<u8>) -> Result<(), Unwritable> {
    let start = out.len();
    serialize(value, Limits::ENFORCED, out).map_err(Unwritable::custom)?;

    // A float that is not finite has become `null`, so most records need no second pass.
    if memmem::find(&out[start..], b"null").is_some() {
        check_floats(value)?;
    }
    Ok(())
}

/// Reads a value, or returns the reason why that is not possible.
pub(crate) fn read<T: DeserializeOwned>(record: &[u8]) -> Result<T, String> {
    let mut text = record.to_vec();
    let tape = simd_json::to_tape(&mut text).map_err(|_| "it is not JSON".to_owned())?;
    if has_wide_integer(&tape.0) {
        return Err("it has an integer beyond 64 bits".to_owned());
    }
    Json::of(&tape.0).to().map_err(|why| why.to_string())
}
