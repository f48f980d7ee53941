//! `kafka-verifiable-consumer`: consumes a topic in a group, and prints assignments, records and commits as
//! JSON events.

use std::collections::HashMap;
use std::time::Duration;

use base::ids::Offset;
use client::{
    Consumer, ConsumerOptions, ConsumerRecord, ListenerFuture, OffsetAndMetadata, RebalanceListener, Secured,
    TopicPartition,
};
use serde_json::{Value, json};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::Tool;
use super::exceptions::java_exception;
use super::verifiable_events::{event, print_event, record_event};
use crate::bootstrap_check::reach;
use crate::configuration::{apply, block_on, print_deprecation, properties, shutdown_signal};
use crate::console::Console;
use crate::failure::{Result, failed};
use crate::flags::commands::Command;
use crate::flags::{Arguments, Flags, required, switch, value};

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-verifiable-consumer",
    about: "Consumes a topic in a group and prints events as JSON.",
    flags: Flags::by_command(&[Command {
        name: "",
        about: "Consumes a topic in a group and prints events as JSON.",
        flags: &[
            required(value("topic", "TOPIC", "The topic to read.")),
            value("group-protocol", "GROUP-PROTOCOL", "classic or consumer. (default: classic)"),
            value(
                "group-remote-assignor",
                "GROUP-REMOTE-ASSIGNOR",
                "The server-side assignor, for the consumer protocol.",
            ),
            required(value("group-id", "GROUP-ID", "The consumer group id.")),
            value("group-instance-id", "GROUP-INSTANCE-ID", "The instance id of a static member."),
            value(
                "max-messages",
                "MAX-MESSAGES",
                "Number of records to consume; -1 for no limit. (default: -1)",
            ),
            value("session-timeout", "TIMEOUT-MS", "The session timeout, for the classic protocol."),
            switch("verbose", "Print an event for each record."),
            switch("enable-autocommit", "Commit periodically instead of after each poll."),
            value(
                "close-timeout",
                "CLOSE-TIMEOUT-MS",
                "How long to wait for the consumer to close. (default: 30000)",
            ),
            value(
                "reset-policy",
                "RESET-POLICY",
                "The offset reset policy: earliest, latest or none. (default: earliest)",
            ),
            value(
                "assignment-strategy",
                "ASSIGNMENT-STRATEGY",
                "The client-side assignor, for the classic protocol.",
            ),
            value("consumer.config", "CONFIG-FILE", "(DEPRECATED: use --command-config) A properties file."),
            value("command-config", "CONFIG-FILE", "A properties file with consumer configs."),
            required(value("bootstrap-server", "HOST1:PORT1[,HOST2:PORT2[...]]", "Bootstrap brokers.")),
        ],
        exclusive: &["bootstrap-server"],
    }]),
    run,
};

/// The logger of Kafka's tool.
const LOGGER: &str = "org.apache.kafka.tools.VerifiableConsumer";

/// Consumes until the limit, an error or a signal, and prints the events. An error while consuming is logged, and does
/// not fail the tool.
fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    // A negative limit means none.
    let max_messages =
        arguments.parsed::<i64>("max-messages")?.and_then(|max_messages| usize::try_from(max_messages).ok());
    let mut options = options(arguments, console)?;
    let close_timeout = Duration::from_millis(arguments.parsed("close-timeout")?.unwrap_or(30_000));
    let (topic, verbose) = (arguments.get("topic").unwrap_or_default(), arguments.has("verbose"));

    block_on(async {
        // `reach` fails within seconds if all bootstrap servers refuse connections, where the client would keep
        // retrying.
        reach(&mut options.client, console).await?;
        let mut consumer = options.build().await?;
        print_event(event("startup_complete", json!({})), console);

        let (sender, mut rebalance_events) = unbounded_channel();
        consumer.on_rebalance(Listener(sender))?;
        consumer.subscribe([topic])?;
        let reading =
            Reading { left: max_messages, verbose, auto_commit: arguments.has("enable-autocommit") };
        let done = reading.run(&mut consumer, &mut rebalance_events, console).await;

        let requested = || event("shutdown_requested", json!({}));

        // `run` returns false if a signal has ended it.
        let interrupted = matches!(done, Ok(false));
        if interrupted {
            print_event(requested(), console);
        }
        if let Err(error) = done {
            console.log(
                "ERROR",
                LOGGER,
                format_args!("Error during processing, terminating consumer process: "),
            );
            console.error(format_args!("{}", java_exception(&error)));
        }

        // A failure to leave the group does not change the result.
        let _ = tokio::time::timeout(close_timeout, consumer.close()).await;
        while let Ok(event) = rebalance_events.try_recv() {
            print_event(event, console);
        }

        print_event(event("shutdown_complete", json!({})), console);
        if !interrupted {
            print_event(requested(), console);
        }
        Ok(())
    })
}

/// Builds the consumer's options. The flags and their defaults win over the config file.
fn options(arguments: &Arguments, console: &mut Console) -> Result<Secured<ConsumerOptions>> {
    if arguments.has("consumer.config") && arguments.has("command-config") {
        return failed("Options --consumer.config and --command-config are mutually exclusive.");
    }
    print_deprecation("consumer.config", arguments, console);

    let protocol = arguments.get("group-protocol").unwrap_or("classic");
    let assignor = match protocol.eq_ignore_ascii_case("consumer") {
        true => ("group.remote.assignor", arguments.get("group-remote-assignor")),
        false => {
            ("partition.assignment.strategy", Some(arguments.get("assignment-strategy").unwrap_or("range")))
        }
    };
    let auto_commit = arguments.has("enable-autocommit").to_string();
    let mut all = properties(arguments, &["consumer.config", "command-config"], &[])?;
    for (name, value) in [
        ("group.protocol", Some(protocol)),
        assignor,
        ("session.timeout.ms", arguments.get("session-timeout")),
        ("group.id", arguments.get("group-id")),
        ("group.instance.id", arguments.get("group-instance-id")),
        ("bootstrap.servers", arguments.get("bootstrap-server")),
        ("enable.auto.commit", Some(auto_commit.as_str())),
        ("auto.offset.reset", Some(arguments.get("reset-policy").unwrap_or("earliest"))),
    ] {
        all.extend(value.map(|value| (name.to_owned(), value.to_owned())));
    }

    let mut options = Secured::from(ConsumerOptions::new(""));
    apply(&all, console, |name, value| options.set(name, value))?;
    Ok(options)
}

