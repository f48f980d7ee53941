//! The sink connector and its task.

#[cfg(test)]
mod tests;

use std::collections::HashSet;

use connect::config::{Config, ConfigKey, Properties, Type, Validation, Validator};
use connect::{
    Connector, Error, OffsetChanges, Plugin, Result, SinkRecord, SinkTask, SinkTaskContext, Tasks, Value,
    async_trait,
};
use serde_json::{Value as Json, json};
use service::http::{Method, StatusCode, encode_segment};

use super::authentication::Login;
use super::http_client::Server;
use super::{document, http_client};
use crate::common::config_keys::key;

const KEYS: &[ConfigKey] = &[
    key("connection.url", Type::List, "The URLs of the cluster's nodes. The next one is used when a request fails."),
    key("connection.username", Type::String, "User name for basic authentication.").null(),
    key("connection.password", Type::Password, "Password for basic authentication.").null(),
    key("auth.type", Type::String, "The kind of login. If unset, the credentials decide.").null().validator(Validator::OneOfAnyCase(&["NONE", "BASIC", "API_KEY", "AWS"])),
    key("api.key.value", Type::Password, "An API key, encoded or as id:key.").null(),
    key("aws.access_key_id", Type::String, "The access key id with which requests to Amazon OpenSearch are signed (SigV4).").null(),
    key("aws.secret_access_key", Type::Password, "The secret access key.").null(),
    key("aws.session_token", Type::Password, "The session token of a temporary access key.").null(),
    key("aws.region", Type::String, "The region of the domain or collection.").null(),
    key("aws.service.name", Type::String, "es for a domain, or aoss for a serverless collection.").default("es").validator(Validator::OneOf(&["es", "aoss"])),
    key("elastic.security.protocol", Type::String, "With SSL, every URL must begin with https.").default("PLAINTEXT").validator(Validator::OneOfAnyCase(&["PLAINTEXT", "SSL"])),
    key("elastic.https.ssl.*", Type::Password, "Kafka's ssl.* settings, such as elastic.https.ssl.truststore.location.").null(),
    key("key.ignore", Type::Boolean, "Whether a document's id is topic+partition+offset instead of the record's key.").default("false"),
    key("topic.key.ignore", Type::List, "Topics for which key.ignore is true.").default(""),
    key("schema.ignore", Type::Boolean, "Whether the server infers mappings. Otherwise, an index without a mapping gets one from the record's schema.").default("false"),
    key("topic.schema.ignore", Type::List, "Topics for which schema.ignore is true.").default(""),
    key("proxy.host", Type::String, "An HTTP proxy for all requests.").default(""),
    key("proxy.port", Type::Int, "The proxy's port.").default("8080").validator(Validator::Between(1, 65535)),
    key("proxy.username", Type::String, "User name for the proxy.").default(""),
    key("proxy.password", Type::Password, "Password for the proxy.").default(""),
    key("topic.index.map", Type::List, "Indices for topics, as topic:index. Otherwise, the index is the topic's name in lower case.")
        .default("")
        .validator(Validator::Check(check_pairs)),
    key("external.resource.usage", Type::String, "What topic.to.external.resource.mapping names.")
        .default("DISABLED")
        .validator(Validator::OneOfAnyCase(&["DISABLED", "INDEX", "DATASTREAM", "ALIAS_INDEX", "ALIAS_DATASTREAM"])),
    key("topic.to.external.resource.mapping", Type::List, "The index, data stream or alias of each topic, as topic:name. A record of another topic is an error.")
        .default("")
        .validator(Validator::Check(check_pairs)),
    key("compact.map.entries", Type::Boolean, "Whether a map with string keys is an object, instead of an array of key and value.").default("true"),
    key("write.method", Type::String, "Whether a record replaces its document (insert) or is merged into it (upsert).").default("insert").validator(Validator::OneOfAnyCase(&["insert", "upsert"])),
    key("index.write.method", Type::String, "The OpenSearch connector's name for write.method.").null().validator(Validator::OneOfAnyCase(&["insert", "upsert"])),
    key("external.version.header", Type::String, "A header with the document's version. If unset, the version is the record's offset.").default(""),
    key("behavior.on.null.values", Type::String, "Whether a tombstone deletes its document, is skipped (ignore), or is an error (fail).")
        .default("fail")
        .validator(Validator::OneOfAnyCase(&["delete", "ignore", "fail"])),
    key("behavior.on.malformed.documents", Type::String, "Whether a document that the server rejects is an error (fail), or is logged and skipped. With \
     errors.tolerance=all, it goes to the dead-letter queue in any case.")
        .default("fail")
        .validator(Validator::OneOfAnyCase(&["fail", "warn", "ignore", "report"])),
    key("drop.invalid.message", Type::Boolean, "Whether a record that cannot become a document is logged and skipped.").default("false"),
    key("data.stream.type", Type::String, "With a type such as logs or metrics, records go to the data stream type-dataset-namespace.").default("none"),
    key("data.stream.dataset", Type::String, "The data stream's dataset.").default(""),
    key("data.stream.namespace", Type::String, "The data stream's namespace.").default("${topic}"),
    key("data.stream.timestamp.field", Type::List, "Fields of which the first that exists becomes @timestamp. If unset, the record's timestamp does.").default(""),
    key("batch.size", Type::Int, "Maximum number of records per request.").default("2000").validator(Validator::AtLeast(1)),
    key("bulk.size.bytes", Type::Long, "The size at which a request is sent; -1 for no limit.").default("5242880"),
    key("connection.compression", Type::Boolean, "Whether requests are compressed with gzip.").default("false"),
    key("flush.timeout.ms", Type::Long, "Timeout of a request.").default("180000").validator(Validator::AtLeast(1)),
    key("max.retries", Type::Int, "How often a failed request is repeated before the task fails.").default("5").validator(Validator::AtLeast(0)),
    key("retry.backoff.ms", Type::Long, "The wait before the first retry. It doubles with each one.").default("100").validator(Validator::AtLeast(0)),
    key("type.name", Type::String, "Accepted for existing configurations: indices have no types since Elasticsearch 7.").default("_doc"),
];

