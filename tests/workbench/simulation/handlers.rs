//! Tests nodes defined by a single handler function: their replies, their messages to peers, and the requests they
//! reject.

use std::time::Duration;

use gossip_gloomers::simulation::{Cluster as _, SimulatedCluster, Simulation, Workload};
use gossip_gloomers::wire::ErrorCode;
use gossip_gloomers::{Handle, requests};
use test_support::protocol::{self, SentMessage};

requests! {
    enum Request<'a> {
        "tell" => Tell { to: &'a str, count: u32 },
        "told" => Told { count: u32 },
        "total" => Total {},
    }
}

/// Returns a handler that sums the counts in `told` messages from its peers. A `tell` request makes it send `told` to
/// one peer or to all of them.
fn counter() -> impl FnMut(Request, &mut Handle) + Clone {
    let mut total = 0;
    move |request, node| match request {
        Request::Tell { to: "all", count } => {
            node.others().for_each(|peer| node.send(peer, "told").field("count", count).end());
            node.reply("tell_ok").end();
        }
        Request::Tell { to, count } => match node.peer(to) {
            Some(peer) => {
                node.send(peer, "told").field("count", count).end();
                node.reply("tell_ok").end();
            }
            None => node.reply_error(ErrorCode::NODE_NOT_FOUND, to),
        },
        Request::Told { count } => {
            assert_ne!(node.sender(), node.peer(node.id()), "a node must not send to itself");
            total += if node.sender().is_some() { count } else { 0 };
            node.reply("told_ok").end();
        }
        Request::Total {} => {
            let id = node.id().to_owned();
            node.reply("total_ok").field("of", id).field("total", total).end();
        }
    }
}

/// Delivers a message to a node and returns everything that the node sends in response.
fn deliver(cluster: &mut SimulatedCluster, node: usize, src: &str, body: &str) -> Vec<SentMessage> {
    cluster.deliver(node, format!("{{\"src\":{src:?},\"dest\":\"n{node}\",\"body\":{{{body}}}}}\n").as_bytes());
    let mut output = Vec::new();
    let mut on_line = |from, _, line: &[u8]| {
        assert_eq!(from, node);
        output.extend_from_slice(line);
        output.push(b'\n');
    };
    let until = cluster.now() + Duration::from_millis(1);
    cluster.wait(Some(until), &mut on_line).expect("the simulation is not interrupted");
    protocol::messages(&output)
}

/// Returns a cluster of three initialized nodes.
fn started() -> SimulatedCluster {
    let mut cluster = Simulation::of_handler::<Request>(counter()).nodes(3).cluster().expect("valid options");
    for node in 0..3 {
        cluster.start(node).expect("a simulated process starts");
        let init = format!(r#""type":"init","msg_id":1,"node_id":"n{node}","node_ids":["n0","n1","n2"]"#);
        assert_eq!(deliver(&mut cluster, node, "c0", &init)[0].kind(), "init_ok");
    }
    cluster
}

#[test]
fn a_handler_replies_and_sends_to_the_nodes_it_names() {
    let mut cluster = started();
    let sent = deliver(&mut cluster, 1, "c1", r#""type":"tell","to":"all","count":3,"msg_id":2"#);
    let to = |dest: &str| sent.iter().find(|message| message.dest == dest).expect("a message was sent to dest");
    assert_eq!((sent.len(), to("c1").kind(), to("c1").integer("in_reply_to")), (3, "tell_ok", Some(2)));
    assert_eq!((to("n0").kind(), to("n2").integer("count")), ("told", Some(3)));
    let sent = deliver(&mut cluster, 1, "c1", r#""type":"tell","to":"n2","count":4,"msg_id":3"#);
    assert_eq!(sent.iter().map(|message| &*message.dest).collect::<Vec<_>>(), ["n2", "c1"]);
    let sent = deliver(&mut cluster, 1, "c1", r#""type":"tell","to":"n7","count":4,"msg_id":4"#);
    assert_eq!((sent.len(), sent[0].code()), (1, Some(1)), "{sent:?}");
}

#[test]
fn each_node_has_its_own_state_which_a_restart_resets() {
    let mut cluster = started();
    assert_eq!(deliver(&mut cluster, 0, "n1", r#""type":"told","count":5"#), [], "no reply was expected");
    assert_eq!(deliver(&mut cluster, 0, "c1", r#""type":"told","count":5,"msg_id":2"#)[0].kind(), "told_ok");
    let mut total = |node| deliver(&mut cluster, node, "c1", r#""type":"total","msg_id":3"#).remove(0);
    assert_eq!((total(0).integer("total"), total(1).integer("total")), (Some(5), Some(0)));
    assert_eq!(total(2).body["of"], "n2");
    let mut cluster = started();
    deliver(&mut cluster, 0, "n1", r#""type":"told","count":5"#);
    cluster.start(0).expect("the node restarts");
    deliver(&mut cluster, 0, "c0", r#""type":"init","msg_id":1,"node_id":"n0","node_ids":["n0"]"#);
    let total = deliver(&mut cluster, 0, "c1", r#""type":"total","msg_id":3"#).remove(0);
    assert_eq!(total.integer("total"), Some(0));
}

#[test]
fn unknown_and_malformed_requests_get_an_error_reply() {
    let mut cluster = started();
    for (body, code) in
        [(r#""type":"ask""#, 10), (r#""type":"tell","to":"n2""#, 12), (r#""type":"told","count":"x""#, 12)]
    {
        let sent = deliver(&mut cluster, 0, "c1", &format!(r#"{body},"msg_id":2"#));
        assert_eq!((sent.len(), sent[0].code()), (1, Some(code)), "{body}: {sent:?}");
    }
}

#[test]
fn a_handler_simulation_is_checked_and_reports_how_to_reproduce_it() {
    let simulation = Simulation::of_handler::<Request>(counter()).nodes(2).time_limit(Duration::from_secs(2)).seed(7);
    let report = simulation.run(Workload::Echo).expect("a valid configuration");
    assert!(!report.is_valid());
    let calls = "handlers::counter::{{closure}}).nodes(2).time_limit(2s).seed(7)";
    assert!(format!("{report:?}").contains(calls), "{report:?}");
    let rejected = simulation.arguments(["--fast"]).run(Workload::Echo).expect_err("a handler has no options");
    assert!(rejected.to_string().contains("--fast"), "{rejected}");
}
