//! `ottla produce`.

#[cfg(feature = "services")]
mod file;
#[cfg(not(feature = "services"))]
#[path = "produce/without_services.rs"]
mod file;

use std::io::IsTerminal;

use clap::Args;
use client::{Record, RecordHeader};
use operations::records::{Encoder, Format, Writer};
use operations::{Error, Result, Session};
use serde_json::json;
use terminal::console::Console;

use crate::output::Output;

#[derive(Args)]
pub(crate) struct Command {
    topic: String,
    /// The value of one record. Without it and --file, each line of standard input is a record
    #[arg(conflicts_with_all = ["file", "tombstone"])]
    value: Option<String>,
    /// The key of all records
    #[arg(short, long, conflicts_with = "key_field")]
    key: Option<String>,
    /// Write one record with a null value, which deletes its key from a compacted topic
    #[arg(long, requires = "key", conflicts_with = "file")]
    tombstone: bool,
    /// A header of all records
    #[arg(short = 'H', long, value_name = "NAME=VALUE", value_parser = crate::pair)]
    header: Vec<(String, String)>,
    /// The partition of all records
    #[arg(short, long)]
    partition: Option<i32>,
    #[command(flatten)]
    file: file::FileFlags,
    /// How keys are encoded; like --value-format
    #[arg(long, value_name = "FORMAT", default_value = "auto")]
    key_format: Format,
    /// text, json, registry, integer, hex or base64; auto is the topic's schema if it has one, or else text
    #[arg(long, value_name = "FORMAT", default_value = "auto")]
    value_format: Format,
    #[command(flatten)]
    internal: crate::topic::Internal,
}

pub(crate) async fn run(command: Command, session: &Session, output: &Output) -> Result<()> {
    let topic = command.topic.as_str();
    command.internal.check(topic)?;
    let key = command
        .key
        .as_ref()
        .map(|key| Encoder::new(session, topic, command.key_format, true)?.encode(key))
        .transpose()?;
    let complete = |mut record: Record| {
        record
            .headers
            .extend(command.header.iter().map(|(name, value)| RecordHeader::new(name, value.clone())));
        Record {
            key: key.clone().or(record.key),
            partition: command.partition.map(Into::into).or(record.partition),
            ..record
        }
    };
    let mut writer = Writer::new(session).await?;
    let formats = [command.key_format, command.value_format];
    if let Some(records) = command.file.records(session, topic, formats).await? {
        let bar = terminal::progress::bar(records.len() as u64, "records");
        for record in records {
            writer.send(complete(record)).await?;
            bar.inc(1);
        }
        bar.finish_and_clear();
    } else if command.tombstone {
        writer.send(complete(Record::new(topic))).await?;
    } else {
        let encoder = Encoder::new(session, topic, command.value_format, false)?;
        if let Some(value) = &command.value {
            writer.send(complete(Record::new(topic).value(encoder.encode(value)?))).await?;
        } else {
            operations::snapshot::layout_of(session.admin().await?, topic).await?;
            if std::io::stdin().is_terminal() {
                eprintln!("Each line is a record. Ctrl-D ends the input.");
            }
            // Blocking here is harmless: the producer runs on the runtime's worker thread.
            let mut input = Console::standard();
            for (number, line) in (1..).zip(std::iter::from_fn(|| input.read_line().transpose())) {
                let text = line.map_err(|error| error.to_string()).and_then(|line| {
                    String::from_utf8(line)
                        .map_err(|_| "it is not UTF-8; use --file - for other encodings".to_owned())
                });
                match text
                    .map_err(Error::invalid)
                    .and_then(|text| (!text.is_empty()).then(|| encoder.encode(&text)).transpose())
                {
                    Ok(Some(value)) => writer.send(complete(Record::new(topic).value(value))).await?,
                    Ok(None) => {}
                    Err(error) => return Err(writer.fail(error.at(format!("line {number}"))).await),
                }
            }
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
