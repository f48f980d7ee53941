//! Finds the rows that waiting changes replace, so that their commit deletes them by position.
//!
//! A data file never changes, so it is searched once for a commit. A retry searches only the files that were added meanwhile.
//!
//! Invariant: no row is deleted twice, because some readers count a table's rows as its records less its position deletes. The tests
//! check that after every commit.

use std::collections::HashMap;
use std::sync::Arc;

use connect::{Result, Value};
use futures_util::future::try_join_all;
use iceberg::arrow::schema_to_arrow_schema;
use iceberg::spec::{ManifestContentType, NestedField, Schema, SchemaRef};
use indexmap::IndexMap;
use roaring::RoaringTreemap;

use super::data_files::BATCH_ROWS;
use super::failed;
use super::files::Files;
use super::ids::{self, IdSet};
use super::manifest::NewFiles;
use super::metadata::spec_by_id;
use super::partition_index::SortedValues;
use super::positions::{self, Positions};
use super::upkeep::{Content, File, Inventory, Partition, Reader};
use crate::common::arrays;

/// The files that are read at once, to hide the store's latency.
const CONCURRENT_FILES: usize = 4;

#[derive(Default)]
pub(super) struct ReplacedRows {
    inventory: Inventory,
    search: Option<Search>,
}

/// The search for one set of waiting changes.
struct Search {
    /// The id columns. All are declared optional, because a data file may be older than one of the columns.
    schema: Schema,
    ids: IdSet,
    first_column: SortedValues,
    /// The rows with these ids in each data file that has been searched, whether or not they are deleted.
    matches: HashMap<String, RoaringTreemap>,
    /// The matching rows that the last searched snapshot had not deleted yet.
    live: IndexMap<Partition, Positions>,
}

impl Search {
    fn new(ids: &[&Value], columns: &Schema) -> Result<Self> {
        let fields = columns.as_struct().fields().iter();
        let fields = fields.map(|field| Arc::new(NestedField { required: false, ..(**field).clone() }));
        let schema = Schema::builder().with_fields(fields).build().map_err(failed)?;
        let arrow = Arc::new(schema_to_arrow_schema(&schema).map_err(failed)?);

        let mut encoded = IdSet::default();
        encoded.reserve(ids.len());
        for ids in ids.chunks(BATCH_ROWS) {
            ids::for_each(arrays::batch(&arrow, ids)?.columns(), |_, id| {
                encoded.insert(id.into());
            })?;
        }
        Ok(Self {
            schema,
            ids: encoded,
            first_column: SortedValues::of_ids(ids),
            matches: HashMap::new(),
            live: IndexMap::new(),
        })
    }

    /// Returns the path of a data file, and the positions of its rows that have one of the ids.
    async fn read(&self, data: &File, table: &Schema, files: &Files<'_>) -> Result<(String, RoaringTreemap)> {
        let mut matches = RoaringTreemap::new();
        let mut reader = Reader::open_data(data, &self.schema, table, files).await?;
        while let Some((first, batch)) = reader.next().await? {
            ids::for_each(batch.columns(), |row, id| {
                if self.ids.contains(id) {
                    matches.insert((first + row) as u64);
                }
            })?;
        }
        Ok((data.path.clone(), matches))
    }
}

impl ReplacedRows {
    /// Discards the search, because the set of waiting changes is no longer the one that was searched for.
    pub(super) fn forget(&mut self) {
        self.search = None;
    }

    /// Finds the rows with these ids in the current snapshot. `columns` is the schema of the id columns, and `table`
    /// that of the whole table. An error of the kind `Config` means that the table's files are unsuitable.
    pub(super) async fn search(
        &mut self,
        ids: &[&Value],
        columns: &Schema,
        table: &Schema,
        files: &Files<'_>,
    ) -> Result<()> {
        let search = match &mut self.search {
            Some(search) => search,
            none => none.insert(Search::new(ids, columns)?),
        };

        // The bounds of the first id column rule out the data files that cannot have any of the ids.
        self.inventory.keep_bounds_of(columns.as_struct().fields()[0].id);
        let mut data = self.inventory.refresh(table, files).await?;
        let deletes = Vec::from_iter(data.extract_if(.., |file| file.is_positions()));
        data.retain(|file| file.content == Content::Data && file.ids.may_contain_any(&search.first_column));

        let unsearched = Vec::from_iter(data.iter().filter(|file| !search.matches.contains_key(&file.path)));
        for group in unsearched.chunks(CONCURRENT_FILES) {
            let reads = Vec::from_iter(group.iter().map(|file| search.read(file, table, files)));
            let found = try_join_all(reads).await?;
            search.matches.extend(found);
        }

        // Rows that are deleted already are left out, so that no row is deleted twice.
        search.live.clear();
        for file in &data {
            let mut rows = search.matches[&file.path].clone();
            for delete in &deletes {
                if !rows.is_empty()
                    && delete.applies_to(file)
                    && let Some(deleted) = positions::load(delete, files).await?.get(&file.path)
                {
                    rows -= deleted;
                }
            }
            if !rows.is_empty() {
                search.live.entry(file.partition.clone()).or_default().insert(file.path.clone(), rows);
            }
        }
        Ok(())
    }

    /// Stores the deletes of the last search, in one file for each partition. The deletes are right only for the
    /// snapshot that was searched.
    pub(super) async fn store(&self, schema: &SchemaRef, files: &Files<'_>) -> Result<Vec<NewFiles>> {
        let mut by_spec = IndexMap::<_, Vec<_>>::new();
        for (partition, rows) in self.search.as_ref().map(|search| &search.live).into_iter().flatten() {
            by_spec
                .entry(partition.spec_id)
                .or_default()
                .extend(positions::write(rows, partition, files).await?);
        }

        let new = |(spec_id, stored)| {
            let spec = spec_by_id(&files.table.metadata, spec_id, schema)?;
            Ok(NewFiles {
                content: ManifestContentType::Deletes,
                schema: schema.clone(),
                spec,
                files: stored,
            })
        };
        by_spec.into_iter().map(new).collect()
    }
}
