//! Aborts the transactions that a stop has missed.
//!
//! A reversal can truncate the marker of a transaction whose records lie below the log start offset. A replica whose
//! log start offset was behind the leader's then takes that transaction for open, so each new leader checks.

use protocol::messages::describe_producers_request::{DescribeProducersRequest, TopicRequest};
use protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};

use super::partition::Partition;
use crate::error::{Error, Result};
use crate::mirror::Mirror;

const RETRY_MS: i64 = 20;

pub(super) async fn run(mirror: &Mirror) {
    loop {
        let view = mirror.view();
        let mut partitions = mirror.partitions.all();
        partitions.retain(|partition| {
            partition.stored.stopped_at.is_some()
                && partition.topic.truncation.is_some()
                && !partition.is_ready()
        });
        for partition in &partitions {
            match abort(mirror, partition).await {
                Ok(()) => partition.set_ready(true),
                Err(error) => mirror.partitions.retry(&mirror.local, partition, error),
            }
        }
        let wait_ms = if partitions.is_empty() { 60_000 } else { RETRY_MS * partitions.len() as i64 };
        mirror.wait_for_change(&view, wait_ms).await;
    }
}

/// Aborts each open transaction of the partition that began before mirroring stopped.
async fn abort(mirror: &Mirror, partition: &Partition) -> Result<()> {
    let channel = mirror.local.own_channel()?;
    let (name, index) = &partition.key;
    let topics = vec![TopicRequest { name: name.clone(), partition_indexes: vec![*index] }];
    let mut response = channel.call(DescribeProducersRequest { topics }).await?;
    let described =
        response.topics.pop().and_then(|mut topic| topic.partitions.pop()).ok_or(Error::MISSING)?;
    Error::check(described.error_code, None)?;

    // A producer without an open transaction has start offset -1, which is outside this range.
    let before_stop = 0..partition.stored.stopped_at.unwrap_or(0);
    for producer in described
        .active_producers
        .iter()
        .filter(|producer| before_stop.contains(&producer.current_txn_start_offset))
    {
        // A false `transaction_result` is an abort. A producer that has had no marker yet has coordinator epoch -1,
        // for which 0 is used.
        let markers = vec![WritableTxnMarker {
            producer_id: producer.producer_id,
            producer_epoch: producer.producer_epoch as i16,
            transaction_result: false,
            topics: vec![WritableTxnMarkerTopic { name: name.clone(), partition_indexes: vec![*index] }],
            coordinator_epoch: producer.coordinator_epoch.max(0),
            ..Default::default()
        }];
        let topics = channel
            .call(WriteTxnMarkersRequest { markers })
            .await?
            .markers
            .into_iter()
            .flat_map(|marker| marker.topics);
        topics
            .flat_map(|topic| topic.partitions)
            .try_for_each(|result| Error::check(result.error_code, None))?;
    }
    Ok(())
}
