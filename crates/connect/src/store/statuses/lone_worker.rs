//! The statuses of a worker without a group. The statuses are kept in memory, so that they stay current while the
//! brokers refuse writes.
//!
//! Only the warnings about data are copied to the status topic, in the background, because a restart does not bring
//! them back. The topic is created when the first such warning occurs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use base::sync::RwLock;
use tokio::sync::watch;

use super::{Remarks, Statuses, StoredStatuses, entry};
use crate::error::Result;
use crate::status::{State, Status, TaskId};
use crate::store::{Entry, Log, MemoryLog, Replay};
use crate::worker::is_about_data;

const RETRY_DELAY: Duration = Duration::from_secs(5);

/// A log in memory that notifies the background task of each change, so that the task copies the warnings to the
/// topic.
struct WatchedLog {
    memory: MemoryLog,
    changes: watch::Sender<()>,
}

#[async_trait]
impl Log for WatchedLog {
    async fn append(&self, entries: Vec<Entry>) -> Result<()> {
        self.memory.append(entries).await?;
        self.changes.send_replace(());
        Ok(())
    }

    async fn catch_up(&self) -> Result<()> {
        Ok(())
    }
}

fn warnings_about_data(state: &RwLock<StoredStatuses>) -> BTreeMap<TaskId, Remarks> {
    let of_task = |(id, remarks): (&TaskId, &Remarks)| {
        let findings =
            Vec::from_iter(remarks.findings.iter().filter(|finding| is_about_data(finding)).cloned());
        (!findings.is_empty()).then(|| (id.clone(), Remarks { warnings: Vec::new(), findings }))
    };
    state.read().remarks.iter().filter_map(of_task).collect()
}

/// Returns the entries that turn the stored warnings into the current ones.
fn differences(stored: &BTreeMap<TaskId, Remarks>, current: &BTreeMap<TaskId, Remarks>) -> Vec<Entry> {
    let status = Status {
        state: State::Unassigned,
        trace: None,
        worker_id: String::new(),
        generation: 0,
        version: None,
    };
    let changed = current.keys().filter(|id| stored.get(id) != current.get(id));
    let ended = stored.keys().filter(|id| !current.contains_key(id));
    let entry_of = |id| {
        entry(format!("status-task-{id}"), current.get(id).map(|remarks| (status.clone(), remarks.clone())))
    };
    changed.chain(ended).map(entry_of).collect()
}

impl Statuses {
    /// Creates the store, with the warnings that the status topic has. `has_topic` says whether that topic exists.
    /// `open` opens the topic, creating it if it is missing, and passes its entries to the given callback.
    pub(crate) async fn of_lone_worker<F>(
        has_topic: bool,
        open: impl Fn(Replay) -> F + Send + Sync + 'static,
    ) -> Result<Self>
    where
        F: Future<Output = Result<Box<dyn Log>>> + Send,
    {
        let (in_topic, replay) = Self::replayed();
        let mut topic = if has_topic { Some(open(replay).await?) } else { None };
        let mut stored = warnings_about_data(&in_topic);

        let (changes, mut changed) = watch::channel(());
        let statuses = Self::new(|replay| Box::new(WatchedLog { memory: MemoryLog::new(replay), changes }));
        let state = statuses.state.clone();
        state.write().remarks = stored.clone();

        tokio::spawn(async move {
            while changed.changed().await.is_ok() {
                let current = warnings_about_data(&state);
                if current == stored {
                    continue;
                }

                let written = async {
                    let topic = match &mut topic {
                        Some(topic) => topic,

                        // The topic did not exist at the start, so there is nothing to replay.
                        none => none.insert(open(Arc::new(|_, _| ())).await?),
                    };
                    topic.append(differences(&stored, &current)).await
                };
                match written.await {
                    Ok(()) => stored = current,

                    // The store has been dropped, so the write is not retried.
                    Err(_) if changed.has_changed().is_err() => return,
                    Err(error) => {
                        tracing::warn!(%error, "the warnings of tasks cannot be stored");
                        tokio::time::sleep(RETRY_DELAY).await;
                        changed.mark_changed();
                    }
                }
            }
        });
        Ok(statuses)
    }
}
