//! Checks that all replicas have converged after the test, which Maelstrom's checkers barely examine.
//!
//! The check runs after the history is closed, the messages are counted, all faults are healed and the recovery period
//! is over. It reads all client-visible state from every running node and reports the first difference.
//! A follower may refuse to return a key, as long as another node returns it.

use std::fmt::{self, Display};
use std::rc::Rc;

use gossip_gloomers_checker::check::Availability;
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::Op;
use gossip_gloomers_checker::quote::truncate_chars;
use gossip_gloomers_runtime::time::Duration;

use super::{RequestRecord, RequestResult, Test, TestError};
use crate::cluster::Status;
use crate::workload::ConvergenceProbe;
use crate::workload::client::{ErrorPolicy, Request};

/// The maximum number of differing values that are listed for each of two replicas.
const MAX_LISTED: usize = 8;
/// The maximum length of a listed value in the summary, in characters.
const MAX_CHARS: usize = 60;
/// The maximum length of a replica's whole list in the summary, in characters.
const MAX_LIST_CHARS: usize = 160;

/// The number of times that a probe (a request that reads a node's state) is sent before the node is considered
/// unresponsive. Retries are needed because messages may still be dropped.
const MAX_ATTEMPTS: u32 = 5;

/// The maximum number of nodes that are probed concurrently, because their replies can be large.
const MAX_CONCURRENT_PROBES: usize = 100;

/// The result of comparing all replicas.
#[derive(Debug, Clone, PartialEq)]
pub enum Convergence {
    /// All replicas returned the same state.
    Equal,
    /// The replicas differ or could not be compared. Holds the first difference.
    Different(Divergence),
}

/// A difference between replicas. The key is nil in workloads that have no keys.
#[derive(Debug, Clone, PartialEq)]
pub enum Divergence {
    /// Two nodes returned different values.
    Values {
        /// The key that was read.
        key: Value,
        /// Each of the two nodes, with a sample of the values that the other node lacks.
        unique_values: [(String, Vec<Value>); 2],
        /// The number of probes on which all nodes agreed.
        equal: usize,
    },
    /// A node did not reply successfully.
    Unresponsive {
        /// The key that was read.
        key: Value,
        /// The node's ID.
        node: String,
        /// The error with which the last attempt failed.
        error: Value,
    },
    /// The comparison was aborted. Holds the reason.
    Aborted(String),
}

impl Divergence {
    /// Converts the difference to a map for `results.edn`.
    pub fn to_edn(&self) -> Value {
        match self {
            Self::Values { key, unique_values, .. } => {
                let unique_values =
                    unique_values.iter().map(|(node, values)| (node.as_str().into(), Value::Vector(values.clone())));
                Value::Map(std::iter::once((Value::keyword("key"), key.clone())).chain(unique_values).collect())
            }
            Self::Unresponsive { key, node, error } => {
                Value::record([("key", key.clone()), ("node", node.as_str().into()), ("error", error.clone())])
            }
            Self::Aborted(why) => Value::record([("error", why.as_str().into())]),
        }
    }
}

impl Display for Divergence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let of = |key: &Value| if key.is_nil() { String::new() } else { format!("key {}: ", key.to_json()) };
        let brief = |value: &Value| truncate_chars(&value.to_json(), MAX_CHARS);
        match self {
            Self::Values { key, unique_values, .. } => {
                // Two single values may be the sums of a counter, which "only" would misdescribe.
                let only = if unique_values.iter().all(|(_, values)| values.len() == 1) { "" } else { "only " };
                let lists = unique_values.iter().filter(|(_, values)| !values.is_empty()).map(|(node, values)| {
                    let mut values: Vec<_> = values.iter().map(brief).collect();
                    // A full list may have been cut, so a mark stands for its last value and any others.
                    if let Some(last) = values.get_mut(MAX_LISTED - 1) {
                        "…".clone_into(last);
                    }
                    let values = values.join(", ");
                    format!("{only}{node} has {}", truncate_chars(&values, MAX_LIST_CHARS))
                });
                let lists: Vec<_> = lists.collect();
                let detail = if lists.is_empty() {
                    "they have the same values, but in a different order or with duplicates".to_owned()
                } else {
                    lists.join("; ")
                };
                write!(f, "{}{} and {} differ: {detail}", of(key), unique_values[0].0, unique_values[1].0)
            }
            Self::Unresponsive { key, node, error } => {
                let error = error.as_str().or(error.as_keyword()).map_or_else(|| brief(error), str::to_owned);
                write!(f, "{}{node} did not return its state ({error})", of(key))
            }
            Self::Aborted(why) => write!(f, "the nodes could not be queried ({why})"),
        }
    }
}

