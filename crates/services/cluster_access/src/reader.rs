//! Reads ranges of offsets, without a group.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use client::{
    AutoOffsetReset, Consumer, ConsumerOptions, ConsumerRecord, IsolationLevel, Offset, Secured,
    TopicPartition,
};
use futures_util::FutureExt;
use service_runtime::blocking::off_workers;

use crate::{Error, ErrorKind, Result, Session};

/// How long one poll waits for records.
pub const POLL_TIMEOUT: Duration = Duration::from_millis(20);
/// How long records are passed to a callback before the task yields, so that a slow reader can be canceled.
const TIME_SLICE: Duration = Duration::from_millis(100);
/// The end of a span that follows the log.
pub const UNBOUNDED: i64 = i64::MAX;

/// The offsets `from..to` of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Span {
    /// The partition's index.
    pub partition: i32,
    /// The first offset.
    pub from: i64,
    /// The offset after the last.
    pub to: i64,
}

impl Span {
    /// Creates a span.
    pub fn new(partition: i32, from: i64, to: i64) -> Self {
        Self { partition, from, to }
    }

    /// Returns the number of offsets.
    pub fn len(&self) -> i64 {
        self.to.saturating_sub(self.from).max(0)
    }

    /// Returns whether the span has no offsets.
    pub fn is_empty(&self) -> bool {
        self.to <= self.from
    }

    /// Removes and returns up to `count` offsets from the end, or from the start.
    pub fn take(&mut self, count: i64, from_end: bool) -> Self {
        let (count, whole) = (count.min(self.len()), *self);
        if from_end {
            self.to -= count;
            Self { from: self.to, ..whole }
        } else {
            self.from += count;
            Self { to: self.from, ..whole }
        }
    }
}

/// Returns the options of a consumer that seeks often and has no group.
pub fn options(session: &Session, committed_only: bool) -> Secured<ConsumerOptions> {
    let mut options = session.target().kafka().consumer();
    // Retention may remove records while they are being read.
    options.auto_offset_reset = AutoOffsetReset::Earliest;
    options.isolation_level =
        if committed_only { IsolationLevel::ReadCommitted } else { IsolationLevel::ReadUncommitted };
    // A fetch that waits at the end of the log delays the one after a seek.
    options.fetch_max_wait = Duration::from_millis(100);
    options.max_poll_records = 5000;
    options
}

/// Reads spans of one topic.
pub struct Reader {
    /// The consumer, for requests about offsets.
    pub consumer: Consumer,
    topic: Arc<str>,
    /// What is left of the spans that are being read, at most one for each partition.
    pub open: BTreeMap<i32, Span>,
    last_progress: Instant,
}

impl Reader {
    /// Creates a reader with no spans.
    ///
    /// # Errors
    /// An unreachable cluster.
    pub async fn new(session: &Session, topic: &str, committed_only: bool) -> Result<Self> {
        let consumer = options(session, committed_only).build().await?;
        Ok(Self { consumer, topic: topic.into(), open: BTreeMap::new(), last_progress: Instant::now() })
    }

    /// Returns the partition with this index in the reader's topic.
    pub fn partition(&self, index: i32) -> TopicPartition {
        TopicPartition::new(self.topic.clone(), index)
    }

    /// Starts to read spans of different partitions.
    ///
    /// # Errors
    /// The consumer is closed.
    pub fn start(&mut self, spans: impl IntoIterator<Item = Span>) -> Result<()> {
        self.open =
            spans.into_iter().filter(|span| !span.is_empty()).map(|span| (span.partition, span)).collect();
        let partitions: Vec<_> = self.open.keys().map(|index| self.partition(*index)).collect();
        self.consumer.assign(partitions.clone())?;
        for (partition, span) in partitions.iter().zip(self.open.values()) {
            self.consumer.seek(partition, Offset(span.from))?;
        }
        self.last_progress = Instant::now();
        Ok(self.consumer.resume(&partitions)?)
    }

    /// Returns the number of offsets behind open transactions in the open spans, as of the last fetch.
    pub fn held_back(&self) -> i64 {
        let of_span = |span: &Span| {
            let partition = self.partition(span.partition);
            let is_at_end = self.consumer.lag(&partition) == Some(0);
            Some(self.consumer.high_watermark(&partition).filter(|_| is_at_end)?.0 - span.from)
        };
        self.open.values().filter_map(of_span).filter(|offsets| *offsets > 0).sum()
    }

    /// Follows these partitions and no others. A new partition is read from its start, and the others keep their
    /// positions.
    ///
    /// # Errors
    /// The consumer is closed.
    pub fn follow_exactly(&mut self, indexes: &[i32]) -> Result<()> {
        if self.open.keys().eq(indexes) {
            return Ok(());
        }
        let known = std::mem::take(&mut self.open);
        for index in indexes {
            self.open.insert(*index, known.get(index).copied().unwrap_or(Span::new(*index, 0, UNBOUNDED)));
        }
        let partitions: Vec<_> = indexes.iter().map(|index| self.partition(*index)).collect();
        Ok(self.consumer.assign(partitions)?)
    }

