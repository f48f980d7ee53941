//! The Apache Iceberg sink: exactly-once appends through a REST catalog, with the settings of Iceberg's own connector.
//!
//! ```text
//! record ─► rows.rs ─► table.rs: buffer ─► partition.rs ─► Parquet ─► manifest.rs ─► catalog.rs: commit
//!           types.rs: schemas and their evolution
//! ```
//! Each task commits for itself, so there is no control topic.
//!
//! Invariant: a commit adds rows and sets the table properties that hold their partitions' next offsets in one step, on the condition that
//! the table has no newer snapshot. A row below such an offset is never written. Its Kafka offset is committed only after the table has
//! kept it for some seconds.

mod catalog;
mod manifest;
mod partition;
mod rows;
mod sink;
mod table;
mod types;

pub(crate) use sink::PLUGIN as SINK;