pub(crate) const PLUGIN: Plugin = Plugin {
    class: "io.confluent.connect.elasticsearch.ElasticsearchSinkConnector",
    aliases: &[
        "io.aiven.kafka.connect.opensearch.OpensearchSinkConnector",
        "io.aiven.connect.elasticsearch.ElasticsearchSinkConnector",
    ],
    version: env!("CARGO_PKG_VERSION"),
    keys: KEYS,
    connector: || Box::new(ElasticsearchSink),
    tasks: Tasks::Sink(|| Box::<IndexTask>::default()),
};

struct ElasticsearchSink;

#[async_trait]
impl Connector for ElasticsearchSink {
    async fn validate(&self, validation: &mut Validation) {
        let Ok(config) = Config::parse(&[KEYS], validation.properties()) else { return };
        if let Err(error) = http_client::urls(&config) {
            validation.error("connection.url", error.to_string());
        }
        if let Err(error) = Login::of(&config) {
            validation.error("auth.type", error.to_string());
        }
        if data_stream(&config).is_some() == config.string("data.stream.dataset").is_empty() {
            validation.error(
                "data.stream.dataset",
                "data.stream.type and data.stream.dataset must be set together",
            );
        }
        if has_external_resources(&config) == config.list("topic.to.external.resource.mapping").is_empty() {
            validation.error(
                "external.resource.usage",
                "external.resource.usage and topic.to.external.resource.mapping must be set together",
            );
        }
        if has_external_resources(&config)
            && (data_stream(&config).is_some() || !config.list("topic.index.map").is_empty())
        {
            validation.error(
                "external.resource.usage",
                "it cannot be combined with data.stream.type or topic.index.map",
            );
        }
        if writes_streams(&config)
            && (is_upsert(&config) || config.string("behavior.on.null.values").eq_ignore_ascii_case("delete"))
        {
            validation
                .error("data.stream.type", "the documents of a data stream cannot be updated or deleted");
        }
    }

