//! `kafka-verifiable-share-consumer`: consumes a topic in a share group, and prints what it receives and acknowledges as JSON.

use std::collections::HashMap;
use std::time::Duration;

use base::ids::Offset;
use client::admin::{ConfigChange, ResourceType};
use client::share::{AcknowledgeType, Acknowledged};
use client::{Admin, Secured, ShareConsumer, ShareConsumerOptions, ShareRecord};
use serde_json::{Value, json};
use tokio::sync::mpsc::UnboundedReceiver;

use super::Tool;
use super::exceptions::java_exception;
use super::verifiable_events::{event, print_event, record_event};
use crate::bootstrap_check::reach;
use crate::configuration::{apply, block_on, properties, shutdown_signal};
use crate::console::Console;
use crate::failure::{Result, failed};
use crate::flags::commands::Command;
use crate::flags::{Arguments, Flags, required, switch, value};

const ABOUT: &str = "Consumes a topic in a share group and prints events as JSON.";

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-verifiable-share-consumer",
    about: ABOUT,
    flags: Flags::by_command(&[Command {
        name: "",
        about: ABOUT,
        flags: &[
            required(value("topic", "TOPIC", "The topic to read.")),
            required(value("group-id", "GROUP-ID", "The share group id.")),
            value(
                "max-messages",
                "MAX-MESSAGES",
                "Exit after this many acknowledged records; -1 for no limit. (default: -1)",
            ),
            switch("verbose", "Print an event for each record."),
            value("ack-pattern", "ACK-PATTERN", "A cycle of accept, release, reject and renew, by offset."),
            value(
                "acknowledgement-mode",
                "ACKNOWLEDGEMENT-MODE",
                "auto acknowledges with the next poll; sync and async commit. (default: auto)",
            ),
            value(
                "offset-reset-strategy",
                "OFFSET-RESET-STRATEGY",
                "Sets the group's share.auto.offset.reset: earliest or latest.",
            ),
            value("command-config", "CONFIG-FILE", "A properties file with share consumer configs."),
            required(value("bootstrap-server", "HOST1:PORT1[,HOST2:PORT2[...]]", "Bootstrap brokers.")),
        ],
        exclusive: &["bootstrap-server"],
    }]),
    run,
};

/// The logger of Kafka's tool.
const LOGGER: &str = "org.apache.kafka.tools.VerifiableShareConsumer";

#[derive(Clone, Copy)]
enum Commit {
    Auto,
    Sync,
    Async,
}

struct Reading<'a> {
    arguments: &'a Arguments,
    commit: Commit,
    /// How many records are still to be acknowledged.
    left: Option<usize>,
    results: UnboundedReceiver<Acknowledged>,
    /// A record gets the entry at its offset modulo the length, and the next entry after each renewal.
    pattern: Vec<AcknowledgeType>,
    renewals: HashMap<(i32, i64), usize>,
}

/// Consumes until the limit, an error or a signal, and prints the events. An error while consuming is logged, and does
/// not fail the tool.
fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    // `left` is the number of records still to be acknowledged. A negative limit means none.
    let left = arguments.parsed::<i64>("max-messages")?.and_then(|limit| usize::try_from(limit).ok());
    let commit = match arguments.get("acknowledgement-mode").unwrap_or("auto").to_lowercase().as_str() {
        "auto" => Commit::Auto,
        "sync" => Commit::Sync,
        "async" => Commit::Async,
        other => return failed(format!("--acknowledgement-mode must be auto, sync or async, not {other}")),
    };

    let mut configs = properties(arguments, &["command-config"], &[])?;
    for (flag, name) in [("group-id", "group.id"), ("bootstrap-server", "bootstrap.servers")] {
        configs.extend(arguments.get(flag).map(|value| (name.to_owned(), value.to_owned())));
    }
    let pattern = ack_pattern(arguments)?;

    // A pattern needs explicit acknowledgements. One of only renewals would never finish a record.
    if !pattern.is_empty() {
        if matches!(commit, Commit::Auto) || pattern.iter().all(|entry| *entry == AcknowledgeType::Renew) {
            return failed(
                "--ack-pattern needs --acknowledgement-mode sync or async, and an entry other than renew",
            );
        }
        configs.extend([("share.acknowledgement.mode".to_owned(), "explicit".to_owned())]);
    }
    let mut options = Secured::from(ShareConsumerOptions::new("", ""));
    apply(&configs, console, |name, value| options.set(name, value))?;

    block_on(async {
        // `reach` fails within seconds if all bootstrap servers refuse connections, where the client would keep
        // retrying.
        reach(&mut options.client, console).await?;
        let mut consumer = options.build().await?;
        print_event(event("startup_complete", json!({})), console);

        let mut reading = Reading {
            arguments,
            commit,
            left,
            pattern,
            renewals: HashMap::new(),
            results: consumer.acknowledgement_results(),
        };
        let done = tokio::select! {
            done = reading.run(&mut consumer, console) => done,
            () = shutdown_signal() => Ok(()),
        };

        if let Err(error) = done {
            console.log(
                "ERROR",
                LOGGER,
                format_args!("Error during processing, terminating share consumer process: "),
            );
            console.error(format_args!("{}", java_exception(&error)));
        }

        // Failed acknowledgements are reported as events.
        let _ = consumer.close().await;
        reading.report_results(console);
        print_event(event("shutdown_complete", json!({})), console);
        Ok(())
    })
}

