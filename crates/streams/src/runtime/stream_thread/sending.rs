//! Passes the records that tasks have written to the producer.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use client::{Record, RecordMetadata};

use super::{Running, Worker};
use crate::error::Result;
use crate::store::StateStore;

/// The acknowledged end offset of a changelog partition; -1 before the task's first record.
pub(super) type ChangelogEnd = Arc<AtomicI64>;

impl Worker {
    /// The size of each record cache: a task has one for its changelogs, and one for its output.
    pub(super) fn cache_share(&self) -> usize {
        self.shared.options.cache_bytes / (2 * self.layout.tasks.len().max(1))
    }

    /// Sends what a task has written, except for the changelog records that fit into its cache.
    pub(super) async fn send(&mut self, running: &mut Running) -> Result<()> {
        self.send_beyond(running, self.cache_share()).await
    }

    pub(super) async fn send_beyond(&mut self, running: &mut Running, cache_bytes: usize) -> Result<()> {
        if self.cache_share() > 0 {
            let (state, cache) = (&mut running.task.state, &mut running.changelog_cache);
            let is_cacheable = |record: &mut Record| {
                state
                    .stores
                    .iter()
                    .any(|store| Arc::ptr_eq(&store.log().topic, &record.topic) && store.is_cacheable())
            };
            state.outbox.extract_if(.., is_cacheable).for_each(|record| cache.put(record, ()));
            state.outbox.extend(std::iter::from_fn(|| Some(cache.evict(cache_bytes)?.0)));
        }
        let holds_changelogs = !self.output.is_all_or_nothing();
        for record in running.task.state.outbox.drain(..) {
            let stores = &running.task.state.stores;
            if let Some(store) =
                stores.iter().position(|store| Arc::ptr_eq(&store.log().topic, &record.topic))
            {
                running.has_state[store] = true;
                if holds_changelogs && matches!(stores[store], StateStore::Session(_)) {
                    self.held.hold_session(record, running.ends[store].clone());
                } else if holds_changelogs {
                    self.held.hold(record, running.ends[store].clone());
                } else {
                    self.send_changelog(record, running.ends[store].clone()).await?;
                }
                continue;
            }
            let own = self.own.get_mut(&*record.topic);
            let is_internal = own.as_ref().is_some_and(|topic| topic.is_internal);
            let receipt = own.map(|topic| topic.send(record.timestamp.unwrap_or(0)));
            let is_letter = self.shared.options.errors.dead_letter_topic.as_ref() == Some(&record.topic);
            let result_of = (!is_internal && !is_letter).then_some(running.id);
            let blocks_changelogs = (holds_changelogs && !stores.is_empty()).then(|| self.held.output());
            let delivered = move |metadata: &RecordMetadata| {
                drop(blocks_changelogs);
                if let Some(receipt) = receipt {
                    receipt.acknowledge(metadata.partition.partition.0, metadata.offset);
                }
            };
            self.output.send(record, result_of, delivered).await?;
        }
        Ok(())
    }

    async fn send_changelog(&mut self, record: Record, end: ChangelogEnd) -> Result<()> {
        let delivered =
            move |metadata: &RecordMetadata| _ = end.fetch_max(metadata.offset.0 + 1, Ordering::Relaxed);
        self.output.send(record, None, delivered).await
    }

    /// Reports failed deliveries, and sends the changelog records whose preceding output is acknowledged.
    pub(super) async fn release_changelogs(&mut self) -> Result<()> {
        // A record that waits for a call has changed state, but has yet to cause its output.
        if self.tasks.values().all(|running| running.task.is_drained()) {
            self.held.close_batch();
        }
        let released: Vec<_> = std::iter::from_fn(|| self.held.release()).collect();
        // A failed delivery has ended too, and its error was stored before.
        self.output.check_deliveries().await?;
        for (record, end) in released.into_iter().flatten() {
            self.send_changelog(record, end).await?;
        }
        Ok(())
    }

    /// Sends all held changelog records, after waiting for the output.
    pub(super) async fn release_all_changelogs(&mut self) -> Result<()> {
        let mut held = self.held.release_all().peekable();
        if held.peek().is_some() {
            self.output.flush().await;
            self.output.check_deliveries().await?;
        }
        for (record, end) in held {
            self.send_changelog(record, end).await?;
        }
        Ok(())
    }
}
