//! The state directory: opens a store's file if it belongs to the current topics, and deletes local state.
//!
//! Invariant: a file's entries are used only with the cluster, the topics and the key format that they came from.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::process_id::Process;
use crate::error::{BoxError, Error, Result};
use crate::store::StoreSpec;
use crate::store::disk::{Disk, is_open_elsewhere};
use crate::store::engine::Engine;

/// The directory of the global stores, beside those of the tasks.
pub(super) const GLOBAL: &str = "global";

/// How long to wait for another thread of this process to close the store of a task that it has lost.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(30);

/// What a store's entries were derived from.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Origin {
    pub(super) cluster: Option<String>,
    /// The ids of the changelog and of the task's inputs, by topic name.
    pub(super) topics: BTreeMap<String, String>,
    pub(super) key_format: String,
    /// The [`history`] of the changelog.
    #[serde(default)]
    pub(super) history: i32,
}

/// Returns a number that changes when a cluster mirror promotes or reverses a partition. The topic keeps its id, but
/// an offset may then name another record. Each promotion or reversal raises the leader epoch by at least 100,000.
#[doc(hidden)]
pub fn history(cluster: &client::Cluster, partition: &client::TopicPartition) -> i32 {
    cluster.metadata().partition(partition).map_or(0, |metadata| metadata.leader_epoch.0 / 100_000)
}

impl Origin {
    /// Says why state from `stored` does not apply here.
    fn mismatch(&self, stored: &Self) -> Option<String> {
        if self.cluster != stored.cluster {
            return Some(format!(
                "it belongs to the cluster {}",
                stored.cluster.as_deref().unwrap_or("without an id")
            ));
        }
        if self.key_format != stored.key_format {
            return Some("the store's type, windows or retention has changed".to_owned());
        }
        if self.history != stored.history {
            return Some("a mirror has reversed its changelog".to_owned());
        }
        let is_replaced =
            |(name, id): &(&String, &String)| stored.topics.get(*name).is_some_and(|old| old != *id);
        self.topics
            .iter()
            .find(is_replaced)
            .map(|(name, _)| format!("topic {name} was deleted and created again"))
    }
}

/// What was in a store's place before it was opened.
pub(super) enum Found {
    Nothing,
    /// A file of an earlier release.
    WithoutOrigin,
    /// A file that records this origin.
    From(Origin),
}

fn path(folder: &Path, store: &str) -> PathBuf {
    let plain = |letter: char| letter.is_ascii_alphanumeric() || "-_.".contains(letter);
    let name: String = store.chars().map(|letter| if plain(letter) { letter } else { '_' }).collect();
    folder.join(format!("{name}.redb"))
}

/// Opens a store's file. State from another origin is discarded if it `can_restore` from a changelog, and is an error
/// otherwise. Also returns what was in the store's place before.
pub(super) async fn open(
    folder: &Path,
    spec: &StoreSpec,
    origin: &Origin,
    can_restore: bool,
) -> Result<(Disk, Found)> {
    let file = path(folder, &spec.name);
    let existed = file.exists();
    let opened = async {
        std::fs::create_dir_all(folder)?;
        let (mut disk, is_readable) = open_when_released(&file, can_restore).await?;

        // A file of an earlier release has no origin, and is adopted.
        let stored = disk.origin()?.map(|text| serde_json::from_str::<Origin>(&text)).transpose()?;
        let mismatch = stored.as_ref().and_then(|stored| origin.mismatch(stored));
        if let Some(reason) = mismatch.filter(|_| disk.committed().is_some()) {
            if !can_restore {
                return Err(format!(
                    "{reason}, and the store has no changelog. `clean_up` deletes the local state"
                )
                .into());
            }
            tracing::warn!(file = %file.display(), "restoring the store from its changelog: {reason}");
            disk.clear()?;
        }

        if stored.as_ref() != Some(origin) {
            disk.set_origin(&serde_json::to_string(origin)?)?;
        }
        let without_origin = if existed && is_readable { Found::WithoutOrigin } else { Found::Nothing };
        Ok::<_, BoxError>((disk, stored.map_or(without_origin, Found::From)))
    };
    opened.await.map_err(|error| Error::store(&spec.name, format!("{}: {error}", file.display())))
}

/// Opens a file, waiting while another thread still has it open. Also returns whether the file was readable.
async fn open_when_released(file: &Path, can_restore: bool) -> Result<(Disk, bool), BoxError> {
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    loop {
        let opened =
            if can_restore { Disk::open_or_replace(file) } else { Disk::open(file).map(|disk| (disk, true)) };
        match opened {
            Err(error) if is_open_elsewhere(&error) && Instant::now() < deadline => {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            opened => return opened,
        }
    }
}

/// Deletes the stores in an application's directory, and nothing else.
pub(super) fn clean_up(folder: &Path) -> std::io::Result<()> {
    let _lock = Process::lock(folder)?;
    let is_number = |text: &str| text.parse::<u32>().is_ok();
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_task =
            name.split_once('_').is_some_and(|(group, partition)| is_number(group) && is_number(partition));
        if !(is_task || name == GLOBAL) || !entry.file_type()?.is_dir() {
            continue;
        }

        for file in std::fs::read_dir(entry.path())? {
            let file = file?.path();
            if file.extension().is_some_and(|extension| extension == "redb") {
                std::fs::remove_file(file)?;
            }
        }
        if std::fs::read_dir(entry.path())?.next().is_none() {
            std::fs::remove_dir(entry.path())?;
        }
    }
    Ok(())
}
