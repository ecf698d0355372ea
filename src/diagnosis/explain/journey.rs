//! Traces one value through the cluster: when each node received it, which messages carried it, and where it stopped.

mod absence;

use std::collections::BTreeMap;

use gossip_gloomers_checker::history::Op;
use gossip_gloomers_runtime::time::Time;
use gossip_gloomers_simulator::network::MessageRecord;

use crate::evidence::bodies::TracedItem;
use crate::evidence::{ClientOp, Evidence, OpTime as _};
use crate::explain::{Claim, Explanation, ExplanationStep, StepFact, Topic, outcome_step};
use crate::words::{duration, list, singular_or_plural};

/// The maximum number of steps about nodes that received the value.
const MAX_HOLDERS: usize = 4;

/// The delivery with which a server first got a value.
#[derive(Debug, Clone, Copy)]
pub(super) struct FirstReceipt<'a> {
    pub(super) time: Time,
    pub(super) message: &'a MessageRecord,
}

impl FirstReceipt<'_> {
    /// Returns a step that states the delivery. `phrase` refers to the value.
    fn step(self, evidence: &Evidence<'_>, phrase: &str) -> ExplanationStep {
        let MessageRecord { id, src, dest, .. } = self.message;
        let sender = if evidence.is_client(src) { "a client" } else { src };
        let sentence = format!("{dest} received {phrase} from {sender} (message {id}).");
        ExplanationStep::new(Claim::Had, sentence).at(evidence.us(self.time)).on(dest).with_messages([*id])
    }
}

/// The path of a value through the cluster.
#[derive(Debug)]
pub(super) struct Journey<'a> {
    /// The messages between servers that carry the value, in send order.
    pub(super) carriers: Vec<&'a MessageRecord>,
    /// For each server, when it first received the value and in which message.
    pub(super) holders: BTreeMap<&'a str, FirstReceipt<'a>>,
    /// Messages that carry the value although the journal does not show their sender receiving it.
    pub(super) unexplained: Vec<&'a MessageRecord>,
}

/// A value to trace, and the client operations that add it.
pub(super) struct ValueToTrace<'a> {
    pub(super) item: TracedItem,
    pub(super) adds: Vec<ClientOp<'a>>,
}

/// A value's journey, together with the client operations that added the value.
#[derive(Debug)]
pub(super) struct TracedValue<'a> {
    /// The operations that add the value.
    pub(super) adds: Vec<ClientOp<'a>>,
    pub(super) journey: Journey<'a>,
    /// Whether values can be recognized in any message between servers.
    pub(super) is_traceable: bool,
}

impl<'a> TracedValue<'a> {
    /// Traces the `wanted` values, in their order. `items_of` extracts the values that an operation sends.
    pub(super) fn trace_all(
        evidence: &Evidence<'a>,
        items_of: impl Fn(&Op) -> Vec<TracedItem>,
        wanted: &[ValueToTrace<'a>],
    ) -> Vec<Self> {
        let paths = evidence.value_paths(items_of);
        let items: Vec<_> = wanted.iter().map(|value| value.item.clone()).collect();

        let mut traced = Vec::new();
        for (ValueToTrace { adds, .. }, mut carriers) in wanted.iter().zip(evidence.carriers(paths, &items)) {
            // A match in a message sent before the first add is a coincidence.
            let first_add_us = adds.iter().map(|add| add.start_us()).min().unwrap_or_default();
            carriers.retain(|record| evidence.us(record.sent) >= first_add_us);

            let requests: Vec<_> = adds.iter().flat_map(|add| evidence.exchange(*add).requests).collect();
            let journey = Journey::follow(&requests, carriers);
            traced.push(Self { adds: adds.clone(), journey, is_traceable: !paths.is_empty() });
        }
        traced
    }

    /// Returns the first acknowledgment.
    pub(super) fn acknowledgment(&self) -> Option<&'a Op> {
        self.adds.iter().find_map(|it| it.success())
    }

    /// Explains how the value reached each node.
    pub(super) fn explain_path(&self, evidence: &Evidence<'_>, name: &str) -> Explanation {
        let mut steps = Vec::new();
        let invoked_us = self.adds.first().map_or(0, |it| it.start_us());
        if let Some(ClientOp { invocation: add, .. }) = self.adds.first() {
            let node = evidence.node_of(add);
            let sentence = format!("A client sent value {name} to {node} (operation {}).", add.index);
            steps.push(ExplanationStep::operation(add, node, sentence));
        }

        steps.extend(self.journey.hop_steps(evidence, invoked_us));
        steps.extend(self.journey.unknown_source(evidence));
        if !self.is_traceable && evidence.has_server_messages() {
            steps.push(StepFact::ValuesNotVisible.step());
        }

        if let Some(end) = self.adds.first().and_then(|it| it.completion) {
            let took = duration(end.time_us() - invoked_us);
            let mut step = outcome_step(evidence.node_of(end), end, name);
            step.sentence = format!("{} The operation took {took}.", step.sentence);
            steps.push(step);
        }

        steps.sort_by_key(ExplanationStep::time_order);
        let title = format!("how value {name} spread");
        Explanation { value: Some(name.to_owned()), ..Explanation::new(Topic::Journey, title, steps) }
    }
}

