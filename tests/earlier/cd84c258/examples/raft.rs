//! Raft for lin-kv, with a write-ahead log, forwarding to the leader and client sessions. It takes no snapshots, so its
//! log only grows.

use std::collections::BTreeMap;

use gossip_gloomers::prelude::*;
use serde_json::{Value, json};
use tokio::sync::oneshot;

/// The pause between the answer to one `append_entries` and the next one.
const HEARTBEAT: Duration = Duration::from_millis(50);
/// How long a node waits for a peer. An election timeout is longer, so that one lost heartbeat starts no election.
const TIMEOUT: Duration = Duration::from_millis(700);

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum Operation {
    Read { key: u64 },
    Write { key: u64, value: i64 },
    Cas { key: u64, from: i64, to: i64 },
}

/// An operation with its client and its `msg_id`, by which a duplicate is recognized.
type Command = (ClientId, u64, Operation);

/// The term of an entry, and the length of the log up to that entry. A more recent log has a greater position.
type Position = (u64, usize);

#[derive(Clone, Serialize, Deserialize)]
struct Entry {
    term: u64,
    /// `None` in the entry with which a leader commits the entries of earlier terms.
    command: Option<Command>,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum PeerRequest {
    RequestVote { term: u64, last: Position },
    AppendEntries { term: u64, previous: Position, entries: Vec<Entry>, committed: usize },
    Propose { command: Command },
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Request {
    Peer(PeerRequest),
    Client {
        msg_id: u64,
        #[serde(flatten)]
        operation: Operation,
    },
}

/// The reply to `request_vote` or `append_entries`.
#[derive(Serialize, Deserialize)]
#[serde(tag = "type", rename = "answer")]
struct Answer {
    term: u64,
    ok: bool,
}

#[derive(Serialize, Deserialize)]
enum Record {
    Vote { term: u64, candidate: Option<Peer> },
    Entry { index: usize, entry: Entry },
}

#[derive(Default)]
struct Raft {
    term: u64,
    voted_for: Option<Peer>,
    log: Vec<Entry>,
    /// The number of entries that are committed and applied.
    committed: usize,
    /// The leader of the current term, if it is known.
    leader: Option<Peer>,
    /// On a leader, the number of entries that each follower is known to have.
    matched: BTreeMap<Peer, usize>,
    /// On a leader, the handlers that wait for the entry at each index.
    waiting: BTreeMap<usize, oneshot::Sender<Result<Value>>>,
    election_at: Time,
    random: fastrand::Rng,
    values: BTreeMap<u64, i64>,
    /// The `msg_id` of each client's latest applied command.
    sessions: BTreeMap<ClientId, u64>,
}

impl Raft {
    fn position(&self, length: usize) -> Position {
        (self.log[..length].last().map_or(0, |entry| entry.term), length)
    }

    fn postpone_election(&mut self, now: Time) {
        self.election_at = now + TIMEOUT.mul_f64(1.5 + 1.5 * self.random.f64());
    }

    fn load(&mut self, record: Record) {
        match record {
            Record::Vote { term, candidate } => (self.term, self.voted_for) = (term, candidate),
            Record::Entry { index, entry } => drop(self.log.splice(index.., [entry])),
        }
    }

    fn store(&mut self, node: &Context<Self>, record: Record) {
        node.persist_json(&record);
        self.load(record);
    }

    /// Becomes a follower if `term` is new, and returns whether `term` is the current term.
    fn observe(&mut self, node: &Context<Self>, term: u64) -> bool {
        if term > self.term {
            self.store(node, Record::Vote { term, candidate: None });
            (self.leader, self.matched, self.waiting) = Default::default();
        }
        term == self.term
    }

    fn append(&mut self, node: &Context<Self>, command: Option<Command>) {
        self.store(node, Record::Entry { index: self.log.len(), entry: Entry { term: self.term, command } });
        self.commit_replicated(node);
    }

    /// Commits the entries that a majority has stored, if the last of them is from this leader's term.
    fn commit_replicated(&mut self, node: &Context<Self>) {
        let mut lengths: Vec<_> = node.others().map(|peer| self.matched.get(&peer).copied().unwrap_or(0)).collect();
        lengths.push(self.log.len());
        lengths.sort_unstable();
        let (term, length) = self.position(lengths[(lengths.len() - 1) / 2]);
        if term == self.term {
            self.commit(length);
        }
    }

    fn commit(&mut self, length: usize) {
        for index in self.committed..length {
            self.committed = index + 1;
            let outcome = self.log[index].command.clone().map(|command| self.apply(command));
            if let (Some(outcome), Some(handler)) = (outcome, self.waiting.remove(&index)) {
                handler.send(outcome).ok(); // The handler may have timed out.
            }
        }
    }

    fn apply(&mut self, (client, msg_id, operation): Command) -> Result<Value> {
        if self.sessions.get(&client).is_some_and(|&latest| msg_id <= latest) {
            return Err(Error::new(ErrorCode::TIMEOUT, "the request is a duplicate, or its client has moved on"));
        }
        self.sessions.insert(client, msg_id);
        let get = |key| self.values.get(&key).ok_or(Error::refusal(ErrorCode::KEY_DOES_NOT_EXIST, "no such key"));
        let (key, value, reply) = match operation {
            Operation::Read { key } => return Ok(json!({"type": "read_ok", "value": get(key)?})),
            Operation::Write { key, value } => (key, value, "write_ok"),
            Operation::Cas { key, from, to } if *get(key)? == from => (key, to, "cas_ok"),
            Operation::Cas { .. } => return Err(Error::refusal(ErrorCode::PRECONDITION_FAILED, "the value differs")),
        };
        self.values.insert(key, value);
        Ok(json!({"type": reply}))
    }
}

impl AsyncNode for Raft {
    type Request = Request;

    const STORES: bool = true;

    fn start(node: &Context<Self>, init: &NodeContext<'_, ()>) -> Result {
        for record in init.stored.replay_json()? {
            node.state(|raft| raft.load(record));
        }
        node.state(|raft| raft.random.seed(init.seed));
        node.state(|raft| raft.postpone_election(node.now()));
        node.spawn(hold_elections)
    }

    async fn handle(node: &Context<Self>, request: Request) -> Result {
        match request {
            Request::Client { msg_id, operation } => {
                let command = (node.client().ok_or("only clients send operations")?, msg_id, operation);
                let leader = node.read_state(|raft| raft.leader);
                match leader.ok_or(Error::new(ErrorCode::TEMPORARILY_UNAVAILABLE, "no leader is known"))? {
                    leader if leader == node.me() => propose(node, command).await,
                    leader => node.forward(leader, 2 * TIMEOUT, PeerRequest::Propose { command }).await,
                }
            }
            Request::Peer(PeerRequest::Propose { command }) => propose(node, command).await,
            Request::Peer(PeerRequest::RequestVote { term, last }) => node.state(|raft| {
                let is_free = raft.observe(node, term) && raft.voted_for.is_none();
                if is_free && last >= raft.position(raft.log.len()) {
                    raft.store(node, Record::Vote { term, candidate: node.sender() });
                    raft.postpone_election(node.now());
                }
                node.reply(Answer { term: raft.term, ok: raft.term == term && raft.voted_for == node.sender() })
            }),
            Request::Peer(PeerRequest::AppendEntries { term, previous, entries, committed }) => node.state(|raft| {
                if raft.observe(node, term) {
                    raft.leader = node.sender();
                    raft.postpone_election(node.now());
                }
                let (start, end) = (previous.1, previous.1 + entries.len());
                let ok = term == raft.term && start <= raft.log.len() && raft.position(start) == previous;
                if ok {
                    for (index, entry) in (start..).zip(entries) {
                        if raft.log.get(index).is_none_or(|old| old.term != entry.term) {
                            raft.store(node, Record::Entry { index, entry });
                        }
                    }
                    raft.commit(committed.min(end));
                }
                node.reply(Answer { term: raft.term, ok })
            }),
        }
    }
}

/// Appends a command to the log, and replies with its outcome. The other errors are indefinite, because a forwarded
/// command may have a duplicate that takes effect.
async fn propose(node: &Context<Raft>, command: Command) -> Result {
    if node.read_state(|raft| raft.leader) != Some(node.me()) {
        return Err(Error::new(ErrorCode::TIMEOUT, "this node is not the leader"));
    }
    let (sender, applied) = oneshot::channel();
    node.state(|raft| raft.waiting.insert(raft.log.len(), sender));
    node.state(|raft| raft.append(node, Some(command)));
    let outcome = node.timeout(2 * TIMEOUT, applied).await?;
    node.reply(outcome.unwrap_or(Err(Error::new(ErrorCode::TIMEOUT, "the leader has changed")))?)
}

async fn hold_elections(node: &Context<Raft>) -> Result {
    loop {
        node.sleep_until(node.read_state(|raft| raft.election_at)).await;
        if node.read_state(|raft| raft.election_at <= node.now()) {
            node.state(|raft| raft.postpone_election(node.now()));
            if node.read_state(|raft| raft.leader) != Some(node.me()) {
                campaign(node).await?;
            }
        }
    }
}

async fn campaign(node: &Context<Raft>) -> Result {
    let (term, last) = node.state(|raft| {
        raft.store(node, Record::Vote { term: raft.term + 1, candidate: Some(node.me()) });
        raft.leader = None;
        (raft.term, raft.position(raft.log.len()))
    });
    let calls = node.others().map(|peer| (peer, node.call(peer, TIMEOUT, PeerRequest::RequestVote { term, last })));
    let is_vote = |_: &Peer, answer: &Answer| node.state(|raft| raft.observe(node, answer.term)) && answer.ok;
    // Half of the nodes, and this one, are a majority.
    let has_won = quorum_where(node.nodes().len() / 2, calls, is_vote).await.is_ok();
    if has_won && node.read_state(|raft| raft.term == term) {
        node.state(|raft| raft.leader = Some(node.me()));
        node.state(|raft| raft.append(node, None));
        node.others().try_for_each(|peer| node.spawn(async move |node| replicate(node, peer, term, last.1).await))?;
    }
    Ok(())
}

/// Sends the log to a follower for as long as `term` lasts. `next` is the index of the first entry to try.
async fn replicate(node: &Context<Raft>, peer: Peer, term: u64, mut next: usize) -> Result {
    while node.read_state(|raft| raft.term == term) {
        let (request, end) = node.read_state(|raft| {
            let (previous, entries) = (raft.position(next), raft.log[next..].to_vec());
            (PeerRequest::AppendEntries { term, previous, entries, committed: raft.committed }, raft.log.len())
        });
        let Ok(answer) = node.call::<Answer>(peer, TIMEOUT, request).await else { continue };
        next = if answer.ok { end } else { next / 2 };
        if node.state(|raft| raft.observe(node, answer.term) && raft.term == term) && answer.ok {
            node.state(|raft| raft.matched.insert(peer, end));
            node.state(|raft| raft.commit_replicated(node));
        }
        node.sleep(HEARTBEAT).await;
    }
    Ok(())
}

fn main() -> ExitCode {
    tasks::main::<Raft>()
}

#[cfg(test)]
mod tests {
    use gossip_gloomers::testing::TestNode;

    use super::*;

    #[test]
    fn a_node_votes_once_in_a_term() {
        let mut node = TestNode::<Async<Raft>>::new("n0", &["n0", "n1", "n2"]);
        let request = PeerRequest::RequestVote { term: 1, last: (0, 0) };
        assert_eq!(node.request("n1", &request).sent()[0]["body"]["ok"], true);
        assert_eq!(node.request("n2", &request).sent()[0]["body"]["ok"], false);
        assert_eq!(node.state().voted_for, Some(Peer::at(1)));
    }

    #[cfg(feature = "simulation")]
    #[test]
    fn the_registers_are_linearizable_despite_partitions_kills_and_duplicates() {
        use gossip_gloomers::simulation::{Fault, Simulation, Workload};

        let simulation = Simulation::of_durable::<Async<Raft>>().nodes(3).time_limit(Duration::from_secs(20));
        let simulation = simulation.duplication(0.1).faults(&[Fault::Partition, Fault::Kill], Duration::from_secs(3));
        for seed in 0..3 {
            let report = simulation.clone().seed(seed).run(Workload::LinKv).expect("the options are valid");
            assert!(report.is_valid(), "{report:?}");
        }
    }
}
