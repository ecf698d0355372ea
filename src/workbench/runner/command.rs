//! Prints a test as the command line that runs it. A property test reads these lines back with the real parser.

use std::path::Path;

use super::{Subject, TestConfig};
use crate::check::{Availability, txn};
use crate::nemesis::Fault;
use crate::network::{Delivery, Shape};
use crate::quote::shell_word;
use crate::workload::topology::Topology;
use gossip_gloomers_runtime::time::Duration;

impl TestConfig {
    /// The `gloomers test` command for a shell; `scenario` is the file that holds the test's scenario, if it has one.
    pub fn command(&self, scenario: Option<&Path>) -> String {
        let words: Vec<_> = self.to_arguments(scenario).iter().map(|word| shell_word(word).into_owned()).collect();
        format!("gloomers test {}", words.join(" "))
    }

    /// The arguments of [`TestConfig::command`], without most of those that are defaults.
    pub fn to_arguments(&self, scenario: Option<&Path>) -> Vec<String> {
        assert_eq!(scenario.is_some(), !self.scenario.steps().is_empty(), "a scenario needs its file");
        let default = Self::default();
        let mut words = Words(vec!["-w".to_owned(), self.workload.name().to_owned()]);
        words.flag("virtual-time", self.virtual_time);
        words.flag("strict", self.rules.is_strict);
        words.flag("excuse-faults", self.rules.excuses_faults);
        words.flag("check-progress", self.rules.checks_progress);
        words.option("seed", Some(self.seed.to_string()));
        self.add_nodes(&mut words);
        words.option("rate", Some(self.rate.to_string()));
        words.option("time-limit", Some(self.time_limit.as_secs().to_string()));
        words.option("init-timeout", changed(&self.init_timeout, &default.init_timeout, seconds));
        self.add_network(&mut words);
        if !self.nemesis.is_empty() {
            words.option("nemesis", Some(Fault::list(&self.nemesis)));
            words.option("nemesis-interval", Some(seconds(&self.nemesis_interval)));
        }
        words.option("jitter", changed(&self.jitter, &self.default_jitter(), |jitter| jitter.name().to_owned()));
        words.option("processors", changed(&self.processors, &1, u32::to_string));
        let availability = self.availability.map(|availability| match availability {
            Availability::Total => "total".to_owned(),
            Availability::AtLeast(share) => share.to_string(),
        });
        words.option("availability", availability);
        let models = (self.consistency_models != [txn::DEFAULT_MODEL]).then(|| self.consistency_models.join(","));
        words.option("consistency-models", models);
        words.option("key-count", changed(&self.key_count, &default.key_count, u64::to_string));
        words.option("max-txn-length", changed(&self.max_txn_length, &default.max_txn_length, u64::to_string));
        let max_writes = changed(&self.max_writes_per_key, &default.max_writes_per_key, u64::to_string);
        words.option("max-writes-per-key", max_writes);
        words.option("bin", self.subject.program().map(|path| path.display().to_string()));
        words.flag("durable", self.durable);
        words.flag("durable=false", !self.durable && self.has_disks_by_default());
        words.flag("power-loss", self.power_loss);
        words.option("scenario", scenario.map(|path| path.display().to_string()));
        let Words(mut words) = words;
        if !self.arguments.is_empty() {
            words.push("--".to_owned());
            words.extend_from_slice(&self.arguments);
        }
        words
    }

    /// Whether the nodes get disks unless `--durable=false` is given. A nemesis may kill all nodes at once, and the
    /// built-in ones would then forget what they had acknowledged.
    pub fn has_disks_by_default(&self) -> bool {
        self.subject == Subject::Builtin && self.nemesis.contains(&Fault::Kill) && self.workload.node().stores()
    }

    fn add_nodes(&self, words: &mut Words) {
        let count = self.nodes.len();
        if self.nodes == Self::numbered(count) {
            words.option("node-count", Some(count.to_string()));
        } else if self.nodes.iter().all(|name| !name.contains(',') && name.trim() == name) {
            words.option("nodes", Some(self.nodes.join(",")));
        } else {
            // A list would split or trim these names.
            for name in &self.nodes {
                words.option("node", Some(name.clone()));
            }
        }
        let concurrency = match (self.concurrency / count, self.concurrency % count) {
            (1, 0) => None,
            (each, 0) => Some(format!("{each}n")),
            _ => Some(self.concurrency.to_string()),
        };
        words.option("concurrency", concurrency);
    }

    fn add_network(&self, words: &mut Words) {
        words.option("latency", changed(&self.latency.mean_ms, &0, u64::to_string));
        let shape = match self.latency.shape {
            Shape::Constant => None,
            Shape::Uniform => Some("uniform"),
            Shape::Exponential => Some("exponential"),
        };
        words.option("latency-dist", shape.map(str::to_owned));
        words.option("delivery", (self.delivery == Delivery::Free).then(|| "free".to_owned()));
        let name = |wanted: &Topology| {
            let named = Topology::ALL.into_iter().find(|(_, topology)| topology == wanted);
            named.expect("every topology has a name").0.to_owned()
        };
        words.option("topology", changed(&self.topology, &Self::default().topology, name));
        words.option("loss", changed(&self.loss, &0.0, f64::to_string));
        words.option("duplication", changed(&self.duplication, &0.0, f64::to_string));
    }
}

/// The words of a command line.
struct Words(Vec<String>);

impl Words {
    fn flag(&mut self, name: &str, is_set: bool) {
        self.0.extend(is_set.then(|| format!("--{name}")));
    }

    fn option(&mut self, name: &str, value: Option<String>) {
        match value {
            // As a word of its own, the parser would take such a value for an option.
            Some(value) if value.starts_with('-') => self.0.push(format!("--{name}={value}")),
            Some(value) => self.0.extend([format!("--{name}"), value]),
            None => {}
        }
    }
}

fn seconds(time: &Duration) -> String {
    time.as_secs_f64().to_string()
}

/// Prints a value unless it is the default.
fn changed<T: PartialEq>(value: &T, default: &T, print: impl Fn(&T) -> String) -> Option<String> {
    (value != default).then(|| print(value))
}
