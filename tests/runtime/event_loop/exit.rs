//! Tests what a node still sends when its input ends, or when a handler panics.

use std::cell::RefCell;
use std::fmt::Write as _;
use std::io::{Read as _, Seek as _, Write as _};
use std::os::fd::AsFd as _;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use gossip_gloomers::engine::{Engine, EngineConfig};
use gossip_gloomers::event_loop::{self, EXIT_GRACE};
use gossip_gloomers::logging::listener;
use gossip_gloomers::node::{Node, NodeContext, Peer, ReplyTo};
use gossip_gloomers::outbox::Outbox;
use gossip_gloomers::storage::Stored;
use gossip_gloomers::tasks::{Async, AsyncNode, Context, Result};
use gossip_gloomers::wire::Serde;
use serde_json::json;
use test_support::host::{init, line};
use test_support::protocol;

const NAP: Duration = Duration::from_millis(20);

#[derive(serde::Deserialize)]
#[serde(rename_all = "snake_case")]
enum Request {
    Ping,
    /// Replies after [`NAP`].
    Nap,
    /// Replies long after [`EXIT_GRACE`].
    Hibernate,
    Ignore,
    /// Replies, and sends a message to n1.
    Tell,
    /// Replies, and then sends a message to n1 every millisecond.
    Tick,
    /// Replies, and stores a record.
    Store,
    /// Replies, and leaves a panic to a timer or a task.
    Defer,
    /// Panics in the middle of its reply.
    Panic,
}

struct Bomb;

impl serde::Serialize for Bomb {
    fn serialize<S: serde::Serializer>(&self, _: S) -> Result<S::Ok, S::Error> {
        panic!("the bug")
    }
}

#[derive(Debug)]
struct WithCallbacks;

#[derive(Debug, Clone, Copy)]
enum Timer {
    Reply(ReplyTo),
    Tick,
    Panic,
}

impl Node for WithCallbacks {
    type Request<'a> = Serde<Request>;
    type Timer = Timer;
    type Call = !;
    type Options = ();

    fn start(_: &NodeContext<'_, ()>, _: &mut Outbox<Self>) -> Self {
        Self
    }

    fn on_request(&mut self, from: ReplyTo, Serde(request): Serde<Request>, out: &mut Outbox<Self>) {
        match request {
            Request::Ping => {}
            Request::Nap => return out.arm(NAP, Timer::Reply(from)),
            Request::Hibernate => return out.arm(1000 * EXIT_GRACE, Timer::Reply(from)),
            Request::Ignore => return,
            Request::Tell => out.send(Peer::at(1), "news").end(),
            Request::Tick => self.on_timer(Timer::Tick, out),
            Request::Store => out.persist(b"record"),
            Request::Defer => out.arm(Duration::ZERO, Timer::Panic),
            Request::Panic => return out.reply(from, "ok").field("value", Bomb).end(),
        }
        out.reply(from, "ok").end();
    }

    fn on_timer(&mut self, timer: Timer, out: &mut Outbox<Self>) {
        match timer {
            Timer::Reply(to) => out.reply(to, "ok").end(),
            Timer::Tick => {
                out.send(Peer::at(1), "tick").end();
                out.arm(Duration::from_millis(1), Timer::Tick);
            }
            Timer::Panic => panic!("the bug"),
        }
    }
}

#[derive(Default)]
struct WithTasks;

impl AsyncNode for WithTasks {
    type Request = Request;

    async fn handle(node: &Context<Self>, request: Request) -> Result {
        #[derive(serde::Serialize)]
        #[serde(rename_all = "snake_case")]
        enum Reply {
            Ok { value: Bomb },
        }
        match request {
            Request::Ping => {}
            Request::Nap => node.sleep(NAP).await,
            Request::Hibernate => node.sleep(1000 * EXIT_GRACE).await,
            Request::Ignore => return Ok(()),
            Request::Tell => node.send(Peer::at(1), json!({"type": "news"})),
            Request::Tick => node.spawn(async |node| {
                loop {
                    node.send(Peer::at(1), json!({"type": "tick"}));
                    node.sleep(Duration::from_millis(1)).await;
                }
            })?,
            Request::Store => node.persist(b"record"),
            Request::Defer => node.spawn(async |_| panic!("the bug"))?,
            Request::Panic => return node.reply(Reply::Ok { value: Bomb }),
        }
        node.reply(json!({"type": "ok"}))
    }
}

thread_local! {
    static LOG: RefCell<String> = const { RefCell::new(String::new()) };
}

#[derive(Debug)]
struct Outcome {
    /// The `in_reply_to` of each reply.
    replies: Vec<i64>,
    /// The types of the other messages.
    messages: Vec<String>,
    log: String,
    has_panicked: bool,
}

