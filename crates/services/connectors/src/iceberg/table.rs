//! One table: its waiting rows, its schema changes and its commits.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::time::{Duration, Instant};

use client::TopicPartition;
use connect::{Config, Error, Result, SchemaAndValue, SchemaRef, SinkRecord, Value};
use indexmap::IndexMap;
use serde_json::{Value as Json, json};

use super::catalog::{Catalog, Loaded};
use super::manifest::{self, DataFile, Stored};
use super::partition::{self, Spec};
use super::rows::Converter;
use super::types::{self, Evolution};
use crate::common::parquet_file::{self, FIELD_ID};

/// How often a commit is repeated after a conflict, before the worker takes over the retries.
const CONFLICTS_MAX: u32 = 10;

/// How long a commit is watched before its records' offsets go to Kafka. A catalog that does not check a commit's requirements atomically,
/// such as SeaweedFS 4.18, can acknowledge two concurrent commits and keep only one.
pub(super) const SETTLE_TIME: Duration = Duration::from_secs(if cfg!(test) { 1 } else { 5 });

/// How far a partition has been written. It is stored as the table property `ottla.offsets.CONNECTOR.TOPIC.PARTITION`, `NEXT@TIMESTAMP`.
#[derive(Clone, Copy, Default)]
struct Written {
    next: i64,
    /// The newest timestamp so far. A newer record below `next` is not a duplicate: its topic was recreated.
    newest: i64,
}

/// Committed rows that are still within [`SETTLE_TIME`].
struct Unsettled {
    since: Instant,
    partition: TopicPartition,
    offsets: std::ops::Range<i64>,
}

struct Row {
    offset: i64,
    timestamp: i64,
    data: SchemaAndValue,
}

pub(super) struct Table {
    name: String,
    /// The start of the properties' names.
    prefix: String,
    evolves: bool,
    ignores_case: bool,
    loaded: Loaded,
    /// The schema of the waiting rows. It follows the table's only while there are none.
    definition: Json,
    schema: SchemaRef,
    spec: Spec,
    rows: BTreeMap<TopicPartition, Vec<Row>>,
    bytes: usize,
    /// Oldest first.
    unsettled: VecDeque<Unsettled>,
    /// The files of the waiting rows, if an attempt to commit has stored them.
    staged: Option<Stored>,
    /// The fields without a column that have been logged.
    unwritten: HashSet<String>,
}

/// The element of a list in the metadata whose id is the current one.
fn current<'a>(metadata: &'a Json, list: &str, id: &str, current_id: &str) -> Option<&'a Json> {
    metadata[list].as_array()?.iter().find(|element| element[id] == metadata[current_id])
}

fn layout(metadata: &Json) -> Result<(Json, SchemaRef, Spec)> {
    let found = current(metadata, "schemas", "schema-id", "current-schema-id").zip(current(
        metadata,
        "partition-specs",
        "spec-id",
        "default-spec-id",
    ));
    let (definition, spec) = found
        .ok_or_else(|| Error::fatal("the table's metadata lacks its current schema or partition spec"))?;
    let schema = types::schema(definition);
    let spec = Spec::new(spec, &schema)?;
    Ok((definition.clone(), schema.into(), spec))
}

/// A UUID, because some stores accept only the file names that Iceberg's own writers use.
fn random_name() -> String {
    crate::common::random::uuid(&crate::common::random::random_bytes())
}

