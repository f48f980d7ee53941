//! Sinks that find objects in their store: their own, another topic's, or those of a release without labels.

use std::collections::HashSet;

use connect::{ErrorKind, Warnings};
use parquet::record::reader::RowIter;

use super::*;
use crate::common::object_sink::testing::export;
use crate::common::testing::http_server_with_headers;

const OLD: (&str, &str) = ("ottla.release", "1.0");
const STRICT: (&str, &str) = ("strict", "true");

struct Directory(tempfile::TempDir);

impl Directory {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    async fn export(
        &self,
        topic_id: Option<&str>,
        settings: &[(&str, &str)],
        values: &[&str],
    ) -> Result<Warnings> {
        let url = format!("file://{}", self.0.path().display());
        export(&PLUGIN, topic_id, &[&[("store.url", &*url), ("flush.size", "2")], settings].concat(), values)
            .await
    }

    fn text(&self) -> String {
        let texts =
            files(self.0.path()).into_values().map(|file| String::from_utf8(file).unwrap().replace('\n', ""));
        texts.collect::<Vec<_>>().join(" ")
    }

    fn parquet_rows(&self) -> Vec<String> {
        let files = files(&self.0.path().join("topics/t")).into_values();
        files
            .flat_map(|file| {
                RowIter::from_file_into(Box::new(SerializedFileReader::new(Bytes::from(file)).unwrap()))
            })
            .map(|row| row.unwrap().to_string())
            .collect()
    }
}

#[tokio::test]
async fn an_object_is_replaced_only_from_its_own_topic() {
    let keys = ("store.kafka.keys", "true");
    for (earlier, settings, values, expected) in [
        (Some("a/x"), &[][..], ["3", "4"], Some("34")),
        (Some("restored/x"), &[], ["3", "4"], Some("34")),
        (Some("b/y"), &[keys], ["3", "4"], None),
        (Some("a/y"), &[OLD], ["3", "4"], None),
        (None, &[], ["3", "4"], None),
        (None, &[], ["1", "2"], Some("12")),
        (None, &[OLD], ["3", "4"], Some("34")),
    ] {
        let directory = Directory::new();
        directory.export(earlier, &[], &["1", "2"]).await.unwrap();
        let result = directory.export(Some("a/x"), settings, &values).await;
        assert_eq!(result.is_ok(), expected.is_some(), "{earlier:?} {settings:?}: {result:?}");
        assert_eq!(directory.text(), expected.unwrap_or("12"));
    }
}

async fn export_to_bucket(url: &str, topic_id: &str, release: &str) -> Result<Warnings> {
    let settings = [
        ("store.url", url),
        ("s3.bucket.name", "b"),
        ("aws.access.key.id", "a"),
        ("aws.secret.access.key", "s"),
        ("flush.size", "1"),
        ("ottla.release", release),
    ];
    export(&PLUGIN, Some(topic_id), &settings, &["1", "2"]).await
}

#[tokio::test]
async fn a_sink_that_may_only_write_repeats_its_objects_and_stops_at_those_of_another_topic() {
    let mut stored = HashSet::new();
    let (url, _) = http_server_with_headers(move |line, headers, _| {
        if !line.starts_with("PUT") {
            return (403, String::new());
        }
        let is_new = stored.insert(line.to_owned());
        (if is_new || !headers.contains_key("if-none-match") { 200 } else { 412 }, String::new())
    })
    .await;
    for is_repeat in [false, true, true] {
        let warnings = export_to_bucket(&url, "a/x", "1.1").await.unwrap().list();
        assert_eq!(warnings.iter().any(|warning| warning.message.contains("and replaced")), is_repeat);
    }
    for _restart in 0..3 {
        let error = export_to_bucket(&url, "b/y", "1.1").await.unwrap_err().to_string();
        assert!(error.contains("would be overwritten"), "{error}");
    }
    export_to_bucket(&url, "a/x", "1.1").await.unwrap();
}

