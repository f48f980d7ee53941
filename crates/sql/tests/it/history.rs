//! Queries over the history of topics that no statement declares.

use serde_json::{Value as Json, json};

use crate::node::Node;
use crate::servers::Server;

/// Writes `count` orders of ten customers to four partitions. Every seventh has no amount.
pub(crate) async fn write_orders(node: &Node, count: usize) {
    let order = |id: usize| {
        let amount = (!id.is_multiple_of(7)).then_some(id % 100);
        (id.to_string(), json!({"id": id, "customer": format!("c{}", id % 10), "amount": amount}).to_string())
    };
    node.write("orders", 4, (0..count).map(order)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_are_joined_and_sorted_without_a_declaration() {
    let Some(node) = Node::start().await else { return };
    write_orders(&node, 1000).await;
    let server = Server::start(&node, &[]);
    server.listens().await;
    // The registry has the schema of this topic.
    server
        .execute(
            "CREATE STREAM declared (customer STRING, city STRING) WITH (kafka_topic='cities', value_format='AVRO', partitions=2);
             INSERT INTO declared VALUES ('c1', 'Oslo'); INSERT INTO declared VALUES ('c2', 'Lima'); INSERT INTO declared VALUES ('c3', 'Oslo');",
        )
        .await;
    let total = |customers: &[usize]| -> usize {
        (0..1000).filter(|id| customers.contains(&(id % 10)) && id % 7 != 0).map(|id| id % 100).sum()
    };
    let sql = "SELECT city, COUNT(*), SUM(amount) AS total FROM orders o JOIN cities c ON o.customer = c.customer \
               GROUP BY city ORDER BY total DESC;";
    assert_eq!(
        server.rows(sql).await.unwrap(),
        [json!(["Oslo", 200, total(&[1, 3])]), json!(["Lima", 100, total(&[2])])]
    );
    assert!(server.rows("SELECT * FROM missing;").await.unwrap_err().contains("MISSING"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_spills_at_its_memory_limit_and_fails_at_its_disk_limit() {
    testkit::long_test!(Sql);
    let Some(node) = Node::start().await else { return };
    write_orders(&node, 20_000).await;
    let server = Server::start(&node, &["--set", "ksql.query.pull.memory.bytes=65536"]);
    server.listens().await;
    let sql =
        "SELECT a.id, COUNT(*) FROM orders a JOIN orders b ON a.id = b.id GROUP BY a.id ORDER BY a.id DESC;";
    let expected: Vec<Json> = (0..20_000).rev().map(|id| json!([id, 1])).collect();
    assert!(server.rows(sql).await.unwrap() == expected);
    assert!(server.metric("ksql_pull_query_spilled_bytes").await > 0);

    server.execute("ALTER SYSTEM 'ksql.query.pull.spill.bytes'='1000';").await;
    let error = server.rows(sql).await.unwrap_err();
    assert!(error.contains("ksql.query.pull.spill.bytes"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_has_grown_is_declared_again_as_a_table() {
    let Some(node) = Node::start().await else { return };
    write_orders(&node, 100).await;
    let server = Server::start(&node, &[]);
    server.listens().await;
    let with = "WITH (kafka_topic='orders', value_format='JSON');";
    server.execute(&format!("CREATE STREAM s (id INT) {with}")).await;
    let admin = client::Admin::connect(client::ClientOptions::new(&node.address)).await.unwrap();
    admin.create_partitions("orders", 5, &[]).await.unwrap();
    server.execute(&format!("CREATE TABLE t (k STRING PRIMARY KEY, id INT) {with}")).await;
    assert_eq!(server.rows("SELECT COUNT(*) FROM t;").await.unwrap(), [json!([100])]);
}
