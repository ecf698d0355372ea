//! Formats a test configuration as a command line. A property test parses these lines back with the real parser.

use std::path::Path;

use gossip_gloomers_checker::check::txn;
use gossip_gloomers_checker::quote::shell_word;

use super::overrides::{DELIVERIES, SHAPES, availability_text, name_in, seconds};
use super::{NodeSource, TestConfig};
use crate::nemesis::Fault;
use crate::network::{Delivery, Shape};
use crate::workload::topology::Topology;

impl TestConfig {
    /// Returns the `gloomers test` command, quoted for a shell. `scenario` is the path of the test's scenario file, if
    /// any.
    pub fn command(&self, scenario: Option<&Path>) -> String {
        let words: Vec<_> = self.to_arguments(scenario).iter().map(|word| shell_word(word).into_owned()).collect();
        format!("gloomers test {}", words.join(" "))
    }

    /// Returns the arguments of [`TestConfig::command`]. Most options are omitted if they have their default value.
    pub fn to_arguments(&self, scenario: Option<&Path>) -> Vec<String> {
        assert_eq!(
            scenario.is_some(),
            !self.scenario.steps().is_empty(),
            "a path is required if and only if there is a scenario"
        );
        let default = Self::default();
        let mut words = Arguments(vec!["-w".to_owned(), self.workload.name().to_owned()]);
        words.flag("virtual-time", self.virtual_time);
        words.flag("strict", self.rules.is_strict);
        words.flag("excuse-faults", self.rules.excuses_faults);
        words.flag("check-progress", self.rules.checks_progress);
        words.option("seed", Some(self.seed.to_string()));
        self.add_nodes(&mut words);
        words.option("rate", Some(self.rate.to_string()));
        words.option("time-limit", Some(self.time_limit.as_secs().to_string()));
        words.option("init-timeout", changed(&self.init_timeout, &default.init_timeout, seconds));
        words.option("client-timeout", self.client_timeout.as_ref().map(seconds));
        self.add_network(&mut words);
        if !self.nemesis.is_empty() {
            words.option("nemesis", Some(Fault::list(&self.nemesis)));
            words.option("nemesis-interval", Some(seconds(&self.nemesis_interval)));
        }
        words.option("warm-up", changed(&self.warm_up, &default.warm_up, seconds));
        words.option("jitter", changed(&self.jitter, &self.default_jitter(), |jitter| jitter.name().to_owned()));
        words.option("processors", changed(&self.processors, &1, u32::to_string));
        words.option("availability", self.availability.map(availability_text));
        let models = (self.consistency_models != [txn::DEFAULT_MODEL]).then(|| self.consistency_models.join(","));
        words.option("consistency-models", models);
        words.option("key-count", changed(&self.key_count, &default.key_count, u64::to_string));
        words.option("max-txn-length", changed(&self.max_txn_length, &default.max_txn_length, u64::to_string));
        let max_writes = changed(&self.max_writes_per_key, &default.max_writes_per_key, u64::to_string);
        words.option("max-writes-per-key", max_writes);
        self.add_programs(&mut words);
        words.flag("durable", self.durable);
        words.flag("durable=false", !self.durable && self.has_disks_by_default());
        words.flag("power-loss", self.power_loss);
        words.option("scenario", scenario.map(|path| path.display().to_string()));
        let Arguments(mut words) = words;
        if !self.arguments.is_empty() {
            words.push("--".to_owned());
            words.extend_from_slice(&self.arguments);
        }
        words
    }

    fn add_programs(&self, words: &mut Arguments) {
        words.option("bin", self.subject.program().map(|path| path.display().to_string()));
        if let NodeSource::Server(server) = &self.subject {
            server.options().for_each(|(name, value)| words.option(name, Some(value)));
        }
        if let Some(client) = &self.client {
            words.option("client", Some(client.path.display().to_string()));
            client.arguments.iter().for_each(|argument| words.option("client-arg", Some(argument.clone())));
        }
        words.option("checker", self.checker.as_ref().map(|path| path.display().to_string()));
        words.flag("assertions", self.assertions);
    }

    fn add_nodes(&self, words: &mut Arguments) {
        let count = self.nodes.len();
        if self.nodes == Self::numbered_nodes(count) {
            words.option("node-count", Some(count.to_string()));
        } else if self.nodes.iter().all(|name| !name.contains(',') && name.trim() == name) {
            words.option("nodes", Some(self.nodes.join(",")));
        } else {
            // `--nodes` would split these names at commas or trim their whitespace.
            for name in &self.nodes {
                words.option("node", Some(name.clone()));
            }
        }
        let concurrency = match (self.concurrency / count, self.concurrency % count) {
            _ if self.client.is_some() => Some(self.concurrency.to_string()),
            (1, 0) => None,
            (each, 0) => Some(format!("{each}n")),
            _ => Some(self.concurrency.to_string()),
        };
        words.option("concurrency", concurrency);
    }

    fn add_network(&self, words: &mut Arguments) {
        words.option("latency", changed(&self.latency.mean_ms, &0, u64::to_string));
        words.option("latency-dist", changed(&self.latency.shape, &Shape::Constant, |shape| name_in(&SHAPES, shape)));
        words.option("delivery", changed(&self.delivery, &Delivery::Held, |delivery| name_in(&DELIVERIES, delivery)));
        let name = |topology: &Topology| name_in(&Topology::ALL, topology);
        words.option("topology", changed(&self.topology, &Self::default().topology, name));
        words.option("loss", changed(&self.loss, &0.0, f64::to_string));
        words.option("duplication", changed(&self.duplication, &0.0, f64::to_string));
    }
}

/// A command line under construction.
struct Arguments(Vec<String>);

impl Arguments {
    fn flag(&mut self, name: &str, is_set: bool) {
        self.0.extend(is_set.then(|| format!("--{name}")));
    }

    fn option(&mut self, name: &str, value: Option<String>) {
        match value {
            // If the value were a separate argument, the parser would mistake it for an option.
            Some(value) if value.starts_with('-') => self.0.push(format!("--{name}={value}")),
            Some(value) => self.0.extend([format!("--{name}"), value]),
            None => {}
        }
    }
}

/// Formats a value, or returns `None` if it equals the default.
fn changed<T: PartialEq>(value: &T, default: &T, print: impl Fn(&T) -> String) -> Option<String> {
    (value != default).then(|| print(value))
}
