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
    /// Returns a history entry for this request. `read` is the result of a read.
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
    /// The number of the invocation that writes [`STALE`].
    stale_write_at: Option<u32>,
    /// The number of invocations after which a read returns [`STALE`]. `None` once that has happened.
    stale_read_after: Option<u32>,
}

impl Register {
    /// Creates a register on which `timeout_percent` of the operations time out. Half of those take effect.
    pub(crate) const fn new(timeout_percent: usize) -> Self {
        Self { value: None, invoked: 0, timeout_percent, stale_write_at: None, stale_read_after: None }
    }

    /// Makes one read after four fifths of the operations return a value that was written after a tenth of them.
    pub(crate) const fn with_stale_read(self, operations: u32) -> Self {
        Self { stale_write_at: Some(operations / 10), stale_read_after: Some(operations / 5 * 4), ..self }
    }

    /// Draws whether a request times out.
    fn draw_timeout(&self, request: Request, random: &mut Rng) -> bool {
        // A write that timed out may take effect at any later time, which would make the stale read legal.
        let may_time_out = !matches!(request, Request::Write(STALE));
        may_time_out && random.usize(..100) < self.timeout_percent
    }

    fn is_legal(&self, request: Request) -> bool {
        match request {
            Request::Read | Request::Write(_) => true,
            Request::Cas(from, _) => self.value == Some(from),
        }
    }

    /// Makes a legal request take effect.
    const fn apply(&mut self, request: Request) {
        if let Request::Write(value) | Request::Cas(_, value) = request {
            self.value = Some(value);
        }
    }
}

impl Database for Register {
    type Request = Request;

    fn invoke(&mut self, random: &mut Rng) -> (Request, Entry) {
        self.invoked += 1;
        let from = random.usize(..VALUES);
        let to = random.usize(..VALUES);
        let request = if self.stale_write_at == Some(self.invoked) {
            Request::Write(STALE)
        } else {
            let choices = [Request::Read, Request::Write(to), Request::Cas(from, to)];
            choices[random.usize(..choices.len())]
        };
        (request, request.entry("invoke", None))
    }

    fn execute(&mut self, request: Request, random: &mut Rng) -> Entry {
        let times_out = self.draw_timeout(request, random);
        if times_out {
            let takes_effect = self.is_legal(request) && random.bool();
            if takes_effect {
                self.apply(request);
            }
            return request.entry("info", None);
        }
        if !self.is_legal(request) {
            return request.entry("fail", None);
        }

        let is_stale_read_due = self.stale_read_after.is_some_and(|count| self.invoked > count);
        if is_stale_read_due && matches!(request, Request::Read) {
            self.stale_read_after = None;
            return request.entry("ok", Some(STALE));
        }
        self.apply(request);
        request.entry("ok", self.value)
    }
}
