//! `--known KIND`: the kinds of failure that `swarm` and `regress` set aside.

use std::collections::BTreeSet;

use clap::Args;
use gossip_gloomers_simulator::judge::KnownKinds;

use super::reader::OptionReader;

#[derive(Debug, Args)]
pub(in crate::cli) struct KnownArgument {
    /// Show this kind of failure, but do not fail because of it; use the name in a swarm's report, such as
    /// workload:lost, or its start followed by *; may be repeated
    #[arg(long, value_name = "KIND")]
    known: Vec<String>,
}

impl KnownArgument {
    pub(in crate::cli) fn read(&self, reader: &mut OptionReader) -> KnownKinds {
        let mut kinds = BTreeSet::new();
        for text in &self.known {
            kinds.extend(reader.value("known", Some(text), read_kinds).unwrap_or_default());
        }
        KnownKinds(kinds)
    }
}

/// Reads a comma-separated list of kinds.
fn read_kinds(text: &str) -> Result<Vec<String>, &'static str> {
    let names: Vec<_> = text.split(',').map(|name| name.trim().to_owned()).collect();
    let is_valid = |name: &String| name.starts_with(char::is_alphabetic) && !name.contains(char::is_whitespace);
    if !names.iter().all(is_valid) {
        return Err("Must be a kind from a swarm's report, such as facts:agree-leader");
    }
    Ok(names)
}