impl Table {
    /// Loads a table. If it is missing, it may be created for this value.
    pub(super) async fn open(
        name: &str,
        first: &SchemaAndValue,
        catalog: &mut Catalog,
        config: &Config,
    ) -> Result<Self> {
        let mut loaded = catalog.load(name).await?;
        if loaded.is_none() && config.boolean("iceberg.tables.auto-create-enabled") {
            let mut evolution = Evolution {
                last_id: 0,
                keeps_required: !config.boolean("iceberg.tables.schema-force-optional"),
                ignores_case: false,
            };
            let inferred = evolution
                .infer(first.schema.as_deref(), &first.value)
                .filter(|kind| kind["type"] == "struct");
            let mut definition = inferred.ok_or_else(|| {
                Error::data(format!("a {} has no fields that could be columns", first.value.kind()))
            })?;
            definition["schema-id"] = 0.into();
            let terms = config.originals().get(&format!("iceberg.table.{name}.partition-by"));
            let schema = types::schema(&definition);
            let spec = partition::define(
                terms.map_or(config.string("iceberg.tables.default-partition-by"), String::as_str),
                &schema,
            )?;
            Spec::new(&spec, &schema)?;
            let mut properties = config.with_prefix("iceberg.tables.auto-create-props.");
            properties.entry("format-version".to_owned()).or_insert("2".to_owned());
            catalog
                .create(name, json!({"schema": definition, "partition-spec": spec, "properties": properties}))
                .await?;
            loaded = catalog.load(name).await?;
        }
        let kind = if config.boolean("iceberg.tables.dynamic-enabled") {
            connect::ErrorKind::Data
        } else {
            connect::ErrorKind::Fatal
        };
        let loaded = loaded.ok_or_else(|| {
            Error::new(
                kind,
                "the table does not exist; create it, or set iceberg.tables.auto-create-enabled=true",
            )
        })?;
        let (definition, schema, spec) = layout(&loaded.metadata)?;
        Ok(Self {
            name: name.to_owned(),
            prefix: format!("ottla.offsets.{}", config.originals().get("name").map_or("", String::as_str)),
            evolves: config.boolean("iceberg.tables.evolve-schema-enabled"),
            ignores_case: config.boolean("iceberg.tables.schema-case-insensitive"),
            loaded,
            definition,
            schema,
            spec,
            rows: BTreeMap::new(),
            bytes: 0,
            unsettled: VecDeque::new(),
            staged: None,
            unwritten: HashSet::new(),
        })
    }

    pub(super) fn buffered_bytes(&self) -> usize {
        self.bytes
    }

    /// The offsets from which records must be read again after a crash. A partition may have several.
    pub(super) fn unconfirmed(&self) -> impl Iterator<Item = (&TopicPartition, i64)> {
        let buffered =
            self.rows.iter().filter_map(|(partition, rows)| Some((partition, rows.first()?.offset)));
        buffered.chain(self.unsettled.iter().map(|rows| (&rows.partition, rows.offsets.start)))
    }

    /// Checks the commits that are old enough. Returns whether there were any.
    pub(super) async fn settle(&mut self, catalog: &mut Catalog) -> Result<bool> {
        let is_due = self.unsettled.front().is_some_and(|oldest| oldest.since.elapsed() >= SETTLE_TIME);
        if is_due {
            self.reload(catalog).await?;
        }
        Ok(is_due)
    }

    /// Removes the first rows of a partition, which the table has now.
    fn mark_written(&mut self, partition: TopicPartition, count: usize) {
        let Some(rows) = self.rows.get_mut(&partition).filter(|_| count > 0) else { return };
        let offsets = rows[0].offset..rows[count - 1].offset + 1;
        self.bytes -= rows.drain(..count).map(|row| row.data.value.memory_bytes()).sum::<usize>();
        if rows.is_empty() {
            self.rows.remove(&partition);
        }
        self.staged = None;
        self.unsettled.push_back(Unsettled { since: Instant::now(), partition, offsets });
    }

    /// Fails if the catalog has dropped a commit that it showed before. The restart then reads those records again.
    fn check_kept(&self) -> Result<()> {
        let lost = |what: String| {
            Error::fatal(format!(
                "the catalog has lost {what}; it does not isolate concurrent commits, so use one task and no other writer"
            ))
        };
        for Unsettled { partition, offsets, .. } in &self.unsettled {
            if self.written(partition)?.next < offsets.end {
                return Err(lost(format!(
                    "the commit of {partition}@{}, which is repeated after a restart",
                    offsets.start
                )));
            }
        }
        let mut schemas = self.loaded.metadata["schemas"].as_array().into_iter().flatten();
        if !self.rows.is_empty() && !schemas.any(|schema| schema["fields"] == self.definition["fields"]) {
            return Err(lost("the schema of the waiting rows".to_owned()));
        }
        Ok(())
    }

    /// Drops the waiting rows of partitions that another task takes over.
    pub(super) fn forget(&mut self, partitions: &[TopicPartition]) {
        self.rows.retain(|partition, _| !partitions.contains(partition));
        self.unsettled.retain(|rows| !partitions.contains(&rows.partition));
        self.recount();
    }

    fn recount(&mut self) {
        (self.bytes, self.staged) =
            (self.rows.values().flatten().map(|row| row.data.value.memory_bytes()).sum(), None);
    }

    fn property(&self, partition: &TopicPartition) -> String {
        format!("{}.{}.{}", self.prefix, partition.topic, partition.partition)
    }

