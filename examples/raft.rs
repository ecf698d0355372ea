//! Raft for lin-kv, with a write-ahead log, forwarding to the leader and client sessions. It takes no snapshots, so its
//! log only grows.
//!
//! Read it from the top: the messages, the state, the clients' requests, elections, and replication. Log indices start
//! at 0, so the code often uses the length of a part of the log where Raft's paper uses the index of its last entry.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use gossip_gloomers::prelude::*;
use tokio::sync::{Notify, oneshot};

/// How long a leader without new entries waits before it contacts a follower again.
const HEARTBEAT: Duration = Duration::from_millis(50);
/// How long a node waits for a peer's answer.
const TIMEOUT: Duration = Duration::from_millis(700);
/// The election timeouts. They exceed `TIMEOUT`, so that one lost heartbeat starts no election.
const ELECTION_TIMEOUT_MS: Range<u64> = 1000..2000;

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

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum Operation {
    Read { key: u64 },
    Write { key: u64, value: i64 },
    Cas { key: u64, from: i64, to: i64 },
}

#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
#[expect(clippy::enum_variant_names, reason = "the protocol names the replies")]
enum Reply {
    ReadOk { value: i64 },
    WriteOk,
    CasOk,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum PeerRequest {
    RequestVote { term: u64, last: Position },
    AppendEntries(AppendEntries),
    Propose { command: Command },
}

#[derive(Serialize, Deserialize)]
struct AppendEntries {
    term: u64,
    /// The position in the leader's log that `entries` follow.
    previous: Position,
    entries: Vec<Entry>,
    committed: usize,
    /// Followers make no regular calls, so they use the leader's measurement.
    round_trip: Option<Duration>,
}

/// The reply to `request_vote` or `append_entries`.
#[derive(Serialize, Deserialize)]
#[serde(tag = "type", rename = "answer")]
struct Answer {
    term: u64,
    ok: bool,
}

/// The term of an entry, and the length of the log up to that entry. The derived order compares the terms first, so a
/// more up-to-date log ends at a greater position.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Position {
    term: u64,
    length: usize,
}

#[derive(Clone, Serialize, Deserialize)]
struct Entry {
    term: u64,
    /// `None` in the first entry of a new leader.
    command: Option<Command>,
}

/// An operation with its client and its `msg_id`, by which a duplicate is recognized.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Command {
    client: ClientId,
    msg_id: u64,
    operation: Operation,
}

/// The state machine. Every node applies the same commands to it in the same order.
#[derive(Default)]
struct Registers {
    values: BTreeMap<u64, i64>,
    /// The `msg_id` of each client's latest applied command.
    sessions: BTreeMap<ClientId, u64>,
}

impl Registers {
    fn apply(&mut self, command: Command) -> Result<Reply> {
        // The network can duplicate a forwarded command. The first copy may have succeeded, so the error is indefinite.
        if let Some(&latest) = self.sessions.get(&command.client)
            && command.msg_id <= latest
        {
            return Err(Error::new(ErrorCode::TIMEOUT, "the request is a duplicate, or its client has moved on"));
        }
        self.sessions.insert(command.client, command.msg_id);
        match command.operation {
            Operation::Read { key } => Ok(Reply::ReadOk { value: self.get(key)? }),
            Operation::Write { key, value } => {
                self.values.insert(key, value);
                Ok(Reply::WriteOk)
            }
            Operation::Cas { key, from, to } => {
                if self.get(key)? != from {
                    // A refusal keeps its definite code: the log has grown, but no client can see that.
                    return Err(Error::refusal(ErrorCode::PRECONDITION_FAILED, "the value differs"));
                }
                self.values.insert(key, to);
                Ok(Reply::CasOk)
            }
        }
    }

    fn get(&self, key: u64) -> Result<i64> {
        match self.values.get(&key) {
            Some(&value) => Ok(value),
            None => Err(Error::refusal(ErrorCode::KEY_DOES_NOT_EXIST, "no such key")),
        }
    }
}

