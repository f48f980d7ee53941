//! Writes and merges manifests.

use connect::{Error, Result};
use iceberg::spec::{
    DataFile, Manifest, ManifestContentType, ManifestFile, ManifestWriter, ManifestWriterBuilder,
    PartitionSpec, Schema, SchemaRef,
};

use super::data_files::{Files, random_name};
use super::failed;
use super::metadata::{is_avro_name, property};

/// Lets an entry inherit the sequence number of its snapshot.
const INHERITED: i64 = -1;

/// Stored files that a commit adds in one manifest.
pub(super) struct NewFiles {
    pub(super) content: ManifestContentType,
    pub(super) schema: SchemaRef,
    pub(super) spec: PartitionSpec,
    pub(super) files: Vec<DataFile>,
}

impl NewFiles {
    /// Adds their manifest to the list. It takes in the newest manifests of its kind once there are as many as the table's properties allow.
    pub(super) async fn add_to(
        &self,
        list: &mut Vec<ManifestFile>,
        snapshot: i64,
        store: &Files<'_>,
    ) -> Result<()> {
        let output = store.create("metadata", &format!("{}-m0.avro", random_name()))?;
        let builder =
            ManifestWriterBuilder::new(output, Some(snapshot), self.schema.clone(), self.spec.clone());
        let mut writer = if self.content == ManifestContentType::Data {
            builder.build_v2_data()
        } else {
            builder.build_v2_deletes()
        };
        for file in &self.files {
            writer.add_file(file.clone(), INHERITED).map_err(failed)?;
        }
        for index in self.mergeable(list, &store.table.metadata)?.into_iter().rev() {
            let path = &list[index].manifest_path;
            match Manifest::parse_avro(&store.download(path).await?) {
                Ok(manifest) if has_readable_partitions(&manifest, &self.spec, &self.schema) => {
                    copy_entries(&manifest, &list.remove(index), &mut writer)?
                }
                Ok(_) => {}
                Err(error) => tracing::warn!("{path} is not merged: {}", error.message()),
            }
        }
        let manifest = writer.write_manifest_file().await.map_err(failed)?;
        store.upload(&manifest.manifest_path).await?;
        list.insert(0, manifest);
        Ok(())
    }

    fn mergeable(&self, list: &[ManifestFile], metadata: &serde_json::Value) -> Result<Vec<usize>> {
        let mut room = property(metadata, "commit.manifest.target-size-bytes", 8_i64 << 20)?;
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

/// Their type differs after a source column was widened. The reader finds partition values by name, and returns null for a name that
/// another writer has escaped.
pub(super) fn has_readable_partitions(manifest: &Manifest, spec: &PartitionSpec, schema: &Schema) -> bool {
    manifest.metadata().partition_spec().fields().iter().all(|field| is_avro_name(&field.name))
        && spec.partition_type(manifest.metadata().schema()).ok() == spec.partition_type(schema).ok()
}

/// The entries keep their sequence numbers, which decide the deletes that apply to them.
fn copy_entries(manifest: &Manifest, listed: &ManifestFile, writer: &mut ManifestWriter) -> Result<()> {
    for entry in manifest.entries().iter().filter(|entry| entry.is_alive()) {
        let inherited = (entry.status() == iceberg::spec::ManifestStatus::Added
            || listed.sequence_number == 0)
            .then_some(listed.sequence_number);
        let sequence = entry.sequence_number.or(inherited).ok_or_else(|| {
            Error::fatal(format!("{} has an entry without a sequence number", listed.manifest_path))
        })?;
        let file_sequence = entry.file_sequence_number.or(inherited).or(Some(sequence));
        writer
            .add_existing_file(
                entry.data_file.clone(),
                entry.snapshot_id.unwrap_or(listed.added_snapshot_id),
                sequence,
                file_sequence,
            )
            .map_err(failed)?;
    }
    Ok(())
}
