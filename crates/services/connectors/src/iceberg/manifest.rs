//! Writes and merges manifests.

use connect::{Error, Result};
use iceberg::spec::{
    DataFile, Manifest, ManifestContentType, ManifestEntry, ManifestFile, ManifestStatus, ManifestWriter,
    ManifestWriterBuilder, PartitionSpec, Schema, SchemaRef,
};

use super::failed;
use super::files::{Files, random_name};
use super::metadata::{is_avro_name, property};

/// The sequence number that lets a manifest entry inherit the sequence number of its snapshot.
pub(super) const INHERITED: i64 = -1;

/// Stored files that a commit adds in one manifest.
pub(super) struct NewFiles {
    pub(super) content: ManifestContentType,
    pub(super) schema: SchemaRef,
    pub(super) spec: PartitionSpec,
    pub(super) files: Vec<DataFile>,
}

impl NewFiles {
    /// Writes a manifest of these files, and adds it to `list`. The new manifest absorbs the newest manifests of its
    /// kind once there are as many as the table's properties allow.
    pub(super) async fn add_to(
        &self,
        list: &mut Vec<ManifestFile>,
        snapshot: i64,
        files: &Files<'_>,
    ) -> Result<()> {
        let mut writer = writer(self.content, &self.schema, &self.spec, snapshot, files)?;
        for file in &self.files {
            writer.add_file(file.clone(), INHERITED).map_err(failed)?;
        }

        // The indexes are visited in descending order, so that a removal does not shift the remaining ones.
        for index in self.mergeable(list, &files.table.metadata)?.into_iter().rev() {
            let path = &list[index].manifest_path;
            match Manifest::parse_avro(&files.download(path).await?) {
                Ok(manifest) if has_readable_partitions(&manifest, &self.spec, &self.schema) => {
                    let listed = list.remove(index);
                    for entry in manifest.entries().iter().filter(|entry| entry.is_alive()) {
                        copy_entry(entry, &listed, &mut writer)?;
                    }
                }
                Ok(_) => {}
                Err(error) => tracing::warn!("{path} is not merged: {}", error.message()),
            }
        }

        list.insert(0, store(writer, files).await?);
        Ok(())
    }

    /// Returns the indexes in `list` of the manifests to merge into the new one, or none if no merge is due.
    fn mergeable(&self, list: &[ManifestFile], metadata: &serde_json::Value) -> Result<Vec<usize>> {
        let mut room = target_bytes(metadata)?;
        let is_alike = |other: &ManifestFile| {
            (other.content, other.partition_spec_id) == (self.content, self.spec.spec_id())
                && other.key_metadata.is_none()
        };
        let fits = |index: &usize| {
            room = room.saturating_sub(list[*index].manifest_length);
            room >= 0
        };
        let indexes: Vec<_> =
            (0..list.len()).filter(|index| is_alike(&list[*index])).take_while(fits).collect();

        let is_due = indexes.len() + 1 >= property(metadata, "commit.manifest.min-count-to-merge", 100)?;
        Ok(if is_due && property(metadata, "commit.manifest-merge.enabled", true)? {
            indexes
        } else {
            Vec::new()
        })
    }
}

/// Returns whether the partition values in a manifest can be read under `spec` and `schema`. The values have another
/// type after a source column was widened. The reader also finds them by name, and returns null for a name that
/// another writer has escaped.
pub(super) fn has_readable_partitions(manifest: &Manifest, spec: &PartitionSpec, schema: &Schema) -> bool {
    manifest.metadata().partition_spec().fields().iter().all(|field| is_avro_name(&field.name))
        && spec.partition_type(manifest.metadata().schema()).ok() == spec.partition_type(schema).ok()
}

/// Returns the target size of a manifest. The default is a quarter of Iceberg's, because a manifest takes many times
/// its size in memory.
pub(super) fn target_bytes(metadata: &serde_json::Value) -> Result<i64> {
    property(metadata, "commit.manifest.target-size-bytes", 2 << 20)
}

pub(super) fn writer(
    content: ManifestContentType,
    schema: &SchemaRef,
    spec: &PartitionSpec,
    snapshot: i64,
    files: &Files<'_>,
) -> Result<ManifestWriter> {
    let output = files.create("metadata", &format!("{}-m0.avro", random_name()))?;
    let builder = ManifestWriterBuilder::new(output, Some(snapshot), schema.clone(), spec.clone());
    Ok(match content {
        ManifestContentType::Data => builder.build_v2_data(),
        ManifestContentType::Deletes => builder.build_v2_deletes(),
    })
}

pub(super) async fn store(writer: ManifestWriter, files: &Files<'_>) -> Result<ManifestFile> {
    let manifest = writer.write_manifest_file().await.map_err(failed)?;
    files.upload(&manifest.manifest_path).await?;
    Ok(manifest)
}

/// The snapshot and sequence numbers with which a file was added. A new entry inherits them from its manifest.
pub(super) struct Origin {
    snapshot: i64,
    /// The data sequence number, which decides which deletes apply to which rows.
    pub(super) sequence: i64,
    pub(super) file_sequence: i64,
}

impl Origin {
    pub(super) fn of(entry: &ManifestEntry, listed: &ManifestFile) -> Result<Self> {
        let inherits = entry.status() == ManifestStatus::Added || listed.sequence_number == 0;
        let inherited = inherits.then_some(listed.sequence_number);
        let sequence = entry.sequence_number.or(inherited).ok_or_else(|| {
            Error::fatal(format!("{} has an entry without a sequence number", listed.manifest_path))
        })?;
        Ok(Self {
            snapshot: entry.snapshot_id.unwrap_or(listed.added_snapshot_id),
            sequence,
            file_sequence: entry.file_sequence_number.or(inherited).unwrap_or(sequence),
        })
    }
}

/// Copies an entry of the manifest `listed` into a new manifest, with its original snapshot and sequence numbers.
pub(super) fn copy_entry(
    entry: &ManifestEntry,
    listed: &ManifestFile,
    writer: &mut ManifestWriter,
) -> Result<()> {
    let Origin { snapshot, sequence, file_sequence } = Origin::of(entry, listed)?;
    writer.add_existing_file(entry.data_file.clone(), snapshot, sequence, Some(file_sequence)).map_err(failed)
}
