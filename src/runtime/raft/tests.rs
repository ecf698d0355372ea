//! Tests that run replicas on a simulated network and check the safety properties after every step.

mod cluster;
mod economy;
mod exhaustive;
mod faults;
mod limits;
mod mutants;
mod placements;
mod transcripts;