    async fn task_configs(&mut self, config: &Config, tasks_max: usize) -> Result<Vec<Properties>> {
        Ok(vec![config.originals().clone(); tasks_max])
    }

    async fn alter_offsets(&self, _config: &Properties, _changes: &OffsetChanges) -> Result<bool> {
        Ok(true)
    }
}

fn data_stream(config: &Config) -> Option<&str> {
    Some(config.string("data.stream.type"))
        .filter(|kind| !kind.is_empty() && !kind.eq_ignore_ascii_case("none"))
}

fn has_external_resources(config: &Config) -> bool {
    !config.string("external.resource.usage").eq_ignore_ascii_case("DISABLED")
}

fn writes_streams(config: &Config) -> bool {
    data_stream(config).is_some()
        || config.string("external.resource.usage").to_ascii_uppercase().ends_with("DATASTREAM")
}

fn check_pairs(list: &str) -> std::result::Result<(), String> {
    let is_pair = |pair: &str| pair.trim().is_empty() || pair.contains(':');
    if list.split(',').all(is_pair) { Ok(()) } else { Err("each entry is topic:index".to_owned()) }
}

fn is_upsert(config: &Config) -> bool {
    config
        .optional("index.write.method")
        .unwrap_or(config.string("write.method"))
        .eq_ignore_ascii_case("upsert")
}

#[derive(Default)]
struct IndexTask {
    config: Config,
    context: SinkTaskContext,
    server: Option<Server>,
    /// The indices that are known to have a mapping.
    mapped: HashSet<String>,
    failures: u32,
}

/// The outcome of preparing a record for a bulk request.
enum Step {
    Sent,
    Skipped,
    Invalid(Error),
}

fn place(record: &SinkRecord) -> String {
    format!("{}@{}", record.origin, record.offset)
}

impl IndexTask {
    /// Whether a setting is true for this record's topic.
    fn ignores(&self, what: &str, record: &SinkRecord) -> bool {
        self.config.boolean(&format!("{what}.ignore"))
            || self
                .config
                .list(&format!("topic.{what}.ignore"))
                .iter()
                .any(|topic| **topic == *record.record.topic)
    }

    fn index(&self, record: &SinkRecord) -> Result<String> {
        let topic = &*record.record.topic;
        let is_external = has_external_resources(&self.config);
        let pairs = self.config.list(if is_external {
            "topic.to.external.resource.mapping"
        } else {
            "topic.index.map"
        });
        let mapped = pairs.iter().find_map(|pair| pair.strip_prefix(topic)?.trim_start().strip_prefix(':'));
        let name = match data_stream(&self.config) {
            Some(kind) => format!(
                "{kind}-{}-{}",
                self.config.string("data.stream.dataset"),
                self.config.string("data.stream.namespace").replace("${topic}", topic)
            ),
            None if let Some(index) = mapped => index.trim().to_owned(),
            None if is_external => {
                return Err(Error::config(format!(
                    "topic.to.external.resource.mapping has no entry for {topic}"
                )));
            }
            None if topic == "." || topic == ".." => topic.replace('.', "dot"),
            None => topic.strip_prefix(['-', '_']).unwrap_or(topic).to_owned(),
        };
        Ok(name.to_lowercase())
    }

