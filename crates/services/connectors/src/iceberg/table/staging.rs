//! Stores the files of a table's waiting changes: their rows, and the deletes of the rows that they replace.

use connect::{Config, ErrorKind, Release, Result, Value};
use iceberg::spec::{DataContentType, ManifestContentType, PartitionSpec};
use indexmap::IndexMap;
use serde_json::Value as Json;

use super::{Change, Table};
use crate::iceberg::catalog::Catalog;
use crate::iceberg::changes::IdColumns;
use crate::iceberg::data_files::{self, partitioned};
use crate::iceberg::files::Files;
use crate::iceberg::manifest::NewFiles;
use crate::iceberg::metadata::{Layout, elements, typed_spec};
use crate::iceberg::offsets::Offsets;
use crate::iceberg::partition_index::PartitionIndex;
use crate::iceberg::snapshot::{self, Attempts};
use crate::iceberg::unchanged_values::IncompleteRows;

pub(in crate::iceberg) const DELETE_MODE: &str = "iceberg.tables.delete-mode";
pub(in crate::iceberg) const GLOBAL_DELETES: &str = "iceberg.tables.global-deletes-enabled";

pub(super) fn deletes_by_position(config: &Config) -> bool {
    let is_global = config.boolean(GLOBAL_DELETES);
    let Some(mode) = config.optional(DELETE_MODE) else {
        return config.created_by() >= Release::V1_2 && !is_global;
    };
    let is_by_position = mode.eq_ignore_ascii_case("position");
    if is_by_position && is_global {
        config.warnings().warn(GLOBAL_DELETES, "it has no effect on position deletes");
    }
    is_by_position
}

impl Table {
    /// Forgets the staged files and the search for replaced rows, because the waiting changes are no longer the same.
    pub(super) fn unstage(&mut self) {
        self.staged.clear();
        if let Some(replaced) = &mut self.replaced {
            replaced.forget();
        }
    }

    /// Whether staged files stay valid when another writer commits. Position deletes do not matter here: they are not
    /// staged, but stored anew for each attempt.
    pub(super) fn can_stage_early(&self) -> bool {
        self.replaced.is_some() || self.ids_determine_partition()
    }

    /// Returns the updates of one attempt to commit.
    pub(super) async fn prepare_snapshot(
        &self,
        offsets: &Offsets,
        attempts: &mut Attempts,
        catalog: &Catalog,
    ) -> Result<Vec<Json>> {
        let files = Files::new(catalog, &self.loaded);
        let deletes = match &self.replaced {
            Some(replaced) => replaced.store(&self.layout.schema, &files).await?,
            None => Vec::new(),
        };
        snapshot::prepare(&Vec::from_iter(deletes.iter().chain(&self.staged)), offsets, attempts, &files)
            .await
    }

    /// Searches the table for the rows that the waiting changes replace. Falls back to equality deletes if another
    /// writer's files cannot be searched.
    async fn find_replaced_rows(&mut self, catalog: &Catalog) -> Result<()> {
        let (Some(replaced), Some(columns)) = (&mut self.replaced, &self.id_columns) else { return Ok(()) };
        let ids = Vec::from_iter(
            self.waiting.values().flat_map(|waiting| &waiting.changes).map(|change| &change.id),
        );
        let files = Files::new(catalog, &self.loaded);
        match Box::pin(replaced.search(&ids, &columns.schema, &self.layout.schema, &files)).await {
            Err(error) if error.kind() == ErrorKind::Config => {
                self.warnings.warn(
                    &format!("the deletes of {}", self.name),
                    format_args!("they are equality deletes, which some readers refuse, because its rows cannot be searched: {error}"),
                );
                self.replaced = None;
                self.unstage();
                Ok(())
            }
            searched => searched.map_err(|error| error.within("cannot find the replaced rows")),
        }
    }

    /// Reloads the table, and stores the files of the changes that the table lacks, unless an earlier attempt has
    /// stored them.
    pub(super) async fn reload_and_stage(&mut self, catalog: &mut Catalog) -> Result<Offsets> {
        let mut offsets = self.reload(catalog).await?;
        if self.waiting.is_empty() {
            return Ok(offsets);
        }

        offsets.keep_key_columns(self.id_columns.as_ref().and_then(IdColumns::chosen_by_key))?;
        offsets.has_other_keys |= self.id_columns.as_mut().is_some_and(|ids| *ids.has_other_keys.get_mut());

        self.find_replaced_rows(catalog).await?;
        if self.staged.is_empty() && !self.lacks_global_spec()? {
            let mut index = std::mem::take(&mut self.partition_index);
            self.staged =
                self.stage(self.delete_spec()?, &mut index, &Files::new(catalog, &self.loaded)).await?;
            self.partition_index = index;
        }
        Ok(offsets)
    }

    /// Whether global equality deletes are asked for, but the table has no partition spec without fields yet.
    pub(super) fn lacks_global_spec(&self) -> Result<bool> {
        Ok(self.replaced.is_none() && self.has_global_deletes && self.delete_spec()?.is_none())
    }

