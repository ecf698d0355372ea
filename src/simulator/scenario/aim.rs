//! Faults that name their victims by role, as in `kill role:leader`. The nodes are chosen when the step is performed.

use std::rc::Rc;

use super::error::ActionError;
use crate::cluster::facts::is_role_name;
use crate::nemesis::{Fault, NemesisAction};

/// The start of a word that stands for the running nodes with a role.
pub(super) const ROLE_PREFIX: &str = "role:";
/// The word that stands for the nodes that the action does not name otherwise.
const REST: &str = "rest";

/// A function that parses a fault from its command and its arguments, for a test with these nodes.
pub(super) type FaultParser = fn(&str, &str, &[String]) -> Result<NemesisAction, ActionError>;

/// A fault whose victims depend on the nodes' roles.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AimedFault {
    pub(super) fault: Fault,
    pub(super) needed_clients: usize,
    command: String,
    arguments: String,
}

const fn is_separator(letter: char) -> bool {
    letter.is_whitespace() || matches!(letter, '|' | '>' | ',')
}

/// Returns the words among the arguments that stand for sets of nodes. The name of a node is never such a word.
fn placeholders<'a>(arguments: &'a str, nodes: &'a [String]) -> impl Iterator<Item = &'a str> {
    let words = arguments.split(is_separator).filter(|word| *word == REST || word.starts_with(ROLE_PREFIX));
    words.filter(|word| !nodes.iter().any(|node| node == word))
}

impl AimedFault {
    /// Parses an action. Returns `None` unless it takes lists of nodes and has a placeholder in one of them.
    pub(super) fn parse(
        command: &str,
        arguments: &str,
        nodes: &[String],
        parse: FaultParser,
    ) -> Result<Option<Self>, ActionError> {
        let takes_lists =
            matches!(command, "kill" | "pause" | "cut") || Fault::named(command).is_some_and(Fault::is_of_disks);
        let words: Vec<_> = placeholders(arguments, nodes).filter(|_| takes_lists).map(str::to_owned).collect();
        if words.is_empty() {
            return Ok(None);
        }
        if !words.iter().filter_map(|word| word.strip_prefix(ROLE_PREFIX)).all(is_role_name) {
            return Err(ActionError::usage("the name of a role after `role:`", "kill role:leader"));
        }
        // The syntax is checked by treating each placeholder as one more node.
        let action = parse(command, arguments, &[nodes, &words].concat()).map_err(|error| {
            if let ActionError::UnknownNode { name, .. } = error {
                ActionError::UnknownNode { name, known: nodes.to_vec() }
            } else {
                error
            }
        })?;
        Ok(Some(Self {
            fault: action.transition.fault(),
            needed_clients: action.effect.needed_clients(nodes.len() + words.len()),
            command: command.to_owned(),
            arguments: arguments.to_owned(),
        }))
    }

    pub(super) fn text(&self) -> String {
        format!("{} {}", self.command, self.arguments)
    }

    /// Returns the action's text with the names of nodes in place of the placeholders. `roles` has an entry for each
    /// node. An error is the reason why the step has no effect.
    pub fn resolve(&self, nodes: &[String], roles: &[Option<Rc<str>>]) -> Result<String, String> {
        let is_placeholder = |word: &str| placeholders(word, nodes).next().is_some();
        let means = |word: &str, node: usize| {
            let role = roles[node].as_deref();
            word == nodes[node] || is_placeholder(word) && role.is_some() && word.strip_prefix(ROLE_PREFIX) == role
        };
        let is_named = |node| self.arguments.split(is_separator).any(|word| means(word, node));
        let expand = |word: &str| {
            let chosen =
                (0..nodes.len()).filter(|node| if word == REST { !is_named(*node) } else { means(word, *node) });
            let names: Vec<_> = chosen.map(|node| nodes[node].as_str()).collect();
            match word.strip_prefix(ROLE_PREFIX) {
                _ if !names.is_empty() => Ok(names.join(" ")),
                Some(role) => Err(format!("no running node had the role {role}{}", describe(nodes, roles))),
                None => Err(format!("no node was left for `{REST}`")),
            }
        };
        let mut text = format!("{} ", self.command);
        for piece in self.arguments.split_inclusive(is_separator) {
            let word = piece.trim_end_matches(is_separator);
            text += &if is_placeholder(word) { expand(word)? } else { word.to_owned() };
            text += &piece[word.len()..];
        }
        Ok(text)
    }
}

/// Returns a remark in parentheses on the roles that the nodes do have.
fn describe(nodes: &[String], roles: &[Option<Rc<str>>]) -> String {
    let known = nodes.iter().zip(roles).filter_map(|(node, role)| Some(format!("{node}: {}", role.as_ref()?)));
    let known = known.collect::<Vec<_>>().join(", ");
    format!(" ({})", if known.is_empty() { "none had a role; see `@fact role` in docs/facts.md" } else { &known })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::ScenarioAction;

    /// Returns the text that an action resolves to, or its error.
    fn resolve(text: &str) -> String {
        let nodes = ["n0", "n1", "n2", "n3"].map(str::to_owned);
        let roles = [Some("follower"), Some("leader"), Some("follower"), None].map(|role| role.map(Rc::from));
        match ScenarioAction::parse(text, &nodes) {
            Ok(ScenarioAction::Aimed(aimed)) => {
                assert_eq!(aimed.text(), text);
                aimed.resolve(&nodes, &roles).unwrap_or_else(|reason| reason)
            }
            Ok(plain) => panic!("{plain:?} is not aimed"),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn a_role_stands_for_all_its_nodes_and_rest_for_the_unnamed_ones() {
        assert_eq!(resolve("kill role:follower n3"), "kill n0 n2 n3");
        assert_eq!(resolve("cut role:leader n0|rest"), "cut n1 n0|n2 n3");
        assert_eq!(resolve("cut role:leader > n0, rest > role:leader"), "cut n1 > n0, n2 n3 > n1");
        assert_eq!(resolve("disk-stall role:leader"), "disk-stall n1");
    }

    #[test]
    fn a_step_that_cannot_be_aimed_says_why() {
        for (text, reason) in [
            ("pause role:primary", "no running node had the role primary (n0: follower, n1: leader, n2: follower)"),
            ("cut role:leader role:follower n3 | rest", "no node was left"),
            ("kill role:", "expected the name of a role"),
            ("cut role:leader | role:leader", "role:leader is on two sides"),
            ("slow role:leader 1s", "only kill, pause, cut"),
        ] {
            assert!(resolve(text).starts_with(reason), "{}", resolve(text));
        }
        assert!(resolve("kill role:leader n4").ends_with("the nodes are n0, n1, n2, n3"));
    }
}
