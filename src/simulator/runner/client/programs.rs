//! Drives client programs: gives them turns, and records the operations that they report.
//!
//! A client must wait for the acknowledgment of an invocation before it acts. Each client has its own pipe, so the
//! history could otherwise show a read that completes before the invocation of the write that it has seen.

use std::borrow::Cow;
use std::collections::BTreeSet;

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{Op, OpKind, Process};
use gossip_gloomers_checker::quote::quote;
use gossip_gloomers_runtime::time::{Duration, Time};
use serde_json::json;

use super::lines::{ClientLine, LineError, abandoned, admit};
use super::locks::{HeldLocks, LockEntries};
use super::{Client, Completion};
use crate::cluster::Status;
use crate::generator::Invocation;
use crate::network::client_name;
use crate::runner::{ClientFailure, RequestRecord, RequestResult, TestError};
use crate::testbed::Testbed;
use crate::testbed::router::{ClientEvent, Router};
use crate::workload::Turns;
use crate::workload::client::ClientReply;

/// A client hangs if one turn lasts for this many client timeouts in which no fault is active, but at least for
/// [`MIN_HANG`]. A fault may block a correct client for as long as it lasts.
const HANG_TIMEOUTS: u32 = 12;
const MIN_HANG: Duration = Duration::from_mins(1);

/// The maximum number of different operation names in a test. Reports have a row for each.
const MAX_NAMES: usize = 100;

/// The client programs of a test.
#[derive(Debug, Default)]
pub(in crate::runner) struct ClientPrograms {
    clients: Vec<ClientState>,
    /// The operation names that the clients have used.
    names: BTreeSet<Cow<'static, str>>,
}

#[derive(Debug, Default)]
struct ClientState {
    /// The process of the client's current or next operation.
    process: u64,
    turn: Option<Turn>,
    open: Option<OpenOperation>,
    /// The turn that waits until a killed client has been restarted and set up.
    postponed: Option<Invocation>,
    restarts: u32,
    locks: HeldLocks,
}

#[derive(Debug)]
struct Turn {
    phase: &'static str,
    /// When to check next whether the client hangs.
    check_at: Time,
}

#[derive(Debug)]
struct OpenOperation {
    /// The invocation as the client reported it.
    reported: Op,
    /// The invocation as the history has it, without its index and time.
    recorded: Op,
    at: Duration,
}

/// The way in which a client program has failed, with a description that is worded to follow its name.
enum ClientProblem {
    Hung(String),
    /// The client has exited or has broken its protocol.
    Broken(String),
}

impl Client for ClientPrograms {
    /// Starts the client programs and gives them their setup turns, one after another. Time zero of the history is set
    /// at the end.
    fn set_up(&mut self, testbed: &mut Testbed<'_>) -> Result<(), TestError> {
        let config = testbed.config;
        for index in 0..config.concurrency {
            testbed.router.check_interrupt()?;
            testbed.router.start_client(index)?;
            self.clients.push(ClientState { process: index as u64, ..ClientState::default() });
        }

        for index in 0..config.concurrency {
            let deadline = testbed.now() + config.init_timeout;
            self.begin_setup(testbed, index, deadline);
            self.await_setup(testbed, index, deadline)?;
        }
        testbed.start_history();
        Ok(())
    }

