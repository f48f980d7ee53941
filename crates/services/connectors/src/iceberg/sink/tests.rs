//! Against a catalog in memory that can fail. `tests/connectors/lake.py` uses a real one, and independent readers.

mod catalogs;
mod changed_columns;
mod conversions;
mod files;
mod history;
mod names_and_times;
mod offsets;
mod position_deletes;
mod unchanged_values;
mod upkeep;

use std::sync::Arc;

use base::sync::Mutex;
use connect::{ConnectRecord, SchemaAndValue, Value};
use iceberg::spec::{DataContentType, DataFile, FormatVersion, Manifest, ManifestFile, ManifestList};
use parquet::file::reader::{FileReader, SerializedFileReader};
use parquet::record::RowAccessor;
use serde_json::{Value as Json, json};

use super::*;
use crate::common::testing::{http_server, properties};

#[derive(Default)]
struct State {
    metadata: Json,
    /// Whether the next commit happens, but gets an error as its response.
    loses_response: bool,
    /// Whether the next commit is refused.
    refuses: bool,
    /// What another writer makes of the table after the next request.
    next_metadata: Option<Json>,
    /// The sequence number that a commit to another branch takes just before the next one.
    sequence_before_commit: Option<i64>,
    /// More members of each response.
    extras: Json,
}

