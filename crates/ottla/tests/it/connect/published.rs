//! Published connector configurations: each validates unchanged, and runs once its addresses and credentials
//! are replaced with those of local servers. Nothing else in them is changed.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::body::Bytes;
use axum::http::{HeaderMap, Method, Uri};
use client::{Producer, Record};
use serde_json::{Value, json};
use testkit::{Cluster, eventually, eventually_async, ottla_path};

use super::databases::servers::{self, PASSWORD};
use super::databases::{capture_of, open, put, start};
use super::{QUICK_HEARTBEATS, Worker};
use crate::first_light::read_topic;

/// Returns the configuration files, ordered by number.
fn files() -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/connect/published");
    let mut files: Vec<_> = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    let number = |file: &PathBuf| -> u32 {
        file.file_name().unwrap().to_str().unwrap().split('-').next().unwrap().parse().unwrap()
    };
    files.sort_by_key(number);
    files
}

/// Returns the configuration `number`, with its addresses and credentials replaced by those in `servers`.
pub fn published(number: usize, servers: Value) -> Value {
    let text = std::fs::read_to_string(&files()[number - 1]).unwrap();
    let mut config = serde_json::from_str::<Value>(&text).unwrap()["config"].take();
    config.as_object_mut().unwrap().extend(servers.as_object().unwrap().clone());
    config
}

#[test]
fn published_configurations_are_valid_as_they_are() {
    let files = files();
    assert!(files.len() >= 10);
    let ran = Command::new(ottla_path()).args(["connect", "validate"]).args(&files).output().unwrap();
    let said = String::from_utf8_lossy(&ran.stdout);
    // Settings that only other implementations use are not errors.
    let wrong: Vec<_> = said
        .lines()
        .filter(|line| !line.ends_with(": valid") && !line.contains(": unknown setting "))
        .collect();
    assert!(wrong.is_empty() && said.lines().count() >= files.len(), "{wrong:#?}");
}

/// A node and a worker.
struct Place {
    node: Cluster,
    worker: Worker,
    folder: tempfile::TempDir,
}

impl Place {
    fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let node = Cluster::standalone(QUICK_HEARTBEATS).started();
        let offsets = folder.path().join("offsets").display().to_string();
        let more = [("offset.storage.file.filename", offsets.as_str())];
        let worker = Worker::start(folder.path(), "connect-standalone", node.servers(), &more, &[]);
        Self { node, worker, folder }
    }

    /// Creates a source connector and returns its first record as JSON.
    async fn first(&self, connector: &str, config: &Value, topic: &str) -> Value {
        put(&self.worker, connector, config);
        let path = format!("/connectors/{connector}/topics");
        let observe = || (self.worker.ask("GET", &path, "").1, self.worker.statuses());
        eventually(&format!("{connector} writes to {topic}"), observe, |(topics, _)| {
            topics.contains(&format!("\"{topic}\""))
        });
        serde_json::from_str(&read_topic(self.node.servers(), topic, 1).await[0]).unwrap()
    }

    async fn write(&self, topic: &str, values: impl Iterator<Item = String>) {
        let producer = Producer::builder(self.node.servers()).build().await.unwrap();
        for value in values {
            drop(producer.send(Record::new(topic).value(value)).await.unwrap());
        }
        producer.close().await.unwrap();
    }
}

#[tokio::test]
async fn tables_and_changes_of_postgresql() {
    testkit::long_test!(Connect);
    let Some(server) = start() else { return };
    let admin = open(server.port, "postgres").await;
    admin.batch_execute("CREATE DATABASE mydatabase").await.unwrap();
    let iris = "CREATE TABLE iris_data (id serial PRIMARY KEY, \"timestamp\" timestamp, species text); \
                INSERT INTO iris_data (\"timestamp\", species) VALUES ('2024-05-06 07:08:09.5', 'setosa')";
    open(server.port, "mydatabase").await.batch_execute(iris).await.unwrap();
    let inventory = "CREATE SCHEMA inventory; CREATE TABLE inventory.customers (id serial PRIMARY KEY, email text); \
                     INSERT INTO inventory.customers (email) VALUES ('sally@example.com')";
    admin.batch_execute(inventory).await.unwrap();

    let place = Place::start();
    let url = format!("jdbc:postgresql://127.0.0.1:{}/mydatabase", server.port);
    let tables = published(
        1,
        json!({"connection.url": url, "connection.user": "tester", "connection.password": PASSWORD}),
    );
    let row = place.first("tables", &tables, "postgres-source-iris_data").await;
    let expect = json!({"id": 1, "timestamp": "2024-05-06 07:08:09.500", "species": "setosa"});
    assert_eq!(row["payload"], expect);
    let changes = published(5, capture_of(&server));
    let change = place.first("changes", &changes, "dbserver1.inventory.customers").await;
    assert_eq!(change["payload"]["after"], json!({"id": 1, "email": "sally@example.com"}));
}

