//! `ottla produce`.

#[cfg(feature = "services")]
mod file;
#[cfg(not(feature = "services"))]
#[path = "produce/without_services.rs"]
mod file;
mod input;

use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use client::{CompressionType, Record, RecordHeader, RecordMetadata};
use operations::records::{
    Destination, Format, Partitioner, ProducerSettings, Timestamps, TopicWatch, WriteOptions, Writer,
};
use operations::{Error, ErrorKind, Result, Session};
use serde_json::json;
use tokio::time::MissedTickBehavior;

use crate::output::{DryRun, Output, counted, first_records, warn};
use input::{Batch, Input};

/// The arguments that make the input bare values, and so conflict with the flags for copying whole records.
const NOT_COPIES: [&str; 3] = ["value", "tombstone", "key_separator"];

#[derive(Args)]
pub(crate) struct Command {
    topic: String,
    /// The value of one record. Without it and --file, each line of standard input is a record
    #[arg(conflicts_with_all = ["file", "tombstone"], allow_negative_numbers = true)]
    value: Option<String>,
    /// The key of all records
    #[arg(short, long, conflicts_with = "key_field", allow_negative_numbers = true)]
    key: Option<String>,
    /// Each line of standard input is a key, this text and a value
    #[arg(short = 'K', long, value_name = "TEXT", conflicts_with_all = ["key", "value", "file"], value_parser = crate::separator)]
    key_separator: Option<String>,
    /// The text that ends a record of standard input, instead of a line break
    #[arg(short = 'D', long, value_name = "TEXT", conflicts_with_all = ["value", "file", "tombstone"], allow_hyphen_values = true, value_parser = delimiter)]
    delimiter: Option<String>,
    /// Write one record with a null value, which deletes its key from a compacted topic
    #[arg(long, conflicts_with_all = ["file", "key_separator"])]
    tombstone: bool,
    /// A header of all records; a name alone has a null value
    #[arg(short = 'H', long, value_name = "NAME=VALUE", value_parser = header)]
    header: Vec<(String, Option<String>)>,
    /// The partition of all records
    #[arg(short, long)]
    partition: Option<i32>,
    /// murmur2 (Java), crc32 (librdkafka) or fnv1a (Sarama) [default: that of the topic's keys]
    #[arg(long, value_name = "HASH", conflicts_with = "partition")]
    partitioner: Option<Partitioner>,
    /// none, gzip, snappy, lz4 or zstd
    #[arg(short = 'z', long, value_name = "CODEC", default_value = "none")]
    compression: CompressionType,
    /// The most records to send in a second
    #[arg(long, value_name = "NUMBER")]
    rate: Option<NonZeroU32>,
    /// Write all records or none, in a transaction of at most a minute
    #[arg(long, value_name = "ID")]
    transactional_id: Option<String>,
    #[command(flatten)]
    internal: crate::topic::Internal,
    #[command(flatten)]
    dry_run: DryRun,
    #[command(flatten)]
    file: file::FileFlags,
    /// For copied records: keep or now [default: keep for an export, otherwise now]
    #[arg(long, value_name = "WHICH", conflicts_with_all = NOT_COPIES, hide = !crate::HAS_SERVICES)]
    timestamps: Option<Timestamps>,
    /// For an export: keep its schema ids, and do not compare its format with the topic's
    #[arg(long, conflicts_with_all = NOT_COPIES, hide = !crate::HAS_SERVICES)]
    raw: bool,
    /// For an export: let its schemas become the latest versions of subjects that exist
    #[arg(long, conflicts_with_all = NOT_COPIES, conflicts_with = "raw", hide = !crate::HAS_SERVICES)]
    add_versions: bool,
    #[command(flatten)]
    encoding: EncodingFlags,
}

