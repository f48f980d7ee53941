//! `kafka-console-consumer`: records of topics to standard output.
//!
//! The tool consumes in a group (with a random id by default), or from one manually assigned partition. A consumer
//! error or an expired `--timeout-ms` ends the tool with exit code 0; a record that cannot be formatted is a failure.

use std::collections::BTreeMap;
use std::time::Duration;

use base::ids::Offset;
use client::{
    AutoOffsetReset, Consumer, ConsumerOptions, ConsumerRecord, Error, GroupProtocol, Secured, TopicPartition,
};

use super::Tool;
use super::console_consumer_common::{self as common, Printer};
use crate::bootstrap_check::reach;
use crate::configuration::{BOOTSTRAP, COMMAND_CONFIG, apply, block_on, random_group, shutdown_signal};
use crate::console::Console;
use crate::failure::{Result, failed, usage};
use crate::flags::{Arguments, Flags, deprecated, switch, value};

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-console-consumer",
    about: "Consumes records from topics and prints them to standard output.",
    flags: Flags::of(&[
        BOOTSTRAP,
        common::TOPIC,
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
        common::MAX_MESSAGES,
        common::TIMEOUT,
        value("group", "String: group", "The consumer group id; random by default."),
        value("isolation-level", "String", "read_committed or read_uncommitted. (default: read_uncommitted)"),
        COMMAND_CONFIG,
        common::COMMAND_PROPERTY,
        deprecated(value("consumer.config", "String: file", "A properties file."), "command-config"),
        common::CONSUMER_PROPERTY,
        common::FORMATTER,
        common::FORMATTER_PROPERTY,
        common::FORMATTER_CONFIG,
        common::PROPERTY,
        common::KEY_DESERIALIZER,
        common::VALUE_DESERIALIZER,
        switch("skip-message-on-error", "Skip a record that cannot be printed and continue."),
        common::SYSTEST_EVENTS,
    ]),
    run,
};

/// The logger of Kafka's tool.
const LOGGER: &str = "org.apache.kafka.tools.consumer.ConsoleConsumer";

/// What the tool reads, and how it prints the records.
struct Work {
    source: Source,
    skip_errors: bool,
    printer: Printer,
}

enum Source {
    Topic(String),
    Pattern(String),
    Partition(TopicPartition, StartOffset),
}

/// Where a partition is read from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StartOffset {
    Earliest,
    Latest,
    At(i64),
}

pub(super) fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    check(arguments)?;
    let options = options(arguments, console)?;
    let work = work(arguments, console)?;

    let is_assigned = matches!(work.source, Source::Partition(..));
    if !is_assigned && arguments.has("bootstrap-server") && options.group.protocol == GroupProtocol::Classic {
        console.error(format_args!(
            "The consumer rebalance protocol (KIP-848) is production-ready! Set group.protocol=consumer to try it out. See \
             https://kafka.apache.org/documentation/#consumer_rebalance_protocol"
        ));
    }

    let done = block_on(async { read(options, work, console).await });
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
    common::check_deprecated(arguments, "consumer.config")
}

/// Builds the consumer's options from the tool's defaults, the config file and the flags.
fn options(arguments: &Arguments, console: &mut Console) -> Result<Secured<ConsumerOptions>> {
    let (mut all, group) = common::configs(arguments, "consumer.config")?;
    if group.is_some() && arguments.has("partition") {
        return usage("Options group and partition cannot be specified together.");
    }

    let mut options = Secured::from(ConsumerOptions::new(""));
    options.client.client_id = "console-consumer".to_owned();
    options.group.protocol = GroupProtocol::Classic;
    // A randomly named group does not commit offsets.
    options.group.enable_auto_commit = group.is_some();

    match common::last(&all, "auto.offset.reset") {
        Some(reset) if arguments.has("from-beginning") && reset != "earliest" => {
            return failed(format!(
                "Can't simultaneously specify --from-beginning and 'auto.offset.reset={reset}', please remove one option"
            ));
        }
        None if arguments.has("from-beginning") => options.auto_offset_reset = AutoOffsetReset::Earliest,
        _ => {}
    }

    all.extend(
        arguments.get("isolation-level").map(|level| ("isolation.level".to_owned(), level.to_owned())),
    );
    let group = group.unwrap_or_else(|| random_group("console-consumer"));
    all.push(("group.id".to_owned(), group));
    apply(&all, console, |name, value| options.set(name, value))?;
    Ok(options)
}

