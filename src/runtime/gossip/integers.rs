//! Lists of integers that travel inside a JSON string, as in `"[12,7,15]"`.
//!
//! The log stores operations as text. A receiver can copy such a list into its log, whereas it would have to parse each
//! element of a JSON array and then format it again.

/// Every integer with at most this many digits fits in 64 bits, so it can also be passed on in a JSON array.
const MAX_DIGITS: usize = 19;

/// Returns the length of the non-negative JSON integer at the start of `text`, if there is one.
#[inline]
fn integer_length(text: &[u8]) -> Option<usize> {
    let length = text.iter().position(|byte| !byte.is_ascii_digit()).unwrap_or(text.len());
    (length == 1 || (2..=MAX_DIGITS).contains(&length) && text[0] != b'0').then_some(length)
}

/// Returns whether an operation can be an element of such a list.
pub(super) fn is_integer(text: &[u8]) -> bool {
    integer_length(text) == Some(text.len())
}

/// The text of a list after its opening bracket. As an iterator, it yields the elements up to the first invalid one.
#[derive(Debug, Clone)]
pub(super) struct Integers<'a>(pub &'a [u8]);

impl<'a> Iterator for Integers<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        let (integer, rest) = self.0.split_at(integer_length(self.0)?);
        self.0 = match rest {
            [b',', rest @ ..] => rest,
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
    fn a_list_ends_before_anything_that_is_not_a_json_integer() {
        let longest = "9".repeat(MAX_DIGITS);
        for invalid in ["", "07", "-1", "1.5", "1e3", " 1", "1]", "\"a\"", &format!("{longest}9")] {
            let list = format!("0,{longest},{invalid},3]");
            assert!(Integers(list.as_bytes()).eq([b"0", longest.as_bytes()]), "{list}");
            assert!(!is_integer(invalid.as_bytes()), "{invalid}");
        }
        assert!(Integers(b"10,3]").eq([&b"10"[..], b"3"]));
    }
}
