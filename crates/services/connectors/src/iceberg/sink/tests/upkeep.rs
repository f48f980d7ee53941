//! Compaction and expiry. `tests/connectors/lake_upkeep.py` is the long version, with kills and independent readers.

use std::collections::BTreeSet;

use super::*;
use crate::iceberg::upkeep::{Activity, Progress, RoundRunner};

pub(super) const UPSERTS: [(&str, &str); 5] = [
    ("iceberg.tables.cdc-field", "op"),
    ("iceberg.tables.default-id-columns", "id"),
    ("iceberg.tables.default-partition-by", ""),
    ("iceberg.tables.auto-create-props.history.expire.min-snapshots-to-keep", "3"),
    ("iceberg.tables.auto-create-props.history.expire.max-snapshot-age-ms", "-60000"),
];

pub(super) fn change(offset: i64, id: i64, operation: &str) -> SinkRecord {
    record(offset, &[("id", id.into()), ("n", (offset % 2).into()), ("op", operation.into())])
}

/// Makes one commit of four new rows for each number.
pub(super) async fn insert(task: &mut IcebergTask, commits: std::ops::Range<i64>) {
    for commit in commits {
        task.put(&[0, 1, 2, 3].map(|row| change(commit * 4 + row, commit * 4 + row, "I"))).await.unwrap();
    }
}

impl Lake {
    pub(super) async fn keeper(&self) -> RoundRunner {
        self.keeper_of(&Config::parse(&[KEYS], &self.settings(&[])).unwrap()).await
    }

    async fn keeper_of(&self, config: &Config) -> RoundRunner {
        let mut catalog = Catalog::open(config).await.unwrap();
        RoundRunner::new("db.t", &catalog.load("db.t").await.unwrap().unwrap(), &catalog)
    }

    pub(super) async fn tidy(&self) -> Result<()> {
        self.tidy_with(&[]).await.map(drop)
    }

    /// Runs the rounds of a new task until nothing is left to do.
    pub(super) async fn tidy_with(&self, settings: &[(&str, &str)]) -> Result<Vec<connect::Warning>> {
        let config = Config::parse(&[KEYS], &self.settings(settings)).unwrap();
        let mut keeper = self.keeper_of(&config).await;
        for round in 0..20 {
            if keeper.round(Activity::Idle, now() + catalog::SETTLE_TIME * round).await? == Progress::Done {
                return Ok(config.warnings().list());
            }
        }
        panic!("upkeep does not end")
    }

    pub(super) fn snapshots(&self) -> Vec<Json> {
        self.edit(|metadata| metadata["snapshots"].as_array().unwrap().clone())
    }

    /// Returns the id of the snapshot that was current.
    fn roll_to(&self, id: &Json) -> Json {
        self.edit(|metadata| std::mem::replace(&mut metadata["current-snapshot-id"], id.clone()))
    }

    pub(super) fn count(&self, content: DataContentType) -> usize {
        self.files().iter().filter(|(_, file)| file.content_type() == content).count()
    }

    fn stored(&self) -> BTreeSet<String> {
        let folder = self.folder.path();
        crate::common::testing::files(folder)
            .keys()
            .map(|name| folder.join(name).display().to_string())
            .collect()
    }

    fn reachable(&self) -> BTreeSet<String> {
        let mut paths = BTreeSet::new();
        for snapshot in self.snapshots() {
            let current = self.roll_to(&snapshot["snapshot-id"]);
            paths.insert(snapshot["manifest-list"].as_str().unwrap().to_owned());
            paths.extend(self.manifests().into_iter().map(|manifest| manifest.manifest_path));
            paths.extend(self.files().iter().map(|(_, file)| file.file_path().to_owned()));
            self.roll_to(&current);
        }
        paths
    }
}

pub(super) fn now() -> std::time::Instant {
    std::time::Instant::now()
}

