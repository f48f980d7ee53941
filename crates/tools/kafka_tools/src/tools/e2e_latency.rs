//! `kafka-e2e-latency`: measures the time from producing a record to consuming it, one record at a time.

use std::time::{Duration, Instant};

use base::error_code::ErrorCode;
use bytes::Bytes;
use client::admin::NewTopic;
use client::{
    Admin, Consumer, ConsumerOptions, ConsumerRecord, ProducerOptions, Record, RecordHeader, Secured,
};

use super::Tool;
use crate::bootstrap_check::reach;
use crate::configuration::{BOOTSTRAP, COMMAND_CONFIG, apply, block_on, properties};
use crate::console::Console;
use crate::failure::{Result, failed, usage};
use crate::flags::{Arguments, Flags, value};

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-e2e-latency",
    about: "Measures the latency from producer to consumer.",
    flags: Flags::of(&[
        BOOTSTRAP,
        value("topic", "String: topic", "REQUIRED: The topic; it is created if it does not exist."),
        value("num-records", "Integer: records", "REQUIRED: Number of records to send."),
        value("producer-acks", "String: acks", "REQUIRED: 1 or all."),
        value("record-size", "Integer: bytes", "REQUIRED: The size of each value."),
        value("record-key-size", "Integer: bytes", "The size of each key. (default: 0)"),
        value("num-headers", "Integer: count", "The number of headers of each record. (default: 0)"),
        value("record-header-key-size", "Integer: bytes", "The size of each header key. (default: 0)"),
        value(
            "record-header-size",
            "Integer: bytes",
            "The size of each header value; -1 for null. (default: 0)",
        ),
        COMMAND_CONFIG,
    ]),
    run,
};

/// The flags that the deprecated positional arguments stand for.
const POSITIONAL: [&str; 6] =
    ["bootstrap-server", "topic", "num-records", "producer-acks", "record-size", "command-config"];

const POLL_TIMEOUT: Duration = Duration::from_secs(60);

/// The sizes of a record's parts.
struct Shape {
    value: usize,
    key: usize,
    headers: usize,
    header_key: usize,
    header_value: Option<usize>,
}

/// Sends each record and waits to receive it. Prints the latency of every thousandth in milliseconds, and a summary at
/// the end.
fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    let arguments = &with_positional_as_flags(arguments, console)?;

    // The topic, the number of records, the acks and the record size are required.
    if let Some(flag) = POSITIONAL[1..5].iter().find(|flag| !arguments.has(flag)) {
        return usage(format!("Missing required argument \"[{flag}]\""));
    }
    let Some(acks @ ("1" | "all")) = arguments.get("producer-acks") else {
        return usage(
            "Invalid value for --producer-acks. Latency testing requires synchronous acknowledgement. Please use '1' or 'all'.",
        );
    };
    let Some(count @ 1..) = arguments.parsed::<i32>("num-records")? else {
        return usage("Value for --num-records must be a positive integer.");
    };
    let shape = Shape::of(arguments)?;

    let (mut producer, mut consumer) =
        (Secured::from(ProducerOptions::new("")), Secured::from(ConsumerOptions::new("")));
    let mut configs = properties(arguments, &["command-config"], &[])?;
    let fixed = [
        ("bootstrap.servers", arguments.get("bootstrap-server")),
        ("acks", Some(acks)),
        ("linger.ms", Some("0")),
    ];
    configs.extend(fixed.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?.to_owned()))));

    // Each property goes to both clients, and counts as known if either knows it.
    apply(&configs, console, |name, value| Ok(producer.set(name, value)? | consumer.set(name, value)?))?;

    let topic = arguments.get("topic").unwrap_or_default();
    block_on(async {
        // `reach` fills in the default servers if none are given, and fails early if all refuse connections. The
        // consumer gets the same servers.
        reach(&mut producer.client, console).await?;
        consumer.client.bootstrap_servers.clone_from(&producer.client.bootstrap_servers);
        let (producer, mut consumer) = (producer.build().await?, consumer.build().await?);
        read_from_end(&mut consumer, topic, console).await?;

        let mut latencies = Vec::new();
        for number in 0..count {
            let record = shape.record(topic, number);
            let (sent, start) = (record.clone(), Instant::now());
            producer.send(record).await?.await?;
            let received = consumer.poll(POLL_TIMEOUT).await?;
            let elapsed = start.elapsed();
            validate(&sent, &received)?;
            if number % 1000 == 0 {
                console.line(format_args!("{number}\t{:?}", elapsed.as_nanos() as f64 / 1e6));
                console.flush();
            }
            latencies.push(elapsed);
        }

        print_results(latencies, console);
        Ok(producer.close().await?)
    })
}

