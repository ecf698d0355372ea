//! Recognizes the envelope that Maelstrom puts around every body, so that the JSON parser only has to parse the body.
//!
//! The envelope has more tokens than most bodies, and Maelstrom always writes it in the same way (protocol §1.4):
//! `{"id":41,"src":"c12","dest":"n1","body":…}`. This module never rejects a line. The reader parses a line in any
//! other form as a whole, with the same result.

use memchr::memchr;

/// Maximum number of digits in the `id`. Every number of this length fits in 64 bits.
const MAX_ID_DIGITS: usize = 19;

/// A line in Maelstrom's form. The line is a valid message if the body is a valid JSON object.
pub(super) struct Envelope<'a> {
    pub(super) id: Option<u64>,
    pub(super) src: &'a str,
    pub(super) dest: &'a str,
    /// The body and the rest of the buffer. The body has no escape sequence, so parsing leaves it unchanged.
    pub(super) padded_body: &'a mut [u8],
    pub(super) body_len: usize,
}

impl<'a> Envelope<'a> {
    /// Splits the line `buffer[..len]`, or returns `None` if the line must be parsed as a whole.
    #[inline]
    pub(super) fn split(buffer: &'a mut [u8], len: usize) -> Option<Self> {
        let line = buffer[..len].strip_suffix(b"}")?;
        let entries = line.strip_prefix(b"{")?;
        let (id, after_id) = split_id(entries)?;
        let from_src = after_id.strip_prefix(br#""src":""#)?;
        let src_len = name_length(from_src)?;
        let from_dest = from_src[src_len..].strip_prefix(br#"","dest":""#)?;
        let dest_len = name_length(from_dest)?;
        let body = from_dest[dest_len..].strip_prefix(br#"","body":"#)?;

        // The parser unescapes strings in place, after which the line could no longer be parsed as a whole.
        if memchr(b'\\', body).is_some() {
            return None;
        }

        // Turn the slices into offsets, so that the body can be borrowed mutably beside the names.
        let src_start = line.len() - from_src.len();
        let dest_start = line.len() - from_dest.len();
        let body_start = line.len() - body.len();
        let body_len = body.len();

        let (head, padded_body) = buffer.split_at_mut(body_start);
        let src = str::from_utf8(&head[src_start..][..src_len]).ok()?;
        let dest = str::from_utf8(&head[dest_start..][..dest_len]).ok()?;
        Some(Self { id, src, dest, padded_body, body_len })
    }
}

/// Reads the `id` at the start of `text`, and returns it with the text after its comma. A line that a node wrote has no
/// `id`.
#[inline]
fn split_id(text: &[u8]) -> Option<(Option<u64>, &[u8])> {
    let Some(text) = text.strip_prefix(br#""id":"#) else { return Some((None, text)) };
    let mut id = 0_u64;
    let mut digits = 0;
    while let digit @ ..=9 = text.get(digits)?.wrapping_sub(b'0') {
        // A number that wraps has too many digits, and is refused below.
        id = id.wrapping_mul(10).wrapping_add(digit.into());
        digits += 1;
    }

    let has_leading_zero = digits > 1 && text[0] == b'0';
    if digits == 0 || digits > MAX_ID_DIGITS || has_leading_zero {
        return None;
    }
    Some((Some(id), text[digits..].strip_prefix(b",")?))
}

/// Returns the length of the participant's name at the start of `text`. The name ends at a quote, at a backslash, and
/// at every byte below the quote, which includes the control characters that JSON forbids.
#[inline]
fn name_length(text: &[u8]) -> Option<usize> {
    text.iter().position(|byte| *byte <= b'"' || *byte == b'\\')
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::MAX_DEPTH;
    use crate::wire::tests::assert_same_as_whole;

    const LINE: &str = r#"{"id":41,"src":"c12","dest":"n1","body":{"type":"add","list":[1,{"a":"b"}],"msg_id":3}}"#;

    fn with_body(body: &str) -> String {
        format!(r#"{{"id":0,"src":"lin-kv","dest":"n1","body":{body}}}"#)
    }

    fn is_split(line: &str) -> bool {
        Envelope::split(&mut line.as_bytes().to_vec(), line.len()).is_some()
    }

    #[test]
    fn maelstroms_lines_are_split_at_any_length() {
        assert!(is_split(LINE));
        assert!(is_split(&LINE.replace(r#""id":41,"#, "")));
        assert!(is_split(&with_body(&"1".repeat(100_000))));
    }

    #[test]
    fn a_line_with_any_byte_changed_reads_as_if_parsed_whole() {
        for position in 0..LINE.len() {
            let (before, after) = LINE.as_bytes().split_at(position);
            assert_same_as_whole(before);
            assert_same_as_whole(&[before, &after[1..]].concat());
            for byte in 0..=u8::MAX {
                assert_same_as_whole(&[before, &[byte], after].concat());
                assert_same_as_whole(&[before, &[byte], &after[1..]].concat());
            }
        }
    }

    #[test]
    fn keys_after_the_body_and_odd_bodies_read_as_if_parsed_whole() {
        for body in ["{}", r#"{"type":"a\n\"b"}"#, r#"{"type":"é"}"#, "[]", "7", "true", r#""text""#, ""] {
            for rest in ["", " ", r#","src":"c2""#, r#","body":{"type":"last"}"#, "}", "}{", "{}", ","] {
                assert_same_as_whole(with_body(&format!("{body}{rest}")).as_bytes());
            }
        }
    }

    #[test]
    fn the_limits_on_integers_and_nesting_apply_as_if_parsed_whole() {
        for digits in 0..MAX_ID_DIGITS + 3 {
            assert_same_as_whole(LINE.replace("41", &"9".repeat(digits)).as_bytes());
        }
        for depth in 1..MAX_DEPTH + 2 {
            let body = format!(r#"{{"":{}{}}}"#, "[".repeat(depth), "]".repeat(depth));
            assert_same_as_whole(with_body(&body).as_bytes());
        }
    }

    #[test]
    fn a_line_is_split_only_if_its_id_is_a_number_that_always_fits_in_64_bits() {
        let has_usable_id = |id: &str| is_split(&LINE.replace("41", id));
        assert!(has_usable_id("0") && has_usable_id(&"9".repeat(MAX_ID_DIGITS)));
        assert!(!has_usable_id("") && !has_usable_id("01") && !has_usable_id(&"1".repeat(MAX_ID_DIGITS + 1)));
    }

    #[test]
    fn a_line_that_is_closed_too_early_reads_as_if_parsed_whole() {
        for length in 0..LINE.len() {
            assert_same_as_whole(format!("{}}}", &LINE[..length]).as_bytes());
        }
    }
}
