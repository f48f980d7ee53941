//! A Kafka broker without sockets, threads or clocks: it turns requests into responses.
//!
//! ```text
//!  net::Session ─► session ─► dispatch ─► apis/* ──┬─► shard queues ─► Shard::run ─► replies
//!                                                  ├─► log readers (fetch, offset_lookup)
//!                                                  ├─► coordinator queues ─► Coordinators::run ─► shards
//!                                                  └─► controller queue ─► … ─► Hosting::publish ─► image
//! ```
//! The `ottla` binary supplies threads and time, and the simulator supplies its own.
//!
//! Terms that differ from Apache Kafka's:
//! - A *shard* is a set of partitions that one thread at a time appends to; see [`shard`].
//! - A *verb* is a request to the controller or to a coordinator's state machine.
//! - A *ticket* is a request's position in its connection's response order; see [`replies`].
//! - A partition's *standing* is its leader and ISR state; see [`partition::Standing`].

pub mod access;
pub mod apis;
mod auto_create;
pub mod broker;
pub mod call;
pub mod cleaning;
pub mod context;
pub mod controller;
pub mod coordinator;
pub mod dispatch;
mod dynamic_configs;
pub mod failover;
mod fetch;
mod gather;
pub mod groups;
pub mod health;
pub mod hosting;
pub mod in_sync;
pub mod lifecycle;
pub mod log_dirs;
pub mod loggers;
pub mod metrics;
pub mod moves;
mod offset_lookup;
pub mod others;
pub mod partition;
mod produce;
pub mod producer_ids;
pub mod queue;
pub mod quotas;
mod refused_batches;
pub mod remote;
mod repair;
pub mod replies;
pub mod scrubber;
pub mod session;
pub mod shard;
pub mod share;
pub mod statistics;
pub mod telemetry;
#[cfg(test)]
mod testing;
pub mod throttled;
pub mod topic_config;
pub mod transactions;
