//! `ottla consume`. Without `--group` it commits nothing.

mod format_string;
mod in_group;
mod printer;
mod waiting;

use std::collections::VecDeque;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use client::ConsumerRecord;
use operations::records::export::Export;
use operations::records::{Format, GroupReader, Query, Scan};
use operations::{Error, Position, Result, Session};
use tokio::time::Instant;

use self::format_string::FormatString;
use self::printer::Printer;
use self::waiting::{Deadline, TOPIC_INTERVAL, is_ready, missing_topics};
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
        allow_hyphen_values = true,
        value_parser = position
    )]
    from: Position,
    /// Stop before this position of each partition; like --from
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true, value_parser = position, conflicts_with = "follow")]
    to: Option<Position>,
    /// Read as a member of this consumer group, from its offsets, and commit what was printed
    #[arg(short, short_alias = 'G', long, conflicts_with_all = ["last", "partition", "key", "grep", "filter", "export"])]
    group: Option<String>,
    /// Read the newest COUNT records of each topic
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["from", "count"])]
    last: Option<usize>,
    /// Stop after COUNT records
    #[arg(short = 'n', short_alias = 'c', long, alias = "num")]
    count: Option<usize>,
    /// Wait for new records instead of stopping at the end, and for a topic that does not exist yet
    #[arg(short, long)]
    follow: bool,
    /// Fail if the command has not finished after this time, such as 10s or 5m
    #[arg(long, value_name = "TIME", value_parser = waiting::timeout)]
    timeout: Option<Duration>,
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
    /// Like --proto, for keys
    #[arg(long, value_name = "FILE", conflicts_with = "key_format", hide = !crate::HAS_SERVICES)]
    key_proto: Option<PathBuf>,
    /// Like --message, for keys
    #[arg(long, value_name = "NAME", requires = "key_proto", hide = !crate::HAS_SERVICES)]
    key_message: Option<String>,
    /// Print the key and this text before each value
    #[arg(short = 'K', long, value_name = "TEXT", conflicts_with = "export", value_parser = crate::separator)]
    key_separator: Option<String>,
    #[arg(
        short = 'F',
        long = "format",
        value_name = "STRING",
        help = format_string::HELP,
        allow_hyphen_values = true,
        conflicts_with_all = ["key_separator", "export"]
    )]
    format_string: Option<FormatString>,
    /// Print the lossless format that `ottla produce --file` reads, with the records' schemas
    #[arg(long)]
    export: bool,
}

impl Command {
    /// Builds the query for one topic from the flags, and refuses those that contradict each other.
    fn query(&self, topic: &str) -> Result<Query> {
        if self.from == Position::Newest {
            return Err(Error::invalid(
                "Use --last COUNT for the newest records, or --from end for those that arrive from now on.",
            ));
        }
        if self.from == Position::End && self.to.is_some() {
            return Err(Error::invalid(
                "--to stops among the existing records, and --from end skips them all.",
            ));
        }

        let mut query = Query::default();
        query.end = self.to;
        query.start = if self.last.is_some() { Position::Newest } else { self.from };
        query.limit = self.last.or(self.count);
        query.follow = self.follows();
        query.topic = topic.to_owned();
        query.partitions = self.partition.clone();
        query.key = self.key.clone();
        query.filter = self.filter.clone();
        query.text = self.grep.clone();
        query.formats = [self.key_format, self.value_format];
        query.uncommitted = self.uncommitted;
        query.proto = self.proto.as_deref().map(crate::proto_file::read).transpose()?;
        query.message = self.message.clone();
        query.key_proto = self.key_proto.as_deref().map(crate::proto_file::read).transpose()?;
        query.key_message = self.key_message.clone();
        Ok(query)
    }

    /// The query for a topic that the command has waited for. All records of such a topic are new, so it is read from
    /// the start.
    fn query_of_new_topic(&self, topic: &str) -> Result<Query> {
        let mut query = self.query(topic)?;
        (query.start, query.limit) = (Position::Oldest, self.count);
        Ok(query)
    }

    fn follows(&self) -> bool {
        self.follow || self.from == Position::End
    }

    /// Whether the command reads a bounded number of existing records. Such a page is chosen by timestamp, so it is
    /// collected and printed in that order.
    fn is_page(&self) -> bool {
        (self.last.is_some() || self.count.is_some_and(|count| count <= 10_000)) && !self.follows()
    }
}

/// Parses a position. A timestamp that seems to be in another unit than milliseconds only gets a warning, because
/// reading changes nothing.
fn position(text: &str) -> Result<Position> {
    text.parse().or_else(|error: Error| {
        let Some(Ok(ms)) = text.strip_prefix('@').map(str::parse) else { return Err(error) };
        output::warn(error.message);
        Ok(Position::Time(ms))
    })
}

/// Prints the records of scans.
struct ScanPrinter<'a> {
    printer: Printer<'a>,
    export: Option<Export>,
    /// How many more records may be printed.
    remaining: usize,
}

