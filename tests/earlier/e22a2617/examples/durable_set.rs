//! A grow-only set that survives kills. Each node stores the elements of its own clients, and sends its whole set to
//! the other nodes twice a second.

use std::collections::BTreeSet;
use std::time::Duration;

use gossip_gloomers::node::NodeContext;
use gossip_gloomers::tasks::{self, AsyncNode, Context, Result};

#[derive(serde::Deserialize, serde::Serialize)]
#[serde(rename_all = "snake_case")]
enum Request {
    Add { element: i64 },
    Read,
    Merge { elements: BTreeSet<i64> },
}

#[derive(serde::Serialize)]
#[serde(rename_all = "snake_case")]
enum Reply<'a> {
    AddOk,
    ReadOk { value: &'a BTreeSet<i64> },
}

#[derive(Default)]
struct Set(BTreeSet<i64>);

impl AsyncNode for Set {
    type Request = Request;

    const STORES: bool = true;

    fn start(node: &Context<Self>, init: &NodeContext<'_, ()>) -> Result {
        for record in init.stored.records() {
            let element = i64::from_le_bytes(record.try_into()?);
            node.state(|set| set.0.insert(element));
        }
        node.spawn(gossip)
    }

    async fn handle(node: &Context<Self>, request: Request) -> Result {
        match request {
            Request::Add { element } => {
                node.state(|set| set.0.insert(element));
                node.persist(&element.to_le_bytes());
                node.reply(Reply::AddOk)
            }
            Request::Read => node.state(|set| node.reply(Reply::ReadOk { value: &set.0 })),
            Request::Merge { elements } => {
                node.state(|set| set.0.extend(elements));
                Ok(())
            }
        }
    }
}

async fn gossip(node: &Context<Set>) -> Result {
    loop {
        node.sleep(Duration::from_millis(500)).await;
        let merge = Request::Merge { elements: node.state(|set| set.0.clone()) };
        node.others().for_each(|peer| node.send(peer, &merge));
    }
}

fn main() -> std::process::ExitCode {
    tasks::main::<Set>()
}

#[cfg(all(test, feature = "workbench"))]
mod tests {
    use gossip_gloomers::simulation::{Fault, Simulation, Workload};
    use gossip_gloomers::tasks::Async;

    use super::*;

    #[test]
    fn no_element_is_lost_to_partitions_or_kills() {
        let simulation = Simulation::of_durable::<Async<Set>>().nodes(3).rate(20.0).time_limit(Duration::from_secs(10));
        let simulation = simulation.faults(&[Fault::Partition, Fault::Kill], Duration::from_secs(1));
        for seed in 0..5 {
            let report = simulation.clone().seed(seed).run(Workload::GSet).expect("the options are valid");
            assert!(report.is_valid(), "{report:?}");
        }
    }
}
