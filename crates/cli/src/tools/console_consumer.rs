//! `kafka-console-consumer`: records of topics to standard output.
//!
//! It reads as a member of a group, one of a random name unless it is told, or a single partition by itself. What cannot be
//! read any more, be it that nothing came for `--timeout-ms`, ends it well; what cannot be printed does not.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::ids::Offset;
use client::{
    AutoOffsetReset, Consumer, ConsumerOptions, ConsumerRecord, Error, GroupProtocol, Secured, TopicPartition,
};
use tokio::time::{Instant, timeout_at};

use super::Tool;
use super::exceptions::printed;
use super::formatter::Formatter;
use crate::configuration::{
    BOOTSTRAP, COMMAND_CONFIG, apply, block_on, properties, random_group, split_property, told_to_end,
};
use crate::console::Console;
use crate::failure::{Failure, Result, failed, usage};
use crate::flags::{Arguments, Flags, deprecated, switch, value};
use crate::reach::reach;

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-console-consumer",
    about: "Consumes records from topics and prints them to standard output.",
    flags: Flags::of(&[
        BOOTSTRAP,
        value("topic", "String: topic", "The topic to read."),
        value(
            "include",
            "String: regex",
            "Read all topics whose whole name matches this regular expression.",
        ),
        value(
            "partition",
            "Integer: partition",
            "Read only this partition, from its end unless --offset is set.",
        ),
        value(
            "offset",
            "String: offset",
            "The start offset in the partition: a number, earliest or latest. (default: latest)",
        ),
        switch(
            "from-beginning",
            "Start at the earliest offset instead of the latest, unless the group has committed offsets.",
        ),
        value("max-messages", "Integer: records", "Exit after this many records."),
        value("timeout-ms", "Long: ms", "Exit if no record arrives for this long."),
        value("group", "String: group", "The consumer group id; random by default."),
        value("isolation-level", "String", "read_committed or read_uncommitted. (default: read_uncommitted)"),
        COMMAND_CONFIG,
        value("command-property", "String: name=value", "A consumer config; overrides --command-config."),
        deprecated(value("consumer.config", "String: file", "A properties file."), "command-config"),
        deprecated(
            value("consumer-property", "String: name=value", "A consumer config."),
            "command-property",
        ),
        value(
            "formatter",
            "String: class",
            "The record formatter: DefaultMessageFormatter, LoggingMessageFormatter, NoOpMessageFormatter; for \
             internal topics OffsetsMessageFormatter, GroupMetadataMessageFormatter, ShareGroupMessageFormatter, \
             TransactionLogMessageFormatter, ShareGroupStateMessageFormatter, RemoteLogMetadataFormatter, \
             HeartbeatFormatter, CheckpointFormatter, OffsetSyncFormatter.",
        ),
        value(
            "formatter-property",
            "String: name=value",
            "A formatter property: print.timestamp, print.key, print.offset, print.epoch, print.partition, \
             print.headers, print.value, key.separator, line.separator, headers.separator, null.literal, \
             key.deserializer, value.deserializer, headers.deserializer.",
        ),
        value("formatter-config", "String: file", "A file with formatter properties."),
        deprecated(value("property", "String: name=value", "A formatter property."), "formatter-property"),
        value(
            "key-deserializer",
            "String: class",
            "The key deserializer: StringDeserializer, LongDeserializer …",
        ),
        value("value-deserializer", "String: class", "The value deserializer; see --key-deserializer."),
        switch("skip-message-on-error", "Skip a record that cannot be printed and continue."),
        switch("enable-systest-events", "Print shutdown_complete on exit."),
    ]),
    run,
};

/// Who speaks in the log of Kafka's tool.
const WHO: &str = "org.apache.kafka.tools.consumer.ConsoleConsumer";

/// How Java names that nothing came.
const TIMED_OUT: &str = "org.apache.kafka.common.errors.TimeoutException";

/// What is read, and for how long.
struct Work {
    source: Source,
    max_messages: Option<u64>,
    timeout: Option<Duration>,
    skip_errors: bool,
    formatter: Formatter,
}

enum Source {
    Topic(String),
    Pattern(String),
    Partition(TopicPartition, Begin),
}

/// Where a partition is read from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Begin {
    Earliest,
    Latest,
    At(i64),
}

pub(super) fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    check(arguments)?;
    let options = options(arguments, console)?;
    let work = work(arguments, console)?;
    let alone = matches!(work.source, Source::Partition(..));
    if !alone && options.group.protocol == GroupProtocol::Classic {
        console.error(format_args!(
            "The consumer rebalance protocol (KIP-848) is production-ready! Set group.protocol=consumer to try it out. See \
             https://kafka.apache.org/documentation/#consumer_rebalance_protocol"
        ));
    }
    let done = block_on(async { read(options, &work, console).await });
    if arguments.has("enable-systest-events") {
        console.line(format_args!("shutdown_complete"));
    }
    done
}

