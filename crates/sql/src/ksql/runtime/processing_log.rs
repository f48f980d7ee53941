//! The processing log: a topic with the errors of queries, in ksqlDB's layout.

use client::{Producer, Record};
use serde_json::json;

use crate::error::Result;
use crate::processing_errors::{HIDDEN, Problem, Problems};
use crate::server::session::Session;
use crate::server::{Server, unreachable};
use crate::settings::Properties;
use crate::settings::property_validation::LOG_VALUES;
use crate::syntax::print::quoted;

const PREFIX: &str = "ksql.logging.processing.";

const COLUMNS: &str = "logger STRING, level STRING, time BIGINT, message STRUCT<type INT, \
    deserializationError STRUCT<target STRING, errorMessage STRING, recordB64 STRING, cause ARRAY<STRING>, `topic` STRING>, \
    recordProcessingError STRUCT<errorMessage STRING, record STRING, cause ARRAY<STRING>>>";

/// The writer of the processing log. `topic` is `None` if the log is off.
#[derive(Clone)]
pub(crate) struct ProcessingLog {
    topic: Option<String>,
    producer: Producer,
    /// Whether the operator wants messages that quote records even where ACLs apply.
    includes_values: bool,
}

impl ProcessingLog {
    pub(crate) fn new(properties: &Properties, service_id: &str, producer: Producer) -> Self {
        let named = properties.get(&format!("{PREFIX}topic.name")).filter(|name| !name.is_empty());
        let is_on = named.is_some() || properties.is(&format!("{PREFIX}topic.auto.create"), false);
        Self {
            topic: is_on
                .then(|| named.map_or_else(|| format!("{service_id}ksql_processing_log"), str::to_owned)),
            producer,
            includes_values: properties.is(LOG_VALUES, false),
        }
    }

    pub(crate) fn topic(&self) -> Option<&str> {
        self.topic.as_deref()
    }

    /// Sends the problems of a query that have not been logged yet, in the background.
    ///
    /// With ACLs, the error texts are hidden by default, because the readers of the log need not be readers of the
    /// query's input.
    pub(crate) fn write(&self, query: &str, problems: &Problems, has_acls: bool) {
        let (Some(topic), unlogged) = (&self.topic, problems.take_unlogged()) else { return };
        let record = |Problem { text, time, unreadable_in }: Problem| {
            let text = if has_acls && !self.includes_values { HIDDEN } else { &text };

            // The `type` numbers are those of ksqlDB's layout. `unreadable_in` is the topic of a record that could not
            // be deserialized.
            let message = match unreadable_in {
                Some(topic) => {
                    json!({"type": 0, "deserializationError": {"errorMessage": text, "cause": [], "topic": topic}})
                }
                None => json!({"type": 1, "recordProcessingError": {"errorMessage": text, "cause": []}}),
            };
            let entry = json!({"level": "ERROR", "logger": format!("processing.{query}"), "time": time, "message": message});
            Record::new(topic.as_str()).value(entry.to_string())
        };

        let records: Vec<_> = unlogged.into_iter().map(record).collect();
        let producer = self.producer.clone();
        if !records.is_empty() {
            tokio::spawn(async move {
                // Only the last record's delivery is awaited and reported.
                let mut last = None;
                for record in records {
                    last = Some(producer.send(record).await);
                }
                if let Some(sent) = last
                    && let Err(error) = async { sent?.await }.await
                {
                    tracing::warn!(%error, "cannot write to the processing log");
                }
            });
        }
    }
}

impl Server {
    /// Creates the log's topic and stream, as far as the properties ask for it.
    pub(crate) async fn create_processing_log(&self) -> Result<()> {
        let Some(topic) = self.0.processing_log.topic() else { return Ok(()) };
        let properties = &self.0.properties;
        let name = |name: &str| format!("{PREFIX}{name}");

        // Both `auto.create` properties default to false. Another server may create the topic at the same time, which
        // is no error.
        if properties.is(&name("topic.auto.create"), false)
            && crate::server::topics::describe(&self.0.admin, topic).await?.is_none()
        {
            let mut new = client::admin::NewTopic::new(topic)
                .partitions(properties.number(&name("topic.partitions"), 1) as i32);
            new.replication_factor = properties
                .get(&name("topic.replication.factor"))
                .and_then(|factor| factor.trim().parse().ok());
            let created = self.0.admin.create_topics(&[new], false).await.map_err(unreachable)?;
            let failed = created
                .into_iter()
                .filter_map(Result::err)
                .find(|error| error.code() != Some(base::error_code::ErrorCode::TOPIC_ALREADY_EXISTS));
            if let Some(error) = failed {
                return Err(unreachable(error));
            }
        }

        let stream = properties.get(&name("stream.name")).unwrap_or("KSQL_PROCESSING_LOG").to_uppercase();
        if properties.is(&name("stream.auto.create"), false)
            && self.read(|state| !state.engine.catalog.sources.contains_key(&stream))
        {
            let sql = format!(
                "CREATE STREAM IF NOT EXISTS {} ({COLUMNS}) WITH (KAFKA_TOPIC='{}', VALUE_FORMAT='JSON');",
                quoted(&stream),
                topic.replace('\'', "''")
            );
            self.execute(&sql, &mut Session { is_startup: true, ..Session::default() })
                .await
                .map_err(|refused| refused.error.into_error())?;
        }
        Ok(())
    }
}
