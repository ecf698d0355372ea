//! The transaction workloads, which mix reads with either list appends or register writes (protocol §10.4).

use chacha20::ChaCha8Rng;
use gossip_gloomers_checker::check::txn;
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::Op;
use gossip_gloomers_runtime::nodes::program;
use gossip_gloomers_runtime::time::Time;
use rand::RngExt as _;

use super::convergence_probe::{items, written};
use super::forms::{FieldType, Template};
use super::micro_ops::MicroOps;
use super::predicates::{self, is_list_or_nil};
use super::roles::{Body, Role};
use super::{
    BuiltIn, ClientAction, ConvergenceProbe, Data, Descriptor, LossOnKill, Protocol, SwarmRules, WorkloadOptions, field,
};
use crate::generator::{Invocation, OperationMix, Threads};
use crate::workload::client::{ErrorPolicy, Field, Request, is_anything};

pub(super) const TXN_LIST_APPEND: Descriptor = Descriptor {
    name: "txn-list-append",
    about: "transactions that append to lists and read them",
    built_in: Some(BuiltIn {
        operations: |options| Ok(Box::new(Transactions::new(WriteKind::Append, options))),
        forms: &[("txn", Template::Field("txn", FieldType::Transaction("append")))],
        protocol: |_| Box::new(WriteKind::Append),
        set_up: |_, _| None,
    }),
    operations: ":txn with a list of [:r key elements] and [:append key element]",
    owns: |op| predicates::is_txn(op, "append", is_list_or_nil),
    check: |history, options| Ok(Box::new(txn::check_append(history, &options.consistency_models, &options.budget)?)),
    data: Data::Lists,
    bodies: BODIES,
    node: Some(&program::LIST_APPEND),
    swarm: SwarmRules { max_nodes: 5, loss: LossOnKill::Everything, ..SwarmRules::DEFAULT },
};

pub(super) const TXN_RW_REGISTER: Descriptor = Descriptor {
    name: "txn-rw-register",
    about: "challenge 6: transactions that read and write registers",
    built_in: Some(BuiltIn {
        operations: |options| Ok(Box::new(Transactions::new(WriteKind::Register, options))),
        forms: &[("txn", Template::Field("txn", FieldType::Transaction("w")))],
        protocol: |_| Box::new(WriteKind::Register),
        set_up: |_, _| None,
    }),
    operations: ":txn with a list of [:r key value] and [:w key value]",
    owns: |op| predicates::is_txn(op, "w", is_anything),
    check: |history, options| Ok(Box::new(txn::check_register_with(history, options)?)),
    data: Data::Versions,
    bodies: BODIES,
    node: Some(&program::TXN),
    swarm: SwarmRules { max_nodes: 5, model: Some("read-committed"), loss: LossOnKill::Order, ..SwarmRules::DEFAULT },
};

/// The roles within a transaction, which is a list of micro-operations that each have a name, a key and a value.
const STEPS: Role = Role::Each(&Role::Tuple(&[Role::Other, Role::Key, Role::Values]));
const BODIES: &[Body] = &[("txn", &[("txn", STEPS)]), ("txn_ok", &[("txn", STEPS)])];

/// The kind of write that the transactions perform.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WriteKind {
    Append,
    Register,
}

impl WriteKind {
    fn name(self) -> &'static str {
        match self {
            Self::Append => "append",
            Self::Register => "w",
        }
    }

    fn reply(self) -> &'static [Field] {
        match self {
            Self::Append => &[("txn", is_append_txn)],
            Self::Register => &[("txn", is_register_txn)],
        }
    }
}

/// The mix of random transactions.
#[derive(Debug)]
struct Transactions {
    write: WriteKind,
    micro_ops: MicroOps,
    max_length: u64,
}

impl Transactions {
    fn new(write: WriteKind, options: &WorkloadOptions) -> Self {
        Self { write, micro_ops: MicroOps::new(options), max_length: options.max_txn_length }
    }
}