fn check(arguments: &Arguments) -> Result<()> {
    if arguments.has("topic") == arguments.has("include") {
        return usage("Exactly one of the following arguments is required: [topic], [include]");
    }
    if arguments.has("partition") {
        if !arguments.has("topic") {
            return usage("The topic is required when partition is specified.");
        }
        if arguments.has("from-beginning") && arguments.has("offset") {
            return usage("Options from-beginning and offset cannot be specified together.");
        }
    } else if arguments.has("offset") {
        return usage("The partition is required when offset is specified.");
    }
    for (old, new) in [
        ("consumer-property", "command-property"),
        ("consumer.config", "command-config"),
        ("property", "formatter-property"),
    ] {
        if arguments.has(old) && arguments.has(new) {
            return usage(format!("Options --{old} and --{new} cannot be specified together."));
        }
    }
    Ok(())
}

fn options(arguments: &Arguments, console: &mut Console) -> Result<Secured<ConsumerOptions>> {
    let files = properties(arguments, &["consumer.config", "command-config"], &[])?;
    let single = properties(arguments, &[], &["consumer-property", "command-property"])?;
    let given = |all: &[(String, String)], name: &str| {
        all.iter().rfind(|(known, _)| known == name).map(|(_, value)| value.clone())
    };
    let groups =
        [arguments.get("group").map(str::to_owned), given(&files, "group.id"), given(&single, "group.id")];
    let groups: BTreeSet<String> = groups.into_iter().flatten().collect();
    if groups.len() > 1 {
        let groups: Vec<_> = groups.iter().map(|group| format!("'{group}'")).collect();
        return usage(format!(
            "The group ids provided in different places (directly using '--group', via '--consumer-property', or via \
             '--consumer.config') do not match. Detected group ids: {}",
            groups.join(", ")
        ));
    }
    if !groups.is_empty() && arguments.has("partition") {
        return usage("Options group and partition cannot be specified together.");
    }
    let mut options = Secured::from(ConsumerOptions::new(""));
    options.client.client_id = "console-consumer".to_owned();
    options.group.protocol = GroupProtocol::Classic;
    // A group that nobody knows needs no offsets.
    options.group.enable_auto_commit = !groups.is_empty();
    let mut all = [files, single].concat();
    match given(&all, "auto.offset.reset") {
        Some(reset) if arguments.has("from-beginning") && reset != "earliest" => {
            return failed(format!(
                "Can't simultaneously specify --from-beginning and 'auto.offset.reset={reset}', please remove one option"
            ));
        }
        None if arguments.has("from-beginning") => options.auto_offset_reset = AutoOffsetReset::Earliest,
        _ => {}
    }
    for (flag, name) in [("bootstrap-server", "bootstrap.servers"), ("isolation-level", "isolation.level")] {
        all.extend(arguments.get(flag).map(|value| (name.to_owned(), value.to_owned())));
    }
    let group = groups.into_iter().next().unwrap_or_else(|| random_group("console-consumer"));
    all.push(("group.id".to_owned(), group));
    apply(&all, console, |name, value| options.set(name, value))?;
    Ok(options)
}

fn work(arguments: &Arguments, console: &mut Console) -> Result<Work> {
    let topic = arguments.get("topic").unwrap_or_default();
    let source = match (arguments.parsed("partition")?, arguments.get("include")) {
        (Some(partition), _) => Source::Partition(TopicPartition::new(topic, partition), begin(arguments)?),
        (None, Some(pattern)) => Source::Pattern(pattern.to_owned()),
        (None, None) => Source::Topic(topic.to_owned()),
    };
    let timeout_ms = arguments.parsed::<i64>("timeout-ms")?.and_then(|ms| u64::try_from(ms).ok());
    Ok(Work {
        source,
        max_messages: arguments.parsed::<i64>("max-messages")?.and_then(|count| u64::try_from(count).ok()),
        timeout: timeout_ms.map(Duration::from_millis),
        skip_errors: arguments.has("skip-message-on-error"),
        formatter: formatter(arguments, console)?,
    })
}

fn begin(arguments: &Arguments) -> Result<Begin> {
    let Some(text) = arguments.get("offset") else {
        return Ok(if arguments.has("from-beginning") { Begin::Earliest } else { Begin::Latest });
    };
    match text.to_lowercase().as_str() {
        "earliest" => Ok(Begin::Earliest),
        "latest" => Ok(Begin::Latest),
        number => match number.parse::<i64>() {
            Ok(offset) if offset >= 0 => Ok(Begin::At(offset)),
            _ => usage(format!(
                "The provided offset value '{text}' is incorrect. Valid values are 'earliest', 'latest', or a \
                 non-negative long."
            )),
        },
    }
}