#[derive(Args)]
#[command(next_help_heading = "Encoding (by default that of the topic's records and schemas)")]
struct EncodingFlags {
    /// text, json, registry, integer, int16, int32, int64, float, double, hex or base64
    #[arg(long, value_name = "FORMAT", default_value = "auto")]
    value_format: Format,
    /// The subject whose latest schema encodes the values
    #[arg(long, conflicts_with_all = ["schema_id", "proto"], hide = !crate::HAS_SERVICES)]
    subject: Option<String>,
    /// The schema that encodes the values
    #[arg(long, value_name = "ID", conflicts_with = "proto", hide = !crate::HAS_SERVICES)]
    schema_id: Option<i32>,
    /// A .proto file that encodes the values, without a schema id
    #[arg(long, value_name = "FILE", hide = !crate::HAS_SERVICES)]
    proto: Option<PathBuf>,
    /// The Protobuf message of the values
    #[arg(long, value_name = "NAME", hide = !crate::HAS_SERVICES)]
    message: Option<String>,
    /// Like --value-format, for keys
    #[arg(long, value_name = "FORMAT", default_value = "auto")]
    key_format: Format,
    /// Like --subject, for keys
    #[arg(long, value_name = "SUBJECT", conflicts_with = "key_schema_id", hide = !crate::HAS_SERVICES)]
    key_subject: Option<String>,
    /// Like --schema-id, for keys
    #[arg(long, value_name = "ID", hide = !crate::HAS_SERVICES)]
    key_schema_id: Option<i32>,
    /// Like --proto, for keys
    #[arg(long, value_name = "FILE", conflicts_with_all = ["key_subject", "key_schema_id"], hide = !crate::HAS_SERVICES)]
    key_proto: Option<PathBuf>,
    /// Like --message, for keys
    #[arg(long, value_name = "NAME", hide = !crate::HAS_SERVICES)]
    key_message: Option<String>,
    /// The input is in Avro's JSON encoding, as kafka-avro-console-consumer prints it
    #[arg(long, hide = !crate::HAS_SERVICES)]
    avro_json: bool,
}

/// Parses `NAME=VALUE`, `NAME:VALUE` as rpk has it, or `NAME` as kcat has it.
fn header(text: &str) -> Result<(String, Option<String>), String> {
    // An equals sign does not end the name if it is part of a URL, or the padding of Base64.
    let ends_at_colon = text
        .split_once('=')
        .is_none_or(|(name, value)| name.contains("://") || name.contains(':') && ["", "="].contains(&value));
    let mut parts = text.splitn(2, if ends_at_colon { ':' } else { '=' }).map(str::to_owned);
    let name = parts.next().filter(|name| !name.is_empty()).ok_or("expected NAME=VALUE")?;
    Ok((name, parts.next()))
}

fn delimiter(text: &str) -> Result<String, &'static str> {
    crate::separator(&text.replace("\\n", "\n").replace("\\0", "\0"))
}

/// Whether a value is how kcat or curl would name a file or standard input.
fn names_input(value: &str) -> bool {
    let path = Path::new(value.strip_prefix('@').unwrap_or(value));
    path == Path::new("-") || path.extension().is_some() && path.is_file()
}

impl Command {
    /// Turns the flags into the options for writing, and reads the `.proto` files that they name.
    fn options(&self) -> Result<WriteOptions> {
        let (mut options, flags) = (WriteOptions::default(), &self.encoding);
        let [keys, values] = &mut options.choices;
        keys.format = flags.key_format;
        keys.schema_id = flags.key_schema_id;
        keys.subject = flags.key_subject.clone();
        keys.message = flags.key_message.clone();
        values.format = flags.value_format;
        values.schema_id = flags.schema_id;
        values.subject = flags.subject.clone();
        values.message = flags.message.clone();
        keys.proto = flags.key_proto.as_deref().map(crate::proto_file::read).transpose()?;
        values.proto = flags.proto.as_deref().map(crate::proto_file::read).transpose()?;
        keys.is_avro_json = flags.avro_json;
        values.is_avro_json = flags.avro_json;

        // Avro's JSON encoding needs a schema, so `--avro-json` makes the registry the default for values.
        if flags.avro_json && values.format == Format::Auto {
            values.format = Format::Registry;
        }

        options.adds_versions = self.add_versions;
        options.deleted_key = self.key.clone().filter(|_| self.tombstone);
        options.headers = self
            .header
            .iter()
            .map(|(name, value)| RecordHeader {
                key: name.clone().into(),
                value: value.clone().map(Into::into),
            })
            .collect();
        options.key = self.key.clone();
        options.partition = self.partition;
        options.partitioner = self.partitioner;
        options.timestamps = self.timestamps;
        options.raw = self.raw;
        options.is_dry_run = self.dry_run.dry_run;
        options.is_compressed = self.compression != CompressionType::None;
        // An internal topic is never created here: with the broker's default configs, retention would delete the state
        // of a service.
        options.creates_topic = operations::topics::check_not_internal(&self.topic).is_ok();
        Ok(options)
    }

    fn producer_settings(&self) -> ProducerSettings {
        let mut settings = ProducerSettings::default();
        settings.compression = self.compression;
        settings.transactional_id = self.transactional_id.clone();
        settings
    }
}