    /// Returns the lines of a record in a bulk request, or `None` if it is skipped.
    fn action(&self, record: &SinkRecord, index: &str) -> Result<Option<String>> {
        let (config, value) = (&self.config, &record.record.value.value);
        let (ignores_key, is_stream) = (self.ignores("key", record), writes_streams(config));
        match &*config.string("behavior.on.null.values").to_ascii_lowercase() {
            _ if !value.is_null() => {}
            "fail" => {
                return Err(Error::data(
                    "the value is null; set behavior.on.null.values to delete or ignore",
                ));
            }
            "delete" if !ignores_key && !record.record.key.value.is_null() => {}
            _ => return Ok(None),
        }
        let id = match &record.record.key.value {
            _ if ignores_key => {
                format!("{}+{}+{}", record.origin.topic, record.origin.partition, record.offset)
            }
            Value::String(key) if (1..=512).contains(&key.len()) => key.clone(),
            key if let Some(number) = key.as_i64() => number.to_string(),
            key => {
                return Err(Error::data(format!(
                    "the key ({}) cannot be a document id, which is an integer or a string of 1 to 512 bytes; use the transform ExtractField$Key, or set key.ignore=true",
                    key.kind()
                )));
            }
        };
        let mut target = json!({"_index": index, "_id": id});
        if !ignores_key && !is_stream && !is_upsert(config) {
            let version = match config.string("external.version.header") {
                "" => Some(record.offset),
                name => record
                    .record
                    .headers
                    .last(name)
                    .and_then(|version| version.to_string().parse().ok())
                    .filter(|version| *version >= 0),
            };
            target["version"] = version
                .ok_or_else(|| Error::data("external.version.header names no header with a version number"))?
                .into();
            target["version_type"] = "external".into();
        }
        if value.is_null() {
            return Ok(Some(format!("{{\"delete\":{target}}}\n")));
        }
        let style = document::Style {
            compact_maps: config.boolean("compact.map.entries"),
            iso_dates: !self.ignores("schema", record),
        };
        let document = document::text(value, style)?;
        Ok(Some(if is_stream {
            let fields = config.list("data.stream.timestamp.field");
            format!(
                "{{\"create\":{target}}}\n{}\n",
                document::with_timestamp(document, fields, record.record.timestamp)
            )
        } else if is_upsert(config) {
            target["retry_on_conflict"] = 5.into();
            format!("{{\"update\":{target}}}\n{{\"doc\":{document},\"doc_as_upsert\":true}}\n")
        } else {
            format!("{{\"index\":{target}}}\n{document}\n")
        }))
    }

    fn server(&mut self) -> Result<&mut Server> {
        self.server.as_mut().ok_or_else(|| Error::fatal("the task was not started"))
    }

    /// Creates the index, and gives it a mapping unless it has one, as from a template.
    async fn map(&mut self, record: &SinkRecord, index: &str) -> Result<()> {
        let is_wanted =
            !self.mapped.contains(index) && !self.ignores("schema", record) && !writes_streams(&self.config);
        let Some(schema) =
            record.record.value.schema.as_ref().filter(|schema| is_wanted && !schema.fields().is_empty())
        else {
            return Ok(());
        };
        let mapping = document::mapping(schema, self.config.boolean("compact.map.entries"));
        let (server, path) = (self.server()?, format!("/{}", encode_segment(index)));
        let mapping_path = format!("{path}/_mapping");
        let mut found = server.send(Method::GET, &mapping_path, None).await?;
        if found.status == StatusCode::NOT_FOUND {
            let created = server.send(Method::PUT, &path, None).await?;
            if created.body["error"]["type"] != "resource_already_exists_exception" {
                created
                    .success()
                    .map_err(|error| error.within(format!("cannot create the index {index}")))?;
            }
            found = server.send(Method::GET, &mapping_path, None).await?;
        }
        let found =
            found.success().map_err(|error| error.within(format!("cannot read the mapping of {index}")))?;
        if found.as_object().into_iter().flatten().all(|(_, index)| index["mappings"]["properties"].is_null())
        {
            let stored = server.send(Method::PUT, &mapping_path, Some(mapping.to_string())).await?;
            stored.success().map_err(|error| error.within(format!("cannot set the mapping of {index}")))?;
        }
        self.mapped.insert(index.to_owned());
        Ok(())
    }

