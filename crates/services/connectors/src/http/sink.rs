//! The sink connector and its task.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use base64::Engine;
use bytes::Bytes;
use client::TopicPartition;
use connect::config::{Config, ConfigKey, Properties, Type, Validation, Validator};
use connect::{
    Connector, Error, OffsetChanges, Plugin, Result, SinkRecord, SinkTask, SinkTaskContext, Tasks, Value,
    async_trait,
};
use http_server::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use http_server::{Method, StatusCode};

use super::oauth::OAuth;
use super::replacements::{self, Replacements};
use super::reporter::Reporter;
use super::{oauth, reporter};
use crate::common::config_keys::{DEFAULTS, has_confluent_defaults, joined, key};
use crate::common::http::{Http, Response};
use crate::common::tls::{self, Trust};

const KEYS: &[ConfigKey] = joined!(REQUESTS, replacements::KEYS, oauth::KEYS, reporter::KEYS);

/// The settings of both Confluent's and Aiven's HTTP sinks. Where both have one, either name works.
const REQUESTS: &[ConfigKey] = &[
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
    key("auth.type", Type::String, "basic uses connection.user and connection.password, and oauth2 the oauth2 settings.")
        .default("none")
        .validator(Validator::OneOfAnyCase(&["none", "basic", "oauth2"])),
    key("connection.user", Type::String, "User name for basic auth.").null(),
    key("connection.password", Type::Password, "Password for basic auth.").null(),
    key(
        "behavior.on.null.values",
        Type::String,
        "ignore, log or fail for a tombstone. If unset, it is sent as null.",
    )
    .null()
    .validator(Validator::OneOfAnyCase(&["ignore", "log", "fail"])),
    key("behavior.on.error", Type::String, "For a record that the server rejects: fail leaves it to errors.tolerance; log and ignore skip it with a warning.")
        .default("fail")
        .validator(Validator::OneOfAnyCase(&["fail", "log", "ignore"])),
    key("request.body.format", Type::String, "How values are written. If unset, a string is sent as it is and any other value as JSON.")
        .null()
        .validator(Validator::OneOfAnyCase(&["string", "json"])),
    key("batch.json.as.array", Type::Boolean, "With request.body.format=json: whether a body is an array, even of one record.").default("true"),
    key("batching.enabled", Type::Boolean, "Whether a request carries several records.").default("false"),
    key(
        "batch.max.size",
        Type::Int,
        "Maximum number of records per request; 500 with batching.enabled, otherwise 1.",
    )
    .null()
    .validator(Validator::AtLeast(1)),
    key("batch.prefix", Type::String, "Text before the records of a batch. With request.body.format, the default is empty.").default("["),
    key("batch.separator", Type::String, "Separator between the records of a batch.").default(","),
    key("batch.suffix", Type::String, "Text after the records of a batch, likewise.").default("]"),
    key("max.retries", Type::Int, "Maximum retries of a request before the task fails.")
        .default("10")
        .validator(Validator::AtLeast(0)),
    key("retry.on.status.codes", Type::String, "The statuses that are retried, such as 404,500-503 or 400-.")
        .default("408,425,429,500-")
        .validator(Validator::Check(|text| status_ranges(text).map(drop))),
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
    key("https.ssl.truststore.location", Type::String, "File of trusted CA certificates: PEM, PKCS #12 or JKS.").null(),
    key("https.ssl.keystore.location", Type::String, "File with the client's certificate and key.").null(),
    key("https.ssl.*", Type::Password, "Kafka's other ssl settings, such as https.ssl.keystore.password.").null(),
    key("http.proxy.host", Type::String, "An HTTP proxy for all requests.").default(""),
    key("http.proxy.port", Type::Int, "The proxy's port.").default("80").validator(Validator::Between(1, 65535)),
    key("http.proxy.user", Type::String, "User name for the proxy.").default(""),
    key("http.proxy.password", Type::Password, "Password for the proxy.").default(""),
    DEFAULTS,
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

    /// The connector manages no offsets externally.
    async fn alter_offsets(&self, _config: &Properties, _changes: &OffsetChanges) -> Result<bool> {
        Ok(true)
    }
}

#[derive(Default)]
struct HttpSinkTask {
    context: SinkTaskContext,
    http: Option<Http>,
    oauth: Option<OAuth>,
    reporter: Reporter,
    replacements: Replacements,
    format: Format,
    skips_rejected: bool,
    warnings: connect::Warnings,
    /// The ranges of statuses that are retried.
    retried: Vec<RangeInclusive<u16>>,
    url: String,
    /// The URL as errors show it.
    public_url: String,
    /// The value of `behavior.on.null.values` in lower case. If it is empty, a tombstone is sent as null.
    on_null: String,
    method: Method,
    headers: HeaderMap,
    /// The maximum number of records per request.
    batch: usize,
    /// The prefix, separator and suffix of a body.
    framing: Option<[String; 3]>,
    retries: usize,
    backoff: Duration,
    failed_attempts: usize,
    /// The last offset of each partition that is done during an unfinished `put`. The worker delivers all records of
    /// that `put` again.
    accepted: BTreeMap<TopicPartition, i64>,
}

