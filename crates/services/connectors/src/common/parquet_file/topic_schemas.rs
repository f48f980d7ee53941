//! Gives all Parquet files of a schemaless topic the same column types. Readers take the types from one file, and may
//! round the values of the other files.
//!
//! Tasks share a topic's schema through the objects `_schemas/TOPIC.0`, `TOPIC.1` and so on, in `JsonConverter`'s envelope. Each is
//! created only if it does not exist, and before any file that has its columns.
//!
//! Invariant: a version has all columns of the one before, with their types.

use std::collections::HashMap;
use std::sync::Arc;

use connect::data::Kind;
use connect::{Config, Error, Release, Result, Schema, SchemaAndValue, SchemaRef, Value, Warnings};
use indexmap::IndexMap;

use crate::common::json;
use crate::common::object_storage::Store;
use crate::common::schema_inference::{common_schema, is_unknown, widens_to};

/// A schema stops growing here, as it otherwise would with objects whose keys are data.
const COLUMNS_MAX: usize = 2000;

pub(crate) struct TopicSchemas {
    /// The directory in which the schemas are stored. With `None`, only this task knows them.
    directory: Option<String>,
    release: Release,
    warnings: Warnings,
    topics: HashMap<Arc<str>, KnownSchema>,
}

/// The latest version of a topic's schema that this task has seen.
#[derive(Clone, Default)]
struct KnownSchema {
    schema: Option<SchemaRef>,
    next_version: u64,
}

/// Which columns [`merge`] returns.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Keep {
    AllColumns,
    FileColumns,
}

impl TopicSchemas {
    /// `directory` contains all objects of the sink.
    pub(crate) fn new(directory: &str, config: &Config) -> Self {
        Self {
            directory: Some(format!("{directory}/_schemas").trim_start_matches('/').to_owned()),
            release: config.created_by(),
            warnings: config.warnings().clone(),
            topics: HashMap::new(),
        }
    }

    /// Fails with a data error if a row does not fit the columns of its topic's earlier files.
    pub(crate) async fn check(&mut self, store: &Store, topic: &Arc<str>, row: &Value) -> Result<()> {
        if self.release < Release::V1_1 {
            return Ok(());
        }
        if !self.topics.contains_key(topic) {
            self.load(store, topic).await?;
        }
        let Some(schema) = &self.topics[topic].schema else { return Ok(()) };
        super::check(schema, row, self.release, &self.warnings).map_err(|error| {
            Error::data(format!(
                "{error}, which the earlier files of {topic} have. Give the topic a schema or the field a Cast transform, and write to another directory"
            ))
        })
    }

    /// Returns the schema for a file with these rows.
    pub(crate) async fn for_file(
        &mut self,
        store: &Store,
        topic: &Arc<str>,
        rows: &[SchemaAndValue],
    ) -> Result<SchemaRef> {
        let file_schema = SchemaRef::new(common_schema(rows.iter().map(|row| &row.value)));

        // `release` is the release that created the connector. A connector of 1.0 shares no schemas between its tasks.
        if self.release < Release::V1_1 {
            return self.following_last_file(topic, &file_schema);
        }

        let known = self.topics.entry(topic.clone()).or_default().clone();
        let earlier = known.schema.as_ref().unwrap_or(&file_schema);
        let keep_type = |column: &str, earlier: &SchemaRef, file_schema: &SchemaRef| {
            if earlier.kind == Kind::String && file_schema.kind != Kind::String {
                self.warnings.warn(
                    &format!("column {column}"),
                    "it is text, because its first file had text or only nulls",
                );
            }
            Ok(earlier.clone())
        };
        let merged = merge(topic, earlier, &file_schema, Keep::AllColumns, &keep_type)?;

        if column_count(&merged) > COLUMNS_MAX {
            self.warnings.warn(&format!("topic {topic}"), format_args!("it has more than {COLUMNS_MAX} columns, so the types of new ones can differ between files"));
            return merge(topic, earlier, &file_schema, Keep::FileColumns, &keep_type);
        }

        if known.schema.as_ref() == Some(&merged) {
            return Ok(merged);
        }

        // `publish` returns false if this version exists already.
        if self.publish(store, topic, known.next_version, &merged).await? {
            self.topics.insert(
                topic.clone(),
                KnownSchema { schema: Some(merged.clone()), next_version: known.next_version + 1 },
            );
            return Ok(merged);
        }

        // Another task has stored this version first, so the merge is repeated with that task's schema.
        self.load(store, topic).await?;
        if self.topics[topic].next_version == known.next_version {
            return Err(Error::retriable(format!("another task is storing the schema of {topic}")));
        }
        Box::pin(self.for_file(store, topic, rows)).await
    }

