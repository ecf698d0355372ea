//! A grow-only set that survives kills. Each node stores the elements of its own clients, and sends its whole set to
//! the other nodes twice a second.

use std::collections::BTreeSet;

use gossip_gloomers::prelude::*;

/// A snapshot replaces the log each time that the node has stored this many records.
const SNAPSHOT_EVERY: usize = 10;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Request {
    Add { element: i64 },
    Read,
    Merge { elements: BTreeSet<i64> },
}

#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum Reply<'a> {
    AddOk,
    ReadOk { value: &'a BTreeSet<i64> },
}

/// A record adds elements, and a snapshot is a record with all of them.
type Record = BTreeSet<i64>;

#[derive(Default)]
struct Set {
    elements: BTreeSet<i64>,
    records: usize,
}

impl AsyncNode for Set {
    type Request = Request;

    const STORES: bool = true;

    fn start(node: &Context<Self>, init: &NodeContext<'_, ()>) -> Result {
        for record in init.stored.replay_json::<Record>()? {
            node.state(|set| set.elements.extend(record));
        }
        node.every(Duration::from_millis(500), gossip)
    }

    async fn handle(node: &Context<Self>, request: Request) -> Result {
        match request {
            Request::Add { element } => node.state(|set| {
                set.elements.insert(element);
                set.records += 1;
                match set.records % SNAPSHOT_EVERY {
                    0 => node.persist_snapshot_json(&set.elements),
                    _ => node.persist_json(Record::from([element])),
                }
                node.reply(Reply::AddOk)
            }),
            Request::Read => node.read_state(|set| node.reply(Reply::ReadOk { value: &set.elements })),
            Request::Merge { elements } => {
                node.state(|set| set.elements.extend(elements));
                Ok(())
            }
        }
    }
}

async fn gossip(node: &Context<Set>) -> Result {
    let merge = Request::Merge { elements: node.read_state(|set| set.elements.clone()) };
    for peer in node.others() {
        node.send(peer, &merge);
    }
    Ok(())
}

fn main() -> ExitCode {
    Set::main()
}

#[cfg(test)]
mod tests {
    use gossip_gloomers::simulation::{Fault, Simulation, Workload};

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
