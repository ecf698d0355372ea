//! Maelstrom's services: seq-kv, lin-kv, lww-kv and lin-tso (protocol §8).
//!
//! Each service is a state machine that takes a request and returns at most one reply, using the seed for its random
//! choices. Latency and queueing are handled by the network. seq-kv and lww-kv choose how stale a reply is exactly as
//! Maelstrom does: fresher replies would hide bugs in the nodes, and staler ones would fail correct nodes.

mod last_write;
mod request;
mod sequential;

use std::collections::BTreeMap;

use chacha20::ChaCha8Rng;
use gossip_gloomers_runtime::time::Time;
use last_write::LastWriteWins;
use request::{CreateFlag, JsonText, Operation, Reply, ServiceRequest};
use sequential::Sequential;

// The indices of the services in `Services::NAMES`.
const LIN_KV: usize = 0;
const SEQ_KV: usize = 1;
const LWW_KV: usize = 2;
const LIN_TSO: usize = 3;

/// A read from seq-kv that returned an overwritten value, which sequential consistency allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StaleRead {
    /// When the state that was read was created.
    pub state: Time,
    /// When the read happened.
    pub read: Time,
    /// The newest value minus the one that was read, if both are integers. A missing key counts as 0.
    pub shortfall: Option<i64>,
}

/// A service's answer to a request.
#[derive(Debug)]
pub(crate) struct ServiceAnswer {
    pub(crate) body: String,
    /// The number of writes by which the state of seq-kv lagged. It is 0 for the other services.
    pub(crate) missed_writes: u64,
}

/// All services of one test.
#[derive(Debug)]
pub struct Services {
    rng: ChaCha8Rng,
    linearizable: BTreeMap<String, JsonText>,
    sequential: Sequential,
    last_write: LastWriteWins,
    next_timestamp: u64,
}

impl Services {
    /// The node IDs of the services.
    pub const NAMES: [&'static str; 4] = ["lin-kv", "seq-kv", "lww-kv", "lin-tso"];

    /// The name of the service whose replies may be stale.
    pub const SEQUENTIAL: &'static str = Self::NAMES[SEQ_KV];
    /// The name of the service whose replicas merge at random.
    pub const LAST_WRITE: &'static str = Self::NAMES[LWW_KV];

    /// Creates empty services that use `rng` for their random choices.
    #[must_use]
    pub fn new(rng: ChaCha8Rng) -> Self {
        Self {
            rng,
            linearizable: BTreeMap::new(),
            sequential: Sequential::default(),
            last_write: LastWriteWins::default(),
            next_timestamp: 0,
        }
    }

    /// Handles a request from `caller` to the service at index `service` in [`Services::NAMES`]. Returns the body of
    /// the reply, or `None` if the request's type is unknown.
    pub fn handle(&mut self, service: usize, caller: &str, body: &str, now: Time) -> Option<String> {
        self.handle_with(service, caller, body, now, None).map(|answer| answer.body)
    }

    /// Handles a request from `caller` to the service with the index `service`. Returns `None` if the body is not a
    /// request that this service supports.
    ///
    /// `staleness` applies only to seq-kv. It is the number of recent writes that the answer should miss, and is drawn
    /// at random if it is `None`.
    pub(crate) fn handle_with(
        &mut self,
        service: usize,
        caller: &str,
        body: &str,
        now: Time,
        staleness: Option<u64>,
    ) -> Option<ServiceAnswer> {
        let request = request::parse(body)?;
        // lin-tso serves only timestamps, and no other service serves them.
        let wants_timestamp = matches!(request.operation, Operation::Timestamp);
        let serves_timestamps = service == LIN_TSO;
        if wants_timestamp != serves_timestamps {
            return None;
        }

        let missed_writes =
            if service == SEQ_KV { self.sequential.choose_lag(caller, staleness, &mut self.rng) } else { 0 };
        let reply = match service {
            LIN_KV => self.handle_linearizable(&request),
            SEQ_KV => self.sequential.handle(caller, &request, missed_writes, now),
            LIN_TSO => {
                let timestamp = self.next_timestamp;
                self.next_timestamp += 1;
                Reply::Timestamp(timestamp)
            }
            // Only lww-kv remains.
            _ => self.last_write.handle(&request, &mut self.rng),
        };
        Some(ServiceAnswer { body: reply.body(&request.msg_id), missed_writes })
    }

    /// Returns the callers whose last read of some seq-kv key was stale.
    pub fn stale_reads(&self) -> impl Iterator<Item = (&str, StaleRead)> {
        self.sequential.stale_reads()
    }

    fn handle_linearizable(&mut self, request: &ServiceRequest) -> Reply {
        let (written, reply) = request.operation.apply(self.linearizable.get(&request.key), CreateFlag::Honored);
        if let Some(value) = written {
            self.linearizable.insert(request.key.clone(), value);
        }
        reply
    }
}
