//! Tests the facts and roles that Rust nodes report, in the test kit and as processes.

use std::io::Write as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use gossip_gloomers::engine::{Engine, EngineConfig};
use gossip_gloomers::node::{Node, NodeContext, ReplyTo};
use gossip_gloomers::outbox::Outbox;
use gossip_gloomers::requests;
use gossip_gloomers::simulation::{
    Cluster, Halt, Jitter, OutputTail, Report, SimulatedCluster, Simulation, Status, Unwatched, Workload,
};
use gossip_gloomers::time::Time;
use gossip_gloomers::wire::Json;

requests! { enum Request<'a> { "echo" => Echo { echo: Json<'a> } } }

/// An echo node that stores one record for each request, and reports their number.
#[derive(Debug)]
struct Counting(usize);

impl Node for Counting {
    type Request<'a> = Request<'a>;
    type Timer = !;
    type Call = !;
    type Options = ();

    const STORES: bool = true;

    fn start(context: &NodeContext<'_, ()>, out: &mut Outbox<Self>) -> Self {
        let count = context.stored.records().count();
        out.fact(if context.me.index() == 1 { "role leader" } else { "role follower" });
        out.fact(format_args!("durable count = {count}"));
        Self(count)
    }

    fn on_request(&mut self, from: ReplyTo, Request::Echo { echo }: Request<'_>, out: &mut Outbox<Self>) {
        self.0 += 1;
        out.persist(b"echo");
        out.fact(format_args!("durable count = {}", self.0));
        out.reply(from, "echo_ok").field("echo", echo).end();
    }
}

fn with_steps(simulation: Simulation, actions: &[&str]) -> Simulation {
    let step = |(number, action)| format!("[[step]]\nat = \"{}ms\"\ndo = '{action}'\n", 100 * number);
    let simulation = simulation.scenario(&(1..).zip(actions).map(step).collect::<String>()).jitter(Jitter::Quiet);
    let simulation = simulation.nodes(2).rate(1_000.0).client_timeout(Duration::from_millis(20));
    simulation.time_limit(Duration::from_secs(5))
}

fn run(simulation: Simulation, actions: &[&str]) -> Report {
    with_steps(simulation, actions).run(Workload::Echo).expect("it runs")
}

#[test]
fn a_leader_without_a_disk_breaks_the_durable_rule_when_it_is_killed() {
    let report = run(Simulation::of::<Counting>(), &["kill role:leader", "start"]);
    let is_named = |it: &String| it.starts_with("facts: `count` decreased") && it.ends_with("0 on n1 across a restart");
    assert!(!report.is_valid() && report.violations().iter().any(is_named), "{report:?}");
}

#[test]
fn a_broken_fact_fails_a_test_on_a_given_cluster() {
    let simulation = with_steps(Simulation::of::<Counting>(), &["kill role:leader", "start"]);
    let mut cluster = simulation.cluster().expect("the nodes take no arguments");
    let report = simulation.run_on(&mut cluster, Workload::Echo, &mut Unwatched).expect("it runs");
    let is_named = |it: &String| it.starts_with("facts: `count` decreased");
    assert!(!report.is_valid() && report.violations().iter().any(is_named), "{report:?}");
}

/// A user's cluster, which runs its nodes on the first of some simulated clusters, and also starts them on the others.
struct Wrapper(Vec<SimulatedCluster>);

impl Cluster for Wrapper {
    fn now(&self) -> Time {
        self.0[0].now()
    }

    fn start(&mut self, node: usize) -> std::io::Result<()> {
        self.0.iter_mut().try_for_each(|cluster| cluster.start(node))
    }

    fn accepts(&self, node: usize) -> bool {
        self.0[0].accepts(node)
    }

    fn deliver(&mut self, node: usize, line: &[u8]) {
        self.0[0].deliver(node, line);
    }

    fn wait(&mut self, until: Option<Time>, on_line: &mut dyn FnMut(usize, Time, &[u8])) -> Result<(), Halt> {
        self.0[0].wait(until, on_line)
    }

    fn kill(&mut self, node: usize) {
        for cluster in &mut self.0 {
            cluster.kill(node);
        }
    }

    fn pause(&mut self, node: usize) {
        self.0[0].pause(node);
    }

    fn resume(&mut self, node: usize) {
        self.0[0].resume(node);
    }

    fn status(&mut self, node: usize) -> Status {
        self.0[0].status(node)
    }

    fn output_tail(&self, node: usize) -> OutputTail {
        self.0[0].output_tail(node)
    }
}

#[test]
fn the_facts_of_one_wrapped_cluster_are_judged_and_those_of_two_are_refused() {
    let simulation = with_steps(Simulation::of::<Counting>(), &["kill role:leader", "start"]);
    let run_on = |count| {
        let clusters = (0..count).map(|_| simulation.cluster().expect("the nodes take no arguments"));
        simulation.run_on(&mut Wrapper(clusters.collect()), Workload::Echo, &mut Unwatched)
    };

    let report = run_on(1).expect("it runs");
    let is_named = |it: &String| it.starts_with("facts: `count` decreased");
    assert!(!report.is_valid() && report.violations().iter().any(is_named), "{report:?}");

    let refusal = run_on(2).expect_err("the facts cannot be judged").to_string();
    assert!(refusal.contains("several simulated clusters"), "{refusal}");
}

#[test]
fn a_fact_is_withheld_until_the_records_of_its_wake_up_are_durable() {
    let stalled = ["disk-stall role:leader", "kill role:leader", "end-disk-stall", "start"];
    let failed = ["disk-error role:leader", "end-disk-error", "start"];
    let actions = [&stalled[..], &failed, &["kill role:leader", "start"]].concat().repeat(5);
    let report = run(Simulation::of_durable::<Counting>(), &actions);
    let facts = report.results().get("facts").expect("facts were reported");
    assert_eq!(facts.get("valid?"), Some(&true.into()), "{report:?}");
}

/// The test runs again in a child process, where it is the node.
#[test]
fn a_process_writes_its_facts_to_stderr_with_their_source_lines() {
    const IS_NODE: &str = "GLOOMERS_TEST_IS_NODE";
    const NAME: &str = "simulation::facts::a_process_writes_its_facts_to_stderr_with_their_source_lines";
    if std::env::var_os(IS_NODE).is_some() {
        let mut node = Engine::<Counting>::new(EngineConfig { incarnation: 1, seed: 1, options: () });
        return gossip_gloomers::event_loop::run(&mut node).expect("the pipes work");
    }
    let mut command = Command::new(std::env::current_exe().expect("locate this program"));
    command.args(["--exact", NAME]).env(IS_NODE, "1");
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("start");
    let init = r#"{"src":"c0","dest":"n0","body":{"type":"init","node_id":"n0","node_ids":["n0"],"msg_id":1}}"#;
    writeln!(child.stdin.take().expect("stdin is piped"), "{init}").expect("send init");
    let log = String::from_utf8(child.wait_with_output().expect("the node ends").stderr).expect("the log is text");
    let line = include_str!("facts.rs").lines().position(|line| line.contains("role follower")).expect("it exists") + 1;
    let at = format!("@fact at {}", file!());
    assert_eq!(log, format!("{at}:{line} role follower\n{at}:{} durable count = 0\n", line + 1));
}
