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

use super::client_lines::{ClientLine, LineError, abandoned, admit};
use super::router::ClientEvent;
use super::{ClientFailure, RequestRecord, RequestResult, Test, TestError};
use crate::cluster::Status;
use crate::network::client_name;
use crate::workload::Turns;
use crate::workload::client::TIMEOUT;

/// A client hangs if one turn lasts for this many client timeouts in which no fault is active, but at least for
/// [`MIN_HANG`]. A fault may block a correct client for as long as it lasts.
const HANG_TIMEOUTS: u32 = 12;
const MIN_HANG: Duration = Duration::from_secs(60);

/// The maximum number of different operation names in a test. Reports have a row for each.
const MAX_NAMES: usize = 100;

/// The client programs of a test. There are none if the test has built-in clients.
#[derive(Debug, Default)]
pub(super) struct ClientPrograms {
    clients: Vec<ClientState>,
    /// The operation names that the clients have used.
    names: BTreeSet<Cow<'static, str>>,
}

#[derive(Debug)]
struct ClientState {
    /// The process of the client's current or next operation.
    process: u64,
    turn: Option<Turn>,
    open: Option<OpenOperation>,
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

impl ClientPrograms {
    /// Returns when to check next whether a client hangs.
    pub(super) fn next_check(&self) -> Option<Time> {
        self.clients.iter().filter_map(|client| Some(client.turn.as_ref()?.check_at)).min()
    }
}

impl Test<'_> {
    /// Starts the client programs and gives them their setup turns, one after another. Time zero of the history is set
    /// at the end.
    pub(super) fn set_up_client_programs(&mut self) -> Result<(), TestError> {
        let config = self.config;
        for index in 0..config.concurrency {
            self.router.check_interrupt()?;
            let started = self.router.cluster.start(self.router.nodes() + index);
            started.map_err(|source| TestError::Start { node: client_name(index), source })?;
            self.programs.clients.push(ClientState { process: index as u64, turn: None, open: None });
        }
        for index in 0..config.concurrency {
            let deadline = self.router.cluster.now() + config.init_timeout;
            self.programs.clients[index].turn = Some(Turn { phase: Turns::SETUP, check_at: deadline });
            let line = json!({
                "type": Turns::SETUP,
                "name": client_name(index),
                "index": index,
                "clients": config.concurrency,
                "nodes": config.nodes,
                "node": config.nodes[index % config.nodes.len()],
                "rate": config.rate,
                "timeout": self.client_timeout().as_secs_f64(),
            });
            self.router.tell_client(index, &line.to_string());
            self.await_setup(index, deadline)?;
        }
        self.recorder.zero = self.router.cluster.now();
        Ok(())
    }

    fn await_setup(&mut self, index: usize, deadline: Time) -> Result<(), TestError> {
        while self.programs.clients[index].turn.is_some() {
            if self.router.cluster.now() >= deadline {
                let seconds = self.config.init_timeout.as_secs_f64();
                let what = format!(
                    "did not end its setup turn with the line {{\"type\":\"done\"}} within {seconds} s (text that is \
                     still in its output buffer does not count). If it needs more time, use --init-timeout SECONDS"
                );
                return Err(self.fail_client(index, what, true));
            }
            self.route(Some(deadline))?;
            if let Some(node) = self.router.crashed_at.iter().position(Option::is_some) {
                return Err(self.startup_error(node, "failed while the clients were set up".to_owned()));
            }
            self.handle_client_events()?;
        }
        Ok(())
    }

    /// Returns the timeout for the requests of client programs and scenarios.
    pub(super) fn client_timeout(&self) -> Duration {
        self.config.client_timeout.unwrap_or(TIMEOUT)
    }

    fn hang_limit(&self) -> Duration {
        (self.client_timeout() * HANG_TIMEOUTS).max(MIN_HANG)
    }

    /// Gives an idle client a turn of the main or the final phase.
    pub(super) fn give_turn(&mut self, index: usize, phase: &'static str) {
        let check_at = self.router.cluster.now() + self.hang_limit();
        let previous = self.programs.clients[index].turn.replace(Turn { phase, check_at });
        assert!(previous.is_none(), "client {index} already has a turn");
        self.workers.threads.begin(index);
        self.router.tell_client(index, &json!({ "type": phase }).to_string());
    }

    /// Fails if a client has not ended its turn although no fault has been active for long.
    pub(super) fn check_for_hanging_clients(&mut self) -> Result<(), TestError> {
        for index in 0..self.programs.clients.len() {
            let (now, elapsed, limit) = (self.router.cluster.now(), self.elapsed(), self.hang_limit());
            let Some(turn) = self.programs.clients[index].turn.as_mut().filter(|it| it.check_at <= now) else {
                continue;
            };
            if self.log.fault_free.covers(elapsed..elapsed, limit) {
                let (phase, seconds) = (turn.phase, limit.as_secs_f64());
                let last = self.last_output(index);
                let what = format!("hung: it did not end a {phase} turn in {seconds} s without faults{last}");
                return Err(self.fail_client(index, what, true));
            }
            turn.check_at = now + limit / HANG_TIMEOUTS;
        }
        Ok(())
    }

    /// Runs one turn of the router. If that ends the test, a client's invalid output takes precedence as the reason.
    pub(super) fn route(&mut self, until: Option<Time>) -> Result<(), TestError> {
        self.router.turn(until).or_else(|halt| self.handle_client_events().and(Err(halt.into())))
    }

