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
mod first_light;
mod install;
mod kafka_4_4;
mod log_dirs;
mod manual;
mod mirror_maker;
mod mirroring;
mod monitoring;
mod node;
mod operations;
mod platforms;
mod queue_tools;
mod queues;
mod quorum;
mod refusals;
mod scaling;
mod security;
mod service_tenants;
mod services;
mod signals;
mod tiering;
mod tools;
mod wire;

/// Returns `None`, after a visible skip, if the program is not installed.
fn require_program(name: &str) -> Option<()> {
    let found = std::process::Command::new(name).arg("--help").output();
    testkit::require(found.map(drop).map_err(|error| format!("{name}: {error}")))
}
