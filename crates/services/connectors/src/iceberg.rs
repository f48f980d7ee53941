//! The Apache Iceberg sink: exactly-once appends, upserts and deletes through a REST catalog, with the settings of Iceberg's own connector.
//!
//! ```text
//! record ─► changes.rs ─► rows.rs ─► table.rs: buffer ─► arrays.rs ─► data_files.rs ─► manifest.rs ─► snapshot.rs ─► catalog.rs
//!                         types.rs: schemas and their evolution                                       offsets.rs
//! ```
//! Each task commits for itself, so there is no control topic. The `iceberg` crate writes the files. That crate cannot
//! commit deletes, so the requests to the catalog are built here. `replaced_rows.rs` finds the rows that a commit
//! deletes, and `upkeep.rs` merges files and expires snapshots. Start reading at `sink.rs`.
//!
//! Invariant: a commit applies records and stores their partitions' next offsets in one step, on the condition that
//! the table has no newer snapshot. A record below a stored offset is never applied again. A record's Kafka offset is
//! committed only after the table has kept the record for some seconds.

mod added_columns;
mod aws_login;
mod catalog;
mod changes;
mod data_files;
mod files;
mod history;
mod ids;
mod manifest;
mod metadata;
mod offsets;
mod partition;
mod partition_index;
mod positions;
mod remote_signer;
mod replaced_rows;
mod rows;
mod sink;
mod snapshot;
mod storage;
mod table;
mod types;
mod unchanged_values;
mod upkeep;

pub(crate) use sink::PLUGIN as SINK;

const COMMIT_INTERVAL: &str = "iceberg.control.commit.interval-ms";
const TABULAR_COMMIT_INTERVAL: &str = "iceberg.control.commitIntervalMs";

/// Parses the commit interval under the name that Tabular's connector gave it. Returns `None` if that setting is
/// absent or does not apply, in which case its value is not checked.
fn tabular_commit_interval(config: &connect::Config) -> Option<Result<u64, std::num::ParseIntError>> {
    if config.created_by() < connect::Release::V1_1 || config.originals().contains_key(COMMIT_INTERVAL) {
        return None;
    }
    config.originals().get(TABULAR_COMMIT_INTERVAL).map(|text| text.trim().parse())
}

fn commit_interval(config: &connect::Config) -> std::time::Duration {
    match tabular_commit_interval(config) {
        Some(Ok(millis)) => std::time::Duration::from_millis(millis),
        _ => config.millis(COMMIT_INTERVAL),
    }
}

/// Converts an error of the file writers.
fn failed(error: impl std::fmt::Display) -> connect::Error {
    connect::Error::fatal(format!("{:.1000}", error.to_string()))
}
