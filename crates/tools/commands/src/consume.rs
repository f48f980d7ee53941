//! `ottla consume`. It joins no group and commits nothing.

use std::io::IsTerminal;

use clap::Args;
use client::ConsumerRecord;
use operations::records::{Decoder, Format, Query, Scan, Start, export};
use operations::{Error, Result, Session};

use crate::output::{self, Output};

#[derive(Args)]
pub(crate) struct Command {
    topic: String,
    /// oldest, end, an offset, a time (UTC unless it has a zone), @MILLISECONDS, or an age such as 15m
    #[arg(long, value_name = "POSITION", default_value = "oldest")]
    from: Start,
    /// Read the newest COUNT records
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["from", "count"])]
    last: Option<usize>,
    /// Stop after COUNT records
    #[arg(short = 'n', long)]
    count: Option<usize>,
    /// Wait for new records instead of stopping at the end
    #[arg(short, long)]
    follow: bool,
    /// Only these partitions
    #[arg(short, long, value_delimiter = ',')]
    partition: Vec<i32>,
    /// Only records with this key
    #[arg(short, long)]
    key: Option<String>,
    /// Only records that meet a SQL condition, such as "amount > 100"
    #[arg(short = 'w', long = "where", value_name = "CONDITION", hide = !crate::HAS_SERVICES)]
    filter: Option<String>,
    /// Include open and aborted transactions
    #[arg(long)]
    uncommitted: bool,
    /// How keys are decoded; like --value-format
    #[arg(long, value_name = "FORMAT", default_value = "auto")]
    key_format: Format,
    /// auto, text, json, registry, integer, hex or base64
    #[arg(long, value_name = "FORMAT", default_value = "auto")]
    value_format: Format,
    /// Print the lossless format that `ottla produce --file` reads
    #[arg(long)]
    export: bool,
}

pub(crate) async fn run(command: Command, session: &Session, output: &Output) -> Result<()> {
    if command.from == Start::Newest {
        return Err(Error::invalid(
            "Use --last COUNT for the newest records, or --from end for those that arrive from now on.",
        ));
    }
    let mut query = Query::default();
    query.start = if command.last.is_some() { Start::Newest } else { command.from };
    (query.limit, query.follow) =
        (command.last.or(command.count), command.follow || command.from == Start::End);
    (query.topic, query.partitions, query.key, query.filter) =
        (command.topic, command.partition, command.key, command.filter);
    (query.formats, query.uncommitted) = ([command.key_format, command.value_format], command.uncommitted);
    // A page is chosen by timestamp, so it is printed in that order.
    let is_page = query.limit.is_some_and(|limit| limit <= 10_000 || command.last.is_some()) && !query.follow;
    let (mut scan, mut pending, mut has_warned) = (Scan::open(session, query).await?, Vec::new(), false);
    let is_terminal = std::io::stdout().is_terminal();
    let mut trouble = None;
    loop {
        let is_over = scan.next().await?.map(|records| pending.extend(records)).is_none();
        if std::mem::replace(&mut trouble, scan.trouble()) != trouble {
            eprintln!("ottla: {}", trouble.as_deref().unwrap_or("The topic can be read again."));
        }
        if is_page && !is_over {
            continue;
        }
        let mut text = String::new();
        for record in
            if is_page { by_time(std::mem::take(&mut pending)) } else { std::mem::take(&mut pending) }
        {
            let line = match (command.export, output.is_json()) {
                (true, _) => export::line(&record),
                (_, true) => scan.decoder().json_line(&record),
                _ => value(scan.decoder(), &record, &mut has_warned),
            };
            text += &if is_terminal { output::printable(&line, true) } else { line.as_str().into() };
            text.push('\n');
        }
        output::write(text.as_bytes())?;
        if is_over {
            let progress = scan.progress();
            print_warnings(&progress);
            let tested_none = progress["skipped"] != 0 && progress["skipped"] == progress["scanned"];
            return if tested_none {
                Err(Error::invalid("The condition could not be tested on any record."))
            } else {
                Ok(())
            };
        }
    }
}

/// Prints the warnings of a scan.
pub(crate) fn print_warnings(result: &serde_json::Value) {
    for warning in result["warnings"].as_array().into_iter().flatten().filter_map(|warning| warning.as_str())
    {
        eprintln!("ottla: {}", output::printable(warning, false));
    }
}

/// Sorts by timestamp, but keeps the order within each partition.
fn by_time(mut records: Vec<ConsumerRecord>) -> Vec<ConsumerRecord> {
    records.sort_by_key(|record| record.offset);
    let mut latest = std::collections::HashMap::new();
    let mut timed: Vec<_> = records
        .into_iter()
        .map(|record| {
            (
                *latest
                    .entry(record.partition)
                    .and_modify(|time| *time = record.timestamp.max(*time))
                    .or_insert(record.timestamp),
                record,
            )
        })
        .collect();
    timed.sort_by_key(|(time, _)| *time);
    timed.into_iter().map(|(_, record)| record).collect()
}

fn value(decoder: &mut Decoder, record: &ConsumerRecord, has_warned: &mut bool) -> String {
    let Some(decoded) = record.value.as_ref().map(|bytes| decoder.decode(bytes, false)) else {
        return "null".to_owned();
    };
    if let Some(error) = decoded.error.filter(|_| !std::mem::replace(has_warned, true)) {
        eprintln!(
            "ottla: values that cannot be decoded are printed in hexadecimal; the first is at partition {}, offset {}: {}",
            record.partition,
            record.offset,
            output::printable(&error, false)
        );
    }
    decoded.text.into_owned()
}
