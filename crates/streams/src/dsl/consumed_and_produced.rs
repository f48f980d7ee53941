//! Options for reading and writing topics: `Consumed`, `Produced` and timestamp extractors.

use std::fmt;
use std::sync::Arc;

use crate::error::BoxError;
use crate::serdes::{DefaultSerde, SerdeRef};
use crate::topology::OffsetReset;

/// The input of a timestamp extractor.
#[derive(Debug)]
pub struct Untimed<'a, K, V> {
    /// The record key.
    pub key: Option<&'a K>,
    /// The record value.
    pub value: Option<&'a V>,
    /// The record's embedded timestamp; negative if it has none.
    pub timestamp: i64,
    /// The highest timestamp seen in the partition; -1 before the first record.
    pub partition_time: i64,
    /// The current wall-clock time.
    pub now: i64,
}

type Extract<K, V> = Arc<dyn Fn(&Untimed<'_, K, V>) -> i64 + Send + Sync>;

/// Determines the timestamp of each input record.
pub enum TimestampExtractor<K, V> {
    /// Uses the embedded timestamp, and fails if it is invalid.
    FailOnInvalid,
    /// Uses the embedded timestamp, and drops and counts the record if it is invalid.
    LogAndSkip,
    /// Uses the embedded timestamp, or the partition time if it is invalid.
    UsePartitionTime,
    /// Uses the wall-clock time.
    WallClock,
    /// Calls a function. A record with a negative result is dropped and counted.
    Custom(Extract<K, V>),
}

impl<K, V> Clone for TimestampExtractor<K, V> {
    fn clone(&self) -> Self {
        match self {
            Self::FailOnInvalid => Self::FailOnInvalid,
            Self::LogAndSkip => Self::LogAndSkip,
            Self::UsePartitionTime => Self::UsePartitionTime,
            Self::WallClock => Self::WallClock,
            Self::Custom(extract) => Self::Custom(extract.clone()),
        }
    }
}

impl<K, V> fmt::Debug for TimestampExtractor<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::FailOnInvalid => "FailOnInvalid",
            Self::LogAndSkip => "LogAndSkip",
            Self::UsePartitionTime => "UsePartitionTime",
            Self::WallClock => "WallClock",
            Self::Custom(_) => "Custom",
        })
    }
}

impl<K, V> TimestampExtractor<K, V> {
    pub(crate) fn extract(&self, record: &Untimed<'_, K, V>) -> Result<i64, BoxError> {
        Ok(match self {
            Self::FailOnInvalid if record.timestamp < 0 => {
                return Err(format!(
                    "the record has the invalid (negative) timestamp {}; use another TimestampExtractor to handle it",
                    record.timestamp
                )
                .into());
            }
            Self::FailOnInvalid | Self::LogAndSkip => record.timestamp,
            Self::UsePartitionTime if record.timestamp >= 0 => record.timestamp,
            Self::UsePartitionTime => record.partition_time,
            Self::WallClock => record.now,
            Self::Custom(extract) => extract(record),
        })
    }

    /// Returns whether the extractor needs the deserialized key and value.
    pub(crate) fn reads_data(&self) -> bool {
        matches!(self, Self::Custom(_))
    }
}

/// Options for reading a topic.
pub struct Consumed<K, V> {
    pub(crate) keys: SerdeRef<K>,
    pub(crate) values: SerdeRef<V>,
    pub(crate) times: TimestampExtractor<K, V>,
    pub(crate) reset: Option<OffsetReset>,
    pub(crate) name: Option<String>,
}

impl<K, V> Clone for Consumed<K, V> {
    fn clone(&self) -> Self {
        let Self { keys, values, times, reset, name } = self;
        let (times, name) = (times.clone(), name.clone());
        Self { keys: keys.clone(), values: values.clone(), times, reset: *reset, name }
    }
}

