//! Strictly serializable transactions on top of the lin-kv service.
//!
//! The nodes share a log of transaction batches. Each batch is stored in lin-kv with its log position as the key, and
//! never changes once it is created. Every node applies the batches in order, so all nodes go through the same states.
//!
//! A node collects its pending transactions into a batch and tries to create that batch at the first free position. If
//! another node got there first, the losing node reads the batches that it missed and retries, so a conflict never
//! aborts a transaction.
//!
//! A batch costs two messages. Losing a race costs two more, plus two for each position read ahead (one position per
//! node in the cluster, or more after a restart). Under contention, a node sends its reads together with each attempt.
//! For fairness, the winner backs off for one round trip.
//!
//! ```console
//! $ cargo build --release --no-default-features --example transactions_on_lin_kv
//! $ cargo run --release -- test -w txn-list-append --bin target/release/examples/transactions_on_lin_kv
//! ```

mod database;

use std::collections::{BTreeMap, VecDeque};
use std::process::ExitCode;

use database::{Database, MicroOp, micro_ops};
use gossip_gloomers::kv::{IfMissing, LIN_KV};
use gossip_gloomers::node::{Node, NodeContext, ReplyTo, Response};
use gossip_gloomers::outbox::Outbox;
use gossip_gloomers::requests;
use gossip_gloomers::time::Time;
use gossip_gloomers::wire::{Bound, ErrorCode, Json, REPLY_TOO_LARGE, REQUEST, Raw};

/// Limits on the queue of waiting transactions: their number, and their total size in bytes. Further transactions are
/// rejected.
const MAX_WAITING: usize = 4096;
const MAX_WAITING_BYTES: usize = 256 << 20;

/// The maximum number of positions to read at once when catching up, for example after a restart.
const MAX_WINDOW: u64 = 1024;

/// The size limit for a batch, which allows 128 bytes for the other fields of the lin-kv request. Transactions that do
/// not fit go into a later batch.
const BATCH_LIMIT: Bound = Bound { bytes: REQUEST.bytes - 128, depth: REQUEST.depth };

requests! {
    /// Requests from clients.
    #[derive(Debug)]
    enum Request<'a> {
        /// Executes a transaction.
        "txn" => Txn { txn: Json<'a> },
    }
}

/// The purpose of a call to lin-kv.
#[derive(Debug, Clone, Copy)]
enum Call {
    /// Creates a batch at the next log position.
    Append,
    /// Reads the batch at the given log position.
    Read(u64),
}

/// A transaction whose client is waiting for a reply.
#[derive(Debug)]
struct Transaction {
    from: ReplyTo,
    ops: Vec<MicroOp>,
    /// The transaction's writes and appends, as a JSON array.
    changes: Vec<u8>,
}

impl Transaction {
    /// Returns the approximate memory use of this transaction, in bytes.
    fn bytes(&self) -> usize {
        self.changes.len() + self.ops.iter().map(MicroOp::bytes).sum::<usize>()
    }
}

/// After losing a race, a node sends reads along with each attempt until it has won this many times. That saves a round
/// trip if it loses again.
const CONTENDED_ATTEMPTS: u32 = 4;

/// A node for the txn-list-append and txn-rw-register workloads.
#[derive(Debug)]
struct Transactions {
    database: Database,
    /// The first log position whose batch has not been applied yet.
    position: u64,
    waiting: VecDeque<Transaction>,
    /// The total size of the transactions in `waiting`, in bytes.
    waiting_bytes: usize,
    /// The transactions in the batch that this node is currently trying to append.
    batch: Vec<Transaction>,
    /// Whether the latest attempt found that another node had already taken `position`.
    position_taken: bool,
    /// The number of wins left before this node stops sending reads along with its attempts.
    contended: u32,
    /// When the latest attempt was sent.
    attempted_at: Time,
    /// This node starts no new batch before this time, so that other nodes can win.
    backoff_until: Time,
    /// The smallest read window: one position per node in the cluster.
    min_window: u64,
    /// The number of positions to read at once. It doubles while this node is catching up.
    window: u64,
    /// The number of reads in flight.
    pending_reads: u64,
    /// Batches that have been read but not applied yet, by position.
    fetched: BTreeMap<u64, Vec<MicroOp>>,
}

