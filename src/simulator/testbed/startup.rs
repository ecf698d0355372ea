//! The startup of a test: starts the nodes, then sends each one `init` and the workload's setup request.

use gossip_gloomers_runtime::time::{Duration, Time};

use super::Testbed;
use super::error::TestError;
use super::observer::Phase;
use super::router::{CompletedRequest, earlier};
use crate::cluster::runtime_log;
use crate::config::NodeSource;
use crate::network::client_name;
use crate::workload::client::{ClientReply, Request, Schema};

/// How often to check whether a node has exited while its reply to `init` is outstanding.
const STATUS_INTERVAL: Duration = Duration::from_millis(100);

/// The expected reply to `init`.
const INIT_OK: Schema = Schema { kind: "init_ok", fields: &[] };

/// Tracks one request to every node. The requests are staggered, as they would be on a real machine.
#[derive(Debug)]
struct RequestRound {
    /// The nodes that have not been sent the request yet, with their send times, latest first.
    due: Vec<(Time, usize)>,
    /// For each node, whether its reply is outstanding.
    awaited: Vec<bool>,
}

impl RequestRound {
    /// Schedules a request to each node, at `start` plus a delay.
    fn new(nodes: usize, start: Time, mut delay: impl FnMut() -> Duration) -> Self {
        let mut due: Vec<_> = (0..nodes).map(|node| (start + delay(), node)).collect();
        // Sort the latest first, so that the next request can be popped from the end.
        due.sort_unstable_by(|a, b| b.cmp(a));
        Self { due, awaited: vec![false; nodes] }
    }

    /// Returns the next node whose request is due, and marks its reply as outstanding.
    fn next(&mut self, now: Time) -> Option<usize> {
        let (_, node) = self.due.pop_if(|(at, _)| *at <= now)?;
        self.awaited[node] = true;
        Some(node)
    }

    /// Returns when the next request is due.
    fn next_due(&self) -> Option<Time> {
        self.due.last().map(|(at, _)| *at)
    }

    fn on_reply(&mut self, node: usize) {
        self.awaited[node] = false;
    }

    /// Returns the nodes whose reply is outstanding.
    fn awaited(&self) -> Vec<usize> {
        (0..self.awaited.len()).filter(|node| self.awaited[*node]).collect()
    }

    /// Returns whether all nodes have replied.
    fn is_over(&self) -> bool {
        self.due.is_empty() && !self.awaited.contains(&true)
    }
}

