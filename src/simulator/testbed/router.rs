//! Moves messages between the network, the clients, the services and the nodes.

mod exits;
mod floods;

use std::collections::{BTreeMap, VecDeque};

use gossip_gloomers_checker::quote::quote;
use gossip_gloomers_runtime::time::{Duration, Time};

use super::lateness::Lateness;
use super::observer::Watch;
use crate::cluster::crash_output::DeadThread;
use crate::cluster::dead_threads::DeadThreads;
use crate::cluster::{Cluster, Halt};
use crate::flood::FloodWatch;
use crate::nemesis::{Recipient, Sent};
use crate::network::jitter::Delays;
use crate::network::{
    BadLine, MAX_LINE_BYTES, Message, MessageFault, Network, RequestId, StepEffect, client_id, client_name,
};
use crate::services::Services;
use crate::workload::client::{ClientReply, ClientSession, PartialLine, Request, StrayMessage};

/// If a node completed a line this recently, partial output means that it is still writing, not that it omitted a
/// newline.
const MID_LINE_GRACE: Duration = Duration::from_millis(500);

/// The weights of [`Router::work`], in nanoseconds on an idle machine: per node in each turn of the event loop, per
/// line that a node prints, and per byte of such a line. They include the later cost of checking the history.
const WORK_PER_NODE_TURN: u64 = 150;
const WORK_PER_LINE: u64 = 8_000;
const WORK_PER_BYTE: u64 = 15;

/// The exit status with which a node can leave a test that has `--allow-exit`.
pub(crate) const CLEAN_EXIT: &str = "exit status: 0";

/// Something that a client program did, or that a fault did to it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ClientEvent {
    Line(Vec<u8>),
    Exit,
    Killed,
    Restarted,
}

/// The fault that a client program currently has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClientCondition {
    Running,
    Paused,
    Killed,
}

/// The event loop of a test. Each iteration, or turn, delivers the messages that are due and waits for more.
pub(crate) struct Router<'a> {
    pub(crate) network: Network,
    pub(crate) services: Services,
    pub(crate) cluster: &'a mut dyn Cluster,
    pub(crate) watch: &'a mut dyn Watch,
    pub(crate) lateness: Lateness,
    /// For each node, whether the nemesis has killed it or it has exited after an injected disk error. Nothing is
    /// delivered to such a node.
    pub(crate) down: Vec<bool>,
    /// The exits after an injected disk error that are not in the history yet, each with its node and its exit status.
    pub(crate) fail_stops: Vec<(usize, String)>,
    /// For each node, whether the nemesis has paused it.
    pub(crate) paused: Vec<bool>,
    /// For each node, when its crash was detected.
    pub(crate) crashed_at: Vec<Option<Time>>,
    /// Present only if the nodes are programs whose dead threads count as crashes.
    pub(crate) dead_threads: Option<DeadThreads>,
    /// The nodes that were stopped for a dead thread, each with that thread.
    pub(crate) stopped: BTreeMap<usize, DeadThread>,
    /// Whether a node that exits with status 0 has left the test, instead of having crashed.
    pub(crate) allows_exit: bool,
    /// The nodes that have left the test, in order.
    pub(crate) departed: Vec<usize>,
    /// The condition of each client program.
    pub(crate) client_conditions: Vec<ClientCondition>,
    /// All clients, including closed ones, indexed by client ID.
    clients: Vec<ClientSession>,
    /// The number of client programs. They have the first client IDs, and their hosts follow the nodes in the cluster.
    programs: usize,
    /// The events that have not been handled yet, each with the ID of its client program.
    pub(crate) client_events: VecDeque<(usize, ClientEvent)>,
    /// The IDs of the clients that are waiting for a reply.
    waiting: Vec<usize>,
    /// The completed requests that have not been handled yet, each with its client ID.
    replies: VecDeque<(usize, ClientReply)>,
    /// A reusable buffer for serializing messages.
    line: Vec<u8>,
    /// For each node, when it last completed a line of output.
    last_line: Vec<Option<Time>>,
    /// The estimated cost of routing so far, in nanoseconds.
    work_ns: u64,
    /// Present only in virtual time. A test in real time ends on time even if its nodes flood the network.
    pub(crate) flood: Option<FloodWatch>,
    /// Creates the jitter that the nodes get back after an experiment of the flood watch has suspended it.
    pub(super) node_delays: Box<dyn Fn() -> Delays + 'a>,
    is_jitter_suspended: bool,
    /// The staleness of seq-kv for the requests that no step selects, or `None` if it is random.
    pub(crate) default_staleness: Option<u64>,
    /// The nodes' messages that the aimed nemesis has not seen yet. `None` while no such nemesis is watching.
    pub(crate) sent: Option<Vec<Sent>>,
}

