//! Types that cover serde's data model, its representations of enums, and the attributes that change a format.

use std::collections::BTreeMap;
use std::ffi::CString;

use serde::{Deserialize, Serialize};
use serde_json::Value;

pub(super) type Counts = BTreeMap<String, u64>;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Unit;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Newtype(i16);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Pair(String, i64);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Color {
    Red,
    Green,
}

pub(super) type Signed = (i8, i16, i32, i64, i128);
pub(super) type Unsigned = (u8, u16, u32, u64, u128);
/// A `CString` is serialized as bytes.
pub(super) type Scalars = (bool, f32, f64, char, String, CString);
pub(super) type Wrappers = ((), Unit, Newtype, Option<Option<u8>>);
pub(super) type Sequences = (Vec<Pair>, [u64; 2], Vec<(String, i64)>);

/// Maps with each kind of key.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Keyed {
    Text(Counts),
    Small(BTreeMap<i8, u8>),
    Wide(BTreeMap<u128, u8>),
    SignedWide(BTreeMap<i128, u8>),
    Flag(BTreeMap<bool, u8>),
    Letter(BTreeMap<char, u8>),
    Wrapped(BTreeMap<Newtype, u8>),
    Color(BTreeMap<Color, u8>),
    Optional(BTreeMap<Option<u8>, u8>),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Fields {
    #[serde(alias = "b")]
    a: u8,
    #[serde(default)]
    list: Vec<(u8, bool)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    maybe: Option<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Strict {
    a: u8,
}

/// Variants that can be the value of a field, but not a body.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Positional {
    Tuple(u8, String),
    List(Vec<u8>),
    Nested(Color),
}

/// Declares an enum with a variant of each shape that a body can have.
macro_rules! shapes {
    ($(#[$attribute:meta])* $name:ident { $($more:tt)* }) => {
        #[derive(Debug, Clone, Serialize, Deserialize)]
        $(#[$attribute])*
        pub(super) enum $name {
            Unit,
            Empty {},
            #[serde(alias = "a")]
            Named { a: i64, b: Option<(f64, Color)> },
            Fields(Fields),
            Strict(Strict),
            Map(Counts),
            Values(BTreeMap<String, Value>),
            Flat {
                a: u8,
                #[serde(flatten)]
                rest: Counts,
            },
            $($more)*
        }
    };
}

shapes!(External { Optional(Option<Strict>) });
shapes!(
    #[serde(tag = "type")]
    Internal {}
);
shapes!(
    #[serde(tag = "type", content = "content")]
    Adjacent { Tuple(u8, String) }
);
shapes!(
    #[serde(tag = "type")]
    Open {
        #[serde(other)]
        Other
    }
);
shapes!(PartlyUntagged {
    #[serde(untagged)]
    Rest(Denying)
});

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "type", deny_unknown_fields)]
pub(super) enum Denying {
    Deny { a: u8 },
}

/// Combines several enums in one.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum Union {
    Denying(Denying),
    Internal(Internal),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum Untagged {
    Unit,
    Number(u8),
    Pair(i64, String),
    Strict(Strict),
    Map(Counts),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "type")]
pub(super) struct Tagged {
    a: u8,
    #[serde(default)]
    b: [i8; 2],
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct FlatEnum {
    sequence: Option<u64>,
    #[serde(flatten)]
    payload: Internal,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct FlatMap {
    r#type: String,
    #[serde(flatten)]
    rest: Counts,
}

/// Declares an enum with `requests!`, and one with serde that must decode the same texts.
macro_rules! twins {
    ($($field:ident: $type:ty),*) => {
        gossip_gloomers::requests! {
            #[derive(Debug, Serialize)]
            pub(super) enum Declared { "Put" => Put { $($field: $type),* } }
        }

        #[derive(Debug, Clone, Serialize, Deserialize)]
        pub(super) enum Derived {
            Put { $($field: $type),* },
        }
    };
}

twins!(a: Vec<(String, i64)>, r#ref: Option<u8>, by_time: BTreeMap<u128, Color>);
