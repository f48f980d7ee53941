//! A source and a sink database connected through a cluster end up equal, whichever process is killed.

pub use testkit::servers;

use std::time::Duration;

use serde_json::{Value, json};
use testkit::{Cluster, eventually_async};
use tokio_postgres::{Client, NoTls};

use super::owners::Owners;
use super::published::published;
use super::{QUICK_HEARTBEATS, SHARED, Worker};
use servers::{PASSWORD, Server};

/// Connects to PostgreSQL, with retries because the server may be restarting after a kill.
pub async fn open(port: u16, database: &str) -> Client {
    let mut config = tokio_postgres::Config::new();
    config.host("127.0.0.1").port(port).user("tester").password(PASSWORD).dbname(database);
    let connect = async || {
        let (client, connection) = config.connect(NoTls).await?;
        tokio::spawn(connection);
        Ok::<_, tokio_postgres::Error>(client)
    };
    eventually_async("PostgreSQL accepts a connection", connect, Result::is_ok).await.unwrap()
}

pub async fn rows(client: &Client, sql: &str) -> Vec<String> {
    let answer = client.simple_query(sql).await.unwrap_or_default();
    let row = |message: &tokio_postgres::SimpleQueryMessage| match message {
        tokio_postgres::SimpleQueryMessage::Row(row) => {
            Some((0..row.len()).map(|index| row.get(index).unwrap_or("-")).collect::<Vec<_>>().join("|"))
        }
        _ => None,
    };
    answer.iter().filter_map(row).collect()
}

/// Waits until the query returns the expected rows.
pub async fn wait_for(client: &Client, sql: &str, expect: &[&str], worker: &Worker) {
    let observe = async || (rows(client, sql).await, worker.statuses());
    eventually_async(&format!("{sql} returns {expect:?}"), observe, |(rows, _)| rows == expect).await;
}

pub fn start() -> Option<Server> {
    testkit::require(servers::start_postgres())
}

pub fn put(worker: &Worker, name: &str, config: &Value) {
    let path = format!("/connectors/{name}/config");
    worker.ask_until("PUT", &path, &config.to_string(), |body| body.contains("\"tasks\""));
}

/// Returns the CDC connection settings for a server.
pub fn capture_of(server: &Server) -> Value {
    json!({
        "database.hostname": "127.0.0.1", "database.port": server.port.to_string(), "database.user": "tester",
        "database.password": PASSWORD
    })
}

#[tokio::test]
async fn each_change_of_a_database_arrives_in_another() {
    testkit::long_test!(Connect);
    let Some(server) = start() else { return };
    let admin = open(server.port, "postgres").await;
    admin.batch_execute("CREATE DATABASE inventory").await.unwrap();
    admin
        .batch_execute(
            "CREATE SCHEMA inventory; CREATE TABLE inventory.customers (id serial PRIMARY KEY, email text NOT NULL, born timestamptz); \
             INSERT INTO inventory.customers (email, born) VALUES ('sally@example.com', '2000-01-01 00:00:00.000001Z'), ('george@example.com', NULL)",
        )
        .await
        .unwrap();
    let folder = tempfile::tempdir().unwrap();
    let node = Cluster::standalone(QUICK_HEARTBEATS).started();
    let offsets = folder.path().join("offsets").display().to_string();
    let more = [("offset.storage.file.filename", offsets.as_str())];
    let worker = Worker::start(folder.path(), "connect-standalone", node.servers(), &more, &[]);
    let capture = published(4, capture_of(&server));
    let url = format!("jdbc:postgresql://127.0.0.1:{}/inventory", server.port);
    let login = json!({"connection.url": url, "connection.user": "tester", "connection.password": PASSWORD});
    let sink = published(3, login);
    put(&worker, "inventory-connector", &capture);
    put(&worker, "jdbc-sink", &sink);

    let copy = open(server.port, "inventory").await;
    let all = "SELECT id, email, born AT TIME ZONE 'UTC' FROM customers ORDER BY id";
    let sally = "1|sally@example.com|2000-01-01 00:00:00.000001";
    wait_for(&copy, all, &[sally, "2|george@example.com|-"], &worker).await;
    admin
        .batch_execute(
            "UPDATE inventory.customers SET email = 'g@example.com' WHERE id = 2; DELETE FROM inventory.customers WHERE id = 1; \
             INSERT INTO inventory.customers (email) VALUES ('anne@example.com')",
        )
        .await
        .unwrap();
    wait_for(&copy, all, &["2|g@example.com|-", "3|anne@example.com|-"], &worker).await;
}