impl<'a> Router<'a> {
    pub(crate) fn new(
        mut network: Network,
        services: Services,
        nodes: &[String],
        cluster: &'a mut dyn Cluster,
        watch: &'a mut dyn Watch,
    ) -> Self {
        for name in nodes.iter().map(String::as_str).chain(Services::NAMES) {
            network.add_receiver(name);
        }
        Self {
            network,
            services,
            cluster,
            watch,
            lateness: Lateness::default(),
            down: vec![false; nodes.len()],
            fail_stops: Vec::new(),
            paused: vec![false; nodes.len()],
            crashed_at: vec![None; nodes.len()],
            dead_threads: None,
            stopped: BTreeMap::new(),
            allows_exit: false,
            departed: Vec::new(),
            client_conditions: Vec::new(),
            clients: Vec::new(),
            programs: 0,
            client_events: VecDeque::new(),
            waiting: Vec::new(),
            replies: VecDeque::new(),
            line: Vec::new(),
            last_line: vec![None; nodes.len()],
            work_ns: 0,
            flood: None,
            node_delays: Box::new(Delays::default),
            is_jitter_suspended: false,
            default_staleness: None,
            sent: None,
        }
    }

    pub(crate) fn nodes(&self) -> usize {
        self.down.len()
    }

    /// Removes and returns the messages that the aimed nemesis has not seen yet. Packets count as sent now.
    pub(crate) fn take_sent(&mut self, keeps_watching: bool) -> Vec<Sent> {
        let mut sent = std::mem::replace(&mut self.sent, keeps_watching.then(Vec::new)).unwrap_or_default();
        let (links, nodes, at) = (self.network.socket_links(), self.nodes(), self.cluster.now());
        for [from, to] in links.take_watched(keeps_watching).into_iter().filter(|[from, _]| *from < nodes) {
            let (is_cut, to) =
                (links.is_cut(from, to), if to < nodes { Recipient::Node(to) } else { Recipient::Client });
            sent.push(Sent { at, from, to, kind: String::new(), is_cut });
        }
        sent
    }

    /// Returns the cost of the test so far, in approximate microseconds on an idle machine. The cost is estimated from
    /// event counts, not measured.
    pub(crate) fn work(&self) -> u64 {
        self.work_ns / 1_000 + self.cluster.work()
    }

    pub(crate) fn open_client(&mut self, owner: usize, node: usize) -> usize {
        let id = self.network.open_client();
        self.clients.push(ClientSession::new(owner, node, &client_name(id)));
        id
    }

    /// Registers the client programs with the network, so that each client has the name of its host.
    pub(crate) fn open_client_programs(&mut self, count: usize) {
        assert!(self.clients.is_empty(), "the client programs are the first clients");
        self.programs = count;
        self.client_conditions = vec![ClientCondition::Running; count];
        for index in 0..count {
            let client = self.open_client(index, index % self.nodes());
            self.network.assign(client, index);
        }
    }

    /// Returns the IDs of the client programs that are in this condition.
    pub(crate) fn clients_in(&self, condition: ClientCondition) -> Vec<usize> {
        (0..self.programs).filter(|client| self.client_conditions[*client] == condition).collect()
    }

    /// Returns whether a node or a client program is down until it is restarted. A host that does not exist is down.
    pub(crate) fn is_down(&self, host: usize) -> bool {
        let of_client =
            || self.client_conditions.get(host - self.nodes()).is_none_or(|it| *it == ClientCondition::Killed);
        self.down.get(host).copied().unwrap_or_else(of_client)
    }

    /// Returns whether a node or a client program is paused.
    pub(crate) fn is_paused(&self, host: usize) -> bool {
        let of_client = || self.client_conditions.get(host - self.nodes()) == Some(&ClientCondition::Paused);
        self.paused.get(host).copied().unwrap_or_else(of_client)
    }

    /// Writes a line to the stdin of a client program.
    pub(crate) fn tell_client(&mut self, id: usize, line: &str) {
        self.cluster.deliver(self.nodes() + id, &[line.as_bytes(), b"\n"].concat());
    }

    /// Sends a message that a client program printed.
    pub(crate) fn send_for_client(&mut self, id: usize, line: &str) -> Result<(), BadLine> {
        self.flood.iter_mut().for_each(FloodWatch::on_request);
        self.network.accept_from_client(id, line, self.cluster.now())
    }

