//! `ottla consume`. It joins no group and commits nothing.

use std::collections::{BTreeSet, VecDeque};
use std::io::IsTerminal;
use std::path::PathBuf;

use clap::Args;
use client::ConsumerRecord;
use operations::records::export::Export;
use operations::records::{Decoder, Format, Query, Scan, Start, envelope};
use operations::{Error, Result, Session};

use crate::output::{self, Output};

#[derive(Args)]
pub(crate) struct Command {
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// oldest, end, an offset, -N for N before each partition's end, a time (UTC unless it has a zone), @MILLISECONDS, or an age such as 15m
    #[arg(
        long,
        alias = "offset",
        value_name = "POSITION",
        default_value = "oldest",
        allow_hyphen_values = true
    )]
    from: Start,
    /// Read the newest COUNT records of each topic
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["from", "count"])]
    last: Option<usize>,
    /// Stop after COUNT records
    #[arg(short = 'n', short_alias = 'c', long, alias = "num")]
    count: Option<usize>,
    /// Wait for new records instead of stopping at the end
    #[arg(short, long)]
    follow: bool,
    /// Only these partitions
    #[arg(short, long, alias = "partitions", value_delimiter = ',')]
    partition: Vec<i32>,
    /// Only records with this key
    #[arg(short, long, allow_negative_numbers = true)]
    key: Option<String>,
    /// Only records whose key, value or headers contain this text, in any letter case
    #[arg(long, value_name = "TEXT")]
    grep: Option<String>,
    /// Only records that meet a SQL condition, such as "amount > 100"
    #[arg(short = 'w', long = "where", value_name = "CONDITION", hide = !crate::HAS_SERVICES)]
    filter: Option<String>,
    /// Include open and aborted transactions
    #[arg(long)]
    uncommitted: bool,
    /// How keys are decoded; like --value-format
    #[arg(long, value_name = "FORMAT", default_value = "auto")]
    key_format: Format,
    /// auto, text, json, registry, integer, int16, int32, int64, float, double, hex or base64
    #[arg(long, value_name = "FORMAT", default_value = "auto")]
    value_format: Format,
    /// A .proto file that decodes values without a schema id
    #[arg(long, value_name = "FILE", conflicts_with = "value_format", hide = !crate::HAS_SERVICES)]
    proto: Option<PathBuf>,
    /// Its message, if it has several
    #[arg(long, value_name = "NAME", requires = "proto", hide = !crate::HAS_SERVICES)]
    message: Option<String>,
    /// Print the key and this text before each value
    #[arg(short = 'K', long, value_name = "TEXT", conflicts_with = "export", value_parser = crate::separator)]
    key_separator: Option<String>,
    /// Print the lossless format that `ottla produce --file` reads, with the records' schemas
    #[arg(long)]
    export: bool,
}

impl Command {
    fn query(&self, topic: &str) -> Result<Query> {
        if self.from == Start::Newest {
            return Err(Error::invalid(
                "Use --last COUNT for the newest records, or --from end for those that arrive from now on.",
            ));
        }
        let mut query = Query::default();
        query.start = if self.last.is_some() { Start::Newest } else { self.from };
        (query.limit, query.follow) = (self.last.or(self.count), self.follows());
        (query.topic, query.partitions) = (topic.to_owned(), self.partition.clone());
        (query.key, query.filter, query.text) = (self.key.clone(), self.filter.clone(), self.grep.clone());
        (query.formats, query.uncommitted) = ([self.key_format, self.value_format], self.uncommitted);
        (query.proto, query.message) =
            (self.proto.as_deref().map(crate::proto_file::read).transpose()?, self.message.clone());
        Ok(query)
    }

    fn follows(&self) -> bool {
        self.follow || self.from == Start::End
    }

    /// A page is chosen by timestamp, so it is printed in that order.
    fn is_page(&self) -> bool {
        (self.last.is_some() || self.count.is_some_and(|count| count <= 10_000)) && !self.follows()
    }
}

struct Printer<'a> {
    export: Option<Export>,
    is_json: bool,
    is_terminal: bool,
    key_separator: Option<&'a str>,
    /// How many more records may be printed.
    left: usize,
    warnings: BTreeSet<&'static str>,
}

