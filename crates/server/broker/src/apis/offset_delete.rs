//! OffsetDelete: deletes a group's committed offsets for topics that it no longer subscribes to (KIP-496).

use base::error_code::ErrorCode;
use base::ids::PartitionIndex;
use groups::{GroupRequest, Reply};
use metadata::image::Image;
use net::session::Close;
use protocol::messages::offset_delete_request::{OffsetDeleteRequest, OffsetDeleteRequestTopic};
use protocol::messages::offset_delete_response::{
    OffsetDeleteResponse, OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use security::acl::Operation;

use crate::handler_context::Call;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let mut request: OffsetDeleteRequest = call.decode()?;
    let rights = call.rights();
    if let Err(error_code) = rights.group(Operation::Delete, &request.group_id) {
        return call.send_response(&OffsetDeleteResponse { error_code, ..Default::default() });
    }

    let unknown = remove_rejected(&call.broker.image(), &rights, &mut request);
    let group = request.group_id.clone();
    let (logged_group, sender) = (group.clone(), call.sender());
    call.coordinate(&group, GroupRequest::OffsetDelete(request), move |result| match result {
        Ok(Reply::OffsetDelete(response)) if !response.error_code.is_none() => Some(response),
        Ok(Reply::OffsetDelete(response)) => {
            log_deletion(&logged_group, &sender, &response);
            Some(merge(unknown, response))
        }
        Ok(_) => None,
        Err(error_code) => Some(OffsetDeleteResponse { error_code, ..OffsetDeleteResponse::default() }),
    });
    Ok(())
}

fn log_deletion(group: &str, sender: &str, response: &OffsetDeleteResponse) {
    let mut partitions = Vec::new();
    for topic in &response.topics {
        let deleted = topic.partitions.iter().filter(|partition| partition.error_code.is_none());
        partitions.extend(deleted.map(|partition| format!("{}-{}", topic.name, partition.partition_index)));
    }
    if !partitions.is_empty() {
        tracing::info!(group, partitions = partitions.join(", "), sender, "deleted committed offsets");
    }
}

/// Removes denied and unknown partitions from the request and returns their errors.
fn remove_rejected(
    image: &Image,
    rights: &crate::access::Rights,
    request: &mut OffsetDeleteRequest,
) -> Vec<OffsetDeleteResponseTopic> {
    let mut unknown = Vec::new();
    for topic in &mut request.topics {
        let denial = rights.topic(Operation::Read, &topic.name).err();
        let found = image.topic_by_name(&topic.name).filter(|_| denial.is_none());
        let exists = |index: i32| found.is_some_and(|found| found.has_partition(PartitionIndex(index)));
        let partitions = std::mem::take(&mut topic.partitions).into_iter();
        let (known, missing): (Vec<_>, Vec<_>) =
            partitions.partition(|partition| exists(partition.partition_index));
        topic.partitions = known;

        if !missing.is_empty() || found.is_none() {
            let errors = missing.into_iter().map(|partition| OffsetDeleteResponsePartition {
                partition_index: partition.partition_index,
                error_code: denial.unwrap_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
            });
            unknown
                .push(OffsetDeleteResponseTopic { name: topic.name.clone(), partitions: errors.collect() });
        }
    }
    request.topics.retain(|topic: &OffsetDeleteRequestTopic| !topic.partitions.is_empty());
    unknown
}

/// Merges the two results. As in Kafka, rejected partitions come first, and the coordinator's results join an
/// existing entry of their topic.
fn merge(
    mut unknown: Vec<OffsetDeleteResponseTopic>,
    response: OffsetDeleteResponse,
) -> OffsetDeleteResponse {
    for topic in response.topics {
        match unknown.iter_mut().find(|existing| existing.name == topic.name) {
            Some(same) => same.partitions.extend(topic.partitions),
            None => unknown.push(topic),
        }
    }
    OffsetDeleteResponse { topics: unknown, ..OffsetDeleteResponse::default() }
}
