//! The log directories of brokers.

use base::error_code::ErrorCode;
use base::ids::NodeId;
use protocol::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use protocol::messages::alter_replica_log_dirs_response::AlterReplicaLogDirTopicResult;
use protocol::messages::describe_log_dirs_request::DescribeLogDirsRequest;
use protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;

use super::Admin;
use crate::error::{Error, Result};
use crate::record::TopicPartition;

/// A broker's log directory and its replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogDirDescription {
    /// The directory's path on the broker.
    pub path: String,
    /// The directory's error, or [`ErrorCode::NONE`] if it is online.
    pub error: ErrorCode,
    /// The replicas in the directory, sorted by topic and partition.
    pub partitions: Vec<LogDirPartition>,
}

/// A replica in a log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogDirPartition {
    /// The partition.
    pub partition: TopicPartition,
    /// The size of its segments in bytes.
    pub size: i64,
    /// How far the log end offset trails the high watermark, or for a future replica the current replica's
    /// log end offset.
    pub offset_lag: i64,
    /// Whether this is a future replica, which will replace the current replica in another directory.
    pub is_future: bool,
}

/// The volume of a log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Volume {
    /// The path of the log directory.
    pub path: String,
    /// The directory's error, or [`ErrorCode::NONE`] if it is online.
    pub error: ErrorCode,
    /// The size of the volume, if the broker reports it.
    pub total_bytes: Option<i64>,
    /// The free space that the broker can use, if it reports it.
    pub usable_bytes: Option<i64>,
}

impl Admin {
    /// Returns the volumes of a broker's log directories.
    ///
    /// # Errors
    /// If the broker cannot be reached or returns an error.
    pub async fn describe_volumes(&self, node: NodeId) -> Result<Vec<Volume>> {
        // An empty topic list asks for the directories without their replicas.
        let request = DescribeLogDirsRequest { topics: Some(Vec::new()) };
        let response =
            self.cluster.retry("describing log directories", || self.cluster.call(node, &request)).await?;
        Error::check(response.error_code, None)?;

        let known = |bytes: i64| (bytes >= 0).then_some(bytes);
        let volumes = response.results.into_iter().map(|dir| Volume {
            path: dir.log_dir,
            error: dir.error_code,
            total_bytes: known(dir.total_bytes),
            usable_bytes: known(dir.usable_bytes),
        });
        Ok(volumes.collect())
    }

    /// Returns a broker's log directories with all their replicas.
    ///
    /// # Errors
    /// If the broker cannot be reached or returns an error.
    pub async fn describe_log_dirs(&self, node: NodeId) -> Result<Vec<LogDirDescription>> {
        let request = DescribeLogDirsRequest { topics: None };
        let call = || async {
            let response = self.cluster.call(node, &request).await?;
            Error::check(response.error_code, None)?;
            Ok(response)
        };
        let response = self.cluster.retry("describing log directories", call).await?;
        Ok(response.results.into_iter().map(description).collect())
    }
}

/// A partition, and the path of the log directory to move its replica to.
type ReplicaInLogDir = (TopicPartition, String);

impl Admin {
    /// Starts moving replicas between a broker's log directories, in a single attempt. Returns each
    /// partition's error code, in the broker's order.
    ///
    /// # Errors
    /// If the broker cannot be reached.
    pub async fn alter_replica_log_dirs(
        &self,
        node: NodeId,
        replicas: &[ReplicaInLogDir],
    ) -> Result<Vec<(TopicPartition, ErrorCode)>> {
        let dirs = replicas.iter().map(|(partition, path)| AlterReplicaLogDir {
            path: path.clone(),
            topics: vec![AlterReplicaLogDirTopic {
                name: partition.topic.to_string(),
                partitions: vec![partition.partition.0],
            }],
        });
        let request = AlterReplicaLogDirsRequest { dirs: dirs.collect() };
        let response = self.cluster.call(node, &request).await?;

        let of_topic = |topic: AlterReplicaLogDirTopicResult| {
            let name: std::sync::Arc<str> = topic.topic_name.into();
            topic
                .partitions
                .into_iter()
                .map(move |row| (TopicPartition::new(name.clone(), row.partition_index), row.error_code))
        };
        Ok(response.results.into_iter().flat_map(of_topic).collect())
    }
}

fn description(row: DescribeLogDirsResult) -> LogDirDescription {
    let mut partitions = Vec::new();
    for topic in row.topics {
        let name: std::sync::Arc<str> = topic.name.into();
        partitions.extend(topic.partitions.into_iter().map(|row| LogDirPartition {
            partition: TopicPartition::new(name.clone(), row.partition_index),
            size: row.partition_size,
            offset_lag: row.offset_lag,
            is_future: row.is_future_key,
        }));
    }
    partitions.sort_by(|a, b| a.partition.cmp(&b.partition));
    LogDirDescription { path: row.log_dir, error: row.error_code, partitions }
}