/// `request.body.format`.
#[derive(Clone, Copy, Default, PartialEq)]
enum Format {
    #[default]
    /// A string is sent as it is, and any other value as JSON.
    ByValue,
    String,
    Json,
}

fn status_ranges(text: &str) -> std::result::Result<Vec<RangeInclusive<u16>>, String> {
    let range = |item: &str| {
        let (first, last) = item.split_once('-').unwrap_or((item, item));
        let first = first.trim().parse().ok()?;
        let last = if last.trim().is_empty() { 999 } else { last.trim().parse().ok()? };
        Some(first..=last)
    };
    let items = text.split(',').filter(|item| !item.trim().is_empty());
    items
        .map(|item| {
            range(item).ok_or_else(|| format!("{item} is neither a status nor a range such as 500-503"))
        })
        .collect()
}

fn client(config: &Config) -> Result<http_server::Client> {
    let mut stores = config.with_prefix("https.");
    stores.retain(|name, value| name.starts_with("ssl.") && !value.is_empty());
    let trust = match config.boolean("http.ssl.trust.all.certs") {
        true => Trust::Anybody,
        false => Trust::Signed(config.optional("http.ssl.truststore.pem").map(str::to_owned)),
    };
    let tls = match trust {
        _ if stores.is_empty() => tls::client(&trust)?,
        Trust::Signed(None) => tls::with_stores(stores)?,
        _ => return Err(Error::config("set either the https.ssl or the http.ssl settings")),
    };

    let login = (config.string("http.proxy.user"), config.string("http.proxy.password"));
    crate::common::http::client(tls, &crate::common::http::proxy_address(config, "http.proxy."), login)
}

/// The prefix, separator and suffix of a body, if it has any.
fn framing(config: &Config, format: Format, is_batched: bool) -> Option<[String; 3]> {
    let is_aiven =
        config.originals().get("connector.class").is_some_and(|class| class.trim().starts_with("io.aiven."));
    let [prefix, separator, suffix] = ["batch.prefix", "batch.separator", "batch.suffix"].map(|key| {
        if is_aiven && format == Format::ByValue && !config.originals().contains_key(key) {
            return if key == "batch.prefix" { "" } else { "\n" }.to_owned();
        }
        let applies = format == Format::ByValue && is_batched
            || key == "batch.separator"
            || config.originals().contains_key(key);
        if applies { config.string(key).replace("\\n", "\n") } else { String::new() }
    });

    match format {
        Format::ByValue if is_aiven && !is_batched => None,
        Format::Json if config.boolean("batch.json.as.array") => {
            Some([prefix + "[", ",".to_owned(), format!("]{suffix}")])
        }
        _ => Some([prefix, separator, suffix]),
    }
}

/// The outcome of a request.
enum Outcome {
    Accepted,
    /// The server rejected the records themselves.
    Refused(Error),
}

#[async_trait]
impl SinkTask for HttpSinkTask {
    /// Reads the settings. A configuration for Confluent's connector gets that connector's defaults. While `on_null`
    /// is empty, tombstones are sent like other records.
    async fn start(&mut self, context: SinkTaskContext, config: &Config) -> Result<()> {
        let address = config.optional("http.url").or_else(|| config.optional("http.api.url"));
        let address = address.ok_or_else(|| Error::config("http.url is not set"))?;
        let client = client(config)?;
        let timeout = Duration::from_secs(u64::try_from(config.int("http.timeout")).unwrap_or(30));

        address.clone_into(&mut self.url);
        self.on_null = config.string("behavior.on.null.values").to_ascii_lowercase();
        if self.on_null.is_empty() && has_confluent_defaults(config) {
            "ignore".clone_into(&mut self.on_null);
        }

        self.oauth = OAuth::of(config, &client, timeout)?;
        self.reporter = Reporter::of(config).await?;
        self.replacements = Replacements::of(config)?;
        self.warnings = config.warnings().clone();
        self.skips_rejected = !config.string("behavior.on.error").eq_ignore_ascii_case("fail");
        self.retried = status_ranges(config.string("retry.on.status.codes")).map_err(Error::config)?;

        self.format = match &*config.string("request.body.format").to_ascii_lowercase() {
            "string" => Format::String,
            "json" => Format::Json,
            _ if has_confluent_defaults(config) => Format::String,
            // The patterns of `regex.patterns` are written for the default format of Confluent's connector.
            _ if !config.string("regex.patterns").is_empty() => Format::String,
            _ => Format::ByValue,
        };

        // The placeholders get stand-ins here, so that the URL can be checked. `send` sets the real URL of each
        // request.
        self.http =
            Some(Http::new(&address.replace("${key}", "key").replace("${topic}", "topic"), client, timeout)?);
        self.public_url = self.http.as_ref().map(Http::public_address).unwrap_or_default();
        self.method = config.string("request.method").to_ascii_uppercase().parse().unwrap_or(Method::POST);
        self.headers = headers(config)?;

        let batching = config.boolean("batching.enabled");

        // A size of 0 means that the setting is unset.
        self.batch = match config.size("batch.max.size") {
            0 if batching => 500,
            0 => 1,
            size => size,
        };
        self.framing = framing(config, self.format, batching || self.batch > 1);

        self.retries = config.size("max.retries");
        self.backoff = config.millis("retry.backoff.ms");
        self.context = context;
        Ok(())
    }

