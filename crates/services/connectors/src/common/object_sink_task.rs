//! The task of every sink that writes objects. A [`Buffer`] names and formats the objects, and decides when they end.
//!
//! ```text
//! put:  store what is due ─► for each record: prepare ─► store what it ends ─► append ─► store what it fills
//! ```
//! Invariant: the committed offset never passes the first record of an object that is not stored.

use client::TopicPartition;
use connect::config::Config;
use connect::{Error, ErrorKind, Result, SinkOffsets, SinkRecord, SinkTask, SinkTaskContext, async_trait};

use super::boxed_future::BoxFuture;
use super::object_destination::Destination;
use super::object_formats::Entry;
use super::object_sink::Backend;
use super::object_storage::Store;

/// The objects that a task has not stored yet, with the naming rule and the format of its connector.
///
/// The futures are boxed without `#[async_trait]` to compile faster: see [`BoxFuture`].
pub(crate) trait Buffer: Send + Sized {
    /// Identifies objects that are stored together, before a commit is requested.
    type Batch: Send;
    /// A record in the output format, together with what determines its object.
    type Prepared: AsRef<Entry> + Send;

    /// Reads the connector's settings, and opens its store.
    fn start(backend: &Backend, config: &Config) -> Result<(Self, Store)>;

    /// See [`SinkTask::uses_schemas`].
    fn uses_schemas(&self) -> bool;

    /// Returns the directory that contains all objects, without a slash at its end.
    fn directory(&self) -> &str;

    /// Returns the batches that must be stored before more records are taken.
    fn due(&self) -> Vec<Self::Batch>;

    /// Returns whether a record is to be written. An error fails the task.
    fn admit(&mut self, record: &SinkRecord) -> Result<bool>;

    /// Encodes a record, and finds the object that it belongs in. An error rejects only this record.
    fn prepare(&mut self, record: &SinkRecord) -> Result<Self::Prepared>;

    /// Returns the batch that must be stored before this record is appended.
    fn ended_by(&self, _record: &SinkRecord, _prepared: &Self::Prepared) -> Option<Self::Batch> {
        None
    }

    /// Adds a record to its object, and returns the batch that it has filled. An error rejects only this record.
    fn append(&mut self, record: &SinkRecord, prepared: Self::Prepared) -> Result<Option<Self::Batch>>;

    /// Called after a rejected record was reported.
    fn skip(&mut self, _record: &SinkRecord) {}

    /// Uploads the objects of a batch, and forgets them. The call can be repeated after an error.
    fn store<'a>(
        &'a mut self,
        destination: &'a mut Destination,
        batch: Self::Batch,
    ) -> BoxFuture<'a, Result<()>>;

    /// Stores the objects that do not stay open across a commit.
    fn flush<'a>(&'a mut self, _destination: &'a mut Destination) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move { Ok(()) })
    }

    /// Returns the first offset of a partition's objects that are open after [`Self::flush`].
    fn first_open_offset(&self, partition: &TopicPartition) -> Option<i64>;

    /// Forgets these partitions, without storing their objects.
    fn discard(&mut self, partitions: &[TopicPartition]);

    /// Called when partitions are assigned.
    fn assign(&mut self, _partitions: &[TopicPartition]) {}

    fn memory_bytes(&self) -> usize;
}

pub(crate) struct Task<B> {
    backend: Backend,
    running: Option<Running<B>>,
}

struct Running<B> {
    context: SinkTaskContext,
    destination: Destination,
    buffer: B,
}

impl<B> Task<B> {
    pub(crate) fn new(backend: Backend) -> Self {
        Self { backend, running: None }
    }

    fn running(&mut self) -> Result<&mut Running<B>> {
        self.running.as_mut().ok_or_else(|| Error::fatal("the task was not started"))
    }
}

#[async_trait]
impl<B: Buffer> SinkTask for Task<B> {
    fn identifies_output_by_offsets(&self) -> bool {
        true
    }

    fn uses_schemas(&self) -> bool {
        self.running.as_ref().is_none_or(|running| running.buffer.uses_schemas())
    }

    async fn start(&mut self, context: SinkTaskContext, config: &Config) -> Result<()> {
        let (buffer, store) = B::start(&self.backend, config)?;
        let destination = Destination::new(store, buffer.directory(), context.clone(), config);
        self.running = Some(Running { context, destination, buffer });
        Ok(())
    }

    async fn open(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.running()?.buffer.assign(partitions);
        Ok(())
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        let running = self.running()?;
        // Due objects are stored before any record is taken, because the records are delivered again if storing fails.
        for batch in running.buffer.due() {
            running.store(batch).await?;
        }

        for record in records {
            if running.buffer.admit(record)? {
                running.add(record).await?;
            }
        }
        Ok(())
    }

    fn kept_bytes(&self) -> usize {
        self.running.as_ref().map_or(0, |running| running.buffer.memory_bytes())
    }

    async fn flush(&mut self, _offsets: &SinkOffsets) -> Result<()> {
        let running = self.running()?;
        running.buffer.flush(&mut running.destination).await
    }

    /// Holds each partition's offset back to the first record of its open objects.
    async fn pre_commit(&mut self, mut offsets: SinkOffsets) -> Result<SinkOffsets> {
        self.flush(&offsets).await?;
        let running = self.running()?;
        for (partition, offset) in &mut offsets {
            if let Some(first) = running.buffer.first_open_offset(partition) {
                *offset = first.min(*offset);
            }
        }
        Ok(offsets)
    }

    /// Discards the open objects. The next owner of a partition writes them again, and this task must not overwrite
    /// the new owner's objects.
    async fn close(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.running()?.buffer.discard(partitions);
        Ok(())
    }
}

impl<B: Buffer> Running<B> {
    async fn add(&mut self, record: &SinkRecord) -> Result<()> {
        let prepared = match self.buffer.prepare(record) {
            Ok(prepared) => prepared,
            Err(error) => return self.reject(record, error).await,
        };

        if let Some(ended) = self.buffer.ended_by(record, &prepared) {
            self.store(ended).await?;
        }

        // The row is checked after the ended objects are stored, because those may have fixed the types of columns.
        if let Entry::Row(row) = prepared.as_ref() {
            match self.destination.check_row(&record.record.topic, row).await {
                Err(error) if error.kind() == ErrorKind::Data => return self.reject(record, error).await,
                checked => checked?,
            }
        }

        match self.buffer.append(record, prepared) {
            Ok(None) => Ok(()),
            Ok(Some(full)) => self.store(full).await,
            Err(error) => self.reject(record, error).await,
        }
    }

    async fn reject(&mut self, record: &SinkRecord, error: Error) -> Result<()> {
        let place = format!("{}@{}", record.origin, record.offset);
        self.context.report(record, error.within(place)).await?;
        self.buffer.skip(record);
        Ok(())
    }

    async fn store(&mut self, batch: B::Batch) -> Result<()> {
        self.buffer.store(&mut self.destination, batch).await?;
        self.context.request_commit();
        Ok(())
    }
}
