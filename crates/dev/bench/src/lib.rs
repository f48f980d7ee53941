//! Benchmarks brokers against each other and against the machine's limit.
//!
//! Results are ratios: in one run and on one disk, the same load generator drives Ottla, Apache Kafka and a
//! bare loop of system calls ([`limit`]) in turn.
//! ```text
//! compare ─► broker (starts, stops) ─► load (one thread, prebuilt frames) ─► address
//!    └─────► process (/proc: CPU, memory, idle)
//! ```
//! Invariant: during a timed run, the generator builds no produce requests. It sends prebuilt bytes and records
//! times.

pub mod args;
pub mod batch;
pub mod broker;
pub mod cluster;
pub mod compare;
pub mod control;
pub mod error;
pub mod floor;
pub mod frames;
pub mod groups;
pub mod histogram;
pub mod limit;
pub mod load;
pub mod process;
pub mod queues;
pub mod replication;
pub mod rolling;
pub mod starts;
pub mod traffic;
pub mod transactions;
mod warm_up;
