//! What a worker shows and repeats when a source meets data that it cannot pass on as it is.

use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use testkit::Cluster;

use super::Worker;
use super::databases::{capture_of, open, put, start};
use crate::first_light::read_topic;

fn standalone(folder: &Path, node: &Cluster) -> Worker {
    let offsets = folder.join("offsets").display().to_string();
    let more = [("offset.storage.file.filename", offsets.as_str())];
    Worker::start(folder, "connect-standalone", node.servers(), &more, &[])
}

fn task_with(worker: &Worker, name: &str, text: &str) -> Value {
    let path = format!("/connectors/{name}/tasks/0/status");
    serde_json::from_str(&worker.ask_until("GET", &path, "", |body| body.contains(text)).1).unwrap()
}

#[tokio::test]
async fn a_failing_snapshot_is_not_repeated_and_losses_are_counted() {
    testkit::long_test!(Connect);
    let Some(server) = start() else { return };
    let sql = open(server.port, "postgres").await;
    let tables =
        "CREATE TABLE a AS SELECT generate_series(1, 3) n; CREATE TABLE nan AS SELECT 'NaN'::numeric n;
                  CREATE TABLE large AS SELECT repeat('x', 1100000) n; CREATE TABLE later AS SELECT 1 n";
    sql.batch_execute(tables).await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let node = Cluster::standalone(&[]).started();
    let worker = standalone(folder.path(), &node);
    let capture = |name: &str, tables: &str, strict: bool| {
        let mut config = json!({
            "connector.class": "PostgresConnector", "database.dbname": "postgres", "topic.prefix": name, "slot.name": name,
            "table.include.list": format!("public.({tables})"), "max.batch.size": 1, "task.restart.delay.ms": 1, "strict": strict,
        });
        config.as_object_mut().unwrap().extend(capture_of(&server).as_object().unwrap().clone());
        put(&worker, name, &config);
    };
    for table in ["nan", "large"] {
        capture(table, &format!("a|{table}"), true);
        let task = task_with(&worker, table, "FAILED");
        assert!(task["trace"].as_str().unwrap().contains("DataException"), "{task}");
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(worker.process.log().matches("the task failed").count(), 2);

    capture("lenient", "nan", false);
    task_with(&worker, "lenient", "it becomes null");
    sql.batch_execute("INSERT INTO nan VALUES ('NaN')").await.unwrap();
    assert_eq!(task_with(&worker, "lenient", r#""count":2"#)["state"], "RUNNING");
    let metrics = worker.ask("GET", "/metrics", "").1;
    assert!(
        metrics.contains(r#"connect_task_lossy_conversions_total{connector="lenient",task="0"} 2"#),
        "{metrics}"
    );

    capture("lenient", "nan|later", false);
    let task = task_with(&worker, "lenient", "public.later: it was added after the snapshot");
    assert!(!task.to_string().contains("public.nan: it was added"), "{task}");
    assert_eq!(worker.ask("GET", "/connectors/lenient/offsets", "").1.matches("partition").count(), 1);
}

#[tokio::test]
async fn a_legacy_encoding_is_read_once_it_is_named() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    std::fs::create_dir(path("in")).unwrap();
    std::fs::write(path("in/cities.txt"), b"\xa3\xf3d\x9f\n").unwrap();
    let node = Cluster::standalone(&[]).started();
    let worker = standalone(folder.path(), &node);
    let mut config = json!({
        "connector.class": "SpoolDirLineDelimitedSourceConnector", "topic": "cities", "input.file.pattern": ".*",
        "input.path": path("in"), "finished.path": path("done"), "error.path": path("bad"),
    });
    put(&worker, "cities", &config);
    task_with(
        &worker,
        "cities",
        "line 1 is not valid UTF-8; save the file as UTF-8, or name its encoding in file.charset",
    );

    config["file.charset"] = "windows-1250".into();
    config["value.converter"] = "StringConverter".into();
    put(&worker, "cities", &config);
    std::fs::write(path("again.txt"), b"\xa3\xf3d\x9f\n").unwrap();
    std::fs::rename(path("again.txt"), path("in/again.txt")).unwrap();
    assert_eq!(read_topic(node.servers(), "cities", 1).await, ["Łódź"]);
}