/// A change to the part of the state that must survive a crash: the term, the vote and the log.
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

    /// The number of entries that are committed, and applied to `registers`.
    committed: usize,
    registers: Registers,
    /// The leader of the current term, if it is known.
    leader: Option<Peer>,
    /// The time at which this node starts an election, unless it hears from a leader first.
    election_at: Time,
    /// How long `append_entries` takes on average.
    round_trip: Option<Duration>,

    /// On a leader, the number of entries that each follower is known to have.
    matched: BTreeMap<Peer, usize>,
    /// On a leader, the handlers that wait for the entry at each index.
    waiting: BTreeMap<usize, oneshot::Sender<Result<Reply>>>,
    /// On a leader, wakes the tasks that replicate the log.
    appended: Rc<Notify>,
}

impl Raft {
    /// Changes the persistent state. The runtime syncs the record before any later message leaves.
    fn store(&mut self, node: &Context<Self>, record: Record) {
        node.persist_json(&record);
        self.load(record);
    }

    fn load(&mut self, record: Record) {
        match record {
            Record::Vote { term, candidate } => {
                self.term = term;
                self.voted_for = candidate;
            }
            Record::Entry { index, entry } => {
                self.log.truncate(index);
                self.log.push(entry);
            }
        }
    }

    /// Returns the position after the first `length` entries.
    fn position(&self, length: usize) -> Position {
        let term = if length == 0 { 0 } else { self.log[length - 1].term };
        Position { term, length }
    }

    /// Becomes a follower if a peer's term is newer than this node's.
    fn observe_term(&mut self, node: &Context<Self>, term: u64) {
        if term > self.term {
            self.store(node, Record::Vote { term, candidate: None });
            self.leader = None;
            // The next leader may put other commands at these indices.
            self.waiting.clear();
        }
    }
}

impl AsyncNode for Raft {
    type Request = Request;

    const STORES: bool = true;

    fn start(node: &Context<Self>, init: &NodeContext<'_, ()>) -> Result {
        for record in init.stored.replay_json()? {
            node.state(|raft| raft.load(record));
        }
        node.state(|raft| raft.postpone_election(node));
        node.spawn(hold_elections)
    }

    async fn handle(node: &Context<Self>, request: Request) -> Result {
        match request {
            Request::Client { msg_id, operation } => {
                let client = node.client().ok_or("only clients send operations")?;
                route(node, Command { client, msg_id, operation }).await
            }
            Request::Peer(PeerRequest::Propose { command }) => propose(node, command).await,
            Request::Peer(PeerRequest::RequestVote { term, last }) => node.state(|raft| {
                let ok = raft.on_request_vote(node, term, last);
                node.reply(Answer { term: raft.term, ok })
            }),
            Request::Peer(PeerRequest::AppendEntries(request)) => node.state(|raft| {
                let ok = raft.on_append_entries(node, request);
                node.reply(Answer { term: raft.term, ok })
            }),
        }
    }
}

// The clients' requests

/// Takes a command to the leader. Reads go through the log too, because a leader may not know that it was replaced.
async fn route(node: &Context<Raft>, command: Command) -> Result {
    let Some(leader) = node.read_state(|raft| raft.leader) else {
        return Err(Error::new(ErrorCode::TEMPORARILY_UNAVAILABLE, "no leader is known"));
    };
    if leader == node.me() {
        propose(node, command).await
    } else {
        node.forward(leader, request_timeout(node), PeerRequest::Propose { command }).await
    }
}

/// Appends a command to the log, and replies with its outcome. The other errors are indefinite, because the command or
/// a duplicate of it may still take effect.
async fn propose(node: &Context<Raft>, command: Command) -> Result {
    if node.read_state(|raft| raft.leader) != Some(node.me()) {
        return Err(Error::new(ErrorCode::TIMEOUT, "this node is not the leader"));
    }
    let (sender, applied) = oneshot::channel();
    node.state(|raft| {
        raft.waiting.insert(raft.log.len(), sender);
        raft.append(node, Some(command));
    });
    match node.timeout(request_timeout(node), applied).await? {
        Ok(outcome) => node.reply(outcome?),
        Err(_) => Err(Error::new(ErrorCode::TIMEOUT, "this node is no longer the leader")),
    }
}

