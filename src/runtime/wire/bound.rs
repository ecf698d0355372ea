//! Limits on message size and nesting depth, which ensure that every recipient can parse the messages sent to it.

use super::text::consume_string;

/// Maximum length of an input or output line in bytes, excluding the newline. The largest reply to a read in any
/// workload fits within it.
pub const MAX_LINE: usize = 64 << 20;

/// Size and depth limits for a JSON text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bound {
    /// Maximum length, in bytes.
    pub bytes: usize,
    /// Maximum nesting depth of arrays and objects.
    pub depth: usize,
}

/// The limits on the data that one request may append to a log or send to a service. The size limit is a quarter of
/// [`MAX_LINE`], which leaves space for the envelope, and for recipients that serialize numbers in a longer form.
pub const REQUEST: Bound = Bound { bytes: MAX_LINE / 4, depth: 100 };

/// Maximum size of a reply's fields, in bytes. The rest of the line is reserved for the envelope, mainly its two IDs.
pub const MAX_REPLY: usize = MAX_LINE - (8 << 10);

/// The error message for a reply that would exceed [`MAX_REPLY`].
pub const REPLY_TOO_LARGE: &str = "the answer would be larger than a line may be, 64 MiB (67108864 bytes)";

/// Maximum size of an operation from a peer, in bytes. It exceeds [`REQUEST`] because re-serializing can add bytes.
pub(crate) const MAX_RECEIVED_OPERATION: usize = MAX_LINE / 2;

/// Identifies which limit of a [`Bound`] a text exceeds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TooLarge {
    /// The text is too long.
    Long,
    /// The text is nested too deeply.
    Deep,
}

impl TooLarge {
    /// Returns the error message for a request that exceeds [`REQUEST`].
    #[must_use]
    pub const fn message(self) -> &'static str {
        match self {
            Self::Long => "too large: what a request stores may have 16 MiB (16777216 bytes) in all",
            Self::Deep => "nested too deeply: a stored value may have at most 100 levels",
        }
    }
}

impl Bound {
    /// Checks a JSON text against the limits. All data that is appended to a log or sent to a service goes through this
    /// check.
    ///
    /// # Errors
    /// Returns the limit that the text exceeds.
    #[inline]
    pub fn admit(self, text: &[u8]) -> Result<(), TooLarge> {
        // Each nesting level takes at least two bytes, so a short text cannot be too deep.
        if text.len() <= 2 * self.depth { Ok(()) } else { self.measure(text) }
    }

    /// Checks the length of a JSON text, and then scans it for its nesting depth.
    #[cold]
    fn measure(self, text: &[u8]) -> Result<(), TooLarge> {
        if text.len() > self.bytes {
            return Err(TooLarge::Long);
        }

        let mut depth = 0_usize;
        let mut bytes = text.iter();
        while let Some(byte) = bytes.next() {
            match byte {
                b'"' => consume_string(&mut bytes),
                b'[' | b'{' if depth == self.depth => return Err(TooLarge::Deep),
                b'[' | b'{' => depth += 1,
                b']' | b'}' => depth = depth.saturating_sub(1),
                _ => {}
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nested(depth: usize) -> String {
        "[".repeat(depth) + &"]".repeat(depth)
    }

    #[test]
    fn error_messages_state_the_actual_bounds() {
        assert!(TooLarge::Long.message().contains(&format!("({} bytes)", REQUEST.bytes)));
        assert!(TooLarge::Long.message().contains(&format!(" {} MiB", REQUEST.bytes >> 20)));
        assert!(REPLY_TOO_LARGE.contains(&format!(" {} MiB ({MAX_LINE} bytes)", MAX_LINE >> 20)));
        assert!(TooLarge::Deep.message().contains(&format!(" {} levels", REQUEST.depth)));
    }

    #[test]
    fn a_text_is_accepted_exactly_up_to_the_limits() {
        let bound = Bound { bytes: 1000, depth: 10 };
        for bytes in 2..=1000 {
            assert_eq!(bound.admit(format!("\"{}\"", "[".repeat(bytes - 2)).as_bytes()), Ok(()));
        }
        assert_eq!(bound.admit("1".repeat(1001).as_bytes()), Err(TooLarge::Long));
        for depth in 0..100 {
            let expected = if depth <= 10 { Ok(()) } else { Err(TooLarge::Deep) };
            assert_eq!(bound.admit(nested(depth).as_bytes()), expected, "{depth}");
            // Brackets that are inside strings or already closed do not add to the depth.
            let wide = format!(r#"[{{"[[":"\"[[[[[[[[["}},{},{}]"#, nested(2), nested(depth));
            let expected = if depth < 10 { Ok(()) } else { Err(TooLarge::Deep) };
            assert_eq!(bound.admit(wide.as_bytes()), expected, "{wide}");
        }
    }
}
