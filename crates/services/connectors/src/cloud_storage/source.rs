//! The source: imports the objects of the sink into their topics, or any objects whose names match a pattern.
//!
//! ```text
//! store ─ list ─► object_selection.rs ─ download ─► reader.rs ─► topic
//! ```
//! Invariant: an offset counts the records of one version of one object. An object is read again from its start if its
//! content changes. A new version alone does not prove a change, because Azure also makes a new version when only the
//! metadata changes.

mod object_selection;
mod reader;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use connect::config::{Config, ConfigKey, Properties, Type, Validation, Validator};
use connect::{
    Connector, Error, ErrorKind, OffsetChanges, OffsetMap, Plugin, Result, SourceRecord, SourceTask,
    SourceTaskContext, Tasks, Warnings, async_trait,
};

use crate::common::boxed_future::BoxFuture;
use crate::common::config_keys::{joined, key};
use crate::common::object_formats;
use crate::common::object_sink::Backend;
use crate::common::object_storage::{self, Store};
use object_selection::{Missing, Routed, Routes};
use reader::{Format, Reader};

pub(super) const OWN_KEYS: &[ConfigKey] = &[
    key("format.class", Type::String, "JsonFormat, AvroFormat, or ByteArrayFormat or StringFormat for one value a line. Names that end in .gz are decompressed.")
        .validator(Validator::Check(|class| Format::parse(class).map(drop))),
    key("mode", Type::String, "Whether the objects were written by the sink (RESTORE_BACKUP), or are any objects (GENERIC).")
        .default("RESTORE_BACKUP")
        .validator(Validator::OneOfAnyCase(&["RESTORE_BACKUP", "GENERIC"])),
    object_formats::SEPARATOR,
    key("topics.dir", Type::String, "The directory to read; empty for the whole bucket.").default("topics"),
    key("topic.regex.list", Type::List, "For GENERIC: pairs of a topic and a regular expression for whole object names, as topic:regex. The first match counts.").default(""),
    key("file.delim", Type::String, "For RESTORE_BACKUP: the delimiter between the parts of an object's name.").default("+").validator(Validator::NonEmpty),
    key("partitioner.class", Type::String, "Accepted for existing configurations: all directories of a topic are read.").default(""),
    key("record.batch.max.size", Type::Int, "Maximum number of records per batch.").default("200").validator(Validator::AtLeast(1)),
    key("behavior.on.error", Type::String, "Whether an unreadable object stops the task (fail), or the rest of it is skipped with an error in the log. Only fail stops at records that would be imported out of order.")
        .default("fail")
        .validator(Validator::OneOfAnyCase(&["fail", "log", "ignore"])),
    crate::common::config_keys::TASK_INDEX,
    crate::common::config_keys::TASK_COUNT,
];

const KEYS: &[ConfigKey] = joined!(object_storage::KEYS, OWN_KEYS, &[poll_interval("s3.poll.interval.ms")]);
const S3: Backend = Backend {
    validate: object_storage::check_bucket,
    ..Backend::new(KEYS, |config| object_storage::open(config, object_storage::Extras::default()))
};

pub(super) const fn poll_interval(name: &'static str) -> ConfigKey {
    key(name, Type::Long, "Interval between checks for new objects.")
        .default("60000")
        .validator(Validator::AtLeast(1))
}

pub(crate) const PLUGIN: Plugin = Plugin {
    class: "io.confluent.connect.s3.source.S3SourceConnector",
    aliases: &[],
    version: env!("CARGO_PKG_VERSION"),
    keys: KEYS,
    connector: || Box::new(ObjectSource(S3)),
    tasks: Tasks::Source(|| Box::new(ObjectSourceTask::new(S3))),
};

/// A poll ends after about this many bytes.
const BATCH_BYTES: usize = 16 << 20;
/// A poll ends after reading this many records, even if it only skipped records that an earlier task has sent.
const SKIP_RECORDS: usize = 20_000;
/// The default of `retention.ms`.
const RETENTION_MS: i64 = 7 * 86_400_000;
/// The field of a source offset that holds the digest of the object's content.
const DIGEST: &str = "ottla.sha256";

pub(super) struct ObjectSource(pub(super) Backend);

#[async_trait]
impl Connector for ObjectSource {
    async fn validate(&self, validation: &mut Validation) {
        (self.0.validate)(validation);
        if let Some(error) = Config::parse(&[OWN_KEYS], validation.properties())
            .ok()
            .and_then(|config| Routes::of(&config).err())
        {
            validation.error("topic.regex.list", error.to_string());
        }
    }

    async fn task_configs(&mut self, config: &Config, tasks_max: usize) -> Result<Vec<Properties>> {
        Ok(crate::common::task_distribution::numbered_tasks(config, tasks_max))
    }

    async fn alter_offsets(&self, _config: &Properties, _changes: &OffsetChanges) -> Result<bool> {
        Ok(true)
    }
}

