//! Tests the Rust programs in `examples`, and those of earlier releases.

mod earlier;
mod guide;
mod own_tests;
mod served;
