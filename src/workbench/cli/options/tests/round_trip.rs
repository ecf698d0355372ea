//! Checks that every command that gloomers prints for a test parses back to the same test.

use std::ffi::OsString;

use gossip_gloomers_checker::check::{Availability, txn};
use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::cluster::can_trace;
use gossip_gloomers_simulator::config::options::{self, TestOption};
use gossip_gloomers_simulator::nemesis::Fault;
use gossip_gloomers_simulator::network::jitter::Jitter;
use gossip_gloomers_simulator::network::{Delivery, Latency, Shape};
use gossip_gloomers_simulator::runner::{ClientProgram, NodeSource, Rules, Server, TestConfig};
use gossip_gloomers_simulator::scenario::Scenario;
use gossip_gloomers_simulator::workload::WorkloadKind;
use gossip_gloomers_simulator::workload::topology::Topology;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};

use crate::cli::options::{TestOptions, read};
use crate::cli::{ReportingCommand, Subcommands, command};
use crate::swarm::Swarm;

/// Strings that a list parser, an option parser or a shell might split or misinterpret.
const AWKWARD: [&str; 9] = ["a", "n7", "a,b", " padded ", "-x", "--seed", "it's", "$HOME `id`", "é=1"];

/// Formats a test as a command, splits the command with a real shell, and parses the arguments as `gloomers` does.
fn read_back(config: &TestConfig) -> TestConfig {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let file = (!config.scenario.is_empty()).then(|| folder.path().join("a scenario.toml"));
    if let Some(file) = &file {
        std::fs::write(file, config.scenario.to_toml()).expect("the write succeeds");
    }
    let printed = config.command(file.as_deref()).to_string();

    let options = match command(&split_with_shell(&printed)) {
        Ok(Subcommands::Reporting(ReportingCommand::Test(arguments))) => read(&arguments),
        Ok(other) => panic!("{printed}: {other:?}"),
        Err(rejection) => Err(rejection),
    };
    options.unwrap_or_else(|rejection| panic!("{printed}: {rejection}")).config
}

/// Returns the arguments that a real shell passes to `gloomers` for a command line.
fn split_with_shell(line: &str) -> Vec<OsString> {
    // A shell function stands in for the program, and prints a NUL after each argument.
    let script = format!("gloomers() {{ printf '%s\\0' \"$@\"; }}; {line}");
    let output = std::process::Command::new("/bin/sh").args(["-c", &script]).output().expect("a shell");
    String::from_utf8(output.stdout).expect("valid text").split_terminator('\0').map(Into::into).collect()
}

/// Resets the nemesis interval of a test without faults, because its command does not have the interval.
fn without_unused_interval(mut config: TestConfig) -> TestConfig {
    if config.nemesis.is_empty() {
        config.nemesis_interval = TestConfig::default().nemesis_interval;
    }
    config
}

/// Adapts the faults and the options of a generated test to its clock and its nodes.
fn without_conflicts(mut config: TestConfig) -> TestConfig {
    config.nemesis.retain(|fault| !fault.is_of_files() && !fault.is_of_clients());
    if !config.virtual_time {
        config.nemesis.retain(|fault| !fault.is_virtual());
        config.power_loss = false;
        config.jitter = Jitter::None;
        config.processors = 1;
    }

    let can_store = config.subject != NodeSource::Builtin || config.workload.has_durable_node();
    if can_store {
        config.durable |= config.nemesis.iter().any(|fault| fault.is_of_disks());
    } else {
        config.nemesis.retain(|fault| !fault.is_of_disks());
        config.durable = false;
    }
    without_unused_interval(config)
}

