//! The connector and buffer of the S3 and HDFS sinks. They batch records into objects of JSON lines, Avro or
//! Parquet.
//!
//! ```text
//! records ─ partitioner.rs ─► an open object per directory ─ flush.size, rotate… ─► upload ─► commit
//! ```
//! Invariant: an object is named after its first offset, and the committed offset never passes the first
//! record of an open object. After a crash the same records start the same objects, which overwrite any that
//! were uploaded but not committed.

mod keys_and_headers;
mod partitioner;
mod schema_projection;
mod superseded_files;
mod superseded_objects;
#[cfg(test)]
pub(crate) mod testing;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use client::TopicPartition;
use connect::config::{Config, ConfigKey, Properties, Type, Validation, Validator};
use connect::{
    Connector, Error, OffsetChanges, Release, Result, SchemaAndValue, SchemaRef, SinkRecord, Warnings,
    async_trait,
};
use object_store::TagSet;

use super::avro_file;
use super::boxed_future::BoxFuture;
use super::config_keys::{joined, key};
use super::object_destination::Destination;
use super::object_formats::{self, Body, Entry, Format};
use super::object_sink_task::{Buffer, Task};
use super::object_storage::{self, Store, Upload};
use keys_and_headers::Companions;
use partitioner::Layout;
use superseded_files::{Names, SupersededFiles};
use superseded_objects::SupersededObjects;

pub(crate) const KEYS: &[ConfigKey] = joined!(object_storage::KEYS, S3, OBJECTS, FILES);

const S3: &[ConfigKey] = &[
    key("s3.ssea.name", Type::String, "Server-side encryption: AES256 or aws:kms.")
        .default("")
        .validator(Validator::OneOf(&["", "AES256", "aws:kms"])),
    key("s3.sse.kms.key.id", Type::String, "The KMS key for aws:kms.").default(""),
    key(
        "s3.object.tagging",
        Type::Boolean,
        "Whether objects have the tags startOffset, endOffset and recordCount.",
    )
    .default("false"),
    key("s3.object.tagging.key.value.pairs", Type::List, "More tags, as key:value.").default(""),
    key("s3.acl.canned", Type::String, "The canned ACL of new objects.").default("").validator(
        Validator::OneOfAnyCase(&[
            "",
            "private",
            "public-read",
            "public-read-write",
            "authenticated-read",
            "aws-exec-read",
            "bucket-owner-read",
            "bucket-owner-full-control",
            "log-delivery-write",
        ]),
    ),
    compression("s3.compression.type"),
    key("s3.part.size", Type::Int, "Accepted for existing configurations: an object is uploaded whole.")
        .default("26214400"),
];

/// The settings that all object sinks have, except the HDFS sink.
pub(crate) const OBJECTS: &[ConfigKey] = &[
    key("store.kafka.keys", Type::Boolean, "Whether each object has a companion with its records' keys.")
        .default("false"),
    key(
        "store.kafka.headers",
        Type::Boolean,
        "Whether each object has a companion with its records' headers.",
    )
    .default("false"),
    key("store.kafka.metadata", Type::Boolean, "Whether a companion has the timestamps, and marks binary keys and headers. By default, if keys or headers are stored.").null(),
    key("keys.format.class", Type::String, "JsonFormat, or AvroFormat, which keeps types and bytes.")
        .default("JsonFormat")
        .validator(Validator::Check(keys_and_headers::check_format)),
    key("headers.format.class", Type::String, "JsonFormat, or AvroFormat, which keeps types and bytes.")
        .default("JsonFormat")
        .validator(Validator::Check(keys_and_headers::check_format)),
    key("format.class", Type::String, FORMATS)
        .default("io.confluent.connect.s3.format.json.JsonFormat")
        .validator(Validator::Check(|name| Format::parse(name).map(drop))),
    key(
        "json.decimal.format",
        Type::String,
        "How JsonFormat writes decimals. Confluent's default is BASE64.",
    )
    .default("NUMERIC")
    .validator(Validator::OneOfAnyCase(&["NUMERIC", "BASE64"])),
    object_formats::SEPARATOR,
    key(
        "format.bytearray.extension",
        Type::String,
        "The extension of objects in ByteArrayFormat, such as .txt.",
    )
    .null(),
];

