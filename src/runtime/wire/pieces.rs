//! Parses a very long line piece by piece, so that the parser's buffers stay small.
//!
//! simd-json reserves 28 bytes or more for each token of a text, even for a comma, which comes to over 2 GiB for the
//! longest line. This module therefore cuts the line at commas. Each piece becomes a JSON text of its own, because the
//! arrays and objects around a cut are closed before it and opened again after it. A placeholder on either side stands
//! for the rest of the innermost container:
//!
//! ```text
//! {"a":[1,2,3],"b":4}   becomes   {"a":[1,2,0]}   and   {"":[0,3],"b":4}
//! ```
//!
//! simd-json parses and validates the pieces, which are all valid exactly if the line is. Their tapes are then joined
//! into the tape that the whole line would have.

use std::ops::Range;

use simd_json::{Buffers, Node, Tape};

use super::text::consume_string;
use super::{MAX_DEPTH, PADDING};

/// A piece ends at the first comma after this many *marks*, which are brackets, commas, colons and strings. The parser
/// needs a few MiB for such a piece, and the text that is added at a cut is small in comparison.
pub(super) const PIECE_MARKS: usize = 1 << 16;

/// Valid JSON has fewer marks between two commas: at most a bracket, a key, a colon and a closing bracket per level.
const MAX_MARKS_WITHOUT_COMMA: usize = 5 * MAX_DEPTH;

/// An array or an object around a cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Container {
    Array,
    Object,
}

/// A part of a line, completed to a JSON text.
#[derive(Debug)]
pub(super) struct Piece {
    /// The JSON text, followed by padding.
    text: Vec<u8>,
    /// The offset in the line at which the part starts.
    line_offset: usize,
    /// The number of bytes that were added before the part.
    bytes_before: usize,
    /// The numbers of nodes that were added before and after the part.
    nodes_before: usize,
    nodes_after: usize,
    /// An upper bound on the number of the part's own nodes, if it is valid.
    max_nodes: usize,
}

impl Piece {
    /// Completes `line[part]`, which has this many `marks`. It starts inside the `reopened` containers, and ends inside
    /// the `unclosed` ones. Both lists start with the outermost container.
    fn new(line: &[u8], part: Range<usize>, marks: usize, reopened: &[Container], unclosed: &[Container]) -> Self {
        let mut before = Vec::new();
        let mut nodes_before = 0;
        for container in reopened {
            let (opening, nodes): (&[u8], _) = match container {
                Container::Array => (b"[", 1),
                Container::Object => (br#"{"":"#, 2),
            };
            before.extend_from_slice(opening);
            nodes_before += nodes;
        }
        if !reopened.is_empty() {
            before.extend_from_slice(b"0,");
            nodes_before += 1;
        }

        let (placeholder, nodes_after): (&[u8], _) = match unclosed.last() {
            None => (b"", 0),
            Some(Container::Array) => (b",0", 1),
            Some(Container::Object) => (br#","":0"#, 2),
        };
        let mut after = placeholder.to_vec();
        for container in unclosed.iter().rev() {
            after.push(if *container == Container::Array { b']' } else { b'}' });
        }

        // Every node but the first follows a mark.
        let max_nodes = marks + 1;
        let line_offset = part.start;
        let text = [&before[..], &line[part], &after, &[0; PADDING]].concat();
        Self { text, line_offset, bytes_before: before.len(), nodes_before, nodes_after, max_nodes }
    }
}

/// Cuts a line into pieces of about `piece_marks` marks. Once the line cannot be valid, the last piece ends there, and
/// the parser will reject it.
pub(super) fn cut(line: &[u8], piece_marks: usize) -> Vec<Piece> {
    let mut pieces = Vec::new();
    let mut open = Vec::new();
    let mut open_at_start = Vec::new();
    let mut start = 0;
    let mut marks = 0;

    let mut unread = line.iter();
    while let Some(byte) = unread.next() {
        match byte {
            b',' if marks >= piece_marks && !open.is_empty() => {
                let comma = line.len() - unread.len() - 1;
                pieces.push(Piece::new(line, start..comma, marks, &open_at_start, &open));
                open_at_start.clone_from(&open);
                start = comma + 1;
                marks = 0;
                continue;
            }
            b',' | b':' => {}
            b'"' => consume_string(&mut unread),
            b'[' => open.push(Container::Array),
            b'{' => open.push(Container::Object),
            b']' | b'}' => _ = open.pop(),
            _ => continue,
        }
        marks += 1;

        // Reading one level too far lets the parser name the depth as the reason.
        if open.len() > MAX_DEPTH + 1 || marks > piece_marks + MAX_MARKS_WITHOUT_COMMA {
            break;
        }
    }

    let end = line.len() - unread.len();
    pieces.push(Piece::new(line, start..end, marks, &open_at_start, &[]));
    pieces
}

/// The parser's error for a piece.
#[derive(Debug)]
pub(super) struct Invalid {
    pub(super) why: simd_json::Error,
    /// The error's offset in the whole line.
    pub(super) offset: usize,
}

/// Parses the pieces of a line in place, and returns the line's tape.
pub(super) fn parse(pieces: &mut [Piece]) -> Result<Vec<Node<'_>>, Invalid> {
    // A tape that grew by doubling could take twice the memory. A node needs two bytes of text on average.
    let max_nodes = pieces.iter().map(|piece| piece.max_nodes.min(piece.text.len() / 2)).sum();
    let mut joined = Joined { tape: Vec::with_capacity(max_nodes), unclosed: Vec::new() };

    let mut buffers = Buffers::with_max_depth(0, MAX_DEPTH);
    let mut piece_tape = Tape(Vec::new());
    for piece in pieces {
        let len = piece.text.len() - PADDING;
        if let Err(why) = simd_json::fill_tape_padded(&mut piece.text, len, &mut buffers, &mut piece_tape) {
            let offset = piece.line_offset + why.index().saturating_sub(piece.bytes_before);
            return Err(Invalid { why, offset });
        }
        joined.append(&piece_tape.0, piece.nodes_before..piece_tape.0.len() - piece.nodes_after);
    }

    // The handler may need the memory.
    joined.tape.shrink_to_fit();
    Ok(joined.tape)
}

/// The tape of the pieces that have been parsed so far.
struct Joined<'a> {
    tape: Vec<Node<'a>>,
    /// The indices in `tape` of the containers around the latest cut, starting with the outermost.
    unclosed: Vec<usize>,
}

