//! The PostgreSQL protocol, with tokio-postgres. `tests/sql/run clients` has psql, psycopg and JDBC.

use futures_util::{StreamExt, pin_mut};
use tokio::task::JoinHandle;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, NoTls};

use crate::history::write_orders;
use crate::node::Node;
use crate::servers::Server;

/// Returns a server and its PostgreSQL port.
async fn start(node: &Node) -> (Server, u16) {
    let port = testkit::free_port();
    let server = Server::start(node, &["--set", &format!("ksql.postgres.listener=127.0.0.1:{port}")]);
    server.listens().await;
    server
        .execute(
            "CREATE STREAM sales (id BIGINT, customer STRING, amount INT) WITH (kafka_topic='orders', value_format='JSON');
             CREATE TABLE totals AS SELECT customer, COUNT(*) AS n FROM sales GROUP BY customer;",
        )
        .await;
    (server, port)
}

async fn connect(port: u16) -> (Client, JoinHandle<()>) {
    let config = format!("host=127.0.0.1 port={port} user=anyone");
    let (client, connection) = tokio_postgres::connect(&config, NoTls).await.unwrap();
    (client, tokio::spawn(async { drop(connection.await) }))
}

#[tokio::test(flavor = "multi_thread")]
async fn parameters_are_values_and_an_error_leaves_the_connection_usable() {
    let Some(node) = Node::start().await else { return };
    write_orders(&node, 100).await;
    let (server, port) = start(&node).await;
    server.expect("SELECT n FROM totals WHERE customer = 'c3';", &[serde_json::json!([10])]).await;
    let (client, _) = connect(port).await;

    let lookup = client.prepare("SELECT customer, n FROM totals WHERE customer = $1").await.unwrap();
    let row = client.query_one(&lookup, &[&"c3"]).await.unwrap();
    assert_eq!((row.get::<_, &str>(0), row.get::<_, i64>(1)), ("c3", 10));
    assert!(client.query(&lookup, &[&"c3' OR '1' = '1"]).await.unwrap().is_empty());

    assert!(client.query(&lookup, &[&None::<&str>]).await.unwrap().is_empty());
    // What connection pools send.
    let reset = "SELECT pg_advisory_unlock_all(); CLOSE ALL; UNLISTEN *; RESET ALL; SAVEPOINT a; ROLLBACK TO a; RELEASE a";
    client.batch_execute(reset).await.unwrap();
    client.batch_execute("SET auto.offset.reset = latest").await.unwrap();
    client.batch_execute("SET auto.offset.reset TO 'nonsense'").await.unwrap_err();

    let code = async |sql| client.simple_query(sql).await.unwrap_err().code().cloned();
    assert_eq!(code("SELECT FROM FROM").await, Some(SqlState::SYNTAX_ERROR));
    assert_eq!(code("DROP TABLE totals").await, Some(SqlState::FEATURE_NOT_SUPPORTED));

    let sql = "SELECT amount FROM sales WHERE id >= $1 ORDER BY id LIMIT $2";
    let rows = client.query(sql, &[&6_i64, &3_i64]).await.unwrap();
    assert_eq!(rows.iter().map(|row| row.get(0)).collect::<Vec<Option<i32>>>(), [Some(6), None, Some(8)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn canceled_and_abandoned_queries_end() {
    let Some(node) = Node::start().await else { return };
    write_orders(&node, 5000).await;
    let (server, port) = start(&node).await;
    let endless = [
        ("SELECT COUNT(*) FROM sales a CROSS JOIN sales b CROSS JOIN sales c", "ksql_pull_queries_running"),
        ("SELECT a.id FROM sales a CROSS JOIN sales b CROSS JOIN sales c", "ksql_pull_queries_running"),
        ("SELECT id FROM sales WHERE id < 0 EMIT CHANGES", "ksql_push_queries_running"),
    ];
    for (sql, metric) in endless {
        let (client, connection) = connect(port).await;
        let read = async {
            let rows = client.query_raw(sql, [0; 0]).await?;
            pin_mut!(rows);
            while rows.next().await.transpose()?.is_some() {}
            Ok::<_, tokio_postgres::Error>(())
        };
        let cancel = async {
            server.expect_metric(metric, 1).await;
            client.cancel_token().cancel_query(NoTls).await.unwrap();
        };
        assert_eq!(
            tokio::join!(read, cancel).0.unwrap_err().code(),
            Some(&SqlState::QUERY_CANCELED),
            "{sql}"
        );
        server.expect_metric(metric, 0).await;

        let leave = async {
            server.expect_metric(metric, 1).await;
            connection.abort();
        };
        drop(tokio::join!(client.query_raw(sql, [0; 0]), leave));
        server.expect_metric(metric, 0).await;
    }
}
