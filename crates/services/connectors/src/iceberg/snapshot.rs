//! Builds the commit that adds a snapshot to a table's main branch.

use connect::Result;
use iceberg::spec::{
    FormatVersion, ManifestContentType, ManifestFile, ManifestList, ManifestListWriter,
    SnapshotSummaryCollector,
};
use serde_json::{Value as Json, json};

use super::data_files::{Files, random_name};
use super::failed;
use super::manifest::NewFiles;
use super::metadata::lineage;
use super::offsets::Offsets;

/// Returns the requirements that the table still has this current snapshot, which is null if it has none.
pub(super) fn unchanged(metadata: &Json, current: &Json) -> Json {
    json!([
        {"type": "assert-table-uuid", "uuid": metadata["table-uuid"]},
        {"type": "assert-ref-snapshot-id", "ref": "main", "snapshot-id": current["snapshot-id"]},
    ])
}

pub(super) async fn current_manifests(store: &Files<'_>) -> Result<Vec<ManifestFile>> {
    let Some(current) = lineage(&store.table.metadata)?.first().copied() else { return Ok(Vec::new()) };
    let bytes = store.download(current["manifest-list"].as_str().unwrap_or_default()).await?;
    Ok(ManifestList::parse_with_version(&bytes, FormatVersion::V2)
        .map_err(failed)?
        .consume_entries()
        .into_iter()
        .collect())
}

/// Stores the manifests and their list, and returns the commit's requirements and updates.
pub(super) async fn prepare(
    added: &[NewFiles],
    offsets: &Offsets,
    store: &Files<'_>,
) -> Result<(Json, Json)> {
    let metadata = &store.table.metadata;
    let parent = lineage(metadata)?.first().copied().unwrap_or(&Json::Null);
    let id = (u128::from_be_bytes(crate::common::random::random_bytes()) >> 65) as i64;
    let sequence = metadata["last-sequence-number"].as_i64().unwrap_or(0) + 1;
    let mut manifests = current_manifests(store).await?;
    for files in added {
        files.add_to(&mut manifests, id, store).await?;
    }
    let list = store.create("metadata", &format!("snap-{id}-1-{}.avro", random_name()))?;
    let mut writer = ManifestListWriter::v2(
        list.writer().await.map_err(failed)?,
        id,
        parent["snapshot-id"].as_i64(),
        sequence,
    );
    writer.add_manifests(manifests.into_iter()).map_err(failed)?;
    writer.close().await.map_err(failed)?;
    store.upload(list.location()).await?;

    let time = jiff::Timestamp::now().as_millisecond().max(metadata["last-updated-ms"].as_i64().unwrap_or(0));
    let mut snapshot = json!({
        "snapshot-id": id, "sequence-number": sequence, "timestamp-ms": time, "manifest-list": list.location(),
        "summary": summary(added, parent, offsets), "schema-id": metadata["current-schema-id"],
    });
    if !parent.is_null() {
        snapshot["parent-snapshot-id"] = parent["snapshot-id"].clone();
    }
    // The branch keeps its retention settings.
    let mut branch = metadata["refs"]["main"].as_object().cloned().unwrap_or_default();
    let fields = [
        ("action", "set-snapshot-ref".into()),
        ("ref-name", "main".into()),
        ("type", "branch".into()),
        ("snapshot-id", Json::from(id)),
    ];
    branch.extend(fields.map(|(name, value)| (name.to_owned(), value)));
    Ok((
        unchanged(metadata, parent),
        json!([{"action": "add-snapshot", "snapshot": snapshot}, branch, offsets.update(&snapshot)]),
    ))
}

fn summary(added: &[NewFiles], parent: &Json, offsets: &Offsets) -> Json {
    let mut collector = SnapshotSummaryCollector::default();
    for new in added {
        let spec = std::sync::Arc::new(new.spec.clone());
        new.files.iter().for_each(|file| collector.add_file(file, new.schema.clone(), spec.clone()));
    }
    let mut summary: Json = collector.build().into_iter().chain([offsets.summary()]).collect();
    let has = |content| added.iter().any(|new| new.content == content);
    summary["operation"] = match (has(ManifestContentType::Data), has(ManifestContentType::Deletes)) {
        (_, false) => "append",
        (true, true) => "overwrite",
        (false, true) => "delete",
    }
    .into();
    let number = |text: &Json| text.as_str()?.parse::<u64>().ok();
    for name in
        ["data-files", "records", "files-size", "delete-files", "position-deletes", "equality-deletes"]
    {
        let total = format!("total-{name}");
        if let Some(before) = if parent.is_null() { Some(0) } else { number(&parent["summary"][&total]) } {
            summary[total] = before
                .saturating_add(number(&summary[format!("added-{name}")]).unwrap_or(0))
                .to_string()
                .into();
        }
    }
    summary
}
