//! Tests the short report of a simulation: its findings, its warnings, and the log that it points to.

use std::assert_matches;
use std::path::Path;
use std::process::Command;
use std::sync::Barrier;
use std::time::Duration;

use gossip_gloomers::simulation::{Op, Simulation, Watch, Workload};
use gossip_gloomers::wire::ErrorCode;
use gossip_gloomers::{Handle, requests};
use test_support::binary;

requests! {
    enum Request<'a> {
        "echo" => Echo { echo: &'a str },
        "topology" => Topology {},
    }
}

/// Sends each peer a message whose type is the text to echo, which the peer rejects, and then replies wrongly.
#[expect(clippy::needless_pass_by_value, reason = "the signature of a handler")]
fn node(request: Request, node: &mut Handle) {
    match request {
        Request::Echo { echo: "panic" } => panic!("the node's own message"),
        Request::Echo { echo } => {
            node.others().for_each(|peer| node.send(peer, echo).end());
            node.reply("echo_ok").field("echo", "wrong").end();
        }
        Request::Topology {} => node.reply("topology_ok").end(),
    }
}

/// Returns a plan that sends n0 these texts to echo, one per second from 1 s on.
fn plan(texts: &[&str]) -> String {
    let step = |(at, text)| format!(r#"{{ at = "{at}s", do = 'invoke n0 {{"type": "echo", "echo": "{text}"}}' }}"#);
    format!("step = [{}]", (1..).zip(texts).map(step).collect::<Vec<_>>().join(","))
}

fn echoes(texts: &[&str]) -> Simulation {
    Simulation::of_handler::<Request>(node).nodes(2).seed(7).scenario(&plan(texts))
}

fn text_of(simulation: &Simulation) -> String {
    format!("{:?}", simulation.run(Workload::Echo).expect("a valid configuration"))
}

fn warnings(text: &str) -> Vec<&str> {
    text.lines().filter_map(|line| line.strip_prefix("warning: ")).collect()
}

/// Runs `work` in a new process of the calling test, and returns that process's stderr. Returns `None` in that process.
fn stderr_of(rust_log: &str, work: impl FnOnce()) -> Option<String> {
    const CHILD: &str = "REPORTS_TEST_CHILD";
    if std::env::var_os(CHILD).is_some() {
        work();
        return None;
    }
    let mut test = Command::new(std::env::current_exe().expect("this program"));
    test.args(["--exact", "--nocapture", std::thread::current().name().expect("the test's name")]);
    let output = test.env(CHILD, "1").env("RUST_LOG", rust_log).output().expect("the test runs");
    assert!(output.status.success(), "{output:?}");
    Some(String::from_utf8_lossy_owned(output.stderr))
}

#[test]
fn a_report_has_the_finding_then_the_counted_warnings_then_the_seed() {
    let text = text_of(&echoes(&["share1", "share22"]).nodes(3));
    let warning = "n1 at 1.000 s: rejected a message from \"n0\": this node does not know messages of type \"share1\" \
                   (4 like this, on 2 nodes)";
    assert_eq!(warnings(&text), [warning]);
    assert!(text.starts_with("invalid: ") && text.find(warning) < text.find("\nseed 7: Simulation::"), "{text}");
}

#[test]
fn the_report_of_every_workload_is_short_and_the_alternate_form_has_the_results() {
    let simulation = Simulation::of_handler::<Request>(node).nodes(2).concurrency(4).rate(50.0);
    let simulation = simulation.time_limit(Duration::from_secs(2));
    for workload in Workload::ALL {
        let report = simulation.run(workload).expect("a valid configuration");
        let text = format!("{report:?}");
        assert!(text.lines().count() <= 24 && !text.contains(":perf") && !warnings(&text).is_empty(), "{text}");
        let (_, finding) = text.lines().next().and_then(|line| line.split_once(": ")).expect("a finding");
        assert!(report.violations().iter().any(|it| it.contains(finding.trim_end_matches('…'))), "{text}");
        assert!(text == report.to_string() && format!("{report:#?}").contains("{:perf"), "{report:#?}");
    }
}

#[test]
fn warnings_beyond_eight_kinds_are_only_counted() {
    let texts = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "a"];
    let (full, beyond) = (text_of(&echoes(&texts[..8])), text_of(&echoes(&texts)));
    assert!(warnings(&full).len() == 8 && !full.contains("not shown"), "{full}");
    assert!(warnings(&beyond).len() == 8 && beyond.contains("further warnings, not shown: 1\n"), "{beyond}");
    assert!(warnings(&beyond)[0].ends_with("(2 like this)"), "{beyond}");
}

#[test]
fn a_nodes_text_cannot_add_lines_control_the_terminal_or_fill_the_screen() {
    const TEXT: &str = "\nforged\x1b[2J##[error]";
    let handler = |_: Request, node: &mut Handle| {
        node.others().for_each(|peer| node.send(peer, TEXT).end());
        node.reply_error(ErrorCode::NOT_SUPPORTED, &TEXT.repeat(1000));
    };
    let text = text_of(&Simulation::of_handler::<Request>(handler).nodes(2).time_limit(Duration::from_secs(2)));
    assert!(warnings(&text)[0].contains("forged") && text.len() < 3000, "{text}");
    assert!(!["\nforged", "\x1b", "##["].iter().any(|it| text.contains(it)), "{text}");
}

