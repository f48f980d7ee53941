//! The source's query modes and the sink's insert modes.

use std::time::Duration;

use connect::StoredOffsets;

use super::{Place, record};

#[tokio::test]
async fn each_mode_reads_what_is_new() {
    for place in Place::all().await {
        place.run("CREATE TABLE orders (id INTEGER NOT NULL PRIMARY KEY, name VARCHAR(20), changed TIMESTAMP(6) NOT NULL);\nINSERT INTO orders VALUES (1, 'a', '2024-01-01 00:00:00.000001'), (2, 'b', '2024-01-01 00:00:00.000001')").await;
        let quick = [("poll.interval.ms", "0"), ("batch.max.rows", "1")];
        let start = async |offsets: &StoredOffsets, more: &[(&str, &str)]| {
            let settings: Vec<_> = quick.iter().chain(more).copied().collect();
            place.source(offsets, &settings).await.unwrap()
        };
        let names = |rows: Vec<String>| {
            rows.iter().map(|row| row.split('|').nth(1).unwrap().to_owned()).collect::<String>()
        };
        let by_id = [("mode", "incrementing"), ("incrementing.column.name", "id")];
        let by_timestamp = [("mode", "timestamp"), ("timestamp.column.name", "changed")];
        let by_both = [
            ("mode", "timestamp+incrementing"),
            ("timestamp.column.name", "changed"),
            ("incrementing.column.name", "id"),
        ];
        let query = [("query", "SELECT id, name, changed FROM orders"), ("topic.prefix", "all")];
        let by_query: Vec<_> = by_both.iter().chain(&query).copied().collect();
        let modes: [&[(&str, &str)]; 4] = [&by_id, &by_timestamp, &by_both, &by_query];
        let offsets = modes.map(|_| StoredOffsets::default());
        for (mode, offsets) in modes.iter().zip(&offsets) {
            let mut source = start(offsets, mode).await;
            assert_eq!(names(source.texts().await), "ab", "{} {mode:?}", place.url);
            assert_eq!(names(source.texts().await), "", "{} {mode:?}", place.url);
        }
        assert_eq!(
            names(
                start(&StoredOffsets::default(), &[("mode", "bulk"), ("poll.interval.ms", "600000")])
                    .await
                    .texts()
                    .await
            ),
            "ab"
        );
        place.run("INSERT INTO orders VALUES (3, 'c', '2024-01-01 00:00:00.000002');\nUPDATE orders SET name = 'A', changed = '2024-01-02 00:00:00' WHERE id = 1").await;
        // A restarted task resumes at the stored offset.
        for ((mode, offsets), expect) in modes.iter().zip(&offsets).zip(["c", "cA", "cA", "cA"]) {
            assert_eq!(names(start(offsets, mode).await.texts().await), expect, "{} {mode:?}", place.url);
        }
    }
}

#[tokio::test]
async fn an_offset_stands_behind_all_rows_of_its_moment() {
    for place in Place::all().await {
        place.run("CREATE TABLE orders (id INTEGER, changed TIMESTAMP NOT NULL);\nINSERT INTO orders VALUES (1, '2024-01-01 00:00:00'), (2, '2024-01-01 00:00:00'), (3, '2024-01-01 00:00:01')").await;
        let settings = [
            ("mode", "timestamp"),
            ("timestamp.column.name", "changed"),
            ("batch.max.rows", "1"),
            ("poll.interval.ms", "0"),
        ];
        let mut source = place.source(&StoredOffsets::default(), &settings).await.unwrap();
        let records = source.read().await.unwrap();
        let offsets: Vec<_> = records.iter().map(|record| record.source_offset.is_some()).collect();
        assert_eq!(offsets, [false, true, true], "{}", place.url);
    }
}

#[tokio::test]
async fn timestamps_are_compared_in_the_zone_in_which_they_are_read() {
    for zone in ["UTC", "America/New_York", "Europe/Berlin"] {
        for place in Place::all().await {
            place.run("CREATE TABLE orders (changed TIMESTAMP(6) NOT NULL)").await;
            let settings = [
                ("mode", "timestamp"),
                ("timestamp.column.name", "changed"),
                ("poll.interval.ms", "0"),
                ("db.timezone", zone),
            ];
            let mut source = place.source(&StoredOffsets::default(), &settings).await.unwrap();
            for time in ["09:00:00.0006", "10:00:00"] {
                place.run(&format!("INSERT INTO orders VALUES ('2024-05-04 {time}')")).await;
                assert_eq!(source.texts().await.len(), 1, "{} {zone} {time}", place.url);
            }
        }
    }
}

