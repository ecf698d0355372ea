//! Matches sentences in the output of `gloomers`, which wraps its prose.

/// Replaces each run of whitespace with one space, so that line breaks and indentation do not affect a comparison.
pub fn collapse_whitespace(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Returns whether `text` contains `phrase`, regardless of where its lines are wrapped.
pub fn mentions(text: &str, phrase: &str) -> bool {
    collapse_whitespace(text).contains(&collapse_whitespace(phrase))
}