    /// Gives an idle client a turn of the main or the final phase. The turn completes later, in [`Self::poll`].
    /// The turn of a killed client is postponed until it has been restarted and set up.
    fn invoke(&mut self, testbed: &mut Testbed<'_>, index: usize, invocation: Invocation) -> Option<Completion> {
        if !self.is_ready(testbed, index) {
            self.clients[index].postponed = Some(invocation);
            return None;
        }

        let phase = invocation.f;
        let client = &mut self.clients[index];
        assert!(client.turn.is_none(), "client {index} already has a turn");
        client.turn = Some(Turn { phase, check_at: testbed.now() + hang_limit(testbed) });

        if let Some(seed) = invocation.value.as_int().map(i64::unsigned_abs) {
            testbed.router.reseed_client(index, seed);
            testbed.router.tell_client(index, &format!(r#"{{"type":"{phase}","seed":{seed}}}"#));
        } else {
            testbed.router.tell_client(index, &format!(r#"{{"type":"{phase}"}}"#));
        }
        None
    }

    fn on_reply(&mut self, _: &mut Testbed<'_>, _: usize, _: ClientReply) -> Option<Completion> {
        unreachable!("a client program reads the replies to its messages from its stdin")
    }

    /// Handles the lines and the exits of the client programs, until one of them ends its turn.
    fn poll(&mut self, testbed: &mut Testbed<'_>) -> Result<Option<Completion>, TestError> {
        while let Some((index, event)) = testbed.router.next_client_event() {
            match self.on_event(testbed, index, event) {
                Ok(None) => {}
                Ok(Some(completion)) => return Ok(Some(completion)),
                Err(problem) => return Err(self.fail_client(testbed, index, problem)),
            }
        }
        Ok(None)
    }

    fn next_deadline(&self) -> Option<Time> {
        self.clients.iter().filter_map(|client| Some(client.turn.as_ref()?.check_at)).min()
    }

    /// Fails if a client has not ended its turn although no fault has been active for long.
    fn check_deadlines(&mut self, testbed: &mut Testbed<'_>) -> Result<(), TestError> {
        for index in 0..self.clients.len() {
            let now = testbed.now();
            let Some(turn) = &mut self.clients[index].turn else { continue };
            if now < turn.check_at {
                continue;
            }

            let limit = hang_limit(testbed);
            if testbed.has_been_fault_free_for(limit) {
                let phase = turn.phase;
                let seconds = limit.as_secs_f64();
                let last_output = testbed.router.describe_last_output(index);
                let problem = format!("hung: it did not end a {phase} turn in {seconds} s without faults{last_output}");
                return Err(self.fail_client(testbed, index, ClientProblem::Hung(problem)));
            }
            // A fault may have blocked the client, so look again soon.
            turn.check_at = now + limit / HANG_TIMEOUTS;
        }
        Ok(())
    }
}

impl ClientPrograms {
    /// Returns whether a client can take a turn, which it cannot from a kill until the end of its next setup turn.
    fn is_ready(&self, testbed: &Testbed<'_>, index: usize) -> bool {
        let router = &testbed.router;
        let is_killed = router.is_down(router.host_of(index));
        let awaits_setup = router.pending_events(index).any(|event| *event == ClientEvent::Restarted);
        let is_in_setup = self.clients[index].turn.as_ref().is_some_and(|turn| turn.phase == Turns::SETUP);
        !is_killed && !awaits_setup && !is_in_setup
    }

    /// Handles an event of a client. Returns a completion if the client's thread becomes free.
    fn on_event(
        &mut self,
        testbed: &mut Testbed<'_>,
        index: usize,
        event: ClientEvent,
    ) -> Result<Option<Completion>, ClientProblem> {
        match event {
            ClientEvent::Line(line) => self.on_client_line(testbed, index, &line).map_err(|error| {
                ClientProblem::Broken(format!("printed {error}: {}", quote(&String::from_utf8_lossy(&line))))
            }),
            ClientEvent::Exit => Err(ClientProblem::Broken(describe_exit(&mut testbed.router, index))),
            ClientEvent::Killed => Ok(self.on_kill(testbed, index)),
            ClientEvent::Restarted => {
                self.clients[index].restarts += 1;
                self.begin_setup(testbed, index, testbed.now() + hang_limit(testbed));
                Ok(None)
            }
        }
    }

    /// Gives a client its setup turn, which tells it about the test. The first check for a hang is at `check_at`.
    fn begin_setup(&mut self, testbed: &mut Testbed<'_>, index: usize, check_at: Time) {
        let config = testbed.config;
        let client = &mut self.clients[index];
        client.turn = Some(Turn { phase: Turns::SETUP, check_at });

        let mut line = json!({
            "type": Turns::SETUP,
            "name": client_name(index),
            "index": index,
            "clients": config.concurrency,
            "nodes": config.nodes,
            "node": config.nodes[index % config.nodes.len()],
            "rate": config.rate,
            "timeout": testbed.client_timeout().as_secs_f64(),
        });
        if client.restarts > 0 {
            line["restarts"] = client.restarts.into();
        }
        testbed.router.tell_client(index, &line.to_string());
    }

    /// Ends the operation and the turn of a client that was killed. Returns a completion if its thread becomes free.
    fn on_kill(&mut self, testbed: &mut Testbed<'_>, index: usize) -> Option<Completion> {
        let killed = |op| Op { kind: OpKind::Info, error: Some(Value::keyword("client-killed")), ..op };
        self.complete_open_operation(testbed, index, |invocation| killed(invocation.clone()));

        // The server may free the client's locks at any time. Each completed release removes its lock from `locks`.
        while let Some(LockEntries { invocation, completion }) = self.clients[index].locks.next_release() {
            let release = Op { process: Process::Client(self.clients[index].process), ..invocation };
            self.open_operation(testbed, index, release.clone(), release);
            self.complete_open_operation(testbed, index, |_| killed(completion));
        }

        // A setup turn occupies no thread.
        let turn = self.clients[index].turn.take()?;
        if turn.phase == Turns::SETUP { None } else { Some(Completion { thread: index, op: None, result: None }) }
    }

    /// Runs the cluster until a client ends its first setup turn. Fails at the `deadline`, or if a node crashes.
    fn await_setup(&mut self, testbed: &mut Testbed<'_>, index: usize, deadline: Time) -> Result<(), TestError> {
        while self.clients[index].turn.is_some() {
            if testbed.now() >= deadline {
                let seconds = testbed.config.init_timeout.as_secs_f64();
                let problem = format!(
                    "did not end its setup turn with the line {{\"type\":\"done\"}} within {seconds} s (text that is \
                     still in its output buffer does not count). If it needs more time, use --init-timeout SECONDS"
                );
                return Err(self.fail_client(testbed, index, ClientProblem::Hung(problem)));
            }

            self.route(testbed, Some(deadline))?;
            if let Some(node) = testbed.router.crashed_node() {
                return Err(testbed.startup_error(node, "failed while the clients were set up".to_owned()));
            }
            self.drain_output(testbed)?;
        }
        Ok(())
    }

    /// Handles a line of a client. Returns a completion if the line ends its turn.
    fn on_client_line(
        &mut self,
        testbed: &mut Testbed<'_>,
        index: usize,
        line: &[u8],
    ) -> Result<Option<Completion>, LineError> {
        let line = str::from_utf8(line).map_err(|_| LineError::NotUtf8)?;
        match ClientLine::parse(line)? {
            ClientLine::Message => testbed.router.send_for_client(index, line)?,
            ClientLine::Operation { op, has_value } => self.on_operation(testbed, index, op, has_value)?,
            ClientLine::Done => return self.end_turn(testbed, index),
        }
        Ok(None)
    }

    /// Ends a client's turn, and returns the completion that frees its thread. Fails if the client has no turn or still
    /// has an open operation.
    ///
    /// A setup turn occupies no thread, so it has no completion. Its end starts the client's postponed turn, if any.
    fn end_turn(&mut self, testbed: &mut Testbed<'_>, index: usize) -> Result<Option<Completion>, LineError> {
        let client = &mut self.clients[index];
        let phase = client.turn.as_ref().ok_or(LineError::NoTurn)?.phase;
        if let Some(open) = &client.open {
            return Err(LineError::StillOpen(open.reported.f.to_string()));
        }

        client.turn = None;
        if phase != Turns::SETUP {
            return Ok(Some(Completion { thread: index, op: None, result: None }));
        }
        match client.postponed.take() {
            Some(invocation) => Ok(self.invoke(testbed, index, invocation)),
            None => Ok(None),
        }
    }

    /// Handles an invocation or a completion. A completion without a value gets the value of its invocation.
    fn on_operation(
        &mut self,
        testbed: &mut Testbed<'_>,
        index: usize,
        op: Op,
        has_value: bool,
    ) -> Result<(), LineError> {
        let client = &self.clients[index];
        let phase = client.turn.as_ref().ok_or(LineError::NoTurn)?.phase;
        if phase == Turns::SETUP {
            return Err(LineError::InSetup);
        }

        let is_invocation = op.kind == OpKind::Invoke;
        match &client.open {
            None if is_invocation => self.on_invocation(testbed, index, op, phase),
            None => Err(LineError::NoInvocation),
            Some(open) if is_invocation || op.f != open.reported.f => {
                Err(LineError::StillOpen(open.reported.f.to_string()))
            }
            Some(open) => {
                let value = if has_value { op.value } else { open.reported.value.clone() };
                let completion = admit(testbed.config.workload, [open.reported.clone(), Op { value, ..op }])?;
                self.complete_open_operation(testbed, index, |_| completion);
                Ok(())
            }
        }
    }

    /// Checks and records an invocation that a client reported in a turn of this `phase`, and acknowledges it.
    fn on_invocation(
        &mut self,
        testbed: &mut Testbed<'_>,
        index: usize,
        reported: Op,
        phase: &str,
    ) -> Result<(), LineError> {
        let admitted = admit(testbed.config.workload, [reported.clone()])?;
        let is_new_name = self.names.insert(reported.f.clone());
        if is_new_name && self.names.len() > MAX_NAMES {
            return Err(LineError::TooManyNames(MAX_NAMES));
        }

        let extra = if phase == Turns::FINAL { vec![(Value::keyword("final?"), true.into())] } else { Vec::new() };
        let recorded = Op { process: Process::Client(self.clients[index].process), extra, ..admitted };
        self.open_operation(testbed, index, reported, recorded);

        // Further output shows that the client did not wait for the acknowledgment. An exit gets an error of its own.
        if testbed.router.pending_events(index).any(|event| *event != ClientEvent::Exit) {
            return Err(LineError::DidNotWait);
        }
        testbed.router.tell_client(index, r#"{"type":"invoked"}"#);
        Ok(())
    }

    /// Adds an invocation to the history, and makes it a client's open operation.
    fn open_operation(&mut self, testbed: &mut Testbed<'_>, index: usize, reported: Op, recorded: Op) {
        self.clients[index].open = Some(OpenOperation { reported, recorded: recorded.clone(), at: testbed.elapsed() });
        testbed.record(recorded);
    }

    /// Records the completion of a client's open operation, if it has one, and updates its held locks. `complete`
    /// builds the completion from the invocation.
    fn complete_open_operation(&mut self, testbed: &mut Testbed<'_>, index: usize, complete: impl FnOnce(&Op) -> Op) {
        let client = &mut self.clients[index];
        let Some(OpenOperation { recorded: invocation, at, .. }) = client.open.take() else { return };
        // A completion always has the process and the extra fields of its invocation.
        let completion = Op { process: invocation.process, extra: invocation.extra.clone(), ..complete(&invocation) };

        if testbed.config.workload.descriptor().has_locks() {
            client.locks.on_completion(&invocation, &completion);
        }
        if completion.kind == OpKind::Info {
            // The operation may still take effect, so the client goes on as a new process.
            client.process += testbed.config.concurrency as u64;
        }
        record_completion(testbed, completion, at);
    }

    /// Returns the error that ends the test because of a client. Every open operation becomes indeterminate.
    fn fail_client(&mut self, testbed: &mut Testbed<'_>, index: usize, problem: ClientProblem) -> TestError {
        for client in 0..self.clients.len() {
            self.complete_open_operation(testbed, client, abandoned);
        }

        let output_tail = testbed.router.output_tail(testbed.router.host_of(index));
        let name = client_name(index);
        let now_us = i64::try_from(testbed.elapsed().as_micros()).expect("the clock counts nanoseconds in a u64");
        let failure = match problem {
            ClientProblem::Hung(what) => ClientFailure { name, what, hung_at_us: Some(now_us) },
            ClientProblem::Broken(what) => ClientFailure { name, what, hung_at_us: None },
        };
        TestError::Client(failure, output_tail)
    }
}

/// Records a completion. The requests of a client program are unknown, so its whole operation is logged as one request.
fn record_completion(testbed: &mut Testbed<'_>, op: Op, invoked_at: Duration) {
    let result = match op.kind {
        OpKind::Ok => RequestResult::Success,
        OpKind::Fail => RequestResult::Refused,
        OpKind::Info | OpKind::Invoke => RequestResult::Error,
    };
    testbed.log.requests.push(RequestRecord {
        node: None,
        f: Some("operation"),
        is_write: false,
        sent: invoked_at,
        ended: testbed.elapsed(),
        result,
    });
    testbed.recorder.errors.note_reported(&op);
    testbed.record(op);
}

fn hang_limit(testbed: &Testbed<'_>) -> Duration {
    (testbed.client_timeout() * HANG_TIMEOUTS).max(MIN_HANG)
}

/// Describes a client that has exited, in words that follow its name.
fn describe_exit(router: &mut Router<'_>, index: usize) -> String {
    match router.status(router.host_of(index)) {
        Status::Dead(status) => format!("exited ({status}){}", router.describe_last_output(index)),
        Status::Alive => unreachable!("only a client that was killed is restarted"),
    }
}
