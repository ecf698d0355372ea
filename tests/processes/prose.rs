//! Matches sentences in the output of `gloomers`, which wraps its prose.

/// Returns whether `text` contains `phrase`, regardless of where its lines are wrapped.
pub(crate) fn mentions(text: &str, phrase: &str) -> bool {
    let unwrap = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    unwrap(text).contains(&unwrap(phrase))
}
