//! The console, the REST proxy and the command line.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{Platform, request, until};

/// Returns the platform with the URLs of its console and proxy.
async fn start() -> (Platform, String, String) {
    let [console, proxy] = [(); 2].map(|()| format!("http://127.0.0.1:{}", testkit::free_port()));
    let settings = [
        &format!("ottla.console.listeners={console}"),
        &format!("ottla.proxy.listeners={proxy}"),
        "group.initial.rebalance.delay.ms=0",
    ];
    (Platform::start(&settings).await, console, proxy)
}

fn sorted(text: &str) -> Vec<&str> {
    let mut lines: Vec<_> = text.lines().collect();
    lines.sort_unstable();
    lines
}

#[tokio::test]
async fn the_console_works_in_a_browser() {
    testkit::long_test!(Console);
    let (platform, console, _) = start().await;
    let Some(output) = testkit::compat("console/run", &["actions", &console, &platform.kafka]) else {
        return;
    };
    assert_eq!(output.matches(": ok").count(), 21, "{output}");
}

#[tokio::test]
async fn everyday_jobs_take_at_most_five_clicks() {
    testkit::long_test!(Console);
    let (platform, console, _) = start().await;
    let Some(output) = testkit::compat("console/run", &["jobs", &console, &platform.kafka]) else { return };
    assert_eq!(output.matches(": ok").count(), 11, "{output}");
}

#[tokio::test]
async fn the_validation_report_adds_up_all_brokers() {
    // A record without an id is refused without a lookup, so no registry has to listen.
    let registry = format!("confluent.schema.registry.url=http://127.0.0.1:{}", testkit::free_port());
    let cluster = testkit::Cluster::combined(2).with(&registry).started();
    cluster.tool("kafka-topics --create --topic t --replica-assignment 1,2 --config confluent.value.schema.validation=true");
    let producer = client::Producer::builder(cluster.servers()).build().await.unwrap();
    for partition in [0, 1, 1] {
        let record = client::Record::new("t").partition(partition).value("text");
        producer.send(record).await.unwrap().await.unwrap_err();
    }
    let target = operations::Target::take(&mut [("bootstrap.servers".to_owned(), cluster.address(1))].into());
    let session = operations::Session::new(target.unwrap());
    let report = operations::schema_validation::report(&session, "t").await.unwrap();
    assert_eq!(json!(report.counts), json!([{"action": "refuse", "reason": "no_id", "records": 3}]));
    assert_eq!(Vec::from_iter(report.recent.iter().map(|incident| incident.records)), [3]);
}

#[tokio::test]
async fn a_read_only_console_works_without_its_services() {
    testkit::long_test!(Console);
    let [console, down] = [(); 2].map(|()| format!("http://127.0.0.1:{}", testkit::free_port()));
    let urls =
        ["schema.registry.url", "connect.url", "sql.url"].map(|name| format!("ottla.console.{name}={down}"));
    let settings = [
        &format!("ottla.console.listeners={console}"),
        "ottla.console.read.only=true",
        &urls[0],
        &urls[1],
        &urls[2],
    ];
    let platform = Platform::start(&settings).await;
    platform.tool("kafka-console-producer --topic orders", "one").unwrap();
    let Some(output) = testkit::compat("console/run", &["degraded", &console, &platform.kafka]) else {
        return;
    };
    assert_eq!(output.matches(": ok").count(), 2, "{output}");
}

#[tokio::test]
async fn a_file_is_written_whole_or_not_at_all_and_its_export_is_lossless() {
    testkit::long_test!(Console);
    let (platform, _, _) = start().await;
    let run = |line: &str| platform.tool(line, "").unwrap();
    run("topic create a b -p 3");
    let rows: String = (0..5000).map(|id| format!("{id};Müller {id}\r\n")).collect();
    let error = platform.tool("produce a --file - --file-type csv", &format!("id;name\r\n{rows}1;2;3\r\n"));
    assert!(error.as_ref().is_err_and(|error| error.contains("line 5002")), "{error:?}");
    assert_eq!(run("consume a"), "");
    let file = format!("\u{feff}id;name\r\n{rows}");
    platform.tool("produce a --file - --file-type csv --key-field id -H origin=file", &file).unwrap();
    run("produce a ff00fe --value-format hex");
    run("produce a --key 7 --tombstone");
    std::fs::write(platform.path("a.jsonl"), run("consume a --export")).unwrap();
    run("produce b --file a.jsonl");
    assert_eq!(sorted(&run("consume b --export")), sorted(&platform.read("a.jsonl")));
    assert_eq!(run("consume b --key 7"), "{\"id\":7,\"name\":\"Müller 7\"}\nnull\n");
    assert_eq!(run("consume b --where id>=4990").lines().count(), 10);
    assert_eq!(run("consume b --last 50").lines().count(), 50);
    let offsets = run("kafka-get-offsets --topic b");
    assert_eq!(offsets.lines().map(|line| line[4..].parse::<u32>().unwrap()).sum::<u32>(), 5002);
    assert!(platform.tool("topic delete b", "").unwrap_err().contains("--yes"));
}

