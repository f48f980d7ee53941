//! The built-in Kafka Connect connectors, in one module per external system. No such module imports another; the code
//! that they share is in `common`. [`PLUGINS`] lists all connectors for the worker.
//!
//! Read in this order:
//! 1. `files/stream_sink.rs`, the shortest connector, and the `connect` crate, whose traits it implements.
//! 2. `datagen`, a source that needs no external system.
//! 3. The module of the system that interests you. Read `common/cdc.rs` before `postgres_cdc` and `mysql_cdc`,
//!    and `common/object_sink_task.rs` before `cloud_storage` and `hdfs`.

mod cloud_storage;
mod common;
mod datagen;
mod elasticsearch;
mod files;
mod hdfs;
mod http;
#[cfg(feature = "iceberg")]
mod iceberg;
mod jdbc;
mod mirror;
mod mqtt;
mod mysql_cdc;
#[cfg(test)]
mod path_policy_tests;
mod postgres_cdc;
mod prometheus;
#[cfg(test)]
mod reference_docs;
mod syslog;

use connect::Plugin;
#[cfg(feature = "fuzzing")]
pub use {
    mysql_cdc::fuzzing::{mysql_binlog, mysql_ddl},
    syslog::syslog_record,
};

/// The built-in connector plugins.
pub const PLUGINS: &[Plugin] = &[
    postgres_cdc::SOURCE,
    mysql_cdc::MARIADB,
    mysql_cdc::MYSQL,
    elasticsearch::SINK,
    files::SINK,
    files::SOURCE,
    files::STREAM_SINK,
    files::STREAM_SOURCE,
    datagen::SOURCE,
    http::SINK,
    #[cfg(feature = "iceberg")]
    iceberg::SINK,
    jdbc::SINK,
    // Both JDBC sinks have the short name `JdbcSinkConnector`, which goes to the one that is listed first.
    jdbc::DEBEZIUM_SINK,
    jdbc::SOURCE,
    mirror::CHECKPOINT,
    mirror::HEARTBEAT,
    mirror::SOURCE,
    mqtt::SINK,
    mqtt::SOURCE,
    hdfs::SINK,
    cloud_storage::SINK,
    cloud_storage::SOURCE,
    prometheus::SOURCE,
    files::spooldir::AVRO,
    files::spooldir::BINARY,
    files::spooldir::CSV,
    files::spooldir::ELF,
    files::spooldir::JSON,
    files::spooldir::LINES,
    files::spooldir::SCHEMALESS_JSON,
    syslog::SOURCE,
    cloud_storage::TEMPLATE_SINK,
    cloud_storage::gcs::SINK,
    cloud_storage::gcs::SOURCE,
    cloud_storage::gcs::TEMPLATE_SINK,
    cloud_storage::azure::SINK,
    cloud_storage::azure::SOURCE,
    cloud_storage::azure::TEMPLATE_SINK,
];
