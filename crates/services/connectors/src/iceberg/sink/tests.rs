//! Against a catalog in memory that can fail. `tests/connectors/lake.py` uses a real one, and independent readers.

use std::sync::{Arc, Mutex};

use apache_avro::types::Value as Avro;
use connect::{ConnectRecord, SchemaAndValue, Value};
use parquet::file::reader::{FileReader, SerializedFileReader};
use serde_json::{Value as Json, json};

use super::*;
use crate::common::testing::{http_server, properties};
use crate::iceberg::table;

#[derive(Default)]
struct State {
    metadata: Json,
    /// Whether the next commit happens, but gets an error as its response.
    loses_response: bool,
}

impl State {
    fn respond(&mut self, line: &str, body: &Json, location: &str) -> u16 {
        let metadata = &mut self.metadata;
        match line {
            "GET /v1/namespaces/db/tables/t" if metadata.is_null() => return 404,
            "POST /v1/namespaces/db/tables" => {
                *metadata = json!({
                    "format-version": 2, "table-uuid": "u", "location": location, "last-sequence-number": 0, "last-column-id": 10, "current-schema-id": 0,
                    "schemas": [body["schema"]], "default-spec-id": 0, "partition-specs": [body["partition-spec"]], "snapshots": [], "properties": {},
                });
            }
            "POST /v1/namespaces/db/tables/t" => {
                let (requirement, updates) = (&body["requirements"][1], &body["updates"]);
                if let Some(schema) = updates[0].get("schema") {
                    (metadata["current-schema-id"], metadata["last-column-id"]) =
                        (schema["schema-id"].clone(), updates[0]["last-column-id"].clone());
                    metadata["schemas"].as_array_mut().unwrap().push(schema.clone());
                } else if requirement["snapshot-id"] != metadata["current-snapshot-id"] {
                    return 409;
                } else {
                    (metadata["current-snapshot-id"], metadata["last-sequence-number"]) = (
                        updates[1]["snapshot-id"].clone(),
                        updates[0]["snapshot"]["sequence-number"].clone(),
                    );
                    metadata["snapshots"].as_array_mut().unwrap().push(updates[0]["snapshot"].clone());
                    metadata["properties"]
                        .as_object_mut()
                        .unwrap()
                        .extend(updates[2]["updates"].as_object().unwrap().clone());
                }
                return if std::mem::take(&mut self.loses_response) { 504 } else { 200 };
            }
            _ => {}
        }
        200
    }
}

struct Lake {
    folder: tempfile::TempDir,
    url: String,
    state: Arc<Mutex<State>>,
}

impl Lake {
    async fn new() -> Self {
        let (folder, state) = (tempfile::tempdir().unwrap(), Arc::<Mutex<State>>::default());
        let (location, shared) = (folder.path().display().to_string(), state.clone());
        let respond = move |line: &str, body: &[u8]| {
            let mut state = shared.lock().unwrap();
            (
                state.respond(line, &serde_json::from_slice(body).unwrap_or_default(), &location),
                json!({"metadata": state.metadata}).to_string(),
            )
        };
        Self { url: http_server(respond).await.0, folder, state }
    }

    async fn task(&self, interval: &str) -> IcebergTask {
        let settings = properties(&[
            ("name", "out"),
            ("iceberg.catalog.uri", &self.url),
            ("iceberg.catalog.warehouse", &self.folder.path().display().to_string()),
            ("iceberg.tables", "db.t"),
            ("iceberg.tables.auto-create-enabled", "true"),
            ("iceberg.tables.evolve-schema-enabled", "true"),
            ("iceberg.tables.default-partition-by", "truncate(id, 2)"),
            ("iceberg.control.commit.interval-ms", interval),
        ]);
        let mut task = IcebergTask::default();
        task.start(SinkTaskContext::default(), &Config::parse(&[KEYS], &settings).unwrap()).await.unwrap();
        task
    }

    /// The rows of the current snapshot, sorted.
    fn rows(&self) -> Vec<String> {
        fn field(record: &Avro, name: &str) -> Avro {
            let Avro::Record(fields) = record else { panic!("{record:?}") };
            fields.iter().find(|(own, _)| own == name).unwrap().1.clone()
        }
        let open = |path: Avro| {
            if let Avro::String(path) = path {
                std::fs::File::open(path).unwrap()
            } else {
                panic!("{path:?}")
            }
        };
        let entries = |path: Avro| apache_avro::Reader::new(open(path)).unwrap().map(|entry| entry.unwrap());
        let list = self.state.lock().unwrap().metadata["snapshots"].as_array().unwrap().last().unwrap()["manifest-list"].as_str().unwrap().to_owned();
        let files =
            entries(Avro::String(list)).flat_map(|manifest| entries(field(&manifest, "manifest_path")));
        let readers = files.map(|file| {
            SerializedFileReader::new(open(field(&field(&file, "data_file"), "file_path"))).unwrap()
        });
        let mut rows: Vec<_> = readers
            .flat_map(|reader| {
                reader.get_row_iter(None).unwrap().map(|row| row.unwrap().to_string()).collect::<Vec<_>>()
            })
            .collect();
        rows.sort();
        rows
    }
}

