//! The store of an object sink, with the checks that keep new objects consistent with the existing ones.
//!
//! Invariant: an object that is known to be from another log is not replaced. A recreated topic, or one in a new cluster, starts at
//! offset 0 again and gives its objects the same names.
//!
//! Each object has a label that names its log. A sink that is not permitted to read labels treats an existing object
//! with offset 0 as its own only if it has stored that object before. The sink remembers this in empty markers below
//! `_origins/`. It can test a marker only by a conditional write, which also creates the marker, so each marker is
//! tested once:
//!
//! ```text
//! CLUSTER+TOPIC_ID+PARTITION+N       attempt N to store offset 0 has taken place; the next one takes the first free number
//! CLUSTER+TOPIC_ID+PARTITION+N+own   the object was the sink's own in attempt N; only attempt N + 1 tests this
//! ```

use std::fmt;
use std::sync::Arc;

use client::TopicPartition;
use connect::{Config, Error, Release, Result, SchemaAndValue, SinkTaskContext, TopicIdentity, Warnings};

use super::object_storage::{Creation, Existing, Store, Upload};
use super::parquet_file::{self, ColumnCodec, TopicSchemas};

/// Where the records of an object come from. An origin is stored as the label
/// `CLUSTER/TOPIC_ID,PARTITION,LAST_OFFSET,OFFSETS,CONNECTOR`.
pub(crate) struct Origin {
    pub(crate) topic: TopicIdentity,
    partition: i32,
    pub(crate) last_offset: i64,
    /// The CRC-32 of the offsets of all records in the object.
    offsets: u32,
    /// The CRC-32 of the connector's name.
    connector: u32,
}

impl Origin {
    fn parse(label: &str) -> Option<Self> {
        let mut parts = label.split(',');
        Some(Self {
            topic: parts.next()?.into(),
            partition: parts.next()?.parse().ok()?,
            last_offset: parts.next()?.parse().ok()?,
            offsets: parts.next()?.parse().ok()?,
            connector: parts.next()?.parse().ok()?,
        })
    }

    pub(crate) async fn of_object(store: &Store, name: &str) -> Result<Option<Self>> {
        Ok(match store.existing(name).await? {
            Existing::Labelled(label) => Self::parse(&label),
            _ => None,
        })
    }

    pub(crate) fn has_exactly(&self, offsets: &[i64]) -> bool {
        self.offsets == checksum(offsets)
    }

    fn is_same_log(&self, other: &Self) -> bool {
        self.topic.is_same_log(&other.topic) && self.partition == other.partition
    }

    pub(crate) fn is_same_writer(&self, other: &Self) -> bool {
        self.is_same_log(other) && self.connector == other.connector
    }
}

fn checksum(offsets: &[i64]) -> u32 {
    let mut checksum = flate2::Crc::new();
    for offset in offsets {
        checksum.update(&offset.to_be_bytes());
    }
    checksum.sum()
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{},{},{},{},{}",
            self.topic, self.partition, self.last_offset, self.offsets, self.connector
        )
    }
}

/// The most attempts that get a marker. This limits the markers of a sink that is refused and restarted for ever.
const ATTEMPTS_MAX: u32 = 100;

/// What became of the conditional write of the object with offset 0.
#[derive(Clone, Copy)]
enum FirstObject {
    Created,
    Found,
}

pub(crate) struct Destination {
    pub(crate) store: Store,
    pub(crate) warnings: Warnings,
    pub(crate) release: Release,
    context: SinkTaskContext,
    /// The CRC-32 of the connector's name.
    connector: u32,
    has_conditional_writes: bool,
    marker_directory: String,
    schemas: TopicSchemas,
}