/// Defines the setting for compression, for which each store has its own name.
pub(crate) const fn compression(name: &'static str) -> ConfigKey {
    key(name, Type::String, "none or gzip, for JSON and bytes.")
        .default("none")
        .validator(Validator::OneOfAnyCase(&["none", "gzip"]))
}

pub(crate) const FORMATS: &str =
    "JsonFormat, AvroFormat, ParquetFormat, or ByteArrayFormat or StringFormat for one value a line.";

/// The settings that the S3 and HDFS sinks share.
pub(crate) const FILES: &[ConfigKey] = &[
    key("avro.codec", Type::String, "The compression of Avro files.").default("null").validator(Validator::OneOfAnyCase(&avro_file::Codec::NAMES)),
    key("parquet.codec", Type::String, "The compression of Parquet files.").default("snappy").validator(Validator::OneOfAnyCase(&["none", "snappy", "gzip", "zstd"])),
    key("topics.dir", Type::String, "Top-level prefix of all object names.").default("topics"),
    key("flush.size", Type::Int, "Number of records per object.").validator(Validator::AtLeast(1)),
    key("rotate.interval.ms", Type::Long, "Maximum span of record timestamps in one object; -1 for no limit.").default("-1"),
    key("rotate.schedule.interval.ms", Type::Long, "How long an object stays open when few records arrive; -1 for no limit.").default("-1"),
    key("partitioner.class", Type::String, "How records are assigned to directories: DefaultPartitioner, FieldPartitioner, TimeBasedPartitioner, DailyPartitioner or HourlyPartitioner.")
        .default("io.confluent.connect.storage.partitioner.DefaultPartitioner"),
    key("partition.field.name", Type::List, "The fields that name the directories of a FieldPartitioner.").default(""),
    key("partition.duration.ms", Type::Long, "A TimeBasedPartitioner rounds times down to a multiple of this.").default("-1"),
    key("path.format", Type::String, "The directory pattern of a TimeBasedPartitioner, such as 'year'=YYYY/'month'=MM/'day'=dd.").default(""),
    key("locale", Type::String, "Accepted for existing configurations.").default(""),
    key("timezone", Type::String, "The time zone of time-based directories.").default("UTC"),
    key("timestamp.extractor", Type::String, "Source of the timestamp: the record (Record), its timestamp.field (RecordField), or the current time (Wallclock).")
        .default("Wallclock"),
    key("timestamp.field", Type::String, "The field that holds the timestamp.").default("timestamp"),
    key("file.delim", Type::String, "Delimiter between the parts of an object's name.").default("+"),
    key("directory.delim", Type::String, "Delimiter between directories.").default("/"),
    key("filename.offset.zero.pad.width", Type::Int, "Width to which the offset in an object's name is zero-padded.").default("10"),
    key("behavior.on.null.values", Type::String, "Whether a tombstone is an error (fail), is skipped (ignore), or is stored as a null value with its key (write).")
        .default("fail")
        .validator(Validator::OneOfAnyCase(&["fail", "ignore", "write"])),
    key("storage.class", Type::String, "Accepted for existing configurations.").default(""),
    key("schema.compatibility", Type::String, "With BACKWARD or FULL, also as _TRANSITIVE, records of an older schema version take the open object's schema, unless they would lose a field. Any other change starts a new object.")
        .default("NONE"),
];

/// The store-specific parts of an object connector.
#[derive(Clone, Copy)]
pub(crate) struct Backend {
    /// The settings of the store's connector. The settings in [`KEYS`] that are not among them keep their defaults.
    pub(crate) keys: &'static [ConfigKey],
    pub(crate) validate: fn(&mut Validation),
    pub(crate) open: fn(&Config) -> Result<Store>,
    pub(crate) is_hdfs: bool,
}

impl Backend {
    /// A store whose settings need no check beyond their definitions.
    pub(crate) const fn new(keys: &'static [ConfigKey], open: fn(&Config) -> Result<Store>) -> Self {
        Self { keys, validate: |_| {}, open, is_hdfs: false }
    }

    /// Returns only the settings that this store's connector defines.
    pub(crate) fn own_settings(&self, all: &Properties) -> Properties {
        let mut own = all.clone();
        own.retain(|name, _| self.keys.iter().any(|key| key.name == name));
        own
    }

    /// Returns this store's name for a setting, such as `gcs.compression.type` for `.compression.type`.
    pub(crate) fn key_ending(&self, suffix: &str) -> Option<&'static str> {
        self.keys.iter().map(|key| key.name).find(|name| name.ends_with(suffix))
    }
}