impl Transactions {
    /// Starts the next batch, unless a batch is in flight, no transaction is waiting, or the node is backing off.
    fn start_batch(&mut self, out: &mut Outbox<Self>) {
        if self.batch.is_empty() && !self.waiting.is_empty() && self.backoff_until <= out.now() {
            self.fill_batch();
            self.append(out);
        }
    }

    /// Moves as many waiting transactions into the batch as fit, and always at least one.
    fn fill_batch(&mut self) {
        let mut bytes = 0;
        while let Some(next) = self.waiting.front() {
            bytes += next.changes.len();
            if bytes > BATCH_LIMIT.bytes && !self.batch.is_empty() {
                break;
            }
            self.waiting_bytes -= next.bytes();
            self.batch.extend(self.waiting.pop_front());
        }
    }

    /// Tries to create the batch at `position`. The compare-and-set expects null, which is never stored, so it cannot
    /// overwrite an existing batch.
    fn append(&mut self, out: &mut Outbox<Self>) {
        self.position_taken = false;
        self.attempted_at = out.now();
        let changes = self.batch.iter().map(|transaction| &transaction.changes[1..transaction.changes.len() - 1]);
        let changes: Vec<_> = changes.filter(|changes| !changes.is_empty()).collect();
        let batch = [b"[".as_slice(), &changes.join(&b','), b"]"].concat();
        LIN_KV.cas(self.position, ((), Raw(&batch)), IfMissing::Create, Call::Append, out);
        if self.contended > 0 {
            self.read_ahead_if_idle(out);
        }
    }

    /// Reads the next positions, unless reads are already in flight.
    fn read_ahead_if_idle(&mut self, out: &mut Outbox<Self>) {
        if self.pending_reads == 0 {
            self.read_ahead(out);
        }
    }

    /// Applies this node's batch and replies to its clients, after lin-kv has stored the batch.
    fn on_race_won(&mut self, out: &mut Outbox<Self>) {
        self.contended = self.contended.saturating_sub(1);
        let round_trip = out.now().since(self.attempted_at);
        if self.min_window > 1 && !round_trip.is_zero() {
            self.backoff_until = out.now() + round_trip;
            out.arm(round_trip, ());
        }
        self.fetched.remove(&self.position);
        self.position += 1;
        for Transaction { from, ops, changes } in self.batch.drain(..) {
            match self.database.apply(&ops) {
                Some(result) => out.reply(from, "txn_ok").field("txn", Raw(&result)).end(),
                None if changes == b"[]" => out.reply_error(from, ErrorCode::ABORT, REPLY_TOO_LARGE),
                // The transaction's writes took effect, so the error must be indefinite.
                None => out.reply_error(from, ErrorCode::CRASH, REPLY_TOO_LARGE),
            }
        }
        self.start_batch(out);
    }

    /// Catches up and retries, after another node has taken `position`.
    fn on_race_lost(&mut self, out: &mut Outbox<Self>) {
        self.contended = CONTENDED_ATTEMPTS;
        self.position_taken = true;
        if self.catch_up() > 0 {
            self.append(out);
        } else {
            self.read_ahead_if_idle(out);
        }
    }

    /// Replies with an error, definite or indefinite, to every transaction in the batch.
    fn fail_batch(&mut self, code: ErrorCode, text: &str, out: &mut Outbox<Self>) {
        for transaction in self.batch.drain(..) {
            out.reply_error(transaction.from, code, text);
        }
        self.start_batch(out);
    }

    fn read_ahead(&mut self, out: &mut Outbox<Self>) {
        self.pending_reads = self.window;
        for position in self.position..self.position + self.window {
            LIN_KV.read(position, Call::Read(position), out);
        }
    }

    /// Runs when the last read in flight completes. After a lost race, the node either reads further ahead or retries
    /// the batch.
    fn on_reads_done(&mut self, out: &mut Outbox<Self>) {
        if !self.position_taken {
            return;
        }
        if self.catch_up() >= self.window {
            self.window = MAX_WINDOW.min(2 * self.window);
            self.read_ahead(out);
        } else {
            self.window = self.min_window;
            self.append(out);
        }
    }

