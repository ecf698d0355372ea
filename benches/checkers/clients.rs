//! Generates histories by interleaving concurrent clients of a database that executes each operation atomically.

use std::fmt::Write as _;

use fastrand::Rng;

/// The type, function and value of a history entry.
pub(crate) struct Entry {
    pub(crate) kind: &'static str,
    pub(crate) f: &'static str,
    /// The value as EDN.
    pub(crate) value: String,
}

/// A database together with the generator of its operations.
pub(crate) trait Database {
    /// An operation that has been invoked but not yet executed.
    type Request;

    /// Generates the next operation, and returns it with its invocation.
    fn invoke(&mut self, random: &mut Rng) -> (Self::Request, Entry);

    /// Executes an operation, and returns its completion.
    fn execute(&mut self, request: Self::Request, random: &mut Rng) -> Entry;
}

/// The time between two entries of a history.
const ENTRY_INTERVAL_NS: u64 = 1_000_000;

struct Client<R> {
    /// The number under which the history knows this client.
    process: usize,
    phase: Phase<R>,
}

/// The progress of a client's current operation.
enum Phase<R> {
    Idle,
    Invoked(R),
    Executed(Entry),
}

#[derive(Default)]
struct HistoryWriter {
    text: String,
    next_index: u64,
}

impl HistoryWriter {
    fn record(&mut self, process: usize, entry: &Entry) {
        let Entry { kind, f, value } = entry;
        let index = self.next_index;
        let time = index * ENTRY_INTERVAL_NS;
        writeln!(
            self.text,
            "{{:index {index}, :time {time}, :type :{kind}, :process {process}, :f :{f}, :value {value}}}"
        )
        .expect("writing to a String cannot fail");
        self.next_index += 1;
    }
}

/// Returns the text of a `history.edn`. In each step, the database executes the operation of a random client, or that
/// client receives its reply and invokes its next operation at once. All clients are therefore busy at all times.
pub(crate) fn history(mut database: impl Database, operations: u32, client_count: usize) -> String {
    let mut random = Rng::with_seed(1);
    let mut clients: Vec<_> = (0..client_count).map(|process| Client { process, phase: Phase::Idle }).collect();
    let mut history = HistoryWriter::default();
    let mut invoked = 0;
    let mut completed = 0;

    while completed < operations {
        let client = &mut clients[random.usize(..client_count)];
        match std::mem::replace(&mut client.phase, Phase::Idle) {
            Phase::Idle => {}
            Phase::Invoked(request) => client.phase = Phase::Executed(database.execute(request, &mut random)),
            Phase::Executed(completion) => {
                history.record(client.process, &completion);
                completed += 1;
                // As in Jepsen, a client continues as a new process after a timeout.
                if completion.kind == "info" {
                    client.process += client_count;
                }
            }
        }

        if matches!(client.phase, Phase::Idle) && invoked < operations {
            let (request, invocation) = database.invoke(&mut random);
            history.record(client.process, &invocation);
            invoked += 1;
            client.phase = Phase::Invoked(request);
        }
    }
    history.text
}
