//! The serde types and the handler that three programs share. `S` is `&str` or `String`.

use crate::state::{State, polled};
use crate::{Reply, Request};

/// Declares `Request` and `Reply`, with the given attributes on both.
macro_rules! declare {
    ($(#[$attribute:meta])*) => {
        #[derive(serde::Deserialize)]
        #[serde(rename_all = "snake_case")]
        $(#[$attribute])*
        enum Request<S: Ord> {
            Echo { echo: S },
            Broadcast { message: u64 },
            Read { key: Option<u64> },
            Generate,
            Add { delta: i64 },
            Send { key: S, msg: u64 },
            Poll { offsets: std::collections::BTreeMap<S, u64> },
            CommitOffsets { offsets: std::collections::BTreeMap<S, u64> },
            Txn { txn: Vec<(char, u64, Option<u64>)> },
            Write { key: u64, value: u64 },
            Cas { key: u64, from: u64, to: u64 },
            Topology { topology: std::collections::BTreeMap<S, Vec<S>> },
            Gossip { batch: Vec<i64> },
            Store { value: serde_json::Value },
        }

        #[expect(clippy::enum_variant_names, reason = "the protocol names the replies")]
        #[derive(serde::Serialize)]
        #[serde(rename_all = "snake_case")]
        $(#[$attribute])*
        enum Reply<S> {
            EchoOk { echo: S },
            BroadcastOk,
            ReadOk { messages: Vec<u64> },
            #[serde(rename = "read_ok")]
            ReadKeyOk { value: u64 },
            GenerateOk { id: u64 },
            AddOk,
            SendOk { offset: u64 },
            PollOk { msgs: std::collections::BTreeMap<S, [[u64; 2]; 2]> },
            CommitOffsetsOk,
            TxnOk { txn: Vec<(char, u64, Option<u64>)> },
            WriteOk,
            CasOk,
            TopologyOk,
            GossipOk,
            StoreOk { value: serde_json::Value },
        }
    };
}
pub(crate) use declare;

pub(crate) fn answer<S: Ord + AsRef<str>>(state: &mut State, request: Request<S>) -> Reply<S> {
    match request {
        Request::Echo { echo } => Reply::EchoOk { echo },
        Request::Broadcast { message } => {
            state.insert(message);
            Reply::BroadcastOk
        }
        Request::Read { key: None } => Reply::ReadOk { messages: state.messages.clone() },
        Request::Read { key: Some(key) } => Reply::ReadKeyOk { value: key },
        Request::Generate => Reply::GenerateOk { id: state.next_id() },
        Request::Add { delta } => {
            state.add(delta);
            Reply::AddOk
        }
        Request::Send { key, msg } => Reply::SendOk { offset: msg + key.as_ref().len() as u64 },
        Request::Poll { offsets } => {
            Reply::PollOk { msgs: offsets.into_iter().map(|(key, offset)| (key, polled(offset))).collect() }
        }
        Request::CommitOffsets { offsets } => {
            state.count += offsets.len() as u64;
            Reply::CommitOffsetsOk
        }
        Request::Txn { txn } => Reply::TxnOk { txn },
        Request::Write { key, value } => {
            state.count += key + value;
            Reply::WriteOk
        }
        Request::Cas { key, from, to } => {
            state.count += key + from + to;
            Reply::CasOk
        }
        Request::Topology { topology } => {
            state.count += topology.len() as u64;
            Reply::TopologyOk
        }
        Request::Gossip { batch } => {
            state.add(batch.iter().sum());
            Reply::GossipOk
        }
        Request::Store { value } => Reply::StoreOk { value },
    }
}
