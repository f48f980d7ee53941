//! Records as text: the formatters of Kafka's console consumer.

mod columns;
mod deserializer;

use client::ConsumerRecord;
use protocol::coordinator_record::CoordinatorLog;

use super::records::coordinator::{self, DecodeFailure};
use super::records::framed;
use super::records::mirror::MirrorRecord;
use super::schema_console::{Schemas, format_of};
use crate::console::Console;
use crate::failure::{Failure, Result, usage};
use columns::Columns;

/// How records are printed.
#[derive(Clone, Debug)]
pub(super) enum Formatter {
    /// `DefaultMessageFormatter`, and `LoggingMessageFormatter` without its log output.
    Columns(Box<Columns>),
    /// Columns of records with registered schemas.
    Registered(Box<(Columns, Schemas)>),
    /// Records of a coordinator as JSON. The list selects record types; an empty list selects all.
    Coordinator(CoordinatorLog, &'static [i16]),
    /// Records about segments in remote storage.
    RemoteLogMetadata,
    /// Records of MirrorMaker.
    Mirror(MirrorRecord),
    /// Nothing (`NoOpMessageFormatter`).
    Nothing,
}

/// The formatters without properties, by simple class name.
const FORMATTERS: [(&str, Formatter); 10] = [
    ("NoOpMessageFormatter", Formatter::Nothing),
    ("OffsetsMessageFormatter", Formatter::Coordinator(CoordinatorLog::Group, &[0, 1])),
    ("GroupMetadataMessageFormatter", Formatter::Coordinator(CoordinatorLog::Group, &[2])),
    ("ShareGroupMessageFormatter", Formatter::Coordinator(CoordinatorLog::Group, &[10, 11, 12, 13, 14, 15])),
    ("TransactionLogMessageFormatter", Formatter::Coordinator(CoordinatorLog::Transaction, &[])),
    ("ShareGroupStateMessageFormatter", Formatter::Coordinator(CoordinatorLog::Share, &[])),
    ("RemoteLogMetadataFormatter", Formatter::RemoteLogMetadata),
    ("HeartbeatFormatter", Formatter::Mirror(MirrorRecord::Heartbeat)),
    ("CheckpointFormatter", Formatter::Mirror(MirrorRecord::Checkpoint)),
    ("OffsetSyncFormatter", Formatter::Mirror(MirrorRecord::OffsetSync)),
];

impl Formatter {
    /// Returns the formatter with this class name, which may be simple or qualified.
    ///
    /// # Errors
    /// The class is not supported.
    pub(super) fn new(class: &str, properties: &[(String, String)], console: &mut Console) -> Result<Self> {
        let name = class.rsplit(['.', '$']).next().unwrap_or(class);
        if ["DefaultMessageFormatter", "LoggingMessageFormatter"].contains(&name) {
            return Ok(Self::Columns(Box::new(Columns::new(properties, console))));
        }
        if format_of(name).is_some() {
            return Ok(Self::Registered(Box::new((
                Columns::new(properties, console),
                Schemas::new(properties)?,
            ))));
        }
        match FORMATTERS.into_iter().find(|(known, _)| *known == name) {
            Some((_, formatter)) => Ok(formatter),
            None => usage(class),
        }
    }