/// Emits an event for each assignment and revocation.
struct Listener(UnboundedSender<Value>);

impl RebalanceListener for Listener {
    fn revoked<'a>(
        &'a mut self,
        _: &'a mut Consumer,
        partitions: &'a [TopicPartition],
    ) -> ListenerFuture<'a> {
        drop(self.0.send(event("partitions_revoked", json!({"partitions": list(partitions)}))));
        Box::pin(async { Ok(()) })
    }

    fn assigned<'a>(
        &'a mut self,
        _: &'a mut Consumer,
        partitions: &'a [TopicPartition],
    ) -> ListenerFuture<'a> {
        drop(self.0.send(event("partitions_assigned", json!({"partitions": list(partitions)}))));
        Box::pin(async { Ok(()) })
    }
}

fn list(partitions: &[TopicPartition]) -> Vec<Value> {
    let row =
        |partition: &TopicPartition| json!({"topic": &*partition.topic, "partition": partition.partition.0});
    partitions.iter().map(row).collect()
}

struct Reading {
    /// How many records are still to be read.
    left: Option<usize>,
    verbose: bool,
    auto_commit: bool,
}

impl Reading {
    /// Consumes up to the record limit. Returns false if a signal ends it earlier.
    async fn run(
        mut self,
        consumer: &mut Consumer,
        rebalance_events: &mut UnboundedReceiver<Value>,
        console: &mut Console,
    ) -> client::error::Result<bool> {
        let mut end = std::pin::pin!(shutdown_signal());
        while self.left != Some(0) {
            let records = {
                let mut poll = std::pin::pin!(consumer.poll(std::time::Duration::MAX));
                loop {
                    tokio::select! {
                        biased;
                        Some(event) = rebalance_events.recv() => print_event(event, console),
                        () = &mut end => return Ok(false),
                        records = &mut poll => break records?,
                    }
                }
            };

            let offsets = self.report_records(&records, console);
            if !self.auto_commit {
                let committed =
                    consumer.commit_offsets(offsets.iter().cloned().collect::<HashMap<_, _>>()).await;
                print_event(committed_event(&offsets, committed.err()), console);
            }
        }
        Ok(true)
    }

    /// Prints the events for polled records, and returns the offsets to commit.
    fn report_records(
        &mut self,
        records: &[ConsumerRecord],
        console: &mut Console,
    ) -> Vec<(TopicPartition, OffsetAndMetadata)> {
        let mut partitions: Vec<(TopicPartition, Vec<&ConsumerRecord>)> = Vec::new();
        for record in records {
            let partition = TopicPartition { topic: record.topic.clone(), partition: record.partition };
            match partitions.iter_mut().find(|(known, _)| *known == partition) {
                Some((_, records)) => records.push(record),
                None => partitions.push((partition, vec![record])),
            }
        }

        let (mut summaries, mut offsets) = (Vec::new(), Vec::new());
        for (partition, mut records) in partitions {
            records.truncate(self.left.unwrap_or(usize::MAX));
            let (Some(first), Some(last)) = (records.first(), records.last()) else { continue };
            summaries.push(json!({
                "topic": &*partition.topic, "partition": partition.partition.0, "count": records.len(),
                "minOffset": first.offset.0, "maxOffset": last.offset.0,
            }));
            offsets.push((partition, OffsetAndMetadata::new(Offset(last.offset.0 + 1))));
            if self.verbose {
                records.iter().for_each(|record| print_event(record_event(record), console));
            }
            self.left = self.left.map(|left| left - records.len());
        }

        let consumed = json!({"count": records.len(), "partitions": summaries});
        print_event(event("records_consumed", consumed), console);
        offsets
    }
}

fn committed_event(offsets: &[(TopicPartition, OffsetAndMetadata)], error: Option<client::Error>) -> Value {
    let row = |(partition, committed): &(TopicPartition, OffsetAndMetadata)| json!({"topic": &*partition.topic, "partition": partition.partition.0, "offset": committed.offset.0});
    let mut fields = json!({"offsets": offsets.iter().map(row).collect::<Vec<_>>()});
    if let Some(error) = &error {
        fields["error"] = error.to_string().into();
    }
    fields["success"] = error.is_none().into();
    event("offsets_committed", fields)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_committed_is_told_as_kafka_tells_it() {
        let offsets = [(TopicPartition::new("ver", 1), OffsetAndMetadata::new(Offset(3)))];
        let check = |error, expect: &str| {
            let text = committed_event(&offsets, error).to_string();
            assert_eq!(text.split_once(",\"name\":").unwrap().1, expect);
        };
        let begin = "\"offsets_committed\",\"offsets\":[{\"topic\":\"ver\",\"partition\":1,\"offset\":3}]";
        check(None, &format!("{begin},\"success\":true}}"));
        let error = client::Error::Invalid("no".to_owned());
        check(Some(error), &format!("{begin},\"error\":\"no\",\"success\":false}}"));
    }
}
