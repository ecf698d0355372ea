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

/// Returns whether a word stands for a set of nodes. The name of a node is never such a word.
fn is_placeholder(word: &str, nodes: &[String]) -> bool {
    let is_reserved = word == REST || word.starts_with(ROLE_PREFIX);
    is_reserved && !nodes.iter().any(|node| node == word)
}

/// Returns whether a command takes lists of nodes that may have placeholders.
fn accepts_placeholders(command: &str) -> bool {
    matches!(command, "kill" | "pause" | "cut") || Fault::named(command).is_some_and(Fault::is_of_disks)
}

impl AimedFault {
    /// Parses an action. Returns `None` unless it takes lists of nodes and has a placeholder in one of them.
    pub(super) fn parse(
        command: &str,
        arguments: &str,
        nodes: &[String],
        parse_fault: FaultParser,
    ) -> Result<Option<Self>, ActionError> {
        if !accepts_placeholders(command) {
            return Ok(None);
        }
        let placeholders: Vec<_> =
            arguments.split(is_separator).filter(|word| is_placeholder(word, nodes)).map(str::to_owned).collect();
        if placeholders.is_empty() {
            return Ok(None);
        }

        let mut roles = placeholders.iter().filter_map(|word| word.strip_prefix(ROLE_PREFIX));
        if !roles.all(is_role_name) {
            return Err(ActionError::usage("the name of a role after `role:`", "kill role:leader"));
        }

        // The syntax is checked by treating each placeholder as one more node. An error lists only the real nodes.
        let extended_nodes = [nodes, &placeholders].concat();
        let action = match parse_fault(command, arguments, &extended_nodes) {
            Ok(action) => action,
            Err(ActionError::UnknownNode { name, .. }) => {
                return Err(ActionError::UnknownNode { name, known: nodes.to_vec() });
            }
            Err(error) => return Err(error),
        };
        Ok(Some(Self {
            fault: action.transition.fault(),
            needed_clients: action.effect.needed_clients(extended_nodes.len()),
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
        let mut text = format!("{} ", self.command);
        for piece in self.arguments.split_inclusive(is_separator) {
            let word = piece.trim_end_matches(is_separator);
            if !is_placeholder(word, nodes) {
                text += piece;
                continue;
            }
            let names = match word.strip_prefix(ROLE_PREFIX) {
                Some(role) => nodes_with_role(role, nodes, roles)?,
                None => self.unnamed_nodes(nodes, roles)?,
            };
            let separator = &piece[word.len()..];
            text += &names.join(" ");
            text += separator;
        }
        Ok(text)
    }

    /// Returns the nodes that the arguments name neither directly nor by their role. Fails if there are none.
    fn unnamed_nodes<'a>(&self, nodes: &'a [String], roles: &[Option<Rc<str>>]) -> Result<Vec<&'a str>, String> {
        let (placeholders, named_nodes): (Vec<_>, Vec<_>) =
            self.arguments.split(is_separator).partition(|word| is_placeholder(word, nodes));
        let named_roles: Vec<_> = placeholders.iter().filter_map(|word| word.strip_prefix(ROLE_PREFIX)).collect();

        let mut unnamed = Vec::new();
        for (node, role) in nodes.iter().zip(roles) {
            let has_named_role = role.as_deref().is_some_and(|role| named_roles.contains(&role));
            if !has_named_role && !named_nodes.contains(&node.as_str()) {
                unnamed.push(node.as_str());
            }
        }
        if unnamed.is_empty() {
            return Err(format!("no node was left for `{REST}`"));
        }
        Ok(unnamed)
    }
}

/// Returns the nodes that have the `wanted` role. Fails if there are none.
fn nodes_with_role<'a>(wanted: &str, nodes: &'a [String], roles: &[Option<Rc<str>>]) -> Result<Vec<&'a str>, String> {
    let holders = nodes.iter().zip(roles).filter(|(_, role)| role.as_deref() == Some(wanted));
    let names: Vec<_> = holders.map(|(node, _)| node.as_str()).collect();
    if names.is_empty() {
        return Err(format!("no running node had the role {wanted} ({})", describe_roles(nodes, roles)));
    }
    Ok(names)
}

/// Lists the roles that the nodes have, as in `n0: follower, n1: leader`.
fn describe_roles(nodes: &[String], roles: &[Option<Rc<str>>]) -> String {
    let mut entries = Vec::new();
    for (node, role) in nodes.iter().zip(roles) {
        if let Some(role) = role {
            entries.push(format!("{node}: {role}"));
        }
    }
    if entries.is_empty() {
        return "none had a role; see `@fact role` in docs/facts.md".to_owned();
    }
    entries.join(", ")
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
