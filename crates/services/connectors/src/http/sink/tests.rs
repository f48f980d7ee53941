//! Tests the HTTP sink against mock servers.

use std::sync::Arc;

use base::sync::Mutex;

use super::*;
use connect::{ConnectRecord, SchemaAndValue};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::{Request, Response};

/// Starts a server that responds with these statuses in turn, repeats the last one, and records its
/// requests.
async fn server(answers: &[u16]) -> (String, Arc<Mutex<Vec<String>>>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://{}/in?a=b", listener.local_addr().unwrap());
    let seen = Arc::new(Mutex::new(Vec::new()));
    let (kept, mut answers) = (seen.clone(), answers.to_vec());
    answers.reverse();
    let answers = Arc::new(Mutex::new(answers));
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let (kept, answers) = (kept.clone(), answers.clone());
            let service = hyper::service::service_fn(move |request: Request<Incoming>| {
                let (kept, answers) = (kept.clone(), answers.clone());
                async move {
                    let header = |name: &str| {
                        request.headers().get(name).map_or("-", |value| value.to_str().unwrap()).to_owned()
                    };
                    let head = format!(
                        "{} {} {} {}",
                        request.method(),
                        request.uri(),
                        header("idempotency-key"),
                        header("authorization")
                    );
                    let body = request.into_body().collect().await.unwrap().to_bytes();
                    kept.lock().push(format!("{head} {}", String::from_utf8_lossy(&body)));
                    let mut answers = answers.lock();
                    let status = if answers.len() > 1 { answers.pop().unwrap() } else { answers[0] };
                    let answer =
                        Response::builder().status(status).body(Full::new(Bytes::from_static(b"so it is")));
                    Ok::<_, std::convert::Infallible>(answer.unwrap())
                }
            });
            tokio::spawn(
                hyper::server::conn::http1::Builder::new()
                    .serve_connection(hyper_util::rt::TokioIo::new(socket), service),
            );
        }
    });
    (address, seen)
}

async fn task(address: &str, more: &[(&str, &str)]) -> HttpSinkTask {
    let own = [("http.url", address)];
    let properties =
        own.iter().chain(more).map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    let mut task = HttpSinkTask::default();
    task.start(SinkTaskContext::default(), &Config::parse(&[KEYS], &properties).unwrap()).await.unwrap();
    task
}

fn record(partition: i32, offset: i64) -> SinkRecord {
    let value = SchemaAndValue::schemaless(Value::map([("id", offset)]));
    SinkRecord::new(ConnectRecord::new("t", value), TopicPartition::new("t", partition), offset)
}

