//! Against a scripted server. `tests/connectors/search.py` runs the sink against OpenSearch.

use client::TopicPartition;
use connect::data::Decimal;
use connect::{ConnectRecord, Schema, SchemaAndValue, Struct};

use super::*;
use crate::common::testing::{Requests, http_server, properties};

async fn task(responses: &[(u16, &str)], more: &[(&str, &str)]) -> (IndexTask, Requests) {
    let mut responses: Vec<_> =
        responses.iter().rev().map(|(status, body)| (*status, (*body).to_owned())).collect();
    let (url, requests) = http_server(move |_, _| responses.pop().unwrap()).await;
    let (mut task, settings) =
        (IndexTask::default(), properties(&[&[("connection.url", &*url)], more].concat()));
    task.start(SinkTaskContext::default(), &Config::parse(&[KEYS], &settings).unwrap()).await.unwrap();
    (task, requests)
}

fn record(offset: i64, key: impl Into<Value>, value: SchemaAndValue) -> SinkRecord {
    let record = ConnectRecord {
        key: SchemaAndValue::schemaless(key),
        timestamp: Some(7),
        ..ConnectRecord::new("_Orders", value)
    };
    SinkRecord::new(record, TopicPartition::new("orders", 1), offset)
}

fn json(offset: i64) -> SinkRecord {
    record(offset, "k", SchemaAndValue::schemaless("{\n\"n\": 9007199254740993}"))
}

fn body(requests: &Requests, index: usize) -> String {
    String::from_utf8(requests.lock()[index].1.to_vec()).unwrap()
}

