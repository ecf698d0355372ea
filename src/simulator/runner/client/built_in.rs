//! The built-in clients, which perform each operation with requests to one node, as Maelstrom's do (protocol §2.4).

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{Op, OpKind, Process};
use gossip_gloomers_runtime::time::Duration;

use super::{Client, Completion};
use crate::generator::{Invocation, is_update};
use crate::runner::{MalformedReply, RequestRecord, RequestResult};
use crate::testbed::Testbed;
use crate::testbed::recorder::op;
use crate::workload::client::{ClientReply, FailureReason, Schema};
use crate::workload::{ClientAction, ConvergenceProbe, Protocol};

#[derive(Debug, Clone, Default)]
struct Worker {
    process: u64,
    client: Option<usize>,
    /// Whether the client must be replaced before the next operation.
    needs_new_client: bool,
    /// The index of the current operation's invocation.
    operation: u64,
    /// The current operation, the expected reply, and the time at which the request was sent.
    pending: Option<(Invocation, Schema, Duration)>,
}

/// One worker for each client thread, and the workload's protocol.
pub(in crate::runner) struct BuiltInClients {
    protocol: Box<dyn Protocol>,
    workers: Vec<Worker>,
}

impl BuiltInClients {
    pub(in crate::runner) fn new(protocol: Box<dyn Protocol>, threads: usize) -> Self {
        let worker = |process| Worker { process, ..Worker::default() };
        Self { protocol, workers: (0_u64..).take(threads).map(worker).collect() }
    }

    /// Performs the next action that the protocol chose for a thread.
    fn perform(
        &mut self,
        testbed: &mut Testbed<'_>,
        thread: usize,
        mut invocation: Invocation,
        action: ClientAction,
    ) -> Option<Completion> {
        let (kind, value) = match action {
            ClientAction::Send(mut request) => {
                request.timeout = testbed.config.client_timeout.unwrap_or(request.timeout);
                let worker = &mut self.workers[thread];
                worker.pending = Some((invocation, request.reply, testbed.elapsed()));
                let client = worker.client.expect("a client is opened before an operation is invoked");
                let message = testbed.router.send_request(client, &request);
                testbed.router.network.attribute(message, worker.operation);
                return None;
            }
            ClientAction::Complete(value) => (OpKind::Ok, value),
            ClientAction::Crash => (OpKind::Info, std::mem::take(&mut invocation.value)),
        };
        Some(self.complete(thread, invocation, kind, value, None))
    }

    /// Completes a thread's operation.
    fn complete(
        &mut self,
        thread: usize,
        mut invocation: Invocation,
        kind: OpKind,
        value: Value,
        error: Option<Value>,
    ) -> Completion {
        invocation.marks.extend(self.protocol.completion_marks(thread));
        let count = self.workers.len() as u64;
        let worker = &mut self.workers[thread];
        let op = op(kind, Process::Client(worker.process), invocation.f, value, invocation.marks);
        if kind == OpKind::Info {
            worker.process += count;
            worker.needs_new_client = !self.protocol.error_policy().reusable;
        }
        Completion { thread, op: Some(Op { error, ..op }), result: None }
    }
}

impl Client for BuiltInClients {
    fn invoke(&mut self, testbed: &mut Testbed<'_>, thread: usize, invocation: Invocation) -> Option<Completion> {
        let worker = &mut self.workers[thread];
        assert!(worker.pending.is_none(), "thread {thread} already has an outstanding request");
        if std::mem::take(&mut worker.needs_new_client)
            && let Some(client) = worker.client.take()
            && !testbed.tolerates_late_replies
        {
            testbed.router.close_client(client);
        }
        if worker.client.is_none() {
            let client = testbed.router.open_client(thread, thread % testbed.router.nodes());
            testbed.router.network.assign(client, thread);
            worker.client = Some(client);
            self.protocol.on_client(thread);
        }
        let process = Process::Client(worker.process);
        worker.operation = testbed.recorder.count;
        testbed.record(op(OpKind::Invoke, process, invocation.f, invocation.value.clone(), invocation.marks.clone()));
        let action = self.protocol.begin(thread, &invocation);
        self.perform(testbed, thread, invocation, action)
    }

    fn on_reply(&mut self, testbed: &mut Testbed<'_>, thread: usize, reply: ClientReply) -> Option<Completion> {
        let pending = self.workers[thread].pending.take();
        let (mut invocation, schema, sent) = pending.expect("only a thread with an outstanding request gets a reply");
        let f = invocation.f;
        let judged = self.protocol.error_policy().judge(f, reply, &schema);
        let result = judged.as_ref().err().map_or(RequestResult::Success, |failure| {
            RequestResult::of_failure(&failure.reason, |code| self.protocol.is_regular_error(f, code))
        });
        let node = thread % testbed.router.nodes();
        let (is_write, ended) = (is_update(f, &invocation.value), testbed.elapsed());
        testbed.log.requests.push(RequestRecord { node: Some(node), f: Some(f), is_write, sent, ended, result });
        let completion = match judged {
            Ok(reply) => {
                let action = self.protocol.on_reply(thread, &invocation, reply);
                self.perform(testbed, thread, invocation, action)
            }
            Err(failure) => {
                testbed.recorder.errors.note(invocation.f, &failure.reason);
                if let FailureReason::Malformed { fault, body } = &*failure.reason {
                    let description =
                        format!("{}: {body}", fault.in_reply_of(&testbed.config.nodes[node], schema.kind));
                    let operation = self.workers[thread].operation;
                    testbed.recorder.errors.malformed_reply.get_or_insert(MalformedReply { operation, description });
                }
                invocation.marks.extend(failure.exception.map(|value| (Value::keyword("exception"), value)));
                let value = std::mem::take(&mut invocation.value);
                Some(self.complete(thread, invocation, failure.kind, value, Some(failure.error)))
            }
        };
        completion.map(|completion| Completion { result: Some(result), ..completion })
    }

    fn convergence_probes(&self, history: &[Op]) -> Vec<Box<dyn ConvergenceProbe>> {
        self.protocol.convergence_probes(history)
    }
}
