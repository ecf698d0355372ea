//! Shortens a long message or log line to the parts that a finding is about.

use std::ops::Range;

use crate::explain::Explanation;

/// The maximum length of a text in a short trace, in bytes, apart from the ellipses and a long key or value. Requests,
/// and most replies in a minimal test, are shorter.
pub(super) const MAX_BYTES: usize = 110;

/// The key and the value that a finding is about, as JSON without quotation marks.
#[derive(Debug, Default)]
pub(super) struct CitedData(Vec<String>);

impl CitedData {
    pub(super) fn of(explanation: &Explanation) -> Self {
        // Some findings name their key only in the title.
        let key = explanation.key.as_deref().or_else(|| explanation.title.split('"').nth(1));
        let terms = key.into_iter().chain(explanation.value.as_deref()).map(|term| term.trim_matches('"'));
        Self(terms.filter(|term| !term.is_empty()).map(str::to_owned).collect())
    }

    /// Returns `text` if it is short. Otherwise returns its two ends and the surroundings of its type, the key and the
    /// value, with an ellipsis for each gap. No word or number is cut in two.
    pub(super) fn excerpt(&self, text: &str) -> String {
        if text.len() <= MAX_BYTES {
            return text.to_owned();
        }
        let mut anchors = vec![0..0, text.len()..text.len()];
        anchors.extend(type_member(text));
        let mut from = 0;
        for term in &self.0 {
            // A value belongs to the key that precedes it.
            if let Some(found) = find(text, term, from).or_else(|| find(text, term, 0)) {
                from = found.end;
                anchors.push(found);
            }
        }
        anchors.sort_by_key(|anchor| anchor.start);
        let fits = |parts: &Vec<Range<usize>>| parts.iter().map(Range::len).sum::<usize>() <= MAX_BYTES;
        let widest = (1..=MAX_BYTES).rev().map(|reach| surroundings(text, &anchors, reach)).find(fits);
        let parts = widest.unwrap_or_else(|| surroundings(text, &anchors, 0));
        parts.into_iter().map(|part| &text[part]).collect::<Vec<_>>().join("…")
    }
}

/// Returns whether an offset lies within a character, a word or a number, which may be negative.
fn splits_word(text: &str, offset: usize) -> bool {
    let is_letter =
        |index: usize| text.as_bytes().get(index).is_some_and(|it| it.is_ascii_alphanumeric() || b"_-".contains(it));
    !text.is_char_boundary(offset) || offset > 0 && is_letter(offset - 1) && is_letter(offset)
}

/// Finds a term as a whole word, but not as the ID of the message. A quoted match wins, because the key `"9"` is not
/// the offset 9.
fn find(text: &str, term: &str, from: usize) -> Option<Range<usize>> {
    let is_id = |start: usize| ["msg_id\":", "in_reply_to\":"].iter().any(|id| text[..start].trim_end().ends_with(id));
    let mut matches = text[from..].match_indices(term).map(|(start, _)| from + start..from + start + term.len());
    let is_whole = |it: &Range<usize>| !splits_word(text, it.start) && !splits_word(text, it.end) && !is_id(it.start);
    let is_quoted = |it: &Range<usize>| text[..it.start].ends_with('"') && text[it.end..].starts_with('"');
    matches.clone().find(|it| from == 0 && is_quoted(it)).or_else(|| matches.find(is_whole))
}

/// Returns the place of a message's type, such as `"type":"read_ok"`.
fn type_member(text: &str) -> Option<Range<usize>> {
    let start = text.find("\"type\":")?;
    let (closing, _) = text[start..].match_indices('"').nth(3)?;
    (closing < MAX_BYTES).then_some(start..start + closing + 1)
}

/// Extends each anchor by `reach` bytes to the right and by a third of that to the left, and merges the overlaps.
fn surroundings(text: &str, anchors: &[Range<usize>], reach: usize) -> Vec<Range<usize>> {
    let mut parts: Vec<Range<usize>> = Vec::new();
    for anchor in anchors {
        let is_boundary = |offset: &usize| !splits_word(text, *offset);
        let start = (anchor.start.saturating_sub(reach / 3)..anchor.start).find(is_boundary).unwrap_or(anchor.start);
        let end = (anchor.end..=text.len().min(anchor.end + reach)).rfind(is_boundary).unwrap_or(anchor.end);
        match parts.last_mut() {
            Some(last) if start <= last.end => last.end = last.end.max(end),
            _ => parts.push(start..end),
        }
    }
    parts
}
