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
//!                                                       driver (tests), runtime (a cluster)
//! ```
//! Invariant: a task is deterministic. Its output depends only on its input records and the times passed to
//! it.

mod driver;
mod dsl;
mod error;
mod errors;
mod murmur3;
mod node;
mod record_cache;
mod runtime;
mod serdes;
mod store;
mod task;
mod topic;
mod topology;
mod window;

pub use client::RecordHeader;

pub use self::driver::{TestData, TestDriver, TestRecord};
pub use self::dsl::aggregate::KGroupedStream;
pub use self::dsl::builder::{SourceTopics, StreamsBuilder, TopicPattern};
pub use self::dsl::cogroup::{CogroupedKStream, TimeWindowedCogroupedKStream};
pub use self::dsl::global::GlobalKTable;
pub use self::dsl::options::{Consumed, Produced, TimestampExtractor, Untimed};
pub use self::dsl::process::{
    KeyValueStore, Processor, ProcessorContext, Record, ScheduleId, StoreBuilder, WindowStore,
};
pub use self::dsl::repartition::Repartitioned;
pub use self::dsl::session::SessionWindowedKStream;
pub use self::dsl::sliding::SlidingWindowedKStream;
pub use self::dsl::stream::{KStream, Split};
pub use self::dsl::suppress::{BufferConfig, Suppressed};
pub use self::dsl::table::KTable;
pub use self::dsl::table_aggregate::KGroupedTable;
pub use self::dsl::windowed::{IntoWindowed, TimeWindowedKStream};
pub use self::error::{BoxError, Error, RecordPlace, Result};
pub use self::errors::{Failed, OnError, Stage};
pub use self::runtime::{
    DefaultStore, Metric, OutputOrder, ReadOnlyKeyValueStore, ReadOnlyWindowStore, Streams, StreamsOptions,
    StreamsState,
};
pub use self::serdes::{
    DefaultSerde, Json, Plain, Serde, SerdeRef, session_windowed_serde, time_windowed_serde,
};
pub use self::store::Materialized;
pub use self::task::{PunctuationType, TaskId};
pub use self::topology::{OffsetReset, Topology};
pub use self::window::{
    EmitStrategy, JoinWindows, SessionWindows, SlidingWindows, TimeWindows, Window, Windowed,
};

#[cfg(doctest)]
#[doc = include_str!("../../../docs/streams.md")]
struct Guide;
