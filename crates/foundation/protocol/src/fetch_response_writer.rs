//! Encodes a Fetch response partition by partition, so that a broker need not build its nested lists first.
//!
//! Invariant: the bytes equal those of [`crate::messages::fetch_response::FetchResponse`], in every version
//! (`it_writes_what_the_message_does`).

use base::error_code::ErrorCode;
use base::uuid::Uuid;
use wire::output::Output;
use wire::piece::Piece;

use crate::EncodeError;
use crate::codec;
use crate::message::Struct;
use crate::messages::fetch_response::{NodeEndpoint, PartitionData};

// The first version of the response that has each feature.
const LOG_START_FROM: i16 = 5;
const SESSIONS_FROM: i16 = 7;
const PREFERRED_REPLICA_FROM: i16 = 11;
const FLEXIBLE_FROM: i16 = 12;
const TOPIC_IDS_FROM: i16 = 13;
const NODE_ENDPOINTS_FROM: i16 = 16;
const NODE_ENDPOINTS_TAG: u32 = 0;
const NO_TAGGED_FIELDS: u8 = 0;

/// The fields of a response that precede its topics.
#[derive(Clone, Copy, Debug)]
pub struct FetchResponseHead {
    /// How long the client must wait because of a quota.
    pub throttle_time_ms: i32,
    /// The fetch session, or 0.
    pub session_id: i32,
    /// How many topics follow.
    pub topic_count: usize,
}

/// A partition without an error, an aborted transaction, a diverging epoch or a preferred read replica.
#[derive(Clone, Copy, Debug)]
pub struct PlainPartition {
    /// The partition's index.
    pub index: i32,
    /// The partition's high watermark.
    pub high_watermark: i64,
    /// The partition's last stable offset.
    pub last_stable_offset: i64,
    /// The partition's log start offset.
    pub log_start_offset: i64,
    /// Whether the fetch is `read_committed`, in which case the list of aborted transactions is empty instead of null.
    pub is_read_committed: bool,
}

/// Writes the body of one Fetch response without a top-level error.
pub struct FetchResponseWriter<'a> {
    out: &'a mut Output,
    version: i16,
    topics_left: usize,
    /// The number of partitions of the current topic that are still to be written.
    partitions_left: usize,
}

impl<'a> FetchResponseWriter<'a> {
    /// Writes the fields that precede the topics, and returns the writer.
    ///
    /// # Errors
    /// There are too many topics.
    pub fn begin(out: &'a mut Output, version: i16, head: FetchResponseHead) -> Result<Self, EncodeError> {
        out.put_throttle_time(head.throttle_time_ms);
        if version >= SESSIONS_FROM {
            out.put_error_code(ErrorCode::NONE.0);
            out.put_i32(head.session_id);
        }
        codec::put_count(out, Some(head.topic_count), version >= FLEXIBLE_FROM, "Responses")?;
        Ok(Self { out, version, topics_left: head.topic_count, partitions_left: 0 })
    }

    /// Begins a topic with at least one partition. The version decides between the name and the id.
    ///
    /// # Errors
    /// The name is too long, or there are too many partitions.
    pub fn topic(&mut self, name: &str, id: Uuid, partition_count: usize) -> Result<(), EncodeError> {
        assert!(self.partitions_left == 0 && partition_count > 0, "a topic has the partitions it announces");
        self.topics_left -= 1;
        self.partitions_left = partition_count;

        let is_flexible = self.version >= FLEXIBLE_FROM;
        if self.version >= TOPIC_IDS_FROM {
            self.out.put_uuid(id);
        } else {
            codec::put_string(self.out, Some(name), is_flexible, "Topic")?;
        }
        codec::put_count(self.out, Some(partition_count), is_flexible, "Partitions")
    }

    /// Writes the next partition of the current topic.
    ///
    /// # Errors
    /// The version cannot express one of the partition's fields.
    pub fn partition(&mut self, data: &PartitionData) -> Result<(), EncodeError> {
        data.write(self.out, self.version)?;
        self.end_partition();
        Ok(())
    }