/// Input that is checked as a whole before any of it is written.
#[derive(Clone)]
enum Chunk {
    /// The value or the tombstone of the command line.
    Argument,
    /// The contents of each file.
    Files(Vec<Vec<u8>>),
    Lines(Batch),
}

/// Where the remaining chunks come from.
enum Source {
    Whole(Chunk),
    Stream(Input),
    Ended,
}

impl Source {
    fn next(&mut self) -> Result<Option<Chunk>> {
        match std::mem::replace(self, Self::Ended) {
            Self::Whole(chunk) => Ok(Some(chunk)),
            Self::Stream(mut input) => {
                let batch = input.next_batch()?;
                if !batch.is_last {
                    *self = Self::Stream(input);
                }
                Ok(Some(Chunk::Lines(batch)))
            }
            Self::Ended => Ok(None),
        }
    }
}

/// Turns the chunks of one input into the records of a topic.
struct Encoder<'a> {
    command: &'a Command,
    destination: Destination<'a>,
    stream: file::Stream,
    /// How many of the destination's notes have been printed.
    warned: usize,
}

impl<'a> Encoder<'a> {
    fn new(command: &'a Command, destination: Destination<'a>) -> Self {
        Self { command, destination, stream: command.file.stream(), warned: 0 }
    }

    fn records(&mut self, chunk: Chunk) -> Result<Vec<Record>> {
        let Self { command, destination, stream, .. } = self;
        match (chunk, &command.key_separator) {
            (Chunk::Argument, _) => {
                Ok(vec![destination.record(None, command.value.as_deref().map(str::as_bytes))?])
            }
            (Chunk::Files(contents), _) => command.file.records(contents, destination),
            (Chunk::Lines(batch), Some(separator)) => {
                let record = |(number, line): &input::Line| {
                    keyed_record(line, separator, destination)
                        .map_err(|error| error.at(format!("line {number}")))
                };
                batch.lines.iter().map(record).collect()
            }
            (Chunk::Lines(batch), None) => {
                if batch.lines.iter().any(|(_, line)| line.contains(&0)) {
                    destination.note("Binary input is split at its line breaks, which are dropped. --file - --file-type binary sends it as one record.");
                }
                stream.records(destination, batch.lines, batch.is_last)
            }
        }
    }

    fn warn_of_new_notes(&mut self) {
        self.destination.notes()[self.warned..].iter().for_each(warn);
        self.warned = self.destination.notes().len();
    }
}

fn keyed_record(line: &[u8], separator: &str, destination: &mut Destination<'_>) -> Result<Record> {
    let Some(end) = key_end(line, separator) else {
        destination
            .note(format!("Some lines have no '{separator}' after a key, so their records have none."));
        return destination.record(None, Some(line));
    };
    destination.record((end > 0).then_some(&line[..end]), Some(&line[end + separator.len()..]))
}

/// Finds the first separator that is not inside a key in JSON.
fn key_end(line: &[u8], separator: &str) -> Option<usize> {
    let mut values = serde_json::Deserializer::from_slice(line).into_iter::<serde_json::Value>();
    let is_json =
        matches!(line, [b'{' | b'[' | b'"', ..]) && values.next().is_some_and(|first| first.is_ok());
    let start = if is_json { values.byte_offset() } else { 0 };
    Some(start + input::find(&line[start..], separator)?)
}

/// Splits a line as `--key-separator` does.
pub(crate) fn split_key<'a>(line: &'a str, separator: &str) -> Option<(&'a str, &'a str)> {
    let end = key_end(line.as_bytes(), separator)?;
    Some((&line[..end], &line[end + separator.len()..]))
}

