//! `kafka-replica-verification`: reads the same records from all replicas of partitions and compares them.
//!
//! ```text
//!  each round: fetch from every replica ─► compare the batches that all have ─► advance the offset
//! ```
//! Invariant: a partition's offset advances only past batches that were compared.

use std::collections::BTreeMap;
use std::time::Duration;

use base::ids::{NodeId, Offset, PartitionIndex, TopicId};
use bytes::Bytes;
use client::{Admin, OffsetSpec, TopicPartition};
use protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic, ReplicaState};
use protocol::messages::fetch_response::FetchResponse;
use tokio::time::Instant;
use wire::batch::Batches;

use super::Tool;
use super::topic_filter::TopicFilter;
use crate::bootstrap_check::connect;
use crate::configuration::{BOOTSTRAP, COMMAND_CONFIG, block_on, client_options, shutdown_signal};
use crate::console::Console;
use crate::failure::{Result, failed};
use crate::flags::{Arguments, Flags, deprecated, value};
use crate::time;

/// The replica id of Kafka's debugging consumer, which may fetch from any replica up to the log end offset.
const DEBUGGING_REPLICA_ID: i32 = -2;

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-replica-verification",
    about: "Checks that the replicas of topics hold identical data.",
    flags: Flags::of(&[
        BOOTSTRAP,
        deprecated(value("broker-list", "String: host:port,…", "Bootstrap brokers."), "bootstrap-server"),
        COMMAND_CONFIG,
        value("fetch-size", "Integer: bytes", "Maximum bytes per fetch. (default: 1048576)"),
        value("max-wait-ms", "Integer: ms", "How long a request waits for records. (default: 1000)"),
        value("report-interval-ms", "Long: ms", "Interval between progress reports. (default: 30000)"),
        value(
            "time",
            "Long: timestamp/-1(latest)/-2(earliest)",
            "The timestamp to start from. (default: -1)",
        ),
        value("topics-include", "String: regex", "The topics to compare. (default: .*)"),
    ]),
    run,
};

/// A partition and the offset up to which it is verified.
struct Partition {
    topic_id: TopicId,
    replicas: Vec<NodeId>,
    offset: Offset,
    lag: i64,
}

/// The records and the high watermark that each replica returned.
type Responses = BTreeMap<NodeId, (Bytes, i64)>;

/// Compares the replicas until a signal arrives. Differences are printed at once, and the largest lag at intervals.
fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    let topics = TopicFilter::new(arguments.get("topics-include").unwrap_or(".*"))?;
    let fetch_size: i32 = arguments.parsed("fetch-size")?.unwrap_or(1 << 20);
    let max_wait_ms: i32 = arguments.parsed("max-wait-ms")?.unwrap_or(1000);
    let interval = Duration::from_millis(arguments.parsed("report-interval-ms")?.unwrap_or(30_000));
    let spec = match arguments.parsed("time")?.unwrap_or(-1) {
        -1 => OffsetSpec::Latest,
        -2 => OffsetSpec::Earliest,
        timestamp => OffsetSpec::Timestamp(timestamp),
    };

    let options = client_options(arguments, console)?;
    block_on(async {
        let admin = connect(options, console).await?;
        let mut partitions = partitions(&admin, &topics, spec).await?;
        if partitions.is_empty() {
            return failed("No topics found: --topics-include leaves out all of them, or there are none");
        }

        console.line(format_args!("{}: verification process is started", now()));
        let compare = async {
            let mut reported = Instant::now();
            loop {
                for (name, difference) in round(&admin, &mut partitions, fetch_size, max_wait_ms).await {
                    console.line(format_args!("{}: partition {name}{difference}", now()));
                }
                if reported.elapsed() >= interval {
                    reported = Instant::now();
                    let slowest = partitions.iter().max_by_key(|(_, partition)| partition.lag);
                    let (name, partition) = slowest.expect("there are some");
                    let (lag, offset, count) = (partition.lag, partition.offset, partitions.len());
                    console.line(format_args!(
                        "{}: max lag is {lag} for partition {name} at offset {offset} among {count} partitions",
                        now()
                    ));
                }
                console.flush();
            }
        };

        tokio::select! {
            () = compare => {}
            () = shutdown_signal() => {}
        }
        Ok(())
    })
}

