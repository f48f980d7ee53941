//! Lists the files of the current snapshot. A manifest never changes, so each is read once.

use std::collections::{HashMap, HashSet};
use std::sync::OnceLock;

use connect::{Error, Result};
use iceberg::metadata_columns::RESERVED_FIELD_ID_DELETE_FILE_PATH;
use iceberg::spec::{
    DataContentType, DataFile, DataFileFormat, Manifest, ManifestContentType, ManifestFile, Schema,
};

use super::plan::{Content, File, LiveFile, Partition};
use crate::iceberg::failed;
use crate::iceberg::files::Files;
use crate::iceberg::manifest::{Origin, has_readable_partitions};
use crate::iceberg::metadata::spec_by_id;
use crate::iceberg::partition_index::Bounds;
use crate::iceberg::snapshot::current_manifests;

#[derive(Default)]
pub(in crate::iceberg) struct Inventory {
    pub(super) manifests: Vec<ManifestFile>,
    by_manifest: HashMap<String, Vec<File>>,
    schema_id: i32,
    /// The column whose bounds are kept. Files that were read before any equality delete have none.
    id_column: Option<i32>,
}

impl Inventory {
    /// Lists the data files once, with the bounds of this column.
    pub(in crate::iceberg) async fn data_files(
        id_column: i32,
        schema: &Schema,
        files: &Files<'_>,
    ) -> Result<Vec<File>> {
        let mut inventory = Self { id_column: Some(id_column), ..Self::default() };
        let mut all = inventory.refresh(schema, files).await?;
        all.retain(|file| file.content == Content::Data);
        Ok(all)
    }

    /// Chooses the column whose bounds are kept. A change of column makes the next refresh read every manifest again.
    pub(in crate::iceberg) fn keep_bounds_of(&mut self, id_column: i32) {
        if self.id_column.replace(id_column) != Some(id_column) {
            self.by_manifest.clear();
        }
    }

    /// Returns the live files of the current snapshot, and reads only the manifests that are new.
    pub(in crate::iceberg) async fn refresh(
        &mut self,
        schema: &Schema,
        files: &Files<'_>,
    ) -> Result<Vec<File>> {
        let mut manifests = current_manifests(files).await?;
        // Delete manifests are read first, because an equality delete names the id column whose bounds are kept.
        manifests.sort_by_key(|listed| listed.content == ManifestContentType::Data);
        let paths: HashSet<_> = manifests.iter().map(|listed| &listed.manifest_path).collect();

        // A file that has moved to another manifest keeps the positions that were read from it.
        let loaded_deletes =
            self.by_manifest.values().flatten().filter(|file| file.positions.get().is_some());
        let loaded_deletes: HashMap<_, _> =
            loaded_deletes.map(|file| ((file.path.clone(), file.sequence), file.clone())).collect();
        self.by_manifest.retain(|path, _| paths.contains(path) && self.schema_id == schema.schema_id());
        self.schema_id = schema.schema_id();

        let mut all = Vec::new();
        for listed in &manifests {
            let path = &listed.manifest_path;
            if !self.by_manifest.contains_key(path) {
                let mut live = self.read(listed, schema, files).await.map_err(|error| error.within(path))?;
                for file in live.iter_mut().filter(|file| file.is_positions()) {
                    if let Some(known) = loaded_deletes.get(&(file.path.clone(), file.sequence)) {
                        file.clone_from(known);
                    }
                }
                self.by_manifest.insert(path.clone(), live);
                tokio::task::yield_now().await;
            }
            all.extend_from_slice(self.files_of(listed));
        }

        // A rewrite removes files by their paths.
        let mut paths = HashSet::new();
        if let Some(repeated) = all.iter().find(|file| !paths.insert(&file.path)) {
            return Err(Error::config(format!("the table lists {} twice", repeated.path)));
        }
        self.manifests = manifests;
        Ok(all)
    }

    pub(super) fn files_of(&self, listed: &ManifestFile) -> &[File] {
        &self.by_manifest[&listed.manifest_path]
    }

    /// Reads the live files of one manifest. For each, it keeps the bounds of the id column, which is the first column
    /// of an equality delete unless one was chosen before.
    async fn read(&mut self, listed: &ManifestFile, schema: &Schema, files: &Files<'_>) -> Result<Vec<File>> {
        let spec = spec_by_id(&files.table.metadata, listed.partition_spec_id, schema)?;
        let manifest = Manifest::parse_avro(&files.download(&listed.manifest_path).await?).map_err(failed)?;
        if !has_readable_partitions(&manifest, &spec, schema) {
            return Err(Error::config(
                "its partitions have older types or escaped names, so its files cannot be read",
            ));
        }

        let mut live = Vec::new();
        for entry in manifest.entries().iter().filter(|entry| entry.is_alive()) {
            let file = &entry.data_file;
            let content = match file.content_type() {
                DataContentType::Data => Content::Data,
                DataContentType::PositionDeletes => Content::Positions { target: only_target(file) },
                DataContentType::EqualityDeletes => {
                    let columns = file.equality_ids().unwrap_or_default();
                    let first =
                        columns.first().ok_or_else(|| Error::fatal("an equality delete names no column"))?;
                    self.id_column.get_or_insert(*first);
                    Content::Equality { columns, is_global: spec.is_unpartitioned() }
                }
            };
            // Bounds leave out nulls, which a delete can match too.
            let id_column = self.id_column.filter(|id| match &content {
                Content::Equality { columns, .. } => {
                    columns.contains(id) && file.null_value_counts().get(id) == Some(&0)
                }
                _ => true,
            });
            live.push(File::new(LiveFile {
                path: file.file_path().to_owned(),
                content,
                partition: Partition { spec_id: listed.partition_spec_id, values: file.partition().clone() },
                sequence: Origin::of(entry, listed)?.sequence,
                rows: file.record_count(),
                bytes: file.file_size_in_bytes(),
                ids: id_column.map_or(Bounds::Unknown, |id| Bounds::of(file, id)),
                is_parquet: file.file_format() == DataFileFormat::Parquet,
                positions: OnceLock::new(),
            }));
        }
        Ok(live)
    }
}

/// Returns the data file that a file of position deletes names, if it is known to name only one.
fn only_target(positions: &DataFile) -> Option<String> {
    match Bounds::of(positions, RESERVED_FIELD_ID_DELETE_FILE_PATH) {
        Bounds::Strings(lower, upper) if lower == upper => Some(lower),
        _ => positions.referenced_data_file(),
    }
}
