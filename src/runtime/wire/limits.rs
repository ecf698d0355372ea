//! A format for `serde_json` that refuses the values that a peer's [`Reader`](super::Reader) could not parse.

use std::io::{Error, Result, Write};

use serde_json::ser::Formatter;

use super::MAX_DEPTH;
use super::one_line::OneLine;

/// Maximum nesting depth of a field's value. The envelope and the body take two levels.
const MAX_FIELD_DEPTH: usize = MAX_DEPTH - 2;

/// Writes the value of a field as [`OneLine`] does.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    /// Whether the limits apply. Clients and services have other parsers.
    is_for_peer: bool,
    /// Whether a key is being written. A key is a string, so it can hold an integer of any size.
    is_in_key: bool,
    depth: usize,
}

impl Limits {
    /// The format of a value that our own parser will read.
    pub(super) const ENFORCED: Self = Self::new(true);

    #[inline]
    pub(super) const fn new(is_for_peer: bool) -> Self {
        Self { is_for_peer, is_in_key: false, depth: 0 }
    }

    #[inline]
    fn open(&mut self, writer: &mut (impl Write + ?Sized), bracket: u8) -> Result<()> {
        self.depth += 1;
        if self.depth > MAX_FIELD_DEPTH && self.is_for_peer {
            return Err(too_deep());
        }
        writer.write_all(&[bracket])
    }

    #[inline]
    fn close(&mut self, writer: &mut (impl Write + ?Sized), bracket: u8) -> Result<()> {
        self.depth -= 1;
        writer.write_all(&[bracket])
    }

    /// Refuses an integer that a peer could not parse.
    fn check_integer(&self, fits_in_64_bits: bool) -> Result<()> {
        if fits_in_64_bits || self.is_in_key || !self.is_for_peer {
            return Ok(());
        }
        Err(Error::other("an integer for a peer or a record must fit in 64 bits; use a string for a larger one"))
    }
}

#[cold]
fn too_deep() -> Error {
    Error::other(format!("a field for a peer or a record may be nested {MAX_FIELD_DEPTH} deep"))
}

impl Formatter for Limits {
    fn write_i128<W: Write + ?Sized>(&mut self, writer: &mut W, value: i128) -> Result<()> {
        let fits_in_64_bits = i64::try_from(value).is_ok() || u64::try_from(value).is_ok();
        self.check_integer(fits_in_64_bits)?;
        OneLine.write_i128(writer, value)
    }

    fn write_u128<W: Write + ?Sized>(&mut self, writer: &mut W, value: u128) -> Result<()> {
        self.check_integer(value <= u64::MAX.into())?;
        OneLine.write_u128(writer, value)
    }

    #[inline]
    fn begin_array<W: Write + ?Sized>(&mut self, writer: &mut W) -> Result<()> {
        self.open(writer, b'[')
    }

    #[inline]
    fn end_array<W: Write + ?Sized>(&mut self, writer: &mut W) -> Result<()> {
        self.close(writer, b']')
    }

    #[inline]
    fn begin_object<W: Write + ?Sized>(&mut self, writer: &mut W) -> Result<()> {
        self.open(writer, b'{')
    }

    #[inline]
    fn end_object<W: Write + ?Sized>(&mut self, writer: &mut W) -> Result<()> {
        self.close(writer, b'}')
    }

    #[inline]
    fn begin_object_key<W: Write + ?Sized>(&mut self, writer: &mut W, is_first: bool) -> Result<()> {
        self.is_in_key = true;
        OneLine.begin_object_key(writer, is_first)
    }

    #[inline]
    fn end_object_key<W: Write + ?Sized>(&mut self, _: &mut W) -> Result<()> {
        self.is_in_key = false;
        Ok(())
    }

    fn write_raw_fragment<W: Write + ?Sized>(&mut self, writer: &mut W, fragment: &str) -> Result<()> {
        OneLine.write_raw_fragment(writer, fragment)
    }
}