fn number(name: &str, default: usize) -> usize {
    std::env::var(name).ok().and_then(|value| value.parse().ok()).unwrap_or(default)
}

/// For the long run, set `CONNECT_CONNECTORS=20 CONNECT_KILLS=20`.
#[tokio::test]
async fn both_sides_are_equal_whatever_is_killed() {
    testkit::long_test!(Connect);
    let (pairs, kills) = (number("CONNECT_CONNECTORS", 4).div_ceil(2), number("CONNECT_KILLS", 4));
    let Some(mut server) = start() else { return };
    let admin = open(server.port, "postgres").await;
    for database in ["shop", "copy"] {
        admin.batch_execute(&format!("CREATE DATABASE {database}")).await.unwrap();
    }
    let mut shop = open(server.port, "shop").await;
    for table in 0..pairs {
        let sql = format!(
            "CREATE TABLE t{table} (id serial PRIMARY KEY, changed timestamptz NOT NULL DEFAULT clock_timestamp(), name text)"
        );
        shop.batch_execute(&sql).await.unwrap();
    }
    let folder = tempfile::tempdir().unwrap();
    let node = Cluster::standalone(&[]).started();
    let begin = || Worker::start(folder.path(), "connect-distributed", node.servers(), SHARED, &[]);
    let mut workers: Vec<Worker> = (0..3).map(|_| begin()).collect();
    for table in 0..pairs {
        let url = |database: &str| format!("jdbc:postgresql://127.0.0.1:{}/{database}", server.port);
        let common = json!({
            "connection.user": "tester", "connection.password": PASSWORD, "tasks.max": "1", "task.restart.delay.ms": "300",
            "connection.attempts": "1", "retry.backoff.ms": "200", "max.retries": "1000"
        });
        let with = |more: Value| {
            let mut config = common.clone();
            config.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            config
        };
        let source = with(json!({
            "connector.class": "io.confluent.connect.jdbc.JdbcSourceConnector", "connection.url": url("shop"),
            "mode": "timestamp+incrementing", "timestamp.column.name": "changed", "incrementing.column.name": "id",
            "timestamp.delay.interval.ms": "300", "poll.interval.ms": "100", "table.whitelist": format!("t{table}"), "topic.prefix": ""
        }));
        let sink = with(json!({
            "connector.class": "io.confluent.connect.jdbc.JdbcSinkConnector", "connection.url": url("copy"), "topics": format!("t{table}"),
            "insert.mode": "upsert", "pk.mode": "record_value", "pk.fields": "id", "auto.create": "true"
        }));
        put(&workers[0], &format!("source-{table}"), &source);
        put(&workers[0], &format!("sink-{table}"), &sink);
    }
    for table in 0..pairs {
        for name in ["source", "sink"] {
            workers[0].wait_for_tasks(&format!("{name}-{table}"), 1);
        }
    }
    let owners = Owners::watch(&workers);
    for round in 0..=kills {
        for table in 0..pairs {
            let sql = format!(
                "INSERT INTO t{table} (name) SELECT 'round {round} row ' || i FROM generate_series(1, 200) i; \
                 UPDATE t{table} SET name = name || '!', changed = clock_timestamp() WHERE id % 7 = {}",
                round % 7
            );
            shop.batch_execute(&sql).await.unwrap();
        }
        match round {
            round if round == kills => {}
            round if round % 4 == 3 => {
                server.crash();
                shop = open(server.port, "shop").await;
            }
            round => {
                let dies = workers.remove(round % workers.len());
                owners.dies(&dies);
                dies.kill();
                workers.push(begin());
                owners.begins(&workers[2]);
            }
        }
        // Vary the pause, so that some kills happen during the rebalance after the previous kill.
        tokio::time::sleep(Duration::from_millis(500 * (round as u64 * 3 % 7))).await;
    }
    let copy = open(server.port, "copy").await;
    for table in 0..pairs {
        let sum = format!(
            "SELECT count(*), count(DISTINCT id), md5(string_agg(id || name, ',' ORDER BY id)) FROM t{table}"
        );
        let expect = rows(&shop, &sum).await;
        assert_eq!(expect[0].split('|').next(), Some(&*(200 * (kills + 1)).to_string()));
        wait_for(&copy, &sum, &[&expect[0]], &workers[0]).await;
    }
    let (longest, which) = owners.longest();
    println!("{kills} kills, {} connectors: {which} had no owner for {longest:?}", 2 * pairs);
    // The goal is 5 s, but loaded machines need longer.
    let bound = number("CONNECT_OWNERLESS_S", 30) as u64;
    assert!(longest < Duration::from_secs(bound), "{which} had no owner for {longest:?}");
}
