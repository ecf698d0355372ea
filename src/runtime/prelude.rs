//! Everything that a usual [async node](crate::tasks) needs, for `use gossip_gloomers::prelude::*`.
//!
//! The derive macros `Serialize` and `Deserialize` need `serde` among your own dependencies.

#[doc(no_inline)]
pub use std::process::ExitCode;
#[doc(no_inline)]
pub use std::time::Duration;

#[doc(no_inline)]
pub use serde::{Deserialize, Serialize};

#[doc(no_inline)]
pub use crate::event_loop;
#[doc(no_inline)]
pub use crate::kv::{CallError, IfMissing, LIN_KV, LWW_KV, Policy, Repetition, SEQ_KV, Swap};
#[doc(no_inline)]
pub use crate::node::{ClientId, NodeContext, Options, Peer, Service};
#[doc(no_inline)]
pub use crate::tasks::{self, Async, AsyncNode, Context, Error, Result, quorum, quorum_where};
#[doc(no_inline)]
pub use crate::time::Time;
#[doc(no_inline)]
pub use crate::wire::ErrorCode;