#[tokio::test]
async fn upkeep_changes_no_row_and_leaves_exactly_the_reachable_files() {
    testkit::long_test!(Connect);
    let mut random = testkit::Random::seeded();
    for (partitioning, mode) in DELETE_MODES {
        let lake = Lake::new().await;
        let mut writers = Vec::new();
        for name in ["out", "other"] {
            let more = [("name", name), ("iceberg.tables.default-partition-by", partitioning), mode];
            writers.push(lake.start("c/1", &[&UPSERTS[..], &more].concat()).await.unwrap());
        }
        let mut model = BTreeMap::new();
        let mut tagged = Vec::new();
        for commit in 0..12 {
            let mut changes = Vec::new();
            for offset in commit * 12..commit * 12 + 12 {
                let id = 10 + random.below(80) as i64;
                let operation = *random.pick(&["I", "U", "U", "D"]);
                changes.push(change(offset, id, operation));
                model.insert(id, format!("{{id: {id}, n: {}, op: {operation:?}}}", offset % 2));
            }
            model.retain(|_, row| !row.contains('D'));
            writers[random.below(2)].put(&changes).await.unwrap();
            if commit == 1 {
                tagged = lake.rows();
                lake.edit(|metadata| {
                    metadata["refs"]["v1"] =
                        json!({"type": "tag", "snapshot-id": metadata["current-snapshot-id"]})
                });
            }
            if commit == 7 {
                let fields =
                    json!([{"source-id": 1, "field-id": 1001, "name": "b", "transform": "bucket[2]"}]);
                lake.edit(|metadata| {
                    metadata["partition-specs"]
                        .as_array_mut()
                        .unwrap()
                        .push(json!({"spec-id": 5, "fields": fields}));
                    metadata["default-spec-id"] = 5.into();
                });
            }
            if commit % 4 == 2 {
                // The task does not learn the outcome of its commit, and ends.
                lake.state.lock().loses_response = true;
                lake.tidy().await.unwrap_err();
                assert!(lake.rows().iter().eq(model.values()));
            }
        }
        lake.tidy().await.unwrap();
        assert!(lake.rows().iter().eq(model.values()), "partitioned by '{partitioning}'");
        assert_eq!(lake.count(DataContentType::EqualityDeletes), 0);
        assert_eq!(lake.snapshots().len(), 4);
        assert_eq!(
            lake.snapshots()[3]["summary"]["total-data-files"],
            lake.count(DataContentType::Data).to_string()
        );
        assert_eq!(lake.stored(), lake.reachable());
        lake.roll_to(&lake.snapshots()[0]["snapshot-id"]);
        assert_eq!(lake.rows(), tagged);
    }
}

#[tokio::test]
async fn a_row_that_another_writer_deletes_during_a_merge_stays_deleted() {
    for mode in [BY_EQUALITY, BY_POSITION] {
        let lake = Lake::new().await;
        let mut task = lake.start("c/1", &[&UPSERTS[..], &[mode]].concat()).await.unwrap();
        insert(&mut task, 0..8).await;
        lake.edit(|metadata| metadata["properties"]["gc.enabled"] = "false".into());
        // The merge leaves these out, which moves the rows after them.
        task.put(&[change(40, 2, "D"), change(41, 29, "D")]).await.unwrap();
        let before = lake.edit(|metadata| metadata.clone());
        task.put(&[change(42, 30, "D"), change(43, 3, "U")]).await.unwrap();
        task.put(&[change(44, 0, "D"), change(45, 3, "U")]).await.unwrap();
        let expected = lake.rows();
        let mut keeper = lake.keeper().await;
        let after = lake.edit(|metadata| std::mem::replace(metadata, before));
        lake.state.lock().next_metadata = Some(after);
        keeper.round(Activity::Busy, now()).await.unwrap();
        assert_eq!(lake.count(DataContentType::Data), 3);
        assert_eq!(lake.rows(), expected);
        assert_eq!(lake.snapshots().len(), 12, "gc.enabled=false forbids expiry");
        assert_eq!(lake.snapshots()[11]["summary"]["operation"], "replace");
    }
}

#[tokio::test]
async fn a_merge_follows_renamed_dropped_added_and_widened_columns() {
    let lake = Lake::new().await;
    let mut task = lake.start("c/1", &[UPSERTS[2]]).await.unwrap();
    let schema =
        connect::Schema::structure([("a", connect::Schema::int32()), ("b", connect::Schema::int32())]);
    let item: Value =
        connect::Struct::of(schema.into(), vec![Value::Int32(1), Value::Int32(2)]).unwrap().into();
    for offset in 0..8 {
        let columns = [("items", Value::Array(vec![item.clone(), Value::Null])), ("at", Value::Timestamp(1))];
        task.put(&[record(offset, &columns)]).await.unwrap();
    }
    lake.edit(|metadata| {
        let fields = &mut metadata["schemas"][0]["fields"][1]["type"]["element"]["fields"];
        fields[0] = json!({"id": 99, "name": "a", "type": "int", "required": false});
        fields[1]["name"] = "c".into();
        fields[1]["type"] = "long".into();
    });
    lake.tidy().await.unwrap();
    assert_eq!(lake.files().len(), 1);
    assert_eq!(
        lake.rows()[7],
        "{id: 7, items: [{a: null, c: 2}, null], at: 1970-01-01 00:00:00.001000 +00:00}"
    );
}

#[tokio::test]
async fn an_interrupted_deletion_is_finished_by_the_next_task() {
    let lake = Lake::new().await;
    insert(&mut lake.start("c/1", &UPSERTS).await.unwrap(), 0..4).await;
    lake.edit(|metadata| metadata["properties"]["history.expire.min-snapshots-to-keep"] = "1".into());
    let before = lake.stored();
    lake.keeper().await.round(Activity::Idle, now()).await.unwrap();
    assert!(lake.snapshots().len() == 1 && lake.stored().is_superset(&before));
    for path in lake.stored().difference(&lake.reachable()).filter(|path| !path.contains("/snap-")) {
        std::fs::remove_file(path).unwrap();
    }
    let uncommitted = lake.folder.path().join("data/uncommitted.parquet");
    std::fs::write(&uncommitted, "").unwrap();
    lake.tidy().await.unwrap();
    std::fs::remove_file(uncommitted).unwrap();
    assert_eq!(lake.stored(), lake.reachable());
}

