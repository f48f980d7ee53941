//! Tests the sink against a local directory and a minimal S3 mock.

mod existing_objects;

use std::collections::BTreeMap;
use std::sync::Arc;

use base::sync::Mutex;
use bytes::Bytes;
use connect::{ConnectRecord, Schema, SchemaAndValue, SinkRecord, SinkTask, SinkTaskContext, Struct, Value};
use http_body_util::{BodyExt, Full};
use hyper::{Request, Response};
use parquet::file::reader::{FileReader, SerializedFileReader};

use super::*;
use crate::common::object_sink::testing::{partition, record, safe};
use crate::common::testing::files;

async fn task(settings: &[(&str, &str)]) -> ObjectSinkTask {
    let properties = settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    let mut task = ObjectSinkTask::new(BACKEND);
    task.start(SinkTaskContext::default(), &Config::parse(&[KEYS], &properties).unwrap()).await.unwrap();
    task.open(&[partition()]).await.unwrap();
    task
}

#[tokio::test]
async fn after_a_crash_each_record_stands_in_one_object() {
    let folder = tempfile::tempdir().unwrap();
    let address = format!("file://{}", folder.path().display());
    let settings = [("store.url", address.as_str()), ("flush.size", "3")];
    let records: Vec<_> = (0..8).map(record).collect();
    let mut first = task(&settings).await;
    first.put(&records[..5]).await.unwrap();
    assert_eq!(safe(&mut first, 5).await, 3);
    // The task crashes before the commit, so all records are redelivered.
    let mut second = task(&settings).await;
    second.put(&records).await.unwrap();
    assert_eq!(safe(&mut second, 8).await, 6);
    let files = files(folder.path());
    let names: Vec<_> = files.keys().collect();
    assert_eq!(
        names,
        ["topics/t/partition=0/t+0+0000000000.json", "topics/t/partition=0/t+0+0000000003.json"]
    );
    let lines: usize = files.values().map(|file| file.iter().filter(|byte| **byte == b'\n').count()).sum();
    assert_eq!(lines, 6);
}

#[tokio::test]
async fn folders_follow_fields_and_time() {
    let check = async |settings: &[(&str, &str)], expect: &[&str]| {
        let folder = tempfile::tempdir().unwrap();
        let address = format!("file://{}", folder.path().display());
        let settings: Vec<_> =
            settings.iter().copied().chain([("store.url", address.as_str()), ("flush.size", "2")]).collect();
        task(&settings).await.put(&(0..4).map(record).collect::<Vec<_>>()).await.unwrap();
        assert_eq!(files(folder.path()).keys().collect::<Vec<_>>(), expect, "{settings:?}");
    };
    check(
        &[("partitioner.class", "FieldPartitioner"), ("partition.field.name", "city"), ("topics.dir", "")],
        &["t/city=Köln/t+0+0000000000.json", "t/city=a_b/t+0+0000000001.json"],
    )
    .await;
    let time = [
        ("partitioner.class", "io.confluent.connect.storage.partitioner.TimeBasedPartitioner"),
        ("path.format", "'year'=YYYY/'hour'=HH"),
        ("timezone", "Asia/Kolkata"),
        ("timestamp.extractor", "Record"),
        ("s3.compression.type", "gzip"),
    ];
    check(
        &time,
        &[
            "topics/t/year=1970/hour=05/t+0+0000000000.json.gz",
            "topics/t/year=1970/hour=05/t+0+0000000002.json.gz",
        ],
    )
    .await;
}

