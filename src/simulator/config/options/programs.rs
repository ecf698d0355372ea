//! The options for the user's programs, their disks, and the scenario.

use super::definition::Command::{Check, Regress, Swarm, Test};
use super::definition::{Group, OPTION, Printed, TestOption};
use super::values::{Refusal, each, one, parsed, set};
use crate::config::{ClientProgram, NodeSource, Server, TestConfig};
use crate::scenario::Scenario;

pub(super) const OPTIONS: &[TestOption] = &[
    TestOption {
        name: "bin",
        commands: &[Test, Swarm, Regress],
        value: Some("FILE"),
        help: "The node executable, which runs in a temporary folder",
        brief: Some("Your node"),
        default: Some("the built-in node"),
        example: "my node",
        read: |test, text| set(&mut test.subject, Ok(NodeSource::Program(text.into()))),
        show: |test| each(test.subject.program().map(std::path::Path::display)),
        ..OPTION
    },
    TestOption {
        name: "server",
        commands: &[Test, Swarm, Regress],
        value: Some("COMMAND"),
        needs: Some("ready"),
        excludes: Some("bin"),
        help: "A shell command that runs a server on each node, in place of --bin; it can use $NODE, $INDEX and $PEERS",
        example: "serve --name $NODE",
        read: |test, text| {
            let server = Server { command: text.to_owned(), ready: String::new(), peer: None };
            set(&mut test.subject, Ok(NodeSource::Server(server)))
        },
        show: |test| each(server(test).map(|server| &server.command)),
        ..OPTION
    },
    TestOption {
        name: "ready",
        commands: &[Test, Swarm, Regress],
        value: Some("PORT|COMMAND"),
        needs: Some("server"),
        help: "A TCP port that the server opens once it is ready, or a shell command that then succeeds",
        example: "6379",
        read: |test, text| server_mut(test).map_or(Ok(()), |server| set(&mut server.ready, Ok(text.to_owned()))),
        note: |test, _| server(test).is_none().then(|| "--ready has no effect without --server".to_owned()),
        show: |test| each(server(test).map(|server| &server.ready)),
        ..OPTION
    },
    TestOption {
        name: "peer",
        commands: &[Test, Swarm, Regress],
        value: Some("TEMPLATE"),
        needs: Some("server"),
        help: "How each node appears in the comma-separated list $PEERS, such as '$NODE:2380'",
        default: Some("$NODE"),
        example: "$NODE:2380",
        read: |test, text| server_mut(test).map_or(Ok(()), |server| set(&mut server.peer, Ok(Some(text.to_owned())))),
        note: |test, _| server(test).is_none().then(|| "--peer has no effect without --server".to_owned()),
        show: |test| each(server(test).and_then(|server| server.peer.as_ref())),
        ..OPTION
    },
    TestOption {
        name: "client",
        commands: &[Test, Swarm, Regress],
        value: Some("PROGRAM"),
        help: "A program that performs and reports the operations, on hosts of its own",
        default: Some("the built-in clients"),
        example: "my client",
        read: |test, text| set(&mut test.client, Ok(Some(ClientProgram { path: text.into(), arguments: Vec::new() }))),
        show: |test| each(test.client.iter().map(|client| client.path.display())),
        ..OPTION
    },
    TestOption {
        name: "client-arg",
        commands: &[Test, Swarm, Regress],
        value: Some("ARGUMENT"),
        is_repeatable: true,
        needs: Some("client"),
        help: "An argument for the client program; may be repeated",
        example: "--verbose",
        read: |test, text| {
            test.client.as_mut().expect("the option needs --client").arguments.push(text.to_owned());
            Ok(())
        },
        show: |test| each(test.client.iter().flat_map(|client| &client.arguments)),
        ..OPTION
    },
    TestOption {
        name: "checker",
        value: Some("PROGRAM"),
        commands: &[Test, Swarm, Check, Regress],
        group: Group::Verdict,
        help: "A program that checks the history too; it reads the operations on stdin and prints its verdict",
        example: "my checker",
        read: |test, text| set(&mut test.checker, Ok(Some(text.into()))),
        show: |test| each(test.checker.iter().map(|path| path.display())),
        ..OPTION
    },
    TestOption {
        name: "assertions",
        group: Group::Verdict,
        help: "Read the assertions that nodes and clients make with an Antithesis SDK, and fail the test if one is \
               violated",
        read: |test, text| set(&mut test.assertions, parsed(text)),
        show: |test| one(test.assertions),
        ..OPTION
    },
    TestOption {
        name: "durable",
        group: Group::Cluster,
        help: "Give each node a data folder (--data-dir) that survives when the node is killed; --durable=false gives \
               none",
        default: Some("on if built-in nodes are killed or have disk faults"),
        other_defaults: &[(Swarm, "on if built-in nodes have disk faults or a --client")],
        read: |test, text| set(&mut test.durable, parsed(text)),
        show: |test| one(test.durable),
        printed: Printed::If(|test| test.durable || test.has_disks_by_default()),
        ..OPTION
    },
    TestOption {
        name: "power-loss",
        group: Group::Faults,
        help: "Treat each kill as a power failure: a program may lose writes to its data folder that it has not synced",
        read: |test, text| set(&mut test.power_loss, parsed(text)),
        note: |test, _| {
            let note = "--power-loss has no effect on built-in nodes, for which every kill is already a power failure";
            (test.power_loss && !test.has_programs()).then(|| note.to_owned())
        },
        show: |test| one(test.power_loss),
        ..OPTION
    },
    TestOption {
        name: "damage-minority",
        group: Group::Faults,
        help: "Limit the nemesis's bit-flip, truncate and wipe to one minority of the nodes for the whole test",
        read: |test, text| set(&mut test.damages_minority, parsed(text)),
        note: |test, _| {
            let has_damage = test.nemesis.iter().any(|fault| fault.is_of_files());
            let note = "--damage-minority has no effect without bit-flip, truncate or wipe in --nemesis";
            (test.damages_minority && !has_damage).then(|| note.to_owned())
        },
        show: |test| one(test.damages_minority),
        ..OPTION
    },
    TestOption {
        name: "allow-exit",
        group: Group::Faults,
        help: "Let a node leave the test by exiting with status 0, as a server does that a client program removes",
        read: |test, text| set(&mut test.allows_exit, parsed(text)),
        show: |test| one(test.allows_exit),
        ..OPTION
    },
    SCENARIO,
];

/// A test does not know the path of its scenario, so the caller of [`TestConfig::command`] supplies it.
pub(super) const SCENARIO: TestOption = TestOption {
    name: "scenario",
    value: Some("FILE"),
    reads_file: true,
    group: Group::Faults,
    help: "File of faults and requests to inject at given times; a single test also takes a plan",
    example: "[[step]]\nat = \"0.01m\"\ndo = \"kill n1\"\n",
    read: |test, text| {
        let scenario = Scenario::parse(text, &test.nodes).map_err(Refusal::because)?.scenario;
        set(&mut test.scenario, Ok(scenario))
    },
    note: |test, text| Scenario::parse(text, &test.nodes).ok()?.warning,
    ..OPTION
};

const fn server(test: &TestConfig) -> Option<&Server> {
    if let NodeSource::Server(server) = &test.subject { Some(server) } else { None }
}

const fn server_mut(test: &mut TestConfig) -> Option<&mut Server> {
    if let NodeSource::Server(server) = &mut test.subject { Some(server) } else { None }
}