impl Testbed<'_> {
    /// Starts all nodes and waits until each has replied to `init`. Time zero of the history is set at that point.
    pub(crate) fn start(&mut self) -> Result<(), TestError> {
        self.enter_phase(Phase::Starting);
        let mut round = RequestRound::new(self.config.nodes.len(), self.now(), || self.delays.starting());
        while !round.is_over() {
            while let Some(node) = round.next(self.now()) {
                self.router.check_interrupt()?;
                self.launch(node)?;
                self.router.deliver_due();
            }

            let next_status_check = self.now() + STATUS_INTERVAL;
            self.router.turn(earlier(round.next_due(), Some(next_status_check)))?;

            while let Some(CompletedRequest { owner: node, client, reply }) = self.router.next_reply() {
                self.on_first_init_reply(node, client, reply)?;
                round.on_reply(node);
            }
            self.check_can_reply("init", &round)?;
        }

        self.start_history();
        runtime_log::start_history(self.zero());
        Ok(())
    }

    /// Closes the client of a node's first `init`, and fails unless the reply shows that the node is ready.
    fn on_first_init_reply(&mut self, node: usize, client: usize, reply: ClientReply) -> Result<(), TestError> {
        self.router.close_client(client);
        let timed_out_silently = is_silence(&reply);
        if let Some(problem) = self.init_problem(node, client, reply) {
            let mut error = self.startup_error(node, problem);
            if let TestError::Unready { is_silent, .. } = &mut error {
                *is_silent = timed_out_silently;
            }
            return Err(error);
        }
        self.on_ready(node);
        Ok(())
    }

    /// Starts a node and sends it `init` from a new client. Returns the ID of the client.
    pub(crate) fn launch(&mut self, node: usize) -> Result<usize, TestError> {
        let name = &self.config.nodes[node];
        self.router.cluster.start(node).map_err(|source| TestError::Start { node: name.clone(), source })?;
        self.reset_dead_thread_watch(node);

        let id = serde_json::Value::from(name.as_str());
        let body = format!(r#"{{"type":"init","node_id":{id},"node_ids":{}}}"#, self.node_ids);
        let client = self.router.open_client_of(node);
        self.router.send_request(client, &Request { body, reply: INIT_OK, timeout: self.config.init_timeout });
        Ok(client)
    }

    /// Watches a node's new process for dead threads. A `--ready` command may print stack traces to the same stderr
    /// while its server starts, so in that case the old watch is only removed, and [`Self::on_ready`] begins the next.
    fn reset_dead_thread_watch(&self, node: usize) {
        let Some(dead_threads) = &self.router.dead_threads else { return };
        if self.has_ready_command() {
            dead_threads.take(node);
        } else {
            dead_threads.watch(node);
        }
    }

    /// Returns whether `--ready` gives a command rather than a port.
    fn has_ready_command(&self) -> bool {
        matches!(&self.config.subject, NodeSource::Server(server) if server.ready.parse::<u16>().is_err())
    }

    /// Begins to watch a ready node for dead threads, if a `--ready` command has shared its stderr until now.
    pub(crate) fn on_ready(&self, node: usize) {
        if let Some(dead_threads) = &self.router.dead_threads
            && self.has_ready_command()
        {
            dead_threads.watch(node);
        }
    }

    /// Opens another client for each node and sends the workload's setup request from it.
    pub(crate) fn set_up(&mut self) -> Result<(), TestError> {
        self.enter_phase(Phase::SettingUp);
        let clients: Vec<usize> = (0..self.config.nodes.len()).map(|node| self.router.open_client_of(node)).collect();
        let Some(request) = self.config.set_up_request() else { return Ok(()) };

        let mut round = RequestRound::new(clients.len(), self.now(), || self.delays.setting_up());
        while !round.is_over() {
            while let Some(node) = round.next(self.now()) {
                self.router.check_interrupt()?;
                self.router.send_request(clients[node], &request);
            }

            self.router.turn(round.next_due())?;

            while let Some(CompletedRequest { owner: node, reply, .. }) = self.router.next_reply() {
                if let Some(problem) = setup_problem(&request, reply) {
                    return Err(self.startup_error(node, problem));
                }
                round.on_reply(node);
            }
            self.check_can_reply(request_type(&request), &round)?;
        }
        Ok(())
    }

    /// Under `--reliable-setup`, makes the workload's setup request the next message of a restarted node. Returns the
    /// ID of its client and the request.
    pub(crate) fn repeat_setup(&mut self, node: usize) -> Option<(usize, Request)> {
        if !self.config.has_reliable_setup {
            return None;
        }
        let request = self.config.set_up_request()?;
        let client = self.router.open_client_of(node);
        self.router.network.expect_init(node);
        self.router.send_request(client, &request);
        Some((client, request))
    }

    /// Fails if a node can no longer send an outstanding reply because it is muted or has exited.
    fn check_can_reply(&mut self, request_type: &str, round: &RequestRound) -> Result<(), TestError> {
        for node in round.awaited() {
            // The reply may be among the output that the network has yet to read.
            if self.router.network.has_delayed_output(node) {
                continue;
            }
            if let Some(muted) = self.router.network.muted_now(node) {
                return Err(self.startup_error(node, format!("cannot reply to {request_type}: {}", muted.in_words())));
            }
            if let Some(ended) = self.router.describe_end(node) {
                return Err(self.early_end_error(node, &ended, request_type));
            }
        }
        Ok(())
    }

    /// Builds the error for a node that has `ended` while it owed the reply to a request of this type.
    fn early_end_error(&self, node: usize, ended: &str, request_type: &str) -> TestError {
        let mut problem = if self.runs_servers() {
            format!("{ended} before it was ready")
        } else {
            format!("{ended} before replying to {request_type}")
        };
        if let Some(stray) = self.router.stray(node) {
            problem = format!("{problem}; {stray}");
        }
        self.unready_error(node, problem)
    }

    const fn runs_servers(&self) -> bool {
        matches!(self.config.subject, NodeSource::Server(_))
    }

    /// Checks the reply to `init`, of which only the type matters (protocol §1.6). Returns a description of the
    /// problem, worded to follow the node's name.
    pub(crate) fn init_problem(&self, node: usize, client: usize, reply: ClientReply) -> Option<String> {
        let is_silent = is_silence(&reply);
        if is_silent && self.runs_servers() {
            let seconds = self.config.init_timeout.as_secs_f64();
            return Some(format!(
                "was not ready within {seconds} s; if it needs more time, use --init-timeout SECONDS"
            ));
        }

        let Err(reason) = reply.validate(|members| INIT_OK.wrong_type(members)) else { return None };
        let obstacle = self.router.cluster.held_up(node);
        let advice = if is_silent { Some(self.advice_on_silence(node, client, obstacle.as_deref())) } else { None };

        let mut clauses = vec![reason.describe_request("init")];
        clauses.extend(obstacle);
        clauses.extend(advice);
        Some(clauses.join("; "))
    }

    /// Describes a node that has sent no reply to the `init` from `client`, and shows the reply that it owes. Suggests
    /// a longer timeout, unless the node waits for input or a known `obstacle` blocks it.
    fn advice_on_silence(&self, node: usize, client: usize, obstacle: Option<&str>) -> String {
        let src = serde_json::Value::from(self.config.nodes[node].as_str());
        let dest = client_name(client);
        // `init` is the first request of its client, so its ID is 1.
        let reply = format!(r#"{{"src":{src},"dest":"{dest}","body":{{"type":"init_ok","in_reply_to":1}}}}"#);
        let print_reply = format!("print the line {reply} and flush stdout");

        if self.router.cluster.awaits_more_input(node) {
            return format!("it read init and is waiting for more input. It must {print_reply}");
        }
        let mut advice = if self.router.cluster.output_tail(node).stdout.is_empty() {
            format!("it wrote nothing to stdout. It must {print_reply}")
        } else {
            format!("it must {print_reply}")
        };
        if obstacle.is_none() {
            advice.push_str(". If it needs more time to start, use --init-timeout SECONDS");
        }
        advice
    }

    /// Builds the error for a node that failed to initialize, adding its exit status if it has exited.
    pub(crate) fn startup_error(&mut self, node: usize, mut problem: String) -> TestError {
        if let Some(ended) = self.router.describe_end(node) {
            problem = format!("{problem}; it has {ended}");
        }
        self.unready_error(node, problem)
    }

    fn unready_error(&self, node: usize, what: String) -> TestError {
        let output_tail = self.router.output_tail(node);
        TestError::Unready { node: self.config.nodes[node].clone(), what, output_tail, is_silent: false }
    }
}

/// Returns whether a request timed out without a stray message or an unfinished line that could have been its reply.
const fn is_silence(reply: &ClientReply) -> bool {
    matches!(reply, ClientReply::TimedOut(hints) if hints.stray.is_none() && hints.unfinished.is_none())
}

fn request_type(request: &Request) -> &'static str {
    request.reply.kind.trim_end_matches("_ok")
}

/// Checks the reply to a setup request. Returns a description of the problem, worded to follow the node's name.
pub(crate) fn setup_problem(request: &Request, reply: ClientReply) -> Option<String> {
    let reason = reply.validate(|members| request.reply.violation(members)).err()?;
    Some(reason.describe_request(request_type(request)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_sent_in_time_order_and_all_nodes_must_reply() {
        let mut delays = [30, 10, 20].map(Duration::from_millis).into_iter();
        let mut round = RequestRound::new(3, Time::from_millis(5), || delays.next().expect("one delay per node"));
        assert_eq!(round.next(Time::from_millis(14)), None);
        assert_eq!(round.next_due(), Some(Time::from_millis(15)));
        let now = Time::from_millis(25);
        assert_eq!([round.next(now), round.next(now), round.next(now)], [Some(1), Some(2), None]);
        round.on_reply(1);
        assert_eq!(round.awaited(), [2]);
        round.on_reply(2);
        assert!(round.awaited().is_empty() && !round.is_over(), "one request has not been sent yet");
        assert_eq!(round.next(Time::from_millis(35)), Some(0));
        round.on_reply(0);
        assert!(round.is_over());
    }
}
