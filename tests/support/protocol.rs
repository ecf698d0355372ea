//! A strict parser for node output. Each line must be one envelope with no unknown keys, addressed to an existing
//! participant (protocol §1.4, §1.7). Each client request must get one reply that exactly matches the schema (protocol
//! §2.6).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::Write as _;
use std::process::{Child, Command, Stdio};

use serde::de::{self, Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::Value;
use serde_json::value::RawValue;

/// The services that Maelstrom always runs.
pub const SERVICES: [&str; 4] = ["lin-kv", "seq-kv", "lww-kv", "lin-tso"];

/// A message that a node has sent.
#[derive(Debug, Clone, PartialEq)]
pub struct SentMessage {
    pub src: String,
    pub dest: String,
    pub body: BTreeMap<String, Value>,
}

impl SentMessage {
    pub fn kind(&self) -> &str {
        self.body.get("type").and_then(Value::as_str).unwrap_or_default()
    }

    pub fn integer(&self, key: &str) -> Option<i64> {
        self.body.get(key)?.as_i64()
    }

    pub fn code(&self) -> Option<i64> {
        (self.kind() == "error").then(|| self.integer("code"))?
    }
}

/// A JSON object that fails to deserialize if it has duplicate keys.
struct Object<T>(BTreeMap<String, T>);

impl<'a, T: Deserialize<'a>> Deserialize<'a> for Object<T> {
    fn deserialize<D: Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
        struct Keys<T>(std::marker::PhantomData<T>);
        impl<'a, T: Deserialize<'a>> Visitor<'a> for Keys<T> {
            type Value = Object<T>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> Result<Object<T>, A::Error> {
                let mut entries = BTreeMap::new();
                while let Some((key, value)) = map.next_entry::<String, T>()? {
                    if entries.insert(key.clone(), value).is_some() {
                        return Err(de::Error::custom(format_args!("the key {key:?} appears twice")));
                    }
                }
                Ok(Object(entries))
            }
        }
        deserializer.deserialize_map(Keys(std::marker::PhantomData))
    }
}

/// Parses one line, which must not include the newline.
pub fn message(line: &str) -> Result<SentMessage, String> {
    let Object(mut envelope) = serde_json::from_str::<Object<&RawValue>>(line).map_err(|error| error.to_string())?;
    let mut take = |key: &str| envelope.remove(key).ok_or_else(|| format!("no {key}"));
    let src = parse_id(take("src")?)?;
    let dest = parse_id(take("dest")?)?;
    let Object(body) = serde_json::from_str(take("body")?.get()).map_err(|error| format!("body: {error}"))?;
    if let Some(key) = envelope.keys().next() {
        return Err(format!("{key:?} is not allowed in an envelope"));
    }

    for key in ["msg_id", "in_reply_to"] {
        if body.get(key).is_some_and(|number: &Value| number.as_i64().is_none()) {
            return Err(format!("{key} is not an integer"));
        }
    }
    if !body.get("type").is_some_and(Value::is_string) {
        return Err("the body has no type".into());
    }
    Ok(SentMessage { src, dest, body })
}

fn parse_id(value: &RawValue) -> Result<String, String> {
    serde_json::from_str(value.get()).map_err(|error| format!("invalid ID: {error}"))
}

/// Parses the output of a node.
///
/// # Panics
/// If Maelstrom would reject one of the lines.
pub fn messages(output: &[u8]) -> Vec<SentMessage> {
    let text = std::str::from_utf8(output).expect("output is UTF-8");
    assert!(text.is_empty() || text.ends_with('\n'), "the last line has no newline");
    assert!(!text.contains('\r'), "Maelstrom treats a carriage return as a line break");
    let read = |line| message(line).unwrap_or_else(|error| panic!("{error}: {:.400}", format!("{line:?}")));
    text.split_terminator('\n').map(read).collect()
}

/// The IDs of the nodes, clients and services on the network.
#[derive(Debug, Default)]
pub struct Participants(BTreeSet<String>);

