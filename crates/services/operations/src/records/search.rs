//! Finds the oldest or newest matches of all partitions, without reading further than that needs.
//!
//! Partitions are read in growing windows from the chosen end. A match is released once no partition can still have a nearer one.

use std::collections::{BTreeMap, VecDeque};
use std::ops::ControlFlow;

use client::ConsumerRecord;
use cluster_access::reader::{Reader, Span};

use crate::Result;

const FIRST_WINDOW: i64 = 1000;
const WINDOW_MAX: i64 = 1 << 20;

struct Partition {
    /// The offsets not read yet. In a search from the newest record, they include the whole window that is being read.
    unread: Span,
    window: Option<Span>,
    /// The nearest matches that have not been released, in the order of their offsets.
    matches: VecDeque<ConsumerRecord>,
    /// The distance of the furthest record read so far.
    reached: Option<i64>,
}

pub(super) struct Search {
    partitions: BTreeMap<i32, Partition>,
    newest: bool,
    /// How many more matches may be released.
    remaining_matches: usize,
    window: i64,
}

/// Orders timestamps from the chosen end.
fn distance(record: &ConsumerRecord, newest: bool) -> i64 {
    if newest { record.timestamp.saturating_neg() } else { record.timestamp }
}

impl Partition {
    fn nearest(&self, newest: bool) -> Option<&ConsumerRecord> {
        if newest { self.matches.back() } else { self.matches.front() }
    }

    /// Marks the finished window as read. If the partition has `limit` matches, those further away were not kept, so
    /// their offsets remain unread.
    fn end_window(&mut self, newest: bool, limit: usize) {
        match (self.window.take(), self.matches.front().filter(|_| self.matches.len() >= limit)) {
            (Some(window), first) if newest => {
                self.unread.to = first.map_or(window.from, |first| first.offset.0)
            }
            (Some(window), None) => self.unread.from = window.to,
            _ => {}
        }
    }

    fn needs_reading(&self) -> bool {
        self.matches.is_empty() && !self.unread.is_empty()
    }
}

impl Search {
    /// Creates a search of `spans`, which must be of different partitions.
    pub(super) fn new(spans: &[Span], limit: usize, newest: bool) -> Self {
        let partition = |span: &Span| {
            (
                span.partition,
                Partition { unread: *span, window: None, matches: VecDeque::new(), reached: None },
            )
        };
        Self {
            partitions: spans.iter().map(partition).collect(),
            newest,
            remaining_matches: limit,
            window: FIRST_WINDOW,
        }
    }

    /// Returns the next matches from the nearest on, which may be none, or `None` at the end.
    pub(super) async fn next(
        &mut self,
        reader: &mut Reader,
        mut is_match: impl FnMut(&ConsumerRecord) -> bool,
    ) -> Result<Option<Vec<ConsumerRecord>>> {
        let (newest, remaining_matches, size) = (self.newest, self.remaining_matches, self.window);
        if remaining_matches == 0 {
            return Ok(None);
        }

        if reader.open.is_empty() {
            // A partition is read only while it has no match waiting to be released. The braces copy `unread`, so the
            // window is not removed from it here.
            let windows = self.partitions.values_mut().filter(|partition| partition.needs_reading());
            let windows: Vec<_> = windows
                .map(|partition| *partition.window.insert({ partition.unread }.take(size, newest)))
                .collect();
            if windows.is_empty() {
                return Ok(None);
            }
            reader.start(windows)?;
            self.window = (4 * size).min(WINDOW_MAX);
        }

        let partitions = &mut self.partitions;
        let take = |record: ConsumerRecord| {
            let partition = partitions.get_mut(&record.partition.0);

            // From the oldest end, a partition that has enough matches ignores further records. From the newest end,
            // later matches push out earlier ones.
            if let Some(partition) =
                partition.filter(|partition| newest || partition.matches.len() < remaining_matches)
            {
                partition.reached = partition.reached.max(Some(distance(&record, newest)));
                if !newest {
                    partition.unread.from = record.offset.0 + 1;
                }
                if is_match(&record) {
                    partition.matches.push_back(record);
                    partition.matches.drain(..partition.matches.len().saturating_sub(remaining_matches));
                }
            }
            ControlFlow::Continue(())
        };
        reader.poll(take).await?;

        if reader.open.is_empty() {
            for partition in self.partitions.values_mut() {
                partition.end_window(newest, remaining_matches);
            }
        } else if newest {
            // A window is read forwards, so its newest matches come last.
            return Ok(Some(Vec::new()));
        }
        Ok(Some(std::iter::from_fn(|| self.release()).collect()))
    }

    /// Returns the nearest match, unless a partition that must still be read could have a nearer one.
    fn release(&mut self) -> Option<ConsumerRecord> {
        let newest = self.newest;
        let heads = self
            .partitions
            .iter()
            .filter_map(|(index, partition)| Some((distance(partition.nearest(newest)?, newest), *index)));
        let (nearest, index) = heads.min().filter(|_| self.remaining_matches > 0)?;
        if self.partitions.values().any(|other| other.needs_reading() && other.reached < Some(nearest)) {
            return None;
        }
        self.remaining_matches -= 1;
        let matches = &mut self.partitions.get_mut(&index)?.matches;
        if newest { matches.pop_back() } else { matches.pop_front() }
    }

    /// The offsets from each partition's nearest unreleased match on, or else those that have not been read.
    pub(super) fn remaining(&self) -> impl Iterator<Item = Span> {
        self.partitions.values().map(|partition| {
            match partition.nearest(self.newest).filter(|_| !self.newest || partition.window.is_none()) {
                None => partition.unread,
                Some(record) if self.newest => Span { to: record.offset.0 + 1, ..partition.unread },
                Some(record) => Span { from: record.offset.0, ..partition.unread },
            }
        })
    }

    /// The number of offsets that no window has covered.
    pub(super) fn uncovered(&self) -> i64 {
        let beyond = |Partition { unread, window, .. }: &Partition| match window {
            None => unread.len(),
            Some(window) if self.newest => window.from - unread.from,
            Some(window) => unread.to - window.to,
        };
        self.partitions.values().map(beyond).sum()
    }
}
