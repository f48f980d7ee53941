//! `kafka-transactions`: lists and describes transactions, finds those that hang, and aborts them.

mod hanging;

use base::ids::Offset;
use client::admin::ProducerState;
use client::{Admin, TopicPartition};

use super::Tool;
use super::table::tabbed;
use crate::configuration::{BOOTSTRAP, COMMAND_CONFIG, block_on, client_options};
use crate::console::Console;
use crate::failure::{Failure, Result, failed};
use crate::flags::commands::Command;
use crate::flags::{Arguments, Flag, Flags, required, value};
use crate::time::now_ms;

const TOPIC: Flag = value("topic", "TOPIC", "The topic.");
const PARTITION: Flag = value("partition", "PARTITION", "The partition's number.");
const BROKER: Flag = value("broker-id", "BROKER_ID", "Only partitions of this broker.");

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-transactions",
    about: "Lists and describes transactions, and finds and aborts hanging ones.",
    flags: Flags::by_command(&[
        Command {
            name: "list",
            about: "Lists transactional ids.",
            flags: &[
                BOOTSTRAP,
                COMMAND_CONFIG,
                value(
                    "duration-filter",
                    "DURATION_FILTER",
                    "Only transactions running longer than this, in ms.",
                ),
                value(
                    "transactional-id-pattern",
                    "TRANSACTIONAL_ID_PATTERN",
                    "Only ids that this regular expression matches.",
                ),
            ],
            exclusive: &[],
        },
        Command {
            name: "describe",
            about: "Shows the state of a transactional id.",
            flags: &[
                BOOTSTRAP,
                COMMAND_CONFIG,
                required(value("transactional-id", "TRANSACTIONAL_ID", "The transactional id.")),
            ],
            exclusive: &[],
        },
        Command {
            name: "describe-producers",
            about: "Shows the producer state of a partition.",
            flags: &[BOOTSTRAP, COMMAND_CONFIG, BROKER, required(TOPIC), required(PARTITION)],
            exclusive: &[],
        },
        Command {
            name: "abort",
            about: "Aborts a hanging transaction in one partition.",
            flags: &[
                BOOTSTRAP,
                COMMAND_CONFIG,
                required(TOPIC),
                required(PARTITION),
                value("start-offset", "START_OFFSET", "The first offset of the transaction."),
                value("producer-id", "PRODUCER_ID", "For old brokers: the producer id."),
                value("producer-epoch", "PRODUCER_EPOCH", "For old brokers: the producer epoch."),
                value("coordinator-epoch", "COORDINATOR_EPOCH", "For old brokers: the coordinator epoch."),
            ],
            exclusive: &[],
        },
        Command {
            name: "find-hanging",
            about: "Finds hanging transactions, which their coordinator no longer tracks.",
            flags: &[
                BOOTSTRAP,
                COMMAND_CONFIG,
                BROKER,
                value(
                    "max-transaction-timeout",
                    "MAX_TRANSACTION_TIMEOUT",
                    "The maximum transaction timeout, in minutes. (default: 15)",
                ),
                TOPIC,
                PARTITION,
            ],
            exclusive: &[],
        },
        Command {
            name: "forceTerminateTransaction",
            about: "Aborts the open transaction of a transactional id, and fences its producer.",
            flags: &[
                BOOTSTRAP,
                COMMAND_CONFIG,
                required(value("transactionalId", "TRANSACTIONALID", "The transactional id.")),
            ],
            exclusive: &[],
        },
    ]),
    run,
};

fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    let options = client_options(arguments, console)?;
    block_on(async {
        let admin = crate::bootstrap_check::connect(options, console).await?;
        match arguments.command.as_deref().unwrap_or_default() {
            "list" => list(&admin, arguments, console).await,
            "describe" => describe(&admin, arguments, console).await,
            "describe-producers" => describe_producers(&admin, arguments, console).await,
            "abort" => abort(&admin, arguments).await,
            "find-hanging" => hanging::find(&admin, arguments, console).await,
            _ => {
                let id = arguments.get("transactionalId").unwrap_or_default();
                let ended = admin.terminate_transaction(id).await;
                with_context(ended, format!("Failed to force terminate transactional-id `{id}`"))
            }
        }
    })
}

async fn list(admin: &Admin, arguments: &Arguments, console: &mut Console) -> Result<()> {
    let longer_than_ms = arguments.parsed::<i64>("duration-filter")?;
    let pattern = arguments.get("transactional-id-pattern");
    let listed = admin.list_transactions(longer_than_ms, pattern).await;
    let rows = with_context(listed, "Failed to list transactions".to_owned())?.into_iter().map(|listing| {
        vec![
            listing.transactional_id,
            listing.coordinator.to_string(),
            listing.producer_id.to_string(),
            listing.state,
        ]
    });
    print(&["TransactionalId", "Coordinator", "ProducerId", "TransactionState"], rows, console);
    Ok(())
}

