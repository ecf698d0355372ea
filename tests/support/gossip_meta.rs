//! Reads and writes the `meta` field of a gossip message for tests and benchmarks. Shares no code with the nodes.

use std::borrow::Cow;
use std::fmt::{self, Write as _};

/// The characters that end a number, in the order of their values.
const LAST: &[u8] = b"#$%!'()*+,-./0123456789:;^=]?@ABCDEFGHIJKLMNOPQRSTUVWXYZ[";

/// Identifies a run of operations. The incarnation is relative to the sender's.
#[derive(Debug, Clone, Copy)]
pub struct Label {
    pub node: u64,
    pub incarnation: i64,
    pub first: u64,
    pub count: u64,
}

/// An acknowledgment. The incarnation is relative to the sender's.
#[derive(Debug, Clone, Copy)]
pub struct Ack {
    pub incarnation: i64,
    pub age: u64,
    pub hold: u64,
    pub have: u64,
}

/// The contents of the field. `Display` writes them without the quotes.
#[derive(Debug, Default, Clone)]
pub struct Meta<'a> {
    pub age: u64,
    pub ack: Option<Ack>,
    /// The start and the length of the range of the sender's log.
    pub log: Option<[u64; 2]>,
    /// The stable positions in the receiver's log and in the sender's.
    pub stable: Option<[u64; 2]>,
    pub next: Option<[u64; 2]>,
    pub waited: Option<u64>,
    pub labels: Cow<'a, [Label]>,
}

const fn zigzag(number: i64) -> u64 {
    if number < 0 { (!number).cast_unsigned() * 2 + 1 } else { number.cast_unsigned() * 2 }
}

const fn signed(zigzag: u64) -> i64 {
    if zigzag % 2 == 1 { !(zigzag / 2).cast_signed() } else { (zigzag / 2).cast_signed() }
}

fn write_number(f: &mut fmt::Formatter<'_>, number: u64) -> fmt::Result {
    let low = number.to_le_bytes()[0];
    if number < 57 {
        return f.write_char(char::from(LAST[usize::from(low)]));
    }
    f.write_char(char::from(b'_' + low % 32))?;
    write_number(f, number / 32)
}

fn read_number(text: &mut std::str::Bytes<'_>) -> u64 {
    match text.next().expect("a number follows") {
        byte @ b'_'..=b'~' => u64::from(byte - b'_') + 32 * read_number(text),
        byte => LAST.iter().position(|last| *last == byte).expect("the character is in the alphabet") as u64,
    }
}

/// Reads a label. Its first number is twice the node, plus one if a count follows.
fn read_label(text: &mut std::str::Bytes<'_>) -> Label {
    let head = read_number(text);
    let count = if head % 2 == 1 { read_number(text) } else { 1 };
    let incarnation = signed(read_number(text));
    let first = read_number(text);
    Label { node: head / 2, incarnation, first, count }
}

impl Meta<'_> {
    pub fn parse(text: &str) -> Self {
        let mut text = text.bytes();
        let mut next = || read_number(&mut text);
        let flags = next();
        let [has_ack, has_log, has_stable, has_next, has_waited] = std::array::from_fn(|bit| (flags >> bit) & 1 == 1);

        let mut meta = Self { age: next(), ..Self::default() };
        if has_ack {
            meta.ack = Some(Ack { incarnation: signed(next()), age: next(), hold: next(), have: next() });
        }
        if has_log {
            meta.log = Some([next(), next()]);
        }
        if has_stable {
            meta.stable = Some([next(), next()]);
        }
        if has_next {
            meta.next = Some([next(), next()]);
        }
        if has_waited {
            meta.waited = Some(next());
        }

        while text.len() > 0 {
            meta.labels.to_mut().push(read_label(&mut text));
        }
        meta
    }
}

impl fmt::Display for Meta<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { age, ack, log, stable, next, waited, .. } = *self;
        let parts = [ack.is_some(), log.is_some(), stable.is_some(), next.is_some(), waited.is_some()];
        let flags = parts.into_iter().rfold(0, |flags, is_present| flags * 2 + u64::from(is_present));
        let ack = ack.into_iter().flat_map(|ack| [zigzag(ack.incarnation), ack.age, ack.hold, ack.have]);
        let pairs = [log, stable, next].into_iter().flatten().flatten();
        let labels = self.labels.iter().flat_map(|&Label { node, incarnation, first, count }| {
            let count = Some(count).filter(|count| *count != 1);
            [Some(node * 2 + u64::from(count.is_some())), count, Some(zigzag(incarnation)), Some(first)]
        });
        let mut numbers = [flags, age].into_iter().chain(ack).chain(pairs).chain(waited).chain(labels.flatten());
        numbers.try_for_each(|number| write_number(f, number))
    }
}
