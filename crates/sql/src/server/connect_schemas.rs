//! Corrects the inferred columns of a topic that Ottla's Connect writes. Connect's JSON has a price of 5.00 as `5`,
//! and only the schema that a header names shows that the column is not an integer.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::internal_topics::CONNECT_SCHEMAS_PREFIX;
use base::sync::Mutex;
use client::ConsumerRecord;
use formats::captured::{SCHEMA_HEADER, SchemaEntry};
use formats::schema_id::Part;
use serde_json::Value as Json;

use super::topic_scan::TopicScan;
use super::{Server, unreachable};
use crate::data::types::SqlType;
use crate::error::Result;
use crate::ksql::catalog::Source;
use crate::record_formats::json_column_inference::misfit;

const CACHED_MAX: usize = 1000;

/// The cached schemas of Connect, by their hashes.
pub(crate) type ConnectSchemas = Mutex<BTreeMap<String, Arc<Json>>>;

fn schema_hash(record: &ConsumerRecord) -> Option<String> {
    let header = record.headers.last(SCHEMA_HEADER)??;
    SchemaEntry::find(&header, Part::Value).map(|entry| entry.hash.to_owned())
}

fn has_fractions(schema: &Json) -> bool {
    match schema["name"].as_str() {
        Some("org.apache.kafka.connect.data.Decimal") => schema["parameters"]["scale"] != "0",
        Some("io.debezium.data.VariableScaleDecimal") => true,
        _ => matches!(schema["type"].as_str(), Some("float" | "double")),
    }
}

fn field<'a>(schema: &'a Json, name: &str) -> &'a Json {
    let mut fields = schema["fields"].as_array().into_iter().flatten();
    fields
        .find(|field| field["field"].as_str().is_some_and(|own| own.eq_ignore_ascii_case(name)))
        .unwrap_or(&Json::Null)
}

/// Replaces BIGINT by DOUBLE wherever the schema of Connect allows fractions.
fn widened(kind: &SqlType, schema: &Json) -> SqlType {
    match kind {
        SqlType::Bigint if has_fractions(schema) => SqlType::Double,
        SqlType::Array(item) => SqlType::array(widened(item, &schema["items"])),
        SqlType::Struct(fields) => SqlType::structure(
            fields.iter().map(|own| (&own.name, widened(&own.kind, field(schema, &own.name)))),
        ),
        _ => kind.clone(),
    }
}

impl Server {
    /// Looks a schema up by its hash: in the cache, and then in the topics where Connect stores its schemas.
    pub(crate) async fn connect_schema(&self, hash: String) -> Result<Option<Arc<Json>>> {
        if let Some(schema) = self.0.connect_schemas.lock().get(&hash) {
            return Ok(Some(schema.clone()));
        }

        let topics = self.0.admin.list_topics(true).await.map_err(unreachable)?;
        let mut scan = TopicScan::connect(self, &Arc::default()).await?;
        // Only the prefix counts, because a user may create a topic whose name merely contains it.
        for topic in topics.iter().filter(|topic| topic.starts_with(CONNECT_SCHEMAS_PREFIX)) {
            let ranges = scan.ranges(topic, &(0..=i64::MAX), 0).await?;
            scan.add(ranges)?;
            while let Some(records) = scan.next().await? {
                let mut stored =
                    records.iter().filter(|record| record.key.as_deref() == Some(hash.as_bytes()));
                if let Some(schema) =
                    stored.find_map(|record| serde_json::from_slice(record.value.as_ref()?).ok())
                {
                    let mut cached = self.0.connect_schemas.lock();
                    if cached.len() == CACHED_MAX {
                        cached.pop_first();
                    }
                    return Ok(Some(cached.entry(hash).or_insert(Arc::new(schema)).clone()));
                }
            }
        }
        Ok(None)
    }

    /// Widens the sampled column types of a source by the schema that Connect wrote its records with. Keeps the
    /// inferred types if the schema cannot be read, or a sampled number would lose digits.
    pub(crate) async fn with_connect_types(&self, source: Source, sample: &[ConsumerRecord]) -> Source {
        let Some(hash) = sample.iter().rev().find_map(schema_hash).filter(|_| source.is_sampled()) else {
            return source;
        };
        let schema = self.connect_schema(hash).await.inspect_err(|error| {
            tracing::warn!(
                topic = source.topic,
                error = error.message,
                "cannot read the schema of a captured topic"
            )
        });
        let Ok(Some(schema)) = schema else { return source };

        let mut typed = source.clone();
        for column in &mut typed.schema.0 {
            column.kind = widened(&column.kind, field(&schema, &column.name));
        }
        let mut values = sample.iter().filter_map(|record| record.value.as_ref());
        if values.all(|value| misfit(&typed, value, false).is_none()) { typed } else { source }
    }
}
