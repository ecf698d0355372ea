//! A correct lock, queue and bank. Some operations time out after they have taken effect.

use fastrand::Rng;

use crate::clients::{Database, Entry};

/// The percentage of operations that time out.
pub(crate) const TIMEOUT_PERCENT: usize = 5;

fn entry(kind: &'static str, f: &'static str, value: &str) -> Entry {
    Entry { kind, f, value: value.to_owned() }
}

/// Draws the type of the completion of an operation that has taken effect.
fn outcome(random: &mut Rng) -> &'static str {
    if random.usize(..100) < TIMEOUT_PERCENT { "info" } else { "ok" }
}

/// One lock, which any client may release.
#[derive(Default)]
pub(crate) struct Lock {
    is_held: bool,
}

impl Database for Lock {
    /// The operation's function.
    type Request = &'static str;

    fn invoke(&mut self, random: &mut Rng) -> (&'static str, Entry) {
        let f = if random.bool() { "acquire" } else { "release" };
        (f, entry("invoke", f, "nil"))
    }

    fn execute(&mut self, f: &'static str, random: &mut Rng) -> Entry {
        let is_legal = if f == "acquire" { !self.is_held } else { self.is_held };
        if !is_legal {
            return entry("fail", f, "nil");
        }
        self.is_held = !self.is_held;
        entry(outcome(random), f, "nil")
    }
}

/// A queue whose last operation is a drain.
pub(crate) struct Queue {
    messages: Vec<u32>,
    /// The number of operations that have not been invoked yet.
    left: u32,
}

impl Queue {
    pub(crate) const fn new(operations: u32) -> Self {
        Self { messages: Vec::new(), left: operations }
    }
}

pub(crate) enum QueueRequest {
    Enqueue(u32),
    Dequeue,
    Drain,
}

impl Database for Queue {
    type Request = QueueRequest;

    /// Draws two enqueues for each dequeue. The number of remaining operations serves as a unique message.
    fn invoke(&mut self, random: &mut Rng) -> (QueueRequest, Entry) {
        self.left -= 1;
        if self.left == 0 {
            (QueueRequest::Drain, entry("invoke", "drain", "nil"))
        } else if random.usize(..3) < 2 {
            (QueueRequest::Enqueue(self.left), entry("invoke", "enqueue", &self.left.to_string()))
        } else {
            (QueueRequest::Dequeue, entry("invoke", "dequeue", "nil"))
        }
    }

    fn execute(&mut self, request: QueueRequest, random: &mut Rng) -> Entry {
        match request {
            QueueRequest::Enqueue(message) => {
                self.messages.push(message);
                entry(outcome(random), "enqueue", &message.to_string())
            }
            QueueRequest::Dequeue => match self.messages.pop() {
                Some(message) => entry(outcome(random), "dequeue", &message.to_string()),
                None => entry(outcome(random), "dequeue", "nil"),
            },
            QueueRequest::Drain => {
                let drained = std::mem::take(&mut self.messages);
                entry("ok", "drain", &format!("{drained:?}"))
            }
        }
    }
}

const ACCOUNTS: usize = 8;
const INITIAL_BALANCE: u32 = 10;

/// A bank that refuses to overdraw an account.
pub(crate) struct Bank {
    balances: [u32; ACCOUNTS],
}

impl Default for Bank {
    fn default() -> Self {
        Self { balances: [INITIAL_BALANCE; ACCOUNTS] }
    }
}

pub(crate) enum BankRequest {
    Read,
    Transfer { from: usize, to: usize },
}

fn transfer_entry(kind: &'static str, from: usize, to: usize) -> Entry {
    entry(kind, "transfer", &format!("{{:from {from}, :to {to}, :amount 1}}"))
}

impl Database for Bank {
    type Request = BankRequest;

    fn invoke(&mut self, random: &mut Rng) -> (BankRequest, Entry) {
        if random.bool() {
            let from = random.usize(..ACCOUNTS);
            let to = random.usize(..ACCOUNTS);
            (BankRequest::Transfer { from, to }, transfer_entry("invoke", from, to))
        } else {
            (BankRequest::Read, entry("invoke", "read", "nil"))
        }
    }

    fn execute(&mut self, request: BankRequest, random: &mut Rng) -> Entry {
        match request {
            BankRequest::Read => entry(outcome(random), "read", &format!("{:?}", self.balances)),
            BankRequest::Transfer { from, to } if self.balances[from] == 0 => transfer_entry("fail", from, to),
            BankRequest::Transfer { from, to } => {
                self.balances[from] -= 1;
                self.balances[to] += 1;
                transfer_entry(outcome(random), from, to)
            }
        }
    }
}
