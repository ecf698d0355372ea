//! Gives the results of a run that ended early the keys of a whole run, on which scripts rely.

use gossip_gloomers_checker::check::kafka::LogAnomaly;
use gossip_gloomers_checker::check::{CheckerOptions, Quantiles};
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::History;

use crate::workload::{Data, WorkloadKind};

/// Adds the keys that a workload's `report` lacks, with `nil` for each figure.
pub(super) fn complete(report: &mut Value, workload: WorkloadKind) {
    if let Ok(empty) = workload.check(&History::default(), &CheckerOptions::default()) {
        add_missing(report, &empty.to_edn());
    }
    add_missing(report, &further_keys(workload.descriptor().data));
}

/// Returns a map with the keys that a checker leaves out of its report on an empty history.
fn further_keys(data: Data) -> Value {
    match data {
        Data::Set => {
            let quantiles = Quantiles::from([0; Quantiles::LEVELS.len()]).to_edn();
            Value::record([("stable-latencies", quantiles.clone()), ("lost-latencies", quantiles)])
        }
        Data::Logs => {
            Value::record([("worst-realtime-lag", Value::record([("process", Value::Nil), ("key", Value::Nil)]))])
        }
        Data::Nothing | Data::Ids | Data::Counter | Data::Registers | Data::Lists | Data::Versions | Data::Opaque => {
            Value::record([])
        }
    }
}

/// Recursively adds to `map` the keys of `template` that it lacks, with nil in place of the template's values. Does
/// nothing unless both are maps.
fn add_missing(map: &mut Value, template: &Value) {
    let Value::Map(entries) = map else { return };
    let Value::Map(template_entries) = template else { return };
    // The template may be a report on an empty history, whose empty-graph anomaly must not be copied.
    for (key, example) in template_entries.iter().filter(|(key, _)| !is_about_emptiness(key)) {
        match entries.iter_mut().find(|(present, _)| present == key) {
            Some((_, value)) => add_missing(value, example),
            None => entries.push((key.clone(), without_figures(example))),
        }
    }
}

/// Returns whether a key names the anomaly of a history without transactions.
fn is_about_emptiness(key: &Value) -> bool {
    key.as_keyword() == Some(LogAnomaly::EmptyGraph.name())
}

/// Returns a map with the keys of `example`, or `nil` if it has none. An empty map would claim that nothing was found.
fn without_figures(example: &Value) -> Value {
    let mut map = Value::Map(Vec::new());
    add_missing(&mut map, example);
    if map.entries().is_some_and(<[_]>::is_empty) { Value::Nil } else { map }
}
