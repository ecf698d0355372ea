//! The transaction workloads, which mix reads with either list appends or register writes (protocol §10.4).

use chacha20::ChaCha8Rng;
use gossip_gloomers_checker::check::txn;
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{Op, txn_steps};
use gossip_gloomers_runtime::nodes::program;
use gossip_gloomers_runtime::time::Time;
use rand::RngExt as _;

use super::convergence_probe::{items, written_keys};
use super::forms::{FieldType, Template, txn_step};
use super::micro_ops::{MicroOp, MicroOps};
use super::predicates::{self, is_list_of, is_list_or_nil, vector_items};
use super::roles::{Body, Role};
use super::{
    BuiltIn, ClientAction, ConvergenceProbe, Data, Descriptor, LossOnKill, ProbeProgress, Protocol, SwarmRules,
    WorkloadOptions, field,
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
    check: |history, options| Ok(Box::new(txn::check_register(history, options)?)),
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

    fn draw_step(&mut self, rng: &mut ChaCha8Rng) -> Value {
        let MicroOp { key, value } = self.micro_ops.generate(rng);
        match value {
            Some(value) => txn_step(self.write.name(), key, Value::Int(value)),
            None => txn_step("r", key, Value::Nil),
        }
    }
}

impl OperationMix for Transactions {
    fn next(&mut self, threads: &Threads, _: Time, rng: &mut ChaCha8Rng) -> Option<(usize, Invocation)> {
        let thread = threads.round_robin()?;
        let length = rng.random_range(1..=self.max_length);
        let steps = (0..length).map(|_| self.draw_step(rng)).collect();
        Some((thread, Invocation::new("txn", Value::Vector(steps))))
    }

    /// Keeps the reads of the refused transaction, and draws a new key and value for each write.
    fn repeat(&mut self, refused: Invocation, rng: &mut ChaCha8Rng) -> Invocation {
        let mut steps = items(&refused.value);
        for step in &mut steps {
            if predicates::verb(step) == Some(self.write.name()) {
                let (key, value) = self.micro_ops.generate_write(rng);
                *step = txn_step(self.write.name(), key, Value::Int(value));
            }
        }
        Invocation::new("txn", Value::Vector(steps))
    }

    fn reads_after(&self, op: &Op) -> Vec<Invocation> {
        txn_steps(&op.value)
            .filter(|step| step.f.as_keyword() == Some(self.write.name()))
            .filter_map(|write| write.key.as_int())
            .map(|key| Invocation::new("txn", Value::Vector(vec![txn_step("r", key, Value::Nil)])))
            .collect()
    }

    fn avoid_values_of(&mut self, invocation: &Invocation) {
        for step in txn_steps(&invocation.value) {
            if let (Some(key), Some(value)) = (step.key.as_int(), step.value.as_int()) {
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

    /// Completes the operation with the transaction in the reply, even if it differs from the request. A `txn` field
    /// that is not a vector is treated as an empty transaction.
    fn on_reply(&mut self, _: usize, _: &Invocation, reply: Vec<(Box<str>, Value)>) -> ClientAction {
        let Value::Vector(ops) = field(reply, "txn") else { return ClientAction::Complete(Value::Vector(Vec::new())) };
        ClientAction::Complete(Value::Vector(ops.into_iter().map(with_keyword_name).collect()))
    }

    fn convergence_probes(&self, history: &[Op]) -> Vec<Box<dyn ConvergenceProbe>> {
        match self {
            // No probes are needed, because the checker already compares all lists that were read.
            Self::Append => Vec::new(),
            Self::Register => written_keys(history)
                .iter()
                .filter_map(|key| key.parse().ok())
                .map(|key| Box::new(RegisterProbe(key)) as Box<dyn ConvergenceProbe>)
                .collect(),
        }
    }

    fn error_policy(&self) -> ErrorPolicy {
        ErrorPolicy { maps_errors: true, idempotent: &[], reusable: true }
    }
}

/// Converts a micro-operation's name from a string to a keyword, as the history records it.
fn with_keyword_name(mut step: Value) -> Value {
    if let Value::Vector(parts) = &mut step
        && let Some(f) = parts.first_mut()
        && let Value::Str(name) = f
    {
        *f = Value::Keyword(name.to_string().into());
    }
    step
}

fn is_append_txn(value: &Value) -> bool {
    is_txn(value, |f, result| match f {
        "r" => is_list_or_nil(result),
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

    fn receive(&self, reply: Vec<(Box<str>, Value)>, received: &mut Vec<Value>) -> ProbeProgress {
        let txn = field(reply, "txn");
        if let Some(read) = txn_steps(&txn).next() {
            received.push(read.value.clone());
        }
        ProbeProgress::Done
    }
}

fn is_register_txn(value: &Value) -> bool {
    is_txn(value, |f, _| f == "r" || f == "w")
}

/// Accepts null, or a list of `[name, key, value]` triples that satisfy `is_op`.
fn is_txn(value: &Value, is_op: impl Fn(&str, &Value) -> bool) -> bool {
    let is_triple = |step: &Value| matches!(vector_items(step), [Value::Str(f), _key, result] if is_op(f, result));
    value.is_nil() || is_list_of(value, is_triple)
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
        assert_eq!(
            RegisterProbe(5).receive(vec![("txn".into(), json::value(r#"[["r",5,8]]"#).expect("JSON"))], &mut received),
            ProbeProgress::Done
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
