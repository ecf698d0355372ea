//! Tests of the whole storage.

pub(super) mod crashes;
