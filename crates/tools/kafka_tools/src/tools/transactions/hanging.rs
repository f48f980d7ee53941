//! Finds hanging transactions (KIP-664): open in a partition beyond the maximum timeout, and unknown to their
//! coordinator.

use std::collections::BTreeMap;

use base::ids::{NodeId, ProducerId};
use client::admin::ProducerState;
use client::{Admin, TopicPartition};

use super::{print, with_context};
use crate::console::Console;
use crate::failure::{Result, failed};
use crate::flags::Arguments;
use crate::time::now_ms;

/// The default of `transaction.max.timeout.ms`, in minutes.
const MAX_TIMEOUT_MINUTES: i64 = 15;

const FAILURE: &str = "Failed to find hanging transactions";

/// Prints the hanging transactions of a topic or of a broker's partitions.
pub(super) async fn find(admin: &Admin, arguments: &Arguments, console: &mut Console) -> Result<()> {
    let (topic, broker) = (arguments.get("topic"), arguments.parsed("broker-id")?.map(NodeId));
    if topic.is_none() && broker.is_none() {
        return failed(
            "The `find-hanging` command requires either --topic or --broker-id to limit the scope of the search",
        );
    }
    let minutes = arguments.parsed("max-transaction-timeout")?.unwrap_or(MAX_TIMEOUT_MINUTES);
    let index: Option<i32> = arguments.parsed("partition")?;

    let partitions = with_context(admin.partitions_of(topic, broker).await, FAILURE.to_owned())?;
    let asked =
        partitions.into_iter().filter(|partition| index.is_none_or(|index| partition.partition.0 == index));
    let mut open: Vec<(TopicPartition, ProducerState)> = Vec::new();
    for partition in asked {
        let producers = with_context(admin.describe_producers(&partition).await, FAILURE.to_owned())?;
        let late = producers
            .into_iter()
            .filter(|producer| producer.transaction_start.is_some() && minutes_since(producer) >= minutes);
        open.extend(late.map(|producer| (partition.clone(), producer)));
    }
    let hanging = unknown(admin, open).await?;

    let rows = hanging.into_iter().map(|(partition, producer)| {
        vec![
            partition.topic.to_string(),
            partition.partition.to_string(),
            producer.producer_id.to_string(),
            producer.producer_epoch.to_string(),
            producer.coordinator_epoch.to_string(),
            producer.transaction_start.map_or_else(String::new, |start| start.to_string()),
            producer.last_timestamp_ms.to_string(),
            minutes_since(&producer).to_string(),
        ]
    });
    let heads = [
        "Topic",
        "Partition",
        "ProducerId",
        "ProducerEpoch",
        "CoordinatorEpoch",
        "StartOffset",
        "LastTimestamp",
        "Duration(min)",
    ];
    print(&heads, rows, console);
    Ok(())
}

fn minutes_since(producer: &ProducerState) -> i64 {
    (now_ms() - producer.last_timestamp_ms) / 60_000
}

/// Returns the candidates that belong to no transaction known to a coordinator.
async fn unknown(
    admin: &Admin,
    open: Vec<(TopicPartition, ProducerState)>,
) -> Result<Vec<(TopicPartition, ProducerState)>> {
    if open.is_empty() {
        return Ok(open);
    }
    let listed = with_context(admin.list_transactions(None, None).await, FAILURE.to_owned())?;
    let ids: BTreeMap<ProducerId, String> =
        listed.into_iter().map(|listing| (listing.producer_id, listing.transactional_id)).collect();

    let mut hanging = Vec::new();
    for (partition, producer) in open {
        let known = match ids.get(&producer.producer_id) {
            Some(id) => {
                let transaction = with_context(admin.describe_transaction(id).await, FAILURE.to_owned())?;
                transaction.partitions.contains(&partition)
            }
            None => false,
        };
        if !known {
            hanging.push((partition, producer));
        }
    }
    Ok(hanging)
}