#[tokio::test]
async fn tables_of_mysql() {
    testkit::long_test!(Connect);
    // MySQL is not available everywhere, and MariaDB speaks the same protocol.
    let Some(server) = testkit::require(servers::start_mariadb()) else { return };
    let sql = "CREATE DATABASE logs_db; USE logs_db; \
               CREATE TABLE user_events (id int AUTO_INCREMENT PRIMARY KEY, updated_at timestamp NOT NULL, what text); \
               INSERT INTO user_events (updated_at, what) VALUES ('2024-05-06 07:08:09', 'login')";
    let ran = Command::new("mariadb")
        .args(["--no-defaults", "-h", "127.0.0.1", "-P", &server.port.to_string(), "-u", "tester"])
        .env("MYSQL_PWD", PASSWORD)
        .args(["-e", sql])
        .output();
    let Some(ran) = testkit::require(ran.map_err(|error| format!("the mariadb client: {error}"))) else {
        return;
    };
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));

    let place = Place::start();
    let own = published(2, json!({}));
    let url = own["connection.url"].as_str().unwrap();
    let secret = PASSWORD.replace('&', "%26");
    let url = url
        .replace("mysql-db:3306", &format!("127.0.0.1:{}", server.port))
        .replace("user=root&password=root", &format!("user=tester&password={secret}"));
    let row = place.first("events", &published(2, json!({"connection.url": url})), "mysql-user_events").await;
    assert_eq!((&row["id"], &row["what"]), (&json!(1), &json!("login")));
}

/// The received HTTP requests: method and path, `Authorization` header, and body.
type Seen = Arc<Mutex<Vec<(String, String, Bytes)>>>;

/// Starts an HTTP server that accepts and records every request.
async fn taker() -> (String, Seen) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    let seen = Seen::default();
    let kept = seen.clone();
    let take = move |method: Method, uri: Uri, headers: HeaderMap, body: Bytes| async move {
        let who = headers.get("authorization").and_then(|who| who.to_str().ok()).unwrap_or("nobody");
        kept.lock().unwrap().push((format!("{method} {}", uri.path()), who.to_owned(), body));
        ([("etag", "\"1\"")], "")
    };
    tokio::spawn(async move { axum::serve(listener, Router::new().fallback(take)).await });
    (address, seen)
}

#[tokio::test]
async fn sinks_and_samples() {
    let place = Place::start();
    let (address, seen) = taker().await;
    let file = place.folder.path().join("output.txt");
    let store =
        json!({"store.url": address, "aws.access.key.id": "tester", "aws.secret.access.key": PASSWORD});
    put(&place.worker, "orders-s3-sink", &published(6, store));
    let login = json!({
        "http.api.url": format!("{address}/api/messages"), "connection.user": "tester", "connection.password": PASSWORD
    });
    put(&place.worker, "HttpSinkBasicAuth", &published(7, login));
    put(&place.worker, "file_sink_connector", &published(10, json!({"file": file})));

    let schema = r#"{"type": "struct", "fields": [{"field": "id", "type": "int32"}]}"#;
    let order = |id: i32| format!(r#"{{"schema": {schema}, "payload": {{"id": {id}}}}}"#);
    place.write("prod.orders.orders", (0..10_000).map(order)).await;
    place.write("http-messages", ["hello".to_owned()].into_iter()).await;
    place.write("connect_topic", ["one".to_owned(), "two".to_owned()].into_iter()).await;
    let sample = place.first("datagen_pageviews", &published(8, json!({})), "pageviews").await;
    assert!(sample["payload"]["pageid"].is_string(), "{sample}");

    let request =
        |method: &str| seen.lock().unwrap().iter().find(|(what, ..)| what.starts_with(method)).cloned();
    let observe = async || {
        let paths = ["PUT ", "POST "].map(|method| request(method).map(|(what, ..)| what));
        (paths, std::fs::read_to_string(&file).unwrap_or_default(), place.worker.statuses())
    };
    eventually_async("all three sinks have written", observe, |(paths, text, _)| {
        paths.iter().all(Option::is_some) && text == "one\ntwo\n"
    })
    .await;
    let (object, signed, body) = request("PUT ").unwrap();
    assert!(object.starts_with("PUT /my-data-lake/topics/prod.orders.orders/year"), "{object}");
    assert!(object.ends_with(".parquet") && body.starts_with(b"PAR1"), "{object}");
    assert!(signed.starts_with("AWS4-HMAC-SHA256 Credential=tester/"), "{signed}");
    let (path, authorization, message) = request("POST ").unwrap();
    assert_eq!((path.as_str(), &message[..]), ("POST /api/messages", &b"hello"[..]));
    assert_eq!(authorization, "Basic dGVzdGVyOml0J3MgYSBzZSBjcmV0Jg==");
}

#[tokio::test]
async fn topics_of_another_cluster() {
    let place = Place::start();
    let there = Cluster::standalone(&[]).started();
    let producer = Producer::builder(there.servers()).build().await.unwrap();
    producer.send(Record::new("orders").value("{\"id\": 1}")).await.unwrap().await.unwrap();
    let clusters = json!({
        "source.cluster.bootstrap.servers": there.servers(), "target.cluster.bootstrap.servers": place.node.servers()
    });
    let copied = place.first("mm2-a-to-b-source", &published(9, clusters), "A.orders").await;
    assert_eq!(copied, json!({"id": 1}));
}