impl ScanPrinter<'_> {
    fn print(&mut self, scan: &mut Scan, records: &[ConsumerRecord]) -> Result<()> {
        let mut text = String::new();
        for record in records.iter().take(self.remaining) {
            match &mut self.export {
                Some(export) => self.printer.push_line(&mut text, &export.line(scan, record)?),
                None => self.printer.push_record(&mut text, scan.decoder(), record),
            }
        }
        self.remaining = self.remaining.saturating_sub(records.len());
        output::write(text.as_bytes())
    }
}

pub(crate) async fn run(command: Command, session: &Session, output: &Output) -> Result<()> {
    if command.export && command.topics.len() > 1 {
        return Err(Error::invalid("An export has the records of one topic."));
    }
    if command.format_string.is_some() && output.is_json() {
        return Err(Error::invalid("Choose either --format or -o json."));
    }

    let printer = Printer::new(&command, output);
    let limit = command.count.unwrap_or(usize::MAX);
    let deadline = Deadline::after(command.timeout);
    if let Some(group) = &command.group {
        let reader = deadline.limit(join(&command, group, session)).await?;
        return in_group::run(reader, printer, limit, deadline).await;
    }
    let export = command.export.then(|| Export::new(session));
    deadline.limit(scan(&command, session, ScanPrinter { printer, export, remaining: limit })).await
}

async fn join(command: &Command, group: &str, session: &Session) -> Result<GroupReader> {
    let mut query = command.query(&command.topics[0])?;
    let missing = missing_topics(command, session).await?;
    if missing.len() == command.topics.len() && query.start == Position::End {
        query = command.query_of_new_topic(&command.topics[0])?;
    }
    for topic in missing {
        while !is_ready(session, topic).await? {
            tokio::time::sleep(TOPIC_INTERVAL).await;
        }
    }
    GroupReader::join(session, group, &command.topics, &query).await
}

/// Prints the topics without a group. Several topics are read one after the other, or in turns if they are followed.
async fn scan(command: &Command, session: &Session, mut printer: ScanPrinter<'_>) -> Result<()> {
    // Flags that contradict each other are refused before any wait.
    command.query(&command.topics[0])?;
    let mut missing = missing_topics(command, session).await?;

    // Each scan is queued with the trouble that was last reported for it, and the number of its warnings that were printed.
    let mut scans = VecDeque::new();
    for topic in command.topics.iter().filter(|topic| !missing.contains(topic)) {
        scans.push_back((Scan::open(session, command.query(topic)?).await?, None, 0));
    }

    let mut next_topic_check = Instant::now();
    let (mut page, mut outcome) = (Vec::new(), Ok(()));
    loop {
        // Open the awaited topics that have appeared. With nothing else to read, wait for them.
        if !missing.is_empty()
            && printer.remaining > 0
            && (scans.is_empty() || Instant::now() >= next_topic_check)
        {
            tokio::time::sleep_until(next_topic_check).await;
            for topic in std::mem::take(&mut missing) {
                if is_ready(session, topic).await? {
                    scans.push_back((
                        Scan::open(session, command.query_of_new_topic(topic)?).await?,
                        None,
                        0,
                    ));
                } else {
                    missing.push(topic);
                }
            }
            next_topic_check = Instant::now() + TOPIC_INTERVAL;
            if scans.is_empty() {
                continue;
            }
        }

        // A trouble is a reason why a followed topic may deliver no records. It is printed when it changes.
        let Some((scan, trouble, warned_count)) = scans.front_mut() else { break };
        let records = if printer.remaining > 0 { scan.next().await? } else { None };
        let previous_trouble = std::mem::replace(trouble, scan.trouble());
        if previous_trouble != *trouble {
            output::warn(trouble.as_deref().unwrap_or("The topic can be read again."));
        }
        // A followed topic has no end at which its warnings could be printed, so they are printed whenever there are
        // new ones.
        if command.follows() && records.is_some() {
            let warnings = scan.warnings();
            if std::mem::replace(warned_count, warnings.len()) < warnings.len() {
                warnings.iter().for_each(output::warn);
            }
        }

        // A page, a bounded number of existing records, is collected first, and printed in the order of its timestamps
        // when its scan ends.
        match records {
            Some(records) if command.is_page() => page.extend(records),
            Some(records) => {
                printer.print(scan, &records)?;

                // Followed topics take turns, so this scan goes to the back of the queue.
                scans.rotate_left(usize::from(command.follows()));
            }
            None => {
                printer.print(scan, &by_time(std::mem::take(&mut page)))?;
                let progress = scan.progress();
                progress.warnings.iter().for_each(output::warn);

                // A record is skipped if the condition could not be evaluated for it.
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

    // A record is sorted by the highest timestamp up to it in its partition, which never decreases.
    let mut latest_by_partition = std::collections::HashMap::new();
    let mut timed = Vec::with_capacity(records.len());
    for record in records {
        let latest = latest_by_partition.entry(record.partition).or_insert(record.timestamp);
        *latest = record.timestamp.max(*latest);
        timed.push((*latest, record));
    }

    timed.sort_by_key(|(time, _)| *time);
    timed.into_iter().map(|(_, record)| record).collect()
}
