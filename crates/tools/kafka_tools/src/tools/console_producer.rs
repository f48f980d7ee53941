//! `kafka-console-producer`: lines of standard input become records.

use std::sync::Arc;
use std::time::Duration;

use base::sync::Mutex;
use client::{Producer, ProducerOptions, Secured};

use super::Tool;
use super::exceptions::java_exception;
use super::line_reader::LineReader;
use super::schema_console::{Encoder, Schemas, format_of};
use crate::bootstrap_check::reach;
use crate::configuration::{BOOTSTRAP, COMMAND_CONFIG, apply, block_on, properties, split_property};
use crate::console::Console;
use crate::failure::{Failure, Result, failed, usage};
use crate::flags::{Arguments, Flag, Flags, Takes, deprecated, required, switch, value};

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-console-producer",
    about: "Reads lines from standard input and writes each as a record to a topic.",
    flags: Flags::of(&[
        BOOTSTRAP,
        deprecated(value("broker-list", "String: host:port,…", "Bootstrap brokers."), "bootstrap-server"),
        required(value("topic", "String: topic", "The topic to produce to.")),
        COMMAND_CONFIG,
        value("command-property", "String: name=value", "A producer config; overrides --command-config."),
        deprecated(value("producer.config", "String: file", "A properties file."), "command-config"),
        deprecated(
            value("producer-property", "String: name=value", "A producer config."),
            "command-property",
        ),
        switch("sync", "Wait for each record's acknowledgement before the next is sent."),
        Flag {
            takes: Takes::Optional("String: codec"),
            ..switch("compression-codec", "none, gzip, snappy, lz4 or zstd; gzip if given without a value.")
        },
        value("batch-size", "Integer: bytes", "Batch size in bytes. (default: 16384)"),
        value("message-send-max-retries", "Integer", "Maximum retries of a batch. (default: 3)"),
        value("retry-backoff-ms", "Long: ms", "Backoff before a retry. (default: 100)"),
        value("timeout", "Long: ms", "How long a batch waits for more records. (default: 1000)"),
        value("request-required-acks", "String: acks", "0, 1, or -1 for all in-sync replicas. (default: -1)"),
        value("request-timeout-ms", "Integer: ms", "Timeout of a produce request. (default: 1500)"),
        value("metadata-expiry-ms", "Long: ms", "Maximum age of cached metadata. (default: 300000)"),
        value(
            "max-block-ms",
            "Long: ms",
            "How long a send blocks for buffer memory and metadata. (default: 60000)",
        ),
        value("max-memory-bytes", "Long: bytes", "Buffer memory for unsent records. (default: 33554432)"),
        deprecated(
            value("max-partition-memory-bytes", "Integer: bytes", "Batch size in bytes."),
            "batch-size",
        ),
        value(
            "socket-buffer-size",
            "Integer: bytes",
            "Accepted for compatibility; the operating system's default is used.",
        ),
        value("line-reader", "String: class", "Only org.apache.kafka.tools.LineMessageReader."),
        value(
            "reader-property",
            "String: name=value",
            "A line reader property: parse.key, key.separator, parse.headers, headers.delimiter, headers.separator, \
             headers.key.separator, null.marker, ignore.error.",
        ),
        value("reader-config", "String: file", "A file with formatter properties."),
        deprecated(value("property", "String: name=value", "A line reader property."), "reader-property"),
    ]),
    run,
};

/// Kafka's name of the only line reader there is.
const LINE_READER: &str = "LineMessageReader";

/// Checks the flags, and sends each line of standard input as a record.
pub(super) fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    for (new, old) in [
        ("reader-property", "property"),
        ("command-property", "producer-property"),
        ("command-config", "producer.config"),
    ] {
        if arguments.has(new) && arguments.has(old) {
            return usage(format!("Options --{new} and --{old} cannot be specified together."));
        }
    }

    let topic = arguments.get("topic").unwrap_or_default();

    // `format_of` recognizes the line readers that encode with a schema.
    if let Some(class) = arguments
        .get("line-reader")
        .filter(|class| !class.ends_with(LINE_READER) && format_of(class).is_none())
    {
        return failed(format!("The line reader {class} is not supported; there is only {LINE_READER}."));
    }

    let mut reading = properties(arguments, &["reader-config"], &[])?;
    for flag in ["property", "reader-property"] {
        reading.extend(arguments.each(flag).map(split_property).collect::<Result<Vec<_>>>()?);
    }
    let mut reader = LineReader::new(topic, &reading)?;
    let encoder = match arguments.get("line-reader").and_then(format_of) {
        Some(kind) => Schemas::new(&reading)?.encoder(kind, topic)?,
        None => Encoder::default(),
    };

    let mut options = options(arguments, console)?;
    block_on(async {
        // `reach` fails within seconds if all bootstrap servers refuse connections, where the client would keep
        // retrying.
        reach(&mut options.client, console).await?;
        let producer = options.build().await?;
        let sent = send_lines(&producer, &mut reader, &encoder, arguments.has("sync"), console).await;
        producer.close().await?;
        sent
    })
}

