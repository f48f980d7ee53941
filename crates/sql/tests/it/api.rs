//! Tests ksqlDB's REST API as its clients use it.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::{Value as Json, json};
use testkit::{Deadline, eventually_async};
use tokio::net::TcpStream;

use crate::node::Node;

/// Sends an HTTP/1 request, and returns the status and body.
pub(crate) async fn ask(address: SocketAddr, method: &str, path: &str, body: &str) -> (u16, String) {
    let stream = TokioIo::new(TcpStream::connect(address).await.unwrap());
    let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await.unwrap();
    tokio::spawn(connection);
    let request = hyper::Request::builder().method(method).uri(path).header("host", address.to_string());
    let answer =
        sender.send_request(request.body(Full::new(Bytes::from(body.to_owned()))).unwrap()).await.unwrap();
    let status = answer.status().as_u16();
    (status, String::from_utf8(answer.into_body().collect().await.unwrap().to_bytes().to_vec()).unwrap())
}

/// Sends an HTTP/2 request with an Accept header, as ksqlDB's Java client does.
async fn ask_http2(address: SocketAddr, path: &str, accepts: &str, body: String) -> (u16, String) {
    let stream = TokioIo::new(TcpStream::connect(address).await.unwrap());
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await.unwrap();
    tokio::spawn(connection);
    let request = hyper::Request::post(format!("http://{address}{path}")).header("accept", accepts);
    let answer = sender.send_request(request.body(Full::new(Bytes::from(body))).unwrap()).await.unwrap();
    let status = answer.status().as_u16();
    (status, String::from_utf8(answer.into_body().collect().await.unwrap().to_bytes().to_vec()).unwrap())
}

