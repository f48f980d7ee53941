//! ListOffsets: looks up an offset by timestamp, or a special offset such as earliest or latest.
//!
//! The lookup itself is in `crate::offset_lookup`. A search that reaches into tiered storage completes
//! asynchronously.

use std::collections::HashSet;

use base::error_code::ErrorCode;
use net::session::Close;
use protocol::messages::list_offsets_request::ListOffsetsRequest;
use protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use security::acl::Operation;
use storage::read::TimestampOffset;

use crate::gather::gather;
use crate::handler_context::Call;
use crate::offset_lookup::{LookupResult, OffsetQuery};
use crate::remote::RemoteSearch;

/// The first version whose response has the leader epoch.
const LEADER_EPOCH_FROM: i16 = 4;

/// Looks up each partition's offset, and responds at once unless a search reaches into tiered storage.
pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: ListOffsetsRequest = call.decode()?;
    let version = call.context.header.api_version;

    // As in Kafka, every occurrence of a repeated partition gets INVALID_REQUEST.
    let mut seen = HashSet::new();
    let mut duplicates = HashSet::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            let key = (topic.name.as_str(), partition.partition_index);
            if !seen.insert(key) {
                duplicates.insert(key);
            }
        }
    }

    // Local lookups are done at once. A search in tiered storage gets an empty row, which is filled in later.
    let rights = call.rights();
    let mut topics = Vec::with_capacity(request.topics.len());
    let mut searches = Vec::new();
    for topic in &request.topics {
        let allowed = rights.topic(Operation::Describe, &topic.name);
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for partition in &topic.partitions {
            let duplicate = duplicates.contains(&(topic.name.as_str(), partition.partition_index));
            let query = allowed.and_then(|()| match duplicate {
                true => Err(ErrorCode::INVALID_REQUEST),
                false => OffsetQuery::new(call.broker, version, &request, &topic.name, partition),
            });
            let found = match query {
                Ok(query) if query.is_remote() => {
                    searches.push(((topics.len(), partitions.len()), query));
                    Ok(None)
                }
                query => query.and_then(|query| query.local()),
            };
            partitions.push(response(version, partition.partition_index, found));
        }
        topics.push(ListOffsetsTopicResponse { name: topic.name.clone(), partitions });
    }

    let mut full_response = ListOffsetsResponse { topics, ..ListOffsetsResponse::default() };
    if searches.is_empty() {
        return call.send_response(&full_response);
    }

    let (positions, queries): (Vec<(usize, usize)>, Vec<OffsetQuery>) = searches.into_iter().unzip();
    let finish = call.respond_later(move |found: Vec<LookupResult>| {
        for ((topic, partition), found) in positions.into_iter().zip(found) {
            let row = &mut full_response.topics[topic].partitions[partition];
            *row = response(version, row.partition_index, found);
        }
        full_response
    });

    // Older versions of the request have no timeout, and get the broker's.
    let timeout_ms = Some(request.timeout_ms.into())
        .filter(|ms| *ms > 0)
        .unwrap_or(call.broker.config().remote_list_offsets_request_timeout_ms);
    let parts = gather(vec![Err(ErrorCode::KAFKA_STORAGE_ERROR); queries.len()], finish);
    for (query, part) in queries.into_iter().zip(parts) {
        // A part that is dropped gets KAFKA_STORAGE_ERROR.
        let Some(tiers) = call.broker.tiered_storage() else { continue };

        // A negative timestamp is a special value rather than a time to search for.
        let search = RemoteSearch::new(Some(query.timestamp).filter(|timestamp| *timestamp >= 0));

        // `visible` hides a match that the client is not allowed to read yet, such as one above the high watermark.
        tiers.search_later(
            query.handle.shared.clone(),
            search,
            call.now.mono.plus_ms(timeout_ms),
            move |found| part.complete(found.and_then(|found| query.visible(found))),
        );
    }
    Ok(())
}

fn response(
    version: i16,
    index: i32,
    found: Result<Option<TimestampOffset>, ErrorCode>,
) -> ListOffsetsPartitionResponse {
    let response = ListOffsetsPartitionResponse { partition_index: index, ..Default::default() };
    match found {
        Ok(Some(found)) => ListOffsetsPartitionResponse {
            timestamp: found.timestamp,
            offset: found.offset.0,
            leader_epoch: if version >= LEADER_EPOCH_FROM { found.leader_epoch.0 } else { -1 },
            ..response
        },
        Ok(None) => response,
        Err(error_code) => ListOffsetsPartitionResponse { error_code, ..response },
    }
}