    /// Sends a prefix of these records in one request, and returns its length.
    async fn write(&mut self, records: &[SinkRecord]) -> Result<usize> {
        let (mut body, mut steps) = (String::new(), Vec::new());
        let limit = usize::try_from(self.config.int("bulk.size.bytes")).unwrap_or(usize::MAX);
        for record in records.iter().take(self.config.size("batch.size")) {
            let index = self.index(record)?;
            steps.push(match self.action(record, &index) {
                Ok(Some(lines)) => {
                    self.map(record, &index).await?;
                    body += &lines;
                    Step::Sent
                }
                Ok(None) => Step::Skipped,
                Err(error) => Step::Invalid(error),
            });
            if body.len() >= limit || matches!(steps.last(), Some(Step::Invalid(_))) {
                break;
            }
        }
        let path = "/_bulk?filter_path=items.*.status,items.*.error,error";
        let response = if body.is_empty() {
            Json::Null
        } else {
            self.server()?.send(Method::POST, path, Some(body)).await?.success()?
        };
        let (mut items, count, mut conflicts) =
            (response["items"].as_array().into_iter().flatten(), steps.len(), Vec::new());
        for (record, step) in records.iter().zip(steps) {
            match step {
                Step::Skipped => {}
                Step::Invalid(error) => {
                    self.reject(record, error, self.config.boolean("drop.invalid.message")).await?
                }
                Step::Sent => {
                    let item = items.next().and_then(|item| item.as_object()?.values().next());
                    let item = item.ok_or_else(|| {
                        Error::retriable(format!("{}: the bulk response has no result for it", place(record)))
                    })?;
                    conflicts.extend(self.settle(record, item).await?.then_some(record));
                }
            }
            self.context.written(record);
            self.failures = 0;
        }
        if let Some(first) = conflicts.first() {
            tracing::warn!(
                "{} records from {} on were not written, because their documents have the same or a later version",
                conflicts.len(),
                place(first)
            );
        }
        Ok(count)
    }

    /// Handles the result of one action. Returns whether the document already had this version or a later one.
    async fn settle(&self, record: &SinkRecord, item: &Json) -> Result<bool> {
        let (status, error) = (item["status"].as_u64().unwrap_or(500), &item["error"]);
        let reason = format!("the server responds {status}: {}", http_client::describe(error));
        match status {
            200..300 | 404 if error.is_null() => Ok(false),
            404 if record.record.value.value.is_null() => Ok(false),
            409 if !is_upsert(&self.config) => Ok(true),
            400 if !error["type"]
                .as_str()
                .is_some_and(|kind| kind.contains("index_") || kind == "validation_exception") =>
            {
                let skips = ["warn", "ignore"].iter().any(|word| {
                    self.config.string("behavior.on.malformed.documents").eq_ignore_ascii_case(word)
                });
                self.reject(record, Error::data(reason), skips).await.map(|()| false)
            }
            409 | 429 | 500.. => Err(Error::retriable(reason).within(place(record))),
            _ => Err(Error::fatal(reason).within(place(record))),
        }
    }

    async fn reject(&self, record: &SinkRecord, error: Error, skips: bool) -> Result<()> {
        let tolerates = self
            .config
            .originals()
            .get("errors.tolerance")
            .is_some_and(|value| value.eq_ignore_ascii_case("all"));
        if skips && !tolerates {
            tracing::warn!("skipping {}: {error}", place(record));
            return Ok(());
        }
        self.context.report(record, error.within(place(record))).await
    }
}

#[async_trait]
impl SinkTask for IndexTask {
    fn identifies_output_by_offsets(&self) -> bool {
        true
    }

    async fn start(&mut self, context: SinkTaskContext, config: &Config) -> Result<()> {
        *self =
            Self { server: Some(Server::of(config)?), config: config.clone(), context, ..Self::default() };
        Ok(())
    }

    async fn put(&mut self, mut records: &[SinkRecord]) -> Result<()> {
        while !records.is_empty() {
            match self.write(records).await {
                Ok(count) => records = &records[count..],
                Err(error) if !error.is_retriable() => return Err(error),
                Err(error) if i64::from(self.failures) >= self.config.int("max.retries") => {
                    return Err(Error::fatal(format!("{error}. {} attempts have failed", self.failures + 1)));
                }
                Err(error) => {
                    let backoff = self.config.millis("retry.backoff.ms");
                    self.context.timeout(
                        backoff
                            .saturating_mul(1 << self.failures.min(16))
                            .min(backoff.max(std::time::Duration::from_secs(60))),
                    );
                    self.failures += 1;
                    return Err(error);
                }
            }
        }
        Ok(())
    }
}