async fn statements(address: SocketAddr, sql: &str) -> (u16, Json) {
    let (status, text) = ask(address, "POST", "/ksql", &json!({"ksql": sql}).to_string()).await;
    (status, serde_json::from_str(&text).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn documented_exchanges_work() {
    let Some(node) = Node::start().await else { return };
    let server = node.beside.sql;

    let (_, info) = ask(server, "GET", "/info", "").await;
    assert!(info.contains("\"serverStatus\":\"RUNNING\""), "{info}");

    let create =
        "CREATE STREAM s (k STRING KEY, v INT) WITH (kafka_topic='s', value_format='AVRO', partitions=2);";
    let (status, answer) = statements(server, create).await;
    assert_eq!(
        (status, &answer[0]["@type"], &answer[0]["commandStatus"]["status"]),
        (200, &json!("currentStatus"), &json!("SUCCESS")),
        "{answer}"
    );
    let (status, answer) = statements(server, create).await;
    assert_eq!(
        (status, &answer["@type"], &answer["error_code"]),
        (400, &json!("statement_error"), &json!(40001)),
        "{answer}"
    );
    let (status, answer) = statements(server, "CREATE STREAM x (").await;
    assert_eq!((status, &answer["error_code"]), (400, &json!(40001)), "{answer}");

    let rows = "{\"target\": \"s\"}\n{\"K\": \"a\", \"V\": 1}\n{\"K\": \"b\", \"V\": \"no number\"}\n{\"k\": \"c\", \"v\": 3}\n";
    let (status, acks) = ask_http2(server, "/inserts-stream", "*/*", rows.to_owned()).await;
    let acks: Vec<Json> = acks.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let said: Vec<_> =
        acks.iter().map(|ack| (ack["status"].as_str().unwrap(), ack["seq"].as_i64().unwrap())).collect();
    assert_eq!((status, said), (200, vec![("ok", 0), ("error", 1), ("ok", 2)]));

    let query = json!({"sql": "SELECT k, v * 2 AS w FROM s;"}).to_string();
    let newer = ask_http2(server, "/query-stream", "application/vnd.ksql.v1+json", query.clone()).await.1;
    let newer: Json = serde_json::from_str(&newer).unwrap();
    assert_eq!(newer[0]["header"]["schema"], "`K` STRING, `W` INTEGER");
    assert_eq!(newer[1]["row"]["columns"].as_array().unwrap().len(), 2);
    let (status, answer) = ask_http2(server, "/query-stream", "*/*", query).await;
    let mut lines: Vec<Json> = answer.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let header = lines.remove(0);
    assert_eq!(
        header,
        json!({"queryId": null, "columnNames": ["K", "W"], "columnTypes": ["STRING", "INTEGER"]})
    );
    lines.sort_by_key(Json::to_string);
    assert_eq!((status, lines), (200, vec![json!(["a", 2]), json!(["c", 6])]));

    let query = json!({"ksql": "SELECT * FROM s EMIT CHANGES LIMIT 2;", "streamsProperties": {"auto.offset.reset": "earliest"}});
    let (status, answer) = ask(server, "POST", "/query", &query.to_string()).await;
    let answer: Json = serde_json::from_str(&answer).unwrap();
    assert_eq!((status, &answer[0]["header"]["schema"]), (200, &json!("`K` STRING, `V` INTEGER")));
    assert_eq!(answer.as_array().unwrap().len(), 4);
    assert_eq!(answer[3], json!({"finalMessage": "Limit Reached"}));

    let (_, answer) = statements(server, "SHOW STREAMS; DESCRIBE s;").await;
    assert_eq!(answer[0]["streams"][0]["name"], "S");
    assert_eq!(
        answer[1]["sourceDescription"]["fields"][0],
        json!({"name": "K", "schema": {"type": "STRING", "fields": null, "memberSchema": null}, "type": "KEY"})
    );

    let (_, answer) = statements(server, "DROP STREAM s DELETE TOPIC;").await;
    assert_eq!(answer[0]["commandStatus"]["status"], "SUCCESS", "{answer}");
    assert_eq!(node.address.split(':').count(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_follow_their_header_at_once() {
    let Some(node) = Node::start().await else { return };
    let server = node.beside.sql;
    let made = "CREATE STREAM s (k STRING KEY, v INT) WITH (kafka_topic='s', value_format='JSON', partitions=1); \
                CREATE TABLE t AS SELECT k, COUNT(*) AS n FROM s GROUP BY k EMIT CHANGES; INSERT INTO s VALUES ('a', 1);";
    assert_eq!(statements(server, made).await.0, 200);
    let stream = TokioIo::new(TcpStream::connect(server).await.unwrap());
    let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await.unwrap();
    tokio::spawn(connection);
    let query = Bytes::from(json!({"sql": "SELECT * FROM t WHERE k = 'a';"}).to_string());
    let deadline = Deadline::start();
    let mut took = Vec::new();
    while took.len() < 40 {
        let asked = Instant::now();
        assert!(!deadline.has_passed(), "no row comes");
        let request = hyper::Request::post("/query-stream").header("host", server.to_string());
        sender.ready().await.unwrap();
        let answer = sender.send_request(request.body(Full::new(query.clone())).unwrap()).await.unwrap();
        let answer = answer.into_body().collect().await.unwrap().to_bytes();
        if answer.ends_with(b"[\"a\",1]\n") {
            took.push(asked.elapsed());
        } else {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
    // A new TCP connection acknowledges immediately; later, delayed ACKs can add 40 ms.
    let fastest = took[20..].iter().min().unwrap();
    assert!(*fastest < Duration::from_millis(30), "{took:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_query_kept_goes_with_it() {
    let Some(node) = Node::start().await else { return };
    let server = node.beside.sql;
    let admin = client::Admin::connect(client::ClientOptions::new(&node.address)).await.unwrap();
    for round in 0..3 {
        let made = "CREATE STREAM s (k STRING KEY, v INT) WITH (kafka_topic='s', value_format='JSON', partitions=1); \
                    CREATE TABLE t AS SELECT v, COUNT(*) AS n FROM s GROUP BY v EMIT CHANGES; \
                    INSERT INTO s VALUES ('a', 1); INSERT INTO s VALUES ('b', 1);";
        assert_eq!(statements(server, made).await.0, 200);
        let query = json!({"sql": "SELECT * FROM t WHERE v = 1;"}).to_string();
        // A query left over from the previous round would raise the count.
        let response = async || ask(server, "POST", "/query-stream", &query).await.1;
        let what = format!("the count is 2 in round {round}");
        eventually_async(&what, response, |it| it.ends_with("[1,2]\n")).await;
        let begun = Instant::now();
        let (status, answer) =
            statements(server, "DROP TABLE t DELETE TOPIC; DROP STREAM s DELETE TOPIC;").await;
        assert_eq!(status, 200, "{answer}");
        assert!(begun.elapsed() < testkit::timeout() / 4, "dropping took {:?}", begun.elapsed());
        let left = admin.list_topics(true).await.unwrap();
        let left: Vec<_> =
            left.iter().filter(|topic| !topic.starts_with('_') || topic.contains("query")).collect();
        assert!(left.is_empty(), "{left:?}");
    }
}
