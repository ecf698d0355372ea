//! Shortens long JSON for a sentence or a row of a trace, and keeps the part that a finding is about.
//!
//! An excerpt replaces each run of omitted elements or members with `…`. Apart from the parts in focus, it prefers the
//! short members of an object, such as `type`, and both ends of a list.

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::quote::truncate_chars;
use gossip_gloomers_simulator::network::MessageRecord;
use serde_json::Value as Json;

/// The space that a part gets before any part gets more. It is enough for a number, a type or both ends of a list.
const MIN_CHARS: usize = 24;
/// The depth below which JSON is simply cut off. Each level shortens a part twice, so this also limits the time.
const MAX_DEPTH: usize = 6;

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
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_json(), str::to_owned);
        Self::Item { key: key.map(text), value: value.map(text) }
    }

    /// Returns the positions of the parts of `json` that are in focus, each with the focus within that part. A value
    /// may occur twice, as a duplicate or as an offset and a message, so both its first and its last place count.
    fn descend(&self, json: &Json) -> Vec<(usize, Self)> {
        let parts = parts(json);
        match self {
            Self::Item { key, value } => {
                let within = |name| key.as_deref().filter(|key| name != Some(*key) && !is_micro_op_on(json, key));
                let rank = |place: usize| {
                    let (name, part) = parts[place];
                    let is_keyed = key.is_some() && within(name).is_none();
                    u8::from(is_keyed) + matches(part, within(name), value.as_deref())
                };
                let ranks: Vec<_> = (0..parts.len()).map(rank).collect();
                let best = ranks.iter().max();
                let is_best = |rank: &u8| *rank > 0 && Some(rank) == best;
                let mut places: Vec<_> =
                    [ranks.iter().position(is_best), ranks.iter().rposition(is_best)].into_iter().flatten().collect();
                places.dedup();
                let inner =
                    |place: usize| Self::Item { key: within(parts[place].0).map(str::to_owned), value: value.clone() };
                places.into_iter().map(|place| (place, inner(place))).collect()
            }
            Self::Difference(other) => {
                let counterpart = |place: usize| parts[place].0.map_or(&other[place], |name| &other[name]);
                let place = (0..parts.len()).find(|place| parts[*place].1 != counterpart(*place));
                place.map(|place| (place, Self::Difference(counterpart(place).clone()))).into_iter().collect()
            }
        }
    }
}

/// Returns how many of `key` and `value` occur in `json`. If there is a key, the value counts only within its data.
fn matches(json: &Json, key: Option<&str>, value: Option<&str>) -> u8 {
    if key.is_none() && value.is_some_and(|value| is_scalar(json, value)) {
        return 1;
    }
    let of_part = |(name, part)| match key {
        Some(key) if name == Some(key) || is_micro_op_on(json, key) => 1 + matches(part, None, value),
        _ => matches(part, key, value),
    };
    parts(json).into_iter().map(of_part).max().unwrap_or_default()
}

fn is_scalar(json: &Json, text: &str) -> bool {
    json.as_str() == Some(text) || json.as_number().is_some_and(|number| number.to_string() == text)
}

/// Returns whether `json` has the form `["r", key, …]`.
fn is_micro_op_on(json: &Json, key: &str) -> bool {
    json[0].is_string() && is_scalar(&json[1], key)
}

/// Returns the elements of a list, or the members of an object with their names.
fn parts(json: &Json) -> Vec<(Option<&str>, &Json)> {
    let members = json.as_object().into_iter().flatten().map(|(name, member)| (Some(name.as_str()), member));
    json.as_array().into_iter().flatten().map(|element| (None, element)).chain(members).collect()
}

/// Returns text unchanged if it has at most `max_chars` characters, and otherwise an excerpt of about that length.
pub(crate) fn excerpt(text: &str, max_chars: usize, focus: &[Focus]) -> String {
    if text.chars().nth(max_chars).is_none() {
        return text.to_owned();
    }
    serde_json::from_str(text).map_or_else(|_| both_ends(text, max_chars), |json| shorten(&json, max_chars, focus, 0))
}

/// Omits the middle of a text that has more than `max_chars` characters. The end often holds the conclusion.
pub(crate) fn both_ends(text: &str, max_chars: usize) -> String {
    let (mut text, starts) = (text.to_owned(), text.char_indices().map(|(start, _)| start).collect::<Vec<_>>());
    if starts.len() > max_chars {
        text.replace_range(starts[max_chars / 2]..starts[starts.len() - max_chars.div_ceil(2)], "…");
    }
    text
}

/// Returns an [`excerpt`] of a message's body.
pub(crate) fn body_excerpt(record: &MessageRecord, max_chars: usize, focus: &[Focus]) -> String {
    excerpt(&record.full_body(), max_chars, focus)
}

fn shorten(json: &Json, max_chars: usize, focus: &[Focus], depth: usize) -> String {
    let (whole, parts) = (json.to_string(), parts(json));
    if parts.is_empty() || depth == MAX_DEPTH || whole.chars().nth(max_chars).is_none() {
        return truncate_chars(&whole, max_chars);
    }
    let focused: Vec<_> = focus.iter().flat_map(|focus| focus.descend(json)).collect();
    let distance = |place: usize| focused.iter().map(|(at, _)| at.abs_diff(place)).min();
    let show = |place: usize, max_chars: usize| {
        let (name, part) = parts[place];
        let name = name.map(|name| truncate_chars(&Json::from(name).to_string(), MIN_CHARS) + ":").unwrap_or_default();
        let focus: Vec<_> = focused.iter().filter(|(at, _)| *at == place).map(|(_, it)| it.clone()).collect();
        let room = max_chars.saturating_sub(name.chars().count()).max(MIN_CHARS);
        name + &shorten(part, room, &focus, depth + 1)
    };
    let mut order: Vec<usize> = (0..parts.len()).collect();
    order.sort_by_cached_key(|&place| match parts[place] {
        _ if distance(place) == Some(0) => 0,
        (Some("type"), _) => 1,
        (Some(_), member) => 1 + member.to_string().len(),
        (None, _) => distance(place).unwrap_or_else(|| place.min(parts.len() - 1 - place)),
    });

    // First choose the parts, each in a short form, and then give the remaining space to the first of them.
    let (mut shown, mut left) = (Vec::new(), max_chars.saturating_sub("[…,…]".chars().count()));
    for place in order {
        let is_focused = distance(place) == Some(0);
        let text = show(place, if is_focused { max_chars / (focused.len() + 1) } else { MIN_CHARS });
        let length = text.chars().count() + 1;
        if length > left && !is_focused && !shown.is_empty() && parts[place].0 != Some("type") {
            break;
        }
        left = left.saturating_sub(length);
        shown.push((place, text));
    }
    for (place, text) in &mut shown {
        let room = left + text.chars().count();
        *text = show(*place, room);
        left = room.saturating_sub(text.chars().count());
    }
    shown.sort_unstable();
    let (mut pieces, mut next) = (Vec::new(), 0);
    for (place, text) in &shown {
        pieces.extend((*place > next).then_some("…"));
        pieces.push(text.as_str());
        next = place + 1;
    }
    pieces.extend((next < parts.len()).then_some("…"));
    if json.is_array() { format!("[{}]", pieces.join(",")) } else { format!("{{{}}}", pieces.join(",")) }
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
