//! AlterReplicaLogDirs: moves replicas between this broker's log directories while they stay online.
//!
//! The response reports which moves started; DescribeLogDirs shows their progress.

use base::error_code::ErrorCode;
use net::session::Close;
use protocol::messages::alter_replica_log_dirs_request::AlterReplicaLogDirsRequest;
use protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsResponse,
};

use crate::handler_context::{self, Call};
use crate::log_dir_moves::MoveRequest;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: AlterReplicaLogDirsRequest = call.decode()?;
    let replicas = requested_moves(&request);
    let partitions_requested: Vec<(String, i32)> =
        replicas.iter().map(|(topic, index, _)| (topic.clone(), *index)).collect();

    let (context, ticket, replies) = (call.context.clone(), call.ticket, call.replies.clone());
    let on_done = move |codes: Vec<ErrorCode>| {
        replies.fulfil_and_wake(
            ticket,
            handler_context::reply(&context, &response(partitions_requested, codes)),
        );
    };

    call.broker.moves().submit(MoveRequest { replicas, on_done: Box::new(on_done) });
    call.broker.controller().waker().wake_by_ref();
    Ok(())
}

pub(super) fn error_response(
    request: &AlterReplicaLogDirsRequest,
    error_code: ErrorCode,
) -> AlterReplicaLogDirsResponse {
    let results =
        request.dirs.iter().flat_map(|dir| &dir.topics).map(|topic| AlterReplicaLogDirTopicResult {
            topic_name: topic.name.clone(),
            partitions: topic
                .partitions
                .iter()
                .map(|&partition_index| AlterReplicaLogDirPartitionResult { partition_index, error_code })
                .collect(),
        });
    AlterReplicaLogDirsResponse { results: results.collect(), ..Default::default() }
}

/// Returns each partition once, with the last target directory that the request gives for it.
fn requested_moves(request: &AlterReplicaLogDirsRequest) -> Vec<(String, i32, String)> {
    let mut replicas: Vec<(String, i32, String)> = Vec::new();
    for dir in &request.dirs {
        for topic in &dir.topics {
            for index in &topic.partitions {
                match replicas.iter_mut().find(|(name, known, _)| *name == topic.name && known == index) {
                    Some((.., path)) => path.clone_from(&dir.path),
                    None => replicas.push((topic.name.clone(), *index, dir.path.clone())),
                }
            }
        }
    }
    replicas
}

fn response(partitions_requested: Vec<(String, i32)>, codes: Vec<ErrorCode>) -> AlterReplicaLogDirsResponse {
    let mut results: Vec<AlterReplicaLogDirTopicResult> = Vec::new();
    for ((topic_name, partition_index), error_code) in partitions_requested.into_iter().zip(codes) {
        let row = AlterReplicaLogDirPartitionResult { partition_index, error_code };
        match results.iter_mut().find(|topic| topic.topic_name == topic_name) {
            Some(topic) => topic.partitions.push(row),
            None => results.push(AlterReplicaLogDirTopicResult { topic_name, partitions: vec![row] }),
        }
    }
    AlterReplicaLogDirsResponse { results, ..AlterReplicaLogDirsResponse::default() }
}
