//! `ottla topic iceberg` against a mock catalog. `tests/connectors/topic_iceberg.py` reads the tables of a real one.

use std::collections::HashMap;
use std::sync::Arc;

use axum::http::{StatusCode, Uri};
use base::sync::Mutex;
use client::{Producer, Record};
use serde_json::{Value, json};

use super::{Platform, request, until};

/// The metadata of each table of the namespace `kafka`.
type Tables = Arc<Mutex<HashMap<String, Value>>>;

fn respond(tables: &Tables, warehouse: &str, path: &str, body: &Value) -> Option<Value> {
    let Some(name) = path.strip_prefix("/v1/namespaces/kafka/tables") else {
        return path.starts_with("/v1/").then(|| json!({}));
    };
    let name = name.strip_prefix('/').or(body["name"].as_str())?;
    let mut tables = tables.lock();
    if body["schema"].is_object() {
        let metadata = json!({
            "format-version": 2, "table-uuid": format!("{name} {}", tables.len()), "location": format!("{warehouse}/{name}"), "last-sequence-number": 0,
            "last-column-id": 100, "current-schema-id": 0, "schemas": [body["schema"]], "default-spec-id": 0,
            "partition-specs": [body["partition-spec"]], "snapshots": [], "properties": body["properties"],
        });
        tables.insert(name.to_owned(), metadata);
    }
    let metadata = tables.get_mut(name)?;
    for update in body["updates"].as_array().into_iter().flatten() {
        match update["action"].as_str()? {
            "add-snapshot" => {
                metadata["snapshots"].as_array_mut()?.push(update["snapshot"].clone());
                metadata["last-sequence-number"] = update["snapshot"]["sequence-number"].clone();
            }
            "set-snapshot-ref" => metadata["current-snapshot-id"] = update["snapshot-id"].clone(),
            "set-properties" => {
                metadata["properties"].as_object_mut()?.extend(update["updates"].as_object()?.clone())
            }
            "add-schema" => {
                metadata["schemas"].as_array_mut()?.push(update["schema"].clone());
                metadata["current-schema-id"] = update["schema"]["schema-id"].clone();
                metadata["last-column-id"] = update["last-column-id"].clone();
            }
            "set-current-schema" => {}
            other => panic!("unexpected update {other}"),
        }
    }
    Some(json!({"metadata": metadata}))
}

async fn start_catalog(tables: Tables, warehouse: String) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let router = axum::Router::new().fallback(move |uri: Uri, body: String| {
        let response =
            respond(&tables, &warehouse, uri.path(), &serde_json::from_str(&body).unwrap_or_default());
        std::future::ready(response.map(|body| body.to_string()).ok_or(StatusCode::NOT_FOUND))
    });
    tokio::spawn(async move { axum::serve(listener, router).await });
    url
}

/// Returns a table's columns, and the rows of its first commit.
fn summary(metadata: &Value) -> Option<String> {
    let column = |field: &Value| {
        format!("{} {}", field["name"].as_str().unwrap(), field["type"].as_str().unwrap_or("struct"))
    };
    let mut columns: Vec<_> = metadata["schemas"][0]["fields"].as_array()?.iter().map(column).collect();
    columns.sort();
    Some(format!(
        "{}: {}",
        columns.join(", "),
        metadata["snapshots"][0]["summary"]["added-records"].as_str()?
    ))
}

