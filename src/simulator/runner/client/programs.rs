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
use super::locks::HeldLocks;
use super::{Client, Completion};
use crate::cluster::Status;
use crate::generator::Invocation;
use crate::network::client_name;
use crate::runner::{ClientFailure, RequestRecord, RequestResult, TestError};
use crate::testbed::Testbed;
use crate::testbed::router::{ClientCondition, ClientEvent};
use crate::workload::Turns;
use crate::workload::client::ClientReply;

/// A client hangs if one turn lasts for this many client timeouts in which no fault is active, but at least for
/// [`MIN_HANG`]. A fault may block a correct client for as long as it lasts.
const HANG_TIMEOUTS: u32 = 12;
const MIN_HANG: Duration = Duration::from_secs(60);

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

impl Client for ClientPrograms {
    /// Starts the client programs and gives them their setup turns, one after another. Time zero of the history is set
    /// at the end.
    fn set_up(&mut self, testbed: &mut Testbed<'_>) -> Result<(), TestError> {
        let config = testbed.config;
        for index in 0..config.concurrency {
            testbed.router.check_interrupt()?;
            let started = testbed.router.cluster.start(testbed.router.nodes() + index);
            started.map_err(|source| TestError::Start { node: client_name(index), source })?;
            self.clients.push(ClientState { process: index as u64, ..ClientState::default() });
        }
        for index in 0..config.concurrency {
            let deadline = testbed.router.cluster.now() + config.init_timeout;
            self.begin_setup(testbed, index, deadline);
            self.await_setup(testbed, index, deadline)?;
        }
        testbed.recorder.zero = testbed.router.cluster.now();
        Ok(())
    }