#[tokio::test]
async fn the_files_of_refused_commits_expire() {
    let lake = Lake::new().await;
    // Equality deletes give upkeep something to commit at once.
    let mut task = lake.start("c/1", &[&UPSERTS[..], &[BY_EQUALITY]].concat()).await.unwrap();
    lake.state.lock().refuses = true;
    insert(&mut task, 0..1).await;
    lake.state.lock().refuses = true;
    lake.tidy().await.unwrap();
    assert_ne!(lake.stored(), lake.reachable());
    insert(&mut task, 1..4).await;
    lake.tidy().await.unwrap();
    assert_eq!(lake.stored(), lake.reachable());
    assert_eq!(lake.rows().len(), 16);

    let mut task = lake.start("c/1", &UPSERTS).await.unwrap();
    lake.state.lock().refuses = true;
    task.put(&[change(16, 0, "U")]).await.unwrap();
    insert(&mut task, 5..9).await;
    lake.tidy().await.unwrap();
    assert_eq!(lake.stored(), lake.reachable(), "those of position deletes too");
}

#[tokio::test]
async fn a_metadata_file_is_deleted_once_the_task_sees_it_leave_the_log() {
    let lake = Lake::new().await;
    let mut task = lake.start("c/1", &[("iceberg.tables.upkeep-enabled", "true")]).await.unwrap();
    task.put(&[record(0, &[])]).await.unwrap();
    let path = |version: i64| lake.folder.path().join(format!("metadata/v{version}.metadata.json"));
    for version in 1..=4 {
        std::fs::write(path(version), "").unwrap();
        lake.state.lock().extras = json!({"metadata-location": path(version)});
        let log = json!([{"timestamp-ms": version, "metadata-file": path(version - 1)}]);
        lake.edit(|metadata| metadata["metadata-log"] = log);
        task.put(&[record(version, &[])]).await.unwrap();
    }
    task.put(&[]).await.unwrap();
    assert_eq!([1, 2, 3, 4].map(|version| path(version).exists()), [false, false, true, true]);
}

#[tokio::test]
async fn an_idle_connector_keeps_its_offsets_and_notices_a_rollback() {
    let lake = Lake::new().await;
    let idle = [("name", "idle")];
    let records = [change(0, 100, "I"), change(1, 101, "I")];
    let mut busy = lake.start("c/1", &UPSERTS).await.unwrap();
    insert(&mut busy, 0..1).await;
    lake.start("c/1", &idle).await.unwrap().put(&records[..1]).await.unwrap();
    insert(&mut busy, 1..3).await;
    lake.tidy().await.unwrap();
    lake.start("c/1", &idle).await.unwrap().put(&records).await.unwrap();
    assert_eq!(lake.rows().len(), 14);

    lake.roll_to(&lake.snapshots()[2]["snapshot-id"]);
    insert(&mut busy, 3..7).await;
    assert!(lake.tidy().await.unwrap_err().to_string().contains("ottla.offsets.idle"));
    assert!(lake.start("c/1", &idle).await.err().unwrap().to_string().contains("rolled back"));
    IcebergSink.reset_offsets(&lake.settings(&idle), &OffsetChanges::Sink(BTreeMap::new())).await.unwrap();
    lake.tidy().await.unwrap();
    lake.start("c/1", &idle).await.unwrap().put(&records).await.unwrap();
    assert_eq!(lake.rows().len(), 30);
}

#[tokio::test]
async fn upkeep_is_on_by_default_only_in_a_table_that_a_new_connector_has_created() {
    for creator in ["1.0", "1.1"] {
        let lake = Lake::new().await;
        let mut task = IcebergTask::default();
        for (release, commits) in [(creator, 0..1), ("1.1", 1..8)] {
            let mut settings = lake.settings(&[("ottla.release", release), UPSERTS[2]]);
            settings.remove("iceberg.tables.upkeep-enabled");
            task.start(SinkTaskContext::default(), &Config::parse(&[KEYS], &settings).unwrap())
                .await
                .unwrap();
            insert(&mut task, commits).await;
        }
        let properties = lake.edit(|metadata| metadata["properties"].clone());
        if creator == "1.0" {
            assert!(properties.as_object().unwrap().keys().eq(["format-version", "ottla.offsets.out"]));
            continue;
        }
        assert_eq!(properties["history.expire.min-snapshots-to-keep"], "100");
        let started = now();
        while lake.snapshots().len() == 8 {
            assert!(started.elapsed() < testkit::timeout(), "the files are not merged");
            task.put(&[]).await.unwrap();
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        assert_eq!((lake.files().len(), lake.rows().len()), (1, 32));
    }
}
