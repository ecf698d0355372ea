//! Packs a series of integers into a JSON string.
//!
//! A JSON parser spends more than a hundred instructions on each number, and almost none on a character of a string.
//! The encoding resembles LEB128. While a number is 57 or more, its lowest five bits are written as one of the
//! characters `_` to `~`. The rest is written as a character of [`LAST`].
//!
//! No character needs an escape in JSON or in XML, because Maelstrom copies message bodies into an SVG file without
//! escaping them (protocol §7).

/// The characters that end a number, in the order of their values.
const LAST: &[u8; 57] = b"#$%!'()*+,-./0123456789:;^=]?@ABCDEFGHIJKLMNOPQRSTUVWXYZ[";
/// The inverse of [`LAST`]. Any other byte has a negative value.
const LAST_VALUES: &[i8; 256] = &{
    let mut values = [-1; 256];
    let mut value = 0_u8;
    while (value as usize) < LAST.len() {
        values[LAST[value as usize] as usize] = value.cast_signed();
        value += 1;
    }
    values
};
/// The first of the consecutive characters that precede the end of a number.
const FIRST_INNER: u8 = b'_';
const INNER_BITS: u32 = 5;
const INNER_COUNT: u8 = 1 << INNER_BITS;
const INNER_MASK: u8 = INNER_COUNT - 1;

const fn low_byte(number: u64) -> u8 {
    number.to_le_bytes()[0]
}

/// Appends a number, with its least significant digit first. Each inner character holds [`INNER_BITS`] bits. The number
/// ends as soon as its remaining bits are small enough to index [`LAST`], whose characters are not inner ones.
#[inline]
pub(super) fn pack(out: &mut Vec<u8>, mut number: u64) {
    while number >= LAST.len() as u64 {
        let digit = low_byte(number) & INNER_MASK;
        out.push(FIRST_INNER + digit);
        number >>= INNER_BITS;
    }
    out.push(LAST[usize::from(low_byte(number))]);
}

/// Appends the difference between `number` and `base`, with the sign in the lowest bit (zigzag encoding).
#[inline]
pub(super) fn pack_relative(out: &mut Vec<u8>, number: u64, base: u64) {
    let difference = number.wrapping_sub(base).cast_signed();
    pack(out, ((difference << 1) ^ (difference >> 63)).cast_unsigned());
}

/// Returns the value of a character, if the character precedes the end of a number.
#[inline]
fn inner_digit(byte: u8) -> Option<u64> {
    let digit = u64::from(byte).wrapping_sub(FIRST_INNER.into());
    if digit < INNER_COUNT.into() { Some(digit) } else { None }
}

/// The unread part of a packed string.
#[derive(Debug, Clone, Copy)]
pub(super) struct Packed<'a>(pub &'a [u8]);

impl Packed<'_> {
    /// Reads a number. Returns `None` at the end of the text and at an invalid character. A number with more than 64
    /// bits gets an arbitrary value, so the caller must validate the result like any other input.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "most numbers have one character, which costs less than a call")]
    pub(super) fn number(&mut self) -> Option<u64> {
        let mut number = 0_u64;
        // The value of the next digit's place. Unlike a shift, multiplying by it cannot panic on an overlong number.
        let mut scale = 1_u64;
        let mut byte = *self.0.split_off_first()?;
        while let Some(digit) = inner_digit(byte) {
            number |= digit.wrapping_mul(scale);
            scale <<= INNER_BITS;
            byte = *self.0.split_off_first()?;
        }

        // The table has a negative value for an invalid character.
        let last_digit = u64::try_from(LAST_VALUES[usize::from(byte)]).ok()?;
        Some(number | last_digit.wrapping_mul(scale))
    }

    /// Reads a number that [`pack_relative`] wrote.
    #[inline]
    pub(super) fn relative(&mut self, base: u64) -> Option<u64> {
        let zigzag = self.number()?;
        let difference = (zigzag >> 1) ^ (zigzag & 1).wrapping_neg();
        Some(base.wrapping_add(difference))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::needs_escape;

    #[test]
    fn numbers_of_every_length_round_trip_and_need_no_escape() {
        let edges = (0..64).flat_map(|shift| [1_u64 << shift, 57 << shift]).flat_map(|edge| [edge - 1, edge]);
        for number in (0..2_000).chain(edges).chain([u64::MAX]) {
            let mut text = Vec::new();
            pack(&mut text, number);
            pack_relative(&mut text, number, 1_000);
            assert!(text.iter().all(|byte| byte.is_ascii_graphic() && !needs_escape(*byte) && !b"&<>".contains(byte)));
            let mut packed = Packed(&text);
            assert_eq!([packed.number(), packed.relative(1_000), packed.number()], [Some(number), Some(number), None]);
        }
    }

    #[test]
    fn unfinished_numbers_and_foreign_characters_are_rejected() {
        for text in ["a", " #", "\"#", "\\#", "&#", "a\u{7f}#", "é#"] {
            assert_eq!(Packed(text.as_bytes()).number(), None, "{text}");
        }
    }
}