    /// Appends the record's text. On failure, the text written so far remains.
    ///
    /// # Errors
    /// The record cannot be decoded.
    pub(super) fn append(
        &self,
        record: &ConsumerRecord,
        delivery_count: Option<i16>,
        out: &mut Vec<u8>,
    ) -> Result<()> {
        let text = match self {
            Self::Columns(columns) => return columns.append(record, delivery_count, out),
            Self::Registered(parts) => return parts.0.append(&parts.1.decode(record)?, delivery_count, out),
            Self::Nothing => return Ok(()),
            Self::Coordinator(log, types) => coordinator_record(*log, types, record)?,
            Self::RemoteLogMetadata => {
                let text = framed::remote_log_metadata(record.value.clone()).map_err(Failure::Error)?;
                format!("partition: {}, offset: {}, value: {text}\n", record.partition, record.offset)
            }
            Self::Mirror(kind) => {
                let text = kind.text(record.key.clone(), record.value.clone());
                format!("{}\n", text.map_err(|error| Failure::Error(error.to_string()))?)
            }
        };
        out.extend_from_slice(text.as_bytes());
        Ok(())
    }
}

/// Formats the record as JSON without a newline, as Kafka does. Empty for record types that are not selected.
fn coordinator_record(log: CoordinatorLog, types: &[i16], record: &ConsumerRecord) -> Result<String> {
    let Some(key) = record.key.clone() else { return Ok(String::new()) };
    match coordinator::decode(log, key, record.value.clone()) {
        Ok(decoded) if types.is_empty() || types.contains(&decoded.record_type) => Ok(decoded.formatted()),
        Ok(_) | Err(DecodeFailure::UnknownType(_)) => Ok(String::new()),
        Err(DecodeFailure::Unreadable(why)) => Err(Failure::Error(format!(
            "java.lang.RuntimeException: Could not read record at offset {} due to: {why}",
            record.offset
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::ids::{LeaderEpoch, Offset, PartitionIndex};
    use client::record::TimestampType;
    use wire::builder::BatchBuilder;
    use wire::compress::{Compression, Decompressors};
    use wire::record::{RecordHeader, Records};

    fn record(key: Option<&[u8]>, value: Option<&[u8]>, headers: &[RecordHeader]) -> ConsumerRecord {
        let mut builder = BatchBuilder::new(Compression::None).base_offset(Offset(5));
        builder.append(1700, key, value, headers);
        let bytes = builder.finish();
        let read = Records::new(&bytes, &mut Decompressors::new(), 1000).unwrap().next().unwrap().unwrap();
        ConsumerRecord {
            topic: "t".into(),
            partition: PartitionIndex(2),
            offset: read.offset,
            leader_epoch: LeaderEpoch(0),
            timestamp: read.timestamp,
            timestamp_type: TimestampType::CreateTime,
            key: read.key,
            value: read.value,
            headers: read.headers,
        }
    }

    fn format(class: &str, properties: &str, record: &ConsumerRecord) -> Result<String> {
        let pairs = properties.split_whitespace().map(|pair| pair.split_once('=').unwrap());
        let owned: Vec<_> = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let mut console = Console::new(std::io::empty(), std::io::sink(), std::io::sink());
        let mut out = Vec::new();
        Formatter::new(class, &owned, &mut console)?.append(record, None, &mut out)?;
        Ok(String::from_utf8(out).unwrap())
    }

    #[test]
    fn columns_stand_in_kafkas_order() {
        let headers = [RecordHeader::new("h1", "v1"), RecordHeader { key: "h2".into(), value: None }];
        let full = record(Some(b"k"), Some(b"v"), &headers);
        let bare = record(None, None, &[]);
        let check = |properties: &str, record: &ConsumerRecord, expect: &str| {
            assert_eq!(
                format("DefaultMessageFormatter", properties, record).unwrap(),
                expect,
                "{properties}"
            );
        };
        let all = "print.key=true print.timestamp=true print.offset=true print.partition=true print.headers=true \
                   print.epoch=true print.delivery=true";
        check("", &full, "v\n");
        check(
            all,
            &full,
            "CreateTime:1700\tPartition:2\tOffset:5\tDelivery:NOT_PRESENT\tEpoch:NOT_PRESENT\th1:v1,h2:null\tk\tv\n",
        );
        check("print.key=true print.headers=true", &bare, "NO_HEADERS\tnull\tnull\n");
        check("print.key=true null.literal=NIL key.separator=|", &bare, "NIL|NIL\n");
        check("print.key=true print.value=false", &full, "k\n");
        check("print.value=false", &full, "");
        check("value.deserializer=com.example.Avro", &full, "v\n");
    }

    #[test]
    fn coordinators_records_are_json() {
        let key = b"\0\x01\0\x01g\0\x01t\0\0\0\x03";
        let value = b"\0\x03\0\0\0\0\0\0\0\x07\xff\xff\xff\xff\0\0\0\0\0\0\0\0\0\x09";
        let check = |class: &str, value: Option<&[u8]>, expect: &str| {
            assert_eq!(format(class, "", &record(Some(key), value, &[])).unwrap(), expect, "{class}");
        };
        let begin =
            "{\"key\":{\"type\":1,\"data\":{\"group\":\"g\",\"topic\":\"t\",\"partition\":3}},\"value\":";
        let data = "{\"offset\":7,\"leaderEpoch\":-1,\"metadata\":\"\",\"commitTimestamp\":9}";
        let offsets = "org.apache.kafka.tools.consumer.OffsetsMessageFormatter";
        check(offsets, Some(value), &format!("{begin}{{\"version\":3,\"data\":{data}}}}}"));
        check(offsets, None, &format!("{begin}null}}"));
        check("GroupMetadataMessageFormatter", None, "");
        check("ShareGroupMessageFormatter", Some(value), "");
        let cut = format("OffsetsMessageFormatter", "", &record(Some(key), Some(b"\0\x03"), &[]));
        let Err(Failure::Error(text)) = cut else { panic!("it was read") };
        assert!(
            text.contains("Could not read record at offset 5 due to: Could not read record with version 3")
        );
    }
}
