//! The offsets in a table, through recreated topics, rollbacks and resets.

use super::*;

fn ids(ids: &[i64]) -> Vec<String> {
    ids.iter().map(|id| format!("{{id: {id}}}")).collect()
}

#[tokio::test]
async fn a_recreated_topic_is_written_from_its_start() {
    let (lake, records) = (Lake::new().await, [0, 1, 2].map(|offset| record(offset, &[])));
    lake.start("c/1", &[]).await.unwrap().put(&records[..2]).await.unwrap();
    lake.start("c/2", &[]).await.unwrap().put(&records).await.unwrap();
    assert_eq!(lake.rows(), ids(&[0, 0, 1, 1, 2]));
}

#[tokio::test]
async fn a_rollback_stops_the_sink_until_its_offsets_are_set_or_reset() {
    for is_reset in [false, true] {
        let (lake, records) = (Lake::new().await, [0, 1, 2].map(|offset| record(offset, &[])));
        let mut task = lake.task("0").await;
        task.put(&records[..1]).await.unwrap();
        task.put(&records[1..2]).await.unwrap();
        lake.edit(|metadata| {
            metadata["current-snapshot-id"] = metadata["snapshots"][0]["snapshot-id"].clone()
        });
        assert!(
            task.put(&records[2..])
                .await
                .unwrap_err()
                .to_string()
                .contains("was rolled back, and has lost records of t:0")
        );
        assert!(lake.start("c/1", &[]).await.is_err());
        let (settings, set) = (lake.settings(&[]), |index| {
            OffsetChanges::Sink([(TopicPartition::new("t", index), Some(1))].into())
        });
        assert!(
            IcebergSink
                .alter_offsets(&settings, &set(5))
                .await
                .unwrap_err()
                .to_string()
                .contains("set its offset too")
        );
        let changes = set(0);
        assert!(
            if is_reset {
                IcebergSink.reset_offsets(&settings, &changes)
            } else {
                IcebergSink.alter_offsets(&settings, &changes)
            }
            .await
            .unwrap()
        );
        assert!(
            IcebergSink.reset_offsets(&settings, &changes).await.unwrap(),
            "a repeated request is harmless"
        );
        lake.task("0").await.put(&records[usize::from(!is_reset)..]).await.unwrap();
        assert_eq!(lake.rows(), ids(&[0, 1, 2]));
    }
}

#[tokio::test]
async fn offsets_outlive_their_snapshot_until_they_are_reset() {
    let (lake, records) = (Lake::new().await, [record(0, &[])]);
    lake.task("0").await.put(&records).await.unwrap();
    lake.start("c/1", &[("name", "other")]).await.unwrap().put(&[record(7, &[])]).await.unwrap();
    lake.edit(|metadata| metadata["snapshots"].as_array_mut().unwrap().remove(0));
    lake.task("0").await.put(&records).await.unwrap();
    assert_eq!(lake.rows(), ids(&[0, 7]));
    assert!(
        IcebergSink.reset_offsets(&lake.settings(&[]), &OffsetChanges::Sink(BTreeMap::new())).await.unwrap()
    );
    lake.task("0").await.put(&records).await.unwrap();
    assert_eq!(lake.rows(), ids(&[0, 0, 7]));
}

#[tokio::test]
async fn a_table_that_lacks_a_partition_asks_for_all_of_it() {
    let lake = Lake::new().await;
    let settings = [
        (FILL_NEW_TABLES, "true"),
        ("iceberg.tables.upsert-mode-enabled", "true"),
        ("iceberg.tables.default-id-columns", "id"),
    ];
    let partitions = [0, 1].map(|index| TopicPartition::new("t", index));
    let mut task = lake.start("c/1", &settings).await.unwrap();
    assert_eq!(task.unwritten(&partitions).await.unwrap(), partitions);
    lake.start("c/1", &settings).await.unwrap().put(&[record(0, &[])]).await.unwrap();
    assert_eq!(task.unwritten(&partitions).await.unwrap(), partitions[1..]);
    assert_eq!(task.config.warnings().list(), []);

    let mut task = lake.start("c/2", &settings).await.unwrap();
    assert_eq!(task.unwritten(&partitions).await.unwrap(), partitions);
    let content = task.destination_content(&record(0, &[])).await.unwrap();
    assert_eq!(content, DestinationContent::RowsOf("c/1".into()));
}

#[tokio::test]
async fn partitions_for_a_table_that_exists_are_a_warning() {
    let lake = Lake::new().await;
    lake.start("c/1", &[("iceberg.tables.default-partition-by", "")])
        .await
        .unwrap()
        .put(&[record(0, &[])])
        .await
        .unwrap();
    assert!(lake.task("0").await.config.warnings().list()[0].message.starts_with("the partitions of db.t"));
}
