//! Builds the commit that adds a snapshot to a table's main branch.

use std::sync::Arc;

use connect::Result;
use iceberg::spec::{
    FormatVersion, ManifestContentType, ManifestFile, ManifestList, ManifestListWriter,
    SnapshotSummaryCollector,
};
use serde_json::{Value as Json, json};

use super::catalog::Loaded;
use super::failed;
use super::files::{Files, random_name};
use super::history::{REFUSED_KEY, Snapshot};
use super::manifest::NewFiles;
use super::offsets::Offsets;

/// Returns the requirements that the table still has the same current snapshot.
pub(super) fn unchanged(table: &Loaded) -> Vec<Json> {
    vec![
        json!({"type": "assert-table-uuid", "uuid": table.metadata["table-uuid"]}),
        json!({"type": "assert-ref-snapshot-id", "ref": "main", "snapshot-id": table.history.current_id()}),
    ]
}

pub(super) fn parse_list(bytes: &[u8]) -> Result<Vec<ManifestFile>> {
    let list = ManifestList::parse_with_version(bytes, FormatVersion::V2).map_err(failed)?;
    Ok(list.consume_entries().into_iter().collect())
}

/// Returns the manifests of the current snapshot, without those that only record removals.
pub(super) async fn current_manifests(store: &Files<'_>) -> Result<Vec<ManifestFile>> {
    let Some(current) = &store.table.history.current else { return Ok(Vec::new()) };
    let mut manifests = parse_list(&store.download(&current.manifest_list).await?)?;
    manifests.retain(|manifest| manifest.has_added_files() || manifest.has_existing_files());
    Ok(manifests)
}

/// Stores the manifests of the added files and the manifest list, and returns the commit's updates.
pub(super) async fn prepare(
    added: &[&NewFiles],
    offsets: &Offsets,
    attempts: &mut Attempts,
    store: &Files<'_>,
) -> Result<Vec<Json>> {
    let mut snapshot = NewSnapshot::new(store.table, current_manifests(store).await?);
    for new in added {
        new.add_to(&mut snapshot.manifests, snapshot.id, store).await?;
        let spec = Arc::new(new.spec.clone());
        for file in &new.files {
            snapshot.changes.add_file(file, new.schema.clone(), spec.clone());
        }
    }

    let has = |content| added.iter().any(|new| new.content == content);
    let operation = match (has(ManifestContentType::Data), has(ManifestContentType::Deletes)) {
        (_, false) => "append",
        (true, true) => "overwrite",
        (false, true) => "delete",
    };

    let stored_offsets = offsets.update(Some(snapshot.id), Some(snapshot.sequence));
    let mut updates = snapshot.finish(operation, vec![offsets.summary()], attempts, store).await?;
    updates.push(stored_offsets);
    Ok(updates)
}

/// The attempts at one commit. The snapshot that succeeds names the manifest lists of the refused attempts, so that
/// their files expire with that snapshot. Deleting those files at once would corrupt the table if a refusal were
/// false.
#[derive(Default)]
pub(super) struct Attempts {
    lists: Vec<String>,
}

/// A child of the current snapshot.
pub(super) struct NewSnapshot {
    pub(super) id: i64,
    sequence: i64,
    pub(super) manifests: Vec<ManifestFile>,
    pub(super) changes: SnapshotSummaryCollector,
}

impl NewSnapshot {
    pub(super) fn new(table: &Loaded, manifests: Vec<ManifestFile>) -> Self {
        // Each half of a version-4 UUID has fixed bits, but their XOR has none. The shift clears the sign bit.
        let (high, low) = uuid::Uuid::new_v4().as_u64_pair();
        Self {
            id: ((high ^ low) >> 1) as i64,
            sequence: table.metadata["last-sequence-number"].as_i64().unwrap_or(0) + 1,
            manifests,
            changes: SnapshotSummaryCollector::default(),
        }
    }

    /// Stores the manifest list, and returns the updates that make this snapshot current. `operation` and `entries` go
    /// into the summary. `attempts` has the manifest lists of this commit's refused attempts. The summary names them,
    /// so that their files expire with this snapshot.
    pub(super) async fn finish(
        self,
        operation: &str,
        entries: Vec<(String, String)>,
        attempts: &mut Attempts,
        store: &Files<'_>,
    ) -> Result<Vec<Json>> {
        let Loaded { metadata, history, .. } = store.table;
        let list = store.create("metadata", &format!("snap-{}-1-{}.avro", self.id, random_name()))?;
        let output = list.writer().await.map_err(failed)?;
        let mut writer = ManifestListWriter::v2(output, self.id, history.current_id(), self.sequence);
        writer.add_manifests(self.manifests.into_iter()).map_err(failed)?;
        writer.close().await.map_err(failed)?;
        store.upload(list.location()).await?;

        let mut summary: Json = self.changes.build().into_iter().chain(entries).collect();
        summary["operation"] = operation.into();
        if !attempts.lists.is_empty() {
            summary[REFUSED_KEY] = json!(attempts.lists).to_string().into();
        }
        attempts.lists.push(list.location().to_owned());
        add_totals(&mut summary, history.current.as_ref().map(Snapshot::summary));

        // A snapshot must not be older than the table's last change, even if the clocks of two writers differ.
        let time =
            jiff::Timestamp::now().as_millisecond().max(metadata["last-updated-ms"].as_i64().unwrap_or(0));
        let mut snapshot = json!({
            "snapshot-id": self.id, "sequence-number": self.sequence, "timestamp-ms": time,
            "manifest-list": list.location(), "summary": summary, "schema-id": metadata["current-schema-id"],
        });
        if let Some(parent) = history.current_id() {
            snapshot["parent-snapshot-id"] = parent.into();
        }

        // The branch keeps its retention settings.
        let mut branch = Json::from(metadata["refs"]["main"].as_object().cloned().unwrap_or_default());
        branch["action"] = "set-snapshot-ref".into();
        branch["ref-name"] = "main".into();
        branch["type"] = "branch".into();
        branch["snapshot-id"] = self.id.into();
        Ok(vec![json!({"action": "add-snapshot", "snapshot": snapshot}), branch])
    }
}

/// Adds the `total-*` counts to a summary, from its changes and the parent's totals. A total that the parent lacks
/// stays unknown.
fn add_totals(summary: &mut Json, parent: Option<Json>) {
    let number = |text: &Json| text.as_str()?.parse::<u64>().ok();
    for name in
        ["data-files", "records", "files-size", "delete-files", "position-deletes", "equality-deletes"]
    {
        let total = format!("total-{name}");
        let Some(before) = parent.as_ref().map_or(Some(0), |parent| number(&parent[&total])) else {
            continue;
        };
        let [added, deleted, removed] = ["added", "deleted", "removed"]
            .map(|change| number(&summary[format!("{change}-{name}")]).unwrap_or(0));
        summary[total] = before.saturating_add(added).saturating_sub(deleted + removed).to_string().into();
    }
}
