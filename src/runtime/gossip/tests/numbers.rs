//! Tests the limits on the numbers in a message: positions, incarnations, hops and durations.

use super::{STARTED, receive, receive_header, replica};
use crate::gossip::Settings;
use crate::gossip::header::{Ack, Header, LogRange, Micros};
use crate::gossip::packed::{Packed, pack, pack_relative};
use crate::gossip::peer::Link;
use crate::gossip::route::{Feasibility, Route, through};
use crate::gossip::runs::Labels;
use crate::node::{Options, Peer};
use crate::time::{Duration, Time};

const LAST_POSITION: u32 = (1 << 31) - 1;
const LAST_INCARNATION: u64 = (1 << 62) - 1;

const ACK: Ack = Ack { incarnation: STARTED, age: 1, hold: Duration::ZERO, held_end: 0, stable_end: 0 };

/// Returns whether a label with these numbers is read.
fn is_valid_label(incarnation: u64, first: u32, count: u32) -> bool {
    let mut text = Vec::new();
    // The first number stands for node 0, and says that a count follows.
    pack(&mut text, 1);
    pack(&mut text, count.into());
    pack_relative(&mut text, incarnation, STARTED);
    pack(&mut text, first.into());
    Labels { packed: Packed(&text), sender_incarnation: STARTED }.next().is_some()
}

#[test]
fn every_position_in_a_header_must_fit_in_31_bits() {
    let with_ack = |ack| Header { ack: Some(ack), ..Header::default() };
    let with_range = |start, end, stable_end| Header {
        log_range: Some(LogRange { start, end, stable_end, is_partial: false }),
        ..Header::default()
    };
    for (position, is_valid) in [(LAST_POSITION, true), (LAST_POSITION + 1, false)] {
        for header in [
            with_ack(Ack { held_end: position, ..ACK }),
            with_ack(Ack { stable_end: position, ..ACK }),
            with_range(position, position, 0),
            with_range(0, position, 0),
            with_range(1, position, 0),
            with_range(0, 0, position),
        ] {
            assert_eq!(receive_header(header, |message| message.header), is_valid.then_some(header));
        }
    }
}

#[test]
fn sequence_numbers_start_at_one_and_fit_in_31_bits_as_counts_do() {
    let firsts = [0, 1, LAST_POSITION, LAST_POSITION + 1];
    assert_eq!(firsts.map(|first| is_valid_label(STARTED, first, 1)), [false, true, true, false]);
    let counts = [LAST_POSITION, LAST_POSITION + 1];
    assert_eq!(counts.map(|count| is_valid_label(STARTED, 1, count)), [true, false]);
    assert!(is_valid_label(STARTED, LAST_POSITION, LAST_POSITION));
    assert!(!is_valid_label(STARTED, LAST_POSITION + 1, LAST_POSITION + 1));
}

#[test]
fn the_incarnation_of_a_sender_starts_at_one_and_fits_in_62_bits() {
    for (incarnation, is_valid) in [(0, false), (1, true), (LAST_INCARNATION, true), (LAST_INCARNATION + 1, false)] {
        let read = receive(
            |line| Header::default().write(line, incarnation, Time::ZERO, &mut Vec::new()),
            |message| message.incarnation,
        );
        assert_eq!(read, is_valid.then_some(incarnation));
    }
    assert_eq!([0, 1].map(|incarnation| Link::unheard().is_new_incarnation(incarnation)), [false, true]);
}

#[test]
fn an_incarnation_in_a_label_or_a_list_must_fit_in_62_bits() {
    for (incarnation, is_valid) in [(LAST_INCARNATION, true), (LAST_INCARNATION + 1, false)] {
        assert_eq!(is_valid_label(incarnation, 1, 1), is_valid, "{incarnation}");

        let list = format!("[[0,{},2]]", incarnation - STARTED);
        let write_list = |text: &mut Vec<u8>| text.extend_from_slice(list.as_bytes());
        let items = receive(
            |line| {
                let line = line.field_unchecked("have", write_list).field_unchecked("stable", write_list);
                Header::default().write(line, STARTED, Time::ZERO, &mut Vec::new());
            },
            |message| [message.held().count(), message.stable().count()],
        );
        assert_eq!(items, Some([usize::from(is_valid); 2]), "{incarnation}");
    }
}

#[test]
fn a_replica_overtakes_only_a_higher_incarnation_that_fits_in_61_bits() {
    let end = 1 << 61;
    for (incarnation, is_overtaken) in [(STARTED, false), (STARTED + 1, true), (end - 1, true), (end, false)] {
        let header = Header { ack: Some(Ack { incarnation, ..ACK }), ..Header::default() };
        let overtaken = receive_header(header, |message| replica(0, None).incarnation_to_overtake(&message));
        assert_eq!(overtaken, Some(is_overtaken.then_some(incarnation)));
    }
}

#[test]
fn a_route_has_at_most_sixteen_hops() {
    let peer = Peer::at(5);
    let route = |hops| Route { hub: Peer::FIRST, beat: (STARTED, 1), hops };
    let extended = |hops| through(peer, Some(route(hops)), |_| Feasibility::default());
    assert_eq!(extended(15), route(16));
    assert_eq!(extended(16).hub, peer);

    for (sent, read) in [(15, 15), (16, 16), (17, 16), (u8::MAX, 16)] {
        let header = Header { route: Some(route(sent)), ..Header::default() };
        assert_eq!(receive_header(header, |message| message.header.route), Some(Some(route(read))));
    }
}

#[test]
fn a_duration_in_a_message_is_cut_to_an_hour() {
    let hour = 3_600_000_000;
    for (sent, read) in [(hour - 1, hour - 1), (hour, hour), (hour + 1, hour), (u64::MAX, hour)] {
        assert_eq!(Micros::new(sent).get(), Duration::from_micros(read));
    }
}

#[test]
fn a_staleness_bound_may_be_up_to_an_hour() {
    let parse = |value: &str| Settings::parse(&mut ["--max-staleness", value].map(String::from).into_iter()).ok();
    assert_eq!(parse("3600000ms"), Some(Settings { max_staleness: Some(Duration::from_secs(3600)) }));
    assert_eq!(parse("3600001ms"), None);
}