impl Participants {
    pub fn new<'a>(ids: impl IntoIterator<Item = &'a str>) -> Self {
        Self(ids.into_iter().chain(SERVICES).map(str::to_owned).collect())
    }

    pub fn add(&mut self, id: &str) {
        self.0.insert(id.to_owned());
    }

    /// # Panics
    /// If a message is not from `me`, or has an unknown destination.
    pub fn assert_addressed(&self, me: &str, messages: &[SentMessage]) {
        for message in messages {
            assert_eq!(message.src, me, "{message:?}");
            assert!(self.0.contains(&message.dest), "unknown destination {:?}: {message:?}", message.dest);
        }
    }
}

/// Asserts that all messages come from `n0` and are addressed to known participants.
pub fn assert_addressed(sent: &[SentMessage]) {
    let mut participants = Participants::new(["n0", "n1", "n2"]);
    for message in sent {
        // A reply goes to whoever sent the request, so accept its destination as a client.
        if message.integer("in_reply_to").is_some() {
            participants.add(&message.dest);
        }
    }
    participants.assert_addressed("n0", sent);
}

/// Returns whether `reply` is a valid reply to `request`: it has the right type and fields, and no other fields.
pub fn is_valid_reply(request: &Value, reply: &SentMessage) -> bool {
    let Some(payload) = payload_keys(request, reply) else { return false };
    let is_known = |key: &str| payload.contains(&key) || ["type", "in_reply_to", "msg_id"].contains(&key);
    reply.body.keys().all(|key| is_known(key)) && reply.integer("in_reply_to") == request["msg_id"].as_i64()
}

/// Returns the keys that `reply` may have besides its header, or `None` if its type or a value does not fit `request`.
fn payload_keys(request: &Value, reply: &SentMessage) -> Option<&'static [&'static str]> {
    const NOT_SUPPORTED: i64 = 10;
    const KEY_MISSING: i64 = 20;
    const PRECONDITION_FAILED: i64 = 22;
    const ERROR_KEYS: &[&str] = &["code", "text"];

    let kind = request["type"].as_str().unwrap_or_default();
    let has = |key: &str, has_type: fn(&Value) -> bool| reply.body.get(key).is_some_and(has_type);
    let (keys, values_fit): (&[&str], bool) = match (kind, reply.code()) {
        ("read" | "cas", Some(KEY_MISSING)) | ("cas", Some(PRECONDITION_FAILED)) => return Some(ERROR_KEYS),
        ("init" | "topology" | "broadcast" | "add" | "write" | "cas" | "commit_offsets", _) => (&[], true),
        ("echo", _) => (&["echo"], reply.body.get("echo") == Some(&request["echo"])),
        ("generate", _) => (&["id"], has("id", Value::is_string)),
        // `read` returns `messages` in the broadcast workload, and `value` in the others.
        ("read", _) if reply.body.contains_key("value") => (&["value"], true),
        ("read", _) => (&["messages"], has("messages", Value::is_array)),
        ("send", _) => (&["offset"], reply.integer("offset").is_some()),
        ("poll", _) => (&["msgs"], has("msgs", Value::is_object)),
        ("list_committed_offsets", _) => (&["offsets"], has("offsets", Value::is_object)),
        ("txn", _) => (&["txn"], has("txn", Value::is_array)),
        (_, Some(NOT_SUPPORTED)) => return Some(ERROR_KEYS),
        _ => return None,
    };

    let type_fits = reply.kind().strip_suffix("_ok") == Some(kind);
    if type_fits && values_fit { Some(keys) } else { None }
}

/// Starts a node binary with piped stdin and stdout.
///
/// # Panics
/// If the program cannot be started.
pub fn spawn(program: &str) -> Child {
    Command::new(program)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("the program runs")
}

/// Runs a node binary with the given input and returns its stdout.
///
/// # Panics
/// If the node does not read all of its input, or exits with an error.
pub fn output_of(program: &str, input: &[u8]) -> Vec<u8> {
    let mut child = spawn(program);
    let mut stdin = child.stdin.take().expect("a pipe is available");
    let output = std::thread::scope(|scope| {
        scope.spawn(move || stdin.write_all(input).expect("the node reads to the end"));
        child.wait_with_output().expect("run the child process")
    });
    assert!(output.status.success(), "{}", output.status);
    output.stdout
}