    fn written(&self, partition: &TopicPartition) -> Result<Written> {
        let name = self.property(partition);
        let Some(text) = self.loaded.metadata["properties"][&name].as_str() else {
            return Ok(Written::default());
        };
        let written = text.split_once('@').and_then(|(next, newest)| {
            Some(Written { next: next.parse().ok()?, newest: newest.parse().ok()? })
        });
        written.ok_or_else(|| Error::fatal(format!("the table property {name} is not OFFSET@TIMESTAMP")))
    }

    /// Reloads the table, and drops buffered rows that it now contains: after a lost response, or from
    /// another task.
    async fn reload(&mut self, catalog: &mut Catalog) -> Result<()> {
        let requested = Instant::now();
        let loaded = catalog
            .load(&self.name)
            .await?
            .filter(|loaded| loaded.metadata["table-uuid"] == self.loaded.metadata["table-uuid"]);
        self.loaded = loaded.ok_or_else(|| Error::fatal("the table was dropped"))?;
        self.check_kept()?;
        self.unsettled.retain(|rows| requested < rows.since + SETTLE_TIME);
        for partition in self.rows.keys().cloned().collect::<Vec<_>>() {
            let (written, property) = (self.written(&partition)?, self.property(&partition));
            let rows = &self.rows[&partition];
            let count = rows.partition_point(|row| row.offset < written.next);
            if let Some(row) = rows[..count].iter().find(|row| row.timestamp > written.newest) {
                return Err(Error::fatal(format!(
                    "the record at offset {} is newer than all up to offset {}, which the table has; if the topic was recreated, remove the table property {property}",
                    row.offset, written.next
                )));
            }
            self.mark_written(partition, count);
        }
        if self.rows.is_empty() {
            (self.definition, self.schema, self.spec) = layout(&self.loaded.metadata)?;
        }
        Ok(())
    }

    fn convert(&self, value: &Value, schema: &SchemaRef) -> (Result<Value>, Option<String>) {
        let mut converter = Converter { ignores_case: self.ignores_case, unmatched: None };
        (converter.convert(value, schema), converter.unmatched)
    }

    pub(super) async fn add(&mut self, record: &SinkRecord, catalog: &mut Catalog) -> Result<()> {
        if self
            .rows
            .get(&record.origin)
            .and_then(|rows| rows.last())
            .is_some_and(|last| record.offset <= last.offset)
        {
            return Ok(());
        }
        let data = &record.record.value;
        let (mut row, mut unmatched) = self.convert(&data.value, &self.schema);
        if self.evolves && (row.is_err() || unmatched.is_some()) {
            Box::pin(self.evolve(data, catalog)).await?;
            (row, unmatched) = self.convert(&data.value, &self.schema);
        }
        if let Some(name) =
            unmatched.filter(|name| self.unwritten.len() < 1000 && self.unwritten.insert(name.clone()))
        {
            tracing::warn!(
                "the table {} has no column for the field {name}, which is not written",
                self.name
            );
        }
        let data = SchemaAndValue { schema: None, value: row? };
        (self.bytes, self.staged) = (self.bytes + data.value.memory_bytes(), None);
        self.rows.entry(record.origin.clone()).or_default().push(Row {
            offset: record.offset,
            timestamp: record.record.timestamp.unwrap_or(0),
            data,
        });
        Ok(())
    }

    /// Returns the evolved schema that a value needs, with its highest field id, or `None` if it is
    /// unchanged.
    fn extended(&self, data: &SchemaAndValue) -> Result<Option<(Json, i64)>> {
        let last_id = self.loaded.metadata["last-column-id"].as_i64().unwrap_or(0);
        let (mut evolution, mut definition) = (
            Evolution { last_id, keeps_required: false, ignores_case: self.ignores_case },
            self.definition.clone(),
        );
        evolution.extend(&mut definition, data.schema.as_deref(), &data.value);
        if definition == self.definition {
            return Ok(None);
        }
        // A record that would fail anyway must not change the table.
        self.convert(&data.value, &types::schema(&definition).into())
            .0
            .map(|_| Some((definition, evolution.last_id)))
    }

