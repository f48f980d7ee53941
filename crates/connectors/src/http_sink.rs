//! The HTTP sink: records as the bodies of requests, alone or many in one, and each request with a key by which the other side can tell
//! that it has it already.
//!
//! Invariant: a request that is repeated has the same body and the same `Idempotency-Key`, `topic-partition-first offset-last offset`;
//! no batch spans partitions.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine;
use bytes::Bytes;
use client::TopicPartition;
use connect::config::{Config, ConfigKey, Importance, Properties, Type, Validation, Validator};
use connect::{
    Connector, Error, OffsetChanges, Plugin, Result, SinkRecord, SinkTask, SinkTaskContext, Tasks, Value,
    async_trait,
};
use service::http::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use service::http::{Method, StatusCode};

use crate::http::Http;
use crate::tls::Trust;

const fn key(name: &'static str, kind: Type, doc: &'static str) -> ConfigKey {
    ConfigKey::new(name, kind, Importance::Medium, doc)
}

/// Two connectors of this name are well known; their keys have the same meaning here, and one of each is enough.
const KEYS: &[ConfigKey] = &[
    key("http.url", Type::String, "The URL. In its path and query, ${key} and ${topic} are replaced.").null(),
    key("http.api.url", Type::String, "Another name for http.url.").null(),
    key("request.method", Type::String, "POST, PUT or PATCH.")
        .default("POST")
        .validator(Validator::OneOfAnyCase(&["POST", "PUT", "PATCH"])),
    key(
        "http.headers.content.type",
        Type::String,
        "Content type of request bodies; application/json by default.",
    )
    .null(),
    key("http.headers.additional", Type::List, "Additional headers, each as name:value.").default(""),
    key("headers", Type::String, "Additional headers, each as name:value, separated by |.").null(),
    key("header.separator", Type::String, "Separator between the entries of headers.").default("|"),
    key("http.authorization.type", Type::String, "none, or static for http.headers.authorization.")
        .default("none")
        .validator(Validator::OneOfAnyCase(&["none", "static"])),
    key(
        "http.headers.authorization",
        Type::Password,
        "The full Authorization header value, such as Bearer ….",
    )
    .null(),
    key("auth.type", Type::String, "none, or basic for connection.user and connection.password.")
        .default("none")
        .validator(Validator::OneOfAnyCase(&["none", "basic"])),
    key("connection.user", Type::String, "User name for basic auth.").null(),
    key("connection.password", Type::Password, "Password for basic auth.").null(),
    key(
        "behavior.on.null.values",
        Type::String,
        "ignore, log or fail for a tombstone. If unset, it is sent as null.",
    )
    .null()
    .validator(Validator::OneOfAnyCase(&["ignore", "log", "fail"])),
    key("batching.enabled", Type::Boolean, "Whether a request carries several records.").default("false"),
    key(
        "batch.max.size",
        Type::Int,
        "Maximum number of records per request; 500 with batching.enabled, otherwise 1.",
    )
    .null()
    .validator(Validator::AtLeast(1)),
    key("batch.prefix", Type::String, "Text before the records of a batch.").default("["),
    key("batch.separator", Type::String, "Separator between the records of a batch.").default(","),
    key("batch.suffix", Type::String, "Text after the records of a batch.").default("]"),
    key("max.retries", Type::Int, "Maximum retries of a request before the task fails.")
        .default("10")
        .validator(Validator::AtLeast(0)),
    key("retry.backoff.ms", Type::Int, "Backoff before a retry, unless the server specifies one.")
        .default("3000")
        .validator(Validator::AtLeast(0)),
    key("http.timeout", Type::Int, "Response timeout, in seconds.")
        .default("30")
        .validator(Validator::AtLeast(1)),
    key(
        "http.ssl.trust.all.certs",
        Type::Boolean,
        "Whether any server certificate is accepted without verification.",
    )
    .default("false"),
    key("http.ssl.truststore.pem", Type::String, "PEM file of trusted CA certificates.").null(),
];

pub(crate) const PLUGIN: Plugin = Plugin {
    class: "io.confluent.connect.http.HttpSinkConnector",
    aliases: &["io.aiven.kafka.connect.http.HttpSinkConnector", "io.aiven.connect.http.HttpSinkConnector"],
    version: env!("CARGO_PKG_VERSION"),
    keys: KEYS,
    connector: || Box::new(HttpSink),
    tasks: Tasks::Sink(|| Box::<HttpSinkTask>::default()),
};