impl<'a> Journey<'a> {
    /// Follows a value from the client requests that added it through the `carriers`, which are in send order.
    fn follow(requests: &[&'a MessageRecord], carriers: Vec<&'a MessageRecord>) -> Self {
        let mut holders: BTreeMap<&str, FirstReceipt<'_>> = BTreeMap::new();
        for &message in requests.iter().chain(&carriers) {
            let Some(time) = message.arrivals().min() else { continue };
            let is_first = holders.get(&*message.dest).is_none_or(|it| (time, message.id) < (it.time, it.message.id));
            if is_first {
                holders.insert(&message.dest, FirstReceipt { time, message });
            }
        }

        // A node may pass the value on in the instant in which it receives it.
        let precedes_receipt =
            |message: &&MessageRecord| holders.get(&*message.src).is_none_or(|receipt| message.sent < receipt.time);
        let unexplained = carriers.iter().copied().filter(precedes_receipt).collect();
        Self { carriers, holders, unexplained }
    }

    /// Returns when a server first received the value, and in which message.
    pub(super) fn first_receipt(&self, node: &str) -> Option<FirstReceipt<'a>> {
        self.holders.get(node).copied()
    }

    /// Returns the first receipt of each server, ordered by time and then by the server's name.
    fn receipts_in_order(&self) -> Vec<FirstReceipt<'a>> {
        let mut receipts: Vec<_> = self.holders.values().copied().collect();
        receipts.sort_by_key(|receipt| receipt.time);
        receipts
    }

    /// Lists when each server received the value, except for servers that received it from a client.
    pub(super) fn holder_steps(&self, evidence: &Evidence<'_>, phrase: &str) -> Vec<ExplanationStep> {
        let mut receipts = self.receipts_in_order();
        receipts.retain(|receipt| !evidence.is_client(&receipt.message.src));

        let mut steps: Vec<_> = receipts.iter().take(MAX_HOLDERS).map(|it| it.step(evidence, phrase)).collect();
        if receipts.len() > MAX_HOLDERS {
            steps.push(StepFact::MoreHolders { count: receipts.len() - MAX_HOLDERS }.step());
        }
        steps
    }

    /// Returns a remark if a node sent the value although the journal does not show the node receiving it.
    pub(super) fn unknown_source(&self, evidence: &Evidence<'_>) -> Option<ExplanationStep> {
        let first = self.unexplained.first()?;
        let sent = evidence.when(first);
        let step = StepFact::UnknownSource { node: first.src.to_string(), sent }.step();
        Some(step.at(sent.time_us).on(&first.src).with_messages([first.id]))
    }

    /// Lists each hop in arrival order. Simultaneous deliveries from one sender share a step.
    fn hop_steps(&self, evidence: &Evidence<'_>, invoked_us: i64) -> Vec<ExplanationStep> {
        self.receipts_in_order()
            .chunk_by(|one, next| {
                evidence.us(one.time) == evidence.us(next.time) && one.message.src == next.message.src
            })
            .map(|receipts| self.hop_step(evidence, receipts, invoked_us))
            .collect()
    }

    /// Describes one or more simultaneous deliveries from one sender, with the type and the delays of the first.
    fn hop_step(&self, evidence: &Evidence<'_>, receipts: &[FirstReceipt<'_>], invoked_us: i64) -> ExplanationStep {
        let FirstReceipt { time, message } = receipts[0];
        let sender = &message.src;
        let sent_us = evidence.us(message.sent);
        let arrived_us = evidence.us(time);
        let ids: Vec<_> = receipts.iter().map(|it| it.message.id).collect();

        let held = match self.first_receipt(sender) {
            Some(receipt) => format!(" held it for {} and then", duration(sent_us - evidence.us(receipt.time))),
            None => String::new(),
        };
        let kind = match message.kind() {
            Some(kind) => format!("`{kind}`"),
            None => "a message".to_owned(),
        };
        let citation = format!("{} {}", singular_or_plural(ids.len(), "message", "messages"), list(&ids));
        let sentence = format!(
            "{receivers} received the value {delay} after the invocation. {sender}{held} sent {kind} ({citation}), \
             which took {transit}.",
            receivers = list(receipts.iter().map(|it| &it.message.dest)),
            delay = duration(arrived_us - invoked_us),
            transit = duration(arrived_us - sent_us)
        );

        let step = ExplanationStep::new(Claim::Had, sentence).at(arrived_us).with_messages(ids);
        if receipts.len() == 1 { step.on(&message.dest) } else { step }
    }
}
