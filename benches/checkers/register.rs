//! A linearizable register with reads, writes and compare-and-set operations, some of which time out.

use fastrand::Rng;

use crate::clients::{Database, Entry};

/// The number of distinct values. With few values, many orders of the operations look alike.
const VALUES: usize = 5;

/// The value that the stale read returns. It is written exactly once.
pub(crate) const STALE: usize = 99;

#[derive(Clone, Copy)]
pub(crate) enum Request {
    Read,
    Write(usize),
    Cas(usize, usize),
}

impl Request {
    fn entry(self, kind: &'static str, read: Option<usize>) -> Entry {
        let (f, value) = match self {
            Self::Read => ("read", read.map_or("nil".to_owned(), |value| value.to_string())),
            Self::Write(value) => ("write", value.to_string()),
            Self::Cas(from, to) => ("cas", format!("[{from} {to}]")),
        };
        Entry { kind, f, value: format!("[0 {value}]") }
    }
}

pub(crate) struct Register {
    value: Option<usize>,
    invoked: u32,
    timeout_percent: usize,
    /// The number of invocations after which [`STALE`] is written and read, while that read is still to come.
    stale_after: Option<[u32; 2]>,
}

impl Register {
    /// Creates a register on which `timeout_percent` of the operations time out. Half of those take effect.
    pub(crate) const fn new(timeout_percent: usize) -> Self {
        Self { value: None, invoked: 0, timeout_percent, stale_after: None }
    }

    /// Makes one read after four fifths of the operations return a value that was written after a tenth of them.
    pub(crate) const fn with_stale_read(self, operations: u32) -> Self {
        Self { stale_after: Some([operations / 10, operations / 5 * 4]), ..self }
    }
}

impl Database for Register {
    type Request = Request;

    fn invoke(&mut self, random: &mut Rng) -> (Request, Entry) {
        self.invoked += 1;
        let (from, to) = (random.usize(..VALUES), random.usize(..VALUES));
        let request = if self.stale_after.is_some_and(|[write, _]| self.invoked == write) {
            Request::Write(STALE)
        } else {
            [Request::Read, Request::Write(to), Request::Cas(from, to)][random.usize(..3)]
        };
        (request, request.entry("invoke", None))
    }

    fn execute(&mut self, request: Request, random: &mut Rng) -> Entry {
        let times_out = !matches!(request, Request::Write(STALE)) && random.usize(..100) < self.timeout_percent;
        let (is_legal, next) = match request {
            Request::Read => (true, self.value),
            Request::Write(value) => (true, Some(value)),
            Request::Cas(from, to) => (self.value == Some(from), Some(to)),
        };
        if is_legal && (!times_out || random.bool()) {
            self.value = next;
        }
        if times_out {
            return request.entry("info", None);
        }
        let is_stale = self.stale_after.take_if(|[_, read]| matches!(request, Request::Read) && self.invoked > *read);
        request.entry(if is_legal { "ok" } else { "fail" }, is_stale.map(|_| STALE).or(self.value))
    }
}