#[tokio::test]
async fn parquet_keeps_what_is_nested_and_what_is_absent() {
    let folder = tempfile::tempdir().unwrap();
    let address = format!("file://{}", folder.path().display());
    let mut task =
        task(&[("store.url", &address), ("flush.size", "3"), ("format.class", "ParquetFormat")]).await;
    let tags = Schema::array(Schema::string().optional()).optional();
    let place = Schema::structure([("lat", Schema::float64())]).optional();
    let schema = Schema::structure([
        ("id", Schema::int32()),
        ("price", Schema::decimal(2).optional()),
        ("tags", tags),
        ("place", place.clone()),
    ]);
    let schema: connect::SchemaRef = schema.into();
    let row = |offset: i64, values: Vec<Value>| {
        let value = SchemaAndValue::from(Struct::of(schema.clone(), values).unwrap());
        SinkRecord::new(ConnectRecord::new("t", value), partition(), offset)
    };
    let here = Struct::new(place).with("lat", 1.5).unwrap();
    let price: connect::data::Decimal = "12.50".parse().unwrap();
    let rows = [
        row(
            0,
            vec![
                Value::Int32(1),
                price.into(),
                Value::Array(vec!["a".into(), Value::Null, "b".into()]),
                here.into(),
            ],
        ),
        row(1, vec![Value::Int32(2), Value::Null, Value::Array(Vec::new()), Value::Null]),
        row(2, vec![Value::Int32(3), Value::Null, Value::Null, Value::Null]),
    ];
    task.put(&rows).await.unwrap();
    let files = files(folder.path());
    let (name, bytes) = files.first_key_value().unwrap();
    assert!(name.ends_with("t+0+0000000000.snappy.parquet"), "{name}");
    let reader = SerializedFileReader::new(Bytes::from(bytes.clone())).unwrap();
    let rows: Vec<_> = reader.get_row_iter(None).unwrap().map(|row| row.unwrap().to_string()).collect();
    assert_eq!(
        rows,
        [
            r#"{id: 1, price: 12.50, tags: ["a", null, "b"], place: {lat: 1.5}}"#,
            "{id: 2, price: null, tags: [], place: null}",
            "{id: 3, price: null, tags: null, place: null}"
        ]
    );
}

#[tokio::test]
async fn a_store_that_fails_for_a_moment_gets_each_object_once() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    let stored: Arc<Mutex<Vec<(String, Bytes)>>> = Arc::default();
    let kept = stored.clone();
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let kept = kept.clone();
            let service = hyper::service::service_fn(move |request: Request<hyper::body::Incoming>| {
                let kept = kept.clone();
                async move {
                    assert!(
                        request.headers()["authorization"]
                            .to_str()
                            .unwrap()
                            .starts_with("AWS4-HMAC-SHA256 Credential=me/")
                    );
                    assert_eq!(
                        request.headers()["x-amz-tagging"],
                        "team=a+b&startOffset=0&endOffset=1&recordCount=2"
                    );
                    let path = format!("{} {}", request.method(), request.uri().path());
                    let body = request.into_body().collect().await.unwrap().to_bytes();
                    kept.lock().push((path, body));
                    let status = if kept.lock().len() == 1 { 403 } else { 200 };
                    let answer = Response::builder()
                        .status(status)
                        .header("etag", "\"1\"")
                        .body(Full::new(Bytes::new()));
                    Ok::<_, std::convert::Infallible>(answer.unwrap())
                }
            });
            tokio::spawn(
                hyper::server::conn::http1::Builder::new()
                    .serve_connection(hyper_util::rt::TokioIo::new(socket), service),
            );
        }
    });
    let settings = [
        ("store.url", address.as_str()),
        ("s3.bucket.name", "lake"),
        ("aws.access.key.id", "me"),
        ("aws.secret.access.key", "secret"),
        ("s3.object.tagging", "true"),
        ("s3.object.tagging.key.value.pairs", "team:a b"),
        ("flush.size", "2"),
    ];
    let mut task = task(&settings).await;
    let records: Vec<_> = (0..3).map(record).collect();
    assert!(
        task.put(&records)
            .await
            .unwrap_err()
            .to_string()
            .contains("cannot store topics/t/partition=0/t+0+0000000000.json")
    );
    assert_eq!(safe(&mut task, 3).await, 0);
    task.put(&records).await.unwrap();
    assert_eq!(safe(&mut task, 3).await, 2);
    let stored = stored.lock();
    let paths: Vec<_> = stored.iter().map(|(path, _)| path.as_str()).collect();
    assert_eq!(paths, ["PUT /lake/topics/t/partition%3D0/t%2B0%2B0000000000.json"; 2]);
    assert_eq!(stored[1].1, "{\"id\":0,\"city\":\"Köln\"}\n{\"id\":1,\"city\":\"a/b\"}\n");
}

async fn stored(settings: &[(&str, &str)], records: &[SinkRecord]) -> BTreeMap<String, Vec<u8>> {
    let folder = tempfile::tempdir().unwrap();
    let address = format!("file://{}", folder.path().display());
    task(&[settings, &[("store.url", &address)]].concat()).await.put(records).await.unwrap();
    files(folder.path())
}

#[tokio::test]
async fn the_rotation_interval_spans_folders() {
    let settings = [
        ("partitioner.class", "HourlyPartitioner"),
        ("timestamp.extractor", "Record"),
        ("rotate.interval.ms", "3600000"),
        ("flush.size", "1000"),
    ];
    assert_eq!(stored(&settings, &(0..10).map(|hour| record(hour * 60)).collect::<Vec<_>>()).await.len(), 9);
}

