//! What the tests of several connectors share.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use base::sync::Mutex;
use bytes::Bytes;
use connect::{
    Config, Plugin, Properties, Result, SinkTask, SourceRecord, SourceTask, SourceTaskContext, StoredOffsets,
    Tasks,
};
use http_body_util::{BodyExt, Full};

pub(crate) fn properties(pairs: &[(&str, &str)]) -> Properties {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

/// Stores the offsets of a poll, as a worker does once its records are delivered.
pub(crate) fn store(offsets: &StoredOffsets, records: &[SourceRecord], context: &SourceTaskContext) {
    let of_records = records
        .iter()
        .filter_map(|record| Some((record.source_partition.clone(), record.source_offset.clone()?)));
    for (partition, offset) in of_records.chain(context.take_reports().offsets) {
        offsets.set((*partition).clone(), Some(offset));
    }
}

/// Starts a source task.
pub(crate) async fn source(
    plugin: &Plugin,
    context: &SourceTaskContext,
    settings: &[(&str, &str)],
) -> Result<Box<dyn SourceTask>> {
    let Tasks::Source(make) = plugin.tasks else { panic!("it is a sink") };
    let mut task = make();
    task.start(context.clone(), &Config::parse(&[plugin.keys], &properties(settings))?).await?;
    Ok(task)
}

/// Starts a sink task.
pub(crate) async fn sink(plugin: &Plugin, settings: &[(&str, &str)]) -> Result<Box<dyn SinkTask>> {
    let Tasks::Sink(make) = plugin.tasks else { panic!("it is a source") };
    let mut task = make();
    task.start(Default::default(), &Config::parse(&[plugin.keys], &properties(settings))?).await?;
    Ok(task)
}

/// Polls until there are at least `count` records.
pub(crate) async fn polled(task: &mut dyn SourceTask, count: usize) -> Result<Vec<SourceRecord>> {
    let (mut records, started) = (Vec::new(), Instant::now());
    while records.len() < count {
        assert!(started.elapsed() < testkit::timeout(), "{} of {count} records", records.len());
        records.extend(task.poll().await?);
    }
    Ok(records)
}

/// The requests that a server has received, each as `METHOD path` and its body.
pub(crate) type Requests = Arc<Mutex<Vec<(String, Bytes)>>>;

/// Serves HTTP on a free port. `respond` returns the status and the body, which is also the location of a redirect.
pub(crate) async fn http_server(
    mut respond: impl FnMut(&str, &[u8]) -> (u16, String) + Send + 'static,
) -> (String, Requests) {
    http_server_with_headers(move |line, _, body| respond(line, body)).await
}

/// Like [`http_server`], for a test that looks at the headers of requests.
pub(crate) async fn http_server_with_headers(
    respond: impl FnMut(&str, &hyper::HeaderMap, &[u8]) -> (u16, String) + Send + 'static,
) -> (String, Requests) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (url, requests) = (format!("http://{}", listener.local_addr().unwrap()), Requests::default());
    let shared = Arc::new((Mutex::new(respond), requests.clone()));
    let service = hyper::service::service_fn(move |request: hyper::Request<hyper::body::Incoming>| {
        let shared = shared.clone();
        async move {
            let line = format!("{} {}", request.method(), request.uri());
            let (parts, body) = request.into_parts();
            let body = body.collect().await?.to_bytes();
            let (status, text) = shared.0.lock()(&line, &parts.headers, &body);
            shared.1.lock().push((line, body));
            let location = if status / 100 == 3 { &*text } else { "" };
            Ok::<_, hyper::Error>(
                hyper::Response::builder()
                    .status(status)
                    .header("location", location)
                    .header("etag", "\"1\"")
                    .header("last-modified", "Tue, 15 Nov 1994 12:45:26 GMT")
                    .body(Full::new(Bytes::from(text)))
                    .unwrap(),
            )
        }
    });
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(
                hyper::server::conn::http1::Builder::new()
                    .serve_connection(hyper_util::rt::TokioIo::new(socket), service.clone()),
            );
        }
    });
    (url, requests)
}

/// All files below a folder.
pub(crate) fn files(folder: &std::path::Path) -> BTreeMap<String, Vec<u8>> {
    let mut all = BTreeMap::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(next) = folders.pop() {
        for entry in std::fs::read_dir(next).unwrap().flatten() {
            if entry.path().is_dir() {
                folders.push(entry.path());
            } else {
                let name = entry.path().strip_prefix(folder).unwrap().display().to_string();
                all.insert(name, std::fs::read(entry.path()).unwrap());
            }
        }
    }
    all
}