/// Returns how long a client's request may take. The client waits for 1 s, or for five round trips on a slow network,
/// and should get its error before then. A command needs up to three: to the leader, for the batch before it, and for
/// its own batch. The fourth allows for random latency.
fn request_timeout(node: &Context<Raft>) -> Duration {
    let round_trip = node.read_state(|raft| raft.round_trip.unwrap_or_default());
    Duration::from_millis(700).max(4 * round_trip)
}

// Elections

async fn hold_elections(node: &Context<Raft>) -> Result {
    loop {
        let deadline = node.read_state(|raft| raft.election_at);
        if node.now() < deadline {
            // A heartbeat may move the deadline during the sleep, so the loop reads it again.
            node.sleep_until(deadline).await;
            continue;
        }
        node.state(|raft| raft.postpone_election(node));
        if node.read_state(|raft| raft.leader) != Some(node.me()) {
            campaign(node).await?;
        }
    }
}

async fn campaign(node: &Context<Raft>) -> Result {
    let term = node.state(|raft| raft.become_candidate(node));
    let last = node.read_state(|raft| raft.position(raft.log.len()));

    let mut calls = Vec::new();
    for peer in node.others() {
        let call = node.call::<Answer>(peer, TIMEOUT, PeerRequest::RequestVote { term, last });
        calls.push((peer, call));
    }
    // Half of the nodes, rounded down, plus this one are a majority.
    let votes = quorum_where(node.nodes().len() / 2, calls, |_, answer| {
        node.state(|raft| raft.observe_term(node, answer.term));
        answer.ok
    });
    let has_won = votes.await.is_ok();

    // A later term may have begun while the votes were on their way.
    if has_won && node.read_state(|raft| raft.term == term) {
        node.state(|raft| raft.become_leader(node));
        for peer in node.others() {
            node.spawn(async move |node| replicate(node, peer, term, last.length).await)?;
        }
    }
    Ok(())
}

impl Raft {
    fn postpone_election(&mut self, node: &Context<Self>) {
        // With equal timeouts, the nodes would split their votes again and again.
        let timeout = Duration::from_millis(node.random(ELECTION_TIMEOUT_MS));
        self.election_at = node.now() + timeout;
    }

    /// Votes for this node in a new term, and returns that term.
    fn become_candidate(&mut self, node: &Context<Self>) -> u64 {
        self.store(node, Record::Vote { term: self.term + 1, candidate: Some(node.me()) });
        self.leader = None;
        self.term
    }

    fn become_leader(&mut self, node: &Context<Self>) {
        self.leader = Some(node.me());
        for peer in node.others() {
            self.matched.insert(peer, 0);
        }
        // The entries of earlier terms can be committed only together with an entry of this term.
        self.append(node, None);
    }

    /// Returns whether the sender, whose log ends at `last`, gets this node's vote.
    fn on_request_vote(&mut self, node: &Context<Self>, term: u64, last: Position) -> bool {
        self.observe_term(node, term);
        if term < self.term {
            return false;
        }
        // With one vote for each node, a term has at most one leader.
        if self.voted_for.is_some() {
            return self.voted_for == node.sender();
        }
        // A candidate with an older log may lack a committed entry.
        if last < self.position(self.log.len()) {
            return false;
        }
        self.store(node, Record::Vote { term, candidate: node.sender() });
        self.postpone_election(node);
        true
    }
}

// Replication

