//! Decodes the tables with which CPython maps instructions to source lines.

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
        let mut pairs = table.chunks_exact(2).map(|pair| (u64::from(pair[0]), pair[1].cast_signed()));
        let (mut end, mut line) = (0, i64::from(first_line));
        let mut in_range = |(length, increment): (u64, Option<i64>)| {
            (end, line) = (end + length, line + increment.unwrap_or(0));
            (offset < end).then_some(increment.map(|_| line))
        };
        let line = match self {
            Self::Increments => {
                let mut start = 0;
                let passed = pairs.take_while(|(length, _)| {
                    start += length;
                    start <= offset
                });
                i64::from(first_line) + passed.map(|(_, increment)| i64::from(increment)).sum::<i64>()
            }
            Self::Ranges => {
                pairs.find_map(|(length, step)| in_range((length, (step != i8::MIN).then_some(step.into()))))??
            }
            Self::Locations => table.chunk_by(|_, next| next & 0x80 == 0).map(location).find_map(in_range)??,
        };
        u32::try_from(line).ok().filter(|line| *line > 0)
    }
}

/// Decodes an entry of a location table. Returns its length in bytes of instructions, and the increment of its line.
fn location(entry: &[u8]) -> (u64, Option<i64>) {
    let increment = match (entry[0] >> 3) & 15 {
        0..=9 => Some(0),
        kind @ 10..=12 => Some(i64::from(kind - 10)),
        13 | 14 => {
            // The number is stored in groups of six bits, lowest first. The seventh bit says that another group
            // follows.
            let count = 1 + entry[1..].iter().take_while(|group| *group & 64 != 0).count();
            let groups = entry[1..].iter().take(count.min(8)).rev();
            let number = groups.fold(0, |number, group| number << 6 | i64::from(group & 63));
            Some(if number & 1 == 0 { number >> 1 } else { -(number >> 1) })
        }
        _ => None,
    };
    (2 * (u64::from(entry[0] & 7) + 1), increment)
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
