//! The error codes that Maelstrom defines (protocol §2.3).

pub(crate) const KEY_DOES_NOT_EXIST: i64 = 20;
pub(super) const KEY_ALREADY_EXISTS: i64 = 21;
pub(crate) const PRECONDITION_FAILED: i64 = 22;
pub(super) const TXN_CONFLICT: i64 = 30;

/// An error that Maelstrom defines.
#[derive(Debug, Clone, Copy)]
pub(super) struct StandardError {
    pub(super) code: i64,
    pub(super) name: &'static str,
    /// Whether the error means that the operation has not taken effect and never will.
    pub(super) is_definite: bool,
}

pub(super) const STANDARD_ERRORS: [StandardError; 11] = [
    StandardError { code: 0, name: "timeout", is_definite: false },
    StandardError { code: 1, name: "node-not-found", is_definite: true },
    StandardError { code: 10, name: "not-supported", is_definite: true },
    StandardError { code: 11, name: "temporarily-unavailable", is_definite: true },
    StandardError { code: 12, name: "malformed-request", is_definite: true },
    StandardError { code: 13, name: "crash", is_definite: false },
    StandardError { code: 14, name: "abort", is_definite: true },
    StandardError { code: KEY_DOES_NOT_EXIST, name: "key-does-not-exist", is_definite: true },
    StandardError { code: KEY_ALREADY_EXISTS, name: "key-already-exists", is_definite: true },
    StandardError { code: PRECONDITION_FAILED, name: "precondition-failed", is_definite: true },
    StandardError { code: TXN_CONFLICT, name: "txn-conflict", is_definite: true },
];

/// Looks up an error code. Returns `None` for a custom code.
pub(super) fn standard_error(code: i64) -> Option<StandardError> {
    STANDARD_ERRORS.into_iter().find(|error| error.code == code)
}
