//! The error with which a task ends, and the code of the error reply that it becomes.

use std::any::Any;
use std::fmt;
use std::panic::Location;

use crate::kv::CallError;
use crate::wire::sites::Site;
use crate::wire::{ErrorCode, ErrorText};

pub(super) const TOO_MANY_TASKS: &str = "the node has too many unfinished tasks";

/// The result of a task.
pub type Result<T = (), E = Error> = std::result::Result<T, E>;

/// The reason why a task gave up. `?` makes one from any error or string, and records its own source line.
///
/// If the request has no reply yet, the error becomes its reply:
///
/// | Cause | Code |
/// |---|---|
/// | [`CallError::Indefinite`] | [`TIMEOUT`](ErrorCode::TIMEOUT) |
/// | [`CallError::Definite`], if the handler cannot have had an effect | the same code |
/// | anything else | [`CRASH`](ErrorCode::CRASH) |
///
/// A handler may have had an effect once it has used the node's state, sent a message, stored a record or started a
/// task. Calls count too, except for reads of a key and calls that have failed with a definite error. Effects that
/// bypass the [`Context`](super::Context), such as those on a `static`, are not seen. To choose the code yourself, use
/// [`reply_error`](super::Context::reply_error).
pub struct Error {
    cause: Cause,
    pub(super) site: Site,
}

enum Cause {
    Call(CallError),
    TooManyTasks,
    Other(Box<dyn std::error::Error>),
}

impl Error {
    #[track_caller]
    pub(super) const fn too_many_tasks() -> Self {
        Self { cause: Cause::TooManyTasks, site: Location::caller() }
    }

    /// Returns the code of the reply to a request that ends with this error.
    pub(super) const fn code(&self, may_have_had_effect: bool) -> ErrorCode {
        match self.cause {
            Cause::Call(CallError::Definite(code)) if !may_have_had_effect => code,
            Cause::Call(CallError::Indefinite) => ErrorCode::TIMEOUT,
            Cause::TooManyTasks if !may_have_had_effect => ErrorCode::TEMPORARILY_UNAVAILABLE,
            Cause::Call(_) | Cause::TooManyTasks | Cause::Other(_) => ErrorCode::CRASH,
        }
    }

    /// Returns whether a call failed, which is routine during a fault.
    pub(super) const fn is_routine(&self) -> bool {
        matches!(self.cause, Cause::Call(CallError::Definite(_) | CallError::Indefinite))
    }
}

impl<E: Into<Box<dyn std::error::Error>> + 'static> From<E> for Error {
    #[track_caller]
    fn from(error: E) -> Self {
        let call = (&error as &dyn Any).downcast_ref().copied();
        Self { cause: call.map_or_else(|| Cause::Other(error.into()), Cause::Call), site: Location::caller() }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.cause {
            Cause::Call(error) => error.fmt(f),
            Cause::TooManyTasks => f.write_str(TOO_MANY_TASKS),
            Cause::Other(error) => ErrorText(&error.to_string()).fmt(f),
        }
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} at {}", self.to_string(), self.site)
    }
}
