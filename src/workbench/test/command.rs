//! A test as the command line that runs it.

use super::TestConfig;
use crate::check::{Availability, txn};
use crate::nemesis::Fault;
use crate::network::jitter::Jitter;
use crate::network::{Delivery, Shape};
use crate::workload::topology::Topology;

impl TestConfig {
    /// The arguments for `gloomers test`, without most of those that are defaults, and without the scenario, which is a
    /// file. `bin` is the nodes' executable, if they are not the built-in ones.
    #[must_use]
    pub fn to_arguments(&self, bin: Option<&str>) -> Vec<String> {
        let default = Self::default();
        let mut words = vec!["-w".to_owned(), self.workload.name().to_owned()];
        if self.virtual_time {
            words.push("--virtual-time".to_owned());
        }
        let mut option = |name: &str, value: Option<String>| {
            words.extend(value.into_iter().flat_map(|value| [format!("--{name}"), value]));
        };
        let count = self.nodes.len();
        option("seed", Some(self.seed.to_string()));
        if self.nodes == Self::numbered(count) {
            option("node-count", Some(count.to_string()));
        } else {
            option("nodes", Some(self.nodes.join(",")));
        }
        let (each, rest) = (self.concurrency / count.max(1), self.concurrency % count.max(1));
        option(
            "concurrency",
            match (each, rest) {
                (1, 0) => None,
                (_, 0) => Some(format!("{each}n")),
                _ => Some(self.concurrency.to_string()),
            },
        );
        option("rate", Some(self.rate.to_string()));
        option("time-limit", Some(self.time_limit.as_secs().to_string()));
        let seconds = |time: &gossip_gloomers_runtime::time::Duration| time.as_secs_f64().to_string();
        option("init-timeout", other(&self.init_timeout, &default.init_timeout, seconds));
        option("latency", other(&self.latency.mean_ms, &0, u64::to_string));
        option(
            "latency-dist",
            match self.latency.shape {
                Shape::Constant => None,
                Shape::Uniform => Some("uniform".to_owned()),
                Shape::Exponential => Some("exponential".to_owned()),
            },
        );
        option("delivery", (self.delivery == Delivery::Free).then(|| "free".to_owned()));
        option(
            "topology",
            other(&self.topology, &default.topology, |topology| {
                Topology::ALL
                    .iter()
                    .find(|(_, other)| other == topology)
                    .map(|(name, _)| (*name).to_owned())
                    .unwrap_or_default()
            }),
        );
        option("loss", other(&self.loss, &0.0, f64::to_string));
        option("duplication", other(&self.duplication, &0.0, f64::to_string));
        if !self.nemesis.is_empty() {
            option("nemesis", Some(self.nemesis.iter().map(|fault| fault.name()).collect::<Vec<_>>().join(",")));
            option("nemesis-interval", Some(seconds(&self.nemesis_interval)));
        }
        option("jitter", other(&self.jitter, &Jitter::None, |jitter| jitter.name().to_owned()));
        option("processors", other(&self.processors, &1, u32::to_string));
        option(
            "availability",
            self.availability.map(|availability| match availability {
                Availability::Total => "total".to_owned(),
                Availability::AtLeast(share) => share.to_string(),
            }),
        );
        option(
            "consistency-models",
            (self.consistency_models != [txn::DEFAULT_MODEL]).then(|| self.consistency_models.join(",")),
        );
        option("key-count", other(&self.key_count, &default.key_count, u64::to_string));
        option("max-txn-length", other(&self.max_txn_length, &default.max_txn_length, u64::to_string));
        option("max-writes-per-key", other(&self.max_writes_per_key, &default.max_writes_per_key, u64::to_string));
        option("bin", bin.map(str::to_owned));
        // Without the option, built-in nodes that are killed have disks.
        let has_disks = bin.is_none() && self.nemesis.contains(&Fault::Kill) && self.workload.node().stores();
        if self.durable {
            words.push("--durable".to_owned());
        } else if has_disks {
            words.push("--durable=false".to_owned());
        }
        words.extend(self.power_loss.then(|| "--power-loss".to_owned()));
        if !self.arguments.is_empty() {
            words.push("--".to_owned());
            words.extend_from_slice(&self.arguments);
        }
        words
    }
}

/// A value in words, if it is not the default.
fn other<T: PartialEq>(value: &T, default: &T, in_words: impl Fn(&T) -> String) -> Option<String> {
    (value != default).then(|| in_words(value))
}
