//! DescribeLogDirs: this broker's log directories, their replicas and their free space.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::error_code::ErrorCode;
use net::session::Close;
use protocol::messages::describe_log_dirs_request::DescribeLogDirsRequest;
use protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResponse, DescribeLogDirsResult, DescribeLogDirsTopic,
};

use crate::broker::Broker;
use crate::handler_context::Call;
use crate::log_dirs::LogDirState;
use crate::partition::PartitionHandle;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: DescribeLogDirsRequest = call.decode()?;
    let requested = requested_partitions(&request);
    let partitions = call.broker.partitions();
    let dirs = call.broker.log_dirs();
    let results = dirs.iter().map(|dir| describe(call.broker, dir, &partitions, requested.as_ref()));
    let response = DescribeLogDirsResponse { results: results.collect(), ..Default::default() };
    call.send_response(&response)
}

/// Returns the requested partitions, or `None` for all.
fn requested_partitions(request: &DescribeLogDirsRequest) -> Option<BTreeSet<(&str, i32)>> {
    let mut requested = BTreeSet::new();
    for topic in request.topics.as_ref()? {
        requested.extend(topic.partitions.iter().map(|index| (topic.topic.as_str(), *index)));
    }
    Some(requested)
}

/// Describes one log directory. `partitions` are the replicas of all directories, and `requested` limits them to these
/// topics and indexes; `None` selects all. The space of an offline directory is reported as -1, for unknown.
fn describe(
    broker: &Broker,
    dir: &Arc<LogDirState>,
    partitions: &[PartitionHandle],
    requested: Option<&BTreeSet<(&str, i32)>>,
) -> DescribeLogDirsResult {
    let facts = broker.log_dir_facts(dir.path());
    let log_dir = facts.absolute.display().to_string();
    if !dir.is_online() {
        return DescribeLogDirsResult {
            error_code: ErrorCode::KAFKA_STORAGE_ERROR,
            log_dir,
            total_bytes: -1,
            usable_bytes: -1,
            ..DescribeLogDirsResult::default()
        };
    }

    let mut topics: BTreeMap<String, Vec<DescribeLogDirsPartition>> = BTreeMap::new();
    for handle in partitions {
        let shared = &handle.shared;
        let is_requested =
            requested.is_none_or(|requested| requested.contains(&(shared.topic.as_ref(), shared.index.0)));
        if is_requested && Arc::ptr_eq(&shared.log_dir(), dir) {
            topics.entry(shared.topic.to_string()).or_default().push(DescribeLogDirsPartition {
                partition_index: shared.index.0,
                partition_size: i64::try_from(shared.reader().size_bytes()).unwrap_or(i64::MAX),
                // Current replicas always report 0, also on a follower; only future replicas report a lag.
                offset_lag: 0,
                is_future_key: false,
            });
        }
    }

    // A replica that is being moved into this directory is listed as a future replica.
    for replica_move in broker.moves().all() {
        let shared = &replica_move.handle.shared;
        let is_requested =
            requested.is_none_or(|requested| requested.contains(&(shared.topic.as_ref(), shared.index.0)));
        if is_requested && Arc::ptr_eq(&replica_move.target, dir) {
            topics.entry(shared.topic.to_string()).or_default().push(DescribeLogDirsPartition {
                partition_index: shared.index.0,
                partition_size: i64::try_from(replica_move.future.size_bytes()).unwrap_or(i64::MAX),
                offset_lag: shared.reader().ends().log_end.0 - replica_move.future.ends().log_end.0,
                is_future_key: true,
            });
        }
    }

    let topic = |(name, mut partitions): (String, Vec<DescribeLogDirsPartition>)| {
        partitions.sort_by_key(|partition| partition.partition_index);
        DescribeLogDirsTopic { name, partitions }
    };

    // `is_cordoned` reads this broker's config. The directory is reported as cordoned only once the metadata agrees,
    // because the controller places new replicas there until then.
    DescribeLogDirsResult {
        error_code: ErrorCode::NONE,
        log_dir,
        topics: topics.into_iter().map(topic).collect(),
        total_bytes: facts.total_bytes,
        usable_bytes: facts.usable_bytes,
        is_cordoned: broker.is_cordoned(dir) && is_cordoned_in_metadata(broker, dir),
    }
}

/// Returns whether the metadata lists the directory as cordoned. Until it does, the controller still places new
/// replicas in the directory.
fn is_cordoned_in_metadata(broker: &Broker, dir: &LogDirState) -> bool {
    let image = broker.image();
    let cordoned = image.broker(broker.node()).and_then(|own| own.cordoned_directories.as_ref());
    cordoned.zip(dir.id()).is_some_and(|(cordoned, id)| cordoned.contains(&id))
}