fn ack_pattern(arguments: &Arguments) -> Result<Vec<AcknowledgeType>> {
    let entries = arguments.get("ack-pattern").unwrap_or_default().split_terminator(',');
    let parse = |entry: &str| match entry.trim().to_lowercase().as_str() {
        "accept" => Ok(AcknowledgeType::Accept),
        "release" => Ok(AcknowledgeType::Release),
        "reject" => Ok(AcknowledgeType::Reject),
        "renew" => Ok(AcknowledgeType::Renew),
        other => failed(format!("--ack-pattern takes accept, release, reject and renew, not {other}")),
    };
    entries.map(parse).collect()
}

impl Reading<'_> {
    /// Sets the group's offset reset strategy if one is given, and then consumes and acknowledges up to the limit.
    async fn run(
        &mut self,
        consumer: &mut ShareConsumer,
        console: &mut Console,
    ) -> client::error::Result<()> {
        if let Some(strategy) = self.arguments.get("offset-reset-strategy").filter(|text| !text.is_empty()) {
            let (group, strategy) =
                (self.arguments.get("group-id").unwrap_or_default(), strategy.to_lowercase());
            let change = ("share.auto.offset.reset".to_owned(), ConfigChange::Set(strategy.clone()));
            Admin::of(consumer.cluster().clone()).alter_config(ResourceType::Group, group, &[change]).await?;
            print_event(
                event("offset_reset_strategy_set", json!({"offsetResetStrategy": strategy})),
                console,
            );
        }

        consumer.subscribe(self.arguments.get("topic"))?;
        while self.left != Some(0) {
            let records = tokio::select! {
                biased;
                Some(result) = self.results.recv() => {
                    self.report(&result, console);
                    continue;
                }
                records = consumer.poll(Duration::MAX) => records?,
            };
            self.report_results(console);
            self.report_records(&records, console);

            // A record's offset chooses its entry of the pattern. A renewed record is polled again, and then takes the
            // next entry.
            for record in records.iter().filter(|_| !self.pattern.is_empty()) {
                let key = (record.partition.0, record.offset.0);
                let renewals = self.renewals.remove(&key).unwrap_or(0);
                let outcome = self.pattern[(record.offset.0 as usize + renewals) % self.pattern.len()];
                if outcome == AcknowledgeType::Renew {
                    self.renewals.insert(key, renewals + 1);
                }
                consumer.acknowledge(record, outcome)?;
            }

            // The results of a commit arrive through `self.results`, so the returned ones are dropped.
            match self.commit {
                Commit::Auto => {}
                Commit::Sync => drop(consumer.commit().await),
                Commit::Async => consumer.commit_async(),
            }
        }
        Ok(())
    }

    fn report_records(&self, records: &[ShareRecord], console: &mut Console) {
        if self.arguments.has("verbose") {
            records.iter().for_each(|record| print_event(record_event(record), console));
        }
        let partitions = records
            .chunk_by(|record, next| (&record.topic, record.partition) == (&next.topic, next.partition))
            .map(|records| {
                let offsets: Vec<_> = records.iter().map(|record| record.offset).collect();
                summary(&records[0].topic, records[0].partition.0, &offsets)
            });
        print_event(
            event(
                "records_consumed",
                json!({"count": records.len(), "partitions": partitions.collect::<Vec<_>>()}),
            ),
            console,
        );
    }

    fn report_results(&mut self, console: &mut Console) {
        while let Ok(result) = self.results.try_recv() {
            self.report(&result, console);
        }
    }

    fn report(&mut self, acknowledged: &Acknowledged, console: &mut Console) {
        let Acknowledged { partition, offsets, result, .. } = acknowledged;
        let partitions = [summary(&partition.topic, partition.partition.0, offsets)];
        let mut fields = json!({"count": offsets.len(), "partitions": partitions, "success": result.is_ok()});
        match result {
            Ok(()) => self.left = self.left.map(|left| left.saturating_sub(offsets.len())),
            Err(error) => fields["error"] = error.to_string().into(),
        }
        print_event(event("offsets_acknowledged", fields), console);
    }
}

fn summary(topic: &str, partition: i32, offsets: &[Offset]) -> Value {
    let offsets: Vec<i64> = offsets.iter().map(|offset| offset.0).collect();
    json!({"topic": topic, "partition": partition, "count": offsets.len(), "offsets": offsets})
}