/// Returns `init` with the `msg_id` 1, followed by requests from n1 whose `msg_id`s start at 2.
fn input(requests: &[&str]) -> String {
    let request = |(kind, id)| line("n1", "n0", &format!(r#"{{"type":"{kind}","msg_id":{id}}}"#));
    init("c0", "n0", &["n0", "n1"]) + &requests.iter().zip(2..).map(request).collect::<String>()
}

/// Runs a node on a file, which the event loop reads in one batch.
fn run<N: Node<Options = ()>>(input: &str, is_durable: bool) -> Outcome {
    let config = EngineConfig { incarnation: 1, seed: 1, options: () };
    let mut node = if is_durable { Engine::<N>::durable(config, Stored::default()) } else { Engine::new(config) };
    let mut stdin = tempfile::tempfile().expect("create a file");
    let mut stdout = tempfile::tempfile().expect("create a file");
    stdin.write_all(input.as_bytes()).expect("write the input");
    stdin.rewind().expect("rewind the input");

    let _ = listener::replace(Some(|_, text| LOG.with_borrow_mut(|log| writeln!(log, "{text}").expect("a String"))));
    let served = catch_unwind(AssertUnwindSafe(|| event_loop::serve(stdin.as_fd(), stdout.as_fd(), &mut node)));
    let has_panicked = served.is_err();
    if let Ok(result) = served {
        result.expect("the event loop succeeds");
    }

    let mut output = Vec::new();
    stdout.rewind().expect("rewind the output");
    stdout.read_to_end(&mut output).expect("read the output");
    let sent = protocol::messages(&output);
    let others = sent.iter().filter(|message| message.integer("in_reply_to").is_none());
    Outcome {
        replies: sent.iter().filter_map(|message| message.integer("in_reply_to")).collect(),
        messages: others.map(|message| message.kind().to_owned()).collect(),
        log: LOG.take(),
        has_panicked,
    }
}

/// Runs both kinds of node at the same time.
fn both(input: &str, is_durable: bool) -> [Outcome; 2] {
    std::thread::scope(|scope| {
        let with_tasks = scope.spawn(|| run::<Async<WithTasks>>(input, is_durable));
        [run::<WithCallbacks>(input, is_durable), with_tasks.join().expect("the run succeeds")]
    })
}

#[test]
fn requests_in_progress_get_their_replies_after_the_input_has_ended() {
    for outcome in both(&input(&["nap", "ping", "nap"]), false) {
        assert_eq!((outcome.replies, &*outcome.log), (vec![1, 3, 2, 4], ""));
    }
}

#[test]
fn a_rejected_request_does_not_hide_one_of_many_requests_in_progress() {
    let requests = [&["nap"; 100][..], &["hibernate", "unknown"]].concat();
    for outcome in both(&input(&requests), false) {
        assert_eq!(outcome.replies.len(), requests.len());
        assert!(outcome.log.ends_with("without a reply to 1 request\n"), "{}", outcome.log);
    }
}

#[test]
fn a_request_that_outlasts_the_grace_period_is_named_in_the_log() {
    let log = "stdin has ended, so the node exits without a reply to 1 request (msg_id 2 from \"n1\")\n";
    for outcome in both(&input(&["hibernate", "nap", "tick"]), false) {
        assert_eq!((outcome.replies, &*outcome.log), (vec![1, 4, 3], log));
    }
}

#[test]
fn periodic_work_does_not_delay_the_exit() {
    // One wake-up handles the file, and one more finds its end.
    for outcome in both(&input(&["tick", "ping", "unknown"]), false) {
        assert!(outcome.messages.len() <= 2, "{outcome:?}");
    }
    let outcome = run::<Async<WithTasks>>(&input(&["tick", "ignore"]), false);
    assert!(outcome.messages.len() <= 2, "{outcome:?}");
    assert_eq!(outcome.log, "a handler of \"ignore\" ended without a reply\n");
}

#[test]
fn messages_that_were_held_back_leave_when_the_input_ends() {
    for outcome in both(&input(&["tell"]), false) {
        assert_eq!(outcome.messages, ["news"]);
    }
}

#[test]
fn messages_that_still_wait_for_init_are_mentioned_in_the_log() {
    let outcome = run::<WithCallbacks>(&line("n1", "n0", r#"{"type":"ping"}"#), false);
    assert_eq!(outcome.log, "stdin has ended without an init message, so no message was handled\n");
}

#[test]
fn the_replies_before_a_panic_leave_unless_they_may_depend_on_an_unsynced_record() {
    for (requests, is_durable, replies) in [
        (&["ping", "panic", "ping"][..], false, &[1, 2][..]),
        (&["ping", "store", "panic"], false, &[1, 2, 3]),
        (&["ping", "defer"], false, &[1, 2, 3]),
        (&["ping", "panic"], true, &[1, 2]),
        (&["ping", "store", "ping", "panic"], true, &[1, 2]),
    ] {
        for outcome in both(&input(requests), is_durable) {
            assert!(outcome.has_panicked && outcome.replies == replies, "{requests:?}, {is_durable}: {outcome:?}");
        }
    }
}

#[test]
fn with_storage_a_reply_does_not_leave_if_a_timer_or_a_task_could_still_have_stored_its_record() {
    for requests in [&["defer"][..], &["defer", "panic"]] {
        for outcome in both(&input(requests), true) {
            assert!(outcome.has_panicked && !outcome.replies.contains(&2), "{requests:?}: {outcome:?}");
        }
    }
}
