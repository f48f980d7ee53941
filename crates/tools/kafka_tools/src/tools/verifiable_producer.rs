//! `kafka-verifiable-producer`: produces consecutive numbers, and prints each result as a JSON event.

use std::sync::Arc;
use std::time::{Duration, Instant};

use client::{Producer, ProducerOptions, Record, RecordMetadata, Secured};
use serde_json::json;
use tokio::sync::mpsc;

use super::Tool;
use super::exceptions::class;
use super::verifiable_events::{event, print_event};
use crate::bootstrap_check::reach;
use crate::configuration::{apply, block_on, print_deprecation, properties, shutdown_signal};
use crate::console::Console;
use crate::failure::{Result, failed};
use crate::flags::commands::Command;
use crate::flags::{Arguments, Flags, required, value};

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-verifiable-producer",
    about: "Produces increasing numbers and prints the acknowledgements as JSON.",
    flags: Flags::by_command(&[Command {
        name: "",
        about: "Produces increasing numbers and prints the acknowledgements as JSON.",
        flags: &[
            required(value("topic", "TOPIC", "The topic to produce to.")),
            value(
                "max-messages",
                "MAX-MESSAGES",
                "Number of records to produce; -1 for no limit. (default: -1)",
            ),
            value(
                "throughput",
                "THROUGHPUT",
                "Approximate records per second; -1 for no limit. (default: -1)",
            ),
            value("acks", "ACKS", "Required acknowledgements: 0, 1 or -1. (default: -1)"),
            value("producer.config", "CONFIG-FILE", "(DEPRECATED: use --command-config) A properties file."),
            value(
                "message-create-time",
                "CREATE-TIME",
                "The timestamp of the first record, in ms since the epoch.",
            ),
            value("value-prefix", "VALUE-PREFIX", "A number to prefix each value with, separated by a dot."),
            value("repeating-keys", "REPEATING-KEYS", "Keys cycle from 0 up to this number, exclusive."),
            value("command-config", "CONFIG-FILE", "A properties file with producer configs."),
            value("bootstrap-server", "HOST1:PORT1[,HOST2:PORT2[...]]", "Bootstrap brokers."),
        ],
        exclusive: &["bootstrap-server"],
    }]),
    run,
};

struct Work {
    topic: Arc<str>,
    records: u64,
    throughput: i64,
    prefix: Option<i64>,
    keys: Option<u64>,
    create_time: Option<i64>,
}

/// The result of sending a record.
struct Sent {
    key: Option<String>,
    value: String,
    result: client::error::Result<RecordMetadata>,
}

fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    let work = Work {
        topic: arguments.get("topic").unwrap_or_default().into(),
        records: arguments
            .parsed::<i64>("max-messages")?
            .map_or(u64::MAX, |most| most.try_into().unwrap_or(u64::MAX)),
        throughput: arguments.parsed("throughput")?.unwrap_or(-1),
        prefix: arguments.parsed("value-prefix")?,
        keys: arguments.parsed("repeating-keys")?,
        create_time: arguments.parsed("message-create-time")?.filter(|time| *time != -1),
    };
    let mut options = options(arguments, console)?;
    block_on(async {
        reach(&mut options.client, console).await?;
        produce(options.build().await?, work, console).await
    })
}

fn options(arguments: &Arguments, console: &mut Console) -> Result<Secured<ProducerOptions>> {
    if arguments.has("producer.config") && arguments.has("command-config") {
        return failed("Options --producer.config and --command-config are mutually exclusive.");
    }
    print_deprecation("producer.config", arguments, console);

    let setting = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    let mut all = vec![
        setting("bootstrap.servers", arguments.get("bootstrap-server").unwrap_or_default()),
        setting("acks", arguments.get("acks").unwrap_or("-1")),
        // No retries, so that every failure is reported.
        setting("retries", "0"),
    ];
    all.extend(properties(arguments, &["producer.config", "command-config"], &[])?);
    let mut options = Secured::from(ProducerOptions::new(""));
    apply(&all, console, |name, value| options.set(name, value))?;
    Ok(options)
}

/// Sends the numbers until all are sent or a signal arrives, and prints each result and then the totals.
async fn produce(producer: Producer, mut work: Work, console: &mut Console) -> Result<()> {
    print_event(event("startup_complete", json!({})), console);
    let start = Instant::now();
    let (report, mut reports) = mpsc::unbounded_channel();
    let (mut sent, mut acked) = (0, 0);
    let mut end = std::pin::pin!(shutdown_signal());

    'send: while sent < work.records {
        let key = work.keys.map(|keys| (sent % keys.max(1)).to_string());
        let value = work.prefix.map_or_else(|| sent.to_string(), |prefix| format!("{prefix}.{sent}"));
        let mut record = Record::new(work.topic.clone()).value(value.clone());
        record.key = key.clone().map(Into::into);
        record.timestamp = work.create_time;

        // As in Kafka's tool, each record adds the whole time since the start, and not that since the previous record.
        if let Some(time) = &mut work.create_time {
            *time += i64::try_from(start.elapsed().as_millis()).unwrap_or(0);
        }

        sent += 1;
        let sender = report.clone();
        let (kept_key, kept_value) = (key.clone(), value.clone());
        let on_delivery = move |result| drop(sender.send(Sent { key, value, result }));
        if let Err(error) = producer.send_then(record, on_delivery).await {
            let refused = Sent { key: kept_key, value: kept_value, result: Err(error) };
            report_result(refused, &work.topic, &mut acked, console);
        }

        // Results are printed while the next record is not yet due. A throughput of zero or less means no limit.
        let due = match u32::try_from(work.throughput) {
            Ok(throughput) if throughput > 0 => {
                start + Duration::from_secs_f64(sent as f64 / f64::from(throughput))
            }
            _ => start,
        };
        loop {
            tokio::select! {
                biased;
                () = &mut end => break 'send,
                Some(sent) = reports.recv() => report_result(sent, &work.topic, &mut acked, console),
                () = tokio::time::sleep_until(due.into()) => break,
            }
        }
    }

    // Closing delivers the records in flight. The channel ends once their callbacks and this last sender are dropped.
    let closed = producer.close().await;
    drop(report);
    while let Some(sent) = reports.recv().await {
        report_result(sent, &work.topic, &mut acked, console);
    }

    print_event(event("shutdown_complete", json!({})), console);
    let average = 1000.0 * (acked as f64 / start.elapsed().as_millis().max(1) as f64);
    let total = json!({
        "sent": sent, "acked": acked, "target_throughput": work.throughput, "avg_throughput": average,
    });
    print_event(event("tool_data", total), console);
    Ok(closed?)
}

fn report_result(sent: Sent, topic: &str, acked: &mut u64, console: &mut Console) {
    let (key, value) = (sent.key, sent.value);
    let event = match sent.result {
        Ok(metadata) => {
            *acked += 1;
            let (offset, partition) = (metadata.offset.0, metadata.partition.partition.0);
            let fields =
                json!({"key": key, "value": value, "offset": offset, "topic": topic, "partition": partition});
            event("producer_send_success", fields)
        }
        Err(error) => {
            let (exception, message) = (format!("class {}", class(&error)), error.to_string());
            let fields = json!({"topic": topic, "key": key, "value": value, "exception": exception, "message": message});
            event("producer_send_error", fields)
        }
    };
    print_event(event, console);
}