pub(crate) struct ObjectSink(pub(crate) Backend);

#[async_trait]
impl Connector for ObjectSink {
    async fn validate(&self, validation: &mut Validation) {
        (self.0.validate)(validation);

        let is = |name: &str, word: &str| {
            validation.value(name).is_some_and(|value| value.eq_ignore_ascii_case(word))
        };
        let has_nulls = matches!(
            validation.value("format.class").map(|name| Format::parse(&name)),
            Some(Ok(Format::Json | Format::Avro(_)))
        );
        if is("behavior.on.null.values", "write") && !(has_nulls && is("store.kafka.keys", "true")) {
            validation.error(
                "behavior.on.null.values",
                "Storing tombstones needs store.kafka.keys=true, and JsonFormat or AvroFormat",
            );
        }

        if let Some(error) =
            Config::parse(&[FILES], validation.properties()).ok().and_then(|config| Layout::of(&config).err())
        {
            validation.error("partitioner.class", error.to_string());
        }
    }

    async fn task_configs(&mut self, config: &Config, tasks_max: usize) -> Result<Vec<Properties>> {
        Layout::of(config)?;
        Ok(vec![config.originals().clone(); tasks_max])
    }

    /// The connector manages no offsets externally.
    async fn alter_offsets(&self, _config: &Properties, _changes: &OffsetChanges) -> Result<bool> {
        Ok(true)
    }
}

pub(crate) type ObjectSinkTask = Task<ObjectBuffer>;

pub(crate) struct ObjectBuffer {
    is_hdfs: bool,
    /// Whether a file's name has its last offset after the first.
    names_last_offset: bool,
    release: Release,
    warnings: Warnings,
    avro: Option<std::sync::Arc<connect::converter::AvroEncoder>>,
    layout: Layout,
    format: Format,
    extension: String,
    /// The extension that `hdfs.file.names` does not choose, which earlier files may have.
    other_extension: &'static str,
    flush_size: usize,
    /// The value of `rotate.interval.ms`, which is measured in record time.
    interval: Option<i64>,
    /// The value of `rotate.schedule.interval.ms`, which is measured in wall-clock time.
    schedule: Option<Duration>,
    ignore_nulls: bool,
    writes_nulls: bool,
    /// Whether records of an older schema version are converted to the schema of an open object.
    projects: bool,
    has_base64_decimals: bool,
    companions: keys_and_headers::Formats,
    separator: Vec<u8>,
    /// Whether values are checked for the separator, which only raw values can contain.
    checks_separator: bool,
    /// The tags that all objects have, if tagging is enabled.
    tags: Option<TagSet>,
    partitions: BTreeMap<TopicPartition, Partition>,
}

/// The open objects of a topic partition.
#[derive(Default)]
struct Partition {
    objects: Vec<Object>,
    superseded_files: SupersededFiles,
    superseded_objects: SupersededObjects,
    /// The offset after the last buffered record. A retried `put` redelivers earlier ones, which are skipped.
    next: i64,
}

struct Object {
    /// The topic after transforms.
    topic: std::sync::Arc<str>,
    companions: Companions,
    folder: String,
    /// The offset of the object's first record.
    first: i64,
    /// The timestamp of the object's first record.
    begin: i64,
    /// The offset of the object's last record.
    last: i64,
    offsets: Vec<i64>,
    /// When the object was opened.
    since: Instant,
    schema: Option<SchemaRef>,
    body: Body,
}

/// A record that has been encoded, but not yet appended to an object.
pub(crate) struct Prepared {
    entry: Entry,
    key: Option<Entry>,
    folder: String,
    time: i64,
    /// The value, if it was converted to the schema of an open object.
    projected: Option<SchemaAndValue>,
}

impl AsRef<Entry> for Prepared {
    fn as_ref(&self) -> &Entry {
        &self.entry
    }
}

impl Object {
    fn tags(&self, mut shared: TagSet) -> TagSet {
        shared.push("startOffset", &self.first.to_string());
        shared.push("endOffset", &self.last.to_string());
        shared.push("recordCount", &self.body.len().to_string());
        shared
    }

    fn is_for(&self, record: &SinkRecord, folder: &str) -> bool {
        self.folder == folder && self.topic == record.record.topic
    }
}