#[tokio::test]
async fn a_sink_that_may_not_write_markers_either_replaces_objects_with_a_warning() {
    let (url, _) = http_server_with_headers(|line, headers, _| {
        if !line.starts_with("PUT") || line.contains("_origins") {
            return (403, String::new());
        }
        (if headers.contains_key("if-none-match") { 412 } else { 200 }, String::new())
    })
    .await;
    let warnings = export_to_bucket(&url, "a/x", "1.1").await.unwrap().list();
    assert!(warnings.iter().any(|warning| warning.message.contains("and replaced")), "{warnings:?}");
}

#[tokio::test]
async fn a_bucket_needs_neither_conditional_writes_nor_reads() {
    // The statuses of HEAD and of a conditional PUT.
    for (head, conditional, release, expected) in [
        (404, 200, "1.1", Ok("create create")),
        (404, 400, "1.1", Ok("create put put")),
        (403, 200, "1.1", Ok("create mark mark create")),
        (403, 400, "1.1", Ok("create put put")),
        (403, 412, "1.0", Ok("create put create put")),
        (200, 200, "1.1", Err("")),
    ] {
        let writes = Arc::new(Mutex::new(Vec::new()));
        let seen = writes.clone();
        let (url, _) = http_server_with_headers(move |line, headers, _| {
            if !line.starts_with("PUT") {
                return (head, "other".to_owned());
            }
            let is_conditional = headers.contains_key("if-none-match");
            let write = if is_conditional { "create" } else { "put" };
            seen.lock().push(if line.contains("_origins") { "mark" } else { write });
            (if is_conditional { conditional } else { 200 }, String::new())
        })
        .await;
        let result = export_to_bucket(&url, "a/x", release).await;
        let writes = writes.lock().join(" ");
        assert_eq!(if result.is_ok() { Ok(&*writes) } else { Err(&*writes) }, expected, "{result:?}");
        assert!(result.err().is_none_or(|error| error.to_string().contains("would be overwritten")));
    }
}

#[tokio::test]
async fn a_connector_deletes_its_objects_once_it_has_written_their_records_again() {
    let values = ["0", "1", "2", "3", "4", "5"];
    for (name, size, expected) in [
        ("a", "3", "012 345"),
        ("a", "5", "01234 45"),
        ("a", "1", "0 1 2 3 4 5"),
        ("b", "3", "012 23 345 45"),
    ] {
        let directory = Directory::new();
        directory.export(Some("a/x"), &[("name", "a")], &values).await.unwrap();
        directory.export(Some("a/x"), &[("name", name), ("flush.size", size)], &values).await.unwrap();
        assert_eq!(directory.text(), expected);
    }
}

#[tokio::test]
async fn an_object_stays_if_one_of_its_records_is_not_written_again() {
    let directory = Directory::new();
    let skips = ("behavior.on.null.values", "ignore");
    directory.export(Some("a/x"), &[skips], &["0", "1", "2", "3", "4", "null", "6"]).await.unwrap();
    let compacted = ["0", "1", "null", "3", "4", "null", "6"];
    let warnings = directory.export(Some("a/x"), &[skips, ("flush.size", "5")], &compacted).await.unwrap();
    assert_eq!(directory.text(), "01346 23");
    assert!(warnings.list()[0].message.contains("2.json is kept"));
}

#[tokio::test]
async fn a_value_with_the_separator_stops_only_a_strict_sink() {
    let format = ("format.class", "ByteArrayFormat");
    let values = [r#""{\"a\":1}\n""#, r#""b\nc""#];
    for settings in [&[format][..], &[format, OLD]] {
        let directory = Directory::new();
        let warnings = directory.export(None, settings, &values).await.unwrap().list();
        assert_eq!((warnings[0].count, warnings[0].lossy), (2, true));
        assert_eq!(Vec::from_iter(files(directory.0.path()).into_values()), [b"{\"a\":1}\n\nb\nc\n"]);
    }
    let directory = Directory::new();
    let error = directory.export(None, &[format, STRICT], &values).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Data);
    assert_eq!(directory.text(), "");
}

