//! A decoder for gossip messages that shares no code with the implementation.

use std::ops::Range;

use serde::Deserialize;
use test_support::gossip_meta::{Label, Meta};

use crate::recording_node::OpId;

#[derive(Deserialize)]
struct Envelope<'a> {
    src: &'a str,
    dest: &'a str,
    body: Body<'a>,
}

#[derive(Deserialize)]
struct Body<'a> {
    #[serde(rename = "type")]
    kind: &'a str,
    #[serde(default)]
    at: u64,
    #[serde(default)]
    meta: &'a str,
    follows: Option<usize>,
    hub: Option<(usize, u64, u8)>,
    have: Option<Vec<Vec<i64>>>,
    ops: Option<&'a str>,
}

/// The origin of an operation, as (node, incarnation).
pub(crate) type Origin = (u32, u64);

/// Consecutive operations from one origin.
#[derive(Debug, Clone)]
pub(crate) struct Run {
    origin: Origin,
    first: u32,
    operations: Vec<i64>,
}

impl Run {
    /// Returns each operation with its ID.
    pub(crate) fn operations_with_ids(&self) -> impl Iterator<Item = (OpId, i64)> + '_ {
        (self.first..)
            .zip(&self.operations)
            .map(|(number, operation)| ((self.origin.0, self.origin.1, number), *operation))
    }
}

/// A message from one replica to another.
#[derive(Debug, Clone)]
pub(crate) struct GossipMessage {
    pub(crate) to: usize,
    /// The sender's incarnation.
    pub(crate) incarnation: u64,
    /// The hub that the sender follows, or the sender itself if it is a hub.
    pub(crate) follows: Option<usize>,
    /// The hub to which the sender advertises a route through another node.
    pub(crate) hub: Option<usize>,
    /// The sender's digest: the ranges of sequence numbers that it holds, for each origin.
    pub(crate) have: Option<Vec<(Origin, Range<u32>)>>,
    pub(crate) runs: Vec<Run>,
}

impl GossipMessage {
    /// Returns the number of operations in the message.
    pub(crate) fn carried(&self) -> usize {
        self.runs.iter().map(|run| run.operations.len()).sum()
    }

    /// Returns each operation in the message with its ID.
    pub(crate) fn operations_with_ids(&self) -> impl Iterator<Item = (OpId, i64)> + '_ {
        self.runs.iter().flat_map(Run::operations_with_ids)
    }

    /// Returns the IDs of all operations that the sender holds, if the message includes a digest.
    pub(crate) fn held(&self) -> Option<impl Iterator<Item = OpId> + '_> {
        let ids = |((node, start), numbers): &(Origin, Range<u32>)| {
            let origin = (*node, *start);
            numbers.clone().map(move |number| (origin.0, origin.1, number))
        };
        self.have.as_ref().map(|have| have.iter().flat_map(ids))
    }
}

/// A line of a node's output.
#[derive(Debug)]
pub(crate) enum Output {
    ToReplica(GossipMessage),
    ToClient { kind: String },
}

fn to_u32(number: i64) -> u32 {
    u32::try_from(number).expect("the number fits in u32")
}

/// Decodes one line, which must not include the newline.
pub(crate) fn read(text: &[u8]) -> Output {
    let Envelope { src, dest, body } =
        serde_json::from_slice(text).unwrap_or_else(|error| panic!("{error}: {}", String::from_utf8_lossy(text)));
    let node = |id: &str| id.strip_prefix('n').and_then(|index| index.parse().ok());
    let Some(to) = node(dest) else {
        return Output::ToClient { kind: body.kind.into() };
    };
    assert_eq!(body.kind, "gossip", "replicas only gossip");
    let meta = Meta::parse(body.meta);
    let incarnation = body.at - meta.age;
    let entry = |list: &[i64]| {
        assert!(list.len() >= 3, "expected a node, an incarnation and a sequence number: {list:?}");
        (
            (to_u32(list[0]), incarnation.checked_add_signed(list[1]).expect("the incarnation is in range")),
            to_u32(list[2]),
        )
    };
    let held = |list: &Vec<i64>| {
        let (origin, next) = entry(list);
        let above = list[3..].chunks_exact(2).map(|range| to_u32(range[0])..to_u32(range[1]));
        std::iter::once(1..next).chain(above).map(|range| (origin, range)).collect::<Vec<_>>()
    };
    let operations: Vec<i64> = serde_json::from_str(body.ops.unwrap_or("[]")).expect("a list of integers");
    let labeled: u64 = meta.labels.iter().map(|label| label.count).sum();
    assert_eq!(labeled, operations.len() as u64, "every operation has one label");
    let mut operations = operations.into_iter();
    let run = |label: &Label| {
        let (origin, first) = entry(&[label.node.cast_signed(), label.incarnation, label.first.cast_signed()]);
        assert!(label.count > 0, "an empty run: {label:?}");
        Run { origin, first, operations: (0..label.count).filter_map(|_| operations.next()).collect() }
    };
    Output::ToReplica(GossipMessage {
        to,
        incarnation,
        follows: body.follows.or_else(|| meta.next.and_then(|_| node(src))),
        hub: body.hub.map(|(hub, ..)| hub),
        have: body.have.map(|have| have.iter().flat_map(held).collect()),
        runs: meta.labels.iter().map(run).collect(),
    })
}