    pub(crate) fn close_client(&mut self, id: usize) {
        self.network.close_client(id);
        self.waiting.retain(|waiting| *waiting != id);
        self.replies.retain(|(replied, _)| *replied != id);
        self.clients[id].close();
    }

    /// Sends a request from a client. [`Router::next_reply`] later returns the result.
    pub(crate) fn send_request(&mut self, id: usize, request: &Request) -> u64 {
        let now = self.cluster.now();
        let client = &mut self.clients[id];
        let body = client.start_request(request, now);
        let node = std::rc::Rc::clone(self.network.name(client.node));
        let sent = self.network.send(&client_name(id), &node, &body, now);
        let sent = sent.expect("an open client and a node are both registered with the network");
        if !matches!(sent.header.kind_or_empty(), "init" | "topology") {
            self.flood.iter_mut().for_each(FloodWatch::on_request);
        }
        self.waiting.push(id);
        self.read_mail(id, now);
        sent.id
    }

    fn read_mail(&mut self, id: usize, now: Time) {
        let Self { network, clients, waiting, replies, .. } = self;
        read_mail(network, clients, waiting, replies, id, now);
    }

    /// Returns an unexpected message that a client noticed while waiting for this node, if any.
    pub(crate) fn stray(&self, node: usize) -> Option<&StrayMessage> {
        let clients = self.waiting.iter().map(|id| &self.clients[*id]);
        clients.filter(|client| client.node == node).find_map(ClientSession::stray)
    }

    /// Returns whether any completed request or any event of a client program is waiting to be handled.
    pub(crate) fn has_replies(&self) -> bool {
        !self.replies.is_empty() || !self.client_events.is_empty()
    }

    /// Returns the next completed request as the client's owner, the client's ID and the result.
    pub(crate) fn next_reply(&mut self) -> Option<(usize, usize, ClientReply)> {
        let (id, reply) = self.replies.pop_front()?;
        Some((self.clients[id].owner, id, reply))
    }

    /// Holds the links to each node from the senders listed at its index, and releases all other links.
    pub(crate) fn hold(&mut self, links: &[Vec<usize>]) {
        let released = self.network.hold(links, self.cluster.now());
        self.flood.iter_mut().for_each(|flood| flood.on_release(released));
    }

    /// Fails if the user has interrupted the test.
    pub(crate) fn check_interrupt(&self) -> Result<(), Halt> {
        if self.watch.is_interrupted() { Err(Halt::Interrupted) } else { Ok(()) }
    }

    /// Delivers the messages that are due. Then, unless a completed request is waiting, waits until `until` or the next
    /// event. The nodes' output is read even if `until` has already passed.
    pub(crate) fn turn(&mut self, until: Option<Time>) -> Result<(), Halt> {
        self.check_interrupt()?;
        self.check_flood()?;
        if self.watch.work_limit().is_some_and(|limit| self.work() > limit) {
            return Err(Halt::Stopped);
        }
        self.work_ns += WORK_PER_NODE_TURN * self.nodes() as u64;
        self.deliver_due();
        let now = self.cluster.now();
        self.expire(now);
        let services = self.nodes()..self.nodes() + Services::NAMES.len();
        let due = (0..self.nodes())
            .filter_map(|node| self.network.due(node).filter(|_| self.can_deliver_to(node)))
            .chain(services.filter_map(|service| self.network.due(service)))
            .chain(self.waiting.iter().filter_map(|&id| self.clients[id].deadline()))
            .chain(self.network.next_output())
            .chain(self.experiment_due())
            .chain(self.flood.as_ref().and_then(|flood| flood.polls.due()))
            .chain(self.next_stop_time())
            .chain(until)
            .min();
        if !self.has_replies() {
            let Self { network, cluster, watch, clients, waiting, replies, last_line, work_ns, client_events, .. } =
                self;
            let (flood, down, paused, watched) = (&mut self.flood, &self.down, &self.paused, &mut self.sent);
            cluster.wait(due, &mut |node, now, line| {
                *work_ns += WORK_PER_LINE + WORK_PER_BYTE * line.len() as u64;
                if let Some(flood) = flood {
                    flood.on_line(now);
                }
                if let Some(client) = node.checked_sub(down.len()) {
                    client_events.push_back((client, ClientEvent::Line(line.to_vec())));
                    return;
                }
                last_line[node] = Some(now);
                match network.accept(node, line, now) {
                    Ok(Some(sent)) => {
                        if let Some(flood) = flood
                            && let Some(to) = sent.receiver
                        {
                            let is_disturbed = to < down.len()
                                && (down[to] || paused[to] || network.socket_links().is_disturbed(node, to));
                            flood.on_send([node, to], &sent, is_disturbed, now);
                        }
                        if let Some(watched) = watched {
                            watched.push(describe_sent(node, &sent, network, down.len(), now));
                        }
                        note_misdirected(node, &sent, clients, waiting);
                        if let Some(client) = sent.client {
                            read_mail(network, clients, waiting, replies, client, now);
                        }
                    }
                    Ok(None) => {}
                    Err(muted) => watch.on_muted(muted),
                }
            })?;
            assert!(self.cluster.now() >= now, "the cluster's clock went backwards");
            self.deliver_due();
        }
        self.handle_exits();
        self.stop_nodes_with_dead_threads();
        for line in self.network.drain_log() {
            self.watch.on_message(&line);
        }
        Ok(())
    }