#[tokio::test]
async fn a_time_outside_the_day_stops_only_a_strict_parquet_sink() {
    let time = connect::Schema::int64().named("io.debezium.time.MicroTime");
    let schema = connect::SchemaRef::from(connect::Schema::structure([("t", time)]));
    for is_strict in [false, true] {
        let directory = Directory::new();
        let url = format!("file://{}", directory.0.path().display());
        let strict = is_strict.to_string();
        let mut task = task(&[("store.url", &url), ("flush.size", "2"), PARQUET, ("strict", &strict)]).await;
        let records = [(0, 5_i64), (1, -1)].map(|(offset, time)| {
            let row = connect::Struct::of(schema.clone(), vec![time.into()]).unwrap();
            let mut record = record(offset);
            record.record.value = connect::SchemaAndValue::new(schema.clone(), row);
            record
        });
        let result = task.put(&records).await;
        if is_strict {
            assert_eq!(result.unwrap_err().kind(), ErrorKind::Data);
        } else {
            result.unwrap();
            assert_eq!(directory.parquet_rows(), ["{t: 5}", "{t: -1}"]);
        }
    }
}

#[tokio::test]
async fn any_schema_compatibility_is_accepted() {
    for (level, warnings) in [("BACKWARD_TRANSITIVE", 0), ("sideways", 1)] {
        let found = Directory::new().export(None, &[("schema.compatibility", level)], &[]).await.unwrap();
        assert_eq!(found.list().len(), warnings);
    }
}

const PARQUET: (&str, &str) = ("format.class", "ParquetFormat");
const PRICES: [&str; 4] = [r#"{"p":10}"#, r#"{"p":20}"#, r#"{"p":19.49}"#, r#"{"p":0.5}"#];

#[tokio::test]
async fn schemaless_parquet_keeps_its_types_in_another_task() {
    let directory = Directory::new();
    let first = [r#"{"p":0.5,"n":null,"o":{},"id":9007199254740993}"#, r#"{"p":1,"id":1}"#];
    directory.export(None, &[PARQUET], &first).await.unwrap();
    let later = [r#"{"new":[1],"p":10}"#, r#"{"n":7,"o":{"a":1},"id":2}"#];
    let warnings = directory.export(None, &[PARQUET], &later).await.unwrap();
    assert_eq!(
        directory.parquet_rows(),
        [
            "{p: 10.0, n: null, o: null, id: null, new: [1]}",
            r#"{p: null, n: "7", o: "{"a":1}", id: 2, new: null}"#
        ]
    );
    assert!(warnings.list()[0].message.starts_with("column t.n: it is text"));
}

#[tokio::test]
async fn a_fraction_after_a_file_of_integers_stops_a_new_sink_and_is_counted_by_an_old_one() {
    let directory = Directory::new();
    for values in [&PRICES[..], &PRICES[2..]] {
        let error = directory.export(None, &[PARQUET], values).await.unwrap_err();
        assert!(
            error.kind() == ErrorKind::Data && error.to_string().contains("19.49 does not fit"),
            "{error}"
        );
        assert_eq!(directory.parquet_rows(), ["{p: 10}", "{p: 20}"]);
    }
    let warnings =
        directory.export(None, &[PARQUET, OLD], &[&PRICES[..], &PRICES[..2]].concat()).await.unwrap();
    assert!(warnings.list()[0].lossy);
    assert_eq!(
        directory.parquet_rows(),
        ["10", "20", "19.49", "0.5", "10.0", "20.0"].map(|price| format!("{{p: {price}}}"))
    );
}

#[tokio::test]
async fn the_first_of_two_tasks_to_store_a_file_chooses_the_types() {
    let directory = Directory::new();
    let url = format!("file://{}", directory.0.path().display());
    let mut slow = task(&[("store.url", &url), ("flush.size", "2"), PARQUET]).await;
    slow.put(&[record(8)]).await.unwrap();
    directory.export(None, &[PARQUET], &[r#"{"id":0.5}"#; 2]).await.unwrap();
    slow.put(&[record(9)]).await.unwrap();
    assert_eq!(directory.parquet_rows()[3], r#"{id: 9.0, city: "a/b"}"#);
}
