//! A Kafka broker without sockets, threads or clocks: requests in, replies out.
//!
//! ```text
//!  net::Session ─► session ─► dispatch ─► apis/* ──┬─► shard queues ─► Shard::run ─► replies
//!                                                  ├─► published logs (fetch, list offsets)
//!                                                  └─► controller handle ─► … ─► publish ─► image, partitions
//! ```
//! The roof brings threads and time; the simulator brings its own.

pub mod access;
pub mod apis;
mod auto_create;
pub mod broker;
pub mod call;
pub mod cleaning;
mod configs;
pub mod context;
pub mod controller;
pub mod coordinator;
pub mod dispatch;
pub mod failover;
pub mod groups;
pub mod health;
pub mod hosting;
pub mod in_sync;
pub mod lifecycle;
pub mod log_dirs;
pub mod loggers;
pub mod metrics;
pub mod moves;
pub mod others;
pub mod partition;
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