struct HttpSink;

#[async_trait]
impl Connector for HttpSink {
    async fn validate(&self, validation: &mut Validation) {
        let given = |name: &str| validation.value(name).is_some_and(|value| !value.is_empty());
        if !given("http.url") && !given("http.api.url") {
            validation
                .error("http.url", "Missing required configuration \"http.url\" which has no default value.");
        }
    }

    async fn task_configs(&mut self, config: &Config, tasks_max: usize) -> Result<Vec<Properties>> {
        Ok(vec![config.originals().clone(); tasks_max])
    }

    /// It keeps no offsets of its own.
    async fn alter_offsets(&self, _config: &Properties, _changes: &OffsetChanges) -> Result<bool> {
        Ok(true)
    }
}

#[derive(Default)]
struct HttpSinkTask {
    context: SinkTaskContext,
    http: Option<Http>,
    url: String,
    on_null: String,
    method: Method,
    headers: HeaderMap,
    /// The most records of a request, and what stands around them when there may be several.
    batch: usize,
    around: Option<[String; 3]>,
    retries: usize,
    backoff: Duration,
    tries: usize,
    /// The last offsets that were taken of a `put` that has not ended: its records come again.
    taken: BTreeMap<TopicPartition, i64>,
}

/// What became of a request.
enum Outcome {
    Taken,
    /// The records are at fault.
    Refused(Error),
}

#[async_trait]
impl SinkTask for HttpSinkTask {
    async fn start(&mut self, context: SinkTaskContext, config: &Config) -> Result<()> {
        let address = config.optional("http.url").or_else(|| config.optional("http.api.url"));
        let address = address.ok_or_else(|| Error::config("http.url is not given"))?;
        let trust = match config.boolean("http.ssl.trust.all.certs") {
            true => Trust::Anybody,
            false => Trust::Signed(config.optional("http.ssl.truststore.pem").map(str::to_owned)),
        };
        let patience = Duration::from_secs(u64::try_from(config.int("http.timeout")).unwrap_or(30));
        address.clone_into(&mut self.url);
        self.on_null = config.string("behavior.on.null.values").to_ascii_lowercase();
        self.http = Some(Http::new(
            &address.replace("${key}", "key").replace("${topic}", "topic"),
            &trust,
            patience,
        )?);
        self.method = config.string("request.method").to_ascii_uppercase().parse().unwrap_or(Method::POST);
        self.headers = headers(config)?;
        let batching = config.boolean("batching.enabled");
        self.batch = match config.size("batch.max.size") {
            0 if batching => 500,
            0 => 1,
            size => size,
        };
        let around = ["batch.prefix", "batch.separator", "batch.suffix"];
        self.around =
            (batching || self.batch > 1).then(|| around.map(|key| config.string(key).replace("\\n", "\n")));
        self.retries = config.size("max.retries");
        self.backoff = config.millis("retry.backoff.ms");
        self.context = context;
        Ok(())
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        let new =
            |record: &&SinkRecord| self.taken.get(&record.origin).is_none_or(|taken| record.offset > *taken);
        let records: Vec<_> = records.iter().filter(new).collect();
        let mut rest = &records[..];
        while let Some(first) = rest.first() {
            if self.withholds(first) {
                match self.on_null.as_str() {
                    "fail" => {
                        self.report(
                            first,
                            Error::data("the value is null and behavior.on.null.values is fail"),
                        )
                        .await?
                    }
                    "log" => tracing::warn!("skipping the tombstone at {}@{}", first.origin, first.offset),
                    _ => {}
                }
                self.take(first);
                rest = &rest[1..];
                continue;
            }
            let url = self.url_of(first);
            let joins = |record: &SinkRecord| {
                record.origin == first.origin && !self.withholds(record) && self.url_of(record) == url
            };
            let same = rest.iter().take(self.batch).take_while(|record| joins(record)).count();
            let (batch, others) = rest.split_at(same);
            match self.send(batch).await? {
                Outcome::Taken => self.take(batch[same - 1]),
                // Which of them it was nobody says: each goes alone.
                Outcome::Refused(_) if same > 1 => {
                    for record in batch {
                        if let Outcome::Refused(error) = self.send(&[record]).await? {
                            self.report(record, error).await?;
                        }
                        self.take(record);
                    }
                }
                Outcome::Refused(error) => {
                    self.report(first, error).await?;
                    self.take(first);
                }
            }
            rest = others;
        }
        self.taken.clear();
        Ok(())
    }