/// Prints the state of one transactional id, as its coordinator knows it.
async fn describe(admin: &Admin, arguments: &Arguments, console: &mut Console) -> Result<()> {
    let id = arguments.get("transactional-id").unwrap_or_default();
    let failure = format!("Failed to describe transaction state of transactional-id `{id}`");
    let known = with_context(admin.describe_transaction(id).await, failure)?;
    let since = |began: i64| (now_ms() - began).to_string();
    let partitions: Vec<String> = known.partitions.iter().map(ToString::to_string).collect();

    let row = vec![
        known.coordinator.to_string(),
        id.to_owned(),
        known.producer_id.to_string(),
        known.producer_epoch.to_string(),
        known.state,
        known.timeout_ms.to_string(),
        known.started_at_ms.map_or_else(none, |began| began.to_string()),
        known.started_at_ms.map_or_else(none, since),
        partitions.join(","),
    ];
    let heads = [
        "CoordinatorId",
        "TransactionalId",
        "ProducerId",
        "ProducerEpoch",
        "TransactionState",
        "TransactionTimeoutMs",
        "CurrentTransactionStartTimeMs",
        "TransactionDurationMs",
        "TopicPartitions",
    ];
    print(&heads, [row], console);
    Ok(())
}

async fn describe_producers(admin: &Admin, arguments: &Arguments, console: &mut Console) -> Result<()> {
    let partition = partition(arguments)?;
    let producers = admin.describe_producers(&partition).await;
    let failure = format!("Failed to describe producers for partition {partition}");
    let known = |number: i64| if number < 0 { none() } else { number.to_string() };

    let rows = with_context(producers, failure)?.into_iter().map(|producer| {
        vec![
            producer.producer_id.to_string(),
            producer.producer_epoch.to_string(),
            known(producer.coordinator_epoch.into()),
            producer.last_sequence.to_string(),
            producer.last_timestamp_ms.to_string(),
            producer.transaction_start.map_or_else(none, |start| start.to_string()),
        ]
    });
    let heads = [
        "ProducerId",
        "ProducerEpoch",
        "LatestCoordinatorEpoch",
        "LastSequence",
        "LastTimestamp",
        "CurrentTransactionStartOffset",
    ];
    print(&heads, rows, console);
    Ok(())
}

async fn abort(admin: &Admin, arguments: &Arguments) -> Result<()> {
    let partition = partition(arguments)?;
    let failure = format!("Failed to abort transaction in partition {partition}");
    let producer = match arguments.parsed::<i64>("start-offset")? {
        Some(start) => {
            let producers = with_context(admin.describe_producers(&partition).await, failure.clone())?;
            let found =
                producers.into_iter().find(|producer| producer.transaction_start == Some(Offset(start)));
            match found {
                Some(found) => found,
                None => {
                    return failed(format!(
                        "Could not find any open transactions starting at offset {start} on partition {partition}"
                    ));
                }
            }
        }
        None => named_producer(arguments)?,
    };
    with_context(admin.abort_transaction(&partition, producer).await, failure)
}

/// Builds the producer state from the flags, all of which are required.
fn named_producer(arguments: &Arguments) -> Result<ProducerState> {
    let numbers =
        ["producer-id", "producer-epoch", "coordinator-epoch"].map(|name| arguments.parsed::<i64>(name));
    let [Some(id), Some(epoch), Some(coordinator_epoch)] =
        [numbers[0].clone()?, numbers[1].clone()?, numbers[2].clone()?]
    else {
        return failed(
            "The transaction to abort must be identified either with --start-offset (for brokers on 3.0 or above) or \
             with --producer-id, --producer-epoch, and --coordinator-epoch (for older brokers)",
        );
    };
    Ok(ProducerState {
        producer_id: base::ids::ProducerId(id),
        producer_epoch: base::ids::ProducerEpoch(i16::try_from(epoch).unwrap_or(i16::MAX)),
        coordinator_epoch: i32::try_from(coordinator_epoch).unwrap_or(i32::MAX),
        last_sequence: -1,
        last_timestamp_ms: -1,
        transaction_start: None,
    })
}

fn partition(arguments: &Arguments) -> Result<TopicPartition> {
    let topic = arguments.get("topic").unwrap_or_default();
    Ok(TopicPartition::new(topic, arguments.parsed("partition")?.unwrap_or_default()))
}

/// Prefixes an error with the description of the failed operation.
fn with_context<T>(result: client::error::Result<T>, failure: String) -> Result<T> {
    result.map_err(|error| Failure::Error(format!("{failure}: {error}")))
}

/// The placeholder for an absent value.
fn none() -> String {
    "None".to_owned()
}

fn print(heads: &[&str], rows: impl IntoIterator<Item = Vec<String>>, console: &mut Console) {
    tabbed(heads, rows).iter().for_each(|line| console.line(format_args!("{line}")));
}