    /// Handles the lines and the exits of the client programs.
    pub(super) fn handle_client_events(&mut self) -> Result<(), TestError> {
        while let Some((index, event)) = self.router.client_events.pop_front() {
            let what = match event {
                ClientEvent::Line(line) => match self.on_client_line(index, &line) {
                    Ok(()) => continue,
                    Err(error) => format!("printed {error}: {}", quote(&String::from_utf8_lossy(&line))),
                },
                ClientEvent::Exit => match self.router.cluster.status(self.router.nodes() + index) {
                    Status::Dead(status) => format!("exited ({status}){}", self.last_output(index)),
                    Status::Alive => unreachable!("a client is never restarted"),
                },
            };
            return Err(self.fail_client(index, what, false));
        }
        Ok(())
    }

    fn on_client_line(&mut self, index: usize, line: &[u8]) -> Result<(), LineError> {
        let line = str::from_utf8(line).map_err(|_| LineError::NotUtf8)?;
        let (parsed, client) = (ClientLine::parse(line)?, &mut self.programs.clients[index]);
        match (parsed, client.turn.as_ref().map(|turn| turn.phase), &client.open) {
            (ClientLine::Message, ..) => Ok(self.router.send_for_client(index, line)?),
            (_, None, _) => Err(LineError::NoTurn),
            (ClientLine::Done, _, None) => {
                client.turn = None;
                self.workers.threads.end(index);
                Ok(())
            }
            (ClientLine::Operation(..), Some(Turns::SETUP), _) => Err(LineError::InSetup),
            (ClientLine::Operation(op, _), Some(phase), None) if op.kind == OpKind::Invoke => {
                self.on_invocation(index, op, phase)
            }
            (ClientLine::Operation(..), _, None) => Err(LineError::NoInvocation),
            (ClientLine::Operation(op, has_value), _, Some(open))
                if op.kind != OpKind::Invoke && op.f == open.reported.f =>
            {
                let value = if has_value { op.value } else { open.reported.value.clone() };
                let completion = admit(self.config.workload, [open.reported.clone(), Op { value, ..op }])?;
                self.complete_open_operation(index, |_| completion);
                Ok(())
            }
            (_, _, Some(open)) => Err(LineError::StillOpen(open.reported.f.to_string())),
        }
    }

    fn on_invocation(&mut self, index: usize, reported: Op, phase: &str) -> Result<(), LineError> {
        let admitted = admit(self.config.workload, [reported.clone()])?;
        if self.programs.names.insert(reported.f.clone()) && self.programs.names.len() > MAX_NAMES {
            return Err(LineError::TooManyNames(MAX_NAMES));
        }
        let (at, client) = (self.elapsed(), &mut self.programs.clients[index]);
        let extra = Vec::from_iter((phase == Turns::FINAL).then(|| (Value::keyword("final?"), true.into())));
        let recorded = Op { process: Process::Client(client.process), extra, ..admitted };
        client.open = Some(OpenOperation { reported, recorded: recorded.clone(), at });
        self.record(recorded);
        if self.router.client_events.iter().any(|(other, event)| *other == index && *event != ClientEvent::Exit) {
            return Err(LineError::DidNotWait);
        }
        self.router.tell_client(index, r#"{"type":"invoked"}"#);
        Ok(())
    }

    /// Completes a client's open operation, if it has one. `completion` derives the entry from the invocation.
    fn complete_open_operation(&mut self, index: usize, completion: impl FnOnce(Op) -> Op) {
        let client = &mut self.programs.clients[index];
        let Some(OpenOperation { recorded, at, .. }) = client.open.take() else { return };
        let op = Op { process: recorded.process, extra: recorded.extra.clone(), ..completion(recorded) };
        if op.kind == OpKind::Info {
            client.process += self.config.concurrency as u64;
        }
        let result = match op.kind {
            OpKind::Ok => RequestResult::Success,
            OpKind::Fail => RequestResult::Refused,
            OpKind::Info | OpKind::Invoke => RequestResult::Error,
        };
        // The client chooses its nodes, so the log treats the whole cluster as one node.
        let ended = self.elapsed();
        self.log.requests.push(RequestRecord { node: 0, f: Some("operation"), sent: at, ended, result });
        self.recorder.errors.note_reported(&op);
        self.record(op);
    }

    /// Returns a clause that quotes the end of a client's stdout, or an empty string if it has printed nothing.
    fn last_output(&self, index: usize) -> String {
        let (cluster, host) = (&self.router.cluster, self.router.nodes() + index);
        match (cluster.unfinished(host), cluster.output_tail(host).stdout.last()) {
            ([], None) => String::new(),
            ([], Some(line)) => format!("; its last line was {}", quote(line)),
            (text, _) => format!("; its output ends without a newline: {}", quote(&String::from_utf8_lossy(text))),
        }
    }

    /// Returns the error that ends the test because of a client. Every open operation becomes indeterminate.
    fn fail_client(&mut self, index: usize, what: String, has_hung: bool) -> TestError {
        for client in 0..self.programs.clients.len() {
            self.complete_open_operation(client, abandoned);
        }
        let output_tail = self.router.cluster.output_tail(self.router.nodes() + index);
        let hung_at_us =
            has_hung.then(|| i64::try_from(self.elapsed().as_micros()).expect("the clock counts nanoseconds in a u64"));
        TestError::Client(ClientFailure { name: client_name(index), what, hung_at_us }, output_tail)
    }
}