#[tokio::test]
async fn each_record_is_rewritten_before_it_joins_a_batch() {
    let (address, seen) = server(&[200]).await;
    let settings = [
        ("batch.max.size", "2"),
        ("regex.patterns", r".id=(\d).~$"),
        ("regex.replacements", "${topic}:$1~${key}"),
    ];
    let mut records = [record(0, 1), record(0, 2)];
    records[1].record.key.value = "$9".into();
    task(&address, &settings).await.put(&records).await.unwrap();
    assert_eq!(*seen.lock(), ["POST /in?a=b t-0-1-2 - t:1,t:2$9"]);
    task(&address, &[("batch.prefix", "x=")]).await.put(&records[..1]).await.unwrap();
    assert!(seen.lock()[1].ends_with(r#" x={"id":1}"#));
}

#[tokio::test]
async fn confluents_defaults_send_text_and_no_tombstones() {
    let mut records = [record(0, 1), record(0, 2)];
    records[1].record.value = SchemaAndValue::NULL;
    for (defaults, expected) in [("confluent", &["{id=1}"][..]), ("ottla", &[r#"{"id":1}"#, "null"])] {
        let (address, seen) = server(&[200]).await;
        task(&address, &[("ottla.defaults", defaults)]).await.put(&records).await.unwrap();
        assert_eq!(Vec::from_iter(seen.lock().iter().filter_map(|line| line.rsplit(' ').next())), expected);
    }
}

#[tokio::test]
async fn batches_keep_their_keys_when_they_are_repeated() {
    let (address, seen) = server(&[200, 503, 200]).await;
    let settings = [
        ("batching.enabled", "true"),
        ("batch.max.size", "2"),
        ("auth.type", "basic"),
        ("connection.user", "me"),
    ];
    let mut task = task(&address, &settings).await;
    let records = [record(0, 1), record(0, 2), record(0, 3), record(1, 4)];
    let error = task.put(&records).await.unwrap_err();
    assert!(
        error.is_retriable() && error.to_string().contains("503 Service Unavailable: so it is"),
        "{error}"
    );
    task.put(&records).await.unwrap();
    let head = |key: &str| format!("POST /in?a=b {key} Basic bWU6");
    let expect = [
        head("t-0-1-2") + " [{\"id\":1},{\"id\":2}]",
        head("t-0-3-3") + " [{\"id\":3}]",
        head("t-0-3-3") + " [{\"id\":3}]",
        head("t-1-4-4") + " [{\"id\":4}]",
    ];
    assert_eq!(*seen.lock(), expect);
}

#[tokio::test]
async fn what_is_refused_is_found_and_what_is_wrong_is_said() {
    let (address, seen) = server(&[400, 200, 400]).await;
    let error = task(&address, &[("batch.max.size", "3")])
        .await
        .put(&[record(0, 1), record(0, 2)])
        .await
        .unwrap_err();
    assert_eq!(error.to_string(), "t-0@2: the server responds 400 Bad Request: so it is");
    assert_eq!(seen.lock().len(), 3);
    let (address, _) = server(&[401]).await;
    let error = task(&address, &[]).await.put(&[record(0, 1)]).await.unwrap_err();
    assert!(!error.is_retriable() && error.to_string().contains("401"), "{error}");
    let error =
        task("http://127.0.0.1:1/", &[("max.retries", "0")]).await.put(&[record(0, 1)]).await.unwrap_err();
    assert!(error.to_string().ends_with("1 attempts have failed"), "{error}");
}

#[tokio::test]
async fn bodies_follow_confluents_and_aivens_formats() {
    for (settings, expected) in [
        (
            &[
                ("connector.class", "io.aiven.kafka.connect.http.HttpSinkConnector"),
                ("batching.enabled", "true"),
            ][..],
            &["{\"id\":1}\na\n"][..],
        ),
        (&[("request.body.format", "json")][..], &["[{\"id\":1}]", "[\"a\"]"][..]),
        (&[("request.body.format", "json"), ("batch.json.as.array", "false")], &["{\"id\":1}", "\"a\""]),
        (
            &[("request.body.format", "string"), ("batch.max.size", "2"), ("batch.prefix", ">")],
            &[">{id=1},a"],
        ),
    ] {
        let (address, requests) = crate::common::testing::http_server(|_, _| (200, String::new())).await;
        let mut records = [record(0, 1), record(0, 2)];
        records[1].record.value.value = "a".into();
        task(&address, settings).await.put(&records).await.unwrap();
        assert_eq!(requests.lock().iter().map(|(_, body)| body.clone()).collect::<Vec<_>>(), expected);
    }
}

#[tokio::test]
async fn an_expired_token_is_replaced_and_requests_go_through_the_proxy() {
    let mut count = 0;
    let (tokens, asked) = crate::common::testing::http_server(move |_, _| {
        count += 1;
        (200, format!(r#"{{"access_token": "t{count}"}}"#))
    })
    .await;
    let (address, seen) = server(&[200, 401, 200, 409]).await;
    let settings = [
        ("auth.type", "OAUTH2"),
        ("oauth2.token.url", &*tokens),
        ("oauth2.client.id", "me"),
        ("oauth2.client.secret", "s"),
        ("behavior.on.error", "log"),
    ];
    task(&address, &settings).await.put(&[record(0, 1), record(0, 2), record(0, 3)]).await.unwrap();
    let sent: Vec<_> = seen.lock().iter().map(|line| line.split(' ').nth(4).unwrap().to_owned()).collect();
    assert_eq!(sent, ["t1", "t1", "t2", "t2"]);
    assert_eq!(asked.lock()[0].1, "grant_type=client_credentials");

    let (host, port) = tokens.rsplit_once(':').unwrap();
    task(&address, &[("http.proxy.host", host), ("http.proxy.port", port)])
        .await
        .put(&[record(0, 1)])
        .await
        .unwrap();
    assert_eq!(asked.lock()[2].0, format!("POST {address}"));
}

#[tokio::test]
async fn key_and_topic_are_substituted_and_encoded() {
    let (address, seen) = server(&[200]).await;
    let mut task = task(&address.replace("in?a=b", "${topic}/${key}"), &[("batch.max.size", "5")]).await;
    let mut records = [record(0, 1), record(0, 2)];
    records[0].record.key.value = 7.into();
    records[1].record.key.value = "../a?b".into();
    task.put(&records).await.unwrap();
    let paths: Vec<_> = seen.lock().iter().map(|line| line.split(' ').nth(1).unwrap().to_owned()).collect();
    assert_eq!(paths, ["/t/7", "/t/..%2Fa%3Fb"]);
}

#[tokio::test]
async fn a_failure_names_the_url_without_its_credentials() {
    for status in [404, 503] {
        let (address, _) = server(&[status]).await;
        let (server, _) = address.split_once("/in").unwrap();
        let url =
            format!("{server}/hooks/T0123456789abcdefgh/in?token=secret").replace("://", "://me:secret@");
        let error = task(&url, &[]).await.put(&[record(0, 1)]).await.unwrap_err().to_string();
        assert!(error.starts_with(&format!("{server}/hooks/…/in: the server responds {status}")), "{error}");
    }
}