#[tokio::test]
async fn keys_are_stored_under_the_routed_topic() {
    let mut routed = record(0);
    (routed.record.topic, routed.record.key.value) = ("new".into(), 7.into());
    let files = stored(&[("flush.size", "1"), ("store.kafka.keys", "true")], &[routed]).await;
    assert_eq!(files["topics/new/partition=0/t+0+0000000000.keys.json"], b"7\n");
}

#[tokio::test]
async fn captured_dates_and_timestamps_name_their_directories() {
    let schema = Schema::structure([
        ("day", Schema::int32().named("io.debezium.time.Date")),
        ("at", Schema::int64().named("io.debezium.time.MicroTimestamp")),
    ]);
    let row = Struct::of(schema.into(), vec![Value::Int32(19782), Value::Int64(86_400_000_000)]).unwrap();
    let records = [SinkRecord::new(ConnectRecord::new("t", row.into()), partition(), 0)];
    for (partitioner, release, expected) in [
        ("FieldPartitioner", "1.1", "/day=2024-02-29/"),
        ("FieldPartitioner", "1.0", "/day=19782/"),
        ("DailyPartitioner", "1.1", "/year=1970/month=01/day=02/"),
    ] {
        let settings = [
            ("flush.size", "1"),
            ("partitioner.class", partitioner),
            ("ottla.release", release),
            ("partition.field.name", "day"),
            ("timestamp.extractor", "RecordField"),
            ("timestamp.field", "at"),
        ];
        let (name, _) = stored(&settings, &records).await.pop_first().unwrap();
        assert!(name.contains(expected), "{name}");
    }
}

#[tokio::test]
async fn encryption_is_requested() {
    use tokio::io::AsyncReadExt;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let mut task = task(&[
        ("store.url", &url),
        ("s3.bucket.name", "b"),
        ("aws.access.key.id", "a"),
        ("aws.secret.access.key", "s"),
        ("flush.size", "1"),
        ("s3.ssea.name", "aws:kms"),
        ("s3.sse.kms.key.id", "k"),
    ])
    .await;
    tokio::spawn(async move { task.put(&[record(0)]).await });
    let (mut socket, mut head) = (listener.accept().await.unwrap().0, String::new());
    while !head.ends_with("\r\n\r\n") {
        head.push(socket.read_u8().await.unwrap().into());
    }
    assert!(head.contains("side-encryption: aws:kms") && head.contains("kms-key-id: k"), "{head}");
}