prop_compose! {
    /// Generates the workload, the nodes and the load of a test. The nodes are built in if programs cannot be traced.
    fn cluster()(
        workload in select(&WorkloadKind::MAELSTROM[..]),
        program in proptest::option::of((select(&AWKWARD[..]), subsequence(&AWKWARD[..], 0..3))),
        nodes in prop_oneof![
            (1_usize..6).prop_map(TestConfig::numbered_nodes),
            subsequence(&AWKWARD[..], 1..4).prop_map(|names| names.into_iter().map(str::to_owned).collect()),
        ],
        (threads_per_node, extra_threads) in select(&[(1, 0), (2, 0), (4, 0), (1, 1)][..]),
        rate in prop_oneof![Just(0.0), 0.0..2000.0],
        seconds in 2_u64..1000,
        init_timeout_ns in prop_oneof![Just(10_000_000_000), 1_u64..100_000_000_000],
        client_timeout_ns in proptest::option::of(1_000_000_u64..100_000_000_000),
        warm_up_ns in prop_oneof![Just(0), 1_u64..2_000_000_000],
        (key_count, max_txn_length, max_writes_per_key) in (1_u64..12, 1_u64..6, 15_u64..18),
        seed: u64,
    ) -> TestConfig {
        let program = if can_trace().is_ok() { program } else { None };
        TestConfig {
            workload,
            subject: program.as_ref().map_or(NodeSource::Builtin, |(path, _)| NodeSource::Program(path.into())),
            arguments: program.into_iter().flat_map(|(_, arguments)| arguments).map(str::to_owned).collect(),
            concurrency: threads_per_node * nodes.len() + extra_threads,
            nodes,
            rate,
            time_limit: Duration::from_secs(seconds),
            init_timeout: Duration::from_nanos(init_timeout_ns),
            client_timeout: client_timeout_ns.map(Duration::from_nanos),
            warm_up: Duration::from_nanos(warm_up_ns),
            key_count,
            max_txn_length,
            max_writes_per_key,
            seed,
            ..TestConfig::default()
        }
    }
}

fn probability() -> impl Strategy<Value = f64> {
    prop_oneof![Just(0.0), 0.0..=1.0]
}

prop_compose! {
    /// Generates a test without client programs. Options that would conflict are turned off.
    fn config()(
        cluster in cluster(),
        (mean_ms, shape) in (0_u64..4, select(&[Shape::Constant, Shape::Uniform, Shape::Exponential][..])),
        (is_free, (_, topology)) in (any::<bool>(), select(&Topology::ALL[..])),
        (loss, duplication, late, old_copies) in (probability(), probability(), probability(), probability()),
        (nemesis, interval_ns) in (subsequence(&Fault::ALL[..], 0..4).prop_shuffle(), 1_000_000_u64..20_000_000_000),
        availability in prop_oneof![
            Just(None),
            Just(Some(Availability::Total)),
            probability().prop_map(|share| Some(Availability::AtLeast(share))),
        ],
        models in subsequence(txn::model_names(), 1..4),
        [is_strict, excuses_faults, checks_progress, durable, power_loss, has_scenario, has_instant_logs]: [bool; 7],
        (virtual_time, jitter, processors) in (prop::bool::weighted(0.8), select(&Jitter::ALL[..]), 1_u32..3),
    ) -> TestConfig {
        let scenario = if has_scenario {
            Scenario::parse("step = [{ at = '1.5s', do = 'heal' }]", &cluster.nodes).expect("a scenario").scenario
        } else {
            Scenario::default()
        };

        without_conflicts(TestConfig {
            latency: Latency { shape: if mean_ms == 0 { Shape::Constant } else { shape }, mean_ms },
            delivery: if is_free { Delivery::Free } else { Delivery::Held },
            topology,
            loss,
            duplication,
            late,
            old_copies,
            nemesis,
            nemesis_interval: Duration::from_nanos(interval_ns),
            scenario,
            availability,
            consistency_models: models.into_iter().map(str::to_owned).collect(),
            rules: Rules { is_strict, excuses_faults, checks_progress },
            durable,
            power_loss,
            virtual_time,
            jitter,
            has_instant_logs,
            expects_flood: false,
            skips_post_checks: false,
            counts_dead_threads: false,
            processors,
            ..cluster
        })
    }
}