    /// Returns a file's schema for a connector of 1.0. The files of such a connector may already differ, so it
    /// continues with a warning where a type must change.
    fn following_last_file(&mut self, topic: &Arc<str>, own: &SchemaRef) -> Result<SchemaRef> {
        let known = self.topics.entry(topic.clone()).or_default();
        let choose = |column: &str, earlier: &SchemaRef, own: &SchemaRef| {
            if is_unknown(own) || widens_to(own, earlier) {
                return Ok(earlier.clone());
            }
            if !is_unknown(earlier) && earlier.kind != own.kind {
                self.warnings.lossy(
                    &format!("column {column}"),
                    format_args!("its type changes from {} to {}", earlier.kind, own.kind),
                    "readers may round its values unless they merge the files' schemas",
                )?;
            }
            Ok(own.clone())
        };
        let schema = merge(topic, known.schema.as_ref().unwrap_or(own), own, Keep::FileColumns, &choose)?;
        known.schema = Some(schema.clone());
        Ok(schema)
    }

    fn object_name(&self, topic: &str, version: u64) -> Option<String> {
        Some(format!("{}/{}.{version}", self.directory.as_ref()?, topic.replace(['/', '\\'], "+")))
    }

    /// Reads the versions that this task does not have yet.
    async fn load(&mut self, store: &Store, topic: &Arc<str>) -> Result<()> {
        let mut known = self.topics.get(topic).cloned().unwrap_or_default();
        while let Some(name) = self.object_name(topic, known.next_version) {
            match store.find(&name).await {
                Ok(Some(bytes)) => {
                    let schema =
                        json::read_schema(bytes).map_err(|error| Error::fatal(format!("{name}: {error}")))?;
                    known = KnownSchema { schema: Some(schema), next_version: known.next_version + 1 };
                }
                Ok(None) => break,
                Err(error) => self.stop_sharing(error)?,
            }
        }
        self.topics.insert(topic.clone(), known);
        Ok(())
    }

    /// Stores a version of a topic's schema. Returns `false` if another task has stored this version.
    async fn publish(
        &mut self,
        store: &Store,
        topic: &str,
        version: u64,
        schema: &SchemaRef,
    ) -> Result<bool> {
        let Some(name) = self.object_name(topic, version) else { return Ok(true) };
        let created = store.create(&name, json::write_schema(schema)?).await;
        created.or_else(|error| self.stop_sharing(error).map(|()| true))
    }

    /// Continues without stored schemas after an error that is not retriable, such as a missing permission.
    fn stop_sharing(&mut self, error: Error) -> Result<()> {
        if error.is_retriable() {
            return Err(error);
        }
        self.directory = None;
        self.warnings.warn(
            "schemaless Parquet",
            format_args!("column types can differ between tasks and after a restart: {error}"),
        );
        Ok(())
    }
}

/// Combines the schema of earlier files with a file's own. `choose` gives the type of a column that both have, and that differs.
fn merge(
    path: &str,
    earlier: &SchemaRef,
    own: &SchemaRef,
    keep: Keep,
    choose: &impl Fn(&str, &SchemaRef, &SchemaRef) -> Result<SchemaRef>,
) -> Result<SchemaRef> {
    let merged = match (&earlier.kind, &own.kind) {
        _ if earlier == own => return Ok(earlier.clone()),
        (Kind::Array(earlier), Kind::Array(own)) => Schema::array(merge(path, earlier, own, keep, choose)?),
        (Kind::Struct(earlier), Kind::Struct(own)) if !earlier.is_empty() => {
            let mut fields = IndexMap::new();
            if keep == Keep::AllColumns {
                fields.extend(earlier.iter().map(|(name, field)| (name.clone(), field.clone())));
            }
            for (name, field) in own.iter() {
                let merged = match earlier.get(name) {
                    Some(earlier) => merge(&format!("{path}.{name}"), earlier, field, keep, choose)?,
                    None => Schema::clone(field).optional().into(),
                };
                fields.insert(name.clone(), merged);
            }
            Schema::structure(fields)
        }
        _ => return choose(path, earlier, own),
    };
    Ok(merged.optional().into())
}

fn column_count(schema: &Schema) -> usize {
    match &schema.kind {
        Kind::Struct(fields) => fields.iter().map(|(_, field)| column_count(field)).sum::<usize>().max(1),
        Kind::Array(element) => column_count(element),
        _ => 1,
    }
}
