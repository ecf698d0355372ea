//! The error with which a task ends, and the code of the error reply that it becomes.

use std::any::Any;
use std::borrow::Cow;
use std::fmt;
use std::panic::Location;

use super::warnings::Warned;
use crate::kv::CallError;
use crate::logging as log;
use crate::wire::sites::Site;
use crate::wire::{ErrorCode, ErrorText};

pub(super) const TOO_MANY_TASKS: &str = "the node has too many unfinished tasks";
pub(super) const BACKLOG_TOO_LARGE: &str = "the node has too many bytes of unacknowledged messages";

/// The result of a task.
pub type Result<T = (), E = Error> = std::result::Result<T, E>;

/// The reason why a task gave up. `?` makes one from any error, string or [`ErrorCode`], and records its own source
/// line.
///
/// If the request has no reply yet, the error becomes its reply:
///
/// | Cause | Code |
/// |---|---|
/// | [`CallError::Indefinite`] | [`TIMEOUT`](ErrorCode::TIMEOUT) |
/// | [`CallError::Definite`], [`Error::new`], an `ErrorCode` | that code, unless it is definite after an effect |
/// | [`Error::refusal`] | that code |
/// | anything else | [`CRASH`](ErrorCode::CRASH) |
///
/// A handler may have had an effect once it has called [`state`](super::Context::state), sent a message, stored a
/// record or started a task. Calls count too, except for reads of a key and calls that have failed with a definite
/// error. [`read_state`](super::Context::read_state) does not count. Effects that bypass the
/// [`Context`](super::Context), such as those on a `static`, are not seen.
///
/// After an effect, a definite code becomes `CRASH`, and the node logs one warning for each place at which that
/// happens. [`keep_error_codes`](super::Context::keep_error_codes) turns this rule off for a request.
pub struct Error {
    cause: Cause,
    pub(super) site: Site,
}

enum Cause {
    Call(CallError),
    /// The node has reached the limit that the text describes.
    Overloaded(&'static str),
    /// See [`Error::new`].
    Chosen(ErrorCode, Cow<'static, str>),
    /// See [`Error::refusal`].
    Refusal(ErrorCode, Cow<'static, str>),
    Other(Box<dyn std::error::Error>),
}

impl Error {
    /// Creates an error with a code and a text for the reply.
    ///
    /// A [definite](ErrorCode::is_definite) code tells the client that nothing has happened. If the handler may have
    /// had an effect, the reply has the code [`CRASH`](ErrorCode::CRASH) instead, and the node logs a warning.
    #[must_use]
    #[track_caller]
    pub fn new(code: ErrorCode, text: impl Into<Cow<'static, str>>) -> Self {
        Self { cause: Cause::Chosen(code, text.into()), site: Location::caller() }
    }

    /// Like [`new`](Self::new), but you promise that the request has changed nothing that a client can see, so the code
    /// is sent whatever the handler has done. An example is a compare-and-set on the node's state that finds another
    /// value.
    #[must_use]
    #[track_caller]
    pub fn refusal(code: ErrorCode, text: impl Into<Cow<'static, str>>) -> Self {
        Self { cause: Cause::Refusal(code, text.into()), site: Location::caller() }
    }

    #[track_caller]
    pub(super) const fn overloaded(limit: &'static str) -> Self {
        Self { cause: Cause::Overloaded(limit), site: Location::caller() }
    }

    /// Like `from`, for an error that the user's code at `site` has caused.
    #[cold]
    pub(super) fn at(site: Site, error: impl Into<Self>) -> Self {
        Self { site, ..error.into() }
    }

    /// Returns the code of the reply to a request that ends with this error. The first time that a definite code from
    /// one place has to be replaced, the node logs a warning.
    pub(super) fn code(&self, may_have_had_effect: bool, warned: &Warned) -> ErrorCode {
        match self.cause {
            Cause::Chosen(code, _) | Cause::Call(CallError::Definite(code))
                if may_have_had_effect && code.is_definite() =>
            {
                if warned.insert(self.site) {
                    self.warn_of_replaced_code(code);
                }
                ErrorCode::CRASH
            }
            Cause::Chosen(code, _) | Cause::Refusal(code, _) => code,
            Cause::Call(CallError::Definite(code)) if !may_have_had_effect => code,
            Cause::Call(CallError::Indefinite) => ErrorCode::TIMEOUT,
            Cause::Overloaded(_) if !may_have_had_effect => ErrorCode::TEMPORARILY_UNAVAILABLE,
            Cause::Call(_) | Cause::Overloaded(_) | Cause::Other(_) => ErrorCode::CRASH,
        }
    }

    fn warn_of_replaced_code(&self, ErrorCode(code): ErrorCode) {
        let cure = if matches!(self.cause, Cause::Call(_)) { "keep_error_codes" } else { "Error::refusal" };
        log::warn!(
            "the error {self:?} is sent with code 13 instead of {code}, because its handler may have had an effect; \
             use `read_state` to read the state, or `{cure}` if no client can see the effect"
        );
    }

    /// Returns whether the receiver of a call did not understand it, which no further attempt can change.
    pub(super) const fn is_rejection(&self) -> bool {
        matches!(self.cause, Cause::Call(CallError::Definite(ErrorCode::NOT_SUPPORTED | ErrorCode::MALFORMED_REQUEST)))
    }

    /// Returns whether the node has refused a task or a message, which it logs once for each place.
    pub(super) const fn is_overload(&self) -> bool {
        matches!(self.cause, Cause::Overloaded(_))
    }

    /// Returns whether the error needs no warning: the user has chosen it, a call has failed, or the node has already
    /// logged that it is overloaded.
    pub(super) const fn is_routine(&self) -> bool {
        !matches!(self.cause, Cause::Call(CallError::Unexpected) | Cause::Other(_))
    }
}

impl<E: Into<Box<dyn std::error::Error>> + 'static> From<E> for Error {
    #[track_caller]
    fn from(error: E) -> Self {
        let any = &error as &dyn Any;
        let cause = if let Some(&call_error) = any.downcast_ref::<CallError>() {
            Cause::Call(call_error)
        } else if let Some(&code) = any.downcast_ref::<ErrorCode>() {
            Cause::Chosen(code, Cow::Borrowed(""))
        } else {
            Cause::Other(error.into())
        };
        Self { cause, site: Location::caller() }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.cause {
            Cause::Call(error) => error.fmt(f),
            Cause::Overloaded(limit) => f.write_str(limit),
            Cause::Chosen(code, text) | Cause::Refusal(code, text) if text.is_empty() => code.fmt(f),
            Cause::Chosen(_, text) | Cause::Refusal(_, text) => ErrorText(text).fmt(f),
            Cause::Other(error) => ErrorText(&error.to_string()).fmt(f),
        }
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} at {}", self.to_string(), self.site)
    }
}
