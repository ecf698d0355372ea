//! Converts the operations on each key into the input of the search: calls whose values are interned.

use std::borrow::Cow;

use super::model::{Access, Call, Model};
use crate::check::interner::Interner;
use crate::check::{CheckError, to_u32};
use crate::edn::Value;
use crate::history::{History, Op, OpKind};

/// A register operation on interned values. ID 0 is the initial value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum RegisterOp {
    /// A read that returned this value.
    Read(u32),
    /// A write of this value.
    Write(u32),
    /// A compare-and-set from the first value to the second.
    Cas(u32, u32),
}

/// The model of a compare-and-set register. Its state is the ID of its value.
pub(super) struct Register;

impl Model for Register {
    type State = u32;
    type Op = RegisterOp;

    fn initial(&self) -> u32 {
        0
    }

    fn step(&self, state: u32, op: RegisterOp) -> Option<u32> {
        match op {
            RegisterOp::Read(value) => (value == state).then_some(state),
            RegisterOp::Write(value) => Some(value),
            RegisterOp::Cas(from, to) => (from == state).then_some(to),
        }
    }

    fn access(&self, op: RegisterOp) -> Access<u32> {
        match op {
            RegisterOp::Read(value) => Access::Transition(value, value),
            RegisterOp::Write(value) => Access::Overwrite(value),
            RegisterOp::Cas(from, to) => Access::Transition(from, to),
        }
    }
}

impl RegisterOp {
    /// Returns the value that this operation writes, if any.
    pub(super) const fn sets(self) -> Option<u32> {
        if let Self::Write(value) | Self::Cas(_, value) = self { Some(value) } else { None }
    }

    /// Returns the value that this operation found in the register, if it depends on one.
    pub(super) const fn observes(self) -> Option<u32> {
        if let Self::Read(value) | Self::Cas(value, _) = self { Some(value) } else { None }
    }

    pub(super) const fn is_read(self) -> bool {
        matches!(self, Self::Read(_))
    }
}

pub(super) type RegisterCall = Call<RegisterOp>;

/// The invocation or completion of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Event {
    Begin(usize),
    End(usize),
}

/// Returns the invocations and completions of `calls` in history order.
pub(super) fn events(calls: &[RegisterCall]) -> Vec<Event> {
    let mut events: Vec<(usize, Event)> = Vec::with_capacity(2 * calls.len());
    for (index, call) in calls.iter().enumerate() {
        events.push((call.invocation, Event::Begin(index)));
        if let Some(completion) = call.completion {
            events.push((completion, Event::End(index)));
        }
    }
    events.sort_unstable_by_key(|(position, _)| *position);
    events.into_iter().map(|(_, event)| event).collect()
}

/// The calls on one key in invocation order, and the values that they refer to.
#[derive(Debug)]
pub(super) struct RegisterCalls {
    /// The calls that took effect, or may have.
    pub(super) calls: Vec<RegisterCall>,
    /// The calls that failed with a definite error and therefore must not take effect.
    pub(super) failed_calls: Vec<RegisterCall>,
    values: Interner,
}

impl RegisterCalls {
    fn new(initial: &Value) -> Self {
        let mut values = Interner::default();
        values.intern(initial);
        Self { calls: Vec::new(), failed_calls: Vec::new(), values }
    }

    fn id(&mut self, value: &Value) -> u32 {
        to_u32(self.values.intern(value))
    }

    pub(super) fn value(&self, id: u32) -> &Value {
        &self.values[id as usize]
    }

    /// Returns Knossos's message for a call that is illegal when the register holds `state`.
    pub(super) fn inconsistency(&self, call: &RegisterCall, state: u32) -> String {
        let held = self.value(state);
        match call.effect {
            RegisterOp::Read(value) => format!("can't read {} from register {held}", self.value(value)),
            RegisterOp::Cas(from, to) => format!("can't CAS {held} from {} to {}", self.value(from), self.value(to)),
            RegisterOp::Write(value) => format!("can't write {}", self.value(value)),
        }
    }

    /// Parses an operation, and interns its values in this register. `value` is the operation's value without the key.
    ///
    /// Returns `None` for a read that does not constrain the search: a read of nil is legal in every state, and an
    /// unacknowledged read has no result.
    fn intern_effect(&mut self, op: &Op, value: &Value) -> Result<Option<RegisterOp>, CheckError> {
        match &*op.f {
            "read" if value.is_nil() || op.kind != OpKind::Ok => Ok(None),
            "read" => Ok(Some(RegisterOp::Read(self.id(value)))),
            "write" => Ok(Some(RegisterOp::Write(self.id(value)))),
            "cas" => match pair(value) {
                Some((from, to)) => Ok(Some(RegisterOp::Cas(self.id(&from), self.id(&to)))),
                None => Err(CheckError::malformed(op, "a cas needs an expected value and a new value")),
            },
            _ => Err(CheckError::malformed(op, "a register supports only read, write and cas")),
        }
    }
}

/// Groups the calls by key. Keys are sorted, or left in order of first use if they cannot be compared.
pub(super) fn by_key(history: &History, initial: &Value) -> Result<Vec<(Value, RegisterCalls)>, CheckError> {
    let ops = history.ops();
    let mut keys = Interner::default();
    let mut registers = Vec::new();
    for (invocation, _) in history.client_ops().filter(|(_, op)| op.kind == OpKind::Invoke) {
        let completion = history.partner(invocation);
        let acknowledgment = completion.filter(|&end| ops[end].kind == OpKind::Ok);
        let has_failed = completion.is_some_and(|end| ops[end].kind == OpKind::Fail);

        // Only a successful completion holds the result of a read.
        let op = &ops[acknowledgment.unwrap_or(invocation)];
        let Some((key, value)) = pair(&op.value) else {
            return Err(CheckError::malformed(op, "its value must be a [key value] pair"));
        };

        let key_id = keys.intern(&key);
        let is_new_key = key_id == registers.len();
        if is_new_key {
            registers.push(RegisterCalls::new(initial));
        }
        let register = &mut registers[key_id];

        let parsed = register.intern_effect(op, &value);
        if has_failed {
            // A failed call cannot change the verdict, so a malformed one is ignored.
            if let Ok(Some(effect)) = parsed {
                register.failed_calls.push(RegisterCall { effect, invocation, completion });
            }
        } else if let Some(effect) = parsed? {
            register.calls.push(RegisterCall { effect, invocation, completion: acknowledgment });
        }
    }
    Ok(sorted_by_key(keys.values(), registers))
}

/// Pairs each key with its register, and sorts the pairs unless the keys cannot be compared.
fn sorted_by_key(keys: &[Value], registers: Vec<RegisterCalls>) -> Vec<(Value, RegisterCalls)> {
    let mut pairs: Vec<_> = keys.iter().cloned().zip(registers).collect();
    if let Ok(sorted_keys) = Value::sorted(keys.to_vec()) {
        // IDs are assigned in order, so the ID of a key is its rank.
        let mut ranks = Interner::default();
        for key in &sorted_keys {
            ranks.intern(key);
        }
        pairs.sort_by_key(|(key, _)| ranks.id_of(key));
    }
    pairs
}

/// Returns the elements of a two-element collection.
pub(super) fn pair(value: &Value) -> Option<(Cow<'_, Value>, Cow<'_, Value>)> {
    let mut pair = value.items().filter(|pair| pair.len() == 2)?;
    Some((pair.next()?, pair.next()?))
}
