//! A task tries to keep a reference to the state while it waits.

use gossip_gloomers::tasks::Context;

pub async fn add(node: &Context<u32>) {
    let total = node.state(|total| total);
    node.sleep(std::time::Duration::ZERO).await;
    *total += 1;
}

fn main() {}