fn record(offset: i64, more: &[(&str, Value)]) -> SinkRecord {
    let value = SchemaAndValue::schemaless(Value::map(
        [("id", offset.into())].into_iter().chain(more.iter().cloned()),
    ));
    SinkRecord::new(
        ConnectRecord { timestamp: Some(offset), ..ConnectRecord::new("t", value) },
        TopicPartition::new("t", 0),
        offset,
    )
}

#[tokio::test]
async fn no_row_is_repeated_after_a_lost_response_or_by_a_task_that_was_replaced() {
    let (lake, records) = (Lake::new().await, [0, 1, 2, 3, 4].map(|offset| record(offset, &[])));
    let mut old = lake.task("3600000").await;
    old.put(&records[..4]).await.unwrap();
    assert_eq!(
        old.pre_commit([(records[0].origin.clone(), 4)].into())
            .await
            .unwrap()
            .into_values()
            .collect::<Vec<_>>(),
        [0]
    );
    let mut new = lake.task("0").await;
    lake.state.lock().unwrap().loses_response = true;
    assert!(new.put(&records[..3]).await.unwrap_err().is_retriable());
    new.put(&records[..3]).await.unwrap();
    old.due = Some(Instant::now());
    old.put(&[]).await.unwrap();
    new.put(&records[3..]).await.unwrap();
    assert_eq!(lake.rows(), [0, 1, 2, 3, 4].map(|id| format!("{{id: {id}}}")));

    let mut recreated = record(0, &[]);
    recreated.record.timestamp = Some(5);
    let error = lake.task("0").await.put(&[recreated]).await.unwrap_err().to_string();
    assert!(error.ends_with("remove the table property ottla.offsets.out.t.0"), "{error}");
}

#[tokio::test]
async fn a_commit_that_the_catalog_drops_fails_the_task_before_its_offsets_are_committed() {
    let (lake, records) = (Lake::new().await, [0, 1, 2].map(|offset| record(offset, &[])));
    let committable = async |task: &mut IcebergTask| {
        task.pre_commit([(records[0].origin.clone(), 3)].into()).await.unwrap()[&records[0].origin]
    };
    let mut task = lake.task("0").await;
    task.put(&records[..1]).await.unwrap();
    tokio::time::sleep(table::SETTLE_TIME).await;
    let before = lake.state.lock().unwrap().metadata.clone();
    task.put(&records[1..]).await.unwrap();
    assert_eq!(committable(&mut task).await, 1);
    lake.state.lock().unwrap().metadata = before;
    tokio::time::sleep(table::SETTLE_TIME).await;
    let error = task.put(&[]).await.unwrap_err();
    assert!(
        error.kind() == ErrorKind::Fatal && error.to_string().contains("lost the commit of t-0@1"),
        "{error}"
    );

    let mut task = lake.task("0").await;
    task.put(&records[1..]).await.unwrap();
    tokio::time::sleep(table::SETTLE_TIME).await;
    task.put(&[]).await.unwrap();
    assert_eq!((committable(&mut task).await, lake.rows().len()), (3, 3));
}

#[tokio::test]
async fn new_fields_become_columns_but_a_bad_record_changes_nothing() {
    let lake = Lake::new().await;
    let mut task = lake.task("0").await;
    let nested = Value::map([("tags", Value::Array(vec![1_i64.into(), 1.5.into()]))]);
    task.put(&[
        record(0, &[("n", 1_i64.into())]),
        record(1, &[("more", nested), ("at", Value::Timestamp(1))]),
    ])
    .await
    .unwrap();
    let error = task.put(&[record(2, &[("n", 1.5.into()), ("other", true.into())])]).await.unwrap_err();
    assert!(error.kind() == ErrorKind::Data && error.to_string().starts_with("t-0@2: db.t: n: "), "{error}");
    assert_eq!(
        lake.rows(),
        [
            "{id: 0, n: 1}",
            "{id: 1, n: null, more: {tags: [1.0, 1.5]}, at: 1970-01-01 00:00:00.001000 +00:00}"
        ]
    );
    assert_eq!(lake.state.lock().unwrap().metadata["schemas"].as_array().unwrap().len(), 2);
}
