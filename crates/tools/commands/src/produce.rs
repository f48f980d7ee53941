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
use client::{CompressionType, Record, RecordHeader};
use operations::records::{
    Destination, Format, Partitioner, ProducerSettings, Timestamps, WriteOptions, Writer,
};
use operations::{Error, ErrorKind, Result, Session};
use serde_json::json;
use tokio::time::MissedTickBehavior;

use crate::output::{DryRun, Output, counted, first_records, warn};
use input::Input;

/// The arguments with which the input cannot be whole records.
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
    // An equals sign may be part of a URL, or the padding of Base64.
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
    fn options(&self) -> Result<WriteOptions> {
        let (mut options, flags) = (WriteOptions::default(), &self.encoding);
        let [keys, values] = &mut options.choices;
        (keys.format, keys.schema_id) = (flags.key_format, flags.key_schema_id);
        (keys.subject, keys.message) = (flags.key_subject.clone(), flags.key_message.clone());
        (values.format, values.schema_id) = (flags.value_format, flags.schema_id);
        (values.subject, values.message) = (flags.subject.clone(), flags.message.clone());
        keys.proto = flags.key_proto.as_deref().map(crate::proto_file::read).transpose()?;
        values.proto = flags.proto.as_deref().map(crate::proto_file::read).transpose()?;
        (keys.is_avro_json, values.is_avro_json) = (flags.avro_json, flags.avro_json);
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
        (options.key, options.partition, options.partitioner) =
            (self.key.clone(), self.partition, self.partitioner);
        (options.timestamps, options.raw, options.is_dry_run) =
            (self.timestamps, self.raw, self.dry_run.dry_run);
        options.is_compressed = self.compression != CompressionType::None;
        // With the broker's default configs, retention would delete the state of a service.
        options.creates_topic =
            !self.dry_run.dry_run && operations::topics::check_not_internal(&self.topic).is_ok();
        Ok(options)
    }

    fn producer_settings(&self) -> ProducerSettings {
        let mut settings = ProducerSettings::default();
        settings.compression = self.compression;
        settings.transactional_id = self.transactional_id.clone();
        settings
    }
}

/// Where the remaining records come from.
enum Source {
    /// The arguments or files, all of whose records have been checked.
    Checked(Vec<Record>),
    Stream(Input, Box<file::Stream>),
    KeyedLines {
        input: Input,
        separator: String,
    },
    Ended,
}

impl Source {
    /// Returns the next records, or `None` at the end.
    fn next(&mut self, destination: &mut Destination<'_>) -> Result<Option<Vec<Record>>> {
        let (records, is_last) = match self {
            Self::Checked(records) => (std::mem::take(records), true),
            Self::Stream(input, stream) => {
                let batch = input.next_batch()?;
                if batch.lines.iter().any(|(_, line)| line.contains(&0)) {
                    destination.note("Binary input is split at its line breaks, which are dropped. --file - --file-type binary sends it as one record.");
                }
                (stream.records(destination, batch.lines, batch.is_last)?, batch.is_last)
            }
            Self::KeyedLines { input, separator } => {
                let batch = input.next_batch()?;
                let records = batch.lines.iter().map(|(number, line)| {
                    keyed_record(line, separator, destination)
                        .map_err(|error| error.at(format!("line {number}")))
                });
                (records.collect::<Result<_>>()?, batch.is_last)
            }
            Self::Ended => return Ok(None),
        };
        if is_last {
            *self = Self::Ended;
        }
        Ok(Some(records))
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

pub(crate) async fn run(command: Command, session: &Session, output: &Output) -> Result<()> {
    let topic = command.topic.as_str();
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
    // A missing file must not leave a new topic behind.
    let files = command.file.read()?;
    #[cfg(feature = "services")]
    if matches!(command.encoding.value_format, Format::Auto | Format::Registry) {
        session.wait_for_registry();
    }
    let mut destination = match Destination::open(session, topic, command.options()?).await {
        Err(error) if error.kind == ErrorKind::NotFound => {
            return Err(Error::new(
                error.kind,
                format!("{error} Create it with `ottla topic create {topic}`."),
            ));
        }
        destination => destination?,
    };
    let mut warned = warn_of_notes(&destination, 0);
    let mut source = if command.tombstone || command.value.is_some() {
        Source::Checked(vec![destination.record(None, command.value.as_deref().map(str::as_bytes))?])
    } else if !files.is_empty() {
        Source::Checked(command.file.records(files, &mut destination)?)
    } else {
        let input = Input::open(command.delimiter.clone());
        match command.key_separator.clone() {
            Some(separator) => Source::KeyedLines { input, separator },
            None => Source::Stream(input, Box::new(command.file.stream())),
        }
    };
    if command.dry_run.dry_run {
        let mut records = Vec::new();
        while let Some(batch) = source.next(&mut destination)? {
            records.extend(batch);
        }
        warn_of_notes(&destination, warned);
        let preview = destination.preview(&records);
        return command
            .dry_run
            .shows(
                output,
                &preview,
                &first_records(&preview.first),
                &format!("Write {} to {topic}", counted(records.len())),
            )
            .map(drop);
    }
    let mut writer = Writer::with_settings(session, &command.producer_settings()).await?;
    let mut pace = command.rate.map(pace);
    let shows_progress = matches!(source, Source::Checked(_));
    while let Some(records) = writer.or_fail(source.next(&mut destination)).await? {
        warned = warn_of_notes(&destination, warned);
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
    }
    let (count, last) = writer.finish().await?;
    match last.filter(|_| count == 1) {
        Some(at) => output.done(
            json!({"records": 1, "partition": at.partition.partition.0, "offset": at.offset.0}),
            &format!("Wrote 1 record to {}, offset {}.", at.partition, at.offset),
        ),
        None => output.done(json!({"records": count}), &format!("Wrote {count} records to {topic}.")),
    }
}

/// Prints the notes after the first `warned`, and returns how many there are.
fn warn_of_notes(destination: &Destination<'_>, warned: usize) -> usize {
    destination.notes()[warned..].iter().for_each(warn);
    destination.notes().len()
}

/// Ticks `rate` times in a second, without a burst after a pause.
fn pace(rate: NonZeroU32) -> tokio::time::Interval {
    let period = Duration::from_secs(1) / rate.get();
    let mut interval = tokio::time::interval(period.max(Duration::from_nanos(1)));
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    interval
}
