//! A lock service built on Raft. Each lock has at most one owner, no matter which node a client contacts, even during a
//! network partition.
//!
//! [`Replicated`] commits each command on a majority of the nodes before the client gets a reply, and executes the
//! commands in the same order everywhere. This file only defines what the commands do.
//!
//! Each lock comes with a fencing token, which is greater than all earlier tokens. The protected resource should reject
//! any token lower than the highest it has seen, because an owner may have been paused for so long that it lost the
//! lock.
//!
//! The client in `examples/workloads/lock_service.go` checks that the lock never has two holders, and the unique-ids
//! workload checks that no token is issued twice:
//!
//! ```console
//! $ cargo build --release --no-default-features --example lock_service
//! $ go build -o target/lock_client examples/workloads/client.go examples/workloads/lock_service.go
//! $ cargo run --release -- test --config examples/workloads/lock_service.test.toml
//! $ cargo run --release -- test -w unique-ids --bin target/release/examples/lock_service --nemesis partition
//! ```

use std::collections::BTreeMap;
use std::process::ExitCode;

use gossip_gloomers::application::{Application, Replica};
use gossip_gloomers::node::{Node, ReplyTo};
use gossip_gloomers::outbox::Outbox;
use gossip_gloomers::raft::{Answer, Replicated, State};
use gossip_gloomers::requests;
use gossip_gloomers::time::Duration;
use gossip_gloomers::wire::ErrorCode;
use serde::{Deserialize, Serialize};

requests! {
    /// Requests from clients.
    #[derive(Debug)]
    enum Request<'a> {
        /// Acquires a lock. Fails if another owner holds it.
        "lock" => Lock { name: &'a str, owner: &'a str },
        /// Releases a lock.
        "unlock" => Unlock { name: &'a str, token: u64 },
        /// Issues a token without acquiring a lock.
        "generate" => Generate {},
    }
}

/// An entry in the Raft log. Every node executes the same commands in the same order.
#[derive(Debug, Serialize, Deserialize)]
enum Command {
    Lock { name: String, owner: String },
    Unlock { name: String, token: u64 },
    Token,
}

/// A lock that is currently held.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Lock {
    owner: String,
    token: u64,
}

/// The replicated state: the held locks by name, and the last token issued.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Locks {
    held: BTreeMap<String, Lock>,
    last_token: u64,
}

impl Locks {
    fn next_token(&mut self) -> u64 {
        self.last_token += 1;
        self.last_token
    }

    /// Acquires the lock if it is free, and returns its current owner and token. An owner that already holds the lock
    /// keeps its token.
    fn lock(&mut self, name: &str, owner: &str) -> Lock {
        if let Some(lock) = self.held.get(name) {
            return lock.clone();
        }
        let lock = Lock { owner: owner.to_owned(), token: self.next_token() };
        self.held.insert(name.to_owned(), lock.clone());
        lock
    }

    /// Releases the lock if `token` is its current token, so that a former owner cannot release someone else's lock.
    fn unlock(&mut self, name: &str, token: u64) {
        if self.held.get(name).is_some_and(|lock| lock.token == token) {
            self.held.remove(name);
        }
    }
}

impl State for Locks {
    const PATIENCE: Duration = Duration::from_millis(900);

    fn execute<N: Node>(&mut self, command: &[u8], answer: Answer<'_, N>) {
        match serde_json::from_slice(command).expect("commands are serialized by `on_request`") {
            Command::Lock { name, owner } => {
                let lock = self.lock(&name, &owner);
                if lock.owner != owner {
                    answer.error(ErrorCode::PRECONDITION_FAILED, format_args!("{} has the lock", lock.owner));
                } else if let Some(line) = answer.reply("lock_ok") {
                    line.field("token", lock.token).end();
                }
            }
            Command::Unlock { name, token } => {
                self.unlock(&name, token);
                drop(answer.reply("unlock_ok"));
            }
            Command::Token => {
                let token = self.next_token();
                if let Some(line) = answer.reply("generate_ok") {
                    line.field("id", token).end();
                }
            }
        }
    }

    fn save(&self, out: &mut String) {
        out.push_str(&serde_json::to_string(self).expect("all map keys are strings"));
    }

    fn restore(&mut self, text: &str) {
        *self = serde_json::from_str(text).expect("snapshots are serialized by `save`");
    }
}

impl Application for Locks {
    type Log = Replicated<Self>;
    type Request<'a> = Request<'a>;

    const KIND: &'static str = "locks";

    fn on_request(log: &mut Self::Log, from: ReplyTo, request: Request<'_>, out: &mut Outbox<Replica<Self>>) {
        let command = match request {
            Request::Lock { name, owner } => Command::Lock { name: name.to_owned(), owner: owner.to_owned() },
            Request::Unlock { name, token } => Command::Unlock { name: name.to_owned(), token },
            Request::Generate {} => Command::Token,
        };
        log.execute(from, &serde_json::to_vec(&command).expect("commands are serializable"), out);
    }
}

fn main() -> ExitCode {
    gossip_gloomers::event_loop::main::<Replica<Locks>>()
}

#[cfg(test)]
mod tests {
    use gossip_gloomers::simulation::{Fault, Simulation, Workload};

    use super::*;

    #[test]
    fn a_lock_has_one_owner_until_it_is_released() {
        let mut locks = Locks::default();
        let first = locks.lock("door", "ada");
        assert_eq!(locks.lock("door", "bob"), first);
        locks.unlock("door", first.token);
        let second = locks.lock("door", "bob");
        assert!(second.owner == "bob" && second.token > first.token);
        locks.unlock("door", first.token);
        assert_eq!(locks.lock("door", "ada"), second, "a stale token must not release the lock");
    }

    #[test]
    fn no_token_is_issued_twice_under_partitions_and_pauses() {
        let service = Simulation::of::<Replica<Locks>>().nodes(3).rate(50.0).time_limit(Duration::from_secs(15));
        for seed in 0..3 {
            let service = service.clone().faults(&[Fault::Partition, Fault::Pause], Duration::from_secs(3)).seed(seed);
            let report = service.run(Workload::UniqueIds).expect("the options are valid");
            assert!(report.is_valid(), "{report:?}");
        }
    }
}
