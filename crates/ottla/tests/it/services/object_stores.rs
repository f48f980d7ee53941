//! Exports to MinIO, and imports from it into another cluster.

use bytes::Bytes;
use client::{Consumer, Producer, Record, RecordHeader, TopicPartition};
use serde_json::{Value, json};
use testkit::eventually_async;
use testkit::servers::{S3_SECRET, start_minio};

use super::{Platform, request};

const RECORDS: u8 = 6;

fn headers() -> Vec<RecordHeader> {
    let values: [&[u8]; 5] = [b"007", b"7", b"null", b"{\"a\": 1.50}", b"\xff\x00"];
    values.map(|value| RecordHeader { key: "h".into(), value: Some(value.into()) }).into()
}

async fn produce(platform: &Platform, value: &'static str, timestamp: i64) {
    let producer = Producer::builder(&platform.kafka).build().await.unwrap();
    for number in 0..RECORDS {
        let mut record = Record::new("t").key(vec![0xff, number]).value(value).timestamp(timestamp);
        record.headers = headers();
        producer.send(record).await.unwrap().await.unwrap();
    }
}

async fn await_response(platform: &Platform, method: &str, path: &str, body: Value, text: &str) {
    let url = format!("{}/connectors/{path}", platform.connect);
    let send = async || request(method, &url, &[], body.clone()).await;
    eventually_async(text, send, |(status, body)| *status < 300 && body.contains(text)).await;
}

#[tokio::test]
async fn an_export_survives_a_reset_and_a_new_cluster_and_is_imported_whole() {
    testkit::long_test!(Connect);
    let Some(minio) = testkit::require(start_minio("exports")) else { return };
    let config = |class: &str, own: Value| {
        let mut config = json!({
            "connector.class": class, "store.url": format!("http://127.0.0.1:{}", minio.port), "s3.bucket.name": "exports",
            "aws.access.key.id": "tester", "aws.secret.access.key": S3_SECRET,
            "format.class": "JsonFormat", "key.converter": "ByteArrayConverter",
        });
        config.as_object_mut().unwrap().extend(own.as_object().unwrap().clone());
        config
    };
    let sink = |size: u8| {
        config(
            "S3SinkConnector",
            json!({"topics": "t", "flush.size": size, "store.kafka.keys": true, "store.kafka.headers": true}),
        )
    };
    let timestamp = jiff::Timestamp::now().as_millisecond() - 3_600_000;
    let exported = r#""kafka_offset":6"#;

    let first = Platform::start(&["num.partitions=1"]).await;
    produce(&first, "1", timestamp).await;
    first.connector("out", sink(2)).await;
    for (method, path, body, text) in [
        ("GET", "out/offsets", Value::Null, exported),
        ("PUT", "out/stop", Value::Null, ""),
        ("PUT", "out/config", sink(3), ""),
        ("DELETE", "out/offsets", Value::Null, "successfully"),
        ("PUT", "out/resume", Value::Null, ""),
        ("GET", "out/offsets", Value::Null, exported),
    ] {
        await_response(&first, method, path, body, text).await;
    }
    drop(first);

    let second = Platform::start(&["num.partitions=1"]).await;
    produce(&second, "2", timestamp).await;
    second.connector("out", sink(3)).await;
    await_response(&second, "GET", "out/status", Value::Null, "would be overwritten").await;

    second.tool("topic create copy", "").unwrap();
    let route = json!({"transforms": "to", "transforms.to.type": "RegexRouter", "transforms.to.regex": "t", "transforms.to.replacement": "copy"});
    second.connector("in", config("S3SourceConnector", route)).await;
    let mut consumer = Consumer::builder(&second.kafka).build().await.unwrap();
    consumer.assign([TopicPartition::new("copy", 0)]).unwrap();
    consumer.seek_to_beginning(&[]).unwrap();
    let mut number = 0;
    while number < RECORDS {
        let records = consumer.poll(testkit::timeout()).await.unwrap();
        assert!(!records.is_empty(), "{number} records were imported");
        for record in records {
            assert_eq!(record.key, Some(Bytes::from(vec![0xff, number])));
            assert_eq!(record.value, Some(Bytes::from("1")));
            assert_eq!(record.timestamp, timestamp);
            assert_eq!(Vec::from_iter(record.headers.iter()), headers());
            number += 1;
        }
    }
}
