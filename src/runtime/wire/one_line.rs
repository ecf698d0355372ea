//! A format for `serde_json` that never writes a line break.

use std::io::{Result, Write};

/// Compact JSON, without the line breaks of a `RawValue`. JSON allows those only as white space.
#[derive(Clone, Copy)]
pub(super) struct OneLine;

impl serde_json::ser::Formatter for OneLine {
    fn write_raw_fragment<W: Write + ?Sized>(&mut self, writer: &mut W, fragment: &str) -> Result<()> {
        fragment.split(['\n', '\r']).try_for_each(|part| writer.write_all(part.as_bytes()))
    }
}