impl OperationMix for Transactions {
    fn next(&mut self, threads: &Threads, _: Time, rng: &mut ChaCha8Rng) -> Option<(usize, Invocation)> {
        let thread = threads.round_robin()?;
        let length = rng.random_range(1..=self.max_length);
        let txn = (0..length).map(|_| {
            let micro_op = self.micro_ops.generate(rng);
            let f = if micro_op.value.is_some() { self.write.name() } else { "r" };
            let value = micro_op.value.map_or(Value::Nil, Value::Int);
            Value::Vector(vec![Value::keyword(f), Value::Int(micro_op.key), value])
        });
        Some((thread, Invocation::new("txn", Value::Vector(txn.collect()))))
    }

    fn repeat(&mut self, refused: Invocation, rng: &mut ChaCha8Rng) -> Invocation {
        let renew = |step: Value| {
            let [f, _, Value::Int(_)] = &items(&step)[..] else { return step };
            let (key, value) = self.micro_ops.generate_write(rng);
            Value::Vector(vec![f.clone(), Value::Int(key), Value::Int(value)])
        };
        Invocation::new("txn", Value::Vector(items(&refused.value).into_iter().map(renew).collect()))
    }

    fn reads_after(&self, op: &Op) -> Vec<Invocation> {
        let read = |step: &Value| {
            let [f, key @ Value::Int(_), _] = &items(step)[..] else { return None };
            let read = Value::Vector(vec![Value::keyword("r"), key.clone(), Value::Nil]);
            (f.as_keyword() == Some(self.write.name())).then(|| Invocation::new("txn", Value::Vector(vec![read])))
        };
        items(&op.value).iter().filter_map(read).collect()
    }

    fn avoid_values_of(&mut self, invocation: &Invocation) {
        for step in items(&invocation.value) {
            if let [_, Value::Int(key), Value::Int(value)] = items(&step)[..] {
                self.micro_ops.avoid(key, value);
            }
        }
    }
}

impl Protocol for WriteKind {
    fn begin(&mut self, _: usize, invocation: &Invocation) -> ClientAction {
        let body = format!(r#"{{"txn":{},"type":"txn"}}"#, invocation.value.to_json());
        ClientAction::Send(Request::new(body, "txn_ok", self.reply()))
    }

    /// The operation's value is the transaction in the reply, even if it differs from the request.
    fn on_reply(&mut self, _: usize, _: &Invocation, reply: Vec<(Box<str>, Value)>) -> ClientAction {
        let Value::Vector(ops) = field(reply, "txn") else { return ClientAction::Complete(Value::Vector(Vec::new())) };
        ClientAction::Complete(Value::Vector(ops.into_iter().map(named).collect()))
    }

    fn convergence_probes(&self, history: &[Op]) -> Vec<Box<dyn ConvergenceProbe>> {
        match self {
            // No probes are needed, because the checker already compares all lists that were read.
            Self::Append => Vec::new(),
            Self::Register => {
                let keys = written(history);
                let keys = keys.iter().filter_map(|key| key.parse().ok());
                keys.map(|key| -> Box<dyn ConvergenceProbe> { Box::new(RegisterProbe(key)) }).collect()
            }
        }
    }

    fn error_policy(&self) -> ErrorPolicy {
        ErrorPolicy { maps_errors: true, idempotent: &[], reusable: true }
    }
}

/// Converts a micro-operation's name from a string to a keyword, as the history records it.
fn named(op: Value) -> Value {
    let Value::Vector(mut parts) = op else { return op };
    if let Some(Value::Str(name)) = parts.first() {
        let name = name.to_string();
        parts[0] = Value::Keyword(name.into());
    }
    Value::Vector(parts)
}

fn is_append_txn(value: &Value) -> bool {
    is_txn(value, |f, result| match f {
        "r" => result.is_nil() || result.items().is_some(),
        _ => f == "append",
    })
}

/// Reads a replica's value for a key after the test.
#[derive(Debug)]
struct RegisterProbe(i64);

impl ConvergenceProbe for RegisterProbe {
    fn key(&self) -> Value {
        Value::Int(self.0)
    }