impl Printer<'_> {
    fn print(&mut self, scan: &mut Scan, records: &[ConsumerRecord]) -> Result<()> {
        let mut text = String::new();
        for record in records.iter().take(self.left) {
            let line = match &mut self.export {
                Some(export) => export.line(scan, record)?,
                None if self.is_json => envelope::line(scan.decoder(), record),
                None => self.plain_line(scan.decoder(), record),
            };
            text += &if self.is_terminal { output::printable(&line, true) } else { line.as_str().into() };
            text.push('\n');
        }
        self.left = self.left.saturating_sub(records.len());
        output::write(text.as_bytes())
    }

    fn plain_line(&mut self, decoder: &mut Decoder, record: &ConsumerRecord) -> String {
        let (mut line, mut is_ambiguous) =
            (self.text(decoder, record, false).unwrap_or_else(|| "null".to_owned()), false);
        if let Some(separator) = self.key_separator {
            let key = self.text(decoder, record, true);
            line = format!("{}{separator}{line}", key.as_deref().unwrap_or_default());
            is_ambiguous =
                crate::produce::split_key(&line, separator).map(|(own, _)| own).filter(|own| !own.is_empty())
                    != key.as_deref();
        }
        if !self.is_terminal && (is_ambiguous || line.is_empty() || line.contains(['\n', '\r'])) {
            self.warn_once(
                "some records cannot be read back from these lines",
                record,
                "use -o json or --export",
            );
        }
        line
    }

    fn text(&mut self, decoder: &mut Decoder, record: &ConsumerRecord, is_key: bool) -> Option<String> {
        let decoded = decoder.decode(record, is_key)?;
        if let Some(error) = &decoded.error {
            self.warn_once("values that cannot be decoded are printed in hexadecimal", record, error);
        }
        if decoded.is_lossy() {
            self.warn_once("bytes that are not UTF-8 were replaced", record, "-o json keeps them");
        }
        if decoder.is_stray(&decoded, is_key) {
            self.warn_once(
                "some keys or values are binary, and are printed as numbers or in hexadecimal",
                record,
                "-o json names the format",
            );
        }
        Some(decoded.text.into_owned())
    }

    fn warn_once(&mut self, what: &'static str, record: &ConsumerRecord, reason: &str) {
        if self.warnings.insert(what) {
            output::warn(format!(
                "{what}; the first is at partition {}, offset {}: {reason}",
                record.partition, record.offset
            ));
        }
    }
}

/// Several topics are read one after the other, or in turns if they are followed.
pub(crate) async fn run(command: Command, session: &Session, output: &Output) -> Result<()> {
    if command.export && command.topics.len() > 1 {
        return Err(Error::invalid("An export has the records of one topic."));
    }
    let mut scans = VecDeque::new();
    for topic in &command.topics {
        scans.push_back((Scan::open(session, command.query(topic)?).await?, None, 0));
    }
    let mut printer = Printer {
        export: command.export.then(|| Export::new(session)),
        is_json: output.is_json(),
        is_terminal: std::io::stdout().is_terminal(),
        key_separator: command.key_separator.as_deref(),
        left: command.count.unwrap_or(usize::MAX),
        warnings: BTreeSet::new(),
    };
    let (mut page, mut outcome) = (Vec::new(), Ok(()));
    while let Some((scan, trouble, told)) = scans.front_mut() {
        let records = if printer.left > 0 { scan.next().await? } else { None };
        if std::mem::replace(trouble, scan.trouble()) != *trouble {
            output::warn(trouble.as_deref().unwrap_or("The topic can be read again."));
        }
        // A topic that is followed has no end at which to warn.
        if command.follows() && records.is_some() {
            let warnings = scan.warnings();
            if std::mem::replace(told, warnings.len()) < warnings.len() {
                warnings.iter().for_each(output::warn);
            }
        }
        match records {
            Some(records) if command.is_page() => page.extend(records),
            Some(records) => {
                printer.print(scan, &records)?;
                scans.rotate_left(usize::from(command.follows()));
            }
            None => {
                printer.print(scan, &by_time(std::mem::take(&mut page)))?;
                let progress = scan.progress();
                progress.warnings.iter().for_each(output::warn);
                if progress.skipped != 0 && progress.skipped == progress.scanned {
                    outcome = Err(Error::invalid("The condition could not be tested on any record."));
                }
                scans.pop_front();
            }
        }
    }
    printer.export.and_then(|export| export.warning()).into_iter().for_each(output::warn);
    outcome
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