/// Sends the log to a follower for as long as `term` lasts. `next` is the index of the first entry to try.
///
/// One request is on its way at a time. The entries that are appended meanwhile form the next batch.
async fn replicate(node: &Context<Raft>, peer: Peer, term: u64, mut next: usize) -> Result {
    let appended = node.read_state(|raft| Rc::clone(&raft.appended));
    while node.read_state(|raft| raft.term == term) {
        let request = node.read_state(|raft| raft.entries_from(next));
        let end = next + request.entries.len();
        let sent_at = node.now();
        let Ok(answer) = node.call::<Answer>(peer, TIMEOUT, PeerRequest::AppendEntries(request)).await else {
            // A `?` here would abandon the follower after one lost message.
            continue;
        };
        node.state(|raft| raft.observe_term(node, answer.term));
        if node.read_state(|raft| raft.term != term) {
            break;
        }
        if !answer.ok {
            // The logs differ before `next`. Halving finds a common prefix in a few round trips.
            next /= 2;
            continue;
        }
        next = end;
        let round_trip = node.now().since(sent_at);
        node.state(|raft| {
            // Each call counts for a sixteenth, because a single one may have been lucky, or may have met a fault.
            let average = raft.round_trip.unwrap_or(round_trip);
            raft.round_trip = Some((average * 15 + round_trip) / 16);
            raft.matched.insert(peer, end);
            raft.commit_replicated();
        });
        if node.read_state(|raft| raft.log.len() == next) {
            // A new entry leaves at once. Without one, the next request is a heartbeat.
            node.timeout(HEARTBEAT, appended.notified()).await.ok();
        }
    }
    Ok(())
}

impl Raft {
    /// Adds an entry to the leader's log.
    fn append(&mut self, node: &Context<Self>, command: Option<Command>) {
        let entry = Entry { term: self.term, command };
        self.store(node, Record::Entry { index: self.log.len(), entry });
        self.appended.notify_waiters();
        // A single node is its own majority.
        self.commit_replicated();
    }

    fn entries_from(&self, next: usize) -> AppendEntries {
        AppendEntries {
            term: self.term,
            previous: self.position(next),
            entries: self.log[next..].to_vec(),
            committed: self.committed,
            round_trip: self.round_trip,
        }
    }

    /// Returns whether this node's log now matches the sender's, up to the last entry of the request.
    fn on_append_entries(&mut self, node: &Context<Self>, request: AppendEntries) -> bool {
        self.observe_term(node, request.term);
        if request.term < self.term {
            return false;
        }
        self.leader = node.sender();
        self.round_trip = request.round_trip;
        self.postpone_election(node);

        // Two logs that share a position are equal up to that position.
        let mut index = request.previous.length;
        if index > self.log.len() || self.position(index) != request.previous {
            return false;
        }
        for entry in request.entries {
            // Storing an entry removes all later ones, which a delayed copy of an old request must not do.
            let is_known = index < self.log.len() && self.log[index].term == entry.term;
            if !is_known {
                self.store(node, Record::Entry { index, entry });
            }
            index += 1;
        }
        // The entries from `index` on may still differ from the leader's.
        self.commit(request.committed.min(index));
        true
    }

    /// Commits the leader's entries that a majority has stored.
    fn commit_replicated(&mut self) {
        let mut lengths = vec![self.log.len()];
        lengths.extend(self.matched.values());
        lengths.sort_unstable();
        let on_majority = lengths[(lengths.len() - 1) / 2];
        // A later leader can still replace an entry of an earlier term, even if a majority has that entry.
        if self.position(on_majority).term == self.term {
            self.commit(on_majority);
        }
    }

    /// Applies the log up to `length`, and passes each outcome to the handler that waits for it.
    fn commit(&mut self, length: usize) {
        while self.committed < length {
            let index = self.committed;
            self.committed += 1;
            let Some(command) = self.log[index].command else { continue };
            let outcome = self.registers.apply(command);
            if let Some(handler) = self.waiting.remove(&index) {
                // The handler may have timed out.
                handler.send(outcome).ok();
            }
        }
    }
}

fn main() -> ExitCode {
    Raft::main()
}

#[cfg(test)]
mod tests {
    use gossip_gloomers::simulation::{Fault, Simulation, Workload};
    use gossip_gloomers::testing::TestNode;

    use super::*;

