//! The warnings of a query whose result changes or leaves out values.

use super::*;

/// The rows and warnings of a successful `ottla sql`.
async fn printed(node: &Node, server: &Server, dialect: &str, sql: &str) -> String {
    let arguments = ["sql", &server.address.to_string(), "--dialect", dialect, "--execute", sql];
    let done = tokio::process::Command::new(&node.program).args(arguments).output().await.unwrap();
    let text = String::from_utf8([done.stdout, done.stderr].concat()).unwrap();
    assert!(done.status.success(), "{sql}: {text}");
    text
}

#[tokio::test(flavor = "multi_thread")]
async fn values_that_are_changed_or_left_out_are_reported() {
    testkit::long_test!(Sql);
    let Some((node, server, client)) = start().await else { return };
    for (topic, values) in [
        ("twins", &[r#"{"t":1,"T":2}"#, r#"{"T":3}"#, r#"{"t":4}"#][..]),
        ("mixed", &[r#"{"v":"a"}"#, r#"{"v":100}"#]),
        ("long", &[r#"{"v":1234567890.123456789012}"#]),
        ("deleted", &[r#"{"v":0.30000000000000004}"#]),
        ("keyed", &[]),
    ] {
        node.write(topic, 1, values.iter().map(|value| ("k".to_owned(), (*value).to_owned()))).await;
    }
    let producer = client::Producer::builder(&node.address).build().await.unwrap();
    for n in 0..2001 {
        let record = client::Record::new("keyed").value(r#"{"v":1}"#);
        drop(producer.send(if n == 1000 { record.key("k") } else { record }).await.unwrap());
    }
    drop(producer.send(client::Record::new("deleted").key("k")).await.unwrap());
    producer.try_flush().await.unwrap();
    server
        .execute(
            "CREATE STREAM cents (v DECIMAL(20,2)) WITH (KAFKA_TOPIC='long', VALUE_FORMAT='JSON');
         CREATE STREAM texts (v STRING) WITH (KAFKA_TOPIC='mixed', VALUE_FORMAT='JSON');
         CREATE STREAM doubles (v DOUBLE) WITH (KAFKA_TOPIC='deleted', VALUE_FORMAT='JSON');
         CREATE STREAM v1 (id INT, old INT) WITH (KAFKA_TOPIC='evolved', VALUE_FORMAT='AVRO', PARTITIONS=1);
         INSERT INTO v1 VALUES (1, 2);
         CREATE STREAM v2 (id INT, n INT) WITH (KAFKA_TOPIC='evolved', VALUE_FORMAT='AVRO');
         INSERT INTO v2 VALUES (3, 4);",
        )
        .await;
    let mut wrong = Vec::new();
    for (from, warning) in [
        ("mixed", Some("a number was read as text at mixed-0 offset 1")),
        ("long", Some("a number was rounded")),
        ("cents", Some("a number was rounded")),
        ("deleted", Some("tombstones of deleted")),
        ("keyed WHERE rowoffset = 1000", Some("the key at")),
        ("evolved", Some("the field OLD at")),
        ("texts", None),
        ("doubles", None),
        ("v2", None),
    ] {
        for dialect in ["standard", "ksql"] {
            let text = printed(&node, &server, dialect, &format!("SELECT * FROM {from};")).await;
            if text.contains(warning.unwrap_or("left out")) != warning.is_some() {
                wrong.push((dialect, from, text));
            }
        }
    }
    assert_eq!(wrong, []);
    client.expect("SELECT * FROM twins", "k|1|2; k|null|3; k|4|null").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn fields_outside_the_sample_are_reported() {
    testkit::long_test!(Sql);
    let Some((node, server, client)) = start().await else { return };
    let value = |n| match n {
        1001 => json!({"a": n, "rare": 1}),
        1002 => json!({"a": n, "o": {"y": "b"}}),
        _ => json!({"a": n, "o": {"x": "a"}}),
    };
    node.write("mid", 1, (0..2010).map(|n| (n.to_string(), value(n).to_string()))).await;
    for (columns, offset, warning) in [("*", 1001, Some("rare")), ("o", 1002, Some("o.y")), ("a", 1001, None)]
    {
        for dialect in ["standard", "ksql"] {
            let sql = format!("SELECT {columns} FROM mid WHERE rowoffset = {offset};");
            let text = printed(&node, &server, dialect, &sql).await;
            let field = text.split_once("the field ").and_then(|(_, rest)| rest.split(' ').next());
            assert_eq!(field, warning, "{dialect}: {text}");
        }
    }
    node.write("sparse", 1, []).await;
    let producer = client::Producer::builder(&node.address).build().await.unwrap();
    for n in 0..2001 {
        let tombstone = client::Record::new("sparse").key("k");
        drop(producer.send(if n == 1000 { tombstone.value(r#"{"a":7}"#) } else { tombstone }).await.unwrap());
    }
    producer.try_flush().await.unwrap();
    client.expect("SELECT a FROM sparse", "7").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_for_keys_in_unsupported_syntax_gets_none_and_a_warning() {
    let port = testkit::free_port();
    let Some((_node, server, _)) = start_on(port, "").await else { return };
    server.execute(NESTED).await;
    let sql = "SELECT pg_index_has_property(indexrelid, 'clusterable') FROM pg_index";
    assert!(notices_and_zone(port, sql).await.0.contains("as if no table had a primary key"));
    assert_eq!(notices_and_zone(port, &format!("{sql} WHERE NOT indisprimary")).await.0, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_and_views_warn_of_the_values_that_they_use() {
    testkit::long_test!(Sql);
    let port = testkit::free_port();
    let Some((node, server, client)) = start_on(port, "").await else { return };
    let first = r#"{"n": 1, "price": 1.234, "props": {"a": 1}, "late": null, "body": "x", "at": "2024-03-01T02:00:00.123456Z"}"#;
    for topic in ["e", "gone"] {
        node.write(topic, 1, [("k".to_owned(), first.to_owned())]).await;
    }
    server.execute("CREATE TABLE d (k STRING PRIMARY KEY, n INT, price DECIMAL(4,2), `at` TIMESTAMP) WITH (KAFKA_TOPIC='e', VALUE_FORMAT='JSON');").await;
    let views = [
        ("n FROM e", ""),
        ("props->>'coupon' FROM e", "the field props.coupon"),
        ("max(late) FROM e", "a number was read as text"),
        ("length(body) FROM e", "REPLICA IDENTITY FULL"),
        ("count(*) FROM gone", "tombstones of gone"),
        ("n, at FROM d", ""),
        ("price FROM d", "a number was rounded"),
    ];
    for (index, (select, _)) in views.iter().enumerate() {
        client.rows(&format!("CREATE VIEW v{index} AS SELECT {select}; CREATE MATERIALIZED VIEW m{index} AS SELECT {select}")).await;
    }
    let second = first
        .replace("null", "9")
        .replace(r#""a""#, r#""coupon""#)
        .replace('x', "__debezium_unavailable_value");
    let producer = client::Producer::builder(&node.address).build().await.unwrap();
    for record in [client::Record::new("e").value(second), client::Record::new("gone")] {
        producer.send(record.key("k")).await.unwrap().await.unwrap();
    }
    for (index, (_, notice)) in views.iter().enumerate() {
        for verb in ["REFRESH MATERIALIZED VIEW m", "SELECT * FROM m", "SELECT * FROM v"] {
            expect_notice(port, &format!("{verb}{index}"), notice).await;
        }
    }
    for (sql, notice) in [
        ("SELECT at AT TIME ZONE 'America/New_York' FROM d", "column::timestamptz"),
        ("SELECT at::timestamptz AT TIME ZONE 'America/New_York', at AT TIME ZONE 'UTC' FROM d", ""),
        ("CREATE MATERIALIZED VIEW total AS SELECT sum(n) FROM e", "inferred as integers: n."),
        ("CREATE MATERIALIZED VIEW revenue AS SELECT sum(price) FROM e", ""),
        ("CREATE MATERIALIZED VIEW keyless AS SELECT n FROM d", "No columns identify its rows"),
        ("CREATE MATERIALIZED VIEW keyed AS SELECT k, n FROM d", ""),
        ("ALTER MATERIALIZED VIEW keyed RENAME TO renamed", "Its topic stays view.public.keyed"),
        ("DROP MATERIALIZED VIEW renamed", "keep their rows"),
    ] {
        expect_notice(port, sql, notice).await;
    }
}

/// An empty one means that there is none.
async fn expect_notice(port: u16, sql: &str, notice: &str) {
    let (told, _) = notices_and_zone(port, sql).await;
    assert!(told.contains(notice) && told.is_empty() == notice.is_empty(), "{sql}: {told}");
}
