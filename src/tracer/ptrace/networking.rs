//! Applies the system calls on sockets to the simulated [network](crate::network).
//!
//! Besides the records, this folder changes `network`.

mod socket_io;
mod sockets;
