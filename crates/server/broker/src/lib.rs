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
//! Terms that differ from Apache Kafka's:
//! - A *shard* is a set of partitions that one thread at a time appends to; see [`shard`].
//! - A *ticket* is a request's position in its connection's response order; see [`response_queue`].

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