impl ObjectBuffer {
    fn open_objects(&self, partition: &TopicPartition) -> &[Object] {
        self.partitions.get(partition).map_or(&[], |partition| &partition.objects)
    }

    fn check_separator(&self, value: &[u8]) -> Result<()> {
        const PROBLEM: &str = "a value contains format.bytearray.separator or runs into it";
        const OUTCOME: &str = "readers take it for several records; use another separator or AvroFormat, \
                               or an empty separator if each value ends in its own";
        if !self.checks_separator || !object_formats::is_split_by(value, &self.separator) {
            return Ok(());
        }
        self.warnings.lossy("values", PROBLEM, OUTCOME)
    }
}

/// Returns the tags that all objects get, or `None` if tagging is disabled.
fn shared_tags(config: &Config) -> Result<Option<TagSet>> {
    let mut tags = TagSet::default();
    for pair in config.list("s3.object.tagging.key.value.pairs") {
        let (name, value) = pair.split_once(':').ok_or_else(|| {
            Error::config(format!("s3.object.tagging.key.value.pairs: {pair} is not key:value"))
        })?;
        tags.push(name, value);
    }
    Ok(config.boolean("s3.object.tagging").then_some(tags))
}

/// Returns whether `schema.compatibility` gives older records the newer schema.
fn is_backward_compatible(config: &Config, warnings: &Warnings) -> bool {
    match config.string("schema.compatibility").to_ascii_uppercase().trim_end_matches("_TRANSITIVE") {
        "BACKWARD" | "FULL" => true,
        "NONE" | "FORWARD" => false,
        other => {
            warnings.warn("schema.compatibility", format_args!("{other} is unknown, and is taken for NONE"));
            false
        }
    }
}

impl Buffer for ObjectBuffer {
    /// All open objects of a partition are stored together, so that its offset can be committed.
    type Batch = TopicPartition;
    type Prepared = Prepared;

    /// Reads the settings of the sink for this backend, and opens its store.
    fn start(backend: &Backend, config: &Config) -> Result<(Self, Store)> {
        let store = (backend.open)(config)?;
        let release = config.created_by();
        let warnings = config.warnings().clone();
        let names_last_offset =
            backend.is_hdfs && config.string("hdfs.file.names").eq_ignore_ascii_case("offset-range");

        // The rest reads the settings under the names of the S3 sink, whichever store this is.
        let mut own = backend.own_settings(config.originals());
        if let Some(name) = backend.key_ending(".compression.type") {
            own.insert("s3.compression.type".to_owned(), config.string(name).to_owned());
        }
        own.insert("format.class".to_owned(), config.string("format.class").to_owned());
        let config = &Config::parse(&[KEYS], &own)?;
        let layout = Layout::of(config)?;
        let format = Format::of(config)?;

        let hdfs_extension = match format {
            Format::Raw if config.string("format.class").ends_with("StringFormat") => ".txt",
            Format::Parquet(_) => ".parquet",
            _ => format.extension(),
        };
        let extension = match (config.optional("format.bytearray.extension"), format) {
            (Some(own), Format::Raw) => own.to_owned(),
            (Some(own), Format::RawGzip) => format!("{own}.gz"),
            _ if names_last_offset => hdfs_extension.to_owned(),
            _ => format.extension().to_owned(),
        };

        // For both rotation intervals, a value of 0 or less turns the rotation off.
        let schedule_ms =
            u64::try_from(config.int("rotate.schedule.interval.ms")).ok().filter(|interval| *interval > 0);
        let is_raw = matches!(format, Format::Raw | Format::RawGzip);
        let separator = if is_raw { object_formats::separator(config) } else { b"\n".into() };
        let tags = shared_tags(config)?;
        if tags.is_some() && matches!(store, Store::Folder(_)) {
            return Err(Error::config("s3.object.tagging: the files of a local directory have no tags"));
        }

        let buffer = Self {
            is_hdfs: backend.is_hdfs,
            names_last_offset,
            release,
            avro: None,
            layout,
            format,
            extension,
            other_extension: if names_last_offset { format.extension() } else { hdfs_extension },
            flush_size: config.size("flush.size"),
            interval: Some(config.int("rotate.interval.ms")).filter(|interval| *interval > 0),
            schedule: schedule_ms.map(Duration::from_millis),
            ignore_nulls: config.string("behavior.on.null.values").eq_ignore_ascii_case("ignore"),
            writes_nulls: config.string("behavior.on.null.values").eq_ignore_ascii_case("write"),
            projects: is_backward_compatible(config, &warnings)
                && matches!(format, Format::Avro(_) | Format::Parquet(_)),
            has_base64_decimals: matches!(format, Format::Json | Format::JsonGzip)
                && config.string("json.decimal.format").eq_ignore_ascii_case("base64"),
            companions: keys_and_headers::Formats::of(config, release, warnings.clone()),
            warnings,
            checks_separator: is_raw && !separator.is_empty(),
            separator,
            tags,
            partitions: BTreeMap::new(),
        };
        Ok((buffer, store))
    }

