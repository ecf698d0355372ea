//! The warnings about ended loops, replaced error codes, useless policies and missing replies.

use gossip_gloomers::prelude::*;
use gossip_gloomers::wire::MAX_QUOTE;
use serde_json::{Value, json};
use test_support::host::{Host, init, line};

use super::{AsyncHost as _, Message, SECOND, Scripted, Scripts as _, TestNode, done, failure, logged, n1, reply, run};

/// Sleeps at one place, then `rounds` times at two others, and then fails with a timeout.
async fn sleep_and_fail(node: &Context<Scripted>, rounds: u32) -> Result {
    node.sleep(SECOND).await;
    for _ in 0..rounds {
        node.sleep(SECOND).await;
        node.sleep_until(node.now()).await;
    }
    for _ in 0..3 {
        node.timeout(SECOND, async {}).await?;
    }
    Ok(node.call(n1(), SECOND, Message::Ping).await?)
}

#[test]
fn a_task_of_a_request_counts_as_a_loop_only_if_it_has_slept_twice_at_one_place() {
    for (is_spawned, rounds) in [(true, 1), (true, 2), (true, 5), (false, 1), (false, 2)] {
        let (mut host, _) = run(async move |node| {
            node.reply(done(1))?;
            if is_spawned {
                return node.spawn(async move |node| sleep_and_fail(node, rounds).await);
            }
            sleep_and_fail(node, rounds).await
        });
        let log = logged(|| drop(host.advance(10 * SECOND)));
        assert!(log.len() == 1 && log[0].contains(file!()), "{log:?}");
        assert_eq!(log[0].starts_with("a task ended for good"), rounds > 1, "{log:?}");
    }
}

#[test]
fn a_task_that_starts_with_the_node_counts_as_a_loop_after_one_sleep() {
    #[derive(Default)]
    struct Ticking;

    async fn fail_later(node: &Context<Ticking>, text: &'static str) -> Result {
        node.sleep(SECOND).await;
        Err(text)?
    }

    impl AsyncNode for Ticking {
        type Request = ();

        fn start(node: &Context<Self>, _: &NodeContext<'_, ()>) -> Result {
            node.spawn(async |node| Ok(node.call(n1(), SECOND, Message::Ping).await?))?;
            node.spawn(async |node| node.spawn(async |node| fail_later(node, "a short task").await))?;
            node.spawn(async |node| fail_later(node, "the first round").await)
        }

        async fn handle(_: &Context<Self>, (): ()) -> Result {
            Ok(())
        }
    }

    let mut log = logged(|| {
        let mut host = Host::<Async<Ticking>>::new();
        host.deliver(&init("c0", "n0", &["n0", "n1"]));
        host.advance(2 * SECOND);
    });
    assert_eq!(log.len(), 3, "{log:?}");
    log.retain(|line| line.starts_with("a task ended for good"));
    assert!(log.len() == 1 && log[0].contains("the first round"), "{log:?}");
}

#[test]
fn a_replaced_code_gets_one_warning_for_each_place_unless_the_request_keeps_its_codes() {
    let mut host = TestNode::started();
    for place in ["forward", "call", "own"] {
        for (keeps, code, warnings) in [(true, 22, 0), (false, 13, 1), (false, 13, 0), (true, 22, 0)] {
            let sent = host.run(async move |node| {
                if keeps {
                    node.keep_error_codes();
                }
                node.state(|state| state.0.push(1));
                if place == "forward" {
                    return node.forward(n1(), SECOND, Message::Ping).await;
                }
                let result = node.call::<()>(n1(), SECOND, Message::Ping).await;
                if place == "call" {
                    result?;
                }
                Err(ErrorCode::PRECONDITION_FAILED)?
            });
            let log = logged(|| assert_eq!(reply(&host.respond(&sent[0], failure(22))).code(), Some(code), "{place}"));
            assert_eq!(log.len(), warnings, "{place}: {log:?}");
            assert!(log.iter().all(|line| line.contains(file!()) && line.contains("13 instead of 22")), "{log:?}");
        }
    }
}

#[test]
fn a_policy_that_can_never_retry_gets_one_warning() {
    let mut host = TestNode::started();
    for (ms, warnings) in [(501, 0), (500, 1), (300, 0)] {
        let policy = Policy { timeout: Duration::from_millis(ms), ..Policy::FOREVER };
        let log = logged(|| {
            host.run(async move |node| Ok(node.call_with_retry(n1(), policy, Message::Ping).await?));
            // A policy is the only way to set the timeout of a store, so its user may want no retry.
            host.run(async move |node| Ok(node.write(LIN_KV.with_policy(policy), 1, 2).await?));
        });
        assert!(log.len() == warnings && log.iter().all(|line| line.contains("`Policy::within`")), "{log:?}");
    }
}

/// A node that starts slowly and never replies.
#[derive(Default)]
struct Silent;

impl AsyncNode for Silent {
    type Request = Value;

    async fn init(node: &Context<Self>) -> Result {
        node.sleep(SECOND).await;
        Ok(())
    }

    async fn handle(node: &Context<Self>, request: Value) -> Result {
        match request["type"].as_str() {
            Some("sleep") => node.sleep(SECOND).await,
            Some("hang") => std::future::pending().await,
            Some("send") => node.send_with_retry(n1(), Message::Ping)?,
            _ => {}
        }
        Ok(())
    }
}

#[test]
fn the_warning_of_a_missing_reply_names_the_type_of_the_request() {
    let mut host = Host::<Async<Silent>>::new();
    host.deliver(&init("c0", "n0", &["n0", "n1"]));
    for kind in ["during_init", "ignore", "sleep", "hang", "send", &"x".repeat(MAX_QUOTE + 1), "two\nlines"] {
        let log = logged(|| {
            host.deliver(&line("c1", "n0", &json!({"type": kind, "msg_id": 1}).to_string()));
            host.advance(5 * SECOND);
        });
        let problem = if kind == "hang" { "has not replied in time" } else { "ended without a reply" };
        let expected = format!("a handler of {:?} {problem}", &kind[..kind.len().min(MAX_QUOTE)]);
        assert!(log.len() == 1 && log[0].starts_with(&expected), "{expected}: {log:?}");
    }
}
