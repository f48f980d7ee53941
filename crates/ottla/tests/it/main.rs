//! End-to-end tests of the `ottla` binary, which they start, kill and restart as a child process.

#![allow(missing_docs, unreachable_pub, clippy::disallowed_methods)]

mod administration;
mod as_kafka;
mod clients;
mod cluster_page;
mod compaction;
mod connect;
mod console;
mod controllers;
mod crashes;
mod demos;
mod disk_calls;
mod everyday;
mod first_light;
mod install;
mod journal;
mod kafka_4_4;
mod log_dirs;
mod manual;
mod mirror_maker;
mod mirror_migration;
mod mirroring;
mod monitoring;
mod operations;
mod platforms;
mod queue_tools;
mod queues;
mod quorum;
mod refusals;
mod rig;
mod scaling;
mod security;
mod service_tenants;
mod services;
mod shared;
mod signals;
mod store_replication;
mod tiering;
mod tools;
mod wire;