/// The progress of reading one node's state.
struct ReplicaReader {
    node: usize,
    client: usize,
    /// The values returned for each completed probe, or the error with which the node has refused it.
    replies: Vec<Result<Rc<[Value]>, Value>>,
    /// The values received so far for the current probe, which may take several requests.
    received: Vec<Value>,
    /// The number of consecutive failed attempts at the current request.
    failures: u32,
    /// When the current attempt was sent.
    sent: Duration,
}

impl Test<'_> {
    /// Probes all running nodes and compares their state. Returns `None` if the workload defines no probes.
    ///
    /// # Errors
    /// Fails only if the user ends the test, which then has no verdict.
    pub(super) fn compare(&mut self, history: &[Op]) -> Result<Option<Convergence>, TestError> {
        let probes = self.client.convergence_probes(history);
        if probes.is_empty() {
            return Ok(None);
        }
        let convergence = match self.await_agreement(&probes, history.len()) {
            Ok(None) => Convergence::Equal,
            Ok(Some(difference)) => Convergence::Different(difference),
            Err(error) if super::is_requested(&error) => return Err(error),
            Err(error) => Convergence::Different(Divergence::Aborted(error.to_string())),
        };
        Ok(Some(convergence))
    }

    /// Lets the nodes recover and compares them. Under `--short-recovery`, replicas that agree at once need no time.
    fn await_agreement(
        &mut self,
        probes: &[Box<dyn ConvergenceProbe>],
        max_values: usize,
    ) -> Result<Option<Divergence>, TestError> {
        let has_final_phase = self.generator.has_final_phase();
        if self.config.has_short_recovery && has_final_phase && self.probe_replicas(probes, max_values)?.is_none() {
            return Ok(None);
        }
        // A flood makes a second recovery period expensive.
        if !(has_final_phase && self.testbed.router.has_expensive_flood()) {
            self.recover()?;
        }
        self.probe_replicas(probes, max_values)
    }

    /// Sends every probe to every running node, reading at most about `max_values` values per probe.
    fn probe_replicas(
        &mut self,
        probes: &[Box<dyn ConvergenceProbe>],
        max_values: usize,
    ) -> Result<Option<Divergence>, TestError> {
        let running =
            (0..self.config.nodes.len()).filter(|node| self.testbed.router.cluster.status(*node) == Status::Alive);
        let running: Vec<usize> = running.collect();
        let mut replicas: Vec<ReplicaReader> = Vec::new();
        for node in running {
            let client = self.testbed.router.open_client(replicas.len(), node);
            let sent = self.testbed.elapsed();
            replicas.push(ReplicaReader { node, client, replies: Vec::new(), received: Vec::new(), failures: 0, sent });
        }
        let policy = ErrorPolicy { maps_errors: true, idempotent: &[], reusable: true };
        let mut first_replies: Vec<Option<Rc<[Value]>>> = vec![None; probes.len()];
        let may_refuse = self.config.can_find_leader() && self.config.availability != Some(Availability::Total);
        let mut unprobed = 0..replicas.len();
        let (mut busy, mut silent) = (0, None);
        loop {
            for replica in unprobed.by_ref().take(if silent.is_none() { MAX_CONCURRENT_PROBES - busy } else { 0 }) {
                replicas[replica].sent = self.testbed.elapsed();
                self.send_probe(replicas[replica].client, probes[0].request(&[]));
                busy += 1;
            }
            if busy == 0 {
                break;
            }
            self.testbed.router.turn(None)?;
            while let Some((owner, client, reply)) = self.testbed.router.next_reply() {
                if self.scenario.awaits(client) {
                    self.on_scenario_reply(client, owner, reply);
                    continue;
                }
                let ReplicaReader { node, client, replies, received, failures, sent } = &mut replicas[owner];
                let probe = &probes[replies.len()];
                let judged = policy.judge("compare", reply, &probe.request(received).reply);
                let failure = judged.as_ref().err();
                let result =
                    failure.map_or(RequestResult::Success, |it| RequestResult::of_failure(&it.reason, |_| false));
                let ended = self.testbed.elapsed();
                let sent = std::mem::replace(sent, ended);
                self.testbed.log.requests.push(RequestRecord {
                    node: Some(*node),
                    f: None,
                    is_write: false,
                    sent,
                    ended,
                    result,
                });
                match judged {
                    Ok(reply) => {
                        *failures = 0;
                        // A log cannot be longer than the history, so stop reading if a node returns more values than
                        // that.
                        if !probe.receive(reply, received) || received.len() > max_values {
                            // Most nodes return the same values, so share one copy of them.
                            let reply = std::mem::take(received);
                            replies.push(Ok(match &mut first_replies[replies.len()] {
                                Some(first) if **first == *reply => Rc::clone(first),
                                Some(_) => reply.into(),
                                first => Rc::clone(first.insert(reply.into())),
                            }));
                        }
                    }
                    Err(_) if *failures + 1 < MAX_ATTEMPTS => *failures += 1,
                    Err(failure) if result == RequestResult::Refused && may_refuse => {
                        (*failures, *received) = (0, Vec::new());
                        replies.push(Err(failure.error));
                    }
                    Err(failure) => {
                        let (key, node) = (probe.key(), self.config.nodes[*node].clone());
                        silent.get_or_insert(Divergence::Unresponsive { key, node, error: failure.error });
                    }
                }
                // Once a node has failed, wait for the outstanding requests but send no more.
                match probes.get(replies.len()).filter(|_| silent.is_none()) {
                    Some(probe) => self.send_probe(*client, probe.request(received)),
                    None => busy -= 1,
                }
            }
        }
        Ok(silent.or_else(|| self.first_difference(probes, &replicas)))
    }

    fn send_probe(&mut self, client: usize, mut request: Request) {
        request.timeout = self.config.own_request_timeout(request.timeout);
        self.testbed.router.send_request(client, &request);
    }

    fn first_difference(&self, probes: &[Box<dyn ConvergenceProbe>], replicas: &[ReplicaReader]) -> Option<Divergence> {
        let name = |replica: &ReplicaReader| self.config.nodes[replica.node].clone();
        let served = |at: usize| replicas.iter().filter_map(move |it| Some((it, it.replies[at].as_ref().ok()?)));
        if let Some(at) = (0..probes.len()).find(|at| served(*at).next().is_none()) {
            let first = replicas.first()?;
            let error = first.replies[at].clone().expect_err("no node has served the probe");
            return Some(Divergence::Unresponsive { key: probes[at].key(), node: name(first), error });
        }
        let differing = |at: usize| {
            let first = served(at).next()?;
            Some((at, first, served(at).find(|other| other.1 != first.1)?))
        };
        let (at, first, other) = (0..probes.len()).find_map(differing)?;
        let unique_values = [(first, other), (other, first)].map(|((replica, mine), (_, theirs))| {
            (name(replica), mine.iter().filter(|value| !theirs.contains(value)).take(MAX_LISTED).cloned().collect())
        });
        let equal = at + (at + 1..probes.len()).filter(|at| differing(*at).is_none()).count();
        Some(Divergence::Values { key: probes[at].key(), unique_values, equal })
    }
}
