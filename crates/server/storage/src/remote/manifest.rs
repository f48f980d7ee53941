//! `.rsm-manifest`: version 1 of the JSON that Aiven's plugin writes. The plugin rejects unknown fields, so Ottla adds
//! none.

use std::ops::Range;

use base::ids::{LeaderEpoch, NodeId, Offset, PartitionIndex, TopicId};
use base::time::WallTime;
use base::uuid::Uuid;
use serde_json::{Map, Value, json};

use super::segment::{RemotePartition, RemoteSegment};
use crate::leader_epochs::EpochStart;

/// The sections of `.indexes`, in their order. The transaction index is optional.
const SECTIONS: [&str; 5] = ["offset", "timestamp", "producerSnapshot", "leaderEpoch", "transaction"];

/// A parsed manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Manifest {
    /// The segment that the manifest describes.
    pub segment: RemoteSegment,
    pub(super) chunk_size: u64,
    /// Where each of [`SECTIONS`] is in `.indexes`.
    pub(super) sections: [Range<usize>; 5],
}

impl Manifest {
    /// Returns the manifest as JSON. Its `endOffset` is inclusive, and an empty transaction index is written as null.
    pub(super) fn encode(&self) -> Vec<u8> {
        let Self { segment, chunk_size, sections } = self;
        let section = |(name, range): (&str, &Range<usize>)| {
            let is_absent = name == "transaction" && range.is_empty();
            (
                name.to_owned(),
                if is_absent { Value::Null } else { json!({ "position": range.start, "size": range.len() }) },
            )
        };
        let epochs: Map<_, _> =
            segment.epochs.iter().map(|entry| (entry.epoch.0.to_string(), json!(entry.start.0))).collect();

        let partition = &segment.partition;
        let manifest = json!({
            "version": "1",
            "chunkIndex": {
                "type": "fixed",
                "originalChunkSize": chunk_size,
                "originalFileSize": segment.size,
                "transformedChunkSize": chunk_size,
                "finalTransformedChunkSize": (segment.size + chunk_size - 1) % chunk_size + 1,
            },
            "segmentIndexes": SECTIONS.into_iter().zip(sections).map(section).collect::<Map<_, _>>(),
            "compression": false,
            "remoteLogSegmentMetadata": {
                "remoteLogSegmentId": {
                    "topicIdPartition": {
                        "topicId": partition.topic_id.0.to_string(),
                        "topicPartition": { "topic": &*partition.topic, "partition": partition.index.0 },
                    },
                    "id": segment.id.to_string(),
                },
                "startOffset": segment.start.0,
                "endOffset": segment.end.0 - 1,
                "maxTimestampMs": segment.max_timestamp,
                "brokerId": segment.broker.0,
                "eventTimestampMs": segment.created.0,
                "segmentLeaderEpochs": epochs,
            },
        });
        manifest.to_string().into_bytes()
    }

    /// Parses a manifest.
    ///
    /// # Errors
    /// The manifest is malformed, or describes a segment that Ottla cannot read.
    pub fn parse(bytes: &[u8]) -> Result<Self, String> {
        let root: Value = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
        if root["version"] != "1" {
            return Err(format!("manifest version {} is not supported", root["version"]));
        }
        if root["compression"] != false || !root["encryption"].is_null() {
            return Err("compressed or encrypted segments are not supported".to_owned());
        }

        let mut sections: [Range<usize>; 5] = Default::default();
        let mut end = 0;
        for (range, name) in sections.iter_mut().zip(SECTIONS) {
            let section = &root["segmentIndexes"][name];
            let is_absent = name == "transaction" && section.is_null();
            if !is_absent && number::<usize>(section, "position")? != end {
                return Err(format!("the {name} index does not follow the one before"));
            }
            *range = end..end + if is_absent { 0 } else { number::<u32>(section, "size")? as usize };
            end = range.end;
        }

        let mut segment = segment_of(&root["remoteLogSegmentMetadata"])?;
        segment.size = number::<u32>(&root["chunkIndex"], "originalFileSize")?.into();
        segment.has_aborts = !sections[4].is_empty();
        match number::<u32>(&root["chunkIndex"], "originalChunkSize")? {
            0 => Err("originalChunkSize is 0".to_owned()),
            chunk_size => Ok(Self { segment, chunk_size: chunk_size.into(), sections }),
        }
    }
}

fn segment_of(metadata: &Value) -> Result<RemoteSegment, String> {
    let id = &metadata["remoteLogSegmentId"];
    let named = &id["topicIdPartition"]["topicPartition"];
    let partition = RemotePartition {
        topic: named["topic"].as_str().ok_or("the topic is missing")?.into(),
        topic_id: TopicId(uuid(&id["topicIdPartition"], "topicId")?),
        index: PartitionIndex(number(named, "partition")?),
    };

    let start: i64 = number(metadata, "startOffset")?;
    let last: i64 = number(metadata, "endOffset")?;
    if start < 0 || last < start || last == i64::MAX {
        return Err(format!("[{start}, {last}] is not a valid offset range"));
    }

    let mut segment = RemoteSegment::new(partition, uuid(id, "id")?, Offset(start)..Offset(last + 1));
    segment.max_timestamp = number(metadata, "maxTimestampMs")?;
    segment.broker = NodeId(number(metadata, "brokerId")?);
    segment.created = WallTime(number(metadata, "eventTimestampMs")?);

    let epochs = &metadata["segmentLeaderEpochs"];
    for name in epochs.as_object().ok_or("segmentLeaderEpochs is missing")?.keys() {
        let epoch = LeaderEpoch(name.parse().map_err(|_| format!("{name} is not a leader epoch"))?);
        segment.epochs.push(EpochStart { epoch, start: Offset(number(epochs, name)?) });
    }
    segment.epochs.sort_by_key(|entry| entry.epoch);
    Ok(segment)
}

fn number<T: TryFrom<i64>>(object: &Value, name: &str) -> Result<T, String> {
    object[name]
        .as_i64()
        .and_then(|number| T::try_from(number).ok())
        .ok_or_else(|| format!("{name} is missing or out of range"))
}

fn uuid(object: &Value, name: &str) -> Result<Uuid, String> {
    object[name]
        .as_str()
        .and_then(|text| text.parse().ok())
        .ok_or_else(|| format!("{name} is missing or not a valid id"))
}
