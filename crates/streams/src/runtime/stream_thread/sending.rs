//! Passes the records that tasks have written to the producer.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use client::Record;

use super::{ActiveTask, Worker};
use crate::error::Result;
use crate::runtime::producer::{Observer, Output};
use crate::store::StateStore;

/// The acknowledged end offset of a changelog partition.
pub(super) struct ChangelogEnd {
    offset: Arc<AtomicI64>,
    observer: Observer,
    /// Earlier stream times of the store, each with the end offset then, ascending.
    marks: VecDeque<(i64, i64)>,
}

/// When a changelog has this many marks, every second mark is forgotten.
const MARKS_MAX: usize = 1000;

impl ChangelogEnd {
    pub(super) fn new(output: &Output) -> Self {
        let offset = Arc::new(AtomicI64::new(-1));
        let end = offset.clone();
        let observer = output.observer(move |last| _ = end.fetch_max(last.offset.0 + 1, Ordering::Relaxed));
        Self { offset, observer, marks: VecDeque::new() }
    }

    /// Notes that no record so far is later than `stream_time`.
    pub(super) fn mark(&mut self, stream_time: i64) {
        if self.marks.len() == MARKS_MAX {
            self.marks = self.marks.iter().copied().step_by(2).collect();
        }
        self.marks.push_back((stream_time, self.offset()));
    }

    /// Forgets the marks before `time`. Returns the end offset at the last of them, or -1.
    pub(super) fn take_end_before(&mut self, time: i64) -> i64 {
        let count = self.marks.partition_point(|(stream_time, _)| *stream_time < time);
        self.marks.drain(..count).next_back().map_or(-1, |(_, end)| end)
    }

    /// Returns the acknowledged end offset, or -1 before the task's first record.
    pub(super) fn offset(&self) -> i64 {
        self.offset.load(Ordering::Relaxed)
    }
}

/// A topic whose records share one observer, which holds the receipts of the open batches.
pub(super) struct OpenTopic {
    name: Arc<str>,
    observer: Observer,
    /// Whether the error handler may skip a record that the broker rejects.
    is_skippable: bool,
}

/// The limit of [`OpenTopic`]s. A limit is needed because a sink may choose a topic per record.
const OPEN_TOPICS_MAX: usize = 16;

impl Worker {
    /// Returns the size of each record cache. A task has one cache for its changelogs, and one for its output.
    pub(super) fn cache_share(&self) -> usize {
        self.shared.options.cache_bytes / (2 * self.layout.tasks.len().max(1))
    }

    /// Sends what a task has written, except for the changelog records that fit into its cache.
    pub(super) async fn send(&mut self, running: &mut ActiveTask) -> Result<()> {
        self.send_beyond(running, self.cache_share()).await
    }

    /// Sends what a task has written, except for up to `cache_bytes` of changelog records, which stay in its cache.
    pub(super) async fn send_beyond(&mut self, running: &mut ActiveTask, cache_bytes: usize) -> Result<()> {
        // With a cache, the changelog records of stores for which only a key's last record matters go into it. What
        // exceeds `cache_bytes` comes back into the outbox.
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

        // Outside a transaction, changelog records are held until the output before them is acknowledged.
        let holds_changelogs = !self.output.is_exactly_once();
        for record in running.task.state.outbox.drain(..) {
            let stores = &running.task.state.stores;
            if let Some(store) =
                stores.iter().position(|store| Arc::ptr_eq(&store.log().topic, &record.topic))
            {
                running.has_changelog_records[store] = true;
                let observer = &running.ends[store].observer;

                // `hold_session` moves a merged session ahead of the deletions of its parts, so that a crash between
                // them counts records twice instead of losing them.
                if holds_changelogs && matches!(stores[store], StateStore::Session(_)) {
                    self.held.hold_session(record, observer);
                } else if holds_changelogs {
                    self.held.hold(record, observer);
                } else {
                    self.output.send(record, None, observer.clone()).await?;
                }
                continue;
            }

            // If the error handler is allowed to skip a record that the broker rejects, the record is sent with its
            // task's id.
            let topic = self.open_topic(&record);
            let (result_of, observer) = (topic.is_skippable.then_some(running.id), topic.observer.clone());
            self.output.send(record, result_of, observer).await?;
        }
        Ok(())
    }

    /// Returns the entry of the record's topic, and creates the entry if the topic is not open.
    fn open_topic(&mut self, record: &Record) -> &OpenTopic {
        if let Some(index) = self.open_topics.iter().position(|topic| topic.name == record.topic) {
            return &self.open_topics[index];
        }

        let receipt = self.own.get_mut(&*record.topic).map(|topic| topic.send(record.timestamp.unwrap_or(0)));
        let is_internal = self.layout.is_repartition_topic(&record.topic);
        let is_letter = self.shared.options.errors.dead_letter_topic.as_ref() == Some(&record.topic);
        let blocks_changelogs = self.held.output();
        let observer = self.output.observer(move |last| {
            let _held = &blocks_changelogs;
            receipt.iter().for_each(|receipt| receipt.acknowledge(last.partition.partition.0, last.offset));
        });

        self.open_topics.truncate(OPEN_TOPICS_MAX - 1);
        self.open_topics.push(OpenTopic {
            name: record.topic.clone(),
            observer,
            is_skippable: !is_internal && !is_letter,
        });
        &self.open_topics[self.open_topics.len() - 1]
    }

    /// Reports failed deliveries, and sends the changelog records whose preceding output is acknowledged.
    pub(super) async fn release_changelogs(&mut self) -> Result<()> {
        self.open_topics.clear();
        // A record that waits for a call has changed state, but has yet to cause its output.
        if self.tasks.values().all(|running| running.task.is_drained()) {
            self.held.close_batch();
        }
        let released: Vec<_> = std::iter::from_fn(|| self.held.release()).collect();
        // A failed delivery also releases a batch. The delivery's error was stored before, so it is reported here,
        // before the batch is sent.
        self.output.check_deliveries().await?;

        for (record, observer) in released.into_iter().flatten() {
            self.output.send(record, None, observer).await?;
        }
        Ok(())
    }

    /// Sends all held changelog records, after waiting for the output.
    pub(super) async fn release_all_changelogs(&mut self) -> Result<()> {
        self.open_topics.clear();
        let mut held = self.held.release_all().peekable();
        if held.peek().is_some() {
            self.output.flush().await;
            self.output.check_deliveries().await?;
        }
        for (record, observer) in held {
            self.output.send(record, None, observer).await?;
        }
        Ok(())
    }
}
