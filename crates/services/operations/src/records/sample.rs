//! The newest records of a topic, which are the evidence for how it is encoded and partitioned.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use client::ConsumerRecord;

use super::{Format, Parts, Query, Reader, Scan, Span};
use crate::offset_snapshot::Topic;
use crate::{Result, Session};

/// How many offsets of each partition are read in successive attempts: a few to learn the size of records, then the
/// sample, then more if that has only tombstones.
const WINDOWS: [usize; 3] = [4, 100, 10_000];
/// The total size that a sample should have. If records are large, the windows are shortened to it.
const BYTES_WANTED: usize = 2 << 20;
const PARTITIONS_MAX: usize = 16;
const BYTES_MAX: usize = 16 << 20;
const KEY_SEARCH_MAX: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Sample {
    /// The sampled records, the newest first.
    pub(super) records: Vec<ConsumerRecord>,
    /// Whether the sample has all records of the topic.
    pub(super) is_complete: bool,
}

impl Sample {
    /// Reads the topic's newest records. The first, small window is enough if `suffices` holds for it.
    pub(super) async fn take(
        session: &Session,
        name: &str,
        topic: &Topic,
        suffices: fn(&Self) -> bool,
    ) -> Result<Self> {
        // The `false` includes uncommitted records.
        let mut reader = Reader::new(session, name, false).await?;
        let led = topic.partitions.iter().filter(|(_, partition)| partition.leader.is_some());
        let led: Vec<_> = led.map(|(index, _)| reader.partition(*index)).collect();
        let (starts, ends) =
            (reader.consumer.beginning_offsets(&led).await?, reader.consumer.end_offsets(&led).await?);
        let logs = led
            .iter()
            .map(|partition| Span::new(partition.partition.0, starts[partition].0, ends[partition].0));
        let (logs, mut sample) = (Vec::from_iter(logs.filter(|log| !log.is_empty())), Self::default());

        // `affordable` is the window that would read about `BYTES_WANTED`, judged by the previous window.
        let mut affordable = usize::MAX;
        for wanted in WINDOWS {
            let window = wanted.min(affordable);
            let (mut unread, mut bytes) = (logs.clone(), 0);

            // Each window is taken from the end of its log. Of many partitions, only `PARTITIONS_MAX` are read at
            // most, evenly spaced.
            reader.start(
                unread
                    .iter_mut()
                    .step_by(logs.len().div_ceil(PARTITIONS_MAX).max(1))
                    .map(|log| log.take(window as i64, true)),
            )?;
            sample.records.clear();
            while !reader.open.is_empty() && bytes < BYTES_MAX {
                let keep = |record: ConsumerRecord| {
                    bytes += record.key.iter().chain(&record.value).map(|part| part.len()).sum::<usize>();
                    sample.records.push(record);
                    ControlFlow::Continue(())
                };
                reader.poll(keep).await?;
            }

            sample.is_complete = led.len() == topic.partitions.len()
                && reader.open.is_empty()
                && unread.iter().all(|log| log.is_empty());
            affordable = window * BYTES_WANTED / bytes.max(1);

            // `with(false)` yields the records whose value is not empty. A larger window is tried only if there is
            // more to read and it is affordable: after the first window unless that `suffices`, and while there are no
            // values.
            let has_values = sample.with(false).next().is_some();
            if sample.is_complete
                || affordable <= window
                || has_values && (wanted > WINDOWS[0] || suffices(&sample))
            {
                break;
            }
        }

        sample.records.sort_by_key(|record| Reverse((record.timestamp, record.offset, record.partition)));
        Ok(sample)
    }

    /// Searches the rest of the topic for a key, which may be encoded or placed differently from the newest ones.
    pub(super) async fn add_key(
        &mut self,
        session: &Session,
        topic: &str,
        key: &str,
        format: Format,
    ) -> Result<()> {
        let query = Query {
            topic: topic.to_owned(),
            key: Some(key.to_owned()),
            formats: [format, Format::Hex],
            ..Query::default()
        };
        let (mut scan, started, mut found) =
            (Scan::open(session, query).await?, Instant::now(), BTreeMap::new());
        while started.elapsed() < KEY_SEARCH_MAX
            && let Some(records) = scan.next().await?
        {
            found.extend(records.into_iter().map(|record| ((record.partition, record.key.clone()), record)));
        }
        let mut found = Vec::from_iter(found.into_values());
        found.sort_by_key(|record| Reverse(record.timestamp));
        self.records.splice(..0, found);
        Ok(())
    }

    /// Whether each key and value is text, or too long to be a number.
    pub(super) fn is_plain(&self) -> bool {
        self.with(true)
            .chain(self.with(false))
            .all(|(_, bytes)| bytes.len() > 64 || Format::of(bytes) == Format::Text)
    }

    /// Returns the records whose key, or value, is not empty, each with those bytes.
    pub(super) fn with(&self, is_key: bool) -> impl Iterator<Item = (&ConsumerRecord, &[u8])> {
        self.records.iter().filter_map(move |record| {
            Some((record, &record.part(is_key).filter(|bytes| !bytes.is_empty())?[..]))
        })
    }
}