    /// Applies the fetched batches up to the first gap, and returns how many it applied.
    fn catch_up(&mut self) -> u64 {
        let before = self.position;
        while let Some(ops) = self.fetched.remove(&self.position) {
            self.database.apply(&ops);
            self.position += 1;
        }
        self.position - before
    }
}

impl Node for Transactions {
    type Request<'a> = Request<'a>;
    /// The node's only timer fires at the end of the backoff.
    type Timer = ();
    type Call = Call;
    type Options = ();

    fn start(context: &NodeContext<'_, ()>, _: &mut Outbox<Self>) -> Self {
        let min_window = MAX_WINDOW.min(context.nodes.len() as u64);
        Self {
            database: Database::default(),
            position: 0,
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            batch: Vec::new(),
            position_taken: false,
            contended: 0,
            attempted_at: Time::ZERO,
            backoff_until: Time::ZERO,
            min_window,
            window: min_window,
            pending_reads: 0,
            fetched: BTreeMap::new(),
        }
    }

    fn on_request(&mut self, from: ReplyTo, request: Request<'_>, out: &mut Outbox<Self>) {
        let Request::Txn { txn } = request;
        let Some(ops) = micro_ops(txn) else {
            let text = "txn: not a list of [\"r\", key, null], [\"w\", key, value] and [\"append\", key, value]";
            out.reply_error(from, ErrorCode::MALFORMED_REQUEST, text);
            return;
        };
        let mut changes = vec![b'['];
        database::write_changes(&ops, &mut changes);
        changes.push(b']');
        if let Err(error) = BATCH_LIMIT.admit(&changes) {
            return out.reply_error(from, ErrorCode::MALFORMED_REQUEST, error.message());
        }
        let transaction = Transaction { from, ops, changes };
        let bytes = self.waiting_bytes + transaction.bytes();
        if self.waiting.len() >= MAX_WAITING || bytes > MAX_WAITING_BYTES {
            let text = "too many transactions wait for lin-kv";
            return out.reply_error(from, ErrorCode::TEMPORARILY_UNAVAILABLE, text);
        }
        self.waiting_bytes = bytes;
        self.waiting.push_back(transaction);
        self.start_batch(out);
    }

    fn on_response(&mut self, call: Call, response: Response<'_>, out: &mut Outbox<Self>) {
        match (call, response) {
            (Call::Append, Response::Reply { .. }) => self.on_race_won(out),
            (Call::Append, Response::Error { code: ErrorCode::PRECONDITION_FAILED, .. }) => self.on_race_lost(out),
            (Call::Append, Response::Error { code, text }) => self.fail_batch(code, text, out),
            (Call::Append, Response::Expired) => {
                self.fail_batch(
                    ErrorCode::TIMEOUT,
                    "lin-kv did not answer; the transaction may have taken effect",
                    out,
                );
            }
            (Call::Read(position), response) => {
                if let Response::Reply { body, .. } = response
                    && position >= self.position
                    && let Some(ops) = body.get("value").and_then(micro_ops)
                {
                    self.fetched.insert(position, ops);
                }
                self.pending_reads -= 1;
                if self.pending_reads == 0 {
                    self.on_reads_done(out);
                }
            }
        }
    }

    fn on_timer(&mut self, (): (), out: &mut Outbox<Self>) {
        self.start_batch(out);
    }
}

fn main() -> ExitCode {
    gossip_gloomers::event_loop::main::<Transactions>()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use gossip_gloomers::simulation::{Fault, Simulation, Workload};

    use super::*;

    #[test]
    fn transactions_are_strictly_serializable_under_partitions_and_kills() {
        let base = Simulation::of::<Transactions>().nodes(3).rate(50.0).time_limit(Duration::from_secs(10));
        for seed in 0..5 {
            let faulty = base.clone().faults(&[Fault::Partition, Fault::Kill], Duration::from_secs(2)).seed(seed);
            let report = faulty.run(Workload::TxnListAppend).expect("the options are valid");
            assert!(report.is_valid(), "{report:?}");
        }
    }
}