    fn request(&self, _: &[Value]) -> Request {
        let body = format!(r#"{{"txn":[["r",{},null]],"type":"txn"}}"#, self.0);
        Request::new(body, "txn_ok", WriteKind::Register.reply())
    }

    fn receive(&self, reply: Vec<(Box<str>, Value)>, received: &mut Vec<Value>) -> bool {
        received.extend(items(&field(reply, "txn")).iter().flat_map(items).nth(2));
        false
    }
}

fn is_register_txn(value: &Value) -> bool {
    is_txn(value, |f, _| f == "r" || f == "w")
}

/// Accepts null, or a list of `[name, key, value]` triples that satisfy `is_op`.
fn is_txn(value: &Value, is_op: impl Fn(&str, &Value) -> bool) -> bool {
    let is_triple = |op: &Value| {
        let parts = if let Value::Vector(parts) = op { parts.as_slice() } else { &[] };
        matches!(parts, [Value::Str(f), _, result] if is_op(f, result))
    };
    value.is_nil() || value.items().is_some_and(|mut ops| ops.all(|op| is_triple(&op)))
}

#[cfg(test)]
mod tests {
    use gossip_gloomers_checker::json;
    use rand::SeedableRng as _;

    use super::*;
    use crate::runner::TestConfig;

    #[test]
    fn the_register_probe_reads_one_value() {
        let mut received = Vec::new();
        assert_eq!(RegisterProbe(5).request(&received).body, r#"{"txn":[["r",5,null]],"type":"txn"}"#);
        assert!(
            !RegisterProbe(5)
                .receive(vec![("txn".into(), json::value(r#"[["r",5,8]]"#).expect("JSON"))], &mut received)
        );
        assert_eq!(received, [Value::Int(8)]);
    }

    #[test]
    fn lengths_are_uniform_and_so_are_reads_and_writes() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut txn = Transactions::new(WriteKind::Append, &TestConfig::default().workload_options());
        let threads = Threads::new(1);
        let (mut lengths, mut appends, mut all) = ([0; 5], 0, 0);
        for _ in 0..20_000 {
            let (_, invocation) = txn.next(&threads, Time::ZERO, &mut rng).expect("the thread is free");
            let ops: Vec<_> = invocation.value.items().expect("a list").map(|op| op.to_string()).collect();
            lengths[ops.len()] += 1;
            appends += ops.iter().filter(|op| op.starts_with("[:append ")).count();
            all += ops.len();
        }
        assert_eq!(lengths[0], 0);
        assert!(lengths[1..].iter().all(|count| (4_800..5_200).contains(count)), "{lengths:?}");
        let share = 1_000 * appends / all;
        // A key averages 17 reads and 17 attempted writes. The last write is discarded because it exceeds the limit of
        // 16 per key, so 16 of every 33 micro-operations are appends.
        assert!((475..495).contains(&share), "{share}");
    }

    #[test]
    fn transactions_are_sent_and_recorded_as_in_maelstrom() {
        let mut txn = WriteKind::Register;
        let value = gossip_gloomers_checker::edn::read("[[:r 5 nil] [:w 8 1]]").expect("EDN");
        let invocation = Invocation::new("txn", value);
        let ClientAction::Send(request) = txn.begin(0, &invocation) else { panic!("expected a request") };
        assert_eq!(request.body, r#"{"txn":[["r",5,null],["w",8,1]],"type":"txn"}"#);
        let reply = json::value(r#"[["r",5,[2]],["w",8,1]]"#).expect("JSON");
        let ClientAction::Complete(value) = txn.on_reply(0, &invocation, vec![("txn".into(), reply)]) else {
            panic!("expected a completion")
        };
        assert_eq!(value.to_string(), "[[:r 5 [2]] [:w 8 1]]");
    }

    #[test]
    fn a_reply_must_be_a_list_of_triples_with_known_names() {
        let json = |text: &str| json::value(text).expect("JSON");
        for good in ["[]", "null", r#"[["r",1,null],["r",1,[2,3]],["append","a",7]]"#] {
            assert!(is_append_txn(&json(good)), "{good}");
        }
        for bad in [r#"[["r",1]]"#, r#"[["r",1,2]]"#, r#"[["w",1,2]]"#, r#"[["r",1,null,0]]"#, "[1]", "{}", r#""r""#] {
            assert!(!is_append_txn(&json(bad)), "{bad}");
        }
        assert!(
            is_register_txn(&json(r#"[["r",1,2],["w",1,null]]"#)) && !is_register_txn(&json(r#"[["append",1,2]]"#))
        );
    }
}