#[tokio::test]
async fn avro_files_have_one_schema_and_a_bad_record_fails_alone() {
    let folder = tempfile::tempdir().unwrap();
    let address = format!("file://{}", folder.path().display());
    let mut task = task(&[
        ("store.url", &address),
        ("flush.size", "2"),
        ("format.class", "io.confluent.connect.s3.format.avro.AvroFormat"),
    ])
    .await;
    let row = |offset: i64, field: &str| {
        let row =
            Struct::of(Schema::structure([(field, Schema::int64())]).into(), vec![offset.into()]).unwrap();
        SinkRecord::new(ConnectRecord::new("t", row.into()), partition(), offset)
    };
    task.put(&[row(0, "a"), row(1, "b c"), row(64, "b c")]).await.unwrap();
    assert!(
        task.put(&[record(65)]).await.unwrap_err().to_string().starts_with("t-0@65: Avro needs a schema")
    );
    let files = files(folder.path());
    assert_eq!(files.len(), 2);
    let file = &files["topics/t/partition=0/t+0+0000000001.avro"];
    let (blocks, marker) = file.split_at(file.len() - 16);
    assert!(
        file.starts_with(b"Obj\x01")
            && String::from_utf8_lossy(file).contains(r#"{"name":"b_c","type":"long"}"#)
    );
    // Two records in three bytes: 1 and 64.
    assert!(blocks.ends_with(&[marker, &[4, 6, 2, 0x80, 1]].concat()));
}

#[tokio::test]
async fn an_upload_names_its_bucket_and_has_a_checksum() {
    let (proxy, requests) = crate::common::testing::http_server_with_headers(|_, headers, _| {
        (if headers.contains_key("x-amz-checksum-sha256") { 200 } else { 400 }, String::new())
    })
    .await;
    for path_style in ["false", "true"] {
        let settings = [
            ("store.url", "http://localhost:19000"),
            ("s3.proxy.url", &*proxy),
            ("s3.bucket.name", "lake"),
            ("s3.path.style.access.enabled", path_style),
            ("aws.access.key.id", "id"),
            ("aws.secret.access.key", "secret"),
            ("flush.size", "1"),
        ];
        task(&settings).await.put(&[record(0)]).await.unwrap();
    }
    let requests = requests.lock();
    let starts: Vec<_> = requests.iter().filter_map(|(line, _)| line.split("/topics/t/").next()).collect();
    assert_eq!(starts, ["PUT http://lake.localhost:19000", "PUT http://localhost:19000/lake"]);
}

#[tokio::test]
async fn older_records_take_the_newer_schema() {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("file://{}", folder.path().display());
    let versioned = |offset: i64| {
        let (version, fields) =
            (2 - offset % 2, [("a", Schema::int64()), ("b", Schema::string().optional())]);
        let schema =
            Schema::structure(fields.into_iter().take(version as usize)).named("n").version(version as i32);
        SinkRecord::new(
            ConnectRecord::new("t", Struct::new(schema).with("a", offset).unwrap().into()),
            partition(),
            offset,
        )
    };
    let settings = [
        ("store.url", &*url),
        ("flush.size", "4"),
        ("format.class", "ParquetFormat"),
        ("schema.compatibility", "BACKWARD"),
    ];
    task(&settings).await.put(&[0, 1, 2, 3].map(versioned)).await.unwrap();
    let rows = |file: Vec<u8>| {
        SerializedFileReader::new(Bytes::from(file))
            .unwrap()
            .get_row_iter(None)
            .unwrap()
            .map(|row| row.unwrap().to_string())
            .collect::<Vec<_>>()
    };
    assert_eq!(
        files(folder.path()).into_values().map(rows).collect::<Vec<_>>(),
        [[0, 1, 2, 3].map(|a| format!("{{a: {a}, b: null}}"))]
    );
}

#[tokio::test]
async fn objects_of_bytes_have_the_configured_extension() {
    let (folder, mut single) = (tempfile::tempdir().unwrap(), record(0));
    let url = format!("file://{}", folder.path().display());
    let settings = [
        ("store.url", &*url),
        ("flush.size", "1"),
        ("format.class", "ByteArrayFormat"),
        ("format.bytearray.extension", ".csv"),
    ];
    single.record.value = connect::SchemaAndValue::schemaless("x");
    crate::common::testing::sink(&super::PLUGIN, &settings).await.unwrap().put(&[single]).await.unwrap();
    assert!(folder.path().join("topics/t/partition=0/t+0+0000000000.csv").exists());
}

#[tokio::test]
async fn a_binary_value_with_a_line_feed_becomes_an_object() {
    let (folder, mut single) = (tempfile::tempdir().unwrap(), record(0));
    let url = format!("file://{}", folder.path().display());
    let settings = [("store.url", &*url), ("flush.size", "1"), ("format.class", "ByteArrayFormat")];
    single.record.value = connect::SchemaAndValue::schemaless(b"RIFF\n\0".to_vec());
    crate::common::testing::sink(&super::PLUGIN, &settings).await.unwrap().put(&[single]).await.unwrap();
    let stored = std::fs::read(folder.path().join("topics/t/partition=0/t+0+0000000000.bin")).unwrap();
    assert_eq!(stored, b"RIFF\n\0\n");
}

#[tokio::test]
async fn an_upload_has_its_signed_acl_and_its_decimal_format() {
    let (url, requests) = crate::common::testing::http_server_with_headers(|_, headers, _| {
        let is_signed = headers["authorization"].to_str().unwrap().contains("x-amz-acl");
        (if is_signed && headers["x-amz-acl"] == "bucket-owner-read" { 200 } else { 403 }, String::new())
    })
    .await;
    let settings = [
        ("store.url", &*url),
        ("s3.bucket.name", "b"),
        ("aws.access.key.id", "a"),
        ("aws.secret.access.key", "s"),
        ("flush.size", "1"),
        ("s3.acl.canned", "bucket-owner-read"),
        ("json.decimal.format", "BASE64"),
    ];
    let (mut priced, schema) =
        (record(0), connect::Schema::structure([("price", connect::Schema::decimal(2))]));
    priced.record.value = connect::Struct::new(schema)
        .with("price", connect::Value::Decimal("-2.50".parse().unwrap()))
        .unwrap()
        .into();
    crate::common::testing::sink(&super::PLUGIN, &settings).await.unwrap().put(&[priced]).await.unwrap();
    assert_eq!(requests.lock()[0].1, "{\"price\":\"/wY=\"}\n");
}
