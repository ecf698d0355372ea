//! Decodes the tables with which CPython maps instructions to source lines.

/// The size of `_Py_CODEUNIT`, in which a location table measures instructions.
const CODE_UNIT_SIZE: u64 = 2;
/// The increment with which `co_linetable` of Python 3.10 marks instructions that belong to no line.
const NO_LINE: i8 = i8::MIN;

/// The bit that marks the first byte of an entry in `co_linetable` since Python 3.11.
const ENTRY_START: u8 = 0x80;
/// The bits of that byte that hold the entry's `_PyCodeLocationInfoKind`.
const KIND_SHIFT: u32 = 3;
const KIND_MASK: u8 = 0b1111;
/// The bits of that byte that hold the number of code units, minus one.
const LENGTH_MASK: u8 = 0b111;

/// Values of `_PyCodeLocationInfoKind`.
const KIND_SHORT_0: u8 = 0;
const KIND_ONE_LINE_0: u8 = 10;
const KIND_ONE_LINE_2: u8 = 12;
const KIND_NO_COLUMNS: u8 = 13;
const KIND_LONG: u8 = 14;

/// Each byte of a number in `co_linetable` holds this many bits. The next bit says that another byte follows.
const VARINT_BITS: usize = 6;
const VARINT_CONTINUES: u8 = 1 << VARINT_BITS;
const VARINT_MASK: u8 = VARINT_CONTINUES - 1;
/// The most bytes that are read of such a number, so that a corrupt table causes no overflow.
const MAX_VARINT_BYTES: usize = 8;

/// The format of a line table.
#[derive(Debug, Clone, Copy)]
pub(super) enum LineTable {
    /// Up to Python 3.9: pairs of the increments of the offset and the line.
    Increments,
    /// Python 3.10: pairs of the length of a range of instructions and the increment of its line.
    Ranges,
    /// Since Python 3.11: entries of variable length, of which only the first byte has its highest bit set.
    Locations,
}

impl LineTable {
    /// Returns the line of the instruction at a byte offset, or `None` if the instruction belongs to no line.
    pub(super) fn line(self, table: &[u8], first_line: i32, offset: u64) -> Option<u32> {
        let first_line = i64::from(first_line);
        let line = match self {
            Self::Increments => line_from_increments(pairs(table), first_line, offset),
            Self::Ranges => line_from_ranges(pairs(table).map(CodeRange::from_pair), first_line, offset)?,
            Self::Locations => line_from_ranges(locations(table).map(CodeRange::from_location), first_line, offset)?,
        };
        u32::try_from(line).ok().filter(|line| *line > 0)
    }
}

/// Splits a table into the two-byte entries that are used up to Python 3.10.
fn pairs(table: &[u8]) -> impl Iterator<Item = [u8; 2]> {
    let (pairs, _) = table.as_chunks();
    pairs.iter().copied()
}

/// Splits a table into the entries of variable length that are used since Python 3.11.
fn locations(table: &[u8]) -> impl Iterator<Item = &[u8]> {
    table.chunk_by(|_, next| next & ENTRY_START == 0)
}

/// Consecutive instructions on the same line.
struct CodeRange {
    bytes: u64,
    /// The distance from the previous line, or `None` if the instructions belong to no line.
    line_increment: Option<i64>,
}

impl CodeRange {
    /// Decodes an entry in the format [`LineTable::Ranges`].
    fn from_pair([bytes, increment]: [u8; 2]) -> Self {
        let line_increment = match increment.cast_signed() {
            NO_LINE => None,
            increment => Some(increment.into()),
        };
        Self { bytes: bytes.into(), line_increment }
    }

    /// Decodes an entry in the format [`LineTable::Locations`].
    fn from_location(entry: &[u8]) -> Self {
        let (header, operands) = entry.split_first().expect("an entry is not empty");
        let kind = (header >> KIND_SHIFT) & KIND_MASK;
        let line_increment = match kind {
            KIND_SHORT_0..KIND_ONE_LINE_0 => Some(0),
            KIND_ONE_LINE_0..=KIND_ONE_LINE_2 => Some(i64::from(kind - KIND_ONE_LINE_0)),
            KIND_NO_COLUMNS | KIND_LONG => Some(signed_varint(operands)),
            _ => None,
        };
        // A range is never empty, so the stored length is one less than the real one.
        let code_units = u64::from(header & LENGTH_MASK) + 1;
        Self { bytes: code_units * CODE_UNIT_SIZE, line_increment }
    }
}

/// Returns the line of the instruction at `offset`, from a table in the format [`LineTable::Increments`].
fn line_from_increments(pairs: impl Iterator<Item = [u8; 2]>, first_line: i64, offset: u64) -> i64 {
    let mut line = first_line;
    let mut next_line_start = 0;
    for [offset_increment, line_increment] in pairs {
        next_line_start += u64::from(offset_increment);
        if offset < next_line_start {
            break;
        }
        line += i64::from(line_increment.cast_signed());
    }
    line
}

/// Returns the line of the range that contains `offset`, or `None` if there is no such range or it has no line.
fn line_from_ranges(ranges: impl Iterator<Item = CodeRange>, first_line: i64, offset: u64) -> Option<i64> {
    let mut line = first_line;
    let mut range_end = 0;
    for range in ranges {
        range_end += range.bytes;
        if offset < range_end {
            return Some(line + range.line_increment?);
        }
        line += range.line_increment.unwrap_or(0);
    }
    None
}

/// Decodes the number at the start of `bytes`. Its low bits come first, and its lowest bit is the sign.
fn signed_varint(bytes: &[u8]) -> i64 {
    let mut encoded = 0;
    for (index, byte) in bytes.iter().take(MAX_VARINT_BYTES).enumerate() {
        encoded |= i64::from(byte & VARINT_MASK) << (index * VARINT_BITS);
        if byte & VARINT_CONTINUES == 0 {
            break;
        }
    }
    let magnitude = encoded >> 1;
    if encoded & 1 == 0 { magnitude } else { -magnitude }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(format: LineTable, table: &[u8]) -> [Option<u32>; 4] {
        [0, 2, 4, 6].map(|offset| format.line(table, 10, offset))
    }

    #[test]
    fn each_format_can_step_backward_and_far_ahead() {
        assert_eq!(lines(LineTable::Increments, &[2, 127, 0, 73, 4, 255]), [10, 210, 210, 209].map(Some));
        let expected = [Some(210), None, Some(209), None];
        assert_eq!(lines(LineTable::Ranges, &[0, 127, 2, 73, 2, 128, 2, 255]), expected);
        assert_eq!(lines(LineTable::Locations, &[0xe8, 0x50, 6, 0xf8, 0xf0, 3, 0, 1, 1]), expected);
    }
}