impl<K: DefaultSerde, V: DefaultSerde> Default for Consumed<K, V> {
    fn default() -> Self {
        Self::with(K::default_serde(), V::default_serde())
    }
}

impl<K, V> Consumed<K, V> {
    /// Creates options with these key and value serdes.
    pub fn with(keys: SerdeRef<K>, values: SerdeRef<V>) -> Self {
        Self { keys, values, times: TimestampExtractor::FailOnInvalid, reset: None, name: None }
    }

    /// Sets the timestamp extractor.
    pub fn timestamps(mut self, times: TimestampExtractor<K, V>) -> Self {
        self.times = times;
        self
    }

    /// Sets a function as the timestamp extractor.
    pub fn timestamps_by(self, extract: impl Fn(&Untimed<'_, K, V>) -> i64 + Send + Sync + 'static) -> Self {
        self.timestamps(TimestampExtractor::Custom(Arc::new(extract)))
    }

    /// Sets where to start reading when there is no committed offset.
    pub fn offset_reset(mut self, reset: OffsetReset) -> Self {
        self.reset = Some(reset);
        self
    }

    /// Sets the name of the source node.
    pub fn named(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }
}

impl<K, V> fmt::Debug for Consumed<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { times, reset, name, .. } = self;
        f.debug_struct("Consumed")
            .field("times", times)
            .field("reset", reset)
            .field("name", name)
            .finish_non_exhaustive()
    }
}

/// Chooses a record's partition; `None` leaves the choice to the producer.
pub(crate) type Partitioner<K, V> = Arc<dyn Fn(Option<&K>, Option<&V>, i32) -> Option<i32> + Send + Sync>;

/// Options for writing a topic.
pub struct Produced<K, V> {
    pub(crate) keys: SerdeRef<K>,
    pub(crate) values: SerdeRef<V>,
    pub(crate) partitioner: Option<Partitioner<K, V>>,
    pub(crate) partitions_max: Option<i32>,
    pub(crate) name: Option<String>,
}

impl<K, V> Clone for Produced<K, V> {
    fn clone(&self) -> Self {
        let Self { keys, values, partitioner, partitions_max, name } = self;
        let (partitioner, name) = (partitioner.clone(), name.clone());
        Self {
            keys: keys.clone(),
            values: values.clone(),
            partitioner,
            partitions_max: *partitions_max,
            name,
        }
    }
}

impl<K: DefaultSerde, V: DefaultSerde> Default for Produced<K, V> {
    fn default() -> Self {
        Self::with(K::default_serde(), V::default_serde())
    }
}

impl<K, V> Produced<K, V> {
    /// Creates options with these key and value serdes.
    pub fn with(keys: SerdeRef<K>, values: SerdeRef<V>) -> Self {
        Self { keys, values, partitioner: None, partitions_max: None, name: None }
    }

    /// Sets a custom partitioner, which receives the key, the value and the number of partitions.
    pub fn partitioned_by(
        self,
        partitioner: impl Fn(Option<&K>, Option<&V>, i32) -> i32 + Send + Sync + 'static,
    ) -> Self {
        self.partitioned_if(move |key, value, count| Some(partitioner(key, value, count)))
    }

    /// Hashes keys to at most this many partitions, so that they stay in place when the topic gets more.
    pub fn partitions_max(mut self, count: i32) -> Self {
        self.partitions_max = Some(count.max(1));
        self
    }

    /// Sets a partitioner that may return `None`, which leaves the choice to the producer.
    pub(crate) fn partitioned_if(
        mut self,
        partitioner: impl Fn(Option<&K>, Option<&V>, i32) -> Option<i32> + Send + Sync + 'static,
    ) -> Self {
        self.partitioner = Some(Arc::new(partitioner));
        self
    }

    /// Sets the name of the sink node.
    pub fn named(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }
}

impl<K, V> fmt::Debug for Produced<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Produced").field("name", &self.name).finish_non_exhaustive()
    }
}