impl Destination {
    /// Wraps a store. `directory` contains all objects of the sink.
    pub(crate) fn new(store: Store, directory: &str, context: SinkTaskContext, config: &Config) -> Self {
        let mut connector = flate2::Crc::new();
        connector.update(config.originals().get("name").map_or("", String::as_str).as_bytes());
        Self {
            store,
            warnings: config.warnings().clone(),
            release: config.created_by(),
            context,
            connector: connector.sum(),
            has_conditional_writes: true,
            marker_directory: format!("{directory}/_origins").trim_start_matches('/').to_owned(),
            schemas: TopicSchemas::new(directory, config),
        }
    }

    /// Returns the origin of an object with these offsets, or `None` for a task that runs without a worker.
    pub(crate) fn origin(&self, partition: &TopicPartition, offsets: &[i64]) -> Option<Origin> {
        let topic = self.context.topic_identity(&partition.topic)?;
        Some(Origin {
            topic,
            partition: partition.partition.0,
            last_offset: *offsets.last()?,
            offsets: checksum(offsets),
            connector: self.connector,
        })
    }

    /// Fails with a data error if this row would make the encoding of its Parquet file fail.
    pub(crate) async fn check_row(&mut self, topic: &Arc<str>, row: &SchemaAndValue) -> Result<()> {
        match &row.schema {
            Some(schema) => parquet_file::check(schema, &row.value, self.release, &self.warnings),
            None => self.schemas.check(&self.store, topic, &row.value).await,
        }
    }

    /// Encodes rows that all have one schema, or none.
    pub(crate) async fn parquet(
        &mut self,
        topic: &Arc<str>,
        rows: &[SchemaAndValue],
        codec: ColumnCodec,
    ) -> Result<Vec<u8>> {
        if let Some(schema) = rows.first().and_then(|row| row.schema.as_ref()) {
            return parquet_file::write(schema, rows, codec, self.release);
        }

        let schema = self.schemas.for_file(&self.store, topic, rows).await?;
        // Another file may have chosen a column's type since a row was checked. The error is fatal, so that the task
        // restarts, and then only that record fails.
        parquet_file::write(&schema, rows, codec, self.release)
            .map_err(|error| Error::fatal(error.to_string()))
    }

    /// Stores an object and its companions in order, after checking all their names. `offsets` are the Kafka offsets
    /// of the object's records, and `origin` names their log. Without an origin, the uploads replace any existing
    /// objects unchecked.
    pub(crate) async fn put(
        &mut self,
        uploads: Vec<Upload>,
        offsets: &[i64],
        origin: Option<&Origin>,
    ) -> Result<()> {
        let Some(origin) = origin else {
            for upload in &uploads {
                self.store.upload(upload).await?;
            }
            return Ok(());
        };

        // Looking for existing objects first also protects them in a store that ignores conditional writes.
        let mut checked = Vec::new();
        let mut is_unreadable = false;
        for upload in uploads {
            let existing = self.store.existing(&upload.name).await?;
            is_unreadable |= matches!(existing, Existing::Unreadable);

            // An object that the sink has no permission to read may not exist at all. The conditional write below
            // finds out.
            let is_new = matches!(existing, Existing::Nothing | Existing::Unreadable);
            if !is_new {
                self.check_replaceable(&upload, existing, origin).await?;
            }
            checked.push((Upload { label: Some(origin.to_string()), ..upload }, is_new));
        }

        // A marker is needed only if the sink cannot read labels, and only for the object with offset 0, which is the
        // first that a recreated topic would overwrite. `release` is the release that created the connector: a sink of
        // 1.0 has written objects without a marker.
        let mut needs_marker = is_unreadable && offsets.first() == Some(&0) && self.release >= Release::V1_1;
        for (upload, is_new) in checked {
            if is_new && self.has_conditional_writes {
                match self.store.upload_if_absent(&upload).await? {
                    Creation::Created => continue,
                    Creation::Unsupported => self.has_conditional_writes = false,
                    Creation::AlreadyExists => {
                        let existing = self.store.existing(&upload.name).await?;
                        if needs_marker && matches!(existing, Existing::Unreadable) {
                            if !self.mark_attempt(origin, FirstObject::Found).await? {
                                return Err(would_overwrite(&upload.name, UNREADABLE));
                            }
                            needs_marker = false;
                        }
                        self.check_replaceable(&upload, existing, origin).await?;
                    }
                }
            }
            self.store.upload(&upload).await?;
        }

        if needs_marker && self.has_conditional_writes {
            self.mark_attempt(origin, FirstObject::Created).await?;
        }
        Ok(())
    }