/// Builds the producer's options. Flags win over the given properties, and those over the tool's defaults.
fn options(arguments: &Arguments, console: &mut Console) -> Result<Secured<ProducerOptions>> {
    let mut options = Secured::from(ProducerOptions::new(""));
    options.retries = 3;
    options.linger = Duration::from_millis(1000);
    options.client.client_id = "console-producer".to_owned();

    let mut all = properties(
        arguments,
        &["producer.config", "command-config"],
        &["producer-property", "command-property"],
    )?;
    let flags = [
        ("broker-list", "bootstrap.servers"),
        ("bootstrap-server", "bootstrap.servers"),
        ("batch-size", "batch.size"),
        ("max-partition-memory-bytes", "batch.size"),
        ("message-send-max-retries", "retries"),
        ("retry-backoff-ms", "retry.backoff.ms"),
        ("timeout", "linger.ms"),
        ("request-required-acks", "acks"),
        ("request-timeout-ms", "request.timeout.ms"),
        ("metadata-expiry-ms", "metadata.max.age.ms"),
        ("max-block-ms", "max.block.ms"),
        ("max-memory-bytes", "buffer.memory"),
    ];
    for (flag, name) in flags {
        all.extend(arguments.get(flag).map(|value| (name.to_owned(), value.to_owned())));
    }
    if arguments.has("compression-codec") {
        let codec = arguments.get("compression-codec").unwrap_or("gzip");
        all.push(("compression.type".to_owned(), codec.to_owned()));
    }

    apply(&all, console, |name, value| options.set(name, value))?;
    Ok(options)
}

/// Sends the lines until the input ends. With `sync`, each record is awaited, and a failed one ends the tool.
/// Otherwise failed records are only printed.
async fn send_lines(
    producer: &Producer,
    reader: &mut LineReader,
    encoder: &Encoder,
    sync: bool,
    console: &mut Console,
) -> Result<()> {
    let failures = Failures::default();
    loop {
        failures.print(console);
        console.prompt(">");
        let line = console.read_line().map_err(|error| Failure::Error(format!("standard input: {error}")))?;
        let Some(line) = line else { break };
        let record = encoder.encode(reader.record(line)?)?;
        if sync {
            producer.send(record).await?.await?;
            continue;
        }

        // The description is made now, because the producer takes the record.
        let topic = &record.topic;
        let key = record.key.as_ref().map_or("null".to_owned(), |key| format!("{} bytes", key.len()));
        let value_bytes = record.value.as_ref().map_or(0, |value| value.len());
        let what = format!("topic {topic} with key: {key}, value: {value_bytes} bytes");
        let refused = what.clone();
        let delivery_failures = failures.clone();
        let delivered = move |result: client::error::Result<_>| {
            if let Err(error) = result {
                delivery_failures.add(what, &error);
            }
        };
        if let Err(error) = producer.send_then(record, delivered).await {
            failures.add(refused, &error);
        }
    }

    producer.flush().await;
    failures.print(console);
    Ok(())
}

/// Send errors that are not printed yet. As in Kafka, they change the exit code only with `--sync`.
#[derive(Clone, Default)]
struct Failures(Arc<Mutex<Vec<(String, String)>>>);

impl Failures {
    fn add(&self, what: String, error: &client::Error) {
        self.0.lock().push((what, java_exception(error)));
    }

    /// Prints and clears the pending errors.
    fn print(&self, console: &mut Console) {
        let failures = std::mem::take(&mut *self.0.lock());
        for (what, error) in failures {
            let logger = "org.apache.kafka.clients.producer.internals.ErrorLoggingCallback";
            console.log("ERROR", logger, format_args!("Error when sending message to {what} with error:"));
            console.error(format_args!("{error}"));
        }
    }
}