fn work(arguments: &Arguments, console: &mut Console) -> Result<Work> {
    let topic = arguments.get("topic").unwrap_or_default();
    let source = match (arguments.parsed("partition")?, arguments.get("include")) {
        (Some(partition), _) => {
            Source::Partition(TopicPartition::new(topic, partition), start_offset(arguments)?)
        }
        (None, Some(pattern)) => Source::Pattern(pattern.to_owned()),
        (None, None) => Source::Topic(topic.to_owned()),
    };
    let printer = Printer::new(LOGGER, arguments, console)?;
    Ok(Work { source, skip_errors: arguments.has("skip-message-on-error"), printer })
}

fn start_offset(arguments: &Arguments) -> Result<StartOffset> {
    let Some(text) = arguments.get("offset") else {
        return Ok(if arguments.has("from-beginning") { StartOffset::Earliest } else { StartOffset::Latest });
    };
    match text.to_lowercase().as_str() {
        "earliest" => Ok(StartOffset::Earliest),
        "latest" => Ok(StartOffset::Latest),
        number => match number.parse::<i64>() {
            Ok(offset) if offset >= 0 => Ok(StartOffset::At(offset)),
            _ => usage(format!(
                "The provided offset value '{text}' is incorrect. Valid values are 'earliest', 'latest', or a \
                 non-negative long."
            )),
        },
    }
}

/// Connects, and prints records until the limit, the timeout or a signal ends it.
async fn read(mut options: Secured<ConsumerOptions>, mut work: Work, console: &mut Console) -> Result<()> {
    // `reach` fails within seconds if all bootstrap servers refuse connections, where the client would keep retrying.
    let connected = work.printer.connect(options.client.api_timeout, console, async |console| {
        reach(&mut options.client, console).await?;
        Ok(options.build().await?)
    });

    // `None` means that connecting has timed out, which has been reported and is no failure.
    let Some(mut consumer) = connected.await? else { return Ok(()) };

    match &work.source {
        Source::Topic(topic) => consumer.subscribe([topic.as_str()])?,
        Source::Pattern(pattern) => consumer.subscribe_pattern(pattern)?,
        Source::Partition(partition, start_offset) => {
            consumer.assign([partition.clone()])?;

            // An empty list seeks in all assigned partitions.
            match start_offset {
                StartOffset::Earliest => consumer.seek_to_beginning(&[])?,
                StartOffset::Latest => consumer.seek_to_end(&[])?,
                StartOffset::At(offset) => consumer.seek(partition, Offset(*offset))?,
            }
        }
    }

    let done = tokio::select! {
        done = print(&mut consumer, &mut work, console) => done,
        () = shutdown_signal() => Ok(()),
    };

    console.flush();
    // A failure to leave the group does not change the result.
    let _ = consumer.close().await;
    work.printer.finish(done, console)
}

async fn print(consumer: &mut Consumer, work: &mut Work, console: &mut Console) -> Result<()> {
    let printer = &mut work.printer;
    while printer.wants_more() {
        let polled = consumer.poll(printer.timeout.unwrap_or(Duration::MAX)).await;
        let Some(records) = printer.polled(polled, console) else { break };
        let mut records = records.into_iter();
        while printer.wants_more()
            && let Some(record) = records.next()
        {
            printer.print((&record, None), work.skip_errors.then_some("skipping"), console)?;
        }
        seek_to_unprinted(consumer, records)?;
        if !printer.flush(console) {
            break;
        }
    }
    Ok(())
}

/// Seeks back to the first unprinted records, so that the group resumes there.
fn seek_to_unprinted(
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