fn formatter(arguments: &Arguments, console: &mut Console) -> Result<Formatter> {
    let mut formatting = properties(arguments, &["formatter-config"], &[])?;
    for flag in ["key", "value"] {
        let class = arguments.get(&format!("{flag}-deserializer"));
        formatting.extend(class.map(|class| (format!("{flag}.deserializer"), class.to_owned())));
    }
    for flag in ["property", "formatter-property"] {
        formatting.extend(arguments.each(flag).map(split_property).collect::<Result<Vec<_>>>()?);
    }
    let class = arguments.get("formatter").unwrap_or("DefaultMessageFormatter");
    Formatter::new(class, &formatting, console)
}

async fn read(mut options: Secured<ConsumerOptions>, work: &Work, console: &mut Console) -> Result<()> {
    // Who waits for records only for so long waits no longer for a cluster.
    let longest = Instant::now() + work.timeout.unwrap_or(options.client.api_timeout * 2);
    let connecting = async {
        reach(&mut options.client, console).await?;
        Result::Ok(options.build().await?)
    };
    let Ok(consumer) = timeout_at(longest, connecting).await else {
        say_terminating(TIMED_OUT, console);
        console.error(format_args!("Processed a total of 0 messages"));
        return Ok(());
    };
    let mut consumer = consumer?;
    match &work.source {
        Source::Topic(topic) => consumer.subscribe([topic.as_str()])?,
        Source::Pattern(pattern) => consumer.subscribe_pattern(pattern)?,
        Source::Partition(partition, begin) => {
            consumer.assign([partition.clone()])?;
            match begin {
                Begin::Earliest => consumer.seek_to_beginning(&[])?,
                Begin::Latest => consumer.seek_to_end(&[])?,
                Begin::At(offset) => consumer.seek(partition, Offset(*offset))?,
            }
        }
    }
    let mut count = 0;
    let done = tokio::select! {
        done = print(&mut consumer, work, &mut count, console) => done,
        () = told_to_end() => Ok(()),
    };
    console.flush();
    // What is wrong with the group now is no news to anybody.
    let _ = consumer.close().await;
    console.error(format_args!("Processed a total of {count} messages"));
    if let Err(Failure::Error(text)) = done {
        console.log("ERROR", WHO, format_args!("Unknown error when running consumer: "));
        console.error(format_args!("{text}"));
        return Err(Failure::Said);
    }
    done
}

async fn print(consumer: &mut Consumer, work: &Work, count: &mut u64, console: &mut Console) -> Result<()> {
    let left = |count: u64| work.max_messages.is_none_or(|most| count < most);
    while left(*count) {
        let records = match consumer.poll(work.timeout.unwrap_or(Duration::MAX)).await {
            Ok(records) if records.is_empty() => Err(TIMED_OUT.to_owned()),
            Ok(records) => Ok(records),
            Err(error) => Err(printed(&error)),
        };
        let records = match records {
            Ok(records) => records,
            Err(text) => {
                say_terminating(&text, console);
                return Ok(());
            }
        };
        let mut records = records.into_iter();
        while let Some(record) = left(*count).then(|| records.next()).flatten() {
            *count += 1;
            print_record(&record, work, console)?;
        }
        console.flush();
        give_back(consumer, records)?;
        if console.is_closed() {
            console.error(format_args!("Unable to write to standard out, closing consumer."));
            return Ok(());
        }
    }
    Ok(())
}

fn say_terminating(why: &str, console: &mut Console) {
    console.log("ERROR", WHO, format_args!("Error processing message, terminating consumer process: "));
    console.error(format_args!("{why}"));
}

/// The group goes on with the first records that were not printed.
fn give_back(
    consumer: &mut Consumer,
    records: impl Iterator<Item = ConsumerRecord>,
) -> std::result::Result<(), Error> {
    let mut first = BTreeMap::new();
    for record in records {
        let partition = TopicPartition { topic: record.topic, partition: record.partition };
        first.entry(partition).or_insert(record.offset);
    }
    first.iter().try_for_each(|(partition, offset)| consumer.seek(partition, *offset))
}

fn print_record(record: &ConsumerRecord, work: &Work, console: &mut Console) -> Result<()> {
    let mut text = Vec::new();
    let done = work.formatter.append(record, &mut text);
    console.data(&text);
    match done {
        Err(Failure::Error(error)) if work.skip_errors => {
            console.log("ERROR", WHO, format_args!("Error processing message, skipping this message: "));
            console.error(format_args!("{error}"));
            Ok(())
        }
        done => done,
    }
}
