//! Links each operation to its own requests, and each request to its replies.

use std::collections::{HashMap, HashSet};

use gossip_gloomers_checker::history::Op;
use gossip_gloomers_simulator::network::{MessageRecord, client_id};

use super::{Evidence, span};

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
    fn of(evidence @ Evidence { journal, setting, .. }: &Evidence<'_>) -> Self {
        let threads: HashMap<usize, usize> = journal.threads().iter().copied().collect();
        let mut by_thread = vec![Vec::new(); setting.concurrency];
        for (index, record) in journal.records().iter().enumerate() {
            let client = client_id(&record.src).or_else(|| client_id(&record.dest));
            let thread = client.and_then(|number| threads.get(&number));
            if let Some(messages) = thread.and_then(|thread| by_thread.get_mut(*thread)) {
                messages.push(index);
            }
        }
        let mut requests: HashMap<_, Vec<_>> = HashMap::new();
        for (operation, id) in &journal.requests {
            requests.entry(*operation).or_default().extend(journal.records().binary_search_by_key(id, |it| it.id));
        }
        if journal.requests.is_empty() {
            requests = inferred_requests(evidence, &by_thread);
        }
        Self { by_thread, requests }
    }
}

/// Gives each operation the next requests of its thread. Client programs choose their own requests, and the journals of
/// earlier releases do not say whose they are.
fn inferred_requests(evidence: &Evidence<'_>, by_thread: &[Vec<usize>]) -> HashMap<u64, Vec<usize>> {
    let records = evidence.journal.records();
    let sent = |index: &usize| evidence.us(records[*index].sent);
    let requests = |messages: &Vec<usize>| {
        let mut seen = HashSet::new();
        let is_original = |index: &usize| {
            let MessageRecord { src, header, .. } = &records[*index];
            evidence.is_client(src)
                && (evidence.setting.client_programs.is_some() || seen.insert((src, &header.msg_id)))
        };
        messages.iter().copied().filter(is_original).collect::<Vec<_>>().into_iter().peekable()
    };
    let mut unassigned: Vec<_> = by_thread.iter().map(requests).collect();
    let own = evidence.history.pairs().filter_map(|operation| {
        let (next, (from, to)) = (unassigned.get_mut(evidence.thread(operation.0)?)?, span(operation).into_inner());
        while next.next_if(|it| sent(it) < from).is_some() {}
        // A further request at the instant of the completion belongs to the next operation.
        let first = next.next_if(|it| sent(it) <= to);
        let further = std::iter::from_fn(|| next.next_if(|it| sent(it) < to));
        Some((operation.0.index, first.into_iter().chain(further).collect()))
    });
    own.collect()
}

impl<'a> Evidence<'a> {
    /// Returns the messages of an operation.
    pub(crate) fn exchange(&self, invocation: &Op, completion: Option<&Op>) -> Exchange<'a> {
        let ClientMessages { by_thread, requests } = self.client_messages.get_or_init(|| ClientMessages::of(self));
        let messages = self.thread(invocation).and_then(|thread| by_thread.get(thread));
        let Some((messages, own)) = messages.zip(requests.get(&invocation.index)) else { return Exchange::default() };
        let (records, end) = (self.journal.records(), *span((invocation, completion)).end());
        let later = &messages[messages.partition_point(|index| own.first().is_none_or(|first| index < first))..];
        let mut exchange = Exchange::default();
        for index in later.iter().take_while(|index| self.us(records[**index].sent) <= end) {
            let (record, mut requests) = (&records[*index], exchange.requests.iter());
            if own.contains(index) {
                exchange.requests.push(record);
            } else if requests.clone().any(|it| it.src == record.dest && record.header.replies_to(&it.header)) {
                exchange.replies.push(record);
            } else if requests.any(|it| it.src == record.src && it.header.msg_id == record.header.msg_id) {
                exchange.passed_on.push(record);
            }
        }
        exchange
    }

    /// Returns whether the node of an operation passed its request on to another node.
    pub(crate) fn is_passed_on(&self, index: u64) -> bool {
        self.pair(index).is_some_and(|(begin, end)| !self.exchange(begin, end).passed_on.is_empty())
    }
}