    /// Gives an idle client a turn of the main or the final phase.
    fn invoke(&mut self, testbed: &mut Testbed<'_>, index: usize, invocation: Invocation) -> Option<Completion> {
        let is_killed = testbed.router.client_conditions[index] == ClientCondition::Killed;
        let is_restarted = testbed.router.client_events.contains(&(index, ClientEvent::Restarted));
        if is_killed || is_restarted || self.clients[index].turn.as_ref().is_some_and(|it| it.phase == Turns::SETUP) {
            self.clients[index].postponed = Some(invocation);
            return None;
        }
        let Invocation { f: phase, value, .. } = invocation;
        let check_at = testbed.router.cluster.now() + hang_limit(testbed);
        let previous = self.clients[index].turn.replace(Turn { phase, check_at });
        assert!(previous.is_none(), "client {index} already has a turn");
        let seed = value.as_int().map(i64::unsigned_abs);
        if let Some(seed) = seed {
            testbed.router.cluster.reseed(testbed.router.nodes() + index, seed);
        }
        let seed = seed.map(|seed| format!(r#","seed":{seed}"#)).unwrap_or_default();
        testbed.router.tell_client(index, &format!(r#"{{"type":"{phase}"{seed}}}"#));
        None
    }

    fn on_reply(&mut self, _: &mut Testbed<'_>, _: usize, _: ClientReply) -> Option<Completion> {
        unreachable!("a client program reads the replies to its messages from its stdin")
    }

    /// Handles the lines and the exits of the client programs, until one of them ends its turn.
    fn poll(&mut self, testbed: &mut Testbed<'_>) -> Result<Option<Completion>, TestError> {
        while let Some((index, event)) = testbed.router.client_events.pop_front() {
            let what = match event {
                ClientEvent::Line(line) => match self.on_client_line(testbed, index, &line) {
                    Ok(None) => continue,
                    Ok(completion) => return Ok(completion),
                    Err(error) => format!("printed {error}: {}", quote(&String::from_utf8_lossy(&line))),
                },
                ClientEvent::Exit => match testbed.router.cluster.status(testbed.router.nodes() + index) {
                    Status::Dead(status) => format!("exited ({status}){}", last_output(testbed, index)),
                    Status::Alive => unreachable!("only a client that was killed is restarted"),
                },
                ClientEvent::Killed => match self.on_kill(testbed, index) {
                    None => continue,
                    completion => return Ok(completion),
                },
                ClientEvent::Restarted => {
                    self.clients[index].restarts += 1;
                    self.begin_setup(testbed, index, testbed.router.cluster.now() + hang_limit(testbed));
                    continue;
                }
            };
            return Err(self.fail_client(testbed, index, what, false));
        }
        Ok(None)
    }

    fn next_deadline(&self) -> Option<Time> {
        self.clients.iter().filter_map(|client| Some(client.turn.as_ref()?.check_at)).min()
    }

    /// Fails if a client has not ended its turn although no fault has been active for long.
    fn check_deadlines(&mut self, testbed: &mut Testbed<'_>) -> Result<(), TestError> {
        for index in 0..self.clients.len() {
            let (now, elapsed, limit) = (testbed.router.cluster.now(), testbed.elapsed(), hang_limit(testbed));
            let Some(turn) = self.clients[index].turn.as_mut().filter(|it| it.check_at <= now) else {
                continue;
            };
            if testbed.log.fault_free.covers(elapsed..elapsed, limit) {
                let (phase, seconds) = (turn.phase, limit.as_secs_f64());
                let last = last_output(testbed, index);
                let what = format!("hung: it did not end a {phase} turn in {seconds} s without faults{last}");
                return Err(self.fail_client(testbed, index, what, true));
            }
            turn.check_at = now + limit / HANG_TIMEOUTS;
        }
        Ok(())
    }
}

impl ClientPrograms {
    fn begin_setup(&mut self, testbed: &mut Testbed<'_>, index: usize, check_at: Time) {
        let (config, client) = (testbed.config, &mut self.clients[index]);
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
        self.complete_open_operation(testbed, index, killed);
        while let Some([invocation, completion]) = self.clients[index].locks.next_release() {
            let client = &mut self.clients[index];
            let recorded = Op { process: Process::Client(client.process), ..invocation };
            client.open =
                Some(OpenOperation { reported: recorded.clone(), recorded: recorded.clone(), at: testbed.elapsed() });
            testbed.record(recorded);
            self.complete_open_operation(testbed, index, |_| killed(completion));
        }
        let turn = self.clients[index].turn.take();
        turn.filter(|turn| turn.phase != Turns::SETUP).map(|_| Completion { thread: index, op: None, result: None })
    }

    fn await_setup(&mut self, testbed: &mut Testbed<'_>, index: usize, deadline: Time) -> Result<(), TestError> {
        while self.clients[index].turn.is_some() {
            if testbed.router.cluster.now() >= deadline {
                let seconds = testbed.config.init_timeout.as_secs_f64();
                let what = format!(
                    "did not end its setup turn with the line {{\"type\":\"done\"}} within {seconds} s (text that is \
                     still in its output buffer does not count). If it needs more time, use --init-timeout SECONDS"
                );
                return Err(self.fail_client(testbed, index, what, true));
            }
            self.route(testbed, Some(deadline))?;
            if let Some(node) = testbed.router.crashed_at.iter().position(Option::is_some) {
                return Err(testbed.startup_error(node, "failed while the clients were set up".to_owned()));
            }
            while self.poll(testbed)?.is_some() {}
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
        let (parsed, client) = (ClientLine::parse(line)?, &mut self.clients[index]);
        match (parsed, client.turn.as_ref().map(|turn| turn.phase), &client.open) {
            (ClientLine::Message, ..) => Ok(testbed.router.send_for_client(index, line).map(|()| None)?),
            (_, None, _) => Err(LineError::NoTurn),
            (ClientLine::Done, Some(Turns::SETUP), None) => {
                client.turn = None;
                Ok(client.postponed.take().and_then(|invocation| self.invoke(testbed, index, invocation)))
            }
            (ClientLine::Done, _, None) => {
                client.turn = None;
                Ok(Some(Completion { thread: index, op: None, result: None }))
            }
            (ClientLine::Operation(..), Some(Turns::SETUP), _) => Err(LineError::InSetup),
            (ClientLine::Operation(op, _), Some(phase), None) if op.kind == OpKind::Invoke => {
                self.on_invocation(testbed, index, op, phase).map(|()| None)
            }
            (ClientLine::Operation(..), _, None) => Err(LineError::NoInvocation),
            (ClientLine::Operation(op, has_value), _, Some(open))
                if op.kind != OpKind::Invoke && op.f == open.reported.f =>
            {
                let value = if has_value { op.value } else { open.reported.value.clone() };
                let completion = admit(testbed.config.workload, [open.reported.clone(), Op { value, ..op }])?;
                self.complete_open_operation(testbed, index, |_| completion);
                Ok(None)
            }
            (_, _, Some(open)) => Err(LineError::StillOpen(open.reported.f.to_string())),
        }
    }

    fn on_invocation(
        &mut self,
        testbed: &mut Testbed<'_>,
        index: usize,
        reported: Op,
        phase: &str,
    ) -> Result<(), LineError> {
        let admitted = admit(testbed.config.workload, [reported.clone()])?;
        if self.names.insert(reported.f.clone()) && self.names.len() > MAX_NAMES {
            return Err(LineError::TooManyNames(MAX_NAMES));
        }
        let (at, client) = (testbed.elapsed(), &mut self.clients[index]);
        let extra = Vec::from_iter((phase == Turns::FINAL).then(|| (Value::keyword("final?"), true.into())));
        let recorded = Op { process: Process::Client(client.process), extra, ..admitted };
        client.open = Some(OpenOperation { reported, recorded: recorded.clone(), at });
        testbed.record(recorded);
        if testbed.router.client_events.iter().any(|(other, event)| *other == index && *event != ClientEvent::Exit) {
            return Err(LineError::DidNotWait);
        }
        testbed.router.tell_client(index, r#"{"type":"invoked"}"#);
        Ok(())
    }

    /// Completes a client's open operation, if it has one. `completion` derives the entry from the invocation.
    fn complete_open_operation(&mut self, testbed: &mut Testbed<'_>, index: usize, completion: impl FnOnce(Op) -> Op) {
        let client = &mut self.clients[index];
        let Some(OpenOperation { recorded, at, .. }) = client.open.take() else { return };
        let acquire_or_release = testbed.config.workload.descriptor().has_locks().then(|| recorded.clone());
        let op = Op { process: recorded.process, extra: recorded.extra.clone(), ..completion(recorded) };
        if let Some(invocation) = acquire_or_release {
            client.locks.on_completion(&invocation, &op);
        }
        if op.kind == OpKind::Info {
            client.process += testbed.config.concurrency as u64;
        }
        let result = match op.kind {
            OpKind::Ok => RequestResult::Success,
            OpKind::Fail => RequestResult::Refused,
            OpKind::Info | OpKind::Invoke => RequestResult::Error,
        };
        let ended = testbed.elapsed();
        testbed.log.requests.push(RequestRecord {
            node: None,
            f: Some("operation"),
            is_write: false,
            sent: at,
            ended,
            result,
        });
        testbed.recorder.errors.note_reported(&op);
        testbed.record(op);
    }

    /// Returns the error that ends the test because of a client. Every open operation becomes indeterminate.
    fn fail_client(&mut self, testbed: &mut Testbed<'_>, index: usize, what: String, has_hung: bool) -> TestError {
        for client in 0..self.clients.len() {
            self.complete_open_operation(testbed, client, abandoned);
        }
        let output_tail = testbed.router.cluster.output_tail(testbed.router.nodes() + index);
        let hung_at_us = has_hung
            .then(|| i64::try_from(testbed.elapsed().as_micros()).expect("the clock counts nanoseconds in a u64"));
        TestError::Client(ClientFailure { name: client_name(index), what, hung_at_us }, output_tail)
    }
}

fn hang_limit(testbed: &Testbed<'_>) -> Duration {
    (testbed.client_timeout() * HANG_TIMEOUTS).max(MIN_HANG)
}

/// Returns a clause that quotes the end of a client's stdout, or an empty string if it has printed nothing.
fn last_output(testbed: &Testbed<'_>, index: usize) -> String {
    let (cluster, host) = (&testbed.router.cluster, testbed.router.nodes() + index);
    match (cluster.unfinished(host), cluster.output_tail(host).stdout.last()) {
        ([], None) => String::new(),
        ([], Some(line)) => format!("; its last line was {}", quote(line)),
        (text, _) => format!("; its output ends without a newline: {}", quote(&String::from_utf8_lossy(text))),
    }
}
