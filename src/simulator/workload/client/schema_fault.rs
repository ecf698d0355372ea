//! The ways in which a reply can break its schema.

use std::fmt;

/// The first thing that is wrong with a reply. Text that comes from the node is shortened and escaped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SchemaFault {
    /// The body cannot be parsed. Holds the parser's message.
    Unreadable(String),
    NoType,
    /// `found` is the name of the type in backticks, or else a JSON value that is not a string.
    WrongType {
        found: String,
        expected: &'static str,
    },
    /// The value of this key has the wrong type.
    WrongValue(String),
    /// The schema has no such key. `instead_of` is a key of the schema that the reply lacks.
    UnknownKey {
        key: String,
        instead_of: Option<&'static str>,
    },
    MissingKey(&'static str),
}

impl SchemaFault {
    /// Describes the fault in a reply from `node` that should have the type `reply_type`.
    pub fn in_reply_of(&self, node: &str, reply_type: &str) -> String {
        match self {
            Self::Unreadable(_) | Self::NoType | Self::WrongType { .. } => self.describe(&format!("{node}'s reply")),
            Self::UnknownKey { .. } | Self::MissingKey(_) => self.describe(&format!("{node}'s `{reply_type}`")),
            Self::WrongValue(key) => format!("the value of `{key}` in {node}'s `{reply_type}` has the wrong type"),
        }
    }

    fn describe(&self, reply: &str) -> String {
        match self {
            Self::Unreadable(why) => format!("{reply} cannot be read ({why})"),
            Self::NoType => format!("{reply} has no `type`"),
            Self::WrongType { found, expected } => format!("{reply} has the type {found}, not `{expected}`"),
            Self::WrongValue(key) => format!("the value of {reply}'s `{key}` has the wrong type"),
            Self::UnknownKey { key, instead_of: Some(name) } => format!("{reply} has the key `{key}`, not `{name}`"),
            Self::UnknownKey { key, instead_of: None } => {
                format!("{reply} has the key `{key}`, which does not belong there")
            }
            Self::MissingKey(name) => format!("{reply} lacks the key `{name}`"),
        }
    }
}

/// Formats the description that histories record.
impl fmt::Display for SchemaFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe("the reply"))
    }
}
