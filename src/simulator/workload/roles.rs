//! Describes which message fields hold keys and which hold values. This is known only for the messages that the
//! protocol defines: a workload's requests and replies (protocol §2.6) and the messages of services (§8). The contents
//! of all other messages are up to the program.

use std::collections::BTreeMap;

use serde::Serialize;

/// The fields that any body may have. They never hold a client's value.
pub const ENVELOPE: [&str; 3] = ["type", "msg_id", "in_reply_to"];

/// The kind of data that a field holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Role {
    /// Neither a key nor a value, for example an offset, a timestamp or an error code.
    Other,
    /// A key, such as the name of a log.
    Key,
    /// Values, possibly nested in lists and objects.
    Values,
    /// An object whose field names are keys and whose field values have this role.
    ByKey(&'static Self),
    /// A list whose elements all have this role.
    Each(&'static Self),
    /// A list with one role for each position.
    Tuple(&'static [Self]),
}

impl Role {
    /// Returns the role of the field names in an object with this role, or `None` if it is unknown.
    #[must_use]
    pub const fn of_names(self) -> Option<Self> {
        match self {
            Self::ByKey(_) => Some(Self::Key),
            Self::Other | Self::Key | Self::Values => Some(self),
            Self::Each(_) | Self::Tuple(_) => None,
        }
    }

    /// Returns the role of the field values in an object with this role.
    #[must_use]
    pub const fn of_members(self) -> Option<Self> {
        match self {
            Self::ByKey(member) => Some(*member),
            Self::Other | Self::Key | Self::Values => Some(self),
            Self::Each(_) | Self::Tuple(_) => None,
        }
    }

    /// Returns the role of the element at `index` in a list with this role.
    #[must_use]
    pub fn of_element(self, index: usize) -> Option<Self> {
        match self {
            Self::Each(element) => Some(*element),
            Self::Tuple(elements) => elements.get(index).copied(),
            Self::Other | Self::Key | Self::Values => Some(self),
            Self::ByKey(_) => None,
        }
    }
}

/// A message type and the roles of its fields.
pub type Body = (&'static str, &'static [(&'static str, Role)]);

/// The messages that all workloads share.
const COMMON: [Body; 2] = [
    ("init", &[("node_id", Role::Other), ("node_ids", Role::Other)]),
    ("error", &[("code", Role::Other), ("text", Role::Other)]),
];

/// The requests to services and their replies. A node may store anything in a service, so the roles of `value`, `from`
/// and `to` are unknown.
const SERVICES: [Body; 4] = [
    ("read", &[("key", Role::Key)]),
    ("write", &[("key", Role::Key)]),
    ("cas", &[("key", Role::Key), ("create_if_not_exists", Role::Other)]),
    ("ts_ok", &[("ts", Role::Other)]),
];

/// The roles in one workload's messages, by message type and field name.
#[derive(Debug, Clone, Serialize)]
pub struct Roles {
    /// The roles in client messages, and in messages between nodes that use the same types.
    nodes: BTreeMap<&'static str, BTreeMap<&'static str, Role>>,
    /// The roles in messages to and from services.
    services: BTreeMap<&'static str, BTreeMap<&'static str, Role>>,
}

impl Roles {
    /// Builds the role tables for a workload with these request and reply bodies. The table for nodes and the table for
    /// services both include the `COMMON` bodies.
    #[must_use]
    pub fn of(workload: &[Body]) -> Self {
        let index_by_type = |bodies: &[Body]| {
            let with_common = COMMON.iter().chain(bodies);
            with_common.map(|(kind, members)| (*kind, members.iter().copied().collect())).collect()
        };
        Self { nodes: index_by_type(workload), services: index_by_type(&SERVICES) }
    }

    /// Returns the role of a field in a message of type `kind`, or `None` if the protocol does not define the field.
    #[must_use]
    pub fn get(&self, is_of_service: bool, kind: &str, member: &str) -> Option<Role> {
        if ENVELOPE.contains(&member) {
            return Some(Role::Other);
        }
        let table = if is_of_service { &self.services } else { &self.nodes };
        table.get(kind)?.get(member).copied()
    }
}