    fn uses_schemas(&self) -> bool {
        matches!(self.format, Format::Avro(_) | Format::Parquet(_))
    }

    fn directory(&self) -> &str {
        self.layout.directory()
    }

    /// Returns the partitions with an object that is too old or full. An object is only left full by a `put` that
    /// failed.
    fn due(&self) -> Vec<TopicPartition> {
        let is_due = |object: &Object| {
            object.body.len() >= self.flush_size
                || self.schedule.is_some_and(|schedule| object.since.elapsed() >= schedule)
        };
        let due = self.partitions.iter().filter(|(_, partition)| partition.objects.iter().any(is_due));
        due.map(|(name, _)| name.clone()).collect()
    }

    fn admit(&mut self, record: &SinkRecord) -> Result<bool> {
        if self.partitions.get(&record.origin).is_some_and(|partition| record.offset < partition.next) {
            return Ok(false);
        }
        if self.ignore_nulls && record.record.value.value.is_null() {
            self.skip(record);
            return Ok(false);
        }
        Ok(true)
    }

    /// Encodes a record, and finds the folder of its object. An error rejects only this record.
    fn prepare(&mut self, record: &SinkRecord) -> Result<Prepared> {
        let data = &record.record.value;
        let is_tombstone = data.value.is_null();
        if is_tombstone && !self.writes_nulls {
            return Err(Error::data(
                "the record has no value: behavior.on.null.values=ignore skips such records",
            ));
        }

        // With `projects`, a value of an older schema version is converted to the schema of an open object, so that it
        // fits there.
        let projected = if self.projects {
            self.open_objects(&record.origin)
                .iter()
                .find_map(|object| schema_projection::to_newer(data, object.schema.as_ref()?))
        } else {
            None
        };
        let data = projected.as_ref().unwrap_or(data);

        let entry = if self.has_base64_decimals {
            Entry::Line(super::json::with_base64_decimals(data)?)
        } else {
            self.format.prepare(data, &mut self.avro)?
        };
        if let Entry::Line(value) = &entry {
            self.check_separator(value)?;
        }

        let key = self.companions.key(&record.record)?;
        let (folder, time) = match self.layout.folder(record, self.release) {
            // A tombstone has no fields from which its folder or its time could be read.
            Err(_) if is_tombstone => ("tombstone".to_owned(), record.record.timestamp.unwrap_or(0)),
            directory => directory?,
        };
        Ok(Prepared { entry, key, folder, time, projected })
    }

    fn ended_by(&self, record: &SinkRecord, prepared: &Prepared) -> Option<TopicPartition> {
        let objects = self.open_objects(&record.origin);
        let oldest = objects.first()?;
        // The interval runs per Kafka partition. A folder for a past hour gets no further record that could close it.
        let is_due =
            self.interval.is_some_and(|interval| prepared.time >= oldest.begin.saturating_add(interval));
        let target = objects.iter().find(|object| object.is_for(record, &prepared.folder));
        let fits = target.is_none_or(|object| {
            object.body.fits(&prepared.entry) && object.companions.fits(prepared.key.as_ref())
        });
        if is_due || !fits { Some(record.origin.clone()) } else { None }
    }

