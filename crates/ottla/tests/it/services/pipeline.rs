//! PostgreSQL change capture, a SQL join and aggregate, and a JDBC sink, through `kill -9`.

use std::sync::{Arc, Mutex};

use formats::{RegistryClient, SchemaChoice, SchemaSerde};
use serde_json::{Value, json};
use streams::{Streams, StreamsBuilder};
use testkit::servers::PASSWORD;

use super::{Platform, request, until};
use crate::connect::databases::{open, rows, start};

async fn run(converter: &str, format: &str) {
    let Some(server) = start() else { return };
    let (database, mut platform) = (open(server.port, "postgres").await, Platform::start(&[]).await);
    let insert = async || {
        database.batch_execute("INSERT INTO orders (customer, amount) SELECT n % 20, n * 1.01 FROM generate_series(1, 200) n").await.unwrap()
    };
    database.batch_execute("CREATE TABLE customers AS SELECT n AS id, 'city' || n % 5 AS city FROM generate_series(0, 19) n; ALTER TABLE customers ADD PRIMARY KEY (id); CREATE TABLE orders (id serial PRIMARY KEY, customer int, amount numeric(12, 2));").await.unwrap();
    insert().await;
    platform.connector("capture", json!({
                "connector.class": "PostgresConnector", "topic.prefix": "db", "table.include.list": "public.orders,public.customers",
                "database.hostname": "127.0.0.1", "database.port": server.port, "database.dbname": "postgres",
                "database.user": "tester", "database.password": PASSWORD,
                "topic.creation.default.partitions": 4, "topic.creation.default.replication.factor": 1,
                "key.converter": converter, "value.converter": converter,
            })).await;
    until(4, async || {
        request("GET", &format!("{}/subjects", platform.registry), &[], Value::Null)
            .await
            .1
            .matches("db.public")
            .count()
    })
    .await;
    let key = if format == "PROTOBUF" {
        "o.after->customer = c.id"
    } else {
        "STRUCT(id := o.after->customer) = c.rowkey"
    };
    platform.execute(&format!("ASSERT TOPIC 'db.public.orders' TIMEOUT 30 SECONDS; ASSERT TOPIC 'db.public.customers' TIMEOUT 30 SECONDS;
             CREATE TABLE customers WITH (KAFKA_TOPIC='db.public.customers', FORMAT='{format}');
             CREATE TABLE orders WITH (KAFKA_TOPIC='db.public.orders', FORMAT='{format}');
             CREATE TABLE totals WITH (KAFKA_TOPIC='totals', KEY_FORMAT='KAFKA') AS
               SELECT c.after->city AS city, COUNT(*) AS n, SUM(o.after->amount) AS total
               FROM orders o JOIN customers c ON {key} GROUP BY c.after->city;")).await;
    platform.connector("store", json!({
                "connector.class": "JdbcSinkConnector", "topics": "totals", "auto.create": true, "insert.mode": "upsert",
                "connection.url": format!("jdbc:postgresql://127.0.0.1:{}/postgres", server.port),
                "connection.user": "tester", "connection.password": PASSWORD, "pk.mode": "record_key", "pk.fields": "city",
                "key.converter": "StringConverter", "value.converter": converter,
            })).await;
    let check = async || {
        let expected = rows(&database, "SELECT city, count(*), sum(amount) FROM orders JOIN customers c ON customer = c.id GROUP BY 1 ORDER BY 1").await;
        assert_eq!(expected.len(), 5);
        until(expected, async || {
            rows(&database, r#"SELECT city, "N", "TOTAL" FROM totals ORDER BY 1"#).await
        })
        .await;
    };
    check().await;
    for _ in 0..5 {
        insert().await;
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    platform.kill();
    database.batch_execute("UPDATE customers SET city = 'city0' WHERE id = 1").await.unwrap();
    insert().await;
    platform.restart(&[]).await;
    check().await;

    let serde = SchemaSerde::values(RegistryClient::new(&platform.registry).unwrap(), SchemaChoice::Latest);
    let (builder, ids) = (StreamsBuilder::new(), Arc::new(Mutex::new(Vec::new())));
    let seen = ids.clone();
    let consumed = streams::Consumed::<Vec<u8>, Value>::with(Arc::new(streams::Plain), Arc::new(serde));
    builder
        .stream_with("db.public.orders", consumed)
        .for_each(move |_, order| seen.lock().unwrap().push(order["after"]["id"].as_i64().unwrap()));
    let options = Streams::builder("reader", &platform.kafka)
        .state_dir(platform.path("state"))
        .set("isolation.level", "read_committed")
        .unwrap();
    let application = options.start(builder.build().unwrap()).await.unwrap();
    until((1400, 1400 * 1401 / 2), async || {
        ids.lock().map(|ids| (ids.len(), ids.iter().sum::<i64>())).unwrap()
    })
    .await;
    application.close().await.unwrap();

    let consume = |topic| {
        let lines =
            testkit::compat("clients/schemas/consume", &[&platform.kafka, &platform.registry, topic])?;
        Some(lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect::<Vec<Value>>())
    };
    let (Some(orders), Some(totals)) = (consume("db.public.orders"), consume("totals")) else { return };
    let mut ids: Vec<i64> = orders.iter().map(|order| order["after"]["id"].as_i64().unwrap()).collect();
    ids.sort_unstable();
    assert_eq!(ids, (1..=1400).collect::<Vec<_>>());
    // The final count of city0. Protobuf's JSON has 64-bit numbers as strings.
    assert!(totals.iter().any(|total| total["N"] == 350 || total["N"] == "350"), "{totals:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn avro() {
    testkit::long_test!(Connect);
    run("io.confluent.connect.avro.AvroConverter", "AVRO").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn protobuf() {
    testkit::long_test!(Connect);
    run("io.confluent.connect.protobuf.ProtobufConverter", "PROTOBUF").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn json_schema() {
    testkit::long_test!(Connect);
    run("io.confluent.connect.json.JsonSchemaConverter", "JSON_SR").await;
}

#[tokio::test]
async fn an_outbox_row_becomes_its_event() {
    testkit::long_test!(Connect);
    let Some(server) = start() else { return };
    let (database, platform) = (open(server.port, "postgres").await, Platform::start(&[]).await);
    let table = "CREATE TABLE outbox (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), aggregatetype text, aggregateid text, payload jsonb);";
    let insert = |id| {
        format!(
            r#"INSERT INTO outbox (aggregatetype, aggregateid, payload) VALUES ('order', '{id}', '{{"id": {id}}}');"#
        )
    };
    database.batch_execute(&format!("{table} {}", insert(1))).await.unwrap();
    platform.connector("outbox", json!({
        "connector.class": "PostgresConnector", "topic.prefix": "db", "database.hostname": "127.0.0.1", "database.port": server.port,
        "database.dbname": "postgres", "database.user": "tester", "database.password": PASSWORD, "key.converter": "StringConverter",
        "transforms": "outbox", "transforms.outbox.type": "io.debezium.transforms.outbox.EventRouter", "transforms.outbox.table.expand.json.payload": true,
    })).await;
    let events = async || platform.tool("consume outbox.event.order", "").unwrap_or_default();
    until("{\"id\":1}\n", events).await;
    database.batch_execute(&format!("{} DELETE FROM outbox; {}", insert(2), insert(3))).await.unwrap();
    until("{\"id\":1}\n{\"id\":2}\n{\"id\":3}\n", events).await;
}
