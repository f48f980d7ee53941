//! One user's request fails at its limit, and the server goes on.

use serde_json::json;
use testkit::eventually_async;

use crate::secured_node::{SecuredNode, stream};

const BUDGET: &str = "ksql.query.row.memory.bytes";

#[tokio::test(flavor = "multi_thread")]
async fn a_row_or_request_that_expands_is_refused() {
    let Some(node) = SecuredNode::start("").await else { return };
    // 100 MB: above the budget, but harmless if the budget should fail.
    let wide =
        |length: &str| format!("LEN(REPLACE(LPAD('x', {length}, 'x'), 'x', LPAD('y', {length}, 'y')))");
    let response = node.sql("guest", &format!("SELECT {};", wide("10000"))).await.1;
    assert!(response.contains(BUDGET) && !response.contains("\"row\""), "{response}");

    let select = format!("SELECT k, {} AS n FROM s", wide("CAST(v AS INT)"));
    node.execute(
        "bob",
        &format!("{} CREATE STREAM o WITH (kafka_topic='bob.o') AS {select};", stream("s", "bob.s")),
    )
    .await;
    node.execute("bob", "INSERT INTO s VALUES ('k', '10000'); INSERT INTO s VALUES ('k', '3');").await;
    node.expect_rows("SELECT n FROM o;", &[json!([9])]).await;
    let query = node.explain_until("CSAS_O_1", |query| query["state"] == "RUNNING").await;
    assert!(query["recordsSetAside"] == 1 && query["queryErrors"].to_string().contains(BUDGET), "{query}");
    assert_eq!(node.rows(&format!("{select} EMIT CHANGES LIMIT 1;")).await, [json!(["k", 9])]);

    let ones = format!("[{}1]", "1,".repeat(900_000));
    let body = format!(r#"{{"ksql": "SHOW STREAMS;", "sql": "SELECT 1;", "other": {ones}}}"#);
    for path in ["/ksql", "/query", "/query-stream", "/close-query", "/inserts-stream"] {
        assert_eq!(node.post("guest", path, body.clone()).await.0, 413, "{path}");
    }
    let rows = format!("{{\"target\": \"s\"}}\n{{\"V\": {ones}}}\n{{\"V\": \"1\"}}\n");
    let response = node.post("bob", "/inserts-stream", rows).await.1;
    assert!(response.contains(BUDGET) && response.contains(r#"{"status":"ok","seq":1}"#), "{response:.300}");
    let variables = format!("DEFINE a = '{}'; {}", "x".repeat(1000), "SHOW VARIABLES; ".repeat(10));
    node.execute("guest", &variables).await;
    let variables = format!("DEFINE a = '{}'; {}", "x".repeat(1 << 20), "SHOW VARIABLES; ".repeat(20));
    let response = node.sql("guest", &variables).await;
    assert!(response.0 == 400 && response.1.contains("another request"), "{}", response.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_operator_limits_threads_and_queries_for_each_user() {
    testkit::long_test!(Sql);
    let limits = "ksql.user.max.persistent.queries=2\nksql.user.max.concurrent.queries=2\n\
                  ksql.session.max.num.standby.replicas=0";
    let Some(node) = SecuredNode::start(limits).await else { return };
    node.execute("bob", &(stream("s", "bob.s") + &stream("u", "bob.u") + "INSERT INTO s VALUES ('k', 'v');"))
        .await;
    let copy = "INSERT INTO u SELECT * FROM s;";
    for (name, value) in [
        ("num.stream.threads", "300"),
        ("ksql.streams.num.standby.replicas", "1"),
        ("producer.buffer.memory", "9999999999"),
    ] {
        let set = json!({"ksql": format!("SET '{name}'='{value}'; SHOW STREAMS;")});
        for body in [set, json!({"ksql": "SHOW STREAMS;", "streamsProperties": {name: value}})] {
            let (status, response) = node.post("bob", "/ksql", body.to_string()).await;
            assert!(status == 200 && response.contains("is lowered to"), "{body}: {response}");
        }
    }
    let count = "SELECT COUNT(*) FROM s EMIT CHANGES LIMIT 1;";
    let body = json!({"ksql": count, "streamsProperties": {"num.stream.threads": "300"}});
    let (_, response) = node.post("admin", "/query", body.to_string()).await;
    assert!(response.contains(r#""columns":[1]"#), "{response}");
    for name in
        [BUDGET, "ksql.streams.ksql.session.max.num.stream.threads", "ksql.user.max.persistent.queries"]
    {
        node.expect_refusal("bob", &format!("SET '{name}'='99999999';"), 400, "when the server starts").await;
    }

    node.execute("bob", &copy.repeat(2)).await;
    node.expect_refusal("bob", copy, 400, "ksql.user.max.persistent.queries").await;
    node.execute("admin", &copy.repeat(3)).await;
    node.execute("bob", &format!("TERMINATE INSERTQUERY_1; {copy}")).await;

    let open = async |sql: &str| node.request("bob", "/query", json!({"ksql": sql}).to_string()).await;
    let (push, _print) = (open("SELECT * FROM s EMIT CHANGES;").await, open("PRINT 'bob.s';").await);
    let scan = "SELECT COUNT(*) FROM s;";
    let refuse = |sql| node.expect_refusal("bob", sql, 400, "ksql.user.max.concurrent.queries");
    tokio::join!(
        refuse(scan),
        refuse("SELECT COUNT(*) FROM s EMIT CHANGES LIMIT 1;"),
        refuse("PRINT 'bob.s' LIMIT 0;")
    );
    assert_eq!(node.sql("guest", "SELECT 1;").await.0, 200);
    drop(push);
    eventually_async("the slot is free", async || node.sql("bob", scan).await, |response| response.0 == 200)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_that_expands_stops_only_the_readers_of_its_topic() {
    testkit::long_test!(Sql);
    let Some(node) = SecuredNode::start(&format!("{BUDGET}=200000")).await else { return };
    let sources = |name: &str, topic: &str| {
        format!(
            "{} CREATE SOURCE TABLE {name}_t (k STRING PRIMARY KEY, v STRING) WITH (kafka_topic='{topic}', value_format='JSON');
            INSERT INTO {name} VALUES ('k', '1');",
            stream(name, topic)
        )
    };
    let count = "CREATE TABLE n WITH (kafka_topic='alice.n') AS SELECT k, COUNT(*) AS n FROM a GROUP BY k;";
    node.execute("alice", &(sources("a", "alice.a") + count)).await;
    node.execute("bob", &sources("b", "bob.b")).await;
    node.expect_rows("SELECT n FROM n;", &[json!([1])]).await;
    let mut options = node.client().producer();
    options.set("compression.type", "zstd").unwrap();
    let producer = options.build().await.unwrap();
    for topic in ["alice.a", "alice.n"] {
        let record = client::Record::new(topic).key("k").value(json!({"V": "x".repeat(500_000)}).to_string());
        producer.send(record).await.unwrap().await.unwrap();
    }
    for select in ["SELECT LEN(v) FROM a_t;", "SELECT n FROM n WHERE k = 'k';", "SELECT LEN(v) FROM a;"] {
        let response = async || node.sql("alice", select).await.1;
        eventually_async(select, response, |response| response.contains("200000")).await;
    }
    node.explain_until("CTAS_N_1", |query| query["state"] == "ERROR" && query.to_string().contains("200000"))
        .await;
    node.execute("bob", "INSERT INTO b VALUES ('k', '2');").await;
    node.expect_rows("SELECT v FROM b_t;", &[json!(["2"])]).await;

    let (admin, consumer) = (node.admin().await, node.client().consumer().build().await.unwrap());
    let ends = consumer.end_offsets(&consumer.partitions_of("alice.a").await.unwrap()).await.unwrap();
    admin.delete_records(&ends.into_iter().collect()).await.unwrap();
    node.execute("alice", "INSERT INTO a VALUES ('k', '3');").await;
    node.expect_rows("SELECT v FROM a_t;", &[json!(["3"])]).await;
}