    async fn evolve(&mut self, data: &SchemaAndValue, catalog: &mut Catalog) -> Result<()> {
        if self.extended(data)?.is_none() {
            return Ok(());
        }
        self.commit(catalog).await?;
        for attempt in 0..CONFLICTS_MAX {
            self.reload(catalog).await?;
            let Some((mut definition, last_id)) = self.extended(data)? else { return Ok(()) };
            let metadata = &self.loaded.metadata;
            let ids = metadata["schemas"]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(|schema| schema["schema-id"].as_i64());
            definition["schema-id"] = (ids.max().unwrap_or(0) + 1).into();
            let requirements = json!([
                {"type": "assert-table-uuid", "uuid": metadata["table-uuid"]},
                {"type": "assert-current-schema-id", "current-schema-id": metadata["current-schema-id"]},
                {"type": "assert-last-assigned-field-id", "last-assigned-field-id": metadata["last-column-id"]},
            ]);
            let updates = json!([{"action": "add-schema", "schema": definition, "last-column-id": last_id}, {"action": "set-current-schema", "schema-id": -1}]);
            if !catalog.commit(&self.name, requirements, updates).await? {
                back_off(attempt).await;
            }
        }
        Err(Error::retriable("other writers keep changing the table's schema"))
    }

    /// Appends the waiting rows.
    pub(super) async fn commit(&mut self, catalog: &mut Catalog) -> Result<()> {
        for attempt in 0..CONFLICTS_MAX {
            if self.rows.is_empty() {
                return Ok(());
            }
            self.reload(catalog).await?;
            if self.rows.is_empty() {
                return Ok(());
            }
            let staged = match self.staged.take() {
                Some(staged) => staged,
                None => self.stage(catalog).await?,
            };
            let appended = self.append(&staged, catalog).await;
            self.staged = Some(staged);
            if appended? {
                for (partition, count) in self
                    .rows
                    .iter()
                    .map(|(partition, rows)| (partition.clone(), rows.len()))
                    .collect::<Vec<_>>()
                {
                    self.mark_written(partition, count);
                }
                return self.reload(catalog).await;
            }
            back_off(attempt).await;
        }
        Err(Error::retriable("other writers keep committing to the table"))
    }

    fn location(&self, folder: &str) -> String {
        let own = self.loaded.metadata["properties"][format!("write.{folder}.path")]
            .as_str()
            .map(|path| path.trim_end_matches('/').to_owned());
        own.unwrap_or_else(|| {
            format!(
                "{}/{folder}",
                self.loaded.metadata["location"].as_str().unwrap_or_default().trim_end_matches('/')
            )
        })
    }

    async fn put(&self, catalog: &Catalog, path: &str, bytes: Vec<u8>) -> Result<()> {
        let (store, name) = catalog.store(&self.loaded, path)?;
        store.put(name, bytes).await
    }

    /// Stores a data file for each partition, and their manifest.
    async fn stage(&self, catalog: &Catalog) -> Result<Stored> {
        let (mut partitions, mut files, id) = (IndexMap::<_, Vec<_>>::new(), Vec::new(), random_name());
        for row in self.rows.values().flatten() {
            partitions.entry(self.spec.partition(&row.data.value)).or_default().push(&row.data.value);
        }
        let folder = self.location("data");
        let (store, folder_name) = catalog.store(&self.loaded, &folder)?;
        for (index, (partition, rows)) in partitions.into_iter().enumerate() {
            let (name, bytes) = (
                format!("/{id}-{index:05}.parquet"),
                parquet_file::write_rows(&self.schema, &rows, parquet_file::ColumnCodec::Snappy)
                    .map_err(|error| Error::fatal(error.to_string()))?,
            );
            files.push(DataFile {
                path: format!("{folder}{name}"),
                partition,
                rows: rows.len(),
                bytes: bytes.len(),
                bounds: self.bounds(&rows),
            });
            store.put(&format!("{folder_name}{name}"), bytes).await?;
        }
        let (path, bytes) = (
            format!("{}/{id}-m0.avro", self.location("metadata")),
            manifest::manifest(&files, &self.definition, &self.spec)?,
        );
        let length = bytes.len() as i64;
        self.put(catalog, &path, bytes).await?;
        let sum = |count: fn(&DataFile) -> usize| files.iter().map(count).sum::<usize>() as i64;
        let spec_id = self.spec.definition["spec-id"].as_i64().unwrap_or(0);
        Ok(Stored {
            path,
            length,
            spec_id,
            files: sum(|_| 1),
            rows: sum(|file| file.rows),
            data_bytes: sum(|file| file.bytes),
        })
    }

