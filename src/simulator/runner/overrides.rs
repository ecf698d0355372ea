//! The options that `gloomers test` and `gloomers swarm` share. In a test they replace the defaults, and in a swarm
//! they replace the values that a seed generates.

use std::path::{Path, PathBuf};

use gossip_gloomers_checker::check::Availability;
use gossip_gloomers_runtime::time::Duration;

use super::{ClientProgram, TestConfig};
use crate::network::{Delivery, Shape};
use crate::workload::topology::Topology;

/// The values of `--latency-dist`.
pub const SHAPES: [(&str, Shape); 3] =
    [("constant", Shape::Constant), ("uniform", Shape::Uniform), ("exponential", Shape::Exponential)];

/// The values of `--delivery`.
pub const DELIVERIES: [(&str, Delivery); 2] = [("held", Delivery::Held), ("free", Delivery::Free)];

/// The number of client threads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Concurrency {
    /// This many threads in total.
    Total(usize),
    /// This many threads for each node.
    PerNode(usize),
}

/// The shared options that the user gave. Each field replaces the field of [`TestConfig`] with the same name.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Overrides {
    pub client: Option<ClientProgram>,
    pub checker: Option<PathBuf>,
    pub assertions: bool,
    pub concurrency: Option<Concurrency>,
    pub rate: Option<f64>,
    pub init_timeout: Option<Duration>,
    pub client_timeout: Option<Duration>,
    /// The mean latency, in milliseconds.
    pub latency_ms: Option<u64>,
    /// The distribution of the latency.
    pub latency_shape: Option<Shape>,
    pub delivery: Option<Delivery>,
    pub topology: Option<Topology>,
    pub nemesis_interval: Option<Duration>,
    pub warm_up: Option<Duration>,
    pub availability: Option<Availability>,
    pub consistency_models: Option<Vec<String>>,
    pub key_count: Option<u64>,
    pub max_txn_length: Option<u64>,
    pub max_writes_per_key: Option<u64>,
}

impl Overrides {
    /// Applies the options to a test whose nodes are already chosen. The caller must then validate the test.
    pub fn apply(&self, config: &mut TestConfig) {
        config.client = self.client.clone().or(config.client.take());
        config.checker = self.checker.clone().or(config.checker.take());
        config.assertions |= self.assertions;
        config.concurrency = match self.concurrency {
            None => config.concurrency,
            Some(Concurrency::Total(threads)) => threads,
            Some(Concurrency::PerNode(each)) => each.saturating_mul(config.nodes.len()),
        };
        config.rate = self.rate.unwrap_or(config.rate);
        config.init_timeout = self.init_timeout.unwrap_or(config.init_timeout);
        config.client_timeout = self.client_timeout.or(config.client_timeout);
        config.latency.mean_ms = self.latency_ms.unwrap_or(config.latency.mean_ms);
        config.latency.shape = self.latency_shape.unwrap_or(config.latency.shape);
        config.delivery = self.delivery.unwrap_or(config.delivery);
        config.topology = self.topology.unwrap_or(config.topology);
        config.nemesis_interval = self.nemesis_interval.unwrap_or(config.nemesis_interval);
        config.warm_up = self.warm_up.unwrap_or(config.warm_up);
        config.availability = self.availability.or(config.availability);
        if let Some(models) = &self.consistency_models {
            config.consistency_models.clone_from(models);
        }
        config.key_count = self.key_count.unwrap_or(config.key_count);
        config.max_txn_length = self.max_txn_length.unwrap_or(config.max_txn_length);
        config.max_writes_per_key = self.max_writes_per_key.unwrap_or(config.max_writes_per_key);
    }

    /// Returns the name of every option, with its value in a canonical form if the user gave the option.
    pub fn texts(&self) -> Vec<(&'static str, Option<String>)> {
        let number = |number: Option<u64>| number.map(|number| number.to_string());
        let concurrency = self.concurrency.map(|concurrency| match concurrency {
            Concurrency::Total(threads) => threads.to_string(),
            Concurrency::PerNode(each) => format!("{each}n"),
        });
        let client = self.client.as_ref();
        vec![
            ("--concurrency", concurrency),
            ("--rate", self.rate.map(|rate| rate.to_string())),
            ("--init-timeout", self.init_timeout.as_ref().map(seconds)),
            ("--client-timeout", self.client_timeout.as_ref().map(seconds)),
            ("--latency", number(self.latency_ms)),
            ("--latency-dist", self.latency_shape.map(|shape| name_in(&SHAPES, &shape))),
            ("--delivery", self.delivery.map(|delivery| name_in(&DELIVERIES, &delivery))),
            ("--topology", self.topology.map(|topology| name_in(&Topology::ALL, &topology))),
            ("--nemesis-interval", self.nemesis_interval.as_ref().map(seconds)),
            ("--warm-up", self.warm_up.as_ref().map(seconds)),
            ("--availability", self.availability.map(availability_text)),
            ("--consistency-models", self.consistency_models.as_ref().map(|models| models.join(","))),
            ("--key-count", number(self.key_count)),
            ("--max-txn-length", number(self.max_txn_length)),
            ("--max-writes-per-key", number(self.max_writes_per_key)),
            ("--client", client.and_then(|client| file_name(&client.path))),
            ("--client-arg", client.map(|client| client.arguments.join(" ")).filter(|text| !text.is_empty())),
            ("--checker", self.checker.as_deref().and_then(file_name)),
            ("--assertions", self.assertions.then(String::new)),
        ]
    }
}

/// Returns a program's name without its folder, which may be different on each machine that runs a part of a swarm.
pub fn file_name(program: &Path) -> Option<String> {
    Some(program.file_name()?.display().to_string())
}

/// Returns the first name that a table of choices has for a value.
pub(super) fn name_in<T: PartialEq>(choices: &[(&str, T)], value: &T) -> String {
    choices.iter().find(|(_, choice)| choice == value).expect("every choice has a name").0.to_owned()
}

/// Formats the value of `--availability`.
pub(super) fn availability_text(availability: Availability) -> String {
    match availability {
        Availability::Total => "total".to_owned(),
        Availability::AtLeast(share) => share.to_string(),
    }
}

/// Formats a duration as a number of seconds.
pub(super) fn seconds(time: &Duration) -> String {
    time.as_secs_f64().to_string()
}
