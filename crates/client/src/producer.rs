//! The producer: batches records by partition and sends them to the partition leaders.
//!
//! ```text
//! send ──► partitioner ──► accumulator (batches per partition) ──► sender task ──► leader
//!   ▲ waits for buffer memory                                         │
//!   └────────────── batch completes, memory is released ◄─────────────┘
//! ```
//! Invariant: `send` appends a record only after reserving memory for it, and the reservations never total
//! more than `buffer_memory`. A semaphore with one permit per byte enforces this, and in debug builds
//! `Shared::release_memory` asserts that it never gains permits. A record reserves its estimated uncompressed
//! size until its batch completes.
//!
//! Actual memory use can be higher. A record larger than `buffer_memory` reserves only that much, and spare
//! batch capacity is not counted. When a batch is split, the whole reservation is released with the second
//! half, even if the first is still incomplete.

mod accumulator;
mod batch;
mod buffer_memory;
mod lost_records;
mod options;
mod partitioner;
mod produce_request;
mod send_future;
mod sender;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use base::sync::{Mutex, MutexGuard};
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::Instant;

pub(crate) use batch::ProducerIdAndEpoch;
pub(crate) use options::parse_compression_level;
pub use options::{Acks, ProducerOptions};
pub use partitioner::{murmur2, partition_of_key};
pub use send_future::Delivery;

use crate::boxed::BoxFuture;
use crate::cluster::{Cluster, Topic};
use crate::error::{Error, Result};
use crate::random::new_rng;
use crate::record::{Record, RecordMetadata};
use accumulator::{AccumulatorSettings, RecordAccumulator};
pub use batch::BatchObserver;
pub(crate) use batch::Callback;
use lost_records::LostRecords;
use sender::Sender;

/// A Kafka producer. Clones are cheap, share one buffer and can be used from many tasks.
///
/// When the last clone is dropped, buffered records are delivered in the background only as long as the
/// runtime lives, and a warning is logged. Call [`Producer::close`] to wait for them.
#[derive(Clone, Debug)]
pub struct Producer {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    cluster: Cluster,
    options: ProducerOptions,
    shared: Arc<Shared>,
    /// Becomes true when the sender task has ended.
    finished: watch::Receiver<bool>,
}

/// State shared by the producer handles and the sender task.
#[derive(Debug)]
struct Shared {
    accumulator: Mutex<RecordAccumulator>,
    /// One permit for each free byte of `buffer_memory`.
    memory: Semaphore,
    /// The permits of `memory` while nothing is reserved.
    memory_limit: usize,
    /// Number of `send` calls waiting for memory. While it is positive, batches do not linger.
    memory_waiters: AtomicUsize,
    /// Wakes the sender task after a change to the accumulator.
    sender_wakeup: Notify,
    /// Notified when the sender has removed a completed batch from the accumulator.
    batch_finished: Notify,
    transactional_id: Option<String>,
    /// First delivery error of the current transaction.
    delivery_error: Mutex<Option<Error>>,
    /// The failed records that the application has not heard of.
    lost_records: Arc<LostRecords>,
}

impl Shared {
    fn accumulator(&self) -> MutexGuard<'_, RecordAccumulator> {
        self.accumulator.lock()
    }

    fn delivery_error(&self) -> MutexGuard<'_, Option<Error>> {
        self.delivery_error.lock()
    }
}

/// How soon a flush notices a batch that was removed without a notification, as in an abort.
const FLUSH_RECHECK: std::time::Duration = std::time::Duration::from_millis(1);

/// Upper bound on a record's encoded size in bytes, excluding key, value and headers.
const RECORD_OVERHEAD: usize = 36;

impl Producer {
    /// Returns options with Kafka's defaults. Call [`ProducerOptions::build`] to connect.
    pub fn builder(bootstrap_servers: &str) -> ProducerOptions {
        ProducerOptions::new(bootstrap_servers)
    }

