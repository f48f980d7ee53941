//! Expires snapshots, and deletes the files that only they had.
//!
//! The commit that removes snapshots also names their manifest lists in the table property
//! `ottla.upkeep.expired`. Files are deleted only on that evidence, by whichever task finds it, so neither a
//! kill nor a commit with an unknown outcome deletes too much or too little.

use std::collections::HashSet;
use std::time::Instant;

use connect::{Error, Result};
use iceberg::spec::Manifest;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::{Activity, Progress, Target, now_ms, retention, settings};
use crate::iceberg::catalog::{CONFLICTS_MAX, Loaded, SETTLE_TIME, back_off};
use crate::iceberg::failed;
use crate::iceberg::files::Files;
use crate::iceberg::history::Snapshot;
use crate::iceberg::metadata::property;
use crate::iceberg::snapshot::{parse_list, unchanged};

const PROPERTY: &str = "ottla.upkeep.expired";
/// The fewest snapshots that are worth a commit while the table is written to.
const BATCH_MIN: usize = 10;
/// The most snapshots that one commit expires, which limits the size of [`PROPERTY`].
const BATCH_MAX: usize = 500;
/// How often the deletion of a batch's files is repeated after an error that may pass.
const DELETION_RETRIES: u32 = 5;
/// After so many refused deletes in a row, the rest of the batch is not tried.
const REFUSALS_MAX: u32 = 10;

#[derive(Serialize, Deserialize, PartialEq)]
struct Expired {
    /// The highest sequence number of the snapshots.
    sequence: i64,
    lists: Vec<String>,
}

impl Expired {
    fn read(table: &Loaded) -> Result<Option<Self>> {
        let Some(text) = table.metadata["properties"][PROPERTY].as_str() else { return Ok(None) };
        serde_json::from_str(text)
            .map_err(|_| Error::fatal(format!("the table property {PROPERTY} is malformed")))
    }
}

#[derive(Default)]
pub(super) struct Expiry {
    /// The value of [`PROPERTY`], and when it was first seen. Files are deleted only after [`SETTLE_TIME`], because
    /// not every catalog keeps a commit that it shows.
    watched: Option<(Expired, Instant)>,
    /// The attempts to delete files that have failed since the store last accepted a batch of deletes.
    failed_deletions: u32,
}

impl Expiry {
    /// Takes the next step: expires snapshots, waits for that commit to settle, or deletes their files. `now` is when
    /// `table` was loaded, and `activity` tells how recently rows were written to it.
    pub(super) async fn run(
        &mut self,
        target: &mut Target,
        table: &Loaded,
        activity: Activity,
        now: Instant,
    ) -> Result<Progress> {
        if !allows_expiry(table)?
            || settings::leaves_expiry_to_catalog(&table.metadata, &target.catalog.config)
        {
            return Ok(Progress::Done);
        }

        // Without the property, no files await deletion, so the next snapshots can expire.
        let Some(expired) = Expired::read(table)? else {
            self.watched = None;
            if updates(table, activity).await?.is_empty() {
                return Ok(Progress::Done);
            }
            return commit(target, None, activity).await;
        };

        // `watched` is the property's value with the time when it was first seen. Files are deleted only after
        // `SETTLE_TIME`, because not every catalog keeps a commit that it shows.
        match &self.watched {
            Some((watched, since)) if *watched == expired => {
                if now < *since + SETTLE_TIME {
                    return Ok(Progress::Unfinished);
                }
                // The table is loaded again, because a long compaction may have run since it was loaded.
                let table = target.load().await?;
                if allows_expiry(&table)? && Expired::read(&table)?.as_ref() == Some(&expired) {
                    let files = Files::new(&target.catalog, &table);
                    let unreachable = unreachable_files(&expired, &files).await?;
                    self.delete_all(&unreachable, target, &files).await?;
                }
                commit(target, Some(expired), activity).await
            }
            _ => {
                self.watched = Some((expired, now));
                Ok(Progress::Unfinished)
            }
        }
    }

    /// Deletes files. Those that the store refuses to delete are left behind, because the next snapshots must expire
    /// nonetheless.
    async fn delete_all(&mut self, paths: &[String], target: &Target, files: &Files<'_>) -> Result<()> {
        let mut refusals = 0;
        for path in paths {
            match delete(path, files).await {
                Ok(()) => refusals = 0,
                // A refusal can look like an outage, so retriable errors are retried only a few times.
                Err(error) if error.is_retriable() && self.failed_deletions < DELETION_RETRIES => {
                    self.failed_deletions += 1;
                    return Err(error);
                }
                Err(error) => {
                    target.warn("expiry", &error.within("the files of expired snapshots stay in the store"));
                    refusals += 1;
                }
            }
            if refusals == REFUSALS_MAX {
                return Ok(());
            }
        }
        if refusals == 0 {
            self.failed_deletions = 0;
        }
        Ok(())
    }
}

/// Deletes the files that have left the metadata log. The table's property asks the catalog for this, but some only
/// shorten the log.
pub(super) async fn delete_metadata_files(earlier_log: &Json, files: &Files<'_>) -> Result<()> {
    let metadata = &files.table.metadata;
    if !allows_expiry(files.table)? || !property(metadata, retention::DELETES_METADATA, false)? {
        return Ok(());
    }
    for path in retention::expired_metadata(earlier_log, &metadata["metadata-log"]) {
        if path != files.table.metadata_location {
            delete(path, files).await?;
        }
    }
    Ok(())
}

