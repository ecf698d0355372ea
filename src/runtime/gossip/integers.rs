//! Lists of integers that travel inside a JSON string, as in `"[12,7,15]"`.
//!
//! The log stores operations as text. A receiver can copy such a list into its log, whereas it would have to parse each
//! element of a JSON array and then format it again.

/// Every integer with at most this many digits fits in 64 bits, so it can also be passed on in a JSON array.
const MAX_DIGITS: usize = 19;

/// Returns the number of digits at the start of `text`. Most integers end within eight bytes, which are tested at once.
#[inline]
fn count_digits(text: &[u8]) -> usize {
    const ASCII_ZEROS: u64 = u64::from_le_bytes([b'0'; 8]);
    const HIGH_BITS: u64 = u64::from_le_bytes([0x80; 8]);
    const TEN_BELOW_HIGH_BITS: u64 = u64::from_le_bytes([0x80 - 10; 8]);

    if let Some(word) = text.first_chunk() {
        // A digit becomes 0 to 9, and the addition sets the high bit of any greater value. Only a byte that is not a
        // digit can carry into the next byte.
        let values = u64::from_le_bytes(*word) ^ ASCII_ZEROS;
        let non_digits = (values.wrapping_add(TEN_BELOW_HIGH_BITS) | values) & HIGH_BITS;
        if non_digits != 0 {
            return (non_digits.trailing_zeros() / u8::BITS) as usize;
        }
    }
    text.iter().position(|byte| !byte.is_ascii_digit()).unwrap_or(text.len())
}

/// Returns the length of the non-negative JSON integer at the start of `text`, if there is one.
#[inline]
fn integer_length(text: &[u8]) -> Option<usize> {
    let length = count_digits(text);
    // JSON forbids leading zeros.
    let is_valid = length == 1 || ((2..=MAX_DIGITS).contains(&length) && text[0] != b'0');
    if is_valid { Some(length) } else { None }
}

/// Returns whether an operation can be an element of such a list.
pub(super) fn is_integer(text: &[u8]) -> bool {
    integer_length(text) == Some(text.len())
}

/// An iterator over the text of each element of a list.
#[derive(Debug, Clone)]
pub(super) struct Integers<'a> {
    /// The rest of the list. At first, this is everything after the opening bracket.
    pub unread: &'a [u8],
}

impl<'a> Iterator for Integers<'a> {
    type Item = &'a [u8];

    /// Returns the next element. The iteration ends at anything but an integer that is followed by a comma or by the
    /// final bracket.
    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        let (integer, after_integer) = self.unread.split_at(integer_length(self.unread)?);
        self.unread = match after_integer {
            [b',', later_elements @ ..] => later_elements,
            [b']'] => &[],
            _ => return None,
        };
        Some(integer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_other_byte_ends_the_digits_at_every_position() {
        for (byte, at) in (0..=u8::MAX).flat_map(|byte| (0..10).map(move |at| (byte, at))) {
            let mut text = *b"9081726354";
            text[at] = byte;
            assert_eq!(count_digits(&text), if byte.is_ascii_digit() { text.len() } else { at }, "{byte} at {at}");
        }
    }

    #[test]
    fn a_list_ends_before_anything_that_is_not_a_json_integer() {
        let longest = "9".repeat(MAX_DIGITS);
        for invalid in ["", "07", "-1", "1.5", "1e3", " 1", "1]", "\"a\"", &format!("{longest}9")] {
            let list = format!("0,{longest},{invalid},3]");
            assert!(Integers { unread: list.as_bytes() }.eq([b"0", longest.as_bytes()]), "{list}");
            assert!(!is_integer(invalid.as_bytes()), "{invalid}");
        }
        assert!(Integers { unread: b"10,3]" }.eq([&b"10"[..], b"3"]));
    }
}