    /// Validates the options, connects to the cluster, and spawns the sender task. With a `transactional_id`, the
    /// producer's batches are transactional.
    pub(crate) fn start(
        mut options: crate::Secured<ProducerOptions>,
        transactional_id: Option<String>,
    ) -> BoxFuture<'static, Result<Self>> {
        Box::pin(async move {
            // A compression level may have been set before its codec was chosen, so it is applied only now.
            // `clamp_durations` caps the timeouts, and `validated` returns whether the options allow and ask for
            // idempotence.
            options.apply_compression_level();
            let crate::Secured { mut options, security, .. } = options;
            options.clamp_durations();
            let idempotent = options.validated()?;
            let cluster = security.attach(options.client.clone()).connect().await?;

            // `lost_records` collects the failures of records whose result nobody awaits. A transactional producer
            // does not use it, because its commit reports them.
            let lost_records = Arc::<LostRecords>::default();
            let settings = AccumulatorSettings {
                batch_size: options.batch_size,
                linger: options.linger,
                compression: options.compression,
                delivery_timeout: options.delivery_timeout,
                max_request_size: options.max_request_size,
                idempotent,
                transactional: transactional_id.is_some(),
                one_batch_in_flight: options.max_in_flight == 1,
                lost_records: transactional_id.is_none().then(|| lost_records.clone()),
            };

            let memory_limit = options.buffer_memory.min(Semaphore::MAX_PERMITS);
            let shared = Arc::new(Shared {
                accumulator: Mutex::new(RecordAccumulator::new(settings, new_rng())),
                memory: Semaphore::new(memory_limit),
                memory_limit,
                memory_waiters: AtomicUsize::new(0),
                sender_wakeup: Notify::new(),
                batch_finished: Notify::new(),
                transactional_id,
                delivery_error: Mutex::default(),
                lost_records,
            });

            // `finished` becomes true when the sender task ends and so drops its exit guard.
            let (done, finished) = watch::channel(false);
            let sender = Sender::new(cluster.clone(), options.clone(), shared.clone());
            let exit_guard = SenderExitGuard { shared: shared.clone(), done };
            tokio::spawn(async move {
                let _exit_guard = exit_guard;
                sender.run().await;
            });
            Ok(Self { inner: Arc::new(Inner { cluster, options, shared, finished }) })
        })
    }

    /// Returns the cluster handle that this producer uses.
    pub fn cluster(&self) -> &Cluster {
        &self.inner.cluster
    }

    /// Appends a record to a batch and returns a [`Delivery`], which resolves when the record is acknowledged
    /// or fails. Waits at most `max_block` for buffer memory, and for the topic and the record's partition to
    /// appear in the metadata.
    ///
    /// # Errors
    /// [`Error::TimedOut`] after `max_block`; [`Error::Invalid`] if the record is too large or its partition
    /// is negative; [`Error::Refused`] if the topic name is invalid.
    pub async fn send(&self, record: Record) -> Result<Delivery> {
        self.send_inner(record, None).await
    }

    /// Like [`Producer::send`], but reports the result to a callback instead of a future. The callback is
    /// called once, normally on the sender task, and must not block. If it panics, the producer continues
    /// and treats a failure as that of a dropped [`Delivery`].
    ///
    /// # Errors
    /// The same as [`Producer::send`]. The callback is not called if this returns an error.
    pub async fn send_then(
        &self,
        record: Record,
        delivered: impl FnOnce(Result<RecordMetadata>) + Send + 'static,
    ) -> Result<()> {
        self.send_inner(record, Some(Callback::Once(Box::new(delivered)))).await.map(|_| ())
    }

    /// Like [`Producer::send_then`], with one observer for many records.
    ///
    /// # Errors
    /// The same as [`Producer::send`].
    #[doc(hidden)]
    pub async fn send_observed(&self, record: Record, observer: Arc<dyn BatchObserver>) -> Result<()> {
        self.send_inner(record, Some(Callback::Shared(observer))).await.map(|_| ())
    }

    /// Appends a record to the accumulator, after waiting for its topic's metadata and for buffer memory.
    pub(crate) async fn send_inner(&self, record: Record, callback: Option<Callback>) -> Result<Delivery> {
        // A caller that sends in a loop rarely has to wait, and would otherwise starve the sender task.
        tokio::task::coop::consume_budget().await;

        let inner = &self.inner;
        let now = Instant::now();
        let size = checked_size(&record, inner.options.max_request_size)?;
        let topic = self.topic(&record, now).await?;
        self.reserve(size, now).await?;

        let timestamp = record.timestamp.unwrap_or_else(wall_clock_ms);
        let appended = inner.shared.accumulator().append(&record, &topic, size, (now, timestamp), callback);
        match appended {
            Ok(appended) => {
                if appended.wake {
                    inner.shared.sender_wakeup.notify_one();
                }
                Ok(appended.delivery)
            }
            Err(error) => {
                inner.shared.release_memory(size);
                Err(error)
            }
        }
    }

    /// Returns the metadata of the record's topic. Waits up to `max.block.ms` if the topic or the record's partition
    /// is not cached.
    async fn topic(&self, record: &Record, now: Instant) -> Result<Arc<Topic>> {
        let metadata = self.inner.cluster.metadata();
        let needed =
            record.partition.and_then(|index| usize::try_from(index.0).ok()).map_or(0, |index| index + 1);
        let cached = metadata.topics.get(&record.topic);
        if let Some(topic) = cached.filter(|topic| topic.error.is_none() && topic.partitions.len() >= needed)
        {
            return Ok(topic.clone());
        }

        let time = self.inner.options.max_block;
        // The future is boxed, so that this rare path does not enlarge the future of every `send`.
        let fetch = Box::pin(self.inner.cluster.topic_with(&record.topic, needed, true, now + time));
        fetch.await.map_err(|error| match error {
            Error::TimedOut(_) => self.metadata_timeout(record),
            error => error,
        })
    }

    fn metadata_timeout(&self, record: &Record) -> Error {
        let (metadata, name) = (self.inner.cluster.metadata(), &record.topic);
        let missing = match (record.partition, metadata.topics.get(name)) {
            (Some(index), Some(topic)) if topic.error.is_none() => {
                format!(
                    "Partition {index} of topic {name} with partition count {} is",
                    topic.partitions.len()
                )
            }
            _ => format!("Topic {name}"),
        };
        let time = self.inner.options.max_block.as_millis();
        Error::TimedOut(format!("{missing} not present in metadata after {time} ms."))
    }

    /// Installs the producer ID and epoch for the next transaction, and clears the last delivery error.
    pub(crate) fn begin_epoch(&self, producer: ProducerIdAndEpoch) {
        self.inner.shared.accumulator().begin_epoch(producer);
        *self.inner.shared.delivery_error() = None;
    }

    /// Returns the first delivery error of the current transaction, if any.
    pub(crate) fn delivery_error(&self) -> Option<Error> {
        self.inner.shared.delivery_error().clone()
    }

    /// Fails all queued batches because their transaction is being aborted.
    pub(crate) fn abort_queued_batches(&self) {
        let shared = &self.inner.shared;
        let aborted = shared.accumulator().abort_queued_batches();
        for mut batch in aborted {
            batch.complete(Err(Error::Invalid("The transaction was aborted.".to_owned())));
            shared.accumulator().finish(&batch, false);
            shared.release_memory(batch.reserved);
        }
    }

    /// Sends all buffered records without lingering, and waits until every record sent before this call has
    /// been acknowledged or has failed. The failure of a record whose [`Delivery`] was dropped is logged and
    /// left for [`Producer::close`] to return; use [`Producer::try_flush`] to get it now.
    pub async fn flush(&self) {
        self.wait_for_batches().await;
        self.inner.shared.lost_records.log();
    }

    /// Like [`Producer::flush`], but returns the failures that the application has not seen.
    ///
    /// # Errors
    /// The number and first error of the failed records, of any clone, whose [`Delivery`] was dropped before it
    /// resolved. Each such record is reported once, by this call or by [`Producer::close`].
    pub async fn try_flush(&self) -> Result<()> {
        self.wait_for_batches().await;
        self.inner.shared.lost_records.take()
    }

    /// Waits until every batch that exists now has completed. Batches do not linger meanwhile.
    async fn wait_for_batches(&self) {
        let shared = &self.inner.shared;
        let last_serial = shared.accumulator().begin_flush();
        let _flush_guard = FlushGuard(shared);
        shared.sender_wakeup.notify_one();

        loop {
            let batch_finished = shared.batch_finished.notified();
            let oldest = shared.accumulator().oldest_incomplete_up_to(last_serial);
            match oldest {
                Some(outcome) => outcome.wait().await,
                None => return,
            }

            // The sender removes a batch only after completing it, and a sender that has ended removes none.
            if *self.inner.finished.borrow() {
                return;
            }
            let _ = tokio::time::timeout(FLUSH_RECHECK, batch_finished).await;
        }
    }

    /// Stops accepting records, on all clones, and waits until every buffered record has been acknowledged or
    /// has failed.
    ///
    /// # Errors
    /// The same as [`Producer::try_flush`].
    pub async fn close(self) -> Result<()> {
        self.inner.shared.accumulator().close();
        self.inner.shared.sender_wakeup.notify_one();
        let mut finished = self.inner.finished.clone();
        let _ = finished.wait_for(|done| *done).await;
        self.inner.shared.lost_records.take()
    }
}