pub(super) struct ObjectSourceTask {
    backend: Backend,
    running: Option<Running>,
}

impl ObjectSourceTask {
    pub(super) fn new(backend: Backend) -> Self {
        Self { backend, running: None }
    }
}

/// The state of a task that has been started.
struct Running {
    context: SourceTaskContext,
    warnings: Warnings,
    store: Store,
    routes: Routes,
    format: Format,
    separator: Vec<u8>,
    interval: Duration,
    batch: usize,
    skips_errors: bool,
    listed_at: Option<Instant>,
    /// The objects of the last listing that remain to be read, in order.
    queue: VecDeque<Routed>,
    open: Option<OpenObject>,
    /// The final offset of each object that this task has read. The worker stores offsets later, so `context` may not
    /// have them yet.
    finished: HashMap<String, OffsetMap>,
}

/// The object whose records are being read.
struct OpenObject {
    object: Routed,
    reader: Reader,
    /// The number of records that have been read from the object, including the skipped ones.
    read: u64,
    /// The number of records that were sent before the object was opened. These are skipped.
    sent: u64,
}

fn source_partition(object: &Routed) -> Arc<OffsetMap> {
    Arc::new(OffsetMap::from_iter([("object".to_owned(), object.name.as_str().into())]))
}

fn offset(object: &Routed, digest: Option<&str>, records: u64, is_finished: bool) -> OffsetMap {
    let fields = [
        ("offset", records.into()),
        ("version", object.version.as_str().into()),
        ("finished", is_finished.into()),
    ];
    fields
        .into_iter()
        .chain(digest.map(|digest| (DIGEST, digest.into())))
        .map(|(name, value)| (name.to_owned(), value))
        .collect()
}

impl Running {
    /// Returns the offset of an object, if it is for this version or this content.
    fn stored_offset(&self, object: &Routed, digest: Option<&str>) -> Option<OffsetMap> {
        let offset = self
            .finished
            .get(&object.name)
            .cloned()
            .or_else(|| self.context.offset(&source_partition(object)))?;
        let has = |name: &str, value: &str| offset.get(name).is_some_and(|field| field == value);
        // An object that was deleted after it was read has no version to compare.
        let is_deleted = object.missing == Some(Missing::Values);
        (is_deleted || has("version", &object.version) || digest.is_some_and(|digest| has(DIGEST, digest)))
            .then_some(offset)
    }