#[tokio::test]
async fn an_index_gets_its_mapping_before_versioned_writes_and_deletes() {
    let items = r#"{"items":[{"index":{"status":201}},{"delete":{"status":404}}]}"#;
    let responses =
        [(404, "{}"), (200, "{}"), (200, r#"{"orders":{"mappings":{}}}"#), (200, "{}"), (200, items)];
    let (mut task, requests) =
        task(&responses, &[("behavior.on.null.values", "delete"), ("topic.index.map", "_O:a,_Orders:shop")])
            .await;
    let schema = Schema::structure([("price", Schema::decimal(2)), ("day", Schema::date())]);
    let row = Struct::of(schema.into(), vec![Decimal::new(250, 2).into(), Value::Date(1)]).unwrap();
    task.put(&[record(3, 5, row.into()), record(4, "a\"\n", SchemaAndValue::NULL)]).await.unwrap();
    assert_eq!(body(&requests, 3), r#"{"properties":{"price":{"type":"double"},"day":{"type":"date"}}}"#);
    let expected = r#"{"index":{"_index":"shop","_id":"5","version":3,"version_type":"external"}}
{"price":2.50,"day":"1970-01-02"}
{"delete":{"_index":"shop","_id":"a\"\n","version":4,"version_type":"external"}}
"#;
    assert_eq!(body(&requests, 4), expected);
}

#[tokio::test]
async fn a_partly_failed_bulk_request_names_the_first_record_that_was_not_written() {
    let response = |status: u16, kind: &str| {
        format!(
            r#"{{"items":[{{"index":{{"status":409,"error":{{}}}}}},{{"index":{{"status":{status},"error":{{"type":"{kind}","reason":"why"}}}}}},{{"index":{{"status":201}}}}]}}"#
        )
    };
    for (body, behavior, expected) in [
        (response(429, "es_rejected_execution_exception"), "warn", Some(connect::ErrorKind::Retriable)),
        (response(400, "mapper_parsing_exception"), "fail", Some(connect::ErrorKind::Data)),
        (response(400, "mapper_parsing_exception"), "warn", None),
        (response(400, "index_closed_exception"), "warn", Some(connect::ErrorKind::Fatal)),
        (response(403, "cluster_block_exception"), "warn", Some(connect::ErrorKind::Fatal)),
        (r#"{"items":[{"index":{"status":201}}]}"#.to_owned(), "warn", Some(connect::ErrorKind::Retriable)),
    ] {
        let (mut task, _) = task(&[(200, &body)], &[("behavior.on.malformed.documents", behavior)]).await;
        let error = task.put(&[json(0), json(1), json(2)]).await.err();
        assert_eq!(error.as_ref().map(Error::kind), expected, "{body}");
        assert!(error.is_none_or(|error| error.to_string().starts_with("orders-1@1: ")), "{body}");
    }
}

#[tokio::test]
async fn retries_end_and_a_data_stream_gets_a_timestamp() {
    let settings = [
        ("max.retries", "1"),
        ("key.ignore", "true"),
        ("data.stream.type", "LOGS"),
        ("data.stream.dataset", "app"),
    ];
    let (mut task, requests) = task(&[(503, "busy"), (503, "busy")], &settings).await;
    assert!(task.put(&[json(0)]).await.unwrap_err().is_retriable());
    assert!(task.put(&[json(0)]).await.unwrap_err().to_string().ends_with("2 attempts have failed"));
    assert_eq!(
        body(&requests, 1),
        "{\"create\":{\"_index\":\"logs-app-_orders\",\"_id\":\"orders+1+0\"}}\n{\"@timestamp\":7,\"n\":9007199254740993}\n"
    );
}

#[tokio::test]
async fn mapped_topics_go_to_their_external_resources_and_others_are_errors() {
    let created = r#"{"items":[{"index":{"status":201}}]}"#;
    for (usage, action) in [
        ("INDEX", "index"),
        ("alias_index", "index"),
        ("DATASTREAM", "create"),
        ("ALIAS_DATASTREAM", "create"),
    ] {
        let settings =
            [("external.resource.usage", usage), ("topic.to.external.resource.mapping", "a:b, _Orders:shop")];
        let (mut task, requests) = task(&[(200, created)], &settings).await;
        task.put(&[json(3)]).await.unwrap();
        let body = body(&requests, 0);
        assert!(body.starts_with(&format!(r#"{{"{action}":{{"_index":"shop""#)), "{usage}: {body}");
        let mut other = json(4);
        other.record.topic = "other".into();
        let error = task.put(&[other]).await.unwrap_err().to_string();
        assert!(error.contains("has no entry for other"), "{error}");
    }
}

#[tokio::test]
async fn each_kind_of_login_is_sent_or_refused() {
    let (url, _) = crate::common::testing::http_server_with_headers(|_, headers, _| {
        (200, headers.get("authorization").map_or("", |value| value.to_str().unwrap()).to_owned())
    })
    .await;
    let sent = async |login: &[(&str, &str)]| {
        let config = Config::parse(&[KEYS], &properties(&[&[("connection.url", &*url)], login].concat()))?;
        let response = Server::of(&config)?.send(Method::POST, "/_bulk", Some("{}\n".to_owned())).await?;
        Ok::<_, Error>(response.body.as_str().unwrap().to_owned())
    };
    let (user, kind, key) =
        (("connection.username", "a"), ("auth.type", "API_KEY"), ("api.key.value", "a:b"));
    let aws = [("aws.access_key_id", "id"), ("aws.secret_access_key", "secret"), ("aws.region", "eu-west-1")];
    assert_eq!(sent(&[user, ("connection.password", "b")]).await.unwrap(), "Basic YTpi");
    assert_eq!(sent(&[kind, key]).await.unwrap(), "ApiKey YTpi");
    assert_eq!(sent(&[("api.key.value", "YTpi")]).await.unwrap(), "ApiKey YTpi");
    let signature = sent(&aws).await.unwrap();
    assert!(signature.starts_with("AWS4-HMAC-SHA256 Credential=id/"), "{signature}");
    assert!(
        signature.contains("/eu-west-1/es/aws4_request, SignedHeaders=content-type;host;"),
        "{signature}"
    );
    for login in [&[kind][..], &[kind, user], &[user, key], &aws[..1], &aws[..2], &aws[2..]] {
        assert!(sent(login).await.is_err(), "{login:?}");
    }
}

#[tokio::test]
async fn the_server_can_choose_the_ids() {
    for setting in [("use.autogenerated.ids", "true"), ("key.ignore.id.strategy", "none")] {
        let (url, requests) = crate::common::testing::http_server(|_, _| {
            (200, r#"{"items": [{"index": {"status": 201}}]}"#.to_owned())
        })
        .await;
        let settings =
            [("connection.url", &*url), ("schema.ignore", "true"), ("key.ignore", "true"), setting];
        let mut task = crate::common::testing::sink(&super::PLUGIN, &settings).await.unwrap();
        task.put(&[crate::common::object_sink::testing::record(0)]).await.unwrap();
        assert!(requests.lock().pop().unwrap().1.starts_with(br#"{"index":{"_index":"t"}}"#));
    }
}

#[tokio::test]
async fn an_index_that_was_deleted_and_created_again_is_a_loss() {
    let created = (200, r#"{"items":[{"index":{"status":201}}]}"#);
    let settings =
        |index: &str, uuid: &str| json!({index: {"settings": {"index": {"uuid": uuid}}}}).to_string();
    // The second is another index behind an alias, and the third a denial.
    let checks = [
        (200, settings("orders", "a")),
        (200, settings("other", "b")),
        (403, "{}".to_owned()),
        (200, settings("orders", "c")),
    ];
    let responses = Vec::from_iter(checks.iter().flat_map(|(status, body)| [created, (*status, &**body)]));
    let (mut task, requests) = task(&responses, &[]).await;
    for (offset, warning_count) in [(0, 0), (1, 0), (2, 0), (3, 1)] {
        task.put(&[json(offset)]).await.unwrap();
        task.flush(&SinkOffsets::new()).await.unwrap();
        assert_eq!(task.config.warnings().list().len(), warning_count, "{offset}");
    }
    assert!(task.config.warnings().list()[0].message.starts_with("index orders: it was deleted"));
    assert_eq!(requests.lock()[1].0, "GET /orders/_settings/index.uuid");
}