    fn uses_schemas(&self) -> bool {
        false
    }

    /// Sends the records in batches. After a retriable error the worker repeats the call, so `accepted` remembers the
    /// last offset that is done in each partition.
    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        let new = |record: &&SinkRecord| {
            self.accepted.get(&record.origin).is_none_or(|accepted| record.offset > *accepted)
        };
        let records: Vec<_> = records.iter().filter(new).collect();

        let mut rest = &records[..];
        while let Some(first) = rest.first() {
            // A tombstone is withheld if `behavior.on.null.values` is set. The value `ignore` skips it silently.
            if self.is_withheld_tombstone(first) {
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
                self.mark_done(first);
                rest = &rest[1..];
                continue;
            }

            // A batch has consecutive records of one partition that go to one URL.
            let url = self.url_of(first);
            let joins = |record: &SinkRecord| {
                record.origin == first.origin
                    && !self.is_withheld_tombstone(record)
                    && self.url_of(record) == url
            };
            let batch_length = rest.iter().take(self.batch).take_while(|record| joins(record)).count();
            let (batch, others) = rest.split_at(batch_length);

            match self.send(batch).await? {
                Outcome::Accepted => self.mark_done(batch[batch_length - 1]),
                // The response does not identify the bad record, so send each one alone.
                Outcome::Refused(_) if batch_length > 1 => {
                    for record in batch {
                        if let Outcome::Refused(error) = self.send(&[record]).await? {
                            self.reject(record, error).await?;
                        }
                        self.mark_done(record);
                    }
                }
                Outcome::Refused(error) => {
                    self.reject(first, error).await?;
                    self.mark_done(first);
                }
            }
            rest = others;
        }

        // The whole `put` is done and will not be repeated. Offsets that arrive again later, as after a rewind, must
        // be sent again.
        self.accepted.clear();
        Ok(())
    }

    async fn close(&mut self, _partitions: &[TopicPartition]) -> Result<()> {
        self.accepted.clear();
        Ok(())
    }
}

