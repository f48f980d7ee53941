//! Tests the source against a local directory, which the S3 sink or the test has filled.

use client::TopicPartition;
use connect::{ConnectRecord, Schema, SchemaAndValue, SinkRecord, StoredOffsets, Struct};

use super::*;
use crate::common::object_sink::testing::export;
use crate::common::testing::{polled, sink, source, store};

struct Bucket {
    folder: tempfile::TempDir,
    url: String,
    offsets: StoredOffsets,
    context: SourceTaskContext,
}

impl Bucket {
    fn new() -> Self {
        let (folder, offsets) = (tempfile::tempdir().unwrap(), StoredOffsets::default());
        std::fs::create_dir(folder.path().join("topics")).unwrap();
        let url = format!("file://{}", folder.path().display());
        Self { folder, url, context: SourceTaskContext::new(offsets.clone()), offsets }
    }

    fn put(&self, name: &str, content: &str) {
        std::fs::write(self.folder.path().join("topics").join(name), content).unwrap();
    }

    /// Gives an object a new version.
    fn touch(&self, name: &str, seconds: u64) {
        let file = std::fs::File::open(self.folder.path().join("topics").join(name)).unwrap();
        file.set_modified(std::time::UNIX_EPOCH + Duration::from_secs(seconds)).unwrap();
    }

    async fn task(&self, more: &[(&str, &str)]) -> Box<dyn SourceTask> {
        let own = [
            ("store.url", &*self.url),
            ("s3.poll.interval.ms", "1"),
            ("record.batch.max.size", "1"),
            ("format.class", "JsonFormat"),
        ];
        source(&PLUGIN, &self.context, &[&own, more].concat()).await.unwrap()
    }

    /// Reads records and stores their offsets.
    async fn take(&self, task: &mut dyn SourceTask, count: usize) -> Result<Vec<String>> {
        let records = polled(task, count).await?;
        store(&self.offsets, &records, &self.context);
        let show = |SourceRecord { record, .. }: &SourceRecord| {
            let header = record.headers.last("h").map(|value| format!(" {value}")).unwrap_or_default();
            format!(
                "{} {:?} {} {}{header}",
                record.topic,
                record.partition,
                record.key.value,
                crate::common::json::text(&record.value.value)
            )
        };
        Ok(records.iter().map(show).collect())
    }
}