impl State {
    fn respond(&mut self, line: &str, body: &Json, location: &str) -> u16 {
        let metadata = &mut self.metadata;
        match line {
            "GET /v1/namespaces/db/tables/t" if metadata.is_null() => return 404,
            "POST /v1/namespaces/db/tables" => {
                *metadata = json!({
                    "format-version": 2, "table-uuid": "u", "location": location, "last-sequence-number": 0, "last-column-id": 10, "current-schema-id": 0,
                    "schemas": [body["schema"]], "default-spec-id": 0, "partition-specs": [body["partition-spec"]], "snapshots": [], "properties": body["properties"],
                });
            }
            "POST /v1/namespaces/db/tables/t" if std::mem::take(&mut self.refuses) => return 409,
            "POST /v1/namespaces/db/tables/t" => {
                let requirement = &body["requirements"][1];
                if requirement.get("snapshot-id").is_some_and(|id| *id != metadata["current-snapshot-id"]) {
                    return 409;
                }
                if let Some(taken) = self.sequence_before_commit.take() {
                    metadata["last-sequence-number"] = taken.into();
                }
                let sequence = body["updates"][0]["snapshot"]["sequence-number"].as_i64();
                if sequence.is_some() && sequence <= metadata["last-sequence-number"].as_i64() {
                    return 400;
                }
                for update in body["updates"].as_array().unwrap() {
                    let mut push = |list: &str, field: &str| {
                        metadata[list].as_array_mut().unwrap().push(update[field].clone())
                    };
                    match update["action"].as_str().unwrap() {
                        "add-spec" => push("partition-specs", "spec"),
                        "add-schema" => {
                            push("schemas", "schema");
                            (metadata["current-schema-id"], metadata["last-column-id"]) =
                                (update["schema"]["schema-id"].clone(), update["last-column-id"].clone());
                        }
                        "add-snapshot" => {
                            push("snapshots", "snapshot");
                            metadata["last-sequence-number"] = update["snapshot"]["sequence-number"].clone();
                        }
                        "set-snapshot-ref" => metadata["current-snapshot-id"] = update["snapshot-id"].clone(),
                        "set-properties" => metadata["properties"]
                            .as_object_mut()
                            .unwrap()
                            .extend(update["updates"].as_object().unwrap().clone()),
                        "remove-properties" => metadata["properties"]
                            .as_object_mut()
                            .unwrap()
                            .retain(|name, _| update["removals"][0] != *name),
                        "remove-snapshots" => {
                            let ids = update["snapshot-ids"].as_array().unwrap();
                            assert_eq!(ids.len(), 1, "Iceberg's Java library before 1.9 takes no more");
                            metadata["snapshots"]
                                .as_array_mut()
                                .unwrap()
                                .retain(|snapshot| !ids.contains(&snapshot["snapshot-id"]));
                        }
                        _ => {}
                    }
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
            let mut state = shared.lock();
            let status = state.respond(line, &serde_json::from_slice(body).unwrap_or_default(), &location);
            let mut response = state.extras.clone();
            response["metadata"] = state.metadata.clone();
            if let Some(next) = state.next_metadata.take() {
                state.metadata = next;
            }
            (status, response.to_string())
        };
        Self { url: http_server(respond).await.0, folder, state }
    }

    fn settings(&self, more: &[(&str, &str)]) -> Properties {
        let settings = properties(&[
            ("name", "out"),
            ("iceberg.catalog.uri", &self.url),
            ("iceberg.catalog.warehouse", &self.folder.path().display().to_string()),
            ("iceberg.tables", "db.t"),
            ("iceberg.tables.auto-create-enabled", "true"),
            ("iceberg.tables.evolve-schema-enabled", "true"),
            ("iceberg.tables.default-partition-by", "truncate(id, 2)"),
            ("iceberg.control.commit.interval-ms", "0"),
            ("iceberg.tables.upkeep-enabled", "false"),
        ]);
        settings.into_iter().chain(properties(more)).collect()
    }

    async fn start(&self, topic_id: &str, more: &[(&str, &str)]) -> Result<IcebergTask> {
        let (mut task, context) = (IcebergTask::default(), SinkTaskContext::default());
        context.set_topic_identity("t", topic_id.into());
        task.start(context, &Config::parse(&[KEYS], &self.settings(more))?).await.map(|()| task)
    }

    async fn task(&self, interval: &str) -> IcebergTask {
        self.start("c/1", &[("iceberg.control.commit.interval-ms", interval)]).await.unwrap()
    }

    fn edit<T>(&self, edit: impl FnOnce(&mut Json) -> T) -> T {
        edit(&mut self.state.lock().metadata)
    }

    fn manifests(&self) -> Vec<ManifestFile> {
        let metadata = self.edit(|metadata| metadata.clone());
        let current = metadata["snapshots"]
            .as_array()
            .unwrap()
            .iter()
            .find(|snapshot| snapshot["snapshot-id"] == metadata["current-snapshot-id"]);
        let list = std::fs::read(current.unwrap()["manifest-list"].as_str().unwrap()).unwrap();
        ManifestList::parse_with_version(&list, FormatVersion::V2).unwrap().entries().to_vec()
    }

    /// The files of the current snapshot, with their sequence numbers.
    fn files(&self) -> Vec<(i64, DataFile)> {
        let entries = |listed: ManifestFile| {
            let (entries, _) =
                Manifest::parse_avro(&std::fs::read(&listed.manifest_path).unwrap()).unwrap().into_parts();
            entries.into_iter().filter(|entry| entry.is_alive()).map(move |entry| {
                (entry.sequence_number.unwrap_or(listed.sequence_number), entry.data_file.clone())
            })
        };
        self.manifests().into_iter().flat_map(entries).collect()
    }

    /// The rows of the current snapshot that no delete applies to, sorted.
    fn rows(&self) -> Vec<String> {
        let read = |file: &DataFile| parquet(file).into_iter().map(|row| row.unwrap());
        let (deletes, data): (Vec<_>, Vec<_>) =
            self.files().into_iter().partition(|(_, file)| file.content_type() != DataContentType::Data);
        let (deletes, positions): (Vec<_>, Vec<_>) =
            deletes.into_iter().partition(|(_, file)| file.equality_ids().is_some());
        let positions: Vec<_> = positions
            .iter()
            .flat_map(|(_, file)| read(file))
            .map(|row| (row.get_string(0).unwrap().clone(), row.get_long(1).unwrap()))
            .collect();
        let distinct = std::collections::BTreeSet::from_iter(&positions);
        assert_eq!(distinct.len(), positions.len(), "a row is deleted twice");
        let is_live = |path: &String| data.iter().any(|(_, file)| file.file_path() == path);
        assert!(positions.iter().all(|(path, _)| is_live(path)), "a position delete has lost its data file");
        let mut rows = Vec::new();
        for (sequence, file) in &data {
            let applies = |(own, delete): &&(i64, DataFile)| {
                own > sequence
                    && (delete.partition().fields().is_empty() || delete.partition() == file.partition())
            };
            let ids: Vec<_> = deletes.iter().filter(applies).flat_map(|(_, delete)| read(delete)).collect();
            let present = read(file)
                .zip(0..)
                .filter(|(_, position)| !positions.contains(&(file.file_path().to_owned(), *position)));
            let kept = present.map(|(row, _)| row).filter(|row| {
                !ids.iter()
                    .any(|id| id.get_column_iter().all(|part| row.get_column_iter().any(|own| own == part)))
            });
            rows.extend(kept.map(|row| row.to_string()));
        }
        rows.sort();
        rows
    }
}

/// Each has a partitioning, and a setting that decides how rows are deleted.
const DELETE_MODES: [(&str, (&str, &str)); 7] = [
    ("", BY_POSITION),
    ("n", BY_POSITION),
    ("bucket(id, 2)", BY_POSITION),
    ("", BY_EQUALITY),
    ("n", BY_EQUALITY),
    ("bucket(id, 2)", BY_EQUALITY),
    ("n", (table::GLOBAL_DELETES, "true")),
];
const BY_POSITION: (&str, &str) = (table::DELETE_MODE, "position");
const BY_EQUALITY: (&str, &str) = (table::DELETE_MODE, "equality");

fn parquet(file: &DataFile) -> SerializedFileReader<std::fs::File> {
    SerializedFileReader::new(std::fs::File::open(file.file_path()).unwrap()).unwrap()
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
    lake.state.lock().loses_response = true;
    assert!(new.put(&records[..3]).await.unwrap_err().is_retriable());
    new.put(&records[..3]).await.unwrap();
    old.due = Some(Instant::now());
    old.put(&[]).await.unwrap();
    new.put(&records[3..]).await.unwrap();
    assert_eq!(lake.rows(), [0, 1, 2, 3, 4].map(|id| format!("{{id: {id}}}")));

    // Format 1 has no topic id, so a record's timestamp is the only evidence.
    lake.state.lock().metadata["properties"] = json!({"ottla.offsets.out.t.0": "5@4"});
    lake.task("0").await.put(&records).await.unwrap();
    assert_eq!(lake.rows().len(), 5);
    let mut recreated = record(0, &[]);
    recreated.record.timestamp = Some(5);
    let error = lake.task("0").await.put(&[recreated]).await.unwrap_err().to_string();
    assert!(error.ends_with("reset the connector's offsets"), "{error}");
}

#[tokio::test]
async fn rows_that_have_become_arrays_are_not_repeated_either() {
    let lake = Lake::new().await;
    let settings = [("iceberg.tables.default-partition-by", "")];
    let records = Vec::from_iter((0..3500).map(|offset| record(offset, &[])));
    for end in [1500, 3072, 3500] {
        lake.start("c/1", &settings).await.unwrap().put(&records[..end]).await.unwrap();
        let mut expected = Vec::from_iter((0..end).map(|id| format!("{{id: {id}}}")));
        expected.sort();
        assert!(lake.rows() == expected, "{end}");
    }
}

#[tokio::test]
async fn a_commit_that_the_catalog_drops_fails_the_task_before_its_offsets_are_committed() {
    testkit::long_test!(Connect);
    let (lake, records) = (Lake::new().await, [0, 1, 2].map(|offset| record(offset, &[])));
    let committable = async |task: &mut IcebergTask| {
        task.pre_commit([(records[0].origin.clone(), 3)].into()).await.unwrap()[&records[0].origin]
    };
    let mut task = lake.task("0").await;
    task.put(&records[..1]).await.unwrap();
    tokio::time::sleep(catalog::SETTLE_TIME).await;
    let before = lake.state.lock().metadata.clone();
    task.put(&records[1..]).await.unwrap();
    assert_eq!(committable(&mut task).await, 1);
    lake.state.lock().metadata = before;
    tokio::time::sleep(catalog::SETTLE_TIME).await;
    let error = task.put(&[]).await.unwrap_err();
    assert!(
        error.kind() == ErrorKind::Fatal && error.to_string().contains("lost the commit of t-0@1"),
        "{error}"
    );

    let mut task = lake.task("0").await;
    task.put(&records[1..]).await.unwrap();
    tokio::time::sleep(catalog::SETTLE_TIME).await;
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
    assert_eq!(lake.state.lock().metadata["schemas"].as_array().unwrap().len(), 2);
}

#[tokio::test]
async fn a_new_column_takes_the_fractions_of_later_records_in_its_batch() {
    let lake = Lake::new().await;
    let mut task = lake.task("0").await;
    let priced = |offset, name, price: Value| {
        record(offset, &[(name, Value::map([("net", price.clone()), ("all", Value::Array(vec![price]))]))])
    };
    task.put(&[priced(0, "a", 10_i64.into()), priced(1, "a", 19.5.into())]).await.unwrap();
    task.put(&[priced(2, "b", 10_i64.into()), priced(3, "b", 0.5.into()), record(4, &[("id", 4.0.into())])])
        .await
        .unwrap();
    assert_eq!(
        lake.rows(),
        [
            "{id: 0, a: {net: 10.0, all: [10.0]}}",
            "{id: 1, a: {net: 19.5, all: [19.5]}}",
            "{id: 2, a: null, b: {net: 10.0, all: [10.0]}}",
            "{id: 3, a: null, b: {net: 0.5, all: [0.5]}}",
            "{id: 4, a: null, b: null}",
        ]
    );
}

#[tokio::test]
async fn a_dropped_table_is_a_loss() {
    let lake = Lake::new().await;
    let mut task = lake.task("0").await;
    task.put(&[record(0, &[])]).await.unwrap();
    lake.edit(|metadata| metadata["table-uuid"] = "another".into());
    let error = task.put(&[record(1, &[])]).await.unwrap_err().to_string();
    assert!(error.contains("the table was dropped"), "{error}");
    let loss = task.config.warnings().list().pop().unwrap();
    assert!(loss.lossy && loss.message.starts_with("table db.t: it was dropped"), "{loss:?}");
}

#[tokio::test]
async fn a_field_without_a_column_is_a_warning() {
    let lake = Lake::new().await;
    let mut task = lake.start("c/1", &[("iceberg.tables.evolve-schema-enabled", "false")]).await.unwrap();
    task.put(&[record(0, &[]), record(1, &[("added", true.into())])]).await.unwrap();
    assert!(task.config.warnings().list()[0].message.starts_with("the field added: it is not written"));
}

#[tokio::test]
async fn tabulars_commit_interval_is_validated_only_where_it_applies() {
    for (release, is_refused) in [("1.0", false), ("1.1", true)] {
        let settings = [
            ("iceberg.catalog.uri", "http://127.0.0.1:1"),
            ("iceberg.tables", "db.t"),
            ("ottla.release", release),
            (TABULAR_COMMIT_INTERVAL, "10s"),
        ];
        let mut validation = Validation::new(&properties(&settings));
        validation.check(KEYS);
        IcebergSink.validate(&mut validation).await;
        assert_eq!(format!("{validation:?}").contains("must be a number"), is_refused, "{validation:?}");
    }
}

#[tokio::test]
async fn a_new_connector_follows_tabulars_name_of_the_commit_interval() {
    for (release, interval, commits) in [("1.0", "0", false), ("1.0", "10s", false), ("1.1", "0", true)] {
        let lake = Lake::new().await;
        let mut settings = lake.settings(&[("ottla.release", release), (TABULAR_COMMIT_INTERVAL, interval)]);
        settings.remove(COMMIT_INTERVAL);
        let mut task = IcebergTask::default();
        task.start(SinkTaskContext::default(), &Config::parse(&[KEYS], &settings).unwrap()).await.unwrap();
        task.put(&[record(0, &[])]).await.unwrap();
        assert_eq!(lake.edit(|metadata| metadata["current-snapshot-id"].is_number()), commits);
    }
}

#[tokio::test]
async fn requests_to_the_catalog_can_be_signed() {
    let (url, _) = crate::common::testing::http_server_with_headers(|_, headers, _| {
        let is_signed =
            format!("{:?}", headers.get("authorization")).contains("/eu-west-1/glue/aws4_request");
        (if is_signed { 200 } else { 403 }, "{}".to_owned())
    })
    .await;
    for is_enabled in [true, false] {
        let settings = [
            ("uri", &*url),
            ("rest.sigv4-enabled", &is_enabled.to_string()),
            ("rest.signing-name", "glue"),
            ("rest.signing-region", "eu-west-1"),
            ("rest.access-key-id", "a"),
            ("rest.secret-access-key", "s"),
        ]
        .map(|(name, value)| (format!("iceberg.catalog.{name}"), value.to_owned()));
        let config = Config::parse(&[KEYS], &settings.into()).unwrap();
        assert_eq!(catalog::Catalog::open(&config).await.is_ok(), is_enabled);
    }
}