    /// Refills the queue with the objects that are not finished, or waits briefly if no listing is due.
    ///
    /// Boxed to compile faster: see [`BoxFuture`].
    fn list(&mut self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            if let Some(left) = self.listed_at.and_then(|time| self.interval.checked_sub(time.elapsed())) {
                tokio::time::sleep(left.min(Duration::from_secs(1))).await;
                return Ok(());
            }

            let mut objects =
                self.routes.route(self.store.list(self.routes.directory()).await?, self.listed_at.is_none());
            objects.retain(|object| {
                self.stored_offset(object, None)
                    .is_none_or(|offset| offset.get("finished") != Some(&true.into()))
            });

            (self.queue, self.listed_at) = (objects.into(), Some(Instant::now()));
            Ok(())
        })
    }

    /// Downloads an object and makes it the open one. After a retriable error, the object stays first in the queue.
    ///
    /// Boxed to compile faster: see [`BoxFuture`].
    fn open(&mut self, object: Routed) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            match Reader::open(&self.store, &object, self.format, &self.separator).await {
                Err(error) if error.is_retriable() => {
                    self.queue.push_front(object);
                    return Err(error);
                }

                // `skip` returns the error unless `behavior.on.error` lets the task pass over the object. There is no
                // digest yet, and no record was read.
                Err(error) => self.skip(&object, None, 0, error)?,
                Ok(None) => {
                    tracing::warn!(
                        "{} was deleted or changed after it was listed; the next listing decides",
                        object.name
                    );
                    // The later objects of the same partition must not overtake this object. Only the objects of a
                    // backup have a partition.
                    if object.partition.is_some() {
                        self.queue.retain(|later| {
                            (&later.topic, later.partition) != (&object.topic, object.partition)
                        });
                    }
                }
                Ok(Some(reader)) => {
                    // An interleaved object has records that belong after the first record of the next object. That
                    // fails the task, unless `behavior.on.error` permits importing them out of order.
                    if reader.is_interleaved {
                        self.accept_disorder(&object)?;
                    }

                    // `sent` is the number of this object's records that were imported earlier. They are read again,
                    // but not sent.
                    let sent = self
                        .stored_offset(&object, Some(&reader.digest))
                        .and_then(|offset| offset.get("offset")?.as_u64())
                        .unwrap_or(0);
                    self.open = Some(OpenObject { object, reader, read: 0, sent });
                }
            }
            Ok(())
        })
    }

    /// Fails, or only warns if `behavior.on.error` allows, for an object whose records would be imported out of order.
    fn accept_disorder(&self, object: &Routed) -> Result<()> {
        let problem = format!("the records of {} alternate with those in another directory", object.name);
        if !self.skips_errors {
            return Err(Error::data(format!(
                "{problem}, so their order would change, and with it the last value of a key. behavior.on.error=log imports them regardless"
            )));
        }
        self.warnings.lossy(&format!("topic {}", object.topic), problem, "they are imported out of order")
    }

    fn warn_of_age(&self, topic: &str, timestamp: Option<i64>) {
        if timestamp.is_some_and(|time| time < jiff::Timestamp::now().as_millisecond() - RETENTION_MS) {
            self.warnings.warn(
                &format!("retention of {topic}"),
                "records keep timestamps older than 7 days, which the default retention.ms deletes",
            );
        }
    }

    /// Reads the next batch of records. The object stays open unless its end was reached or it was skipped.
    fn read(&mut self, mut open: OpenObject) -> Result<Vec<SourceRecord>> {
        let partition = source_partition(&open.object);
        let mut records = Vec::new();
        let mut bytes = 0;

        for _ in 0..SKIP_RECORDS {
            let record = match open.reader.next(&open.object) {
                Ok(Some(record)) => record,
                Ok(None) => {
                    // `successor` is the partition's next object, and `distance` the number of offsets up to its
                    // start. More records than that must repeat offsets. An interleaved object is exempt, because it
                    // is known to reach past that start.
                    if !open.reader.is_interleaved
                        && open.object.successor.is_some_and(|next| open.read > next.distance)
                    {
                        let name = &open.object.name;
                        self.warnings.warn(
                            "repeated records",
                            format_args!("the offsets of {name} overlap those of the next object"),
                        );
                    }
                    self.finish(&open.object, Some(&open.reader.digest), open.read);
                    return Ok(records);
                }
                // The next poll meets the error again, after the records before it.
                Err(error) if !records.is_empty() => {
                    open.reader.defer(error);
                    break;
                }
                Err(error) => {
                    let error = error.within(format!("record {}", open.read + 1));
                    self.skip(&open.object, Some(&open.reader.digest), open.read, error)?;
                    return Ok(records);
                }
            };

            if open.read == 0 {
                self.warn_of_age(&record.topic, record.timestamp);
            }
            open.read += 1;
            if open.read > open.sent {
                bytes += record.value.value.memory_bytes();

                // `false` says that the object is not finished, which only `finish` stores.
                let source_offset = Some(offset(&open.object, Some(&open.reader.digest), open.read, false));
                records.push(SourceRecord { record, source_partition: partition.clone(), source_offset });
            }

            if records.len() >= self.batch || bytes > BATCH_BYTES {
                break;
            }
        }

        self.open = Some(open);
        Ok(records)
    }

    /// Marks an object as finished in its offset, so that later listings leave it out.
    fn finish(&mut self, object: &Routed, digest: Option<&str>, records: u64) {
        let offset = offset(object, digest, records, true);
        self.context.advance(source_partition(object), offset.clone());
        self.finished.insert(object.name.clone(), offset);
    }

    /// Skips the rest of an unreadable object, if the configuration allows it.
    fn skip(&mut self, object: &Routed, digest: Option<&str>, records: u64, error: Error) -> Result<()> {
        let error = error.within(&object.name);
        if !self.skips_errors || error.kind() != ErrorKind::Data {
            return Err(error);
        }
        tracing::error!("{error}; the rest of the object is skipped");
        self.warnings.skip("behavior.on.error", error);
        self.finish(object, digest, records);
        Ok(())
    }
}

#[async_trait]
impl SourceTask for ObjectSourceTask {
    async fn start(&mut self, context: SourceTaskContext, config: &Config) -> Result<()> {
        self.running = Some(Running {
            context,
            warnings: config.warnings().clone(),
            store: (self.backend.open)(config)?,
            routes: Routes::of(config)?,
            format: Format::parse(config.string("format.class")).map_err(Error::config)?,
            separator: object_formats::separator(config),
            interval: config
                .millis(self.backend.key_ending(".poll.interval.ms").expect("each source defines it")),
            batch: config.size("record.batch.max.size"),
            skips_errors: !config.string("behavior.on.error").eq_ignore_ascii_case("fail"),
            listed_at: None,
            queue: VecDeque::new(),
            open: None,
            finished: HashMap::new(),
        });
        Ok(())
    }

    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        let running = self.running.as_mut().ok_or_else(|| Error::fatal("the task was not started"))?;
        match running.open.take() {
            Some(open) => return running.read(open),
            None if let Some(object) = running.queue.pop_front() => running.open(object).await?,
            None => running.list().await?,
        }
        Ok(Vec::new())
    }
}
