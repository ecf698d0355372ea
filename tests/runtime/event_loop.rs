//! Tests the event loop on every kind of file descriptor.
#![expect(clippy::disallowed_methods, reason = "these tests use threads and sleeps to drive the descriptors")]

mod backpressure;
mod children;
mod descriptors;
mod echo;
mod exit;
mod flags;
mod long_lines;
#[cfg(target_os = "linux")]
mod portable;
mod stderr;
mod timers;
