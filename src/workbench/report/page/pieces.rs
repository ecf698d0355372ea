//! Long bodies as pieces, each of which is written once. After a partition, many nodes are sent nearly the same
//! hundred kilobytes, and DEFLATE looks back only 32.
//!
//! Each piece begins with [`BEGINS`]. One that has been written before is [`KNOWN`] and its number, as the difference
//! from that of the last such piece. JSON has neither of these characters.

use std::collections::HashMap;
use std::fmt::Write as _;

const BEGINS: char = '\u{1}';
const KNOWN: char = '\u{2}';

/// Shorter bodies are written as they are.
const LONG: usize = 8 << 10;
/// A piece ends at one comma in this many, chosen by what precedes it, so that the same text has the same pieces
/// wherever it is.
const COMMAS: u32 = 16;

/// The pieces that have been written.
#[derive(Default)]
pub(super) struct Pieces<'a> {
    numbers: HashMap<&'a str, usize>,
    last: usize,
}

impl<'a> Pieces<'a> {
    /// Appends a body, on one line: in JSON a line break is only space.
    pub(super) fn write(&mut self, body: &'a str, out: &mut String) {
        if body.len() < LONG {
            return out.push_str(&body.replace('\n', " "));
        }
        let (mut start, mut end) = (0, 0);
        for word in body.split_inclusive(',') {
            end += word.len();
            let hash = word.bytes().fold(0_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x9e37_79b1));
            if hash <= u32::MAX / COMMAS || end == body.len() {
                self.write_piece(&body[std::mem::replace(&mut start, end)..end], out);
            }
        }
    }

    fn write_piece(&mut self, piece: &'a str, out: &mut String) {
        out.push(BEGINS);
        let next = self.numbers.len();
        let number = *self.numbers.entry(piece).or_insert(next);
        if number == next {
            out.push_str(&piece.replace('\n', " "));
        } else {
            let difference = number.cast_signed() - std::mem::replace(&mut self.last, number).cast_signed();
            write!(out, "{KNOWN}{difference}").expect("a string takes everything");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_body_that_is_nearly_one_before_takes_little() {
        let list = |without: usize| format!("{:?}", (0..20_000).filter(|at| at % 1_000 != without).collect::<Vec<_>>());
        let (first, second) = (list(1), list(500));
        let (mut pieces, mut out) = (Pieces::default(), String::new());
        pieces.write(&first, &mut out);
        assert_eq!(out.replace(BEGINS, ""), first);
        out.clear();
        pieces.write(&second, &mut out);
        assert!(out.len() * 8 < second.len(), "{} of {} bytes", out.len(), second.len());
    }
}
