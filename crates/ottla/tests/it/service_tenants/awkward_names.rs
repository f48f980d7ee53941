//! Awkward text in the names, ids and settings of one object changes no other object, and no file outside its directory.

use http_server::encode_segment;
use testkit::{Random, eventually_async};

use super::*;

/// The name of the objects that must not change.
const OTHER: &str = "orders";
const PIECES: [&str; 22] = [
    "..", "../", "/", "\\", ".", "\n", "\r\n", "\0", "\"", "'", " ", "%2e%2e", "%2F", "?a=b", "#", "*", "${",
    "é", "-0", "-value", "order", OTHER,
];
const GENERATED: usize = 12;
const MARKER: &str = "FORGED";

fn texts() -> Vec<String> {
    let fixed = [
        "",
        ".",
        "..",
        "../..",
        "../orders",
        "x/../orders",
        "orders/",
        "order",
        "orders-0",
        "orders?x",
        "a\nFORGED",
    ];
    let mut random = Random::seeded();
    let generated = (0..GENERATED).map(|_| (0..2 + random.below(3)).map(|_| *random.pick(&PIECES)).collect());
    let all = fixed.map(str::to_owned).into_iter().chain(["x".repeat(5000)]).chain(generated);
    // These are the other object's own names.
    all.filter(|text| ![OTHER, "orders-value"].contains(&text.trim())).collect()
}

/// A URL cannot have an empty segment or one of dots: a client would send another path.
fn segment(text: &str) -> Option<String> {
    (!["", ".", ".."].contains(&text)).then(|| encode_segment(text))
}

#[track_caller]
fn assert_handled((status, body): (u16, Value), what: &str, text: &str) {
    assert!(
        (200..500).contains(&status),
        "{what:.100} with {:?}: {status} {:.300}",
        format!("{text:.50}"),
        body.to_string()
    );
}