fn now() -> String {
    time::format(time::now_ms(), "yyyy-MM-dd HH:mm:ss,SSS")
}

async fn partitions(
    admin: &Admin,
    topics: &TopicFilter,
    spec: OffsetSpec,
) -> Result<BTreeMap<TopicPartition, Partition>> {
    let mut found = BTreeMap::new();
    for topic in admin.cluster().ask_metadata(None, false).await?.topics {
        let name = topic.name.unwrap_or_default();
        for row in topic.partitions.into_iter().filter(|_| topics.allows(&name)) {
            let partition = Partition {
                topic_id: TopicId(topic.topic_id),
                replicas: row.replica_nodes.into_iter().map(NodeId).collect(),
                offset: Offset::ZERO,
                lag: 0,
            };
            found.insert(TopicPartition::new(name.as_str(), row.partition_index), partition);
        }
    }

    let asked: Vec<_> = found.keys().map(|name| (name.clone(), spec)).collect();
    for (name, listed) in admin.list_offsets(&asked).await? {
        if let Some(partition) = found.get_mut(&name) {
            partition.offset = listed?.offset.max(Offset::ZERO);
        }
    }
    Ok(found)
}

/// Runs one round over all partitions, and returns the differences.
async fn round(
    admin: &Admin,
    partitions: &mut BTreeMap<TopicPartition, Partition>,
    fetch_size: i32,
    max_wait_ms: i32,
) -> Vec<(TopicPartition, String)> {
    let mut nodes: Vec<NodeId> =
        partitions.values().flat_map(|partition| partition.replicas.iter().copied()).collect();
    nodes.sort();
    nodes.dedup();

    let mut responses: BTreeMap<TopicPartition, Responses> = BTreeMap::new();
    for node in nodes {
        let request = request(partitions, node, fetch_size, max_wait_ms);
        match admin.cluster().call(node, &request).await {
            Ok(response) => collect_responses(node, response, partitions, &mut responses),
            // Skip this broker's replicas in this round; it may recover.
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }

    // A partition is compared only in a round in which all its replicas have responded.
    let mut differences = Vec::new();
    for (name, partition) in partitions {
        let Some(responses) = responses.get(name).filter(|found| found.len() == partition.replicas.len())
        else {
            continue;
        };
        let (next, difference) = compare(partition.offset, responses);
        let end = responses.values().map(|(_, high_watermark)| *high_watermark).max().unwrap_or_default();
        (partition.offset, partition.lag) = (next, (end - next.0).max(0));
        differences.extend(difference.map(|difference| (name.clone(), difference)));
    }
    differences
}

/// Builds the fetch of all partitions that have a replica on `node`.
fn request(
    partitions: &BTreeMap<TopicPartition, Partition>,
    node: NodeId,
    fetch_size: i32,
    max_wait_ms: i32,
) -> FetchRequest {
    let mut topics: Vec<FetchTopic> = Vec::new();
    for (name, partition) in partitions.iter().filter(|(_, partition)| partition.replicas.contains(&node)) {
        if topics.last().is_none_or(|topic| topic.topic != *name.topic) {
            let (topic, topic_id) = (name.topic.to_string(), partition.topic_id.0);
            topics.push(FetchTopic { topic, topic_id, ..FetchTopic::default() });
        }
        let topic = topics.last_mut().expect("it was added");

        // The values of -1 say that the epochs and the log start offset are unknown, so the broker checks none of
        // them.
        topic.partitions.push(FetchPartition {
            partition: name.partition.0,
            current_leader_epoch: -1,
            last_fetched_epoch: -1,
            fetch_offset: partition.offset.0,
            log_start_offset: -1,
            partition_max_bytes: fetch_size,
            ..FetchPartition::default()
        });
    }

    // The debugging replica id lets a follower answer too. A session epoch of -1 asks for no fetch session.
    FetchRequest {
        replica_id: DEBUGGING_REPLICA_ID,
        replica_state: ReplicaState { replica_id: DEBUGGING_REPLICA_ID, replica_epoch: -1 },
        max_wait_ms,
        min_bytes: 1,
        max_bytes: i32::MAX,
        session_epoch: -1,
        topics,
        ..FetchRequest::default()
    }
}

fn collect_responses(
    node: NodeId,
    response: FetchResponse,
    partitions: &BTreeMap<TopicPartition, Partition>,
    responses: &mut BTreeMap<TopicPartition, Responses>,
) {
    for topic in response.responses {
        for row in topic.partitions {
            let index = PartitionIndex(row.partition_index);
            let name = partitions.iter().find(|(name, partition)| {
                let is_topic = partition.topic_id.0 == topic.topic_id || *name.topic == topic.topic;
                is_topic && name.partition == index
            });
            let Some((name, _)) = name.filter(|_| row.error_code.is_none()) else { continue };
            let records = row.records.map(|records| records.to_bytes()).transpose();
            if let Ok(records) = records {
                let answer = (records.unwrap_or_default(), row.high_watermark);
                responses.entry(name.clone()).or_default().insert(node, answer);
            }
        }
    }
}

/// Compares the batches that all replicas have from `offset` on. Returns the next offset and the first
/// difference.
fn compare(offset: Offset, responses: &Responses) -> (Offset, Option<String>) {
    let mut batches: Vec<_> = responses
        .iter()
        .map(|(node, (records, _))| (node, Batches::new(records).map_while(|batch| batch.ok())))
        .collect();
    let mut next = offset;
    loop {
        let mut first = None;
        for (node, replica_batches) in &mut batches {
            let Some(batch) = replica_batches.next() else { return (next, None) };
            let (last, checksum) = (batch.last_offset(), batch.crc());
            let (other, other_last, other_checksum) = *first.get_or_insert((*node, last, checksum));
            if last != other_last {
                let what = format!(
                    ": replica {other}'s offset {other_last} doesn't match replica {node}'s offset {last}"
                );
                return (last.max(other_last).next(), Some(what));
            }
            if checksum != other_checksum {
                let what = format!(
                    " has unmatched checksum at offset {last}; replica {other}'s checksum {other_checksum}; replica {node}'s \
                     checksum {checksum}"
                );
                return (last.next(), Some(what));
            }
        }
        let Some((_, last, _)) = first else { return (next, None) };
        next = last.next();
    }
}

#[cfg(test)]
mod tests {
    use wire::builder::BatchBuilder;
    use wire::compress::Compression;

    use super::*;

    fn log(values: &[&[u8]]) -> Bytes {
        let mut bytes = Vec::new();
        for (offset, value) in values.iter().enumerate() {
            let mut batch = BatchBuilder::new(Compression::None);
            batch.append(0, None, Some(value), &[]);
            let mut batch = batch.finish().to_vec();
            batch[..8].copy_from_slice(&(offset as i64).to_be_bytes());
            bytes.extend(batch);
        }
        bytes.into()
    }

    #[test]
    fn what_all_replicas_have_must_be_the_same() {
        let compared = |logs: &[&[&[u8]]]| {
            let answer = |(node, values): (usize, &&[&[u8]])| (NodeId(node as i32), (log(values), 9));
            compare(Offset(0), &logs.iter().enumerate().map(answer).collect())
        };
        assert_eq!(compared(&[&[b"a", b"b"], &[b"a", b"b"]]), (Offset(2), None));
        assert_eq!(compared(&[&[b"a", b"b"], &[b"a"]]), (Offset(1), None), "one lags");
        assert_eq!(compared(&[&[b"a", b"b"], &[]]), (Offset(0), None), "one has nothing yet");
        let (next, difference) = compared(&[&[b"a", b"b", b"c"], &[b"a", b"x", b"c"]]);
        assert_eq!(next, Offset(2), "it goes on behind it");
        let difference = difference.expect("they differ");
        assert!(difference.starts_with(" has unmatched checksum at offset 1; replica 0's"), "{difference}");
    }
}
