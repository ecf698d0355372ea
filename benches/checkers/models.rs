//! A correct lock, queue and bank. Some operations time out after they have taken effect.

use fastrand::Rng;

use crate::clients::{Database, Entry};

/// The percentage of operations that time out.
pub(crate) const TIMEOUT_PERCENT: usize = 5;

fn entry(kind: &'static str, f: &'static str, value: &str) -> Entry {
    Entry { kind, f, value: value.to_owned() }
}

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
        let f = ["acquire", "release"][random.usize(..2)];
        (f, entry("invoke", f, "nil"))
    }

    fn execute(&mut self, f: &'static str, random: &mut Rng) -> Entry {
        let is_legal = self.is_held == (f == "release");
        self.is_held ^= is_legal;
        entry(if is_legal { outcome(random) } else { "fail" }, f, "nil")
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

impl Database for Queue {
    /// The operation's function, and the message of an enqueue.
    type Request = (&'static str, u32);

    fn invoke(&mut self, random: &mut Rng) -> (Self::Request, Entry) {
        self.left -= 1;
        let f = if self.left == 0 { "drain" } else { ["enqueue", "enqueue", "dequeue"][random.usize(..3)] };
        let value = if f == "enqueue" { self.left.to_string() } else { "nil".to_owned() };
        ((f, self.left), entry("invoke", f, &value))
    }

    fn execute(&mut self, (f, message): Self::Request, random: &mut Rng) -> Entry {
        match f {
            "enqueue" => {
                self.messages.push(message);
                entry(outcome(random), f, &message.to_string())
            }
            "dequeue" => entry(outcome(random), f, &self.messages.pop().map_or("nil".to_owned(), |it| it.to_string())),
            _ => entry("ok", f, &format!("{:?}", std::mem::take(&mut self.messages))),
        }
    }
}

/// The balances of a bank's accounts.
pub(crate) struct Bank(pub(crate) [u32; 8]);

fn transfer(kind: &'static str, [from, to]: [usize; 2]) -> Entry {
    entry(kind, "transfer", &format!("{{:from {from}, :to {to}, :amount 1}}"))
}

impl Database for Bank {
    /// The source and the destination of a transfer, or `None` for a read.
    type Request = Option<[usize; 2]>;

    fn invoke(&mut self, random: &mut Rng) -> (Self::Request, Entry) {
        let accounts = random.bool().then(|| [(); 2].map(|()| random.usize(..self.0.len())));
        (accounts, accounts.map_or_else(|| entry("invoke", "read", "nil"), |accounts| transfer("invoke", accounts)))
    }

    fn execute(&mut self, accounts: Self::Request, random: &mut Rng) -> Entry {
        let Some([from, to]) = accounts else { return entry(outcome(random), "read", &format!("{:?}", self.0)) };
        if self.0[from] == 0 {
            return transfer("fail", [from, to]);
        }
        self.0[from] -= 1;
        self.0[to] += 1;
        transfer(outcome(random), [from, to])
    }
}