    /// Whether an id determines the partition of every row that the table has.
    fn ids_determine_partition(&self) -> bool {
        self.id_columns.as_ref().is_none_or(|ids| {
            elements(&self.loaded.metadata["partition-specs"]).count() == 1
                && self
                    .layout
                    .spec
                    .fields()
                    .iter()
                    .all(|field| ids.schema.field_by_id(field.source_id).is_some())
        })
    }

    /// Returns the spec in which an id needs only one equality delete, if there is one. A delete applies only to its own partition, unless its spec has no fields.
    fn delete_spec(&self) -> Result<Option<PartitionSpec>> {
        if self.ids_determine_partition() {
            return Ok(Some(self.layout.spec.clone()));
        }
        elements(&self.loaded.metadata["partition-specs"])
            .find(|spec| self.has_global_deletes && elements(&spec["fields"]).next().is_none())
            .map(|spec| typed_spec(spec, &self.layout.schema))
            .transpose()
    }

    /// Returns the rows that have placeholders, with the values that the placeholders stand for. `last` has the last
    /// change of each id.
    async fn completed_rows(&self, last: &[&Change], store: &Files<'_>) -> Result<Vec<Value>> {
        let mut rows = IncompleteRows::default();
        for change in last.iter().filter(|change| !change.unchanged.is_empty()) {
            rows.insert(&change.id, &change.row, &change.unchanged);
        }
        let Some(ids) = self.id_columns.as_ref().filter(|_| !rows.is_empty()) else { return Ok(Vec::new()) };

        let mut changes: Vec<_> = self.changes().collect();
        changes.sort_by_key(|change| change.arrival);
        for change in changes.into_iter().rev() {
            rows.fill_from_change(&change.id, &change.row, &change.unchanged);
        }
        let filled = Box::pin(rows.fill_from_table(ids, &self.layout, store)).await;
        filled.map_err(|error| error.within("cannot read the unchanged values of updated rows"))?;
        rows.finish(&self.name, &self.layout, store)
    }

    /// Stores the files of the waiting changes. Deletes apply only to earlier commits, so only the last change of each
    /// id is written.
    ///
    /// `delete_spec` is the partition spec of the equality deletes. Without it, `index` finds the partitions that may
    /// have each id.
    async fn stage(
        &self,
        delete_spec: Option<PartitionSpec>,
        index: &mut PartitionIndex,
        store: &Files<'_>,
    ) -> Result<Vec<NewFiles>> {
        let (Layout { schema, spec, .. }, mut staged) = (&self.layout, Vec::new());
        let mut changes: Vec<_> = self.changes().collect();
        if let Some(columns) = &self.id_columns {
            // The changes are buffered for each Kafka partition, so they are put back in their order of arrival, in
            // which the last change of an id wins.
            changes.sort_by_key(|change| change.arrival);
            let last_by_id: IndexMap<_, _> = changes.into_iter().map(|change| (&change.id, change)).collect();
            let ids: Vec<_>;
            (ids, changes) = last_by_id.into_iter().unzip();

            // `replaced` is set if rows are deleted by position. Those deletes are stored anew for each attempt to
            // commit.
            let deletes = match delete_spec {
                _ if self.replaced.is_some() => Vec::new(),
                Some(spec) => vec![(spec.clone(), partitioned(&columns.schema, &spec, &ids)?)],
                None => index.locate(&ids, columns.schema.as_struct().fields()[0].id, schema, store).await?,
            };
            for (spec, ids) in deletes {
                if ids.is_empty() {
                    continue;
                }
                let files =
                    data_files::write(DataContentType::EqualityDeletes, &columns.schema, &spec, ids, store)
                        .await?;
                staged.push(NewFiles {
                    content: ManifestContentType::Deletes,
                    schema: schema.clone(),
                    spec,
                    files,
                });
            }
        }

        // A change with `unchanged` columns has placeholders for large values, which `completed_rows` restores. The
        // row of a delete is null. `arrays` are appended rows that are in Arrow batches already.
        let completed = self.completed_rows(&changes, store).await?;
        let complete = changes.iter().filter(|change| change.unchanged.is_empty()).map(|change| &change.row);
        let rows: Vec<_> = complete.filter(|row| !row.is_null()).chain(&completed).collect();
        let arrays = Vec::from_iter(self.waiting.values().flat_map(|waiting| &waiting.arrays));
        if !rows.is_empty() || !arrays.is_empty() {
            let files = if arrays.is_empty() {
                data_files::write(
                    DataContentType::Data,
                    schema,
                    spec,
                    partitioned(schema, spec, &rows)?,
                    store,
                )
                .await?
            } else {
                data_files::write_unpartitioned(&arrays, &rows, schema, spec, store).await?
            };
            staged.push(NewFiles {
                content: ManifestContentType::Data,
                schema: schema.clone(),
                spec: spec.clone(),
                files,
            });
        }
        Ok(staged)
    }
}
