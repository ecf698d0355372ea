//! Shortens long JSON for a sentence or a row of a trace, and keeps the part that a finding is about.
//!
//! An excerpt replaces each run of omitted elements or members with `…`. Apart from the parts in focus, it prefers the
//! short members of an object, such as `type`, and both ends of a list.

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::json;
use gossip_gloomers_checker::quote::truncate_chars;
use gossip_gloomers_simulator::network::MessageRecord;
use serde_json::Value as Json;

use crate::words::unquoted;

/// The space that a part gets before any part gets more. It is enough for a number, a type or both ends of a list.
const MIN_CHARS: usize = 24;
/// The depth below which JSON is simply cut off. Each level shortens a part twice, so this also limits the time.
const MAX_DEPTH: usize = 6;
/// The punctuation for which an excerpt of a list or an object reserves space.
const FRAME: &str = "[…,…]";

/// A part of some JSON that an excerpt must keep.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Focus {
    /// The data of a key, a value, or a value within the data of a key. Strings are unquoted.
    Item { key: Option<String>, value: Option<String> },
    /// The first place at which the JSON differs from this other JSON.
    Difference(Json),
}

impl Focus {
    pub(crate) fn item(key: Option<&Value>, value: Option<&Value>) -> Self {
        Self::Item { key: key.map(unquoted), value: value.map(unquoted) }
    }

    /// Returns the parts of `json` that are in focus.
    fn descend(&self, json: &Json) -> Vec<FocusedPart> {
        match self {
            Self::Item { key, value } => best_matches(json, key.as_deref(), value.as_deref()),
            Self::Difference(other) => Vec::from_iter(first_difference(json, other)),
        }
    }
}

/// An element of a list, or a member of an object with its name.
#[derive(Clone, Copy)]
struct JsonPart<'a> {
    name: Option<&'a str>,
    value: &'a Json,
}

impl JsonPart<'_> {
    /// Returns whether this part of `parent` holds data of `key`.
    fn belongs_to(self, parent: &Json, key: &str) -> bool {
        self.name == Some(key) || is_micro_op_on(parent, key)
    }

    fn is_message_type(self) -> bool {
        self.name == Some("type")
    }
}

/// The index of a part that is in focus, and the focus within that part.
struct FocusedPart {
    index: usize,
    focus: Focus,
}

/// Returns the first and the last of the parts that match a key and a value best. Both count, because a value may occur
/// twice, as a duplicate or as an offset and a message.
fn best_matches(json: &Json, key: Option<&str>, value: Option<&str>) -> Vec<FocusedPart> {
    let parts = parts(json);
    let qualities: Vec<_> = parts.iter().map(|part| match_quality(json, *part, key, value)).collect();

    let mut focused = Vec::new();
    for index in first_and_last_best(&qualities) {
        // Within the data of the key, only the value remains to be found.
        let is_key_found = key.is_some_and(|key| parts[index].belongs_to(json, key));
        let remaining_key = if is_key_found { None } else { key.map(str::to_owned) };
        let focus = Focus::Item { key: remaining_key, value: value.map(str::to_owned) };
        focused.push(FocusedPart { index, focus });
    }
    focused
}

/// Returns the first and the last index of the best quality, without repetition. Unrelated parts never count.
fn first_and_last_best(qualities: &[MatchQuality]) -> Vec<usize> {
    let best = qualities.iter().copied().max().unwrap_or(MatchQuality::Unrelated);
    if best == MatchQuality::Unrelated {
        return Vec::new();
    }

    let indices: Vec<_> = (0..qualities.len()).filter(|&index| qualities[index] == best).collect();
    if let [first, .., last] = indices[..] { vec![first, last] } else { indices }
}

/// How well a part matches a [`Focus::Item`], from worst to best.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum MatchQuality {
    Unrelated,
    HasKey,
    /// The part has the value, within the data of the key if the focus names one.
    HasValue,
}

