//! Parses long lists of integers. A prefix that a list has in common with an earlier list is shared, not parsed again.

use std::cmp::Reverse;

use super::Ints;

/// The minimum length of a cached list's text, in bytes. Shorter lists are not worth sharing.
const MIN_TEXT: usize = 256;

/// The maximum number of cached lists, enough for one per replica in a large cluster.
const MAX_LISTS: usize = 128;

/// Every integer with at most this many digits fits in an `i64`.
const MAX_DIGITS: usize = 18;

/// The separator between the elements of a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Separator {
    /// `[1,2]` or `[1, 2]`, as in JSON.
    Comma,
    /// `[1 2]`, as in EDN.
    Space,
}

impl Separator {
    const fn byte(self) -> u8 {
        match self {
            Self::Comma => b',',
            Self::Space => b' ',
        }
    }
}

/// A cache of recently parsed lists, newest first.
#[derive(Debug, Default)]
pub struct ListCache {
    entries: Vec<CachedList>,
}

#[derive(Debug)]
struct CachedList {
    /// The list's text, from the opening bracket to the end of the last element.
    text: Vec<u8>,
    separator: Separator,
    list: Ints,
}

impl CachedList {
    /// Counts the elements in `text[..end]`, where `end` is the end of an element.
    fn count_elements_before(&self, end: usize) -> usize {
        // Avoid counting separators if the whole list matches, as it does when a list grows.
        if end == self.text.len() {
            return self.list.len();
        }
        memchr::memchr_iter(self.separator.byte(), &self.text[..end]).count() + 1
    }
}

/// The leading elements that a text has in common with a cached list.
struct CachedPrefix {
    /// The position of the list in the cache.
    index: usize,
    /// The offset in the text just after the last common element.
    end: usize,
    element_count: usize,
}

impl ListCache {
    /// Parses the list at the start of `text`, and returns the list and the length of its text in bytes. Returns `None`
    /// if the list is short or contains anything but plain integers. A prefix that matches a cached list is only
    /// compared, not parsed again. The list is cached for later calls.
    pub fn read(&mut self, text: &str, separator: Separator) -> Option<(Ints, usize)> {
        let text = text.as_bytes();
        if !starts_with_long_list(text) {
            return None;
        }

        let mut parsed = Vec::new();
        let (list, closing_bracket) = if let Some(prefix) = self.longest_prefix(text, separator) {
            let end = parse_rest(text, prefix.end, separator, &mut parsed)?;
            (self.extend_prefix(&prefix, &parsed, &text[..end]), end)
        } else {
            let (first, first_end) = parse_integer(text, "[".len())?;
            parsed.push(first);
            let end = parse_rest(text, first_end, separator, &mut parsed)?;

            let list = Ints::from(parsed);
            self.insert(CachedList { text: text[..end].to_vec(), separator, list: list.clone() });
            (list, end)
        };
        Some((list, closing_bracket + "]".len()))
    }

    /// Finds the cached list that shares the longest prefix with `text`, preferring the newest. Returns `None` if that
    /// prefix has no whole element. Elements are counted by their separator, so only lists with `separator` qualify.
    fn longest_prefix(&self, text: &[u8], separator: Separator) -> Option<CachedPrefix> {
        let (index, shared_len) = self
            .entries
            .iter()
            .enumerate()
            .filter(|(_, cached)| cached.separator == separator)
            .map(|(index, cached)| (index, common_prefix_len(&cached.text, text)))
            .max_by_key(|&(index, shared_len)| (shared_len, Reverse(index)))?;
        let cached = &self.entries[index];

        let end = if is_element_end(text, shared_len) && is_element_end(&cached.text, shared_len) {
            shared_len
        } else {
            // The texts differ within an element, so drop that element.
            memchr::memrchr(separator.byte(), &text[..shared_len])?
        };
        Some(CachedPrefix { index, end, element_count: cached.count_elements_before(end) })
    }

    /// Returns the list that consists of `prefix` and `added`, and caches it with its `text` unless it is only part of
    /// a cached list.
    fn extend_prefix(&mut self, prefix: &CachedPrefix, added: &[i64], text: &[u8]) -> Ints {
        let cached = &self.entries[prefix.index];
        let list = cached.list.with(prefix.element_count, added);

        if prefix.end == cached.text.len() {
            // The new list contains the whole cached list, so it replaces that list.
            let mut grown = self.entries.remove(prefix.index);
            grown.text.extend_from_slice(&text[prefix.end..]);
            grown.list = list.clone();
            self.insert(grown);
        } else if !added.is_empty() {
            self.insert(CachedList { text: text.to_vec(), separator: cached.separator, list: list.clone() });
        }
        list
    }

    /// Adds the newest list, and evicts the oldest if the cache is full.
    fn insert(&mut self, list: CachedList) {
        self.entries.truncate(MAX_LISTS - 1);
        self.entries.insert(0, list);
    }
}

fn starts_with_long_list(text: &[u8]) -> bool {
    text.first() == Some(&b'[') && text.len() >= MIN_TEXT && memchr::memchr(b']', &text[..MIN_TEXT]).is_none()
}

/// Returns whether `offset` is just after the last digit of a number.
fn is_element_end(text: &[u8], offset: usize) -> bool {
    let (before, after) = text.split_at(offset);
    before.last().is_some_and(u8::is_ascii_digit) && !after.first().is_some_and(u8::is_ascii_digit)
}