#[test]
fn simulations_on_different_threads_keep_their_own_warnings() {
    struct InStep<'a>(&'a Barrier);
    impl Watch for InStep<'_> {
        fn on_op(&mut self, _: &Op) {
            self.0.wait();
        }
    }
    let barrier = Barrier::new(2);
    let check = |kind| {
        let simulation = echoes(&[kind; 3]);
        let mut cluster = simulation.cluster().expect("valid options");
        let text = simulation.run_on(&mut cluster, Workload::Echo, &mut InStep(&barrier)).expect("a run").to_string();
        assert_matches!(warnings(&text)[..], [only] if only.ends_with(&format!("{kind:?} (3 like this)")), "{text}");
    };
    std::thread::scope(|scope| {
        scope.spawn(|| check("left"));
        check("right");
    });
}

#[test]
fn rust_log_prints_each_record_once_with_its_node_and_time() {
    let Some(stderr) = stderr_of("debug", || drop(text_of(&echoes(&["a", "a"])))) else { return };
    let places: Vec<_> = stderr.lines().filter_map(|line| line.split(": rejected").next()).collect();
    assert_eq!(places, ["WARN n1 at 1.000 s", "WARN n1 at 2.000 s"]);
}

#[test]
fn a_logger_can_be_installed_after_a_simulation_and_takes_no_warning_from_the_next() {
    let work = || {
        let before = text_of(&echoes(&["before"]));
        // A node's process installs its logger, if there is none yet, before it rejects the argument.
        _ = gossip_gloomers::event_loop::main_with::<gossip_gloomers::nodes::Echo>(&mut ["?".to_owned()].into_iter());
        assert_eq!((warnings(&before).len(), warnings(&text_of(&echoes(&["after"]))).len()), (1, 1));
    };
    let Some(stderr) = stderr_of("", work) else { return };
    assert!(stderr.contains("\"after\"") && !stderr.contains("\"before\""), "{stderr}");
}

#[test]
fn a_panic_reaches_the_caller_after_the_node_the_warnings_and_the_seed_are_printed() {
    let work = || {
        let panic = std::panic::catch_unwind(|| text_of(&echoes(&["a", "panic"]))).expect_err("a panic");
        assert_eq!(panic.downcast_ref(), Some(&"the node's own message"));
        assert_eq!(warnings(&text_of(&echoes(&["b"]))).len(), 1);
    };
    let Some(stderr) = stderr_of("", work) else { return };
    assert!(stderr.contains("panicked: n0 at 2.000 s\nwarning: n1 at 1.000 s: "), "{stderr}");
    assert!(stderr.contains("\nseed 7: "), "{stderr}");
}

#[test]
fn a_failed_setup_prints_the_warnings_and_the_seed() {
    let work = || assert!(Simulation::of::<gossip_gloomers::nodes::Echo>().run(Workload::Broadcast).is_err());
    let Some(stderr) = stderr_of("", work) else { return };
    assert!(stderr.starts_with("aborted: n") && stderr.contains("\nseed 0: "), "{stderr}");
    assert!(warnings(&stderr)[0].contains("topology"), "{stderr}");
}

#[test]
fn the_report_of_a_program_has_its_crash_and_its_warnings() {
    if !binary::can_trace("the report of a program") {
        return;
    }
    let script = r#"read -r init; echo '{"src":"n0","dest":"c0","body":{"type":"init_ok","in_reply_to":1}}'
        read -r request; printf '%s\n' chatter 'warning: try 1' 'error: try 2' 'giving up' >&2; exit 3"#;
    let work = || {
        let simulation = Simulation::of_program("/bin/sh").arguments(["-c", script]).nodes(1);
        let text = text_of(&simulation.scenario(&plan(&["a"])).check_determinism(true));
        assert!(text.starts_with("n0 crashed after ") && text.contains("showed no difference"), "{text}");
        assert_matches!(warnings(&text)[..], [only] if only.ends_with(" s: try 1 (2 like this)"), "{text}");
    };
    let Some(stderr) = stderr_of("debug", work) else { return };
    assert_eq!(stderr.matches("n0 stderr: chatter").count(), 1, "{stderr}");
}

/// A record that bypasses `runtime/logging.rs` would be missing from reports. Simulated nodes have no event loop.
#[test]
fn the_runtime_logs_only_through_its_own_macros() {
    let mut paths = vec![Path::new(env!("REPOSITORY")).join("src/runtime")];
    while let Some(path) = paths.pop() {
        if path.file_stem().is_some_and(|name| name == "event_loop" || name == "tests") {
            continue;
        }
        paths.extend(path.read_dir().into_iter().flatten().map(|entry| entry.expect("readable").path()));
        let code = std::fs::read_to_string(&path).unwrap_or_default();
        let logs = ["error", "warn", "info", "debug"].iter().any(|level| code.contains(&format!("log::{level}!")));
        assert!(!logs || code.contains("logging as log"), "{}: add `use crate::logging as log;`", path.display());
    }
}

#[test]
fn a_simulation_names_each_built_in_node_by_a_path_that_users_can_import() {
    macro_rules! assert_printed_as_written {
        ($($node:ty),+) => {$(
            let written = format!("Simulation::of::<{}>().seed(0)", stringify!($node));
            assert_eq!(format!("{:?}", Simulation::of::<$node>()), written);
        )+};
    }
    assert_printed_as_written!(
        gossip_gloomers::nodes::Broadcast,
        gossip_gloomers::nodes::GSet,
        gossip_gloomers::nodes::LinKv,
        gossip_gloomers::nodes::ListAppend,
        gossip_gloomers::nodes::PnCounter,
        gossip_gloomers::nodes::echo::Echo,
        gossip_gloomers::nodes::g_counter::GCounter,
        gossip_gloomers::nodes::kafka::Kafka,
        gossip_gloomers::nodes::txn::Txn,
        gossip_gloomers::nodes::unique_ids::UniqueIds
    );
}
