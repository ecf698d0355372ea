//! Tests that concern every checker.

pub(super) mod differential;
