//! Test helpers that the S3 and HDFS sinks share.

use client::TopicPartition;
use connect::{ConnectRecord, SchemaAndValue, SinkOffsets, SinkRecord, SinkTask, Value};

pub(crate) fn partition() -> TopicPartition {
    TopicPartition::new("t", 0)
}

pub(crate) fn record(offset: i64) -> SinkRecord {
    let value = SchemaAndValue::schemaless(Value::map([
        ("id", Value::Int64(offset)),
        ("city", Value::from(["Köln", "a/b"][offset as usize % 2])),
    ]));
    let mut record = ConnectRecord::new("t", value);
    record.timestamp = Some(offset * 60_000);
    SinkRecord::new(record, partition(), offset)
}

pub(crate) async fn safe(task: &mut dyn SinkTask, offset: i64) -> i64 {
    task.pre_commit(SinkOffsets::from([(partition(), offset)])).await.unwrap()[&partition()]
}