/// Writes the records of the arguments, of the files, or else of standard input.
pub(crate) async fn run(command: Command, session: &Session, output: &Output) -> Result<()> {
    let topic = command.topic.as_str();

    // A topic that holds the data of Kafka or of a service needs `--internal`.
    command.internal.check(session, topic).await?;
    if let Some(value) = &command.value
        && command.encoding.value_format == Format::Auto
        && names_input(value)
    {
        warn(format!("The value is the text '{value}'. To send what it names, use --file."));
    }
    for (name, _) in command.header.iter().filter(|(name, _)| name.contains(':')) {
        warn(format!("The header's name is '{name}', because the equals sign ends it."));
    }

    let files = command.file.read()?;

    // Values that may need a schema wait for a registry that is restarting, as long as they would for a broker.
    #[cfg(feature = "services")]
    if matches!(command.encoding.value_format, Format::Auto | Format::Registry) {
        session.wait_for_registry();
    }
    let options = command.options()?;
    let destination = Destination::open(session, topic, options.clone()).await.map_err(with_remedy(topic))?;
    let mut encoder = Encoder::new(&command, destination);
    encoder.warn_of_new_notes();

    let mut source = if command.tombstone || command.value.is_some() {
        Source::Whole(Chunk::Argument)
    } else if !files.is_empty() {
        Source::Whole(Chunk::Files(files))
    } else {
        Source::Stream(Input::open(command.delimiter.clone()))
    };
    if command.dry_run.dry_run {
        return preview(encoder, source, output);
    }

    let first = source.next()?.expect("every source has a chunk");
    if !encoder.destination.exists() {
        // The first chunk is encoded twice: now, so that invalid input creates no topic, and again once the topic's
        // partitions are known.
        encoder.records(first.clone())?;
        let created = Destination::create(session, topic, options).await.map_err(with_remedy(topic))?;
        encoder = Encoder::new(&command, created);
    }

    // The watch finds out why the topic cannot be written. The first sentence of that trouble is added to an error.
    let watch = TopicWatch::start(session, topic).await?;
    tokio::spawn(
        watch.clone().report_changes(|trouble| warn(trouble.unwrap_or("The topic can be written again."))),
    );
    let (count, last) =
        write(encoder, first, source, session).await.map_err(|error| match watch.trouble() {
            Some(trouble) => error.at(trouble.split('.').next().unwrap_or_default()),
            None => error,
        })?;

    match last.filter(|_| count == 1) {
        Some(at) => output.done(
            json!({"records": 1, "partition": at.partition.partition.0, "offset": at.offset.0}),
            &format!("Wrote 1 record to {}, offset {}.", at.partition, at.offset),
        ),
        None => output.done(json!({"records": count}), &format!("Wrote {count} records to {topic}.")),
    }
}

fn with_remedy(topic: &str) -> impl Fn(Error) -> Error {
    move |error| match error.kind {
        ErrorKind::NotFound => {
            Error::new(error.kind, format!("{error} Create it with `ottla topic create {topic}`."))
        }
        _ => error,
    }
}

fn preview(mut encoder: Encoder<'_>, mut source: Source, output: &Output) -> Result<()> {
    let mut records = Vec::new();
    while let Some(chunk) = source.next()? {
        records.extend(encoder.records(chunk)?);
    }
    encoder.warn_of_new_notes();
    let Encoder { command, mut destination, .. } = encoder;
    let preview = destination.preview(&records);
    let adjective = if destination.exists() { "" } else { "the new topic " };
    let effect = format!("Write {} to {adjective}{}", counted(records.len()), command.topic);
    command.dry_run.shows(output, &preview, &first_records(&preview.first), &effect).map(drop)
}

/// Sends all chunks. Returns the number of records, and the partition and offset of the last record.
async fn write(
    mut encoder: Encoder<'_>,
    first: Chunk,
    mut source: Source,
    session: &Session,
) -> Result<(u64, Option<RecordMetadata>)> {
    let command = encoder.command;
    let mut writer = Writer::with_settings(session, &command.producer_settings()).await?;
    let mut pace = command.rate.map(pace);

    // Only input that is read as a whole has a known number of records, and so gets a progress bar.
    let shows_progress = !matches!(first, Chunk::Lines(_));
    let mut next = Some(first);
    while let Some(chunk) = next {
        // On an error, `or_fail` waits for the records in flight, and adds to the error how many were written.
        let records = writer.or_fail(encoder.records(chunk)).await?;
        encoder.warn_of_new_notes();

        let bar = shows_progress.then(|| terminal::progress::bar(records.len() as u64, "records"));
        for record in records {
            if let Some(pace) = &mut pace {
                pace.tick().await;
            }
            writer.send(record).await?;
            if let Some(bar) = &bar {
                bar.inc(1);
            }
        }
        if let Some(bar) = bar {
            bar.finish_and_clear();
        }

        next = writer.or_fail(source.next()).await?;
    }
    writer.finish().await
}

/// Ticks `rate` times in a second, without a burst after a pause.
fn pace(rate: NonZeroU32) -> tokio::time::Interval {
    let period = Duration::from_secs(1) / rate.get();
    let mut interval = tokio::time::interval(period.max(Duration::from_nanos(1)));
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    interval
}
