//! Builds the snapshot that replaces files with their rewritten ones.

use std::collections::HashSet;
use std::sync::Arc;

use connect::Result;
use iceberg::spec::{DataContentType, Manifest, ManifestContentType, ManifestFile, SchemaRef};
use indexmap::IndexMap;
use serde_json::Value as Json;

use super::inventory::Inventory;
use super::plan::pack;
use super::rewrite::{Added, Replacement};
use crate::iceberg::failed;
use crate::iceberg::files::Files;
use crate::iceberg::history::REWRITE_KEY;
use crate::iceberg::manifest::{self, INHERITED, Origin};
use crate::iceberg::metadata::spec_by_id;
use crate::iceberg::offsets::Offsets;
use crate::iceberg::snapshot::{Attempts, NewSnapshot};

/// The changes to the manifests of one content and partition spec.
#[derive(Default)]
struct Changes<'a> {
    added: Vec<&'a Added>,
    /// The manifests that list a removed file.
    outdated: Vec<&'a ManifestFile>,
}

/// Stores the manifests, and returns the commit's updates. The inventory is that of the current snapshot. `attempts`
/// collects the manifest lists of this commit's attempts.
pub(super) async fn prepare(
    rewrites: &[&Replacement],
    inventory: &Inventory,
    schema: &SchemaRef,
    attempts: &mut Attempts,
    files: &Files<'_>,
) -> Result<Vec<Json>> {
    let metadata = &files.table.metadata;
    let mut removed: HashSet<_> =
        rewrites.iter().flat_map(|rewrite| &rewrite.removed).map(|file| &*file.path).collect();
    let mut snapshot = NewSnapshot::new(files.table, Vec::new());

    // A manifest is outdated if it lists a removed file. The other manifests are kept as they are.
    let mut by_kind = IndexMap::<_, Changes<'_>>::new();
    for listed in &inventory.manifests {
        if inventory.files_of(listed).iter().any(|file| removed.contains(&*file.path)) {
            by_kind.entry((listed.content, listed.partition_spec_id)).or_default().outdated.push(listed);
        } else {
            snapshot.manifests.push(listed.clone());
        }
    }

    let mut operation = "replace";
    for added in rewrites.iter().flat_map(|rewrite| &rewrite.added) {
        let mut content = ManifestContentType::Data;
        if added.file.content_type() != DataContentType::Data {
            content = ManifestContentType::Deletes;
        }
        if added.sequence == INHERITED {
            // Another engine that is rewriting the same data file must notice new position deletes, or their
            // rows would return. It does not look for them in a `replace`.
            operation = "overwrite";
        }
        by_kind.entry((content, added.spec_id)).or_default().added.push(added);
    }

    // Outdated manifests are merged in runs of the target size. The first run's manifest also takes the added files.
    for ((content, spec_id), Changes { mut added, outdated }) in by_kind {
        let spec = Arc::new(spec_by_id(metadata, spec_id, schema)?);
        let mut runs =
            pack(outdated, manifest::target_bytes(metadata)? as u64, |listed| listed.manifest_length as u64);
        if runs.is_empty() {
            runs.push(Vec::new());
        }
        for run in runs {
            let mut writer = manifest::writer(content, schema, &spec, snapshot.id, files)?;
            for Added { file, sequence, .. } in added.drain(..) {
                snapshot.changes.add_file(file, schema.clone(), spec.clone());
                writer.add_file(file.clone(), *sequence).map_err(failed)?;
            }
            for listed in run {
                let old =
                    Manifest::parse_avro(&files.download(&listed.manifest_path).await?).map_err(failed)?;
                for entry in old.entries().iter().filter(|entry| entry.is_alive()) {
                    if removed.remove(entry.file_path()) {
                        let origin = Origin::of(entry, listed)?;
                        snapshot.changes.remove_file(&entry.data_file, schema.clone(), spec.clone());

                        // Despite its name, `add_delete_file` adds an entry that marks the file as removed.
                        writer
                            .add_delete_file(
                                entry.data_file.clone(),
                                origin.sequence,
                                Some(origin.file_sequence),
                            )
                            .map_err(failed)?;
                    } else {
                        manifest::copy_entry(entry, listed, &mut writer)?;
                    }
                }
            }
            snapshot.manifests.insert(0, manifest::store(writer, files).await?);
        }
    }

    assert!(removed.is_empty(), "a valid rewrite removes only files of the current snapshot");

    // A connector whose own snapshots have expired finds its offsets here after a rollback.
    let mut summary: Vec<_> = Offsets::of_all_connectors(files.table)?.iter().map(Offsets::summary).collect();
    summary.push((REWRITE_KEY.to_owned(), "true".to_owned()));
    snapshot.finish(operation, summary, attempts, files).await
}
