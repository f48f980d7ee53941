//! User-defined functions, the queries file, the processing log and WebSockets.

use futures_util::StreamExt;
use serde_json::{Value as Json, json};
use sql::{Function, SqlType, Value};

use crate::api::ask;
use crate::history::write_orders;
use crate::node::Node;
use crate::servers::Server;

const SALES: &str = "CREATE STREAM sales (id BIGINT, customer STRING, amount INT) WITH (kafka_topic='orders', value_format='JSON');";

#[tokio::test(flavor = "multi_thread")]
async fn a_function_in_sql_survives_a_restart() {
    let Some(node) = Node::start_without_sql().await else { return };
    write_orders(&node, 3).await;
    // With at-least-once, the kill could count a sale twice.
    let settings = ["--set", "processing.guarantee=exactly_once_v2", "--set", "session.timeout.ms=6000"];
    let mut server = Server::start(&node, &settings);
    server.listens().await;
    server.execute(SALES).await;
    server
        .execute(
            "CREATE FUNCTION gross(net INT) RETURNS INT RETURN COALESCE(net, 0) * 2;
             CREATE TABLE totals AS SELECT 1 AS k, SUM(gross(amount)) AS total FROM sales GROUP BY 1;",
        )
        .await;
    server.expect("SELECT total FROM totals;", &[json!([6])]).await;
    server.restart(&node, &settings);
    server.listens().await;
    server.execute("INSERT INTO sales VALUES (9, 'c9', 10);").await;
    server.expect("SELECT total, gross(4) FROM totals;", &[json!([26, 8])]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_function_in_rust_is_called_and_its_errors_are_nulls() {
    let Some(node) = Node::start().await else { return };
    write_orders(&node, 3).await;
    let inverse = Function::new("inverse", [SqlType::Bigint], SqlType::Double, |arguments| match arguments {
        [Value::Bigint(number @ 1..)] => Ok(Value::Double(1.0 / *number as f64)),
        _ => Err("not positive".to_owned()),
    });
    let (mut options, state) =
        (sql::Options::new(client::ClientOptions::new(&node.address)), tempfile::tempdir().unwrap());
    (options.service_id, options.state_dir) = ("own".to_owned(), state.path().into());
    let server = sql::Server::connect_with(options, vec![inverse]).await.unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    server.listen(listener, Default::default()).await.unwrap();
    let query = json!({"sql": "SELECT inverse(id) FROM orders ORDER BY id;"}).to_string();
    let response = ask(address, "POST", "/query-stream", &query).await.1;
    assert_eq!(
        response.lines().skip(1).take(3).collect::<Vec<_>>(),
        ["[null]", "[1.0]", "[0.5]"],
        "{response}"
    );
    server.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queries_file_runs_once_and_forbids_other_changes() {
    let Some(node) = Node::start_without_sql().await else { return };
    write_orders(&node, 10).await;
    let directory = tempfile::tempdir().unwrap();
    let file = tempfile::NamedTempFile::new_in(&directory).unwrap();
    let copy = "CREATE STREAM copy (id BIGINT) WITH (kafka_topic='copy', value_format='JSON', partitions=1);\r\n\
                INSERT INTO copy SELECT id FROM sales;";
    std::fs::write(&file, format!("\u{feff}{SALES}\r\n{copy}")).unwrap();
    let setting = format!("ksql.queries.file={}", file.path().display());
    let settings = ["--set", &setting, "--set", "session.timeout.ms=6000"];
    let mut server = Server::start(&node, &settings);
    server.listens().await;
    server.expect("SELECT COUNT(*) FROM copy;", &[json!([10])]).await;
    let (status, response) = server.try_execute("DROP STREAM copy;").await;
    assert!(status == 400 && response.contains("ksql.queries.file"), "{response}");

    let added = "CREATE TABLE totals AS SELECT customer, COUNT(*) AS n FROM sales GROUP BY customer;";
    std::fs::write(
        &file,
        format!(
            "{SALES}\n{added}\n{}",
            copy.replace("SELECT id FROM sales", "select  ID from sales emit changes")
        ),
    )
    .unwrap();
    server.restart(&node, &settings);
    server.listens().await;
    server.expect("SELECT COUNT(*) FROM totals;", &[json!([10])]).await;
    assert_eq!(server.execute("SHOW QUERIES;").await[0]["queries"].as_array().unwrap().len(), 2);

    std::fs::write(&file, format!("{SALES}\n{added}\n{}", copy.replace("SELECT id", "SELECT id + 1 AS id")))
        .unwrap();
    let mut edited = tokio::process::Command::new(&node.program);
    edited.args([
        "sql",
        "server",
        &node.address,
        "--registry",
        "127.0.0.1:0",
        "--listen",
        "127.0.0.1:0",
        "--set",
        &setting,
    ]);
    let output = edited.current_dir(&directory).kill_on_drop(true).output();
    let errors = tokio::time::timeout(testkit::timeout(), output).await.unwrap().unwrap().stderr;
    assert!(String::from_utf8_lossy(&errors).contains("writes to the same stream"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_processing_log_has_what_a_query_skipped() {
    let Some(node) = Node::start_without_sql().await else { return };
    node.write("orders", 2, [("1".to_owned(), "not JSON".to_owned())]).await;
    let settings = ["topic", "stream"].map(|what| format!("ksql.logging.processing.{what}.auto.create=true"));
    let server = Server::start(&node, &["--set", &settings[0], "--set", &settings[1]]);
    server.listens().await;
    server.execute(&format!("{SALES} CREATE STREAM copy AS SELECT * FROM sales;")).await;
    let sql = "SELECT level, message->type, message->deserializationError->`topic` FROM ksql_processing_log \
               WHERE logger LIKE '%CSAS_COPY%';";
    server.expect(sql, &[json!(["ERROR", 0, "orders"])]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_websocket_streams_a_query_until_it_is_closed() {
    let Some(node) = Node::start().await else { return };
    write_orders(&node, 3).await;
    let server = Server::start(&node, &[]);
    server.listens().await;
    server.execute(SALES).await;
    let request = json!({"ksql": "SELECT customer FROM sales WHERE id = 2 EMIT CHANGES;"}).to_string();
    let url = format!("ws://{}/ws/query?request={}", server.address, http_server::encode_segment(&request));
    let stream = tokio::net::TcpStream::connect(server.address).await.unwrap();
    let (mut socket, _) = tokio_tungstenite::client_async(url, stream).await.unwrap();
    let mut next = async || {
        serde_json::from_str::<Json>(socket.next().await.unwrap().unwrap().to_text().unwrap()).unwrap()
    };
    assert_eq!(next().await[0]["name"], "CUSTOMER");
    assert_eq!(next().await, json!({"row": {"columns": ["c2"]}}));
    server.expect_metric("ksql_push_queries_running", 1).await;
    drop(socket);
    server.expect_metric("ksql_push_queries_running", 0).await;
}
