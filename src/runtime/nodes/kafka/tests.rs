//! Tests both sides of the limits on a poll and on a batch of published messages.

use super::*;
use crate::wire::{PADDING, Reader};

/// The size of a key of one letter, as JSON text.
const KEY_BYTES: usize = 3;

/// Returns a log whose visible messages have these sizes, each with its leading comma.
fn topic(sizes: &[usize]) -> Topic {
    let mut topic = Topic { text: vec![0; sizes.iter().sum()], ..Topic::default() };
    let mut text_end = 0;
    for (offset, size) in (0..).zip(sizes) {
        topic.text[text_end] = b',';
        text_end += size;
        topic.visible.push(Visible { offset, text_end });
    }
    topic
}

/// Polls the keys `a` and `b`, whose messages have these sizes, and returns the size of the result.
fn polled_bytes(a: &[usize], b: &[usize]) -> usize {
    let mut topics = Topics::default();
    for (key, sizes) in [(br#""a""#, a), (br#""b""#, b)] {
        let index = topics.all.find_or_insert(key);
        topics.all[index] = topic(sizes);
    }

    let mut line = br#"{"src":"c1","dest":"n0","body":{"a":0,"b":0}}"#.to_vec();
    let length = line.len();
    line.resize(length + PADDING, 0);
    Reader::default().read(&mut line, length, |envelope| {
        let offsets =
            decode_offsets(envelope.expect("the line is a valid message").body).expect("the body has offsets");
        let mut out = Vec::new();
        topics.write_polled(&mut out, offsets, &mut Vec::new());
        out.len()
    })
}

#[test]
fn a_log_returns_the_messages_that_fit_exactly_and_at_least_one() {
    let topic = topic(&[5, 10, 10, 10]);
    for (max_bytes, messages) in [(0, 1), (19, 1), (20, 2), (29, 2), (30, 3)] {
        assert_eq!(topic.messages_from(1, max_bytes).map(<[u8]>::len), Some(10 * messages - 1), "{max_bytes} bytes");
    }
}

#[test]
fn a_poll_returns_up_to_32_mib_of_one_key() {
    let room = (32 << 20) - KEY_BYTES - 10;
    let only_first = polled_bytes(&[10], &[]);
    assert_eq!(polled_bytes(&[10, room], &[]), only_first + room);
    assert_eq!(polled_bytes(&[10, room + 1], &[]), only_first);
}

#[test]
fn a_poll_leaves_out_a_later_key_only_if_its_first_message_does_not_fit() {
    let only_first = polled_bytes(&[10], &[]);
    // Neither the braces nor the comma before the message count.
    let room = MAX_POLL_BYTES - (only_first - "{}".len()) - KEY_BYTES + ",".len();
    assert_eq!(polled_bytes(&[10], &[room]), only_first + r#""b":[]"#.len() + room);
    assert_eq!(polled_bytes(&[10], &[room + 1]), only_first);
}

#[test]
fn a_batch_publishes_512_messages_and_two_more_for_each_that_arrived_meanwhile() {
    let origin = Origin { node: 0, incarnation: 1 };
    let mut topics = Topics { nodes: 1, ..Topics::default() };
    let index = topics.all.find_or_insert(br#""a""#);
    for number in 1..2000 {
        topics.append(index, number.into(), origin, number, b"7");
    }
    topics.on_stable(|_, _| true);

    topics.publish_batch(|_, _| true);
    assert_eq!(topics.all[index].visible.len(), 512);
    for number in 2000..2003 {
        topics.append(index, number.into(), origin, number, b"7");
    }
    topics.publish_batch(|_, _| true);
    assert_eq!(topics.all[index].visible.len(), 2 * 512 + 6);
}
