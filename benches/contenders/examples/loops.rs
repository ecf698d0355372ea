//! The rivals in the table of interfaces: one hand-written loop for each kind of request, which the argument selects.
//!
//! Each loop parses one flat struct with sonic-rs, borrows what it can, and gives the same replies as the programs in
//! `benches/interfaces`. Only the loop `value` parses with `serde_json`.

#[path = "../hand_written.rs"]
mod hand_written;
#[path = "../../interfaces/state.rs"]
mod state;
#[path = "../../interfaces/value_bodies.rs"]
mod value_bodies;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::hint::black_box;
use std::io;

use serde::Deserialize;
use serde_json::Value;

use hand_written::{Message, serve, write_envelope, write_integer};
use state::{State, polled};

/// Serves requests with the given fields. `$reply` gets the request's type, and writes the reply's type and fields.
macro_rules! serve_requests {
    ({ $($(#[$attribute:meta])* $field:ident: $type:ty),* }, |$kind:pat_param, $out:ident| $reply:block) => {{
        #[derive(Deserialize)]
        struct Body<'a> {
            #[serde(rename = "type")]
            kind: &'a str,
            msg_id: u64,
            $(#[serde(default)] $(#[$attribute])* $field: $type,)*
        }
        serve(|line, $out| {
            let Message { src, dest, body: Body { kind, msg_id, $($field),* } } = sonic_rs::from_slice(line)?;
            write_envelope($out, dest, src);
            write_integer($out, r#"{"in_reply_to":"#, msg_id);
            match kind {
                "init" => $out.extend_from_slice(br#","type":"init_ok""#),
                $kind => $reply,
            }
            $out.extend_from_slice(b"}}\n");
            Ok(())
        })
    }};
}

fn main() -> io::Result<()> {
    let mut state = State::default();
    match std::env::args().nth(1).unwrap_or_default().as_str() {
        // Unlike the contender `sonic-rs`, this loop also writes with sonic-rs, which is faster for long strings.
        "echo" => serve_requests!({ #[serde(borrow)] echo: Cow<'a, str> }, |_, out| {
            out.extend_from_slice(br#","type":"echo_ok","echo":"#);
            sonic_rs::to_writer(&mut *out, &echo)?;
        }),
        "broadcast" => serve_requests!({ message: u64 }, |kind, out| {
            if kind == "broadcast" {
                state.insert(message);
                out.extend_from_slice(br#","type":"broadcast_ok""#);
            } else {
                out.extend_from_slice(br#","type":"read_ok","messages":"#);
                serde_json::to_writer(&mut *out, &state.messages)?;
            }
        }),
        "generate" => serve_requests!({}, |_, out| {
            write_integer(out, r#","type":"generate_ok","id":"#, state.next_id());
        }),
        "add" => serve_requests!({ delta: i64 }, |_, out| {
            state.add(delta);
            out.extend_from_slice(br#","type":"add_ok""#);
        }),
        "send" => serve_requests!({ key: &'a str, msg: u64 }, |_, out| {
            write_integer(out, r#","type":"send_ok","offset":"#, msg + key.len() as u64);
        }),
        "poll" => serve_requests!({ offsets: BTreeMap<&'a str, u64> }, |_, out| {
            let msgs: BTreeMap<_, _> = offsets.into_iter().map(|(key, offset)| (key, polled(offset))).collect();
            out.extend_from_slice(br#","type":"poll_ok","msgs":"#);
            serde_json::to_writer(&mut *out, &msgs)?;
        }),
        "commit_offsets" => serve_requests!({ offsets: BTreeMap<&'a str, u64> }, |_, out| {
            state.count += offsets.len() as u64;
            out.extend_from_slice(br#","type":"commit_offsets_ok""#);
        }),
        "txn" => serve_requests!({ txn: Vec<(char, u64, Option<u64>)> }, |_, out| {
            out.extend_from_slice(br#","type":"txn_ok","txn":"#);
            serde_json::to_writer(&mut *out, &txn)?;
        }),
        "read" => serve_requests!({ key: u64 }, |_, out| {
            write_integer(out, r#","type":"read_ok","value":"#, key);
        }),
        "write" => serve_requests!({ key: u64, value: u64 }, |_, out| {
            state.count += key + value;
            out.extend_from_slice(br#","type":"write_ok""#);
        }),
        "cas" => serve_requests!({ key: u64, from: u64, to: u64 }, |_, out| {
            state.count += key + from + to;
            out.extend_from_slice(br#","type":"cas_ok""#);
        }),
        "topology" => serve_requests!({ topology: BTreeMap<&'a str, Vec<&'a str>> }, |_, out| {
            state.count += topology.len() as u64;
            out.extend_from_slice(br#","type":"topology_ok""#);
        }),
        "gossip" => serve_requests!({ batch: Vec<i64> }, |_, out| {
            state.add(batch.iter().sum());
            out.extend_from_slice(br#","type":"gossip_ok""#);
        }),
        "store" => serve_requests!({ value: sonic_rs::Value }, |_, out| {
            out.extend_from_slice(br#","type":"store_ok","value":"#);
            sonic_rs::to_writer(&mut *out, &value)?;
        }),
        "counter" => serve_counter(),
        "value" => serve_values(&mut state),
        name => Err(io::Error::other(format!("there is no loop named {name:?}"))),
    }?;
    black_box(state);
    Ok(())
}

/// Serves adds to a counter on seq-kv. An add is a read and then a compare-and-set, and neither may fail.
fn serve_counter() -> io::Result<()> {
    #[derive(Deserialize, Default)]
    #[serde(default)]
    struct Body<'a> {
        #[serde(rename = "type")]
        kind: &'a str,
        msg_id: u64,
        in_reply_to: u64,
        delta: i64,
        value: i64,
    }

    struct Add {
        client: String,
        msg_id: u64,
        delta: i64,
    }

    let mut pending = foldhash::HashMap::default();
    // Our nodes derive their IDs from the clock, so these IDs have as many digits.
    let mut call_id = 1_700_000_000_000_000_u64;
    serve(|line, out| {
        let Message::<Body<'_>> { src, dest, body } = sonic_rs::from_slice(line)?;
        call_id += 1;
        match body.kind {
            "add" => {
                pending.insert(call_id, Add { client: src.to_owned(), msg_id: body.msg_id, delta: body.delta });
                write_envelope(out, dest, "seq-kv");
                write_integer(out, r#"{"type":"read","msg_id":"#, call_id);
                out.extend_from_slice(br#","key":"total""#);
            }
            "read_ok" => {
                let add = pending.remove(&body.in_reply_to).expect("the read is pending");
                write_envelope(out, dest, "seq-kv");
                write_integer(out, r#"{"type":"cas","msg_id":"#, call_id);
                write_integer(out, r#","key":"total","from":"#, body.value);
                write_integer(out, r#","to":"#, body.value + add.delta);
                out.extend_from_slice(br#","create_if_not_exists":true"#);
                pending.insert(call_id, add);
            }
            "cas_ok" => {
                let add = pending.remove(&body.in_reply_to).expect("the compare-and-set is pending");
                write_envelope(out, dest, &add.client);
                write_integer(out, r#"{"type":"add_ok","in_reply_to":"#, add.msg_id);
            }
            _ => {
                write_envelope(out, dest, src);
                write_integer(out, r#"{"type":"init_ok","in_reply_to":"#, body.msg_id);
            }
        }
        out.extend_from_slice(b"}}\n");
        Ok(())
    })
}

/// Serves every kind of request with `serde_json::Value` bodies.
fn serve_values(state: &mut State) -> io::Result<()> {
    serve(|line, out| {
        let Message::<Value> { src, dest, body } = serde_json::from_slice(line)?;
        let msg_id = body["msg_id"].clone();
        let mut reply = value_bodies::answer(state, body);
        reply["in_reply_to"] = msg_id;

        write_envelope(out, dest, src);
        serde_json::to_writer(&mut *out, &reply)?;
        out.extend_from_slice(b"}\n");
        Ok(())
    })
}