    /// Delivers every due message to the services, and to the nodes and client programs that can accept input. Services
    /// go first because their replies may be due immediately.
    pub(crate) fn deliver_due(&mut self) {
        let now = self.cluster.now();
        for client in self.network.read_output(now) {
            self.read_mail(client, now);
        }
        for service in 0..Services::NAMES.len() {
            self.serve(service);
        }
        while let Some(poll) = self.flood.as_mut().and_then(|flood| flood.polls.take(now)) {
            self.answer(&poll);
        }
        for node in 0..self.nodes() {
            let is_due = |router: &Self| router.network.due(node).is_some_and(|due| due <= router.cluster.now());
            while is_due(self) && self.can_deliver_to(node) {
                let now = self.cluster.now();
                let Some((due, message)) = self.network.take(node, now) else { break };
                assert!(due <= now, "a message was delivered before it was due");
                self.lateness.add(now.since(due));
                if let Some(flood) = &mut self.flood {
                    flood.on_delivery(node, &message, now);
                }
                self.line.clear();
                message.write(&mut self.line);
                self.cluster.deliver(node, &self.line);
            }
        }
        for client in 0..self.programs {
            let host = self.nodes() + client;
            while !self.is_down(host)
                && self.cluster.accepts(host)
                && let Some(message) = self.network.take_mail(client, self.cluster.now())
            {
                self.line.clear();
                message.write(&mut self.line);
                self.cluster.deliver(host, &self.line);
            }
        }
    }

    fn serve(&mut self, service: usize) {
        while let Some((_, message)) = self.network.take(self.nodes() + service, self.cluster.now()) {
            if !self.flood.as_mut().is_some_and(|flood| flood.polls.postpone(&message, self.cluster.now())) {
                self.answer(&message);
            }
        }
    }

    /// Has a service handle a message that it has received.
    fn answer(&mut self, message: &Message) {
        let service = message.receiver.expect("a service is a receiver") - self.nodes();
        let (now, mut staleness) = (self.cluster.now(), message.staleness.or(self.default_staleness));
        let Some(body) = self.services.handle_with(service, &message.src, &message.body, now, &mut staleness) else {
            return;
        };
        if let (Some(writes @ 1..), Services::SEQUENTIAL) = (staleness, Services::NAMES[service]) {
            self.network.record_choice(message, MessageFault::Stale(writes));
        }
        // Sending fails if a node used a client's ID as `src` and that client has since been closed.
        let Ok(reply) = self.network.send(&message.dest, &message.src, &body, now) else { return };
        if let (Some(_), Some(1..)) = (message.staleness, staleness) {
            self.network.record_step_effect(&reply, StepEffect::StaleReply);
        }
        if let Some(flood) = &mut self.flood {
            flood.on_served(message, &reply, now);
        }
    }

    /// Returns whether every node has crashed. Crashed nodes are never restarted.
    pub(crate) fn have_all_crashed(&self) -> bool {
        self.crashed_at.iter().all(Option::is_some)
    }

    fn can_deliver_to(&self, node: usize) -> bool {
        !self.down[node] && !self.is_held(node) && self.cluster.accepts(node)
    }

    fn expire(&mut self, now: Time) {
        let Self { clients, waiting, replies, cluster, last_line, .. } = self;
        waiting.retain(|&id| {
            let client = &mut clients[id];
            let node = client.node;
            let is_mid_line = last_line[node].is_some_and(|ended| now.since(ended) < MID_LINE_GRACE);
            let reply = client.expire(now, || if is_mid_line { None } else { unfinished(cluster.unfinished(node)) });
            let waits = reply.is_none();
            replies.extend(reply.map(|reply| (id, reply)));
            waits
        });
    }
}

