//! Reads the committed records of a topic: a range of each partition, or continuously.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::ids::Offset;
use client::{AutoOffsetReset, Consumer, ConsumerRecord, IsolationLevel, TopicPartition};
use security::quota::QuotaType;

use super::{Server, unreachable};
use crate::error::{Error, Result};
use crate::ksql::pull_executor::RawRecord;
use crate::ksql::streaming_query::Place;
use crate::server::throttle::{Quotas, record_size};

/// A bounded scan fails when it has made no progress for so long.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The offsets to read of each partition.
pub(crate) type Ranges = BTreeMap<TopicPartition, Range<i64>>;

pub(crate) struct TopicScan {
    consumer: Consumer,
    /// The next offset and the end of each partition that has not been read to its end.
    open: Ranges,
    quotas: Arc<Quotas>,
}

impl TopicScan {
    /// Connects a scan that continues after records which are deleted before it reads them.
    pub(crate) async fn connect(server: &Server, quotas: &Arc<Quotas>) -> Result<Self> {
        Self::with_reset(server, quotas, AutoOffsetReset::Earliest).await
    }

    /// Connects a scan that fails if records are deleted before it reads them.
    pub(crate) async fn connect_exact(server: &Server, quotas: &Arc<Quotas>) -> Result<Self> {
        Self::with_reset(server, quotas, AutoOffsetReset::None).await
    }

    async fn with_reset(server: &Server, quotas: &Arc<Quotas>, reset: AutoOffsetReset) -> Result<Self> {
        let mut options = server.0.client.consumer();
        options.isolation_level = IsolationLevel::ReadCommitted;
        options.auto_offset_reset = reset;
        options.max_poll_records = quotas.records_per_poll().unwrap_or(2000);
        options.fetch_max_bytes = 8 << 20;

        let consumer = options.build().await.map_err(unreachable)?;
        consumer.limit_decompression(server.0.properties.row_budget().bytes());
        Ok(Self { consumer, open: Ranges::new(), quotas: quotas.clone() })
    }

    /// What these partitions of a topic hold now, from the first record whose timestamp is not before `since`.
    pub(crate) async fn ranges(
        &self,
        topic: &str,
        partitions: &RangeInclusive<i64>,
        since: i64,
    ) -> Result<Ranges> {
        let mut all = self.consumer.partitions_of(topic).await.map_err(unreachable)?;
        all.retain(|key| partitions.contains(&key.partition.0.into()));
        let starts = self.consumer.beginning_offsets(&all).await.map_err(unreachable)?;
        let ends = self.consumer.end_offsets(&all).await.map_err(unreachable)?;
        let mut ranges: Ranges =
            all.iter().map(|partition| (partition.clone(), starts[partition].0..ends[partition].0)).collect();

        if since > 0 {
            let times: Vec<_> = all.into_iter().map(|partition| (partition, since)).collect();
            for (partition, found) in self.consumer.offsets_for_times(&times).await.map_err(unreachable)? {
                ranges
                    .entry(partition)
                    .and_modify(|range| range.start = found.map_or(range.end, |found| found.offset.0));
            }
        }
        Ok(ranges)
    }

    /// Adds ranges to those that are being read.
    pub(crate) fn add(&mut self, mut ranges: Ranges) -> Result<()> {
        ranges.retain(|_, range| !range.is_empty());
        self.open.extend(ranges.clone());
        self.consumer.assign(self.open.keys().cloned()).map_err(unreachable)?;
        ranges
            .iter()
            .try_for_each(|(partition, range)| self.consumer.seek(partition, Offset(range.start)))
            .map_err(unreachable)
    }

    pub(crate) fn partitions(&self) -> usize {
        self.open.len()
    }

    /// Returns the records that arrive within a moment, or `None` at the end.
    pub(crate) async fn poll(&mut self) -> Result<Option<Vec<ConsumerRecord>>> {
        if self.open.is_empty() {
            return Ok(None);
        }

        // A range that ends at `i64::MAX` is read continuously. With a real end, polls are short, so that the end is
        // noticed soon.
        let has_end = self.open.values().any(|range| range.end < i64::MAX);
        let mut records = self
            .consumer
            .poll(Duration::from_millis(if has_end { 20 } else { 500 }))
            .await
            .map_err(read_failed)?;

        // Stop reading the partitions that have reached their end, and drop the records beyond it.
        let mut ends = BTreeMap::new();
        for (partition, range) in self.open.iter_mut().filter(|_| has_end) {
            // The last offsets may belong to transaction markers, which no poll returns.
            range.start = self.consumer.position(partition).await.map_err(read_failed)?.0;
            if range.start >= range.end {
                ends.insert(partition.partition, range.end);
            }
        }
        if !ends.is_empty() {
            records.retain(|record| ends.get(&record.partition).is_none_or(|end| record.offset.0 < *end));
            self.open.retain(|_, range| !range.is_empty());

            // Adding nothing assigns the consumer to the partitions that are still open.
            self.add(Ranges::new())?;
        }

        pace_fetch(&self.quotas, &records).await;
        Ok(Some(records))
    }

    /// Like [`Self::poll`], but waits for records.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<ConsumerRecord>>> {
        let (mut progress_at, mut before) = (Instant::now(), None);
        loop {
            match self.poll().await? {
                Some(records) if records.is_empty() => {}
                other => return Ok(other),
            }

            if before.replace(self.open.clone()).as_ref() != Some(&self.open) {
                progress_at = Instant::now();
            }
            if let Some(partition) = self.open.keys().next().filter(|_| progress_at.elapsed() > STALL_TIMEOUT)
            {
                return Err(Error::server(format!(
                    "{partition} has been unavailable for {} s.",
                    STALL_TIMEOUT.as_secs()
                )));
            }
        }
    }
}

pub(crate) fn deleted(detail: impl std::fmt::Display) -> Error {
    Error::server(format!("Records were deleted before the query could read them: {detail}"))
}

fn read_failed(error: client::Error) -> Error {
    if error.code() == Some(client::ErrorCode::OFFSET_OUT_OF_RANGE) {
        deleted(error)
    } else {
        unreachable(error)
    }
}

/// Waits until a user's quota allows these records.
pub(crate) async fn pace_fetch(quotas: &Quotas, records: &[ConsumerRecord]) {
    if !records.is_empty() {
        let sizes = records.iter().map(|record| record_size(record.key.as_ref(), record.value.as_ref()));
        quotas.pace(QuotaType::Fetch, sizes.sum()).await;
    }
}

/// Passes a record to `visit`, unless it is a tombstone.
pub(crate) fn with_raw<T>(record: &ConsumerRecord, visit: impl FnOnce(RawRecord<'_>) -> T) -> Option<T> {
    let headers = if record.headers.is_empty() { Vec::new() } else { record.headers.iter().collect() };
    let place = Place {
        timestamp: record.timestamp,
        partition: record.partition.0,
        offset: record.offset.0,
        headers: &headers,
    };
    Some(visit(RawRecord { key: record.key.as_ref(), value: record.value.as_ref()?, place }))
}
