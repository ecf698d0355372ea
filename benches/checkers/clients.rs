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

enum Client<R> {
    Idle,
    Invoked(R),
    Executed(Entry),
}

/// Returns the text of a `history.edn`. In each step, the database executes the operation of a random client, or that
/// client receives its reply and invokes its next operation at once. All clients are therefore busy at all times.
pub(crate) fn history(mut database: impl Database, operations: u32, clients: usize) -> String {
    let mut random = Rng::with_seed(1);
    let mut threads: Vec<_> = (0..clients).map(|process| (process, Client::Idle)).collect();
    let (mut text, mut index, mut invoked, mut completed) = (String::new(), 0_u64, 0, 0);
    let mut record = |process: usize, Entry { kind, f, value }: &Entry| {
        let time = index * 1_000_000;
        writeln!(text, "{{:index {index}, :time {time}, :type :{kind}, :process {process}, :f :{f}, :value {value}}}")
            .expect("writing to a String cannot fail");
        index += 1;
    };
    while completed < operations {
        let (process, client) = &mut threads[random.usize(..clients)];
        match std::mem::replace(client, Client::Idle) {
            Client::Idle => {}
            Client::Invoked(request) => {
                *client = Client::Executed(database.execute(request, &mut random));
                continue;
            }
            Client::Executed(completion) => {
                record(*process, &completion);
                completed += 1;
                // As in Jepsen, a client continues as a new process after a timeout.
                *process += if completion.kind == "info" { clients } else { 0 };
            }
        }
        if invoked < operations {
            let (request, invocation) = database.invoke(&mut random);
            record(*process, &invocation);
            invoked += 1;
            *client = Client::Invoked(request);
        }
    }
    text
}