#[tokio::test]
async fn text_that_is_no_timestamp_is_not_skipped() {
    let place = Place::sqlite();
    place
        .run("CREATE TABLE orders (changed TIMESTAMP NOT NULL);\nINSERT INTO orders VALUES ('05/04/2024')")
        .await;
    let settings = [("mode", "timestamp"), ("timestamp.column.name", "changed")];
    let error = place.source(&StoredOffsets::default(), &settings).await.unwrap().read().await.unwrap_err();
    assert!(error.to_string().contains("05/04/2024 is not a timestamp"), "{error}");
}

#[tokio::test]
async fn old_changes_wait_and_new_tables_are_found() {
    let place = Place::sqlite();
    place.run("CREATE TABLE orders (changed TIMESTAMP NOT NULL);\nINSERT INTO orders VALUES (unixepoch('subsec') * 1000)").await;
    let settings = [("mode", "timestamp"), ("timestamp.column.name", "changed"), ("poll.interval.ms", "0")];
    let delayed: Vec<_> =
        settings.iter().copied().chain([("timestamp.delay.interval.ms", "3600000")]).collect();
    assert_eq!(place.source(&StoredOffsets::default(), &delayed).await.unwrap().texts().await.len(), 0);
    tokio::time::sleep(Duration::from_millis(2)).await;
    assert_eq!(place.source(&StoredOffsets::default(), &settings).await.unwrap().texts().await.len(), 1);

    let context = connect::ConnectorContext::default();
    let mut connector = (crate::jdbc::SOURCE.connector)();
    let settings = place.settings(&[("mode", "bulk"), ("table.poll.interval.ms", "20")]);
    let config = connect::Config::parse(&[crate::jdbc::SOURCE.keys], &settings).unwrap();
    connector.start(context.clone(), &config).await.unwrap();
    assert_eq!(connector.task_configs(&config, 5).await.unwrap().len(), 1);
    place.run("CREATE TABLE items (id INTEGER)").await;
    tokio::time::timeout(Duration::from_secs(30), context.asked()).await.expect("it asks for new tasks");
    assert_eq!(connector.task_configs(&config, 5).await.unwrap().len(), 2);
    connector.stop().await;
}

#[tokio::test]
async fn rows_follow_their_keys() {
    for place in Place::all().await {
        let settings = [
            ("pk.mode", "record_key"),
            ("pk.fields", "id"),
            ("delete.enabled", "true"),
            ("auto.create", "true"),
            ("auto.evolve", "true"),
        ];
        let upsert: Vec<_> = settings.iter().copied().chain([("insert.mode", "upsert")]).collect();
        let mut sink = place.sink(&upsert).await.unwrap();
        let put = [
            record(0, "1", r#"{"name": "one", "size": 1}"#),
            record(1, "2", r#"{"name": "two", "size": null}"#),
            record(2, "1", r#"{"name": "ONE", "size": 11}"#),
            record(3, "3", r#"{"name": "three", "size": 3}"#),
            record(4, "2", "null"),
            record(5, "3", "null"),
            record(6, "3", r#"{"name": "again", "size": 4}"#),
            // A column that the table does not have yet.
            record(7, "4", r#"{"name": "four", "size": 4, "color": "red"}"#),
        ];
        sink.put(&put).await.unwrap();
        let rows = async || place.rows("SELECT id, name, size, color FROM orders ORDER BY id").await;
        assert_eq!(rows().await, ["1|ONE|11|null", "3|again|4|null", "4|four|4|red"], "{}", place.url);

        let update: Vec<_> = settings
            .iter()
            .copied()
            .chain([("insert.mode", "update"), ("fields.whitelist", "name")])
            .collect();
        let mut sink = place.sink(&update).await.unwrap();
        sink.put(&[
            record(8, "1", r#"{"name": "new", "size": 0}"#),
            record(9, "9", r#"{"name": "nobody", "size": 0}"#),
        ])
        .await
        .unwrap();
        assert_eq!(rows().await, ["1|new|11|null", "3|again|4|null", "4|four|4|red"], "{}", place.url);

        let kafka = [("pk.mode", "kafka"), ("auto.create", "true"), ("table.name.format", "log_${topic}")];
        let mut sink = place.sink(&kafka).await.unwrap();
        sink.put(&[record(8, "1", r#"{"name": "a"}"#), record(9, "1", r#"{"name": "b"}"#)]).await.unwrap();
        let rows = place.rows("SELECT * FROM log_orders ORDER BY __connect_offset").await;
        assert_eq!(rows, ["orders|0|8|a", "orders|0|9|b"], "{}", place.url);
    }
}