    /// Like [`FetchResponseWriter::partition`], but faster. This covers nearly all partitions of nearly all responses.
    ///
    /// # Errors
    /// The records are too long.
    #[inline]
    pub fn plain_partition(
        &mut self,
        plain: PlainPartition,
        records: Option<Piece>,
    ) -> Result<(), EncodeError> {
        let is_flexible = self.version >= FLEXIBLE_FROM;

        // The fixed fields are written in one piece. The error code, in bytes 4 and 5, stays 0.
        let mut head = [0; 30];
        head[..4].copy_from_slice(&plain.index.to_be_bytes());
        head[6..14].copy_from_slice(&plain.high_watermark.to_be_bytes());
        head[14..22].copy_from_slice(&plain.last_stable_offset.to_be_bytes());
        head[22..].copy_from_slice(&plain.log_start_offset.to_be_bytes());
        if self.version >= LOG_START_FROM {
            self.out.put_slice(&head);
        } else {
            self.out.put_slice(&head[..22]);
        }

        // The list of aborted transactions is empty for `read_committed`, and otherwise null.
        codec::put_count(self.out, plain.is_read_committed.then_some(0), is_flexible, "AbortedTransactions")?;
        if self.version >= PREFERRED_REPLICA_FROM {
            // There is no preferred read replica.
            self.out.put_i32(-1);
        }

        codec::put_count(self.out, Some(records.as_ref().map_or(0, Piece::len)), is_flexible, "Records")?;
        if let Some(records) = records {
            self.out.put_piece(records);
        }
        if is_flexible {
            self.out.put_u8(NO_TAGGED_FIELDS);
        }

        self.end_partition();
        Ok(())
    }

    /// Counts a written partition. After a topic's last partition, writes the topic's empty tagged fields.
    #[inline]
    fn end_partition(&mut self) {
        self.partitions_left -= 1;
        if self.partitions_left == 0 && self.version >= FLEXIBLE_FROM {
            self.out.put_u8(NO_TAGGED_FIELDS);
        }
    }

    /// Ends the response. Older versions leave out the endpoints.
    ///
    /// # Errors
    /// An endpoint's host or rack is too long.
    pub fn finish(self, endpoints: &[NodeEndpoint]) -> Result<(), EncodeError> {
        assert!(self.topics_left == 0 && self.partitions_left == 0, "a response has what it announces");
        let has_endpoints = self.version >= NODE_ENDPOINTS_FROM && !endpoints.is_empty();
        if self.version >= FLEXIBLE_FROM {
            self.out.put_uvarint(has_endpoints.into());
        }
        if has_endpoints {
            let start = codec::begin_tag(self.out, NODE_ENDPOINTS_TAG);
            codec::put_array(self.out, Some(endpoints), true, self.version, "NodeEndpoints")?;
            codec::finish_tag(self.out, start);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::Message;
    use crate::api::ApiKey;
    use crate::messages::fetch_response::{FetchResponse, FetchableTopicResponse};

    fn response(version: i16, topic_count: usize) -> FetchResponse {
        let partition = |partition_index| PartitionData {
            partition_index,
            high_watermark: 30,
            last_stable_offset: 20,
            log_start_offset: 10,
            aborted_transactions: (partition_index == 1).then(Vec::new),
            records: Some(Bytes::from(vec![7; 3000 * partition_index as usize]).into()),
            ..PartitionData::default()
        };
        let topic = |number: usize| FetchableTopicResponse {
            topic: format!("topic-{number}"),
            topic_id: Uuid::from_u128(100 + number as u128),
            partitions: (0..number as i32).map(partition).collect(),
        };
        let endpoint = NodeEndpoint { node_id: 1, host: "host".to_owned(), port: 9092, rack: None };
        let has_endpoints = version >= NODE_ENDPOINTS_FROM && topic_count > 1;
        FetchResponse {
            throttle_time_ms: 5,
            session_id: if version >= SESSIONS_FROM { 42 } else { 0 },
            responses: (1..=topic_count).map(topic).collect(),
            node_endpoints: has_endpoints.then_some(endpoint).into_iter().collect(),
            ..FetchResponse::default()
        }
    }

    fn write_partition(writer: &mut FetchResponseWriter<'_>, data: &PartitionData, is_plain: bool) {
        if !is_plain {
            return writer.partition(data).unwrap();
        }
        let plain = PlainPartition {
            index: data.partition_index,
            high_watermark: data.high_watermark,
            last_stable_offset: data.last_stable_offset,
            log_start_offset: data.log_start_offset,
            is_read_committed: data.aborted_transactions.is_some(),
        };
        writer.plain_partition(plain, data.records.clone().filter(|records| !records.is_empty())).unwrap();
    }

    #[test]
    fn it_writes_what_the_message_does() {
        let api = ApiKey::FETCH.api().unwrap();
        for version in api.min..=api.max {
            for topic_count in 0..4 {
                let response = response(version, topic_count);
                let mut expected = Output::new();
                response.encode(version, &mut expected).unwrap();

                let mut out = Output::new();
                let head = FetchResponseHead { throttle_time_ms: 5, session_id: 42, topic_count };
                let mut writer = FetchResponseWriter::begin(&mut out, version, head).unwrap();
                for topic in &response.responses {
                    writer.topic(&topic.topic, topic.topic_id, topic.partitions.len()).unwrap();
                    for data in &topic.partitions {
                        write_partition(&mut writer, data, topic.partitions.len() > 2);
                    }
                }
                writer.finish(&response.node_endpoints).unwrap();
                assert_eq!(out.to_bytes().unwrap(), expected.to_bytes().unwrap(), "version {version}");
            }
        }
    }
}