/// Describes a message for the aimed nemesis. The cluster has `nodes` nodes.
fn describe_sent(from: usize, message: &Message, network: &Network, nodes: usize, at: Time) -> Sent {
    let Some(to) = message.receiver.filter(|to| *to < nodes) else {
        let to = if message.receiver.is_some() { Recipient::Service } else { Recipient::Client };
        return Sent { at, from, to, kind: String::new(), is_cut: false };
    };
    let kind = message.header.kind_or_empty().to_owned();
    Sent { at, from, to: Recipient::Node(to), kind, is_cut: network.socket_links().is_cut(from, to) }
}

/// Describes a node's output after its last newline, if there is any.
fn unfinished(bytes: &[u8]) -> Option<PartialLine> {
    let is_whole = bytes.len() <= MAX_LINE_BYTES;
    (!bytes.is_empty()).then(|| PartialLine {
        bytes: bytes.len(),
        is_whole,
        text: quote(&String::from_utf8_lossy(bytes)),
    })
}

/// Returns whether a message replies to a request that its recipient never sent or that has already completed. Such a
/// reply may have been meant for another client.
fn is_stray(node: usize, sent: &Message, clients: &[ClientSession]) -> bool {
    // Servers number their own requests, so a reply to a server may have a client's `msg_id` by chance.
    if sent.receiver.is_some() && client_id(&sent.src).is_none() {
        return false;
    }
    let Some(in_reply_to) = &sent.header.in_reply_to else { return false };
    let receiver = sent.client.or_else(|| client_id(&sent.dest)).and_then(|id| clients.get(id));
    let Some(receiver) = receiver.filter(|receiver| receiver.node == node) else { return true };
    !matches!(in_reply_to, RequestId::Number(id) if receiver.expects(*id))
}

/// Reports a stray reply to the other clients that are waiting for this node, since it may have been meant for them.
fn note_misdirected(node: usize, sent: &Message, clients: &mut [ClientSession], waiting: &[usize]) {
    let others = |id: &&usize| sent.client != Some(**id) && clients[**id].node == node;
    let others: Vec<usize> = waiting.iter().filter(others).copied().collect();
    if others.is_empty() || !is_stray(node, sent, clients) {
        return;
    }
    for id in others {
        clients[id].note_misdirected(&sent.src, &sent.dest, &sent.body, sent.array.as_ref());
    }
}

/// Reads a waiting client's mailbox until the reply is found.
fn read_mail(
    network: &mut Network,
    clients: &mut [ClientSession],
    waiting: &mut Vec<usize>,
    replies: &mut VecDeque<(usize, ClientReply)>,
    id: usize,
    now: Time,
) {
    let client = &mut clients[id];
    while client.deadline().is_some()
        && let Some(message) = network.take_mail(id, now)
    {
        if let Some(reply) = client.receive(&message.src, &message.body, message.array.as_ref()) {
            replies.push_back((id, reply));
            waiting.retain(|waiting| *waiting != id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::Header;
    use crate::workload::client::Schema;

    #[test]
    fn a_reply_to_an_outstanding_request_is_not_stray() {
        let reply = Schema { kind: "echo_ok", fields: &[] };
        let request = Request { body: "{}".into(), reply, timeout: Duration::from_secs(5) };
        let client = |node, replied| {
            let mut client = ClientSession::new(0, node, "c0");
            for id in 1..=5 {
                client.start_request(&request, Time::ZERO);
                if id <= replied {
                    client.receive(&"n0".into(), &format!(r#"{{"in_reply_to":{id}}}"#), None).expect("a reply");
                }
            }
            client
        };
        let clients = [client(0, 4), client(0, 5), client(1, 4)];
        let to = |dest: &str, body: &str| {
            let mut message = Message::default();
            message.client = client_id(dest).filter(|id| *id < 2);
            (message.src, message.dest, message.header) = ("n0".into(), dest.into(), Header::parse(body, None));
            message
        };
        for (dest, body, expected) in [
            ("c0", r#"{"type":"echo_ok","in_reply_to":5}"#, false),
            ("c0", r#"{"type":"echo_ok","in_reply_to":3}"#, false),
            ("c0", r#"{"type":"echo_ok","in_reply_to":6}"#, true),
            ("c0", r#"{"type":"echo_ok","in_reply_to":"5"}"#, true),
            ("c1", r#"{"type":"echo_ok","in_reply_to":5}"#, true),
            ("c2", r#"{"type":"echo_ok","in_reply_to":5}"#, true),
            ("c3", r#"{"type":"echo_ok","in_reply_to":5}"#, true),
            ("n1", r#"{"type":"echo_ok","in_reply_to":5}"#, true),
            ("n1", r#"{"type":"gossip"}"#, false),
        ] {
            assert_eq!(is_stray(0, &to(dest, body), &clients), expected, "{dest}: {body}");
        }
    }
}