    async fn close(&mut self, _partitions: &[TopicPartition]) -> Result<()> {
        self.taken.clear();
        Ok(())
    }
}

/// Those of every request.
fn headers(config: &Config) -> Result<HeaderMap> {
    let mut headers = HeaderMap::new();
    let mut add = |name: &str, value: &str| -> Result<()> {
        let wrong = |_| Error::config(format!("{name} cannot be a header with this value"));
        let name: HeaderName =
            name.trim().parse().map_err(|_| Error::config(format!("{name:?} is no name for a header")))?;
        headers.insert(name, value.trim().parse::<HeaderValue>().map_err(wrong)?);
        Ok(())
    };
    add(CONTENT_TYPE.as_str(), config.optional("http.headers.content.type").unwrap_or("application/json"))?;
    let separator = config.string("header.separator");
    let listed = config.list("http.headers.additional").iter().map(String::as_str);
    for pair in listed.chain(config.string("headers").split(separator)).filter(|pair| !pair.trim().is_empty())
    {
        let (name, value) =
            pair.split_once(':').ok_or_else(|| Error::config(format!("{pair} is no name:value")))?;
        add(name, value)?;
    }
    if let Some(value) = config.optional("http.headers.authorization") {
        add(AUTHORIZATION.as_str(), value)?;
    }
    if config.string("auth.type").eq_ignore_ascii_case("basic") {
        let both = format!("{}:{}", config.string("connection.user"), config.string("connection.password"));
        add(
            AUTHORIZATION.as_str(),
            &format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(both)),
        )?;
    }
    Ok(headers)
}

impl HttpSinkTask {
    async fn report(&self, record: &SinkRecord, error: Error) -> Result<()> {
        self.context.report(record, error.within(format!("{}@{}", record.origin, record.offset))).await
    }

    fn withholds(&self, record: &SinkRecord) -> bool {
        !self.on_null.is_empty() && record.record.value.value.is_null()
    }

    /// The key is percent-encoded, so that it stays one path segment or query value.
    fn url_of(&self, record: &SinkRecord) -> Result<String> {
        let (url, key) = (
            self.url.replace("${topic}", &service::http::encode_segment(&record.record.topic)),
            &record.record.key.value,
        );
        if !url.contains("${key}") {
            return Ok(url);
        }
        let text = key.to_string();
        if key.is_null() || matches!(text.as_str(), "" | "." | "..") {
            return Err(Error::data(format!("the key {text:?} cannot be part of a URL")));
        }
        Ok(url.replace("${key}", &service::http::encode_segment(&text)))
    }

    fn take(&mut self, record: &SinkRecord) {
        self.context.written(record);
        self.taken.insert(record.origin.clone(), record.offset);
    }

    fn body(&self, records: &[&SinkRecord]) -> Bytes {
        let text = |record: &&SinkRecord| match &record.record.value.value {
            Value::String(text) => text.clone(),
            value => crate::json::text(value),
        };
        match &self.around {
            None => records.iter().map(text).collect::<String>().into(),
            Some([prefix, separator, suffix]) => {
                let all = records.iter().map(text).collect::<Vec<_>>().join(separator);
                format!("{prefix}{all}{suffix}").into()
            }
        }
    }

