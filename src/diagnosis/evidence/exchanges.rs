//! Links each operation to its own requests, and each request to its replies.

use std::cmp::Ordering;
use std::collections::{HashMap, HashSet, VecDeque};

use gossip_gloomers_simulator::network::{MessageRecord, client_id};

use super::Evidence;
use super::messages::RecordExt as _;
use super::operations::ClientOp;

/// The messages of one operation.
#[derive(Debug, Default)]
pub(crate) struct Exchange<'a> {
    pub(crate) requests: Vec<&'a MessageRecord>,
    /// The copies of those requests that a node passed on to another, with the client as their sender.
    pub(crate) passed_on: Vec<&'a MessageRecord>,
    /// The replies that were sent before the operation completed. Any node may have sent them.
    pub(crate) replies: Vec<&'a MessageRecord>,
}

/// The journal indices of the messages from and to clients.
#[derive(Debug)]
pub(super) struct ClientMessages {
    by_thread: Vec<Vec<usize>>,
    /// The requests of each invocation, by its index.
    requests: HashMap<u64, Vec<usize>>,
}

impl ClientMessages {
    fn new(evidence: &Evidence<'_>) -> Self {
        let by_thread = messages_by_thread(evidence);
        let requests = if evidence.journal.requests.is_empty() {
            inferred_requests(evidence, &by_thread)
        } else {
            recorded_requests(evidence)
        };
        Self { by_thread, requests }
    }

    /// Returns the journal indices of an operation's requests.
    fn requests_of(&self, operation: ClientOp<'_>) -> &[usize] {
        self.requests.get(&operation.invocation.index).map_or_default(Vec::as_slice)
    }

    /// Returns the journal indices of the messages of an operation's thread, starting with its first request.
    fn since_first_request(&self, evidence: &Evidence<'_>, operation: ClientOp<'_>) -> Option<&[usize]> {
        let thread = evidence.thread(operation.invocation)?;
        let messages = self.by_thread.get(thread)?;
        let first_request = self.requests_of(operation).first()?;
        Some(&messages[messages.partition_point(|index| index < first_request)..])
    }
}

/// Returns, for each client thread, the journal indices of the messages from and to its clients.
fn messages_by_thread(evidence: &Evidence<'_>) -> Vec<Vec<usize>> {
    let thread_by_client: HashMap<usize, usize> = evidence.journal.threads().iter().copied().collect();
    let mut by_thread = vec![Vec::new(); evidence.setting.concurrency];
    for (index, record) in evidence.journal.records().iter().enumerate() {
        if let Some(client) = client_id(&record.src).or_else(|| client_id(&record.dest))
            && let Some(&thread) = thread_by_client.get(&client)
            && let Some(messages) = by_thread.get_mut(thread)
        {
            messages.push(index);
        }
    }
    by_thread
}

/// Gives each operation the requests that the journal attributes to it, as far as the journal has kept them.
fn recorded_requests(evidence: &Evidence<'_>) -> HashMap<u64, Vec<usize>> {
    let mut requests: HashMap<_, Vec<_>> = HashMap::new();
    for (operation, message_id) in &evidence.journal.requests {
        if let Ok(index) = evidence.journal.records().binary_search_by_key(message_id, |it| it.id) {
            requests.entry(*operation).or_default().push(index);
        }
    }
    requests
}

/// Maps the history index of each invocation to the journal indices of its requests, by matching their times within
/// each client thread. This is the fallback for journals that do not record the mapping: those of client programs and
/// of earlier releases.
fn inferred_requests(evidence: &Evidence<'_>, by_thread: &[Vec<usize>]) -> HashMap<u64, Vec<usize>> {
    let mut unassigned: Vec<_> = by_thread.iter().map(|messages| original_requests(evidence, messages)).collect();
    let mut requests = HashMap::new();
    for operation in evidence.operations() {
        if let Some(thread) = evidence.thread(operation.invocation)
            && let Some(queue) = unassigned.get_mut(thread)
        {
            requests.insert(operation.invocation.index, take_requests(evidence, queue, operation));
        }
    }
    requests
}

/// Selects the requests among the journal indices of a thread's messages, without the copies that nodes passed on.
fn original_requests(evidence: &Evidence<'_>, messages: &[usize]) -> VecDeque<usize> {
    let records = evidence.journal.records();
    let requests = messages.iter().copied().filter(|&index| evidence.is_client(&records[index].src));
    // A copy is recognized by its `msg_id`, but only the built-in clients are known to use each one once.
    if evidence.setting.client_programs.is_some() {
        return requests.collect();
    }

    let mut seen = HashSet::new();
    let mut originals = VecDeque::new();
    for index in requests {
        let is_original = seen.insert((&records[index].src, &records[index].header.msg_id));
        if is_original {
            originals.push_back(index);
        }
    }
    originals
}

/// Takes the requests of an operation from the front of its thread's queue, and discards any earlier ones.
fn take_requests(evidence: &Evidence<'_>, queue: &mut VecDeque<usize>, operation: ClientOp<'_>) -> Vec<usize> {
    let sent_us = |index: usize| evidence.us(evidence.journal.records()[index].sent);
    let earlier_count = queue.iter().take_while(|&&index| sent_us(index) < operation.start_us()).count();
    queue.drain(..earlier_count);

    let mut requests = Vec::new();
    while let Some(&index) = queue.front() {
        let belongs_to_operation = match sent_us(index).cmp(&operation.end_us()) {
            Ordering::Less => true,
            // A further request at the instant of the completion belongs to the next operation.
            Ordering::Equal => requests.is_empty(),
            Ordering::Greater => false,
        };
        if !belongs_to_operation {
            break;
        }
        requests.push(index);
        queue.pop_front();
    }
    requests
}

impl<'a> Evidence<'a> {
    /// Returns the messages of an operation, from its first request to its completion. The exchange is empty if the
    /// journal has no request of the operation.
    pub(crate) fn exchange(&self, operation: ClientOp<'_>) -> Exchange<'a> {
        let messages = self.client_messages.get_or_init(|| ClientMessages::new(self));
        let request_indices = messages.requests_of(operation);

        let mut exchange = Exchange::default();
        for &index in messages.since_first_request(self, operation).unwrap_or_default() {
            let record = &self.journal.records()[index];
            if self.us(record.sent) > operation.end_us() {
                break;
            }

            if request_indices.contains(&index) {
                exchange.requests.push(record);
            } else if exchange.requests.iter().any(|request| record.answers(request)) {
                exchange.replies.push(record);
            } else if exchange.requests.iter().any(|request| is_copy_of(record, request)) {
                exchange.passed_on.push(record);
            }
        }
        exchange
    }

    /// Returns the reply to the operation whose invocation or completion has this index.
    pub fn reply_of(&self, index: u64) -> Option<&'a MessageRecord> {
        let operation = self.operation(index)?;
        let replies = self.exchange(operation).replies;

        // A poll is followed by a commit, whose reply says nothing about the result.
        let result_type = format!("{}_ok", operation.name());
        let with_result = replies.iter().rfind(|reply| reply.kind().as_ref() == Some(&result_type));
        with_result.or(replies.last()).copied()
    }

    /// Returns whether the node of an operation passed its request on to another node.
    pub(crate) fn is_passed_on(&self, index: u64) -> bool {
        self.operation(index).is_some_and(|operation| !self.exchange(operation).passed_on.is_empty())
    }
}

/// Returns whether a message has the sender and the `msg_id` of a request, as a copy that a node passes on does.
fn is_copy_of(record: &MessageRecord, request: &MessageRecord) -> bool {
    record.src == request.src && record.header.msg_id == request.header.msg_id
}