    /// Passes the next records to `take`. If `take` breaks, [`Self::open`] holds what was not passed, and the reader
    /// must be started again.
    ///
    /// # Errors
    /// A failed fetch, or a partition that makes no progress.
    pub async fn poll(&mut self, mut take: impl FnMut(ConsumerRecord) -> ControlFlow<()>) -> Result<()> {
        let poll_started = Instant::now();
        let records = self.consumer.poll(POLL_TIMEOUT).await?;
        let mut has_moved = !records.is_empty();
        let mut records = records.into_iter();
        while records.len() > 0 {
            // `take` may evaluate a user's filter, which can be slow, so it runs off the async workers.
            if off_workers(|| self.pass(&mut records, &mut take)).is_break() {
                self.open.retain(|_, span| !span.is_empty());
                return Ok(());
            }
            tokio::task::yield_now().await;
        }

        // The consumer's position also moves past markers, aborted transactions and compacted records, which `take` never sees.
        for span in self.open.values_mut() {
            let partition = TopicPartition::new(self.topic.clone(), span.partition);
            let position = self.consumer.position(&partition);
            let position = match span.to {
                // A followed partition that was deleted has no position, and must not hold up the others.
                UNBOUNDED => position.now_or_never().transpose()?.map_or(span.from, |offset| offset.0),
                _ => position.await?.0,
            };

            // A followed partition may be idle for any time, so it always counts as progress.
            has_moved |= position > span.from || span.to == UNBOUNDED;
            span.from = span.from.max(position);
            if span.is_empty() {
                self.consumer.pause(&[partition])?;
            }
        }
        self.open.retain(|_, span| !span.is_empty());

        if has_moved {
            self.last_progress = Instant::now();
        }

        // The read has stalled if spans are still open and no partition has moved for three API timeouts. The time is
        // counted to the start of this poll, so one slow poll alone is no stall.
        match self.open.values().next() {
            Some(span)
                if poll_started.saturating_duration_since(self.last_progress)
                    > 3 * self.consumer.cluster().options().api_timeout =>
            {
                Err(Error::new(
                    ErrorKind::Unavailable,
                    format!(
                        "Partition {} returns no records at offset {}.",
                        self.partition(span.partition),
                        span.from
                    ),
                ))
            }
            _ => Ok(()),
        }
    }

    /// Passes records to `take` for one time slice.
    fn pass(
        &mut self,
        records: &mut impl Iterator<Item = ConsumerRecord>,
        take: &mut impl FnMut(ConsumerRecord) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let started = Instant::now();
        for record in records {
            let Some(span) = self.open.get_mut(&record.partition.0).filter(|span| record.offset.0 < span.to)
            else {
                continue;
            };
            span.from = record.offset.0 + 1;
            take(record)?;
            if started.elapsed() > TIME_SLICE {
                break;
            }
        }
        ControlFlow::Continue(())
    }

    /// Removes from `spans`, which are of different partitions, the parts that hold the `count` newest or oldest records, and returns them.
    ///
    /// Offsets do not show where those records are, because compaction and transactions leave gaps. So windows of
    /// growing size are read.
    ///
    /// # Errors
    /// Those of [`Self::poll`].
    pub async fn split_off_page(
        &mut self,
        spans: &mut [Span],
        count: usize,
        newest: bool,
    ) -> Result<Vec<Span>> {
        // `found` has, for each partition, the timestamps and offsets nearest to the chosen end, nearest first. `read`
        // below has those of one window only.
        let mut found: BTreeMap<i32, Vec<(i64, i64)>> =
            spans.iter().map(|span| (span.partition, Vec::new())).collect();
        let (mut unread, mut window) = (spans.to_vec(), i64::try_from(count).unwrap_or(i64::MAX));
        while !unread.is_empty() {
            self.start(unread.iter_mut().map(|span| span.take(window, newest)))?;
            let mut read = BTreeMap::<i32, Vec<(i64, i64)>>::new();
            while !self.open.is_empty() {
                self.poll(|record| {
                    read.entry(record.partition.0).or_default().push((record.timestamp, record.offset.0));
                    ControlFlow::Continue(())
                })
                .await?;
            }
            for (partition, mut records) in read {
                if newest {
                    records.reverse();
                }
                records.truncate(count);
                found.entry(partition).or_default().extend(records);
            }
            unread.retain(|span| !span.is_empty() && found[&span.partition].len() < count);

            // The window grows eightfold, up to about a million offsets. A larger first window is kept.
            window = window.max(window.saturating_mul(8).min(1 << 20));
        }

        // Merge the partitions by timestamp. Each partition is taken in offset order, so that what is left of it is
        // one span. Among equal timestamps, the partition that has given the fewest records comes first. `taken`
        // counts the records that each partition gives to the page.
        let rank = |partition: i32, index: usize| {
            found[&partition].get(index).map(|(time, _)| {
                (if newest { *time } else { time.saturating_neg() }, std::cmp::Reverse(index), partition)
            })
        };
        let mut heads: std::collections::BinaryHeap<_> =
            found.keys().filter_map(|partition| rank(*partition, 0)).collect();
        let mut taken = BTreeMap::new();
        for _ in 0..count {
            let Some((_, std::cmp::Reverse(index), partition)) = heads.pop() else { break };
            taken.insert(partition, index + 1);
            heads.extend(rank(partition, index + 1));
        }

        // Cut each span after its last chosen record. A span whose records were all chosen is taken whole.
        let page = spans.iter_mut().map(|span| {
            let (records, taken) =
                (&found[&span.partition], taken.get(&span.partition).copied().unwrap_or(0));
            let length = match records[..taken].last() {
                _ if taken == records.len() && taken < count => span.len(),
                Some((_, offset)) if newest => span.to - offset,
                Some((_, offset)) => offset + 1 - span.from,
                None => 0,
            };
            span.take(length, newest)
        });
        Ok(page.collect())
    }
}