/// Decrements `Shared::memory_waiters`, even if the `send` future is dropped.
struct WaitGuard<'a>(&'a Shared);

impl Drop for WaitGuard<'_> {
    fn drop(&mut self) {
        self.0.memory_waiters.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Ends a flush, even if its future is dropped.
struct FlushGuard<'a>(&'a Shared);

impl Drop for FlushGuard<'_> {
    fn drop(&mut self) {
        self.0.accumulator().end_flush();
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.shared.accumulator().close();
        let batches = self.shared.accumulator().pending_batches();
        if batches > 0 {
            tracing::warn!(
                batches,
                "a producer was dropped with unsent records, which are lost if the program exits: call close"
            );
        }
        self.shared.sender_wakeup.notify_one();
    }
}

/// Fails the queued batches and signals termination when the sender task ends, panics or is cancelled.
struct SenderExitGuard {
    shared: Arc<Shared>,
    done: watch::Sender<bool>,
}

impl Drop for SenderExitGuard {
    fn drop(&mut self) {
        // An open transaction may lose batches here, so it must not commit.
        self.shared.delivery_error().get_or_insert(Error::Closed);

        let batches = self.shared.accumulator().fail(&Error::Closed);
        drop(batches);
        self.shared.lost_records.log();
        self.shared.memory.close();
        let _ = self.done.send(true);
    }
}

/// Returns the size that a record counts for against `max.request.size`. A failed send dooms its transaction,
/// so a caller that wants to skip oversized records checks them first.
///
/// # Errors
/// [`Error::Invalid`] if the size exceeds `limit`.
pub fn checked_size(record: &Record, limit: usize) -> Result<usize> {
    let size = size_of_record(record);
    if size > limit {
        return Err(Error::Invalid(format!(
            "The message is {size} bytes when serialized which is larger than {limit}, which is the value of \
             the max.request.size configuration."
        )));
    }
    Ok(size)
}

/// Returns an upper bound on a record's encoded size. A header's two length fields take at most 10 bytes.
fn size_of_record(record: &Record) -> usize {
    let headers: usize = record
        .headers
        .iter()
        .map(|header| header.key.len() + header.value.as_ref().map_or(0, bytes::Bytes::len) + 10)
        .sum();
    record.key.as_ref().map_or(0, bytes::Bytes::len)
        + record.value.as_ref().map_or(0, bytes::Bytes::len)
        + headers
        + RECORD_OVERHEAD
}

fn wall_clock_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}