/// Parses the rest of a list into `elements`, starting at the `offset` just after an element. Returns the offset of
/// the closing bracket, or `None` if the rest is not a sequence of plain integers.
fn parse_rest(text: &[u8], mut offset: usize, separator: Separator, elements: &mut Vec<i64>) -> Option<usize> {
    while text.get(offset) == Some(&separator.byte()) {
        offset += 1;
        if separator == Separator::Comma && text.get(offset) == Some(&b' ') {
            offset += 1;
        }

        let (element, end) = parse_integer(text, offset)?;
        elements.push(element);
        offset = end;
    }
    if text.get(offset) == Some(&b']') { Some(offset) } else { None }
}

/// Parses an integer with at most [`MAX_DIGITS`] digits and no leading zero. Returns it with the offset after it.
#[expect(clippy::inline_always, reason = "runs for every element, and optimizing for size would not inline it")]
#[inline(always)]
fn parse_integer(text: &[u8], offset: usize) -> Option<(i64, usize)> {
    let is_negative = text.get(offset) == Some(&b'-');
    let start = if is_negative { offset + 1 } else { offset };
    let length = text.get(start..)?.iter().take(MAX_DIGITS + 1).take_while(|byte| byte.is_ascii_digit()).count();

    let has_leading_zero = length > 1 && text[start] == b'0';
    if length == 0 || length > MAX_DIGITS || has_leading_zero {
        return None;
    }

    let end = start + length;
    let magnitude = text[start..end].iter().fold(0, |number, digit| number * 10 + i64::from(digit - b'0'));
    Some((if is_negative { -magnitude } else { magnitude }, end))
}

/// Returns the length of the common prefix of two texts.
fn common_prefix_len(ours: &[u8], theirs: &[u8]) -> usize {
    let mut length = 0;
    // Slices are compared with `memcmp`, so narrow the first difference down in ever smaller chunks.
    for size in [4096, 64, 1] {
        let chunks = ours[length..].chunks_exact(size).zip(theirs[length..].chunks_exact(size));
        length += size * chunks.take_while(|(ours, theirs)| ours == theirs).count();
    }
    length
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn text(elements: &[i64], between: &str) -> String {
        format!("[{}]", elements.iter().map(i64::to_string).collect::<Vec<_>>().join(between))
    }

    #[test]
    fn a_number_with_too_many_digits_is_rejected() {
        assert_eq!(read(&mut ListCache::default(), "[1,9224000000000000000]"), None);
    }

    fn read(lists: &mut ListCache, text: &str) -> Option<(Vec<i64>, usize)> {
        let (list, length) = lists.read(text, Separator::Comma)?;
        Some((list.iter().collect(), length))
    }

    #[test]
    fn only_long_lists_of_plain_integers_are_parsed() {
        let mut lists = ListCache::default();
        let long: Vec<i64> = (0..200).collect();
        let good = text(&long, ",");
        for bad in [
            "[1,2,3]".to_owned(),
            good.replace("150", "0150"),
            good.replace("150", "\"150\""),
            good.replace("150", "150.5"),
            good.replace("150", "1500000000000000000000"),
            good.replace(",150", ",,150"),
            good.replace(",150", " 150"),
            good.replace(']', ",]"),
            good.replace(']', ""),
            good.replace("[0,", "[,"),
        ] {
            assert_eq!(read(&mut lists, &bad), None, "{bad}");
        }
        assert_eq!(read(&mut lists, &format!("{good},7]")), Some((long.clone(), good.len())));
        for bad in [good.replace("199", "199.5"), good.replace(']', ","), good.replace(']', "")] {
            assert_eq!(read(&mut lists, &bad), None, "{bad}");
        }
        let longer = good.replace("199", "1995");
        assert_eq!(read(&mut lists, &longer).and_then(|(list, _)| list.last().copied()), Some(1995));
    }

    #[test]
    fn reads_of_growing_replicas_keep_few_elements() {
        let mut lists = ListCache::default();
        let mut blocks = std::collections::BTreeMap::new();
        let mut kept = Vec::new();
        let (replicas, reads, new) = (5, 200, 20);
        for read in 1..=reads {
            for replica in 0..replicas {
                let elements: Vec<i64> = (0..read * new).map(|n| n * (replica + 1) % 10_007).collect();
                let (list, _) = lists.read(&text(&elements, ","), Separator::Comma).unwrap_or_default();
                list.count_blocks(&mut blocks);
                kept.push(list);
            }
        }
        let total: usize = kept.iter().map(Ints::len).sum();
        let kept: usize = blocks.values().sum();
        assert!(total > 1_900_000 && kept < 200_000, "{kept} elements are kept of {total}");
    }

    proptest! {
        #[test]
        fn the_result_does_not_depend_on_the_cache(
            steps in prop::collection::vec((0_usize..400, prop::collection::vec(-2000_i64..2000, 0..150)), 1..12),
            spaced in any::<bool>(),
        ) {
            let mut lists = ListCache::default();
            let mut elements: Vec<i64> = (0..100).collect();
            for (keep, more) in steps {
                elements.truncate(keep);
                elements.extend(more);
                let text = text(&elements, if spaced { ", " } else { "," });
                if let Some(found) = read(&mut lists, &text) {
                    prop_assert_eq!(found, (elements.clone(), text.len()));
                } else {
                    prop_assert!(text.len() <= MIN_TEXT);
                }
            }
        }
    }
}
