//! `--known KIND`: the kinds of failure that `swarm` and `regress` set aside.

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
        KnownKinds(self.known.iter().filter_map(|it| reader.value("known", Some(it), read_kinds)).flatten().collect())
    }
}

fn read_kinds(text: &str) -> Result<Vec<String>, &'static str> {
    let is_name = |name: &&str| name.starts_with(char::is_alphabetic) && !name.contains(char::is_whitespace);
    let names = text.split(',').map(|name| Some(name.trim()).filter(is_name).map(str::to_owned));
    names.collect::<Option<_>>().ok_or("Must be a kind from a swarm's report, such as facts:agree-leader")
}
