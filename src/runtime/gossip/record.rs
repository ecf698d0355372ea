//! The records that a replica stores, in the format `node incarnation number operation`.

use super::log::Origin;
use crate::wire::write_int;

/// The sequence number that marks a start record. Operations are numbered from 1.
const START: u32 = 0;

/// A stored operation, or the start of an incarnation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Record<'a> {
    pub origin: Origin,
    pub number: u32,
    pub operation: &'a [u8],
}

impl<'a> Record<'a> {
    /// Returns a start record, which holds an incarnation but no operation.
    pub(super) const fn start(origin: Origin) -> Self {
        Self { origin, number: START, operation: &[] }
    }

    pub(super) const fn is_start(&self) -> bool {
        self.number == START
    }

    /// Appends the record to `out`.
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        for number in [self.origin.node.into(), self.origin.incarnation, self.number.into()] {
            write_int(out, number);
            out.push(b' ');
        }
        out.extend_from_slice(self.operation);
    }

    /// Parses a record. Returns `None` if it has a different format.
    pub(super) fn read(text: &'a [u8]) -> Option<Self> {
        // The operation is the last of the four fields, and may contain spaces.
        let mut fields = text.splitn(4, |byte| *byte == b' ');
        let node = parse(fields.next()?)?;
        let incarnation = parse(fields.next()?)?;
        let number = parse(fields.next()?)?;
        let operation = fields.next()?;
        Some(Self { origin: Origin { node, incarnation }, number, operation })
    }
}

fn parse<T: std::str::FromStr>(field: &[u8]) -> Option<T> {
    std::str::from_utf8(field).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_storage_record_round_trips() {
        let origin = Origin { node: 3, incarnation: 1_763_838_000_000_000 };
        let record = Record { origin, number: 7, operation: br#""a b c""# };
        let mut text = Vec::new();
        record.write(&mut text);
        assert_eq!(Record::read(&text), Some(record));
        assert_eq!(Record::read(b"3 x 7 8"), None);
        assert_eq!(Record::read(b"3 4 7"), None);
    }
}