#[tokio::test(flavor = "multi_thread")]
async fn one_command_appends_or_upserts_a_topic() {
    let console = format!("http://127.0.0.1:{}", testkit::free_port());
    let platform =
        Platform::start(&["num.partitions=1", &format!("ottla.console.listeners={console}")]).await;
    let tables = Tables::default();
    let folder = tempfile::tempdir().unwrap();
    let warehouse = folder.path().display().to_string();
    let catalog = start_catalog(tables.clone(), warehouse.clone()).await;
    let iceberg = |topic: &str, catalog: &str| {
        let flags = "-c iceberg.control.commit.interval-ms=0 -c iceberg.catalog.header.X-Login=s3cret";
        platform
            .tool(&format!("topic iceberg {topic} --catalog {catalog} --warehouse {warehouse} {flags}"), "")
    };
    platform.tool("topic create users --config cleanup.policy=compact", "").unwrap();
    platform.tool("topic create view.public.v --config cleanup.policy=compact", "").unwrap();
    let producer = Producer::builder(&platform.kafka).build().await.unwrap();
    let event = |op| {
        json!({"op": op, "after": {"id": 1}, "source": {"db": "d", "table": "t"}, "ts_ms": 1}).to_string()
    };
    for (topic, key, values, table, expected) in [
        (
            "Web-Sales",
            "k",
            &[r#"{"price":10}"#, r#"{"price":10.5}"#, "oops"][..],
            "web_sales",
            "price double: 2",
        ),
        ("users", "ann", &[r#"{"age":1}"#, r#"{"Age":2}"#], "users", "_key string, age long: 1"),
        (
            "view.public.v",
            r#"{"c":null}"#,
            &[r#"{"c":null,"avg":2.5}"#, r#"{"c":null,"avg":1.99346405228758169935}"#],
            "view_public_v",
            "_key string, avg double: 1",
        ),
        ("d.t", r#"{"id":1}"#, &[&event("c"), &event("u")], "d_t", "_cdc struct, id long: 1"),
    ] {
        for value in values {
            producer
                .send(Record::new(topic).key(key).value((*value).to_owned()))
                .await
                .unwrap()
                .await
                .unwrap();
        }
        let message = iceberg(topic, &catalog).unwrap();
        assert!(message.contains(&format!("the table kafka.{table}.")), "{message}");
        assert!(message.contains("The table keeps at least 1h of history."), "{message}");
        until(expected, async || tables.lock().get(table).and_then(summary).unwrap_or_default()).await;
    }
    assert_eq!(crate::first_light::read_topic(&platform.kafka, "dlq.iceberg.Web-Sales", 1).await, ["oops"]);
    until(true, async || {
        platform.try_tool("connector describe iceberg-view.public.v").1.contains("it is rounded")
    })
    .await;
    // Another table gets the whole topic, and so does one that was dropped.
    iceberg("Web-Sales --replace --table kafka.moved", &catalog).unwrap();
    until("price double: 2", async || tables.lock().get("moved").and_then(summary).unwrap_or_default()).await;
    platform.tool("connector delete -y iceberg-Web-Sales", "").unwrap();
    tables.lock().remove("web_sales");
    iceberg("Web-Sales", &catalog).unwrap();
    until("price double: 2", async || tables.lock().get("web_sales").and_then(summary).unwrap_or_default())
        .await;
    platform.write(
        "delete.json",
        r#"{"version": 1, "partitions": [{"topic": "d.t", "partition": 0, "offset": 1}]}"#,
    );
    platform.tool("kafka-delete-records --offset-json-file delete.json", "").unwrap();
    let (_, plan) = platform.try_tool(&format!("topic iceberg d.t --catalog {catalog} --dry-run"));
    assert!(plan.contains("the table may lack rows") && plan.contains("errors.tolerance=none"), "{plan}");
    assert!(iceberg("users", &catalog).unwrap_err().contains("add --replace"));
    assert!(iceberg("missing", &catalog).unwrap_err().contains("missing"));
    let message = iceberg("users --replace --history 2h", &catalog).unwrap();
    assert!(message.contains("keeps at least 2h of history"), "{message}");
    until(json!("7200000"), async || {
        tables.lock()["users"]["properties"]["history.expire.max-snapshot-age-ms"].clone()
    })
    .await;
    tables.lock().get_mut("users").unwrap()["properties"]
        .as_object_mut()
        .unwrap()
        .remove("ottla.upkeep.enabled");
    let message = iceberg("users -c name=second", &catalog).unwrap();
    assert!(message.contains("Upkeep is off"), "{message}");
    let error = iceberg("users -c name=wrong", &format!("{catalog}/wrong")).unwrap_err();
    assert!(error.contains("was saved, but fails"), "{error}");

    let url = format!("{console}/api/connectors.describe");
    let (_, shown) =
        request("POST", &url, &[("x-ottla-console", "1")], json!({"name": "iceberg-users"})).await;
    assert!(shown.contains(r#"X-Login":"••••••""#) && shown.contains(&catalog), "{shown}");
}

/// A node, and a mock catalog beside it.
struct Lake {
    platform: Platform,
    tables: Tables,
    flags: String,
    _warehouse: tempfile::TempDir,
}

impl Lake {
    async fn start() -> Self {
        let tables = Tables::default();
        let folder = tempfile::tempdir().unwrap();
        let warehouse = folder.path().display().to_string();
        let catalog = start_catalog(tables.clone(), warehouse.clone()).await;
        let flags =
            format!("--catalog {catalog} --warehouse {warehouse} -c iceberg.control.commit.interval-ms=0");
        let platform =
            Platform::start(&["num.partitions=1", "ottla.connect.offset.flush.interval.ms=200"]).await;
        Self { platform, tables, flags, _warehouse: folder }
    }

    /// Returns what the command prints.
    fn iceberg(&self, arguments: &str) -> String {
        let (is_ok, output) = self.platform.try_tool(&format!("topic iceberg {arguments} {}", self.flags));
        assert!(is_ok, "{output}");
        output
    }

    async fn send(&self, topic: &str, records: &[(&str, &str)]) {
        let producer = Producer::builder(&self.platform.kafka).build().await.unwrap();
        for (key, value) in records {
            let record = Record::new(topic).key((*key).to_owned());
            let record = if value.is_empty() { record } else { record.value((*value).to_owned()) };
            producer.send(record).await.unwrap().await.unwrap();
        }
    }

    /// Waits until the table's newest snapshot has these totals.
    async fn await_totals(&self, table: &str, expected: &[(&str, &str)]) {
        until(Vec::from_iter(expected.iter().map(|(_, total)| json!(total))), async || {
            let metadata = self.tables.lock().get(table).cloned().unwrap_or_default();
            let newest =
                metadata["snapshots"].as_array().and_then(|all| all.last().cloned()).unwrap_or_default();
            Vec::from_iter(expected.iter().map(|(name, _)| newest["summary"][name].clone()))
        })
        .await;
    }

    async fn await_status(&self, text: &str, is_shown: bool) {
        let what = format!("the status shows {text}: {is_shown}");
        let status = async || self.platform.try_tool("status").1;
        testkit::eventually_async(&what, status, |status| status.contains(text) == is_shown).await;
    }

    async fn connect(&self, method: &str, path: &str, body: Value) -> (u16, String) {
        request(method, &format!("{}/connectors/{path}", self.platform.connect), &[], body).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offset_that_a_user_has_set_wins_over_the_filling_of_a_new_table() {
    let lake = Lake::start().await;
    lake.platform.tool("topic create t", "").unwrap();
    lake.iceberg("t");
    lake.connect("PUT", "iceberg-t/stop", Value::Null).await;
    let skip = json!({"offsets": [{"partition": {"kafka_topic": "t", "kafka_partition": 0}, "offset": {"kafka_offset": 2}}]});
    lake.send("t", &[("k", r#"{"n":0}"#), ("k", r#"{"n":1}"#), ("k", "a dead letter")]).await;
    until(200, async || lake.connect("PATCH", "iceberg-t/offsets", skip.clone()).await.0).await;
    lake.connect("PUT", "iceberg-t/resume", Value::Null).await;
    let await_offset = async |offset: i64| {
        let text = format!(r#""kafka_offset":{offset}"#);
        until(true, async || lake.connect("GET", "iceberg-t/offsets", Value::Null).await.1.contains(&text))
            .await;
    };
    // The task commits an offset, and restarts, before there is a table.
    await_offset(3).await;
    lake.iceberg("t --replace --history 2h");
    lake.send("t", &[("k", r#"{"n":3}"#)]).await;
    await_offset(4).await;
    lake.await_totals("t", &[("total-records", "1")]).await;
    // The choice was for that table only.
    lake.iceberg("t --replace --table kafka.other");
    lake.await_totals("other", &[("total-records", "3")]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replacing_the_sink_of_a_view_keeps_the_ids_that_its_table_has() {
    let lake = Lake::start().await;
    lake.platform.tool("topic create view.public.v --config cleanup.policy=compact", "").unwrap();
    lake.send("view.public.v", &[(r#"{"c":1}"#, r#"{"c":1,"n":1}"#), (r#"{"c":2}"#, r#"{"c":2,"n":1}"#)])
        .await;
    // The command of 1.1.0 chose no key column.
    lake.iceberg("view.public.v -c iceberg.tables.key-column=");
    lake.await_totals("view_public_v", &[("total-records", "2")]).await;
    lake.iceberg("view.public.v --replace");
    lake.send("view.public.v", &[(r#"{"c":1}"#, r#"{"c":1,"n":2}"#), (r#"{"c":2}"#, "")]).await;
    lake.await_totals("view_public_v", &[("total-records", "3"), ("total-position-deletes", "2")]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_with_rows_of_an_earlier_topic_is_a_finding_until_it_is_dropped() {
    let lake = Lake::start().await;
    let create = || lake.platform.tool("topic create users --config cleanup.policy=compact", "").unwrap();
    create();
    lake.send("users", &[("ann", r#"{"age":1}"#), ("bob", r#"{"age":2}"#)]).await;
    lake.iceberg("users");
    lake.await_totals("users", &[("total-records", "2")]).await;

    lake.platform.tool("topic delete users --yes", "").unwrap();
    create();
    lake.send("users", &[("cy", r#"{"age":3}"#)]).await;
    lake.await_totals("users", &[("total-records", "3")]).await;
    lake.platform.tool("connector restart iceberg-users", "").unwrap();
    lake.send("users", &[("di", r#"{"age":4}"#)]).await;
    lake.await_totals("users", &[("total-records", "4")]).await;
    lake.await_status("table_diverged", true).await;

    lake.tables.lock().remove("users");
    lake.platform.tool("connector restart iceberg-users", "").unwrap();
    lake.await_totals("users", &[("total-records", "2")]).await;
    lake.await_status("table_diverged", false).await;

    // The table outlives the cluster.
    let fresh = Lake { platform: Platform::start(&["num.partitions=1"]).await, ..lake };
    fresh.platform.tool("topic create users --config cleanup.policy=compact", "").unwrap();
    fresh.send("users", &[("cy", r#"{"age":5}"#)]).await;
    fresh.iceberg("users");
    fresh.await_status("table_diverged", true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_warning_of_a_field_without_a_type_ends_when_it_has_a_column() {
    let lake = Lake::start().await;
    lake.send("web", &[("k", r#"{"id":1,"items":[]}"#)]).await;
    lake.iceberg("web");
    lake.await_status("has no column for it", true).await;
    lake.send("web", &[("k", r#"{"id":2,"items":[{"s":"a"}]}"#)]).await;
    lake.await_totals("web", &[("total-records", "2")]).await;
    lake.await_status("has no column for it", false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrected_sink_writes_the_records_that_were_dead_letters() {
    let lake = Lake::start().await;
    lake.send("logs", &[("k", "hello 1"), ("k", "hello 2")]).await;
    let warning = lake.iceberg("logs");
    let advice = warning.split_once("To keep text in the column value, add ").expect(&warning).1;
    let advice = advice.lines().next().unwrap().trim_end_matches('.').replace('\'', "");
    crate::first_light::read_topic(&lake.platform.kafka, "dlq.iceberg.logs", 2).await;
    lake.iceberg(&format!("logs --replace {advice}"));
    lake.await_totals("logs", &[("total-records", "2")]).await;
    assert!(summary(&lake.tables.lock()["logs"]).unwrap().starts_with("value string:"));

    lake.send("ms", &[("k", r#"{"at":"2026-01-01T10:00:00Z"}"#); 3]).await;
    lake.iceberg("ms -c iceberg.tables.default-partition-by=day(ts)");
    until(true, async || {
        lake.connect("GET", "iceberg-ms/offsets", Value::Null).await.1.contains(r#""kafka_offset":3"#)
    })
    .await;
    lake.iceberg("ms --replace -c iceberg.tables.default-partition-by=day(at)");
    lake.await_totals("ms", &[("total-records", "3")]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_whole_number_that_a_double_would_change_is_in_the_status() {
    let lake = Lake::start().await;
    let large = [("k", r#"{"x":9007199254740993}"#)];
    // The command casts a field whose first numbers are mixed.
    lake.send("mixed", &[("k", r#"{"x":0.5}"#), ("k", r#"{"x":1}"#)]).await;
    lake.send("fractions", &[("k", r#"{"x":0.5}"#)]).await;
    for topic in ["mixed", "fractions"] {
        lake.iceberg(topic);
        lake.send(topic, &large).await;
    }
    assert_eq!(
        crate::first_light::read_topic(&lake.platform.kafka, "dlq.iceberg.fractions", 1).await,
        [large[0].1]
    );
    lake.await_status("the cast of x: 9007199254740993 has too many digits", true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_warning_of_upkeep_ends_with_its_cause() {
    testkit::long_test!(Connect);
    const SIZE: &str = "write.target-file-size-bytes";
    let lake = Lake::start().await;
    lake.send("t", &[("k", r#"{"n":1}"#)]).await;
    lake.iceberg(&format!("t -c iceberg.tables.auto-create-props.{SIZE}=large"));
    lake.await_status("upkeep of kafka.t", true).await;
    lake.tables.lock().get_mut("t").unwrap()["properties"].as_object_mut().unwrap().remove(SIZE);
    lake.await_status("upkeep of kafka.t", false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_table_of_a_view_has_its_times_and_decimals() {
    let lake = Lake::start().await;
    let execute = async |sql: &str| lake.platform.execute_standard(sql).await;
    execute("CREATE TABLE t (id int PRIMARY KEY, at timestamp, price numeric(10, 2))").await;
    execute(
        "CREATE MATERIALIZED VIEW v AS SELECT date_trunc('hour', at) AS hour, sum(price) AS total, avg(price) AS mean,
            round(avg(price), 2) AS rounded, avg(price) * avg(price) AS squared FROM t GROUP BY 1",
    )
    .await;
    execute("INSERT INTO t VALUES (1, '2024-02-29 10:30', 0.1), (2, '2024-02-29 11:30', 0.2)").await;
    assert!(!lake.iceberg("view.public.v").contains("plain JSON"));
    lake.await_totals("view_public_v", &[("total-records", "2")]).await;
    assert_eq!(
        summary(&lake.tables.lock()["view_public_v"]).unwrap(),
        "_key string, hour timestamp, mean decimal(38, 20), rounded decimal(38, 2), squared string, total decimal(38, 2): 2"
    );
    execute("UPDATE t SET at = '2024-02-29 10:45' WHERE id = 2").await;
    lake.await_totals("view_public_v", &[("total-records", "3"), ("total-position-deletes", "2")]).await;
}
