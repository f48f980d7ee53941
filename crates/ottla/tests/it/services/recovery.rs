//! The services after a backlog or a crash.

use std::time::SystemTime;

use client::{Producer, Record};
use serde_json::{Value, json};

use super::{Platform, request, until};

#[tokio::test]
async fn emit_final_emits_every_window_of_a_backlog() {
    let platform = Platform::start(&[]).await;
    platform.execute("CREATE STREAM s (id STRING KEY, v INT) WITH (kafka_topic='s', value_format='json', partitions=4);").await;
    let windows = [
        ("tumbling", "TUMBLING (SIZE 10 SECONDS, GRACE PERIOD 0 SECONDS)", vec![2; 30]),
        (
            "hopping",
            "HOPPING (SIZE 10 SECONDS, ADVANCE BY 5 SECONDS, GRACE PERIOD 0 SECONDS)",
            [vec![1], vec![2; 59], vec![1]].concat(),
        ),
        ("sessions", "SESSION (2 SECONDS, GRACE PERIOD 0 SECONDS)", vec![1; 60]),
    ];
    for (name, window, _) in &windows {
        let select = format!("SELECT id, COUNT(*) n FROM s WINDOW {window} GROUP BY id EMIT FINAL");
        platform.execute(&format!("CREATE TABLE {name} WITH (kafka_topic='{name}') AS {select};")).await;
    }
    // A record every five seconds for five minutes, then one far past the retention of all windows.
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs() as i64;
    let producer = Producer::builder(&platform.kafka).build().await.unwrap();
    for second in (0..300).step_by(5).chain([3000]) {
        let time = (now / 10 * 10 - 3600 + second) * 1000;
        producer
            .send(Record::new("s").key("a").value(r#"{"v":1}"#).timestamp(time))
            .await
            .unwrap()
            .await
            .unwrap();
    }
    for (name, _, counts) in windows {
        let read = format!(
            "kafka-console-consumer --topic {name} --from-beginning --max-messages {} --timeout-ms 30000",
            counts.len()
        );
        let expected: String = counts.iter().map(|count| format!("{{\"N\":{count}}}\n")).collect();
        assert_eq!(platform.tool(&read, "").unwrap(), expected, "{name}");
    }
}

#[tokio::test]
async fn a_source_resumes_despite_the_open_transaction_of_its_killed_task() {
    let mut platform = Platform::start(&[]).await;
    std::fs::write(platform.path("in"), "a\n").unwrap();
    platform
        .connector("in", json!({"connector.class": "FileStreamSource", "file": "in", "topic": "lines"}))
        .await;
    let url = format!("{}/connectors/in/offsets", platform.connect);
    let is_at = async |position: usize| {
        request("GET", &url, &[], Value::Null).await.1.contains(&format!("\"position\":{position}"))
    };
    until(true, async || is_at(2).await).await;

    // Leave a transaction open, as a kill during a commit does, with a timeout longer than this test.
    let mut options = Producer::builder(&platform.kafka);
    options.transaction_timeout = std::time::Duration::from_secs(900);
    let mut task = options.transactional("ottla-connect-in-0").await.unwrap();
    let mut transaction = task.begin().await.unwrap();
    let offset =
        Record::new("_ottla_connect_offsets").key(r#"["in",{"filename":"in"}]"#).value(r#"{"position":4}"#);
    transaction.send(offset).await.unwrap().await.unwrap();
    platform.restart(&[]).await;
    std::fs::write(platform.path("in"), "a\nb\nc\n").unwrap();
    let read = "kafka-console-consumer --topic lines --from-beginning --max-messages 3 --timeout-ms 45000";
    assert_eq!(platform.tool(read, "").unwrap(), "\"a\"\n\"b\"\n\"c\"\n");
}
