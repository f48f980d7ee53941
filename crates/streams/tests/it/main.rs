//! Integration tests of the public API, including comparisons with Kafka Streams.

mod cluster;
mod failures;
mod handover;
mod joins;
mod kills;
mod node;
mod runtime;
mod topologies;
mod transactions;
