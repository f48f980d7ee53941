//! The connectors that every worker has, one file each, and the table of them.
//!
//! To write one, read `file_stream_sink.rs`, the shortest, then the crate `connect`.

mod avro_reader;
mod capture;
mod elasticsearch;
mod file_sink;
mod file_source;
mod file_stream_sink;
mod file_stream_source;
mod generator;
mod http;
mod http_sink;
mod iceberg;
mod input;
mod jdbc;
mod json;
mod keys;
mod mirror;
mod mqtt;
mod object_sink;
mod object_source;
mod prometheus;
#[cfg(test)]
mod reference;
mod spooldir;
mod syslog;
mod template_sink;
#[cfg(test)]
use testkit::servers;
#[cfg(test)]
mod testing;
mod tls;

use connect::{Config, Plugin, Properties};

/// All of them.
pub const PLUGINS: &[Plugin] = &[
    capture::PLUGIN,
    capture::mysql::MARIADB,
    capture::mysql::MYSQL,
    elasticsearch::PLUGIN,
    file_sink::PLUGIN,
    file_source::PLUGIN,
    file_stream_sink::PLUGIN,
    file_stream_source::PLUGIN,
    generator::PLUGIN,
    http_sink::PLUGIN,
    iceberg::PLUGIN,
    jdbc::SINK,
    jdbc::SOURCE,
    mirror::CHECKPOINT,
    mirror::HEARTBEAT,
    mirror::SOURCE,
    mqtt::SINK,
    mqtt::PLUGIN,
    object_sink::HDFS,
    object_sink::PLUGIN,
    object_source::PLUGIN,
    prometheus::PLUGIN,
    spooldir::AVRO,
    spooldir::BINARY,
    spooldir::CSV,
    spooldir::ELF,
    spooldir::JSON,
    spooldir::LINES,
    spooldir::SCHEMALESS_JSON,
    syslog::PLUGIN,
    template_sink::PLUGIN,
];

/// Gives each task the configuration with its `task.index` and the `task.count`.
fn numbered_tasks(config: &Config, count: usize) -> Vec<Properties> {
    let share = |index: usize| {
        [("task.index".to_owned(), index.to_string()), ("task.count".to_owned(), count.to_string())]
    };
    (0..count).map(|index| config.originals().clone().into_iter().chain(share(index)).collect()).collect()
}

/// Whether the task with this index, of this many, is responsible for a name.
fn is_task_of(name: &str, (index, count): (u32, u32)) -> bool {
    let mut hash = flate2::Crc::new();
    hash.update(name.as_bytes());
    hash.sum() % count == index
}

/// Bytes for unique names and markers. They are not for secrets.
fn random_bytes() -> [u8; 16] {
    use std::hash::{BuildHasher, RandomState};
    let [high, low] = [0, 1].map(|half| u128::from(RandomState::new().hash_one(half)));
    (high << 64 | low).to_be_bytes()
}

/// Formats 16 bytes as a UUID.
fn uuid(bytes: &[u8]) -> String {
    let digits = bytes
        .iter()
        .enumerate()
        .map(|(index, byte)| format!("{}{byte:02x}", if matches!(index, 4 | 6 | 8 | 10) { "-" } else { "" }));
    digits.collect()
}
