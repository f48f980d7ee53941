//! Connectors in child processes.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::{Value, json};

use super::{Platform, request, until};

/// Returns a platform with the generated `LinesSink`, the connectors of `plugins/connector.py`, and a plugin
/// that fails to start.
async fn with_python() -> Option<Platform> {
    testkit::require_program("python3")?;
    let mut platform = Platform::new(&[
        "ottla.connect.plugin.path=plugins",
        "num.partitions=3",
        "ottla.connect.offset.flush.interval.ms=500",
        "group.initial.rebalance.delay.ms=0",
    ]);
    for name in ["lines", "test", "broken"] {
        connect::external::generate(&platform.path("plugins").join(name), false).unwrap();
    }
    std::fs::write(platform.path("plugins/test/connector.py"), include_str!("plugins/connector.py")).unwrap();
    std::fs::write(platform.path("plugins/broken/connector.py"), "import no_such_module").unwrap();
    platform.restart(&[]).await;
    Some(platform)
}

async fn status(platform: &Platform, name: &str) -> String {
    request("GET", &format!("{}/connectors/{name}/status", platform.connect), &[], Value::Null).await.1
}

fn is_running(pid: &str) -> bool {
    std::fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

#[tokio::test]
async fn python_connectors_lose_nothing_when_they_or_the_worker_are_killed() {
    testkit::long_test!(Connect);
    let Some(mut platform) = with_python().await else { return };
    platform.connector("in", json!({"connector.class": "Slow", "task.restart.delay.ms": 100})).await;
    platform
        .connector(
            "out",
            json!({"connector.class": "LinesSink", "topics": "numbers", "file": "out", "tasks.max": 2}),
        )
        .await;
    let copied = |platform: &Platform| {
        platform.read("out").lines().filter_map(|line| line.parse().ok()).collect::<BTreeSet<u32>>().len()
    };
    until(true, async || copied(&platform) > 0).await;
    for _ in 0..2 {
        std::fs::write(platform.path("crash"), "").unwrap();
        until(false, async || platform.path("crash").exists()).await;
        let before = copied(&platform);
        until(true, async || copied(&platform) > before || before == 2000).await;
        platform.restart(&[]).await;
    }
    until(2000, async || copied(&platform)).await;
    assert_eq!(platform.tool("consume numbers", "").unwrap().lines().count(), 2000);
}

#[tokio::test]
async fn a_faulty_plugin_fails_its_task_with_the_cause() {
    testkit::long_test!(Connect);
    let Some(mut platform) = with_python().await else { return };
    let faults = [
        ("garbage", "sent an invalid response (expected value at line 1 column 1): <html>"),
        ("exit", "ended (exit status: 3)\\nprinting is harmless"),
        ("raise", "KeyError: 'nope'"),
        ("value", r#"record at {} {\"line\":7} is invalid"#),
        ("hang", "during poll, the plugin did not respond for 9 s"),
    ];
    for (fault, _) in faults {
        let mut config = json!({"connector.class": "Faulty", "fault": fault, "task.restart.delay.ms": 0});
        // The deadline also limits Python's start, which is slow on a busy machine.
        if fault == "hang" {
            config["task.deadline.ms"] = 10_000.into();
        }
        platform.connector(fault, config).await;
    }
    for (fault, cause) in faults {
        until(true, async || status(&platform, fault).await.contains("FAILED")).await;
        let status = status(&platform, fault).await;
        assert!(status.contains(cause), "{status}");
        until(false, async || is_running(&platform.read(fault))).await;
    }
    for (config, expected) in [
        (json!({"connector.class": "Faulty"}), "Missing required configuration"),
        (json!({"connector.class": "Faulty", "fault": "other"}), "no such fault"),
        (json!({"connector.class": "BrokenSink"}), "no_such_module"),
        (json!({"connector.class": "/bin/sh", "plugin.path": "/bin"}), "Failed to find any class"),
    ] {
        let (status, body) =
            request("PUT", &format!("{}/connectors/x/config", platform.connect), &[], config).await;
        assert!(status == 400 && body.contains(expected), "{body}");
    }

    // A plugin process exits with its worker, even in the middle of a call.
    std::fs::remove_file(platform.path("hang")).unwrap();
    request("POST", &format!("{}/connectors/hang/tasks/0/restart", platform.connect), &[], Value::Null).await;
    until(false, async || platform.read("hang").is_empty()).await;
    platform.kill();
    until(false, async || is_running(&platform.read("hang"))).await;
}

#[tokio::test]
async fn python_connectors_keep_every_type_and_have_dead_letters() {
    let Some(platform) = with_python().await else { return };
    platform.connector("in", json!({"connector.class": "Typed", "value.converter": "AvroConverter"})).await;
    let mut sink = json!({"connector.class": "Compare", "topics": "typed", "value.converter": "AvroConverter", "task.restart.delay.ms": 0});
    platform.connector("strict", sink.clone()).await;
    until(true, async || status(&platform, "strict").await.contains("@0: it is bad")).await;
    (
        sink["errors.tolerance"],
        sink["errors.deadletterqueue.topic.name"],
        sink["errors.deadletterqueue.topic.replication.factor"],
    ) = ("all".into(), "letters".into(), 1.into());
    platform.connector("tolerant", sink).await;
    until("equal", async || platform.read("compared")).await;
    until(true, async || {
        platform.tool("consume letters -o json", "").is_ok_and(|letters| letters.contains("bad"))
    })
    .await;
}

#[tokio::test]
async fn each_connector_chooses_between_a_built_in_class_and_a_plugin_of_that_name() {
    const CLASS: &str = "org.apache.kafka.connect.file.FileStreamSinkConnector";
    if testkit::require_program("python3").is_none() {
        return;
    }
    let mut platform =
        Platform::new(&["ottla.connect.plugin.path=plugins", "group.initial.rebalance.delay.ms=0"]);
    connect::external::generate(&platform.path("plugins/lines"), false).unwrap();
    let source = platform.read("plugins/lines/connector.py");
    let renamed = source.replace("run(LinesSink)", &format!("run(type({CLASS:?}, (LinesSink,), {{}}))"));
    std::fs::write(platform.path("plugins/lines/connector.py"), renamed).unwrap();
    platform.restart(&[]).await;
    platform.tool("topic create t", "").unwrap();
    platform.tool("produce t", "{\"a\":1}\n").unwrap();
    let replaced = format!("ottla.connect.plugin.replace.builtin={CLASS}");
    for (settings, default) in [(&[][..], "builtin"), (&["--override", &replaced], "plugin")] {
        platform.restart(settings).await;
        for choice in [None, Some("builtin"), Some("plugin")] {
            let name = format!("{default}-{}", choice.unwrap_or("default"));
            let mut config = json!({"connector.class": CLASS, "topics": "t", "file": name});
            config
                .as_object_mut()
                .unwrap()
                .extend(choice.map(|choice| ("ottla.implementation".into(), choice.into())));
            platform.connector(&name, config).await;
            let expected = if choice.unwrap_or(default) == "builtin" { "{a=1}\n" } else { "{\"a\": 1}\n" };
            until(expected, async || platform.read(&name)).await;
        }
    }
}

#[tokio::test]
async fn kafkas_own_file_connectors_transforms_and_converters_run_in_the_java_host() {
    testkit::long_test!(Connect);
    const JSON: &str = "org.apache.kafka.connect.json.JsonConverter";
    const EXTRACT: &str = "org.apache.kafka.connect.transforms.ExtractField$Value";
    let Some(oracle) = testkit::oracle() else { return };
    let jars =
        String::from_utf8(std::process::Command::new(oracle).arg("jars").output().unwrap().stdout).unwrap();
    let classes =
        ["Source", "Sink"].map(|kind| format!("org.apache.kafka.connect.file.FileStream{kind}Connector"));
    let mut platform = Platform::new(&[
        "ottla.connect.plugin.path=plugins",
        "ottla.connect.plugin.java.options=-XX:TieredStopAtLevel=1",
        &format!("ottla.connect.plugin.java.classpath={}", jars.trim()),
        &format!("ottla.connect.plugin.replace.builtin={},{EXTRACT},{JSON}", classes.join(",")),
        "group.initial.rebalance.delay.ms=0",
    ]);
    std::fs::create_dir(platform.path("plugins")).unwrap();
    std::fs::copy(Path::new(jars.trim()).join("connect-file-4.3.0.jar"), platform.path("plugins/file.jar"))
        .unwrap();
    std::fs::copy(
        Path::new(jars.trim()).join("connect-transforms-4.3.0.jar"),
        platform.path("plugins/smt.jar"),
    )
    .unwrap();
    std::fs::copy(Path::new(jars.trim()).join("connect-json-4.3.0.jar"), platform.path("plugins/json.jar"))
        .unwrap();
    std::fs::write(platform.path("in"), "one \"a\"\t\\\n").unwrap();
    platform.restart(&[]).await;
    platform
        .connector("in", json!({"connector.class": "FileStreamSource", "file": "in", "topic": "lines"}))
        .await;
    platform
        .connector("out", json!({"connector.class": "FileStreamSink", "file": "out", "topics": "lines"}))
        .await;
    until(platform.read("in"), async || platform.read("out")).await;
    assert!(platform.read("log").contains(&format!("loaded the plugin {}", classes[0])));

    // A Java transform. Its exceptions produce dead letters, as do those of the worker's default converter.
    platform.tool("topic create rows", "").unwrap();
    platform.tool("produce rows", "7\nnonsense\n{\"a\": {\"b\": [-5, 1.5, \"é\\u0001\"]}}\n").unwrap();
    let sink = json!({
        "connector.class": "FileSink", "file": "fields", "topics": "rows", "transforms": "a", "transforms.a.type": EXTRACT, "transforms.a.field": "a",
        "errors.tolerance": "all", "errors.deadletterqueue.topic.name": "letters", "errors.deadletterqueue.context.headers.enable": true,
    });
    platform.connector("fields", sink).await;
    until("{\"b\":[-5,1.5,\"é\\u0001\"]}\n", async || platform.read("fields")).await;
    let letters = platform.tool("consume letters -o json", "").unwrap();
    assert!(letters.contains("found: java.lang.Long") && letters.contains("JsonParseException"), "{letters}");

    // Keys and headers pass through the host, and so do escapes mixed with non-Latin-1 characters.
    let value = json!({"records": ["€😀", "\"\\\n", "", "plain"]});
    std::fs::write(platform.path("parts"), format!("{}\n", json!({"id": 5, "a": value}))).unwrap();
    let source = json!({
        "connector.class": "FileSource", "format": "json", "file": "parts", "topic": "parts", "transforms": "key,h,i,a",
        "transforms.key.type": "org.apache.kafka.connect.transforms.ValueToKey", "transforms.key.fields": "id",
        "transforms.h.type": "org.apache.kafka.connect.transforms.InsertHeader", "transforms.h.header": "h", "transforms.h.value.literal": "x",
        "transforms.i.type": "org.apache.kafka.connect.transforms.InsertHeader", "transforms.i.header": "i", "transforms.i.value.literal": "y",
        "transforms.a.type": EXTRACT, "transforms.a.field": "a",
    });
    platform.connector("parts", source).await;
    let consume = "kafka-console-consumer --topic parts --from-beginning --max-messages 1 --formatter-property print.key=true --formatter-property print.headers=true";
    // Kafka's converter escapes surrogate pairs.
    let value = value.to_string().replace('😀', "\\uD83D\\uDE00");
    until(Ok(format!("h:x,i:y\t{{\"id\":5}}\t{value}\n")), async || platform.tool(consume, "")).await;

    // Non-ASCII text comes last, because the connector counts characters but resumes at a byte offset.
    platform.kill();
    std::fs::write(platform.path("in"), platform.read("in") + "twö\n").unwrap();
    platform.restart(&[]).await;
    until(true, async || platform.read("out").ends_with("twö\n")).await;
    assert_eq!(platform.tool("consume lines", "").unwrap().lines().count(), 2);
}

#[tokio::test]
async fn overlapped_puts_of_a_java_sink_keep_their_order_through_retries_a_seek_and_a_failure() {
    testkit::long_test!(Connect);
    let Some(oracle) = testkit::oracle() else { return };
    let jars =
        String::from_utf8(std::process::Command::new(oracle).arg("jars").output().unwrap().stdout).unwrap();
    let mut platform = Platform::new(&[
        "ottla.connect.plugin.path=plugins",
        // A garbage collector other than the default.
        "ottla.connect.plugin.java.options=-XX:TieredStopAtLevel=1 -XX:+UseParallelGC",
        &format!("ottla.connect.plugin.java.classpath={}", jars.trim()),
        "group.initial.rebalance.delay.ms=0",
    ]);
    std::fs::write(platform.path("FlakyConnector.java"), include_str!("plugins/FlakyConnector.java"))
        .unwrap();
    let build = r#"javac -proc:none -cp "$0/*" -d classes FlakyConnector.java && mkdir plugins && jar cf plugins/flaky.jar -C classes ."#;
    assert!(
        std::process::Command::new("sh")
            .args(["-c", build, jars.trim()])
            .current_dir(platform.path(""))
            .status()
            .unwrap()
            .success()
    );
    platform.restart(&[]).await;
    platform.tool("topic create numbers --partitions 1", "").unwrap();
    platform.tool("produce numbers", &"1\n".repeat(6000)).unwrap();
    platform
        .connector(
            "out",
            json!({"connector.class": "FlakyConnector", "topics": "numbers", "task.restart.delay.ms": 100}),
        )
        .await;
    until(true, async || platform.read("out").ends_with("5999\n")).await;
    let offsets: Vec<u32> = platform.read("out").lines().map(|line| line.parse().unwrap()).collect();
    // The only step that is not +1 is the restart's, back to the committed offset.
    let steps: Vec<_> = offsets.windows(2).filter(|pair| pair[1] != pair[0] + 1).collect();
    assert!(offsets[0] == 0 && matches!(steps[..], [[4099, ..=4099]]), "{steps:?}");
    assert_eq!(platform.read("early"), "");
}

#[tokio::test]
async fn retriable_calls_are_repeated_and_a_bad_value_loses_only_its_record() {
    testkit::long_test!(Connect);
    let Some(platform) = with_python().await else { return };
    platform
        .connector(
            "in",
            json!({"connector.class": "Flaky", "errors.tolerance": "all", "task.restart.delay.ms": 0}),
        )
        .await;
    let offsets = format!("{}/connectors/in/offsets", platform.connect);
    until(true, async || request("GET", &offsets, &[], Value::Null).await.1.contains(r#"{"n":2}"#)).await;
    platform.connector("out", json!({"connector.class": "Buffering", "topics": "flaky"})).await;
    until(false, async || platform.read("flushed").is_empty()).await;
    assert_eq!(platform.read("flushed"), "00000000-0000-0000-0000-000000000001");
}