/// Searches a part of `parent` for the data of `key`, and that data for `value`. Without a key, the value may be
/// anywhere in the part.
fn match_quality(parent: &Json, part: JsonPart<'_>, key: Option<&str>, value: Option<&str>) -> MatchQuality {
    let has_value = || value.is_some_and(|text| contains_scalar(part.value, text));
    let Some(key) = key else {
        return if has_value() { MatchQuality::HasValue } else { MatchQuality::Unrelated };
    };
    if part.belongs_to(parent, key) {
        return if has_value() { MatchQuality::HasValue } else { MatchQuality::HasKey };
    }

    // The data of the key may be nested deeper.
    let children = parts(part.value).into_iter();
    children.map(|child| match_quality(part.value, child, Some(key), value)).max().unwrap_or(MatchQuality::Unrelated)
}

/// Returns whether the string or the number with this text occurs at any depth of `json`.
fn contains_scalar(json: &Json, text: &str) -> bool {
    is_scalar(json, text) || parts(json).iter().any(|part| contains_scalar(part.value, text))
}

/// Returns the first part of `json` that differs from its counterpart in `other`.
fn first_difference(json: &Json, other: &Json) -> Option<FocusedPart> {
    for (index, part) in parts(json).into_iter().enumerate() {
        let counterpart = match part.name {
            Some(name) => &other[name],
            None => &other[index],
        };
        if part.value != counterpart {
            return Some(FocusedPart { index, focus: Focus::Difference(counterpart.clone()) });
        }
    }
    None
}

/// Returns whether `json` is the string or the number with this text.
fn is_scalar(json: &Json, text: &str) -> bool {
    json.as_str() == Some(text) || json.as_number().is_some_and(|number| number.to_string() == text)
}

/// Returns whether `json` has the form `["r", key, …]`.
fn is_micro_op_on(json: &Json, key: &str) -> bool {
    json[0].is_string() && is_scalar(&json[1], key)
}

/// Returns the elements of a list, or the members of an object with their names.
fn parts(json: &Json) -> Vec<JsonPart<'_>> {
    match json {
        Json::Array(elements) => elements.iter().map(|value| JsonPart { name: None, value }).collect(),
        Json::Object(members) => members.iter().map(|(name, value)| JsonPart { name: Some(name), value }).collect(),
        Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) => Vec::new(),
    }
}

fn fits(text: &str, max_chars: usize) -> bool {
    text.chars().nth(max_chars).is_none()
}

/// Returns text unchanged if it has at most `max_chars` characters, and otherwise an excerpt of about that length.
pub(crate) fn excerpt(text: &str, max_chars: usize, focus: &[Focus]) -> String {
    if fits(text, max_chars) {
        return text.to_owned();
    }
    match json::tree(text) {
        Ok(json) => shorten(&json, max_chars, focus, 0),
        Err(_) => both_ends(text, max_chars),
    }
}

/// Omits the middle of a text that has more than `max_chars` characters. The end often holds the conclusion.
pub(crate) fn both_ends(text: &str, max_chars: usize) -> String {
    let length = text.chars().count();
    if length <= max_chars {
        return text.to_owned();
    }

    let head_length = max_chars / 2;
    let tail_length = max_chars - head_length;
    let head: String = text.chars().take(head_length).collect();
    let tail: String = text.chars().skip(length - tail_length).collect();
    format!("{head}…{tail}")
}

/// Returns an [`excerpt`] of a message's body.
pub(crate) fn body_excerpt(record: &MessageRecord, max_chars: usize, focus: &[Focus]) -> String {
    excerpt(&record.full_body(), max_chars, focus)
}

/// Formats `json`, which lies `depth` levels below the root, in about `max_chars` characters.
fn shorten(json: &Json, max_chars: usize, focus: &[Focus], depth: usize) -> String {
    let whole = json.to_string();
    let parts = parts(json);
    if parts.is_empty() || depth == MAX_DEPTH || fits(&whole, max_chars) {
        return truncate_chars(&whole, max_chars);
    }

    let focused = focus.iter().flat_map(|focus| focus.descend(json)).collect();
    let container = LongContainer { parts, focused, depth };
    let contents = container.join(container.select(max_chars));
    if json.is_array() { format!("[{contents}]") } else { format!("{{{contents}}}") }
}

