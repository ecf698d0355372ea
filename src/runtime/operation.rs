//! The text encoding of the operations in a replicated log.

use crate::wire::{Array, Raw, elements, is_value, on_one_line, write_int, write_signed};

/// An operation that can be encoded as JSON text. An encoding that is not valid JSON is replicated as a JSON string.
///
/// Implemented for integers, [`Raw`] values and tuples, which serve as building blocks for other operations.
pub trait Operation<'a>: Sized {
    /// Appends the encoded operation to `out`.
    fn encode(&self, out: &mut Vec<u8>);

    /// Decodes an operation. Returns `None` if [`encode`](Self::encode) could not have produced `text`.
    fn decode(text: &'a [u8]) -> Option<Self>;
}

impl<'a> Operation<'a> for Raw<'a> {
    /// Appends the text as it is if it is one JSON value on one line, and otherwise converts it to one.
    #[inline]
    fn encode(&self, out: &mut Vec<u8>) {
        if is_value(self.0) {
            out.extend_from_slice(self.0);
        } else {
            let mut text = self.0.to_vec();
            seal(&mut text);
            out.append(&mut text);
        }
    }

    #[inline]
    fn decode(text: &'a [u8]) -> Option<Self> {
        Some(Raw(text))
    }
}

/// Implements [`Operation`] for each integer type, using the given function to write its values.
macro_rules! integers {
    ($($integer:ty => $write:ident),*) => {$(
        impl Operation<'_> for $integer {
            fn encode(&self, out: &mut Vec<u8>) {
                $write(out, *self);
            }

            fn decode(text: &[u8]) -> Option<Self> {
                std::str::from_utf8(text).ok()?.parse().ok()
            }
        }
    )*};
}

integers!(u64 => write_int, i64 => write_signed);

/// Implements [`Operation`] for tuples, as arrays with a fixed number of elements.
macro_rules! tuples {
    ($(($($element:ident),+))*) => {$(
        impl<'a, $($element: Operation<'a>),+> Operation<'a> for ($($element,)+) {
            #[expect(non_snake_case, reason = "each binding is named after its type parameter")]
            fn encode(&self, out: &mut Vec<u8>) {
                let ($($element,)+) = self;
                let mut array = Array::begin(out);
                $( array.push(|out| $element.encode(out)); )+
                array.end();
            }

            fn decode(text: &'a [u8]) -> Option<Self> {
                let mut elements = elements(text);
                let tuple = ($($element::decode(elements.next()?)?,)+);
                if elements.next().is_some() {
                    return None;
                }
                Some(tuple)
            }
        }
    )*};
}

tuples!((A, B)(A, B, C));

/// Turns an encoded operation into one JSON value on one line, and returns whether the encoding was valid JSON. Any
/// other text becomes a JSON string.
pub(crate) fn seal(text: &mut Vec<u8>) -> bool {
    if is_value(text) {
        return true;
    }

    // The text may be JSON on several lines.
    let one_line = on_one_line(text).into_owned();
    if is_value(&one_line) {
        *text = one_line;
        return true;
    }

    *text = serde_json::to_vec(&String::from_utf8_lossy(text)).expect("serializing a string cannot fail");
    false
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn json_with_any_kind_of_line_break_stays_json() {
        for line_break in ["\n", "\r", "\r\n"] {
            let mut text = format!("[1,{line_break}2]").into_bytes();
            assert!(seal(&mut text) && is_value(&text), "{line_break:?}");
        }
    }

    proptest! {
        #[test]
        fn any_text_can_be_embedded_in_an_operation(text: Vec<u8>, number: u64) {
            let mut encoded = Vec::new();
            (Raw(&text), number).encode(&mut encoded);
            prop_assert!(is_value(&encoded));
            let decoded = <(Raw<'_>, u64)>::decode(&encoded);
            prop_assert!(decoded.is_some_and(|(part, same)| is_value(part.0) && same == number));
        }

        #[test]
        fn sealing_turns_any_text_into_a_json_value(text: Vec<u8>, json in r#"[\[\]{}":,0-9\n]{0,12}"#) {
            for text in [text, json.into_bytes()] {
                let mut sealed = text.clone();
                let was_json = seal(&mut sealed);
                prop_assert!(is_value(&sealed));
                let read: serde_json::Value = serde_json::from_slice(&sealed).expect("the text is valid JSON");
                let string = String::from_utf8_lossy(&text).into_owned();
                let expected = if was_json { serde_json::from_slice(&text).ok() } else { Some(string.into()) };
                prop_assert_eq!(Some(read), expected);
            }
        }
    }
}