/// Returns the headers that every request has.
fn headers(config: &Config) -> Result<HeaderMap> {
    let mut headers = HeaderMap::new();
    let mut add = |name: &str, value: &str| -> Result<()> {
        let wrong = |_| Error::config(format!("{name} cannot be a header with this value"));
        let name: HeaderName =
            name.trim().parse().map_err(|_| Error::config(format!("{name:?} is not a valid header name")))?;
        headers.insert(name, value.trim().parse::<HeaderValue>().map_err(wrong)?);
        Ok(())
    };

    add(CONTENT_TYPE.as_str(), config.optional("http.headers.content.type").unwrap_or("application/json"))?;
    let separator = config.string("header.separator");
    let listed = config.list("http.headers.additional").iter().map(String::as_str);
    for pair in listed.chain(config.string("headers").split(separator)).filter(|pair| !pair.trim().is_empty())
    {
        let (name, value) =
            pair.split_once(':').ok_or_else(|| Error::config(format!("{pair} is not name:value")))?;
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

    async fn reject(&self, record: &SinkRecord, error: Error) -> Result<()> {
        self.reporter.error(&[record], &error).await?;
        if self.skips_rejected {
            tracing::warn!(%error, "skipping the record at {}@{}", record.origin, record.offset);
            self.warnings
                .skip("behavior.on.error", format_args!("{}@{}: {error}", record.origin, record.offset));
            return Ok(());
        }
        self.report(record, error).await
    }

    fn is_withheld_tombstone(&self, record: &SinkRecord) -> bool {
        !self.on_null.is_empty() && record.record.value.value.is_null()
    }

    /// Returns the URL for a record. The key is percent-encoded, so that it stays one path segment or query value.
    fn url_of(&self, record: &SinkRecord) -> Result<String> {
        let url = self.url.replace("${topic}", &http_server::encode_segment(&record.record.topic));
        let key = &record.record.key.value;
        if !url.contains("${key}") {
            return Ok(url);
        }
        let text = key.to_string();
        if key.is_null() || matches!(text.as_str(), "" | "." | "..") {
            return Err(Error::data(format!("the key {text:?} cannot be part of a URL")));
        }
        Ok(url.replace("${key}", &http_server::encode_segment(&text)))
    }

    /// Notes that a record was accepted or skipped, so that a retry of the `put` leaves it out.
    fn mark_done(&mut self, record: &SinkRecord) {
        self.context.written(record);
        self.accepted.insert(record.origin.clone(), record.offset);
    }

    fn body(&self, records: &[&SinkRecord]) -> Result<Bytes> {
        let text = |record: &&SinkRecord| match (self.format, &record.record.value.value) {
            (Format::String, value) | (Format::ByValue, value @ Value::String(_)) => value.to_string(),
            (_, value) => crate::common::json::text(value),
        };
        let texts = records
            .iter()
            .map(|record| self.replacements.apply(text(record), &record.record))
            .collect::<Result<Vec<_>>>()?;
        Ok(match &self.framing {
            None => texts.concat().into(),
            Some([prefix, separator, suffix]) => format!("{prefix}{}{suffix}", texts.join(separator)).into(),
        })
    }

    /// Sends one request. A failure that may pass is a retriable error, until `max.retries` is used up.
    /// `Outcome::Refused` means that the records themselves are at fault.
    async fn send(&mut self, records: &[&SinkRecord]) -> Result<Outcome> {
        let (Some(first), Some(last)) = (records.first(), records.last()) else {
            return Ok(Outcome::Accepted);
        };
        let mut headers = self.headers.clone();

        // The idempotency key includes the topic's id, because a recreated topic repeats its offsets.
        let topic_id = self
            .context
            .topic_identity(&first.origin.topic)
            .map(|identity| format!("@{identity}"))
            .unwrap_or_default();
        let key = format!("{}-{}-{}{topic_id}", first.origin, first.offset, last.offset);
        headers.insert(
            "idempotency-key",
            key.parse().map_err(|_| Error::data(format!("{key} cannot be a header")))?,
        );

        let body = self.body(records)?;
        let url = self.url_of(first);
        let http = self.http.as_mut().ok_or_else(|| Error::fatal("the task was not started"))?;

        // The URL may contain the record's key or topic, so an invalid URL is the fault of the records.
        if let Err(error) = url.and_then(|url| http.retarget(&url)) {
            return Ok(Outcome::Refused(error));
        }

        let response = match &mut self.oauth {
            Some(oauth) => oauth.send(http, &self.method, headers, body).await,
            None => http.send(&self.method, &headers, body).await,
        };

        let with_url = |response: &Response| format!("{}: {}", self.public_url, describe(response));
        let (error, wait) = match response {
            Ok(response) if response.status.is_success() => {
                self.failed_attempts = 0;
                self.reporter.result(records, &response.text).await?;
                return Ok(Outcome::Accepted);
            }
            Ok(response) if self.retried.iter().any(|range| range.contains(&response.status.as_u16())) => {
                (with_url(&response), response.wait)
            }
            Ok(response) => {
                // These statuses mean wrong credentials or a wrong URL, for which no record is at fault.
                let configuration_errors = [
                    StatusCode::UNAUTHORIZED,
                    StatusCode::FORBIDDEN,
                    StatusCode::NOT_FOUND,
                    StatusCode::METHOD_NOT_ALLOWED,
                ];
                if response.status.is_client_error() && !configuration_errors.contains(&response.status) {
                    return Ok(Outcome::Refused(Error::data(describe(&response))));
                }
                return self.fail(records, with_url(&response)).await;
            }
            Err(error) if error.is_retriable() => (error.to_string(), None),
            Err(error) => return Err(error),
        };

        self.failed_attempts += 1;
        if self.failed_attempts > self.retries {
            return self
                .fail(records, format!("{error}. {} attempts have failed", self.failed_attempts))
                .await;
        }

        // `wait` is the delay that the server has asked for. The worker repeats the `put` after this time.
        self.context.timeout(wait.unwrap_or(self.backoff));
        Err(Error::retriable(error))
    }

    async fn fail(&self, records: &[&SinkRecord], message: String) -> Result<Outcome> {
        let error = Error::fatal(message);
        self.reporter.error(records, &error).await?;
        Err(error)
    }
}

pub(super) fn describe(response: &Response) -> String {
    let separator = if response.text.is_empty() { "" } else { ": " };
    format!("the server responds {}{separator}{:.500}", response.status, response.text)
}

#[cfg(test)]
mod tests;