#[tokio::test]
async fn a_backup_is_restored_in_order_through_restarts() {
    for (format, compression) in [("JsonFormat", "gzip"), ("AvroFormat", "none")] {
        let bucket = Bucket::new();
        let settings = [
            ("store.url", &*bucket.url),
            ("format.class", format),
            ("s3.compression.type", compression),
            ("flush.size", "3"),
            ("filename.offset.zero.pad.width", "0"),
            ("store.kafka.keys", "true"),
            ("store.kafka.headers", "true"),
        ];
        let record = |offset: i64| {
            let value = Struct::new(Schema::structure([("n", Schema::int64())])).with("n", offset).unwrap();
            let mut record = ConnectRecord {
                key: SchemaAndValue::schemaless(format!("k{offset}")),
                ..ConnectRecord::new("a.b", value.into())
            };
            record.headers.add("h", SchemaAndValue::schemaless(offset));
            SinkRecord::new(record, TopicPartition::new("a.b", 2), offset)
        };
        sink(&crate::cloud_storage::SINK, &settings)
            .await
            .unwrap()
            .put(&(0..15).map(record).collect::<Vec<_>>())
            .await
            .unwrap();
        let mut restored = Vec::new();
        for count in [2, 1, 7, 5] {
            restored.extend(
                bucket.take(&mut *bucket.task(&[("format.class", format)]).await, count).await.unwrap(),
            );
        }
        assert_eq!(
            restored,
            (0..15).map(|n| format!(r#"a.b Some(2) k{n} {{"n":{n}}} {n}"#)).collect::<Vec<_>>()
        );
    }
}

#[tokio::test]
async fn the_text_of_a_backup_is_split_only_at_the_separator() {
    for (separator, content) in [(";", "a\rb\n;c;"), ("\\n", "a\rb\nc\n")] {
        let bucket = Bucket::new();
        std::fs::create_dir(bucket.folder.path().join("topics/t")).unwrap();
        bucket.put("t/t+0+0.bin", content);
        let settings = [("format.class", "StringFormat"), ("format.bytearray.separator", separator)];
        let first = if separator == ";" { r#""a\rb\n""# } else { r#""a\rb""# };
        let expected = [first, r#""c""#].map(|value| format!("t Some(0) null {value}"));
        assert_eq!(bucket.take(&mut *bucket.task(&settings).await, 2).await.unwrap(), expected);
    }
}

#[tokio::test]
async fn a_backup_in_a_deeper_directory_is_not_taken_for_a_topic() {
    let bucket = Bucket::new();
    for (directory, value) in [("prod/t", "1"), ("t", "2")] {
        let directory = format!("{directory}/partition=0");
        std::fs::create_dir_all(bucket.folder.path().join("topics").join(&directory)).unwrap();
        bucket.put(&format!("{directory}/t+0+0.json"), value);
    }
    assert_eq!(bucket.take(&mut *bucket.task(&[]).await, 1).await.unwrap(), ["t Some(0) null 2"]);
}

#[tokio::test]
async fn a_backup_that_is_incomplete_or_in_another_format_stops_the_task() {
    for (name, content, cause) in [
        ("t+0+1.bin", "b\n", "the object with its keys is missing"),
        ("t+1+0.bin", "b;c;", "does not end with format.bytearray.separator"),
        ("t+1+0.avro", "Obj\u{1}\n", "is an Avro or Parquet file"),
        ("t+1+0.bin", "", "it is empty"),
        ("t+1+0.keys.json", "1\n", "t+1+0.bin: it is missing, although its keys"),
        ("t+1+0.bin", "b\nc\nd\n", "it has 3 records for 2 offsets"),
    ] {
        let bucket = Bucket::new();
        std::fs::create_dir(bucket.folder.path().join("topics/t")).unwrap();
        for (name, content) in
            [("t+0+0.bin", "a\n"), ("t+0+0.keys.json", "1\n"), (name, content), ("t+1+2.bin", "z\n")]
        {
            bucket.put(&format!("t/{name}"), content);
        }
        let mut task = bucket.task(&[("format.class", "StringFormat")]).await;
        assert_eq!(bucket.take(&mut *task, 1).await.unwrap(), [r#"t Some(0) 1 "a""#]);
        let error = bucket.take(&mut *task, 1).await.unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[tokio::test]
async fn keys_without_values_are_no_fault_during_an_upload_or_after_the_restore() {
    let bucket = Bucket::new();
    std::fs::create_dir(bucket.folder.path().join("topics/t")).unwrap();
    for offset in 0..3 {
        bucket.put(&format!("t/t+0+{offset}.keys.json"), &offset.to_string());
    }
    (0..2).for_each(|offset| bucket.put(&format!("t/t+0+{offset}.json"), "7"));
    let mut task = bucket.task(&[]).await;
    assert_eq!(bucket.take(&mut *task, 2).await.unwrap(), ["t Some(0) 0 7", "t Some(0) 1 7"]);
    for _ in 0..4 {
        assert!(task.poll().await.unwrap().is_empty());
    }
    std::fs::remove_file(bucket.folder.path().join("topics/t/t+0+0.json")).unwrap();
    bucket.put("t/t+0+2.json", "8");
    assert_eq!(bucket.take(&mut *task, 1).await.unwrap(), ["t Some(0) 2 8"]);
}

#[tokio::test]
async fn an_empty_object_is_an_empty_value_if_there_is_no_separator() {
    let bucket = Bucket::new();
    std::fs::create_dir(bucket.folder.path().join("topics/t")).unwrap();
    bucket.put("t/t+0+0.bin", "");
    bucket.put("t/t+0+1.bin", "b");
    let mut task = bucket.task(&[("format.class", "StringFormat"), ("format.bytearray.separator", "")]).await;
    assert_eq!(bucket.take(&mut *task, 2).await.unwrap(), [r#"t Some(0) null """#, r#"t Some(0) null "b""#]);
}

#[tokio::test]
async fn a_directory_inside_a_topic_is_not_taken_for_a_topic() {
    let bucket = Bucket::new();
    // A transform has routed the records of the last one to `u`.
    for directory in ["2026", "partition=0", "u"] {
        std::fs::create_dir_all(bucket.folder.path().join("topics/t").join(directory)).unwrap();
        bucket.put(&format!("t/{directory}/t+0+0.json"), "1");
    }
    let mut task = bucket.task(&[("topics.dir", "topics/t")]).await;
    assert_eq!(bucket.take(&mut *task, 1).await.unwrap(), ["u Some(0) null 1"]);
}

const GENERIC: [(&str, &str); 2] = [("mode", "GENERIC"), ("topic.regex.list", r"one:a.*\.json,two:.*\.json")];

#[tokio::test]
async fn any_objects_are_routed_by_name_and_read_again_when_replaced() {
    let bucket = Bucket::new();
    bucket.put("a.json", "\u{feff}[1, 2]");
    bucket.put("b.json", "{\"x\":\r\n 3} 4");
    bucket.put("b.txt", "5");
    let mut task = bucket.task(&GENERIC).await;
    let expected = ["one None null 1", "one None null 2", r#"two None null {"x":3}"#, "two None null 4"];
    assert_eq!(bucket.take(&mut *task, 4).await.unwrap(), expected);
    bucket.put("a.json", "6");
    assert_eq!(bucket.take(&mut *task, 1).await.unwrap(), ["one None null 6"]);
    bucket.put("c.json", "7");
    assert_eq!(bucket.take(&mut *bucket.task(&GENERIC).await, 1).await.unwrap(), ["two None null 7"]);
}

#[tokio::test]
async fn a_bad_object_stops_the_task_at_its_record_or_is_skipped() {
    let bucket = Bucket::new();
    bucket.put("a.json", "1\n{oops}\n2");
    bucket.put("b.json", "3");
    let mut task = bucket.task(&[GENERIC[0], GENERIC[1], ("record.batch.max.size", "9")]).await;
    assert_eq!(bucket.take(&mut *task, 1).await.unwrap(), ["one None null 1"]);
    let error = bucket.take(&mut *task, 1).await.unwrap_err().to_string();
    assert!(error.starts_with("topics/a.json: record 2: invalid JSON"), "{error}");
    let mut task = bucket.task(&[GENERIC[0], GENERIC[1], ("behavior.on.error", "log")]).await;
    assert_eq!(bucket.take(&mut *task, 1).await.unwrap(), ["two None null 3"]);
}

#[tokio::test]
async fn bytes_are_restored_exactly_or_not_at_all() {
    let bytes =
        |value: Option<&[u8]>| SchemaAndValue::new(Schema::bytes().optional(), value.map(<[u8]>::to_vec));
    let mut records = [Some(&b"\xff"[..]), None].map(|key| ConnectRecord {
        key: bytes(key),
        partition: Some(0),
        ..ConnectRecord::new("t", bytes(Some(b"a\n\0")))
    });
    records[0].headers.add("h", bytes(Some(b"\xfe")));
    records[0].headers.add("h", bytes(None));
    let parts = |record: &ConnectRecord| {
        (
            record.key.value.clone(),
            record.value.value.clone(),
            record.headers.iter().map(|header| header.value.value.clone()).collect::<Vec<_>>(),
        )
    };
    for (format, separator) in
        [("AvroFormat", "\\n"), ("ByteArrayFormat", "\\r\\n"), ("ByteArrayFormat", "\\n")]
    {
        let bucket = Bucket::new();
        let shared = [
            ("store.url", &*bucket.url),
            ("format.class", format),
            ("format.bytearray.separator", separator),
        ];
        let own = [
            ("flush.size", "2"),
            ("store.kafka.keys", "true"),
            ("store.kafka.headers", "true"),
            ("ottla.release", "1.0"),
            ("keys.format.class", "AvroFormat"),
            ("headers.format.class", "AvroFormat"),
        ];
        let stored: Vec<_> = (0..)
            .zip(&records)
            .map(|(offset, record)| SinkRecord::new(record.clone(), TopicPartition::new("t", 0), offset))
            .collect();
        sink(&crate::cloud_storage::SINK, &[&shared[..], &own].concat())
            .await
            .unwrap()
            .put(&stored)
            .await
            .unwrap();
        let mut task = bucket.task(&shared).await;
        if (format, separator) == ("ByteArrayFormat", "\\n") {
            assert!(polled(&mut *task, 1).await.unwrap_err().to_string().contains("it has 4 records, but"));
        } else {
            let restored = polled(&mut *task, 2).await.unwrap();
            assert!(
                restored.iter().map(|restored| parts(&restored.record)).eq(records.iter().map(parts)),
                "{restored:?}"
            );
        }
    }
}

#[tokio::test]
async fn keys_that_cannot_be_addressed_do_not_keep_others_from_being_read() {
    let keys = [
        "in/a&amp;b.json",
        "in/day=1//b.json",
        "in/../c.json",
        "in/&#13;.json",
        "in/&#0;.json",
        "in/z.json",
        "in/z.json/",
    ];
    let entry = |key| {
        format!(
            "<Contents><Key>{key}</Key><Size>1</Size><ETag>1</ETag><LastModified>2024-01-01T00:00:00Z</LastModified></Contents>"
        )
    };
    let listing = format!("<ListBucketResult>{}</ListBucketResult>", keys.map(entry).concat());
    let respond = move |line: &str, _: &[u8]| {
        (200, if line.contains("list-type") { listing.clone() } else { "1".to_owned() })
    };
    let (url, requests) = crate::common::testing::http_server(respond).await;
    let settings = [
        ("store.url", &*url),
        ("s3.bucket.name", "lake"),
        ("aws.access.key.id", "id"),
        ("aws.secret.access.key", "secret"),
        ("topics.dir", "in"),
        ("format.class", "JsonFormat"),
        ("mode", "GENERIC"),
        ("topic.regex.list", "t:.*"),
    ];
    let mut task = source(&PLUGIN, &SourceTaskContext::default(), &settings).await.unwrap();
    polled(&mut *task, 2).await.unwrap();
    assert!(task.poll().await.unwrap().is_empty() && task.poll().await.unwrap().is_empty());
    let requests = requests.lock();
    let read: Vec<_> = requests[1..].iter().map(|(line, _)| line.as_str()).collect();
    assert_eq!(read, ["GET /lake/in/a%26b.json", "GET /lake/in/z.json"]);
}

#[tokio::test]
async fn tombstones_are_restored_in_their_place() {
    for format in ["JsonFormat", "AvroFormat"] {
        let bucket = Bucket::new();
        let settings = [
            ("store.url", &*bucket.url),
            ("format.class", format),
            ("flush.size", "2"),
            ("store.kafka.keys", "true"),
            ("behavior.on.null.values", "write"),
        ];
        let record = |offset: i64| {
            let value =
                if offset == 1 { SchemaAndValue::NULL } else { SchemaAndValue::new(Schema::int64(), offset) };
            SinkRecord::new(
                ConnectRecord { key: SchemaAndValue::schemaless("k"), ..ConnectRecord::new("t", value) },
                TopicPartition::new("t", 0),
                offset,
            )
        };
        sink(&crate::cloud_storage::SINK, &settings)
            .await
            .unwrap()
            .put(&[0, 1, 2, 3].map(record))
            .await
            .unwrap();
        let restored = bucket.take(&mut *bucket.task(&[("format.class", format)]).await, 4).await.unwrap();
        assert_eq!(restored, ["0", "null", "2", "3"].map(|value| format!("t Some(0) k {value}")));
    }
}

#[tokio::test]
async fn a_new_version_with_the_same_content_is_not_read_again() {
    let bucket = Bucket::new();

    bucket.put("a.json", "1 2");
    bucket.take(&mut *bucket.task(&GENERIC).await, 1).await.unwrap();
    bucket.touch("a.json", 1);
    let mut task = bucket.task(&GENERIC).await;
    assert_eq!(bucket.take(&mut *task, 1).await.unwrap(), ["one None null 2"]);
    bucket.touch("a.json", 2);
    bucket.put("b.json", "3");
    assert_eq!(bucket.take(&mut *task, 1).await.unwrap(), ["two None null 3"]);
}

#[tokio::test]
async fn a_backup_with_the_same_values_and_other_keys_is_read_again() {
    let bucket = Bucket::new();
    std::fs::create_dir(bucket.folder.path().join("topics/t")).unwrap();
    for key in [1, 2] {
        bucket.put("t/t+0+0.keys.json", &key.to_string());
        bucket.put("t/t+0+0.json", "7");
        bucket.touch("t/t+0+0.json", key);
        assert_eq!(
            bucket.take(&mut *bucket.task(&[]).await, 1).await.unwrap(),
            [format!("t Some(0) {key} 7")]
        );
    }
}

#[tokio::test]
async fn an_object_that_changes_after_the_listing_keeps_its_place() {
    let bucket = Bucket::new();
    std::fs::create_dir(bucket.folder.path().join("topics/t")).unwrap();
    (0..3).for_each(|offset| bucket.put(&format!("t/t+0+{offset}.json"), &offset.to_string()));
    let mut task = bucket.task(&[]).await;
    bucket.take(&mut *task, 1).await.unwrap();
    bucket.touch("t/t+0+1.json", 1);
    assert_eq!(bucket.take(&mut *task, 2).await.unwrap(), ["t Some(0) null 1", "t Some(0) null 2"]);
}

#[tokio::test]
async fn records_that_alternate_between_directories_stop_the_task() {
    for topic_id in [Some("c/x"), None] {
        for (states, is_ordered) in [(["a", "b", "a"], false), (["b", "a", "a"], true)] {
            let bucket = Bucket::new();
            let settings = [
                ("store.url", &*bucket.url),
                ("flush.size", "2"),
                ("partitioner.class", "FieldPartitioner"),
                ("partition.field.name", "state"),
            ];
            let values = states.map(|state| format!(r#"{{"state":"{state}"}}"#));
            export(&crate::cloud_storage::SINK, topic_id, &settings, &values.each_ref().map(String::as_str))
                .await
                .unwrap();
            let imported = bucket.take(&mut *bucket.task(&[]).await, 3).await;
            if is_ordered {
                assert_eq!(imported.unwrap(), values.map(|value| format!("t Some(0) null {value}")));
            } else {
                assert!(imported.unwrap_err().to_string().contains("their order would change"));
                bucket.take(&mut *bucket.task(&[("behavior.on.error", "log")]).await, 3).await.unwrap();
            }
        }
    }
}

#[tokio::test]
async fn an_empty_bucket_is_awaited_input_until_it_has_an_object() {
    let bucket = Bucket::new();
    let settings = [
        ("store.url", &*bucket.url),
        ("s3.poll.interval.ms", "1"),
        ("format.class", "JsonFormat"),
        ("mode", "GENERIC"),
        ("topic.regex.list", "t:.*"),
    ];
    let config = Config::parse(&[PLUGIN.keys], &crate::common::testing::properties(&settings)).unwrap();
    let Tasks::Source(make) = PLUGIN.tasks else { panic!("it is a source") };
    let mut task = make();
    task.start(bucket.context.clone(), &config).await.unwrap();
    let awaited = || config.warnings().input_problem(connect::InputProblem::Awaited);
    assert!(task.poll().await.unwrap().is_empty());
    assert_eq!(awaited().as_deref(), Some("there is no object below topics/"));
    bucket.put("a.json", "{}\n");
    bucket.take(&mut *task, 1).await.unwrap();
    assert_eq!(awaited(), None);
}