#[tokio::test]
async fn a_search_returns_the_oldest_or_newest_matches_of_all_partitions() {
    testkit::long_test!(Console);
    let (platform, _, _) = start().await;
    let run = |line: &str| platform.tool(line, "");
    run("topic create t -p 3").unwrap();
    // Partition 0 has most records, so its windows cover less time than those of the others.
    let producer = client::Producer::builder(&platform.kafka).build().await.unwrap();
    let first = operations::time::now_ms() - 10_000;
    for id in 0..6000 {
        let record = client::Record::new("t").partition([1, 2].get(id as usize % 10).copied().unwrap_or(0));
        drop(
            producer
                .send(client::Record {
                    timestamp: Some(first + id),
                    ..record.value(format!(r#"{{"id":{id}}}"#))
                })
                .await
                .unwrap(),
        );
    }
    producer.flush().await;
    let lines = |ids: &[i64]| Ok(ids.iter().map(|id| format!("{{\"id\":{id}}}\n")).collect::<String>());
    assert_eq!(run("consume t --last 3 --where id>=0"), lines(&[5997, 5998, 5999]));
    assert_eq!(run("consume t --last 4 --where id<2003"), lines(&[1999, 2000, 2001, 2002]));
    assert_eq!(run("consume t --count 4 --where id>3997"), lines(&[3998, 3999, 4000, 4001]));
    assert_eq!(run("consume t --last 9 --where id%2001=0"), lines(&[0, 2001, 4002]));
    assert_eq!(run(&format!("consume t --from @{}", first + 5999)), lines(&[5999]));
    for line in [format!("consume t --from {first}"), format!("group reset g --topic t --to {first} --yes")] {
        assert!(run(&line).unwrap_err().contains("No partition has reached offset"));
    }
    assert!(run("consume t --where id='7'").unwrap_err().contains("could not be tested on any record"));
    assert!(run("topic delete t nope --yes").unwrap_err().contains("'nope' does not exist"));

    run("topic create letters").unwrap();
    run("produce letters again -H __connect.errors.topic=t -H __connect.errors.partition=2 --key k").unwrap();
    run("topic replay letters --yes").unwrap();
    assert_eq!(run("consume t --partition 2 --last 1").unwrap(), "again\n");
}

#[tokio::test]
async fn a_scan_reports_what_it_cannot_read_and_follows_new_partitions() {
    testkit::long_test!(Console);
    use operations::records::{Query, Scan};

    let (mut platform, _, _) = start().await;
    platform.tool("topic create t -p 1", "").unwrap();
    platform.tool(r#"produce t {"id":1}"#, "").unwrap();
    let options = client::Producer::builder(&platform.kafka);
    let mut producer = options.transactional("open").await.unwrap();
    producer
        .begin()
        .await
        .unwrap()
        .send(client::Record::new("t").value("open"))
        .await
        .unwrap()
        .await
        .unwrap();
    let target =
        operations::Target::take(&mut [("bootstrap.servers".to_owned(), platform.kafka.clone())].into());
    let session = operations::Session::new(target.unwrap());
    let mut query = Query::default();
    (query.topic, query.filter) = ("t".to_owned(), Some("nosuch = 1".to_owned()));
    let mut scan = Scan::open(&session, query.clone()).await.unwrap();
    while scan.next().await.unwrap().is_some() {}
    let warnings = scan.warnings();
    assert!(
        warnings[0].contains("the field nosuch") && warnings[1].ends_with("not read: 1."),
        "{warnings:?}"
    );

    query.follow = true;
    let mut scan = Scan::open(&session, query).await.unwrap();
    platform.tool("topic partitions t 2 --yes", "").unwrap();
    platform.tool(r#"produce t {"nosuch":1} --partition 1"#, "").unwrap();
    let both = async {
        while scan.next().await.unwrap().unwrap().is_empty() {}
        platform.kill();
        while scan.trouble().is_none() {
            scan.next().await.unwrap();
        }
    };
    tokio::time::timeout(testkit::timeout(), both).await.unwrap();
}

#[tokio::test]
async fn a_share_group_is_described_reset_and_deleted() {
    testkit::long_test!(Console);
    let (platform, _, _) = start().await;
    let run = |line: &str| platform.tool(line, "").unwrap();
    run("topic create jobs");
    platform.tool("produce jobs", "a\nb\nc\n").unwrap();
    run(
        "kafka-configs --alter --entity-type groups --entity-name w --add-config share.auto.offset.reset=earliest",
    );
    let consume =
        |count| run(&format!("kafka-console-share-consumer --group w --topic jobs --max-messages {count}"));
    assert_eq!(consume(3), "a\nb\nc\n");
    let summary = async || {
        let group: Value = serde_json::from_str(&run("group describe w -o json")).unwrap();
        json!([group["type"], group["state"], group["lag"]])
    };
    until(json!(["share", "Empty", 0]), summary).await;
    run("group reset w --to -2 --yes");
    until(json!(["share", "Empty", 2]), summary).await;
    assert_eq!(consume(2), "b\nc\n");
    run("group delete w --yes");
    assert_eq!(run("group list -o json").trim(), "[]");
}

#[tokio::test]
async fn a_schema_keeps_a_value_exactly_or_refuses_it() {
    testkit::long_test!(Console);
    let (platform, _, _) = start().await;
    let protobuf = r#"syntax = "proto3"; import "google/protobuf/timestamp.proto";
        message U { uint64 u = 1; google.protobuf.Timestamp at = 2; oneof one { int32 a = 3; int32 b = 4; } }"#;
    let avro = r#"{"type":"record","name":"R","fields":[{"name":"d","type":{"type":"bytes","logicalType":"decimal","precision":10,"scale":2}}]}"#;
    let json = r#"{"type":"object","properties":{"name":{"type":"string","maxLength":5}}}"#;
    for (kind, schema, good, bad) in [
        (
            "PROTOBUF",
            protobuf,
            r#"{"u":18446744073709551615,"at":"2026-01-02T03:04:05.123456789Z","a":1,"b":null}"#,
            r#"{"a":1,"b":2}"#,
        ),
        ("AVRO", avro, r#"{"d":12.30}"#, r#"{"d":12.345}"#),
        ("JSON", json, r#"{"name":"Kiel"}"#, r#"{"name":5}"#),
    ] {
        let url = format!("{}/subjects/{kind}-value/versions", platform.registry);
        assert_eq!(request("POST", &url, &[], json!({"schemaType": kind, "schema": schema})).await.0, 200);
        let run = |line: String| platform.tool(&format!("{line} --registry-url {}", platform.registry), "");
        run(format!("topic create {kind}")).unwrap();
        run(format!("produce {kind} {good}")).unwrap();
        run(format!("produce {kind} {bad}")).unwrap_err();
        assert_eq!(run(format!("consume {kind}")).unwrap().trim(), good);
    }
}

#[tokio::test]
async fn a_proxy_consumer_loses_no_record_when_the_process_is_killed() {
    testkit::long_test!(Console);
    let (mut platform, _, proxy) = start().await;
    platform.tool("topic create t -p 3", "").unwrap();
    let produce = async |values: Value| {
        let records: Value = values.as_array().unwrap().iter().map(|value| json!({"value": value})).collect();
        let request = http_server::client().post(format!("{proxy}/topics/t"));
        let request = request.header("content-type", "application/vnd.kafka.binary.v2+json");
        request.body(json!({"records": records}).to_string()).send().await.unwrap().status().as_u16()
    };
    assert_eq!(produce(json!(["MQ==", "not base64"])).await, 422);
    assert_eq!(produce(json!(["MA=="])).await, 200);
    let numbers: String = (1..300).map(|number| format!("{number}:{number}\n")).collect();
    let line = "kafka-console-producer --topic t --property parse.key=true --property key.separator=:";
    platform.tool(line, &numbers).unwrap();
    let instance = format!("{proxy}/consumers/g/instances/i");
    let join = async || {
        let config = json!({"name": "i", "format": "json", "auto.offset.reset": "earliest"});
        assert_eq!(request("POST", &format!("{proxy}/consumers/g"), &[], config).await.0, 200);
        let partitions = json!({"partitions": ([0, 1, 2].map(|id| json!({"topic": "t", "partition": id})))});
        assert_eq!(request("POST", &format!("{instance}/assignments"), &[], partitions).await.0, 204);
    };
    let poll = async || loop {
        let (status, body) =
            request("GET", &format!("{instance}/records?max_bytes=100"), &[], json!({})).await;
        assert_eq!(status, 200, "{body}");
        let records: Vec<Value> = serde_json::from_str(&body).unwrap();
        if !records.is_empty() {
            break records.iter().map(|record| record["value"].as_u64().unwrap()).collect::<Vec<_>>();
        }
    };
    let bounded = async || tokio::time::timeout(testkit::timeout(), poll()).await.unwrap();
    join().await;
    let mut received = BTreeSet::from_iter([bounded().await, bounded().await].concat());
    // This response never reaches the application.
    bounded().await;
    platform.restart(&[]).await;
    until(200, async || request("GET", &format!("{proxy}/topics/t"), &[], json!({})).await.0).await;
    join().await;
    while received.len() < 300 {
        received.extend(bounded().await);
    }
    assert_eq!(received, (0..300).collect());
}
