//! What the console consumer and the console share consumer have in common.

use std::collections::BTreeSet;
use std::time::Duration;

use client::ConsumerRecord;

use super::formatter::Formatter;
use crate::configuration::{properties, split_property};
use crate::console::Console;
use crate::failure::{Failure, Result, usage};
use crate::flags::{Arguments, Flag, deprecated, switch, value};

pub(super) const TOPIC: Flag = value("topic", "String: topic", "The topic to read.");
pub(super) const MAX_MESSAGES: Flag =
    value("max-messages", "Integer: records", "Exit after this many records.");
pub(super) const TIMEOUT: Flag = value("timeout-ms", "Long: ms", "Exit if no record arrives for this long.");
pub(super) const COMMAND_PROPERTY: Flag =
    value("command-property", "String: name=value", "A consumer config; overrides --command-config.");
pub(super) const CONSUMER_PROPERTY: Flag =
    deprecated(value("consumer-property", "String: name=value", "A consumer config."), "command-property");
pub(super) const FORMATTER: Flag = value(
    "formatter",
    "String: class",
    "The record formatter: DefaultMessageFormatter, LoggingMessageFormatter, NoOpMessageFormatter; for internal topics \
     OffsetsMessageFormatter, GroupMetadataMessageFormatter, ShareGroupMessageFormatter, TransactionLogMessageFormatter, \
     ShareGroupStateMessageFormatter, RemoteLogMetadataFormatter, HeartbeatFormatter, CheckpointFormatter, OffsetSyncFormatter.",
);
pub(super) const FORMATTER_PROPERTY: Flag = value(
    "formatter-property",
    "String: name=value",
    "A formatter property: print.timestamp, print.key, print.offset, print.delivery, print.epoch, print.partition, \
     print.headers, print.value, key.separator, line.separator, headers.separator, null.literal, key.deserializer, \
     value.deserializer, headers.deserializer.",
);
pub(super) const FORMATTER_CONFIG: Flag =
    value("formatter-config", "String: file", "A file with formatter properties.");
pub(super) const PROPERTY: Flag =
    deprecated(value("property", "String: name=value", "A formatter property."), "formatter-property");
pub(super) const KEY_DESERIALIZER: Flag = value(
    "key-deserializer",
    "String: class",
    "The key deserializer: StringDeserializer, LongDeserializer …",
);
pub(super) const VALUE_DESERIALIZER: Flag =
    value("value-deserializer", "String: class", "The value deserializer; see --key-deserializer.");
pub(super) const SYSTEST_EVENTS: Flag = switch("enable-systest-events", "Print shutdown_complete on exit.");

/// Java's exception for a timeout.
pub(super) const TIMED_OUT: &str = "org.apache.kafka.common.errors.TimeoutException";

/// Client configs in the order in which they apply.
pub(super) type Configs = Vec<(String, String)>;

/// Refuses a deprecated flag together with its replacement. `config_flag` is the tool's deprecated name of
/// `--command-config`.
pub(super) fn check_deprecated(arguments: &Arguments, config_flag: &str) -> Result<()> {
    for (old, new) in [
        ("consumer-property", "command-property"),
        (config_flag, "command-config"),
        ("property", "formatter-property"),
    ] {
        if arguments.has(old) && arguments.has(new) {
            return usage(format!("Options --{old} and --{new} cannot be specified together."));
        }
    }
    Ok(())
}

/// The client configs, and the group id if any source names one.
pub(super) fn configs(arguments: &Arguments, config_flag: &str) -> Result<(Configs, Option<String>)> {
    let files = properties(arguments, &[config_flag, "command-config"], &[])?;
    let single = properties(arguments, &[], &["consumer-property", "command-property"])?;

    let groups = [arguments.get("group"), last(&files, "group.id"), last(&single, "group.id")];
    let groups: BTreeSet<&str> = groups.into_iter().flatten().collect();
    if groups.len() > 1 {
        let groups: Vec<_> = groups.iter().map(|group| format!("'{group}'")).collect();
        return usage(format!(
            "The group ids provided in different places (directly using '--group', via '--consumer-property', or via \
             '--{config_flag}') do not match. Detected group ids: {}",
            groups.join(", ")
        ));
    }

    let group = groups.first().map(|group| (*group).to_owned());
    let mut all = [files, single].concat();
    all.extend(
        arguments.get("bootstrap-server").map(|servers| ("bootstrap.servers".to_owned(), servers.to_owned())),
    );
    Ok((all, group))
}