/// A list or an object that is too long to show in full.
struct LongContainer<'a> {
    parts: Vec<JsonPart<'a>>,
    focused: Vec<FocusedPart>,
    depth: usize,
}

/// The index of a part that an excerpt keeps, and its shortened text.
struct ShownPart {
    index: usize,
    text: String,
}

/// The order in which the parts of a container get space, lowest first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum PartRank {
    Focused,
    MessageType,
    /// Any other member of an object, with the length of its value.
    Member {
        length: usize,
    },
    /// Any other element of a list, with its distance to the nearest focus, or else to the nearer end.
    Element {
        distance: usize,
    },
}

impl LongContainer<'_> {
    fn is_focused(&self, index: usize) -> bool {
        self.focused.iter().any(|it| it.index == index)
    }

    /// Returns a sort key that is lowest for the part that most deserves to be shown.
    fn rank(&self, index: usize) -> PartRank {
        let part = self.parts[index];
        if self.is_focused(index) {
            PartRank::Focused
        } else if part.is_message_type() {
            PartRank::MessageType
        } else if part.name.is_some() {
            PartRank::Member { length: part.value.to_string().len() }
        } else {
            let distance_to_focus = self.focused.iter().map(|it| it.index.abs_diff(index)).min();
            let distance_to_end = index.min(self.parts.len() - 1 - index);
            PartRank::Element { distance: distance_to_focus.unwrap_or(distance_to_end) }
        }
    }

    fn indices_by_rank(&self) -> Vec<usize> {
        let mut indices: Vec<usize> = (0..self.parts.len()).collect();
        indices.sort_by_cached_key(|&index| self.rank(index));
        indices
    }

    /// Formats a part in the space that it gets at first, if the whole container may take `container_chars`.
    fn short_form(&self, index: usize, container_chars: usize) -> String {
        // Each part in focus gets one share of the space, and one share is left for all other parts.
        let shares = self.focused.len() + 1;
        let max_chars = if self.is_focused(index) { container_chars / shares } else { MIN_CHARS };
        self.format_part(index, max_chars)
    }

    /// Chooses the parts to show, and shortens them so that together they take about `max_chars` characters.
    fn select(&self, max_chars: usize) -> Vec<ShownPart> {
        let mut spare_chars = max_chars.saturating_sub(FRAME.chars().count());
        let mut shown = Vec::new();
        for index in self.indices_by_rank() {
            let text = self.short_form(index, max_chars);
            let length_with_comma = text.chars().count() + 1;
            // The required parts rank first, so the loop cannot end before it has taken them all.
            let is_required = shown.is_empty() || self.is_focused(index) || self.parts[index].is_message_type();
            if length_with_comma > spare_chars && !is_required {
                break;
            }
            spare_chars = spare_chars.saturating_sub(length_with_comma);
            shown.push(ShownPart { index, text });
        }

        self.expand(&mut shown, spare_chars);
        shown
    }

    /// Gives the spare space to the shown parts. Each takes what it can use, and leaves the rest to the next.
    fn expand(&self, shown: &mut [ShownPart], mut spare_chars: usize) {
        for part in shown {
            let room = spare_chars + part.text.chars().count();
            part.text = self.format_part(part.index, room);
            spare_chars = room.saturating_sub(part.text.chars().count());
        }
    }

    /// Formats an element, or a member with its name, in about `max_chars` characters.
    fn format_part(&self, index: usize, max_chars: usize) -> String {
        let JsonPart { name, value } = self.parts[index];
        let label = match name {
            Some(name) => truncate_chars(&Json::from(name).to_string(), MIN_CHARS) + ":",
            None => String::new(),
        };

        let focus: Vec<_> = self.focused.iter().filter(|it| it.index == index).map(|it| it.focus.clone()).collect();
        let room = max_chars.saturating_sub(label.chars().count()).max(MIN_CHARS);
        label + &shorten(value, room, &focus, self.depth + 1)
    }

    /// Joins the shown parts in their original order, with `…` for each run of omitted parts.
    fn join(&self, mut shown: Vec<ShownPart>) -> String {
        shown.sort_unstable_by_key(|part| part.index);

        let mut pieces = Vec::new();
        let mut next_index = 0;
        for part in &shown {
            if part.index > next_index {
                pieces.push("…");
            }
            pieces.push(&part.text);
            next_index = part.index + 1;
        }
        if next_index < self.parts.len() {
            pieces.push("…");
        }
        pieces.join(",")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn item(key: Option<i64>, value: Option<i64>) -> Focus {
        Focus::item(key.map(Value::Int).as_ref(), value.map(Value::Int).as_ref())
    }

    #[test]
    fn short_text_is_quoted_verbatim() {
        assert_eq!(excerpt(r#"{"b": 1, "a": 2}"#, 16, &[]), r#"{"b": 1, "a": 2}"#);
    }

    #[test]
    fn every_value_of_every_key_can_be_kept_together_with_the_type() {
        let log = |key: i64| (key.to_string(), (0..30).map(|at| json!([at + 100, at])).collect());
        let body = json!({"in_reply_to": 1, "msgs": Json::Object((0..20).map(log).collect()), "type": "poll_ok"});
        for (key, value) in (0..20).flat_map(|key| [0, 9, 29].map(|value| (key, value))) {
            let text = excerpt(&body.to_string(), 120, &[item(Some(key), Some(value))]);
            let log = text.split(&format!("\"{key}\":")).nth(1).and_then(|rest| rest.split('"').next());
            assert!(log.is_some_and(|log| log.contains(&format!("[{},{value}]", value + 100))), "{key}: {text}");
            assert!(text.contains(r#""type":"poll_ok""#) && text.chars().count() < 140, "{text}");
        }
    }

    #[test]
    fn a_list_keeps_its_focus_or_else_both_ends() {
        let list = json!((0..100).collect::<Vec<_>>()).to_string();
        assert_eq!(excerpt(&list, 15, &[]), "[0,1,…,98,99]");
        assert_eq!(excerpt(&list, 15, &[item(None, Some(50))]), "[…,49,50,51,…]");
        let twice = json!((0..100).chain([50]).chain(100..200).collect::<Vec<_>>()).to_string();
        assert_eq!(excerpt(&twice, 15, &[item(None, Some(50))]).matches("50").count(), 2);
        let other = (0..100).map(|at| if at == 70 { 0 } else { at }).collect();
        assert_eq!(excerpt(&list, 15, &[Focus::Difference(other)]), "[…,69,70,71,…]");
    }

    #[test]
    fn a_transaction_keeps_each_micro_operation_in_focus() {
        let read = |key: i64| json!(["r", key, (100..200).collect::<Vec<_>>()]);
        let txn = json!([read(1), read(2), read(3), read(4), read(5), read(6), ["append", 7, 8]]).to_string();
        let text = excerpt(&txn, 120, &[item(Some(2), Some(150)), item(Some(7), Some(8))]);
        assert!([r#"["r",2,[…,"#, ",150,", r#"["append",7,8]"#].iter().all(|part| text.contains(part)), "{text}");
    }

    #[test]
    fn deep_json_is_cut_off() {
        let deep = format!("{}1{}", "[".repeat(100), "]".repeat(100));
        assert!(excerpt(&deep, 60, &[item(None, Some(1))]).chars().count() < 80);
    }

    #[test]
    fn other_text_keeps_both_ends() {
        assert_eq!([both_ends("éééé", 4), excerpt("né JSON", 4, &[])], ["éééé", "né…ON"]);
    }
}
