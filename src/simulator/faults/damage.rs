//! Damages the files of nodes that are down, and keeps a record of the damage.

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::quote::{one_line, truncate_chars};

use super::disks::{Events, MAX_UNDONE_CHARS};
use crate::cluster::{Damage, Halt};
use crate::nemesis::DAMAGED;
use crate::testbed::Testbed;
use crate::testbed::error::TestError;
use crate::testbed::remark::{NodeEvent, Remark};

/// The damage that a test has done to files.
#[derive(Debug, Default)]
pub(super) struct DamageLog {
    events: Events,
    /// The nodes whose files have been damaged.
    nodes: Vec<usize>,
}

impl DamageLog {
    /// Damages the files of the victims that are down. Returns the field of the history that describes the damage, if
    /// there was any.
    pub(super) fn damage(
        &mut self,
        testbed: &mut Testbed<'_>,
        damage: &Damage,
        victims: &[usize],
    ) -> Result<Option<(Value, Value)>, TestError> {
        let mut phrases = Vec::new();
        for &node in victims {
            if !testbed.router.down[node] {
                continue;
            }
            let name = &testbed.config.nodes[node];
            let explain = |error| std::io::Error::other(format!("cannot damage the files of {name}: {error}"));
            let done = testbed.router.cluster.damage_files(node, damage).map_err(|error| Halt::Io(explain(error)))?;
            let Some(phrase) = done.map(|phrase| truncate_chars(&one_line(&phrase), MAX_UNDONE_CHARS)) else {
                continue;
            };
            phrases.push((Value::str(name.as_str()), Value::str(phrase.as_str())));
            self.events.push(NodeEvent { node: name.clone(), at: testbed.elapsed(), details: vec![phrase] });
            self.nodes.push(node);
            testbed.damage_count += 1;
        }
        Ok((!phrases.is_empty()).then(|| (Value::keyword(DAMAGED), Value::Map(phrases))))
    }

    pub(super) fn has_damaged(&self, node: usize) -> bool {
        self.nodes.contains(&node)
    }

    pub(super) fn remark(&self) -> Option<Remark> {
        self.events.remark(Remark::Damage)
    }
}
