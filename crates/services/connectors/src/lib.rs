//! The built-in connectors, in one folder per external system. No system imports another; shared code is in `common`.
//!
//! To write a connector, read `files/stream_sink.rs`, the shortest, and then the `connect` crate.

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
    // After the other, which keeps their common short name.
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