impl<'a> Joined<'a> {
    /// Appends the `own` nodes of a piece's tape, and corrects the sizes of the containers around its two cuts.
    fn append(&mut self, nodes: &[Node<'a>], own: Range<usize>) {
        let first_new = self.tape.len();
        self.tape.extend_from_slice(&nodes[own.clone()]);
        let joined_index = |piece_index: usize| first_new + (piece_index - own.start);

        let mut reopened = std::mem::take(&mut self.unclosed).into_iter();
        for (piece_index, node) in nodes.iter().enumerate() {
            let (Node::Array { len, count } | Node::Object { len, count }) = *node else { continue };
            let end = piece_index + 1 + count;
            let is_reopened = piece_index < own.start;
            let is_unclosed = end > own.end;
            if !is_reopened && !is_unclosed {
                continue;
            }

            let index = if is_reopened {
                reopened.next().expect("a piece reopens the containers that the previous one left unclosed")
            } else {
                joined_index(piece_index)
            };
            let (joined_len, joined_count) = self.sizes(index);
            *joined_count = joined_index(end.min(own.end)) - (index + 1);
            if is_reopened {
                // The first element is the placeholder, or the rest of an element that has been counted.
                *joined_len += len - 1;
            }
            if is_unclosed {
                self.unclosed.push(index);
            }
        }

        // The innermost container has counted the placeholder before the cut.
        if let Some(&innermost) = self.unclosed.last() {
            let (joined_len, _) = self.sizes(innermost);
            *joined_len -= 1;
        }
    }

    /// Returns the number of elements of the container at `index`, and the number of all nodes inside it.
    fn sizes(&mut self, index: usize) -> (&mut usize, &mut usize) {
        match &mut self.tape[index] {
            Node::Array { len, count } | Node::Object { len, count } => (len, count),
            Node::String(_) | Node::Static(_) => unreachable!("only a container surrounds a cut"),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use simd_json::ErrorType;

    use super::*;

    /// Asserts that the pieces give the tape of the whole text, or are rejected if the whole text is.
    fn assert_same_as_at_once(text: &[u8], piece_marks: usize) {
        let mut padded = [text, &[0; PADDING]].concat();
        let mut tape = Tape(Vec::new());
        let mut buffers = Buffers::with_max_depth(0, MAX_DEPTH);
        let expected = simd_json::fill_tape_padded(&mut padded, text.len(), &mut buffers, &mut tape).map(|()| tape.0);

        let mut pieces = cut(text, piece_marks);
        assert_eq!(parse(&mut pieces).ok(), expected.ok(), "{piece_marks} marks: {}", text.escape_ascii());
    }

    fn json() -> impl Strategy<Value = String> {
        r#" ?(0|-17|1\.5e3|null|true|"([a,:\[\]{}é]|\\["\\n]){0,3}") ?"#.prop_recursive(5, 60, 5, |value| {
            let entry = (r#""[a,\]]?""#, value.clone()).prop_map(|(key, value)| format!("{key}:{value}"));
            prop_oneof![
                proptest::collection::vec(value, 0..5).prop_map(|items| format!("[{}]", items.join(","))),
                proptest::collection::vec(entry, 0..5).prop_map(|entries| format!("{{{}}}", entries.join(","))),
            ]
        })
    }

    proptest! {
        #[test]
        fn valid_json_has_the_same_tape_wherever_it_is_cut(text in json(), piece_marks in 0..12_usize) {
            prop_assert!(parse(&mut cut(text.as_bytes(), piece_marks)).is_ok());
            assert_same_as_at_once(text.as_bytes(), piece_marks);
        }
    }

    /// Checks `text`, followed by every sequence of up to `max_tokens` tokens.
    fn assert_all_same_as_at_once(text: &str, max_tokens: usize) {
        assert_same_as_at_once(text.as_bytes(), 0);
        if max_tokens > 0 {
            for token in ["[", "]", "{", "}", ",", r#""":"#, "1"] {
                assert_all_same_as_at_once(&[text, token].concat(), max_tokens - 1);
            }
        }
    }

    #[test]
    fn every_short_text_is_judged_as_if_parsed_at_once() {
        for start in ["", "[1", r#"{"":1"#] {
            assert_all_same_as_at_once(start, 5);
        }
    }

    #[test]
    fn a_text_with_any_byte_changed_is_judged_as_if_parsed_at_once() {
        let text = br#"{"a,\"":[1,[],{"b":true,"c":[null,"\\"]},-2.5],"d":{},"e":0}"#;
        for position in 0..text.len() {
            let (before, after) = text.split_at(position);
            assert_same_as_at_once(before, 0);
            assert_same_as_at_once(&[before, &after[1..]].concat(), 0);
            for byte in 0..=u8::MAX {
                assert_same_as_at_once(&[before, &[byte], after].concat(), 0);
                assert_same_as_at_once(&[before, &[byte], &after[1..]].concat(), 0);
            }
        }
    }

    #[test]
    fn the_limit_on_nesting_applies_as_if_parsed_at_once() {
        for (open, close) in [("[", "]"), ("[1,", ",1]"), (r#"{"a":"#, "}")] {
            let nested = |depth: usize, inner| format!("{}{inner}{}", open.repeat(depth), close.repeat(depth));
            for depth in MAX_DEPTH - 2..MAX_DEPTH + 3 {
                for inner in [r#""""#, "[]", "{}", "[1,2]"] {
                    assert_same_as_at_once(nested(depth, inner).as_bytes(), 0);
                }
            }
            let invalid = parse(&mut cut(nested(1000, "1").as_bytes(), 0)).expect_err("the text is too deep");
            assert_eq!(*invalid.why.error(), ErrorType::DepthLimitExceeded, "{open}");
        }
    }

    #[test]
    fn no_text_puts_many_more_marks_into_a_piece_than_were_asked_for() {
        const MARKS: usize = 100;
        for unit in ["1,", "[],", ",", ":", "[]", "[", "]", "[,", "],", r#""""#] {
            let text = format!("[{}]", unit.repeat(10_000));
            for piece in cut(text.as_bytes(), MARKS) {
                assert!(piece.text.len() < 3 * (MARKS + MAX_MARKS_WITHOUT_COMMA), "{unit}");
            }
        }
    }

    #[test]
    fn an_error_has_its_offset_in_the_whole_line() {
        let text = r#"{"a":[1,2,3,?,5]}"#;
        let invalid = parse(&mut cut(text.as_bytes(), 0)).expect_err("the text is invalid");
        assert_eq!(Some(invalid.offset), text.find('?'));
    }
}
