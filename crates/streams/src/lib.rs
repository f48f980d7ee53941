//! Stateful stream processing as a library: Kafka Streams' model, names and topics, for Rust, against any Kafka cluster.
//!
//! ```
//! use streams::{StreamsBuilder, TestDriver};
//!
//! let builder = StreamsBuilder::new();
//! builder
//!     .stream::<String, String>("lines")
//!     .flat_map_values(|line| line.split_whitespace().map(str::to_lowercase).collect::<Vec<_>>())
//!     .group_by(|_, word| word.clone())
//!     .count()
//!     .to_stream()
//!     .to("counts");
//!
//! let mut driver = TestDriver::new(&builder.build()?)?;
//! driver.pipe("lines", (), "to be or not to be")?;
//! let counts = driver.read_pairs::<String, i64>("counts")?;
//! assert_eq!(counts.last(), Some(&("be".to_owned(), 2)));
//! # Ok::<(), streams::Error>(())
//! ```
//!
//! ```text
//! dsl ──► topology (sub-topologies, stores, topics) ──► task (no clock, threads or network)
//!                                                         ▲
//!                                                       test_driver, runtime (a cluster)
//! ```
//! Invariant: a task is deterministic. A task's output depends only on its input records and the times passed to the
//! task.
//!
//! To read the source, begin with `processor_node`, which defines how a record flows between nodes, and `dsl`, whose
//! operators create the nodes. Continue with `topology`, which groups nodes into sub-topologies, `task`, which runs
//! one sub-topology for one partition, and `store`, which holds a task's state. `test_driver` runs tasks in memory,
//! and `runtime` runs them against a cluster.

mod dsl;
mod error;
mod error_handler;
mod file_lock;
mod murmur3;
mod processor_node;
mod record_cache;
mod runtime;
mod serdes;
mod source_and_sink;
mod store;
mod task;
mod test_driver;
mod topic_limits;
mod topology;
mod window_definitions;

#[doc(hidden)]
pub use dsl::session_windows::SessionSideStore;
#[doc(hidden)]
pub use file_lock::FileLock;
#[doc(hidden)]
pub use runtime::history;
#[doc(hidden)]
pub use store::standalone::StandaloneStore;

pub use bytes::Bytes;
pub use client;
pub use client::RecordHeader;

pub use self::dsl::aggregate::KGroupedStream;
pub use self::dsl::builder::{SourceTopics, StreamsBuilder, TopicPattern};
pub use self::dsl::cogroup::{CogroupedKStream, TimeWindowedCogroupedKStream};
pub use self::dsl::consumed_and_produced::{Consumed, Produced, TimestampExtractor, Untimed};
pub use self::dsl::global_table::GlobalKTable;
pub use self::dsl::processor_api::{
    KeyValueStore, Processor, ProcessorContext, Record, ScheduleId, StoreBuilder, WindowStore,
};
pub use self::dsl::repartition::Repartitioned;
pub use self::dsl::session_windows::SessionWindowedKStream;
pub use self::dsl::sliding_windows::SlidingWindowedKStream;
pub use self::dsl::stream::{KStream, Split};
pub use self::dsl::suppress::{BufferConfig, Suppressed};
pub use self::dsl::table::KTable;
pub use self::dsl::table_aggregate::KGroupedTable;
pub use self::dsl::time_windows::{IntoWindowed, TimeWindowedKStream};
pub use self::error::{BoxError, Error, RecordPlace, Result};
pub use self::error_handler::{Failed, OnError, Stage};
pub use self::runtime::{
    DefaultStore, Metric, MisplacedKeys, OutputOrder, Owner, ReadOnlyKeyValueStore, ReadOnlyWindowStore,
    Streams, StreamsOptions, StreamsState,
};
pub use self::serdes::{
    DefaultSerde, Json, Plain, Serde, SerdeRef, session_windowed_serde, time_windowed_serde,
};
pub use self::store::Materialized;
pub use self::task::{PunctuationType, TaskId};
pub use self::test_driver::{TestData, TestDriver, TestRecord};
pub use self::topology::{OffsetReset, Topology};
pub use self::window_definitions::{
    EmitStrategy, JoinWindows, SessionWindows, SlidingWindows, TimeWindows, Window, Windowed,
};

#[cfg(doctest)]
#[doc = include_str!("../../../docs/streams.md")]
struct Guide;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/reference/streams.md")]
struct Reference;
