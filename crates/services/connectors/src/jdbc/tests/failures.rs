//! A dropped connection at every request and response in turn.

use std::collections::BTreeSet;

use connect::StoredOffsets;
use testkit::FaultProxy;

use super::{Place, record};

/// Each database server, with a proxy in front of it and the URL that goes through the proxy.
async fn proxied() -> Vec<(Place, FaultProxy, String)> {
    let through_proxy = |place: Place| {
        let port = place.url.parse::<crate::common::jdbc_url::Address>().unwrap().hosts.first()?.1?;
        let proxy = FaultProxy::start(port);
        let url = place.url.replace(&format!(":{port}"), &format!(":{}", proxy.port()));
        Some((place, proxy, url))
    };
    Place::all().await.into_iter().filter_map(through_proxy).collect()
}

#[tokio::test]
async fn the_source_loses_no_row() {
    testkit::long_test!(Connect);
    for (place, proxy, url) in proxied().await {
        let rows: Vec<_> = (0..60).map(|id| format!("({id}, '2020-01-01', repeat('x', 1000))")).collect();
        place.run(&format!("CREATE TABLE t (id int PRIMARY KEY, at timestamp NOT NULL, pad text);\nINSERT INTO t VALUES {}", rows.join(","))).await;
        for mode in ["timestamp", "incrementing", "timestamp+incrementing", "bulk"] {
            let settings = [
                ("connection.url", &*url),
                ("mode", mode),
                ("timestamp.column.name", "at"),
                ("incrementing.column.name", "id"),
                ("batch.max.rows", "5"),
            ];
            for step in 1.. {
                let mut source = place.source(&StoredOffsets::default(), &settings).await.unwrap();
                proxy.fail_at(step);
                let mut ids = BTreeSet::new();
                loop {
                    match source.task.poll().await {
                        Ok(records) if records.is_empty() => break,
                        Ok(records) => ids.extend(records.iter().map(|source_record| {
                            source_record.record.value.value.field("id").unwrap().as_i64()
                        })),
                        Err(error) => assert!(error.is_retriable(), "{error}"),
                    }
                }
                assert_eq!(ids.len(), 60, "{url} {mode}, fault {step}");
                if !proxy.disarm() {
                    break;
                }
            }
        }
    }
}

#[tokio::test]
async fn the_sink_loses_no_record() {
    testkit::long_test!(Connect);
    for (place, proxy, url) in proxied().await {
        let records = [record(0, "1", r#"{"v":1}"#), record(1, "2", r#"{"v":2}"#), record(2, "1", "null")];
        for step in 1.. {
            let table = format!("t{step}");
            let settings = [
                ("connection.url", &*url),
                ("table.name.format", &table),
                ("auto.create", "true"),
                ("insert.mode", "upsert"),
                ("pk.mode", "record_key"),
                ("pk.fields", "id"),
                ("delete.enabled", "true"),
            ];
            let mut sink = place.sink(&settings).await.unwrap();
            proxy.fail_at(step);
            while let Err(error) = sink.put(&records).await {
                assert!(error.is_retriable(), "{error}");
            }
            assert_eq!(place.rows(&format!("SELECT * FROM {table}")).await, ["2|2"], "{url}, fault {step}");
            if !proxy.disarm() {
                break;
            }
        }
    }
}

#[tokio::test]
async fn configurations_that_would_miss_rows_are_refused() {
    let place = Place::sqlite();
    place.run("CREATE TABLE orders (at timestamp NOT NULL)").await;
    for (name, value, expected) in
        [("query.suffix", "LIMIT 2", "query.suffix"), ("table.whitelist", "ordrs", "ordrs")]
    {
        let started = place
            .source(
                &StoredOffsets::default(),
                &[("mode", "timestamp"), ("timestamp.column.name", "at"), (name, value)],
            )
            .await;
        assert!(started.err().unwrap().to_string().contains(expected));
    }
}