    /// The ranges of the integer, date and time columns, by which readers skip files.
    fn bounds(&self, rows: &[&Value]) -> Vec<(i64, [Vec<u8>; 2])> {
        let column = |(index, (_, field)): (usize, (_, &SchemaRef))| {
            let numbers = rows.iter().filter_map(|row| {
                match if let Value::Struct(row) = row { row.values().get(index)? } else { return None } {
                    Value::Date(days) => Some(i64::from(*days)),
                    other => other.as_i64(),
                }
            });
            let width = if field.kind == connect::data::Kind::Int32 { 4 } else { 8 };
            Some((
                field.parameters.get(FIELD_ID)?.parse().ok()?,
                [numbers.clone().min()?, numbers.max()?].map(|bound| bound.to_le_bytes()[..width].to_vec()),
            ))
        };
        self.schema.fields().iter().enumerate().filter_map(column).collect()
    }

    /// Returns false if another commit came first.
    async fn append(&self, staged: &Stored, catalog: &mut Catalog) -> Result<bool> {
        let metadata = &self.loaded.metadata;
        let parent = current(metadata, "snapshots", "snapshot-id", "current-snapshot-id");
        if parent.is_none() && metadata["current-snapshot-id"].as_i64().is_some_and(|id| id != -1) {
            return Err(Error::fatal("the table's metadata lacks its current snapshot"));
        }
        let previous = match parent {
            Some(parent) => {
                let (store, name) =
                    catalog.store(&self.loaded, parent["manifest-list"].as_str().unwrap_or_default())?;
                Some(store.get(name).await?)
            }
            None => None,
        };
        let (id, sequence) = (
            (u128::from_be_bytes(crate::common::random::random_bytes()) >> 65) as i64,
            metadata["last-sequence-number"].as_i64().unwrap_or(0) + 1,
        );
        let list = format!("{}/snap-{id}-1-{}.avro", self.location("metadata"), random_name());
        self.put(catalog, &list, manifest::list(staged, id, sequence, previous.as_deref())?).await?;

        let mut summary = json!({"operation": "append"});
        let counts = [
            ("data-files", staged.files),
            ("records", staged.rows),
            ("files-size", staged.data_bytes),
            ("delete-files", 0),
            ("position-deletes", 0),
            ("equality-deletes", 0),
        ];
        for (name, added) in counts {
            let total = format!("total-{name}");
            if let Some(before) =
                parent.map_or(Some(0), |parent| parent["summary"][&total].as_str()?.parse::<i64>().ok())
            {
                summary[total] = (before + added).to_string().into();
            }
            if added > 0 {
                summary[format!("added-{name}")] = added.to_string().into();
            }
        }
        let time =
            jiff::Timestamp::now().as_millisecond().max(metadata["last-updated-ms"].as_i64().unwrap_or(0));
        let mut snapshot = json!({"snapshot-id": id, "sequence-number": sequence, "timestamp-ms": time, "manifest-list": list, "summary": summary, "schema-id": metadata["current-schema-id"]});
        if let Some(parent) = parent {
            snapshot["parent-snapshot-id"] = parent["snapshot-id"].clone();
        }
        let mut offsets = json!({});
        for (partition, rows) in &self.rows {
            let newest = rows.iter().map(|row| row.timestamp).fold(self.written(partition)?.newest, i64::max);
            offsets[self.property(partition)] =
                format!("{}@{newest}", rows.last().map_or(0, |last| last.offset + 1)).into();
        }
        // The branch keeps its retention settings.
        let mut branch = metadata["refs"]["main"].as_object().cloned().unwrap_or_default();
        branch.extend(
            [
                ("action", "set-snapshot-ref".into()),
                ("ref-name", "main".into()),
                ("type", "branch".into()),
                ("snapshot-id", Json::from(id)),
            ]
            .map(|(name, value)| (name.to_owned(), value)),
        );
        let requirements = json!([
            {"type": "assert-table-uuid", "uuid": metadata["table-uuid"]},
            {"type": "assert-ref-snapshot-id", "ref": "main", "snapshot-id": parent.map(|parent| &parent["snapshot-id"])},
        ]);
        let updates = json!([{"action": "add-snapshot", "snapshot": snapshot}, branch, {"action": "set-properties", "updates": offsets}]);
        catalog.commit(&self.name, requirements, updates).await
    }
}

/// Waits a random time, so that tasks that collide do not do so again.
async fn back_off(attempt: u32) {
    tokio::time::sleep(Duration::from_millis(
        u64::from(crate::common::random::random_bytes()[0]) * u64::from(attempt + 1),
    ))
    .await;
}