/// Starts a node whose connectors are confined to the test's directory, with an object of each kind named [`OTHER`].
async fn populated() -> Node {
    let node = Node::start_with("", "ottla.connect.connector.allowed.paths=files\n");
    node.sh("ottla topic create orders own -p 1 @admin; ottla produce orders 1 @admin; mkdir -p files/1/2/3/4/own
        ottla kafka-consumer-groups @admin --group orders --topic orders --reset-offsets --to-latest --execute");
    assert_eq!(node.registry("admin", "POST /subjects/orders-value/versions", fixed(1)).await.0, 200);
    assert_eq!(
        node.registry("admin", "PUT /config/orders-value", json!({"compatibility": "FULL"})).await.0,
        200
    );
    let sink = json!({"connector.class": "FileStreamSink", "topics": OTHER, "file": "files/1/2/3/4/orders"});
    assert_eq!(node.connect("PUT /connectors/orders/config", sink).await.0, 201);
    eventually_async("the sink writes", async || node.read("files/1/2/3/4/orders"), |text| text == "1\n")
        .await;
    node
}

/// All that belongs to the other objects, or to no object.
async fn others(node: &Node) -> Vec<Value> {
    let mut state = Vec::new();
    for path in [
        "/subjects/orders-value/versions",
        "/subjects/orders-value/versions/1",
        "/config/orders-value",
        "/config",
        "/mode",
    ] {
        state.push(json!(node.registry("admin", &format!("GET {path}"), Value::Null).await));
    }
    for path in ["", "/status", "/tasks"] {
        state.push(json!(node.connect(&format!("GET /connectors/orders{path}"), Value::Null).await));
    }
    for path in ["/topics/orders", "/topics/orders/partitions/0/offsets"] {
        state.push(json!(node.proxy(&format!("GET {path}"), String::new()).await));
    }
    state.push(json!(node.sh(
        "ottla kafka-consumer-groups @admin --group orders --describe 2>&1
        ls -A; find keys files -path files/1/2/3/4/own -prune -o -type f -exec cksum {} + -o -print | sort"
    )));
    assert!(!node.read("log").contains("panicked"));
    state
}

#[tokio::test]
async fn awkward_names_change_no_other_object() {
    testkit::long_test!(Security);
    let node = populated().await;
    let (before, cookie) = (others(&node).await, node.log_in("admin").await);
    let source =
        json!({"connector.class": "FileStreamSource", "topic": "own", "file": "files/1/2/3/4/own/missing"});
    for text in &texts() {
        let created = node.connect("POST /connectors", json!({"name": text, "config": source})).await;
        assert_handled(created, "a new connector", text);
        let reference =
            json!({"schema": "\"int\"", "references": [{"name": text, "subject": text, "version": 1}]});
        assert_handled(
            node.registry("admin", "POST /subjects/own/versions", reference).await,
            "a reference",
            text,
        );
        let instance = node.proxy("POST /consumers/own", json!({"name": text}).to_string()).await;
        assert_handled(instance, "a consumer instance", text);
        let params = json!({
            "name": text, "topic": text, "value": "1", "type": "AVRO", "schema": "\"int\"", "level": "NONE", "action": "pause",
            "config": source, "replace": true, "configs": {"retention.ms": "1"}, "count": 2,
        });
        let operations = "connectors.save connectors.control schemas.register schemas.set_compatibility schemas.delete \
                          topics.configure topics.set_partitions records.produce topics.delete groups.delete";
        for operation in operations.split(' ') {
            assert_handled(node.console(&cookie, operation, params.to_string()).await, operation, text);
        }
        let Some(name) = segment(text) else { continue };
        let body = json!({"schema": "\"int\"", "compatibility": "NONE", "mode": "READONLY"});
        let requests = "POST /subjects/N/versions,PUT /config/N,PUT /mode/N,DELETE /mode/N,DELETE /config/N,GET /schemas/ids/N,\
                        GET /schemas/guids/N,GET /subjects/own/versions/N,DELETE /subjects/N,DELETE /subjects/N?permanent=true";
        for request in requests.split(',').map(|request| request.replace("/N", &format!("/{name}"))) {
            assert_handled(node.registry("admin", &request, body.clone()).await, &request, text);
        }
        let requests = "PUT /connectors/N/config,POST /connectors/N/restart,PUT /connectors/N/stop,DELETE /connectors/N/offsets,\
                        PUT /connectors/N/topics/reset,GET /connector-plugins/N/config,DELETE /connectors/N";
        for request in requests.split(',').map(|request| request.replace("/N", &format!("/{name}"))) {
            assert_handled(node.connect(&request, source.clone()).await, &request, text);
        }
        for (request, body) in [
            (format!("POST /topics/{name}"), json!({"records": [{"value": 1}]})),
            (format!("POST /consumers/{name}"), json!({"name": text})),
            (format!("DELETE /consumers/{name}/instances/{name}"), json!({})),
        ] {
            assert_handled(node.proxy(&request, body.to_string()).await, &request, text);
        }
    }
    assert_eq!(others(&node).await, before);
    assert!(!node.read("log").lines().any(|line| line.starts_with(MARKER)));
}

#[tokio::test]
async fn awkward_settings_and_records_change_no_other_file() {
    testkit::long_test!(Security);
    let node = populated().await;
    let (texts, mut random) = (texts(), Random::seeded());
    let directory = node.path("files/1/2/3/4/own").display().to_string();
    let records = texts
        .iter()
        .chain([&"last".to_owned()])
        .map(|text| json!({"key": text, "value": {"a": text}}))
        .collect::<Value>();
    assert_eq!(node.proxy("POST /topics/own", json!({"records": records}).to_string()).await.0, 200);
    let before = others(&node).await;

    // Each of these makes a path of a record's text.
    let objects = "connector.class=io.confluent.connect.s3.S3SinkConnector flush.size=1 store.url=file://DIR";
    let by_topic = "transforms=t transforms.t.type=io.confluent.connect.transforms.ExtractTopic$Value transforms.t.field=a";
    let sinks = [
        format!("{objects}/0 {by_topic}"),
        format!("{objects}/1 partitioner.class=FieldPartitioner partition.field.name=a"),
        format!("connector.class=ottla.FileSinkConnector file=DIR/2/${{topic}} {by_topic}"),
    ];
    for (index, settings) in sinks.iter().enumerate() {
        let settings = format!("topics=own errors.tolerance=all {settings}");
        let pairs = settings.split(' ').filter_map(|pair| pair.split_once('='));
        let config: Value = pairs.map(|(name, value)| (name, value.replace("DIR", &directory))).collect();
        assert_refused(
            node.connect(&format!("PUT /connectors/s{index}/config"), config.clone()).await,
            201,
            "",
        );

        // Addresses are left out, because a connector may connect in order to validate.
        let class = config["connector.class"].as_str().unwrap();
        let keys = node.connect(&format!("GET /connector-plugins/{class}/config"), Value::Null).await.1;
        let names = keys.as_array().unwrap().iter().map(|key| key["name"].as_str().unwrap());
        for name in names.filter(|name| !name.ends_with(".url")) {
            let (mut changed, text) = (config.clone(), random.pick(&texts));
            changed[name] = text.as_str().into();
            let request = format!("PUT /connector-plugins/{class}/config/validate");
            assert_handled(node.connect(&request, changed).await, name, text);
        }
    }
    for index in 0..sinks.len() {
        let progress = async || {
            let status = node.connect(&format!("GET /connectors/s{index}/status"), Value::Null).await.1;
            (node.try_sh(&format!("grep -rq last files/1/2/3/4/own/{index}")).is_ok(), status)
        };
        eventually_async("the last record is written", progress, |(is_written, _)| *is_written).await;
    }
    assert_eq!(others(&node).await, before);
}
