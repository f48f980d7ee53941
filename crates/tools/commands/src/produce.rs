//! `ottla produce`.

#[cfg(feature = "services")]
mod file;
#[cfg(not(feature = "services"))]
#[path = "produce/without_services.rs"]
mod file;
mod input;

use std::path::{Path, PathBuf};

use clap::Args;
use client::{Record, RecordHeader};
use operations::records::{Destination, Format, Partitioner, Timestamps, WriteOptions, Writer};
use operations::{Error, Result, Session};
use serde_json::json;

use crate::output::{DryRun, Output, counted, first_records, warn};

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
    /// Write one record with a null value, which deletes its key from a compacted topic
    #[arg(long, requires = "key", conflicts_with = "file")]
    tombstone: bool,
    /// A header of all records
    #[arg(short = 'H', long, value_name = "NAME=VALUE", value_parser = header)]
    header: Vec<(String, String)>,
    /// The partition of all records
    #[arg(short, long)]
    partition: Option<i32>,
    /// murmur2 (Java), crc32 (librdkafka) or fnv1a (Sarama) [default: that of the topic's keys]
    #[arg(long, value_name = "HASH", conflicts_with = "partition")]
    partitioner: Option<Partitioner>,
    #[command(flatten)]
    file: file::FileFlags,
    /// For an export: keep, even if retention then deletes the records, or now
    #[arg(long, value_name = "WHICH", requires = "file", hide = !crate::HAS_SERVICES)]
    timestamps: Option<Timestamps>,
    /// For an export: keep its schema ids, and accept another format than the topic has
    #[arg(long, requires = "file", hide = !crate::HAS_SERVICES)]
    raw: bool,
    /// For an export: let its schemas become the latest versions of subjects that exist
    #[arg(long, requires = "file", conflicts_with = "raw", hide = !crate::HAS_SERVICES)]
    add_versions: bool,
    #[command(flatten)]
    internal: crate::topic::Internal,
    #[command(flatten)]
    dry_run: DryRun,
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
    /// Like --message, for keys
    #[arg(long, value_name = "NAME", hide = !crate::HAS_SERVICES)]
    key_message: Option<String>,
    /// The input is in Avro's JSON encoding, as kafka-avro-console-consumer prints it
    #[arg(long, hide = !crate::HAS_SERVICES)]
    avro_json: bool,
}

/// Parses `NAME=VALUE`, or `NAME:VALUE` as rpk has it.
fn header(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        // This equals sign is part of a URL, or the padding of Base64.
        Some((name, value)) if name.contains("://") || name.contains(':') && ["", "="].contains(&value) => {}
        Some(_) => return crate::pair(text),
        None => {}
    }
    crate::pair(&text.replacen(':', "=", 1))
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
        values.proto = flags.proto.as_deref().map(crate::proto_file::read).transpose()?;
        (keys.is_avro_json, values.is_avro_json) = (flags.avro_json, flags.avro_json);
        if flags.avro_json && values.format == Format::Auto {
            values.format = Format::Registry;
        }
        options.adds_versions = self.add_versions;
        options.deleted_key = self.key.clone().filter(|_| self.tombstone);
        options.headers =
            self.header.iter().map(|(name, value)| RecordHeader::new(name, value.clone())).collect();
        (options.key, options.partition, options.partitioner) =
            (self.key.clone(), self.partition, self.partitioner);
        (options.timestamps, options.raw, options.is_dry_run) =
            (self.timestamps, self.raw, self.dry_run.dry_run);
        Ok(options)
    }

    fn records(
        &self,
        lines: impl IntoIterator<Item = input::Line>,
        destination: &mut Destination<'_>,
    ) -> Result<Vec<Record>> {
        let mut record = |line: std::io::Result<Vec<u8>>| {
            let line = line.map_err(|error| Error::invalid(error.to_string()))?;
            let line = String::from_utf8(line)
                .map_err(|_| Error::invalid("it is not UTF-8; use --file - for other encodings"))?;
            let Some(separator) = &self.key_separator else { return destination.line(None, &line) };
            let (key, value) = split_key(&line, separator)
                .ok_or_else(|| Error::invalid(format!("it has no '{separator}' after its key")))?;
            destination.line(Some(key).filter(|key| !key.is_empty()), value)
        };
        lines
            .into_iter()
            .map(|(number, line)| record(line).map_err(|error| error.at(format!("line {number}"))))
            .collect()
    }
}

/// Splits a line at the first separator that is not inside a key in JSON.
pub(crate) fn split_key<'a>(line: &'a str, separator: &str) -> Option<(&'a str, &'a str)> {
    let mut values = serde_json::Deserializer::from_str(line).into_iter::<serde_json::Value>();
    let is_json = line.starts_with(['{', '[', '"']) && values.next().is_some_and(|first| first.is_ok());
    let start = if is_json { values.byte_offset() } else { 0 };
    let end = start + line[start..].find(separator)?;
    Some((&line[..end], &line[end + separator.len()..]))
}

pub(crate) async fn run(command: Command, session: &Session, output: &Output) -> Result<()> {
    let topic = command.topic.as_str();
    command.internal.check(topic)?;
    if let Some(value) = &command.value
        && command.encoding.value_format == Format::Auto
        && names_input(value)
    {
        return Err(Error::invalid(format!(
            "Read '{value}' with --file, or choose a --value-format to write the name itself."
        )));
    }
    for (name, _) in command.header.iter().filter(|(name, _)| name.contains(':')) {
        warn(format!("The header's name is '{name}', because the equals sign ends it."));
    }
    let mut destination = Destination::open(session, topic, command.options()?).await?;
    let is_single = command.tombstone || command.value.is_some();
    let checked = if is_single {
        Some(vec![destination.record(None, command.value.as_deref())?])
    } else {
        command.file.records(&mut destination)?
    };
    if command.dry_run.dry_run {
        let records =
            checked.map_or_else(|| command.records(input::batches().flatten(), &mut destination), Ok)?;
        destination.notes().iter().for_each(warn);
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
    destination.notes().iter().for_each(warn);
    let (mut writer, told) = (Writer::new(session).await?, destination.notes().len());
    if let Some(records) = checked {
        let bar = terminal::progress::bar(records.len() as u64, "records");
        for record in records {
            writer.send(record).await?;
            bar.inc(1);
        }
        bar.finish_and_clear();
    } else {
        for batch in input::batches() {
            for record in writer.or_fail(command.records(batch, &mut destination)).await? {
                writer.send(record).await?;
            }
        }
    }
    destination.notes()[told..].iter().for_each(warn);
    let (count, last) = writer.finish().await?;
    match last.filter(|_| count == 1) {
        Some(at) => output.done(
            json!({"records": 1, "partition": at.partition.partition.0, "offset": at.offset.0}),
            &format!("Wrote 1 record to {}, offset {}.", at.partition, at.offset),
        ),
        None => output.done(json!({"records": count}), &format!("Wrote {count} records to {topic}.")),
    }
}
