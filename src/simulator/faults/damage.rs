//! Damages the files of nodes that are down, and keeps a record of the damage.

use gossip_gloomers_checker::edn::Value;

use super::disks::{Events, printable};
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
            if !testbed.router.is_down(node) {
                continue;
            }
            let name = &testbed.config.nodes[node];
            let phrase = match testbed.router.cluster.damage_files(node, damage) {
                Ok(Some(phrase)) => printable(&phrase),
                Ok(None) => continue,
                Err(cause) => {
                    let error = std::io::Error::other(format!("cannot damage the files of {name}: {cause}"));
                    return Err(Halt::Io(error).into());
                }
            };

            phrases.push((Value::str(name.as_str()), Value::str(phrase.as_str())));
            self.events.push(NodeEvent { node: name.clone(), at: testbed.elapsed(), details: vec![phrase] });
            self.nodes.push(node);
            testbed.damage_count += 1;
        }

        if phrases.is_empty() {
            return Ok(None);
        }
        Ok(Some((Value::keyword(DAMAGED), Value::Map(phrases))))
    }

    pub(super) fn has_damaged(&self, node: usize) -> bool {
        self.nodes.contains(&node)
    }

    pub(super) fn remark(&self) -> Option<Remark> {
        self.events.remark(Remark::Damage)
    }
}
