//! Every connector that uses local files keeps out of a denied directory.

use connect::{Config, Error, Result, SourceTaskContext, Tasks, find_plugin};

use crate::common::object_sink::testing::record;
use crate::common::testing::{files, polled, properties, sink, source};

/// Runs a connector until it has moved one record.
async fn run(class: &str, settings: &[(&str, &str)]) -> Result<()> {
    let plugin = find_plugin(crate::PLUGINS, class).expect(class);
    if let Tasks::Sink(_) = plugin.tasks {
        return sink(plugin, settings).await?.put(&[record(0)]).await;
    }
    let config = Config::parse(&[plugin.keys], &properties(settings))?;
    let mut task =
        (plugin.connector)().task_configs(&config, 1).await?.pop().ok_or(Error::fatal("no task"))?;
    task.extend(properties(settings));
    let task: Vec<_> = task.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    polled(&mut *source(plugin, &SourceTaskContext::default(), &task).await?, 1).await.map(drop)
}

#[tokio::test]
async fn no_connector_reads_or_changes_a_denied_directory() {
    let folder = tempfile::tempdir().unwrap();
    let [keys, open] = ["keys", "open"].map(|name| folder.path().join(name));
    [&keys, &open].iter().for_each(|directory| std::fs::create_dir(directory).unwrap());
    std::fs::write(keys.join("secret.json"), "\"string\"\n").unwrap();
    std::os::unix::fs::symlink("../keys/secret.json", open.join("link.json")).unwrap();
    connect::path_policy::deny([keys.clone()]);
    let before = files(&keys);
    let spool = "SpoolDirLineDelimitedSourceConnector topic=t input.file.pattern=.*json";
    let objects = "S3SourceConnector format.class=JsonFormat mode=GENERIC topic.regex.list=t:.* topics.dir=";
    let cases = [
        "FileStreamSource topic=t file=OPEN/../keys/secret.json",
        "FileStreamSink file=OPEN/link.json",
        "ottla.FileSourceConnector topic=t file=KEYS/*",
        "ottla.FileSourceConnector topic=t file=OPEN/*.json",
        "ottla.FileSinkConnector file=KEYS/${topic}/new",
        "DatagenConnector kafka.topic=t schema.filename=KEYS/secret.json",
        &format!("{spool} input.path=KEYS error.path=OPEN/errors cleanup.policy=DELETE"),
        &format!("{spool} input.path=OPEN error.path=OPEN/errors cleanup.policy=DELETE"),
        &format!("{spool} input.path=OPEN error.path=OPEN/errors finished.path=KEYS/done"),
        &format!("{objects} store.url=file://KEYS"),
        &format!("{objects} store.url=file://OPEN"),
        "io.confluent.connect.s3.S3SinkConnector flush.size=1 store.url=file://OPEN topics.dir=../keys",
        "HdfsSinkConnector flush.size=1 format.class=JsonFormat hdfs.url=file://KEYS",
        "GcsSinkConnector flush.size=1 gcs.bucket.name=b gcs.endpoint=http://127.0.0.1:1 gcs.credentials.path=KEYS/secret.json",
        "JdbcSinkConnector connection.url=jdbc:sqlite:KEYS/new.db",
        "JdbcSinkConnector connection.url=jdbc:sqlite:file:file:KEYS/new.db",
        "JdbcSinkConnector connection.url=jdbc:postgresql://127.0.0.1:1/d?sslmode=require&sslcert=a&sslkey=KEYS/secret.json",
        "JdbcSinkConnector connection.url=jdbc:mysql://127.0.0.1:1/d?keyStore=KEYS/secret.json",
        "ElasticsearchSinkConnector connection.url=https://127.0.0.1:1 elastic.https.ssl.keystore.location=KEYS/secret.json",
    ];
    for case in cases {
        let case = case.replace("KEYS", keys.to_str().unwrap()).replace("OPEN", open.to_str().unwrap());
        let (class, settings) = case.split_once(' ').unwrap();
        let settings: Vec<_> = settings.split(' ').filter_map(|pair| pair.split_once('=')).collect();
        let error = run(class, &settings).await.expect_err(&case).to_string();
        assert!(error.contains("connectors may not use"), "{case}: {error}");
    }
    let (url, query) =
        (format!("jdbc:sqlite:{}/a.db", open.display()), format!("VACUUM INTO '{}/copy'", keys.display()));
    let settings = [("connection.url", &*url), ("query", &query), ("mode", "bulk"), ("topic.prefix", "t")];
    let error = run("JdbcSourceConnector", &settings).await.unwrap_err().to_string();
    assert!(error.contains("too many attached databases"), "{error}");
    assert_eq!((files(&keys), std::fs::read_dir(&keys).unwrap().count()), (before, 1));
    run("FileStreamSink", &[("file", open.join("new").to_str().unwrap())]).await.unwrap();
}