    /// Creates the marker of this attempt, and returns whether the object with offset 0 counts as the sink's own.
    async fn mark_attempt(&self, origin: &Origin, object: FirstObject) -> Result<bool> {
        for attempt in 0..ATTEMPTS_MAX {
            match self.create_marker(origin, &attempt.to_string()).await? {
                Creation::AlreadyExists => continue,
                // Nothing shows that the object is foreign, so it is replaced with a warning.
                Creation::Unsupported => return Ok(true),
                Creation::Created => {}
            }

            let is_own = match (object, attempt.checked_sub(1)) {
                (FirstObject::Created, _) => true,
                (FirstObject::Found, None) => false,
                (FirstObject::Found, Some(previous)) => {
                    self.create_marker(origin, &format!("{previous}+own")).await? == Creation::AlreadyExists
                }
            };
            if is_own {
                self.create_marker(origin, &format!("{attempt}+own")).await?;
            }
            return Ok(is_own);
        }
        Ok(false)
    }

    async fn create_marker(&self, origin: &Origin, suffix: &str) -> Result<Creation> {
        let topic = origin.topic.to_string().replace('/', "+");
        let name = format!("{}/{topic}+{}+{suffix}", self.marker_directory, origin.partition);
        match self.store.upload_if_absent(&Upload::new(&name, "")).await {
            // A policy may allow only the directories of the topics.
            Err(error) if !error.is_retriable() => Ok(Creation::Unsupported),
            creation => creation,
        }
    }

    /// Fails unless an existing object may be replaced by one from this origin.
    async fn check_replaceable(&self, upload: &Upload, existing: Existing, origin: &Origin) -> Result<()> {
        let name = &upload.name;
        match existing {
            // The caller's conditional write has met an object that cannot be found now.
            Existing::Nothing => Err(Error::retriable(format!("another writer is storing {name}"))),
            Existing::Labelled(label) => match Origin::parse(&label) {
                Some(earlier) if earlier.is_same_log(origin) => Ok(()),
                _ => Err(would_overwrite(name, OF_ANOTHER_LOG)),
            },
            Existing::LabelsUnsupported => {
                self.warnings.warn(
                    "replaced files",
                    format_args!(
                        "{name} was replaced unchecked, because its file system has no extended attributes"
                    ),
                );
                Ok(())
            }
            Existing::Unreadable => {
                self.warnings.warn(
                    "replaced objects",
                    format_args!("{name} was taken for the sink's own and replaced; with the permission to read it, the sink checks that"),
                );
                Ok(())
            }
            // The objects that a connector of 1.0 wrote before the upgrade have no label.
            Existing::Unlabelled if self.release < Release::V1_1 => Ok(()),

            // An object without a label is replaced only by one that begins with the same bytes, so nothing is lost.
            Existing::Unlabelled => {
                let earlier = self.store.find(name).await?.unwrap_or_default();
                if upload.bytes.starts_with(&earlier) {
                    Ok(())
                } else {
                    Err(would_overwrite(name, OF_UNKNOWN_LOG))
                }
            }
        }
    }
}

pub(crate) const OF_ANOTHER_LOG: &str =
    "it is from another topic or partition, such as a topic of this name in an earlier cluster";
pub(crate) const OF_UNKNOWN_LOG: &str = "it does not say which topic it is from";
const UNREADABLE: &str =
    "the sink may not read which topic it is from, and has no marker of having written it";

pub(crate) fn would_overwrite(name: &str, reason: &str) -> Error {
    Error::config(format!(
        "{name} would be overwritten, but {reason}. Write to another directory or move the old objects away, and restart the task"
    ))
}
