//! The adds of a counter on seq-kv, built on the `maelstrom-node` crate. It installs no logger and sets no timeouts.

use std::sync::Arc;

use async_trait::async_trait;
use maelstrom::kv::{KV as _, seq_kv};
use maelstrom::protocol::Message;
use maelstrom::{Node, Result, Runtime, done};
use tokio_context::context::Context;

#[derive(serde::Deserialize)]
struct Add {
    delta: i64,
}

const CREATE_IF_MISSING: bool = true;

struct Counter;

#[async_trait]
impl Node for Counter {
    async fn process(&self, runtime: Runtime, request: Message) -> Result<()> {
        if request.get_type() != "add" {
            return done(runtime, request);
        }
        let Add { delta } = request.body.as_obj()?;
        let store = seq_kv(runtime.clone());
        let (_, mut calls) = Context::new();
        loop {
            // A failed read counts as a missing key. If the total is not zero, the swap fails and the loop retries.
            let old: i64 = store.get(calls.spawn_ctx(), "total".to_owned()).await.unwrap_or(0);
            let swapped =
                store.cas(calls.spawn_ctx(), "total".to_owned(), old, old + delta, CREATE_IF_MISSING).await.is_ok();
            if swapped {
                return runtime.reply_ok(request).await;
            }
        }
    }
}

fn main() -> Result<()> {
    tokio::runtime::Runtime::new()?.block_on(async { Runtime::new().with_handler(Arc::new(Counter)).run().await })
}