/// Converts positional arguments to flags.
fn with_positional_as_flags(arguments: &Arguments, console: &mut Console) -> Result<Arguments> {
    let words = &arguments.words;
    if words.is_empty() || POSITIONAL[..5].iter().any(|flag| arguments.has(flag)) {
        return Ok(arguments.clone());
    }
    if !(5..=6).contains(&words.len()) {
        return failed(format!(
            "Invalid number of arguments. Expected 5 or 6 positional arguments, but got {}. Usage: bootstrap-server topic \
             num-records producer-acks record-size [optional] command-config",
            words.len()
        ));
    }

    console.line(format_args!(
        "WARNING: Positional argument usage is deprecated and will be removed in Apache Kafka 5.0. Please use named arguments \
         instead: --{}",
        POSITIONAL.join(", --")
    ));
    let mut converted = arguments.clone();
    for (flag, word) in POSITIONAL.iter().zip(words) {
        converted = converted.or(flag, word);
    }
    Ok(converted)
}

impl Shape {
    fn of(arguments: &Arguments) -> Result<Self> {
        let size = |flag: &str, or_else: &str| {
            let size = usize::try_from(arguments.parsed::<i32>(flag)?.unwrap_or(0));
            size.or_else(|_| usage(format!("Value for --{flag} must be a non-negative integer{or_else}.")))
        };
        Ok(Self {
            value: size("record-size", "")?,
            key: size("record-key-size", "")?,
            header_key: size("record-header-key-size", "")?,
            header_value: match arguments.get("record-header-size") {
                Some("-1") => None,
                _ => Some(size("record-header-size", " or -1 for null header value")?),
            },
            headers: size("num-headers", "")?,
        })
    }

    /// Builds the record with this number. Consecutive records differ, so that one is not mistaken for another.
    fn record(&self, topic: &str, number: i32) -> Record {
        let filled = |size| Bytes::from(vec![b'A' + (number % 26) as u8; size]);
        let header = RecordHeader { key: filled(self.header_key), value: self.header_value.map(filled) };
        Record {
            headers: vec![header; self.headers],
            ..Record::new(topic).key(filled(self.key)).value(filled(self.value))
        }
    }
}

/// Assigns all partitions of the topic, which is created if necessary, and waits until their end offsets are known.
async fn read_from_end(consumer: &mut Consumer, topic: &str, console: &mut Console) -> Result<()> {
    let admin = Admin::of(consumer.cluster().clone());
    let described = admin.describe_topics(&[topic.into()]).await?.remove(0);
    if described.is_err_and(|error| error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)) {
        console.line(format_args!("Topic \"{topic}\" does not exist. Will create topic with 1 partition(s) and replication factor = 1"));
        admin
            .create_topics(&[NewTopic::new(topic).partitions(1).replication_factor(1)], false)
            .await?
            .remove(0)?;
    }

    let partitions = consumer.partitions_of(topic).await?;
    consumer.assign(partitions.clone())?;
    consumer.seek_to_end(&[])?;
    for partition in &partitions {
        consumer.position(partition).await?;
    }
    Ok(())
}

fn validate(sent: &Record, received: &[ConsumerRecord]) -> Result<()> {
    let text =
        |bytes: &Option<Bytes>| String::from_utf8_lossy(bytes.as_deref().unwrap_or(b"null")).into_owned();
    let [read] = received else {
        return failed(match received.len() {
            0 => {
                format!("poll() timed out before finding a result (timeout:[{}ms])", POLL_TIMEOUT.as_millis())
            }
            count => format!("Only one result was expected during this test. We found [{count}]"),
        });
    };

    for (part, read, sent) in [("value", &read.value, &sent.value), ("key", &read.key, &sent.key)] {
        if read != sent {
            return failed(format!(
                "The message {part} read [{}] did not match the message {part} sent [{}]",
                text(read),
                text(sent)
            ));
        }
    }
    match read.headers.iter().eq(sent.headers.iter().cloned()) {
        true => Ok(()),
        false => failed("The message headers read did not match the message headers sent"),
    }
}

fn print_results(mut latencies: Vec<Duration>, console: &mut Console) {
    let mean = latencies.iter().sum::<Duration>().as_secs_f64() * 1000.0 / latencies.len() as f64;
    console.line(format_args!("Avg latency: {mean:.4} ms"));
    latencies.sort_unstable();
    let [p50, p99, p999] =
        [500, 990, 999].map(|permille| latencies[latencies.len() * permille / 1000].as_millis());
    console.line(format_args!("Percentiles: 50th = {p50}, 99th = {p99}, 99.9th = {p999}"));
}