/// Returns whether the table allows its files to be deleted. A table that shares its files with others, as in Nessie,
/// forbids that.
fn allows_expiry(table: &Loaded) -> Result<bool> {
    property(&table.metadata, "gc.enabled", true)
}

/// Returns the updates that expire the next snapshots, or else remove the property.
async fn updates(table: &Loaded, activity: Activity) -> Result<Vec<Json>> {
    let mut snapshots = retention::expired(&table.metadata, &table.history.links, now_ms())?;
    snapshots.truncate(BATCH_MAX);
    let is_due = snapshots.len() >= BATCH_MIN || activity == Activity::Idle;
    let Some(newest) = snapshots.last().filter(|_| is_due) else {
        let removal =
            Expired::read(table)?.map(|_| json!({"action": "remove-properties", "removals": [PROPERTY]}));
        return Ok(removal.into_iter().collect());
    };

    let ids: Vec<_> = snapshots.iter().map(|link| link.id).collect();
    assert!(
        table.history.current_id().is_none_or(|id| !ids.contains(&id)),
        "the current snapshot never expires"
    );
    let lists = table.history.read(&snapshots, Snapshot::into_written_lists).await?;
    let expired = Expired { sequence: newest.sequence, lists: lists.concat() };

    // Iceberg's Java library before 1.9 accepts only one id in each update.
    let removals = ids.iter().map(|id| json!({"action": "remove-snapshots", "snapshot-ids": [id]}));
    Ok(removals
        .chain([json!({"action": "set-properties", "updates": {PROPERTY: json!(expired).to_string()}})])
        .collect())
}

/// Commits the next expiry, or else the removal of [`PROPERTY`]. `finished` is the expiry whose files have been
/// deleted.
async fn commit(target: &mut Target, finished: Option<Expired>, activity: Activity) -> Result<Progress> {
    for attempt in 0..CONFLICTS_MAX {
        let turn = target.catalog.turn(&target.name).await;
        let table = target.load().await?;
        let updates = updates(&table, activity).await?;
        if updates.is_empty() || !allows_expiry(&table)? || Expired::read(&table)? != finished {
            return Ok(Progress::Unfinished);
        }

        let mut requirements = unchanged(&table);
        for (name, reference) in retention::other_refs(&table.metadata) {
            let id = &reference["snapshot-id"];
            requirements.push(json!({"type": "assert-ref-snapshot-id", "ref": name, "snapshot-id": id}));
        }
        if target.catalog.commit_in(turn, &target.name, requirements.into(), updates.into()).await? {
            return Ok(Progress::Unfinished);
        }
        back_off(attempt).await;
    }
    Err(Error::retriable("other writers keep committing to the table"))
}

/// Returns the files that only the expired snapshots had, in the order in which to delete them. A missing file of an
/// expired snapshot was deleted by an earlier attempt, but the files of retained snapshots must be readable.
async fn unreachable_files(expired: &Expired, files: &Files<'_>) -> Result<Vec<String>> {
    let history = &files.table.history;

    // The roots are the retained snapshots that have to be searched for files that the expired ones also had.
    let roots = retention::roots(&history.links, expired.sequence);
    let retained_lists = history.read(&roots, |snapshot| snapshot.manifest_list).await?;
    let mut retained_manifests = HashSet::new();
    for list in &retained_lists {
        retained_manifests.extend(manifest_paths(&files.download(list).await?)?);
    }

    let lists: Vec<_> = expired.lists.iter().filter(|list| !retained_lists.contains(list)).collect();
    let mut manifests = HashSet::new();
    for list in &lists {
        if let Some(bytes) = files.download_if_exists(list).await? {
            manifests.extend(manifest_paths(&bytes)?);
        }
    }
    manifests.retain(|manifest| !retained_manifests.contains(manifest));

    let mut contents = HashSet::new();
    for manifest in &manifests {
        if let Some(bytes) = files.download_if_exists(manifest).await? {
            contents.extend(live_paths(&bytes)?);
        }
    }

    // A data or delete file may have moved to a retained manifest, and must then stay.
    for manifest in &retained_manifests {
        if contents.is_empty() {
            break;
        }
        for path in live_paths(&files.download(manifest).await?)? {
            contents.remove(&path);
        }
    }

    // A file is deleted before the files that name it, so that a later attempt still finds what is left.
    Ok(contents.into_iter().chain(manifests).chain(lists.into_iter().cloned()).collect())
}

async fn delete(path: &str, files: &Files<'_>) -> Result<()> {
    if retention::is_owned(&files.table.metadata, path) {
        files.delete(path).await?;
    }
    // A delete in a local directory never yields, and the sink task runs on this thread too.
    tokio::task::yield_now().await;
    Ok(())
}

fn manifest_paths(list: &[u8]) -> Result<Vec<String>> {
    Ok(parse_list(list)?.into_iter().map(|manifest| manifest.manifest_path).collect())
}

fn live_paths(manifest: &[u8]) -> Result<Vec<String>> {
    let manifest = Manifest::parse_avro(manifest).map_err(failed)?;
    Ok(manifest
        .entries()
        .iter()
        .filter(|entry| entry.is_alive())
        .map(|entry| entry.file_path().to_owned())
        .collect())
}
