//! CREATE OR REPLACE MATERIALIZED VIEW. The task starts with an empty state, and keeps its results there until it has
//! caught up. One transaction then writes the difference between those results and the topic's rows.
//!
//! ```text
//! view R        → which query the state belongs to, as JSON
//! view N | key  → the new query's value of a key of the topic
//! ```
//! Invariant: after every commit, the topic has the rows of either the old query or the new one.

use std::time::Duration;

use bytes::Bytes;
use client::{AutoOffsetReset, IsolationLevel, TopicPartition};
use serde::{Deserialize, Serialize};

use super::changelog::{Changelog, Progress};
use super::latest_rows::LatestRows;
use super::task::Task;
use crate::error::{Error, Result};
use crate::views::state::{self, Store, VIEW, inconsistent};

const GENERATION: u8 = b'R';
const STAGED_ROWS: u8 = b'N';
const PAGE_ENTRIES: usize = 1024;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Default, Serialize, Deserialize)]
struct Generation {
    /// See [`crate::views::Materialized::replacements`].
    replacements: u32,
    is_replacing: bool,
}

impl Generation {
    /// A view that was never replaced has no entry.
    fn read(changelog: &Changelog<'_>) -> Result<Self> {
        let stored = changelog.get(&state::key(VIEW, GENERATION, []))?;
        stored.map_or(Ok(Self::default()), |bytes| serde_json::from_slice(&bytes).map_err(inconsistent))
    }

    fn write(&self, changelog: &mut Changelog<'_>) -> Result<()> {
        changelog.is_replacing = self.is_replacing;
        changelog.put(state::key(VIEW, GENERATION, []), Some(serde_json::to_vec(self).expect("it is JSON")))
    }
}

pub(super) fn staged_key(key: &[u8]) -> Vec<u8> {
    [&state::key(VIEW, STAGED_ROWS, []), key].concat()
}

fn text(bytes: &[u8]) -> Option<String> {
    Some(String::from_utf8_lossy(bytes).into_owned())
}

/// Deletes the entries of `[from, to)`, and passes each to `visit`.
fn drain(
    changelog: &mut Changelog<'_>,
    mut from: Vec<u8>,
    to: &[u8],
    mut visit: impl FnMut(&mut Changelog<'_>, &Bytes, &Bytes) -> Result<()>,
) -> Result<()> {
    loop {
        formats::interruption::poll();
        let page = changelog.range(&from, to, PAGE_ENTRIES)?;
        let Some((last, _)) = page.last() else { return Ok(()) };
        from = [&last[..], &[0]].concat();
        for (key, value) in &page {
            changelog.put(key.to_vec(), None)?;
            visit(changelog, key, value)?;
        }
    }
}

/// Empties the state if it is that of an earlier query. Returns the progress that the task continues from.
pub(super) fn begin(
    task: &Task,
    changelog: &mut Changelog<'_>,
    progress: Option<Progress>,
) -> Result<Option<Progress>> {
    // Each query that the view has had is identified by the number of replacements before it.
    let stored = Generation::read(changelog)?;
    if stored.replacements > task.body.replacements {
        return Err(Error::server("it has been replaced, which this server has yet to learn"));
    }
    if stored.replacements == task.body.replacements {
        changelog.is_replacing = stored.is_replacing;
        return Ok(progress);
    }

    // This deletes all entries of the state.
    drain(changelog, Vec::new(), &state::key(VIEW, u8::MAX, []), |_, _, _| Ok(()))?;
    Generation { replacements: task.body.replacements, is_replacing: true }.write(changelog)?;

    // The offsets of former inputs are deleted, because the group would report a growing lag for them.
    let partitions =
        progress.iter().flat_map(|progress| progress.positions.offsets()).map(|(partition, _)| partition);
    let unread = Vec::from_iter(
        partitions.filter(|partition| task.feeds.iter().all(|feed| *feed.source.topic != *partition.topic)),
    );
    if !unread.is_empty()
        && let Err(error) = task.call(task.admin.delete_consumer_group_offsets(&task.application, &unread))
    {
        tracing::warn!(view = %task.view.name, error = error.message, "cannot delete the offsets of a former input");
    }
    Ok(None)
}

/// Reads the view's topic up to the offset `end`, into a temporary file.
fn read_published_rows(task: &Task, end: i64) -> Result<LatestRows> {
    let directory = task.directory.join("replaced");
    // A server that was killed may have left a file behind.
    crate::storage::state_dir::remove_own(&directory);
    std::fs::create_dir_all(&directory)
        .map_err(|error| Error::server(format!("cannot use state.dir: {error}")))?;
    let mut rows = LatestRows::create(&directory)?;

    let mut options = task.client.consumer();
    options.isolation_level = IsolationLevel::ReadCommitted;
    options.auto_offset_reset = AutoOffsetReset::Earliest;
    options.max_poll_records = PAGE_ENTRIES;
    let mut consumer = task.call(options.build())?;
    let partition = TopicPartition::new(task.body.topic.as_str(), 0);
    task.call(async { consumer.assign([partition.clone()]) })?;
    while task.call(consumer.position(&partition))?.0 < end {
        for record in task.call(consumer.poll(POLL_INTERVAL))? {
            if let Some(key) = &record.key {
                rows.put(key, record.value.as_deref())?;
            }
        }
    }
    Ok(rows)
}

/// Writes the difference between the staged rows and the rows in the view's topic. Tombstones come first, so that a
/// copy never has the rows of both queries.
pub(super) fn publish_difference(task: &Task, changelog: &mut Changelog<'_>) -> Result<()> {
    assert!(changelog.is_replacing, "only a replacement has staged rows");
    let published = read_published_rows(task, changelog.output_end())?;
    Generation { replacements: task.body.replacements, is_replacing: false }.write(changelog)?;

    let mut page = published.page(None)?;
    while let Some((last, _)) = page.last() {
        for (key, _) in &page {
            if changelog.get(&staged_key(key))?.is_none() {
                changelog.publish(text(key), None)?;
            }
        }
        page = published.page(Some(last))?;
    }

    let prefix = staged_key(&[]);
    drain(changelog, prefix.clone(), &state::key(VIEW, STAGED_ROWS + 1, []), |changelog, entry, value| {
        let key = &entry[prefix.len()..];
        if published.get(key)?.as_ref() == Some(value) {
            Ok(())
        } else {
            changelog.publish(text(key), text(value))
        }
    })
}