    async fn send(&mut self, records: &[&SinkRecord]) -> Result<Outcome> {
        let (Some(first), Some(last)) = (records.first(), records.last()) else { return Ok(Outcome::Taken) };
        let mut headers = self.headers.clone();
        let key = format!("{}-{}-{}", first.origin, first.offset, last.offset);
        headers.insert(
            "idempotency-key",
            key.parse().map_err(|_| Error::data(format!("{key} cannot be a header")))?,
        );
        let body = self.body(records);
        let url = self.url_of(first);
        let http = self.http.as_mut().ok_or_else(|| Error::fatal("the task was not started"))?;
        if let Err(error) = url.and_then(|url| http.retarget(&url)) {
            return Ok(Outcome::Refused(error));
        }
        let (error, wait) = match http.send(&self.method, &headers, body).await {
            Ok(answer) if answer.status.is_success() => {
                self.tries = 0;
                return Ok(Outcome::Taken);
            }
            Ok(answer) => {
                let said: String = answer.text.chars().take(500).collect();
                let text = format!("the server answers {}: {said}", answer.status);
                let later =
                    [StatusCode::REQUEST_TIMEOUT, StatusCode::TOO_EARLY, StatusCode::TOO_MANY_REQUESTS];
                // Who we are is wrong, or where: no record is at fault.
                let settings = [
                    StatusCode::UNAUTHORIZED,
                    StatusCode::FORBIDDEN,
                    StatusCode::NOT_FOUND,
                    StatusCode::METHOD_NOT_ALLOWED,
                ];
                match answer.status {
                    status if status.is_server_error() || later.contains(&status) => (text, answer.wait),
                    status if status.is_client_error() && !settings.contains(&status) => {
                        return Ok(Outcome::Refused(Error::data(text)));
                    }
                    _ => return Err(Error::fatal(text)),
                }
            }
            Err(error) if error.is_retriable() => (error.to_string(), None),
            Err(error) => return Err(error),
        };
        self.tries += 1;
        if self.tries > self.retries {
            return Err(Error::fatal(format!("{error}. {} tries have failed", self.tries)));
        }
        self.context.timeout(wait.unwrap_or(self.backoff));
        Err(Error::retriable(error))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;
    use connect::{ConnectRecord, SchemaAndValue};
    use http_body_util::{BodyExt, Full};
    use hyper::body::Incoming;
    use hyper::{Request, Response};

    /// A server that answers with the first of these, the last one for ever, and keeps what it was sent.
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
                            request
                                .headers()
                                .get(name)
                                .map_or("-", |value| value.to_str().unwrap())
                                .to_owned()
                        };
                        let head = format!(
                            "{} {} {} {}",
                            request.method(),
                            request.uri(),
                            header("idempotency-key"),
                            header("authorization")
                        );
                        let body = request.into_body().collect().await.unwrap().to_bytes();
                        kept.lock().unwrap().push(format!("{head} {}", String::from_utf8_lossy(&body)));
                        let mut answers = answers.lock().unwrap();
                        let status = if answers.len() > 1 { answers.pop().unwrap() } else { answers[0] };
                        let answer = Response::builder()
                            .status(status)
                            .body(Full::new(Bytes::from_static(b"so it is")));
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
        assert_eq!(*seen.lock().unwrap(), expect);
    }

    #[tokio::test]
    async fn what_is_refused_is_found_and_what_is_wrong_is_said() {
        let (address, seen) = server(&[400, 200, 400]).await;
        let error = task(&address, &[("batch.max.size", "3")])
            .await
            .put(&[record(0, 1), record(0, 2)])
            .await
            .unwrap_err();
        assert_eq!(error.to_string(), "t-0@2: the server answers 400 Bad Request: so it is");
        assert_eq!(seen.lock().unwrap().len(), 3);
        let (address, _) = server(&[401]).await;
        let error = task(&address, &[]).await.put(&[record(0, 1)]).await.unwrap_err();
        assert!(!error.is_retriable() && error.to_string().contains("401"), "{error}");
        let error = task("http://127.0.0.1:1/", &[("max.retries", "0")])
            .await
            .put(&[record(0, 1)])
            .await
            .unwrap_err();
        assert!(error.to_string().ends_with("1 tries have failed"), "{error}");
    }

    #[tokio::test]
    async fn key_and_topic_are_substituted_and_encoded() {
        let (address, seen) = server(&[200]).await;
        let mut task = task(&address.replace("in?a=b", "${topic}/${key}"), &[("batch.max.size", "5")]).await;
        let mut records = [record(0, 1), record(0, 2)];
        records[0].record.key.value = 7.into();
        records[1].record.key.value = "../a?b".into();
        task.put(&records).await.unwrap();
        let paths: Vec<_> =
            seen.lock().unwrap().iter().map(|line| line.split(' ').nth(1).unwrap().to_owned()).collect();
        assert_eq!(paths, ["/t/7", "/t/..%2Fa%3Fb"]);
    }
}