prop_compose! {
    /// Generates a test with a client program. Its nodes are programs, or may be servers in virtual time.
    fn config_with_client()(
        config in config(),
        workload in select(WorkloadKind::all().collect::<Vec<_>>()),
        [client, command, ready] in [(); 3].map(|()| select(&AWKWARD[..])),
        client_arguments in subsequence(&AWKWARD[..], 0..3),
        [peer, checker] in [(); 2].map(|()| proptest::option::of(select(&AWKWARD[..]))),
        [wants_server, assertions]: [bool; 2],
    ) -> TestConfig {
        let server = Server { command: command.into(), ready: ready.into(), peer: peer.map(Into::into) };
        let is_server = wants_server && config.virtual_time;
        let arguments = client_arguments.into_iter().map(Into::into).collect();
        TestConfig {
            workload,
            subject: if is_server { NodeSource::Server(server) } else { NodeSource::Program(command.into()) },
            arguments: Vec::new(),
            client: Some(ClientProgram { path: client.into(), arguments }),
            checker: checker.map(Into::into),
            assertions,
            rules: Rules { is_strict: true, ..config.rules },
            consistency_models: TestConfig::default().consistency_models,
            ..config
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]
    #[test]
    fn a_printed_command_parses_back_to_the_same_test(config in prop_oneof![3 => config(), 1 => config_with_client()]) {
        prop_assume!(config.client.is_none() || can_trace().is_ok());
        prop_assume!(config.problems().is_empty() && config.workload_problems().is_empty());
        prop_assert_eq!(read_back(&config), config);
    }
}

#[test]
fn the_command_for_a_swarm_seed_parses_back_to_the_same_test() {
    for workload in WorkloadKind::MAELSTROM {
        for config in (0..10).map(|seed| Swarm::of(workload).config(seed)) {
            assert_eq!(read_back(&config), without_unused_interval(config));
        }
    }
}

/// Command lines that together meet what any option needs of the others.
const SETTINGS: [&str; 3] = [
    "-w broadcast --virtual-time --latency 5 --nemesis partition",
    "-w echo --bin ./node",
    "-w g-set --virtual-time --client c --server s --ready 1",
];

/// Returns the test of `setting` with the example of each of the `options` added, or `None` if that is not valid.
fn with_examples(setting: &str, options: &[&TestOption]) -> Option<TestConfig> {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let mut words: Vec<_> = setting.split(' ').map(str::to_owned).collect();
    for option in options {
        let value = if option.reads_file {
            let file = folder.path().join(option.name);
            std::fs::write(&file, option.example).expect("the write succeeds");
            file.display().to_string()
        } else {
            option.example.to_owned()
        };
        words.extend(option.words(value));
    }

    let parsed = TestOptions::parse(words.into_iter().map(Into::into)).ok()?;
    Some(without_unused_interval(parsed.config))
}

#[test]
fn the_example_of_every_option_changes_a_test_and_survives_printing() {
    for option in options::all() {
        let mut changes_a_test = false;
        for setting in SETTINGS {
            let Some(with_option) = with_examples(setting, &[option]) else { continue };
            let without_option = with_examples(setting, &[]);
            if without_option.as_ref() != Some(&with_option) {
                changes_a_test = true;
                assert_eq!(read_back(&with_option), with_option, "--{}", option.name);
            }
        }

        // Without a tracer, the settings that run a program in virtual time are not valid.
        assert!(changes_a_test || !crate::cli::tests::has_tracer(), "the example of --{} changes no test", option.name);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]
    #[test]
    fn the_examples_of_several_options_survive_printing(
        setting in select(&SETTINGS[..]),
        options in subsequence(options::all().collect::<Vec<_>>(), 2..8),
    ) {
        let config = with_examples(setting, &options);
        prop_assume!(config.is_some());
        prop_assert_eq!(config.as_ref().map(read_back), config);
    }
}