    const EMPTY_LOG: Position = Position { term: 0, length: 0 };
    const WRITE: Operation = Operation::Write { key: 1, value: 2 };
    const YES: Answer = Answer { term: 1, ok: true };

    /// Returns a leader whose only follower has the whole log.
    fn leader() -> TestNode<Async<Raft>> {
        let mut node = TestNode::<Async<Raft>>::new("n0", &["n0", "n1"]);
        let timeout = node.state().election_at.since(Time::ZERO);
        let request_vote = node.advance(timeout).sent().remove(0);
        let append_entries = node.reply(&request_vote, YES).sent().remove(0);
        node.reply(&append_entries, YES);
        node
    }

    fn follower(round_trip: Duration) -> TestNode<Async<Raft>> {
        let mut node = TestNode::new("n1", &["n0", "n1"]);
        let round_trip = Some(round_trip);
        let heartbeat = AppendEntries { term: 1, previous: EMPTY_LOG, entries: Vec::new(), committed: 0, round_trip };
        node.request("n0", PeerRequest::AppendEntries(heartbeat));
        node
    }

    #[test]
    fn a_node_votes_once_in_a_term_even_after_a_restart() {
        let mut node = TestNode::<Async<Raft>>::new("n0", &["n0", "n1", "n2"]).with_storage();
        let request = PeerRequest::RequestVote { term: 1, last: EMPTY_LOG };
        assert_eq!(node.request("n1", &request).sent()[0]["body"]["ok"], true);
        node.restart();
        assert_eq!(node.request("n2", &request).sent()[0]["body"]["ok"], false);
    }

    #[test]
    fn a_write_does_not_wait_for_a_heartbeat() {
        let mut node = leader();
        let append_entries = node.request("c1", WRITE).sent().remove(0);
        let sent = node.reply(&append_entries, YES).sent();
        assert_eq!(sent[0]["body"]["type"], "write_ok");
    }

    #[test]
    fn a_node_that_is_cut_off_replies_before_its_client_gives_up() {
        for mut node in [leader(), follower(Duration::ZERO)] {
            let sent = node.request("c1", WRITE).advance(Duration::from_millis(800)).sent();
            let reply = sent.iter().find(|message| message["dest"] == "c1").expect("a reply");
            assert_eq!(reply["body"]["code"], ErrorCode::TIMEOUT.0);
        }
    }

    #[test]
    fn a_follower_waits_longer_on_a_slow_network() {
        let mut node = follower(Duration::from_millis(400));
        let propose = node.request("c1", WRITE).sent().pop().expect("a forwarded command");
        let sent = node.advance(Duration::from_millis(900)).reply(&propose, Reply::WriteOk).sent();
        assert_eq!(sent[0]["body"]["type"], "write_ok");
    }

    #[test]
    fn a_leader_waits_longer_on_a_slow_network_even_if_one_round_trip_was_fast() {
        let mut node = leader();
        for _ in 0..50 {
            let heartbeat = node.advance(HEARTBEAT).sent().remove(0);
            node.advance(Duration::from_millis(300)).reply(&heartbeat, YES);
        }
        let retry = node.request("c1", WRITE).advance(Duration::from_millis(900)).sent().pop().expect("a retry");
        assert_eq!(retry["body"]["type"], "append_entries");
        let sent = node.reply(&retry, YES).sent();
        assert!(sent.iter().any(|message| message["body"]["type"] == "write_ok"), "{sent:?}");
    }

    #[test]
    fn the_registers_are_linearizable_despite_partitions_kills_and_duplicates() {
        let simulation = Simulation::of_durable::<Async<Raft>>().nodes(3).time_limit(Duration::from_secs(20));
        let simulation = simulation.duplication(0.1).faults(&[Fault::Partition, Fault::Kill], Duration::from_secs(3));
        for seed in 0..3 {
            let report = simulation.clone().seed(seed).run(Workload::LinKv).expect("the options are valid");
            assert!(report.is_valid(), "{report:?}");
        }
    }
}
