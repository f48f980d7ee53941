//! A Kafka broker without sockets, threads or clocks: it turns requests into responses.
//!
//! ```text
//!  net::Session ─► session ─► dispatch ─► apis/* ──┬─► shard queues ─► Shard::run ─► replies
//!                                                  ├─► log readers (fetch, offset_lookup)
//!                                                  ├─► coordinator queues ─► Coordinators::run ─► shards
//!                                                  └─► controller queue ─► … ─► ReplicaManager::publish ─► image
//! ```
//! The `ottla` binary supplies threads and time, and the simulator supplies its own.
//!
//! # Reading order
//!
//! 1. A request's way in: [`session`] orders the requests of a connection, [`dispatch`] routes each to its handler in
//!    [`apis`], and [`handler_context`] is what a handler works with. [`response_queue`] carries the responses back.
//! 2. The shared state: [`broker`] has what all connections share, and [`partition`] what any thread may read of a
//!    hosted partition.
//! 3. The data path: [`apis::produce`] and [`shard`] append, and `fetch` reads.
//! 4. Metadata: [`lifecycle`] registers the broker, [`replica_manager`] applies metadata updates to the replicas, and
//!    [`log_dirs`] owns the disks.
//! 5. Coordinators: [`coordinator_runtime`] runs those of [`groups`], [`transactions`] and [`share`].
//! 6. Features that can be read alone: [`access`], [`quotas`], [`remote`] (tiered storage), [`relay`],
//!    [`schema_check`], [`scrubber`] and [`health`].
//!
//! # Terms that differ from Apache Kafka's
//!
//! - A *shard* is a set of partitions that one thread at a time appends to; see [`shard`].
//! - A *ticket* is a request's position in its connection's response order; see [`response_queue`].
//! - The *image* is an immutable snapshot of the cluster's metadata, and a *delta* lists what an update has changed.
//! - The *store* is the object store. A *relayed* partition is replicated through it; see [`relay`].

pub mod access;
pub mod activity;
pub mod alter_partition_sender;
pub mod apis;
mod auto_topic_creation;
pub mod broker;
pub mod compaction_round;
pub mod controller_channel;
pub mod coordinator_metrics;
pub mod coordinator_runtime;
pub mod delayed_metadata_response;
mod delayed_produce;
pub mod dispatch;
mod dynamic_configs;
mod fetch;
mod gather;
pub mod groups;
pub mod handler_context;
pub mod health;
mod held_produce;
pub mod inter_broker_requests;
mod leaderless_replicas;
pub mod lifecycle;
pub mod log_dir_moves;
pub mod log_dirs;
pub mod loggers;
mod loss_log;
pub mod metrics;
pub mod mirrors;
pub mod mpsc_queue;
mod offset_lookup;
pub mod partition;
mod pipelined_batch_errors;
pub mod producer_ids;
pub mod quotas;
pub mod relay;
pub mod remote;
pub mod removal;
mod repair_state;
pub mod replica_manager;
pub mod replication_throttle;
pub mod request_context;
mod request_log;
mod request_timing;
pub mod response_queue;
pub mod schema_check;
pub mod scrubber;
pub mod service_urls;
pub mod session;
pub mod shard;
pub mod share;
mod task_clock;
pub mod telemetry;
#[cfg(test)]
mod testing;
pub mod topic_config;
pub mod transactions;
mod validated_batch;