    /// Adds a record to the open object of its folder and topic, or to a new one. Returns the record's partition if
    /// the object is full, so that the caller stores the partition's objects.
    fn append(&mut self, record: &SinkRecord, prepared: Prepared) -> Result<Option<TopicPartition>> {
        let Prepared { entry, key, folder, time, projected } = prepared;
        let partition = self.partitions.entry(record.origin.clone()).or_default();
        let index = match partition.objects.iter().position(|object| object.is_for(record, &folder)) {
            Some(index) => index,
            None => {
                let body = Body::default();
                let object = Object {
                    topic: record.record.topic.clone(),
                    companions: Companions::default(),
                    folder,
                    first: record.offset,
                    last: record.offset,
                    offsets: Vec::new(),
                    begin: time,
                    since: Instant::now(),
                    schema: None,
                    body,
                };
                partition.objects.push(object);
                partition.objects.len() - 1
            }
        };

        let object = &mut partition.objects[index];
        object.body.add(entry, &self.separator);
        object.last = record.offset;
        object.offsets.push(record.offset);

        // The object takes the schema of its first value that is not a tombstone. `prepare` projects later values to
        // that schema.
        if object.schema.is_none() && !record.record.value.value.is_null() {
            let data = projected.as_ref().unwrap_or(&record.record.value);
            object.schema.clone_from(&data.schema);
        }
        object.companions.add(&self.companions, key, record);

        partition.next = record.offset + 1;
        let is_full = object.body.len() >= self.flush_size;
        Ok(is_full.then(|| record.origin.clone()))
    }

    fn skip(&mut self, record: &SinkRecord) {
        self.partitions.entry(record.origin.clone()).or_default().next = record.offset + 1;
    }

    /// Uploads all open objects of a partition, and forgets them. The call can be repeated after an error.
    fn store<'a>(
        &'a mut self,
        destination: &'a mut Destination,
        name: TopicPartition,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let Some(partition) = self.partitions.get_mut(&name) else { return Ok(()) };
            for object in &partition.objects {
                let routed = TopicPartition { topic: object.topic.clone(), partition: name.partition };
                let prefix = self.layout.prefix(&routed, &name.topic, &object.folder);
                let offsets =
                    self.layout.offsets(object.first, self.names_last_offset.then_some(object.last));
                let path = format!("{prefix}{offsets}{}", self.extension);
                let encoded = object.body.encoded(self.format, &object.topic, destination).await;
                let mut values = Upload::new(&path, encoded.map_err(|error| error.within(&path))?);
                values.tags = self.tags.clone().map(|shared| object.tags(shared)).unwrap_or_default();

                // The origin names the log of the records. Without it, earlier objects can be neither checked nor
                // deleted.
                let origin = destination.origin(&name, &object.offsets);

                // A name in HDFS may include the last offset, so a repeated write need not overwrite the earlier file.
                // `replace` stores this file, and deletes the files that begin within its offsets.
                if self.is_hdfs {
                    let names =
                        Names { prefix: &prefix, extensions: &[&self.extension, self.other_extension] };
                    let offsets = object.first..=object.last;
                    partition
                        .superseded_files
                        .replace(destination, &values, &names, offsets, origin.as_ref())
                        .await?;
                    continue;
                }

                let mut uploads = Vec::new();
                let mut extensions = vec![self.extension.as_str()];
                for (extension, bytes) in object.companions.encode(&self.companions)? {
                    uploads.push(Upload::new(format!("{prefix}{offsets}{extension}"), bytes));
                    extensions.push(extension);
                }
                // The values come last, so a source that finds them also finds their companions.
                uploads.push(values);
                destination.put(uploads, &object.offsets, origin.as_ref()).await?;

                // Earlier objects are deleted only after their records are stored again.
                let Some(origin) = origin else { continue };
                let names = Names { prefix: &prefix, extensions: &extensions };
                let start = self.layout.name_before(&prefix, object.first);
                let superseded = &mut partition.superseded_objects;
                if let Err(error) =
                    superseded.delete(destination, &names, &start, &object.offsets, &origin).await
                {
                    self.warnings.warn(
                        "earlier objects",
                        format_args!("after an offset reset, they may repeat records: {error}"),
                    );
                }
            }
            partition.objects.clear();
            Ok(())
        })
    }

    fn first_open_offset(&self, partition: &TopicPartition) -> Option<i64> {
        self.open_objects(partition).iter().map(|object| object.first).min()
    }

    fn discard(&mut self, partitions: &[TopicPartition]) {
        for partition in partitions {
            self.partitions.remove(partition);
        }
    }

    fn assign(&mut self, partitions: &[TopicPartition]) {
        for partition in partitions {
            self.partitions.insert(partition.clone(), Partition::default());
        }
    }

    fn memory_bytes(&self) -> usize {
        let objects = self.partitions.values().flat_map(|partition| &partition.objects);
        objects.map(|object| object.body.memory_bytes() + object.companions.memory_bytes()).sum()
    }
}
