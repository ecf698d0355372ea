//! Tests of the aimed nemesis.
