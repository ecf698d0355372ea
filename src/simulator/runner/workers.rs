//! The client threads, which invoke and complete operations (protocol §2.4).

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{Op, OpKind, Process};
use gossip_gloomers_runtime::time::Duration;

use super::recorder::op;
use super::{RequestRecord, RequestResult, Test};
use crate::generator::Threads;
use crate::workload::client::{ClientReply, Schema};
use crate::workload::{ClientAction, Invocation};

#[derive(Debug, Clone, Default)]
struct Worker {
    process: u64,
    client: Option<usize>,
    /// Whether the client must be replaced before the next operation.
    needs_new_client: bool,
    /// The current operation, the expected reply, and the time at which the request was sent.
    pending: Option<(Invocation, Schema, Duration)>,
}

/// The client threads.
#[derive(Debug)]
pub(super) struct Workers {
    pub(super) threads: Threads,
    workers: Vec<Worker>,
}

impl Workers {
    pub(super) fn new(count: usize) -> Self {
        let worker = |process| Worker { process, ..Worker::default() };
        Self { threads: Threads::new(count), workers: (0_u64..).take(count).map(worker).collect() }
    }
}

impl Test<'_> {
    /// Invokes an operation on a free thread, or gives a turn to a client program.
    pub(super) fn begin(&mut self, thread: usize, invocation: Invocation) {
        if self.config.client.is_some() {
            return self.give_turn(thread, invocation.f);
        }
        let tolerates_late_replies = self.tolerates_late_replies();
        let worker = &mut self.workers.workers[thread];
        assert!(worker.pending.is_none(), "thread {thread} already has an outstanding request");
        if std::mem::take(&mut worker.needs_new_client)
            && let Some(client) = worker.client.take()
            && !tolerates_late_replies
        {
            self.router.close_client(client);
        }
        if worker.client.is_none() {
            let client = self.router.open_client(thread, thread % self.router.nodes());
            self.router.network.assign(client, thread);
            worker.client = Some(client);
            self.workload.on_client(thread);
        }
        let process = Process::Client(worker.process);
        self.record(op(OpKind::Invoke, process, invocation.f, invocation.value.clone(), invocation.marks.clone()));
        self.workers.threads.begin(thread);
        let action = self.workload.begin(thread, &invocation);
        self.perform(thread, invocation, action);
    }

    /// Returns whether a client stays open after it is replaced, so that a late reply to it does not mute the node.
    /// Nodes are written for Maelstrom's timeouts, and cannot know that `--client-timeout` has changed them. Nor can a
    /// node that waits for a stalled disk withdraw the replies that it has already prepared.
    fn tolerates_late_replies(&self) -> bool {
        self.config.client_timeout.is_some() || self.disks.has_stalled()
    }

    /// Handles the result of a thread's request.
    pub(super) fn on_reply(&mut self, thread: usize, reply: ClientReply) {
        let pending = self.workers.workers[thread].pending.take();
        let (mut invocation, schema, sent) = pending.expect("only a thread with an outstanding request gets a reply");
        let f = invocation.f;
        let judged = self.workload.error_policy().judge(f, reply, &schema);
        let result = judged.as_ref().err().map_or(RequestResult::Success, |failure| {
            RequestResult::of_failure(&failure.reason, |code| self.workload.is_regular_error(f, code))
        });
        let node = thread % self.router.nodes();
        self.log.requests.push(RequestRecord { node, f: Some(f), sent, ended: self.elapsed(), result });
        match judged {
            Ok(reply) => {
                let action = self.workload.on_reply(thread, &invocation, reply);
                self.perform(thread, invocation, action);
            }
            Err(failure) => {
                self.recorder.errors.note(invocation.f, &failure.reason);
                invocation.marks.extend(failure.exception.map(|value| (Value::keyword("exception"), value)));
                let value = std::mem::take(&mut invocation.value);
                self.complete(thread, invocation, failure.kind, value, Some(failure.error));
            }
        }
    }

    /// Performs the next action that the workload chose for a thread.
    fn perform(&mut self, thread: usize, mut invocation: Invocation, action: ClientAction) {
        let (kind, value) = match action {
            ClientAction::Send(mut request) => {
                request.timeout = self.config.client_timeout.unwrap_or(request.timeout);
                let sent = self.elapsed();
                let worker = &mut self.workers.workers[thread];
                worker.pending = Some((invocation, request.reply, sent));
                self.router
                    .send_request(worker.client.expect("a client is opened before an operation is invoked"), &request);
                return;
            }
            ClientAction::Complete(value) => (OpKind::Ok, value),
            ClientAction::Crash => (OpKind::Info, std::mem::take(&mut invocation.value)),
        };
        self.complete(thread, invocation, kind, value, None);
    }

    /// Completes a thread's operation.
    fn complete(
        &mut self,
        thread: usize,
        mut invocation: Invocation,
        kind: OpKind,
        value: Value,
        error: Option<Value>,
    ) {
        invocation.marks.extend(self.workload.completion_marks(thread));
        let Workers { threads, workers } = &mut self.workers;
        let count = workers.len() as u64;
        let worker = &mut workers[thread];
        let op = op(kind, Process::Client(worker.process), invocation.f, value, invocation.marks);
        if kind == OpKind::Info {
            worker.process += count;
            worker.needs_new_client = !self.workload.error_policy().reusable;
        }
        threads.end(thread);
        let op = Op { error, ..op };
        self.workload.on_completion(thread, &op);
        self.record(op);
    }
}
