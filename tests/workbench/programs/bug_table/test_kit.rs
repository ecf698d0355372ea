//! The test kit's column of the table: a lost value in a Rust node, with the tests that the Python program has saved.

use std::collections::BTreeSet;

use gossip_gloomers::prelude::*;
use gossip_gloomers::simulation::Simulation;
use serde_json::json;
use test_support::binary::can_trace_python;
use test_support::run::Outcome;

use super::{BUGS, Checkout};

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Request {
    Broadcast { message: i64 },
    News { message: i64 },
    Read,
    Topology,
}

/// Sends each value to its peers after `DELAY_MS`, and again until they acknowledge it if it is `FIXED`.
#[derive(Default)]
struct Sender<const FIXED: bool, const DELAY_MS: u64>(BTreeSet<i64>);

impl<const FIXED: bool, const DELAY_MS: u64> AsyncNode for Sender<FIXED, DELAY_MS> {
    type Request = Request;

    async fn handle(node: &Context<Self>, request: Request) -> Result {
        match request {
            Request::Broadcast { message } => {
                node.state(|seen| seen.0.insert(message));
                for peer in node.others() {
                    node.spawn(async move |node| {
                        node.sleep(Duration::from_millis(DELAY_MS)).await;
                        let timeout = Duration::from_secs(1);
                        while node.call::<()>(peer, timeout, Request::News { message }).await.is_err() && FIXED {}
                        Ok(())
                    })?;
                }
                node.reply(json!({"type": "broadcast_ok"}))
            }
            Request::News { message } => {
                node.state(|seen| seen.0.insert(message));
                node.reply(json!({"type": "news_ok"}))
            }
            Request::Read => node.reply(node.read_state(|seen| json!({"type": "read_ok", "messages": seen.0}))),
            Request::Topology => node.reply(json!({"type": "topology_ok"})),
        }
    }
}

#[test]
fn the_test_kit_fails_a_saved_test_until_the_fix_with_or_without_a_timer() {
    fn verdicts<A: AsyncNode + 'static>(checkout: &Checkout) -> String {
        let kept = checkout.folder.path().join("kept");
        let report = Simulation::of::<Async<A>>().regress(kept).expect("the folder has tests").to_string();
        let verdicts = ["passed", "failed", "unknown"].into_iter();
        verdicts.filter(|verdict| report.lines().any(|line| line.starts_with(verdict))).collect()
    }

    if !can_trace_python("the table of bugs") {
        return;
    }
    let checkout = &Checkout::with_saved_tests(&BUGS[0]);
    assert_eq!([verdicts::<Sender<false, 0>>(checkout), verdicts::<Sender<false, 1000>>(checkout)], ["failed"; 2]);
    assert_eq!([verdicts::<Sender<true, 0>>(checkout), verdicts::<Sender<true, 1000>>(checkout)], ["passed"; 2]);
    // The built-in node would pass.
    let Outcome { status, text, .. } = super::run(checkout.folder.path(), "gloomers regress kept");
    assert!(status == 254 && super::mentions(&text, "saved with --bin"), "{text}");
}