/// Returns the last value of a config, which is the one that applies.
pub(super) fn last<'a>(configs: &'a Configs, name: &str) -> Option<&'a str> {
    configs.iter().rfind(|(known, _)| known == name).map(|(_, value)| value.as_str())
}

/// Prints records until a limit is reached, and reports the end.
pub(super) struct Printer {
    /// The logger of Kafka's tool.
    logger: &'static str,
    formatter: Formatter,
    max_messages: Option<u64>,
    pub(super) timeout: Option<Duration>,
    count: u64,
}

impl Printer {
    pub(super) fn new(logger: &'static str, arguments: &Arguments, console: &mut Console) -> Result<Self> {
        let limit =
            |flag| Result::Ok(arguments.parsed::<i64>(flag)?.and_then(|limit| u64::try_from(limit).ok()));
        let (timeout, max_messages) =
            (limit("timeout-ms")?.map(Duration::from_millis), limit("max-messages")?);
        Ok(Self { logger, formatter: formatter(arguments, console)?, max_messages, timeout, count: 0 })
    }

    pub(super) fn wants_more(&self) -> bool {
        self.max_messages.is_none_or(|limit| self.count < limit)
    }

    /// Connects, but waits no longer for the cluster than for a record. A timeout is reported, and returns `None`.
    pub(super) async fn connect<T>(
        &self,
        api_timeout: Duration,
        console: &mut Console,
        connect: impl AsyncFnOnce(&mut Console) -> Result<T>,
    ) -> Result<Option<T>> {
        match tokio::time::timeout(self.timeout.unwrap_or(api_timeout * 2), connect(console)).await {
            Ok(consumer) => consumer.map(Some),
            Err(_) => {
                self.log_terminating(TIMED_OUT, console);
                self.finish(Ok(()), console).map(|()| None)
            }
        }
    }

    /// Returns the records of a poll. A failed or empty poll is reported, and returns `None`.
    pub(super) fn polled<T>(
        &self,
        records: client::error::Result<Vec<T>>,
        console: &mut Console,
    ) -> Option<Vec<T>> {
        match records {
            Ok(records) if !records.is_empty() => return Some(records),
            Ok(_) => self.log_terminating(TIMED_OUT, console),
            Err(error) => self.log_terminating(&super::exceptions::java_exception(&error), console),
        }
        None
    }

    /// Prints a record, and returns whether it was printed. A record that cannot be formatted is an error, unless
    /// `on_error` names what happens to it instead, such as `skipping`.
    pub(super) fn print(
        &mut self,
        (record, delivery_count): (&ConsumerRecord, Option<i16>),
        on_error: Option<&str>,
        console: &mut Console,
    ) -> Result<bool> {
        self.count += 1;
        let mut text = Vec::new();
        let done = self.formatter.append(record, delivery_count, &mut text);
        console.data(&text);
        match (done, on_error) {
            (Err(Failure::Error(error)), Some(action)) => {
                self.log(&format!("Error processing message, {action} this message: "), &error, console);
                Ok(false)
            }
            (done, _) => done.map(|()| true),
        }
    }

    /// Flushes the output. Returns false, after reporting it, if standard output is closed.
    pub(super) fn flush(&self, console: &mut Console) -> bool {
        console.flush();
        if console.is_closed() {
            console.error(format_args!("Unable to write to standard out, closing consumer."));
        }
        !console.is_closed()
    }

    pub(super) fn finish(&self, done: Result<()>, console: &mut Console) -> Result<()> {
        console.error(format_args!("Processed a total of {} messages", self.count));
        if let Err(Failure::Error(text)) = done {
            self.log("Unknown error when running consumer: ", &text, console);
            return Err(Failure::Said);
        }
        done
    }

    fn log_terminating(&self, cause: &str, console: &mut Console) {
        self.log("Error processing message, terminating consumer process: ", cause, console);
    }

    fn log(&self, message: &str, cause: &str, console: &mut Console) {
        console.log("ERROR", self.logger, format_args!("{message}"));
        console.error(format_args!("{cause}"));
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
