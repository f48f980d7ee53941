//! Reads below the local log start offset, and the downloads that they start.
//!
//! A download belongs to no request, so cancelling a fetch does not affect it. When it ends, the partition's
//! parked fetches are woken.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use base::error_code::ErrorCode;
use base::ids::Offset;
use base::time::MonoTime;
use bytes::Bytes;
use storage::read::TimestampOffset;
use storage::remote::{
    Miss, RemoteLog, RemotePartition, RemoteRead, RemoteReader, RemoteSegment, SegmentIndexes, Source, Span,
    StoreError,
};

use super::chunk_cache::{Key, Part};
use super::{Activity, Context, Failure, Kind, TieredStorage};
use crate::partition::{PartitionShared, TopicIdPartition};

/// The backoff after a failed download, or after a read of the metadata topic that left a hole.
const RETRY_MS: i64 = 500;

/// Why a remote read has no result yet. The partition's parked fetches are woken when a retry may succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Delay {
    /// A download is in flight.
    Loading,
    /// The last attempt failed.
    Failing,
}

/// A search by timestamp in both tiers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RemoteSearch {
    /// `None` searches for the largest timestamp.
    timestamp: Option<i64>,
    cursor: Offset,
    /// The largest timestamp that was found so far, and the offset at which the search for it continues.
    largest: (i64, Offset),
}

impl RemoteSearch {
    pub(crate) fn new(timestamp: Option<i64>) -> Self {
        Self { timestamp, cursor: Offset::ZERO, largest: (-1, Offset::ZERO) }
    }
}

/// A part to download.
#[derive(Clone)]
struct Download {
    segment: Arc<RemoteSegment>,
    /// A chunk, with the indexes that verify it; `None` for the indexes.
    chunk: Option<(u32, Arc<SegmentIndexes>)>,
}

/// One read's view of the cache, which records its hits and misses.
struct Lookup<'a> {
    tiers: &'a TieredStorage,
    used: Vec<Key>,
    missing: Vec<Download>,
    now: MonoTime,
}

impl Download {
    fn key(&self) -> Key {
        (self.segment.id, self.chunk.as_ref().map(|(chunk, _)| *chunk))
    }

    fn size(&self) -> u64 {
        self.chunk
            .as_ref()
            .map(|(chunk, indexes)| indexes.chunk_range(*chunk))
            .map_or(0, |range| range.end - range.start)
    }
}

impl Lookup<'_> {
    fn get(&mut self, download: Download) -> Option<Part> {
        let part = self.tiers.cache.lock().get(download.key(), self.now);
        match part {
            Some(_) => self.used.push(download.key()),
            None => self.missing.push(download),
        }
        part
    }
}

impl Source for Lookup<'_> {
    fn indexes(&mut self, segment: &Arc<RemoteSegment>) -> Option<Arc<SegmentIndexes>> {
        let Part::Indexes(indexes) = self.get(Download { segment: segment.clone(), chunk: None })? else {
            return None;
        };
        Some(indexes)
    }

    fn chunk(
        &mut self,
        segment: &Arc<RemoteSegment>,
        indexes: &Arc<SegmentIndexes>,
        chunk: u32,
    ) -> Option<Bytes> {
        let Part::Chunk(bytes) =
            self.get(Download { segment: segment.clone(), chunk: Some((chunk, indexes.clone())) })?
        else {
            return None;
        };
        Some(bytes)
    }

    fn advance(&mut self) {
        self.tiers.cache.lock().set_pinned(&std::mem::take(&mut self.used), false, self.now);
    }
}

impl PartitionShared {
    /// Returns whether `offset` is at or above the log start offset but below the local log start offset.
    pub(crate) fn is_remote(&self, offset: Offset) -> bool {
        let ends = self.reader().ends();
        (ends.log_start..ends.local_log_start).contains(&offset)
    }

    /// Reads from an offset for which [`PartitionShared::is_remote`] is true.
    pub(crate) fn read_remote(
        &self,
        from: Offset,
        up_to: Offset,
        limits: (usize, bool),
        with_aborted: bool,
        now: MonoTime,
    ) -> Result<RemoteRead, Delay> {
        let (read, remote) =
            self.with_remote(now, |reader| reader.read(from, up_to, limits, with_aborted))?;
        if let Some((tiers, (span, position))) = self.tiers.get().zip(read.next.clone()) {
            tiers.prefetch(self, &remote, span, position, now);
        }
        Ok(read)
    }

    /// Continues a search by timestamp.
    pub(crate) fn search_remote(
        &self,
        search: &mut RemoteSearch,
        now: MonoTime,
    ) -> Result<Option<TimestampOffset>, Delay> {
        let found = self.with_remote(now, |reader| {
            if let Some(timestamp) = search.timestamp {
                return reader.find_time(timestamp, &mut search.cursor);
            }

            // The largest timestamp of both tiers is found first. If the remote tier has it, its first record is
            // looked up.
            let local = self.reader().offset_of_max_timestamp().map_err(Miss::Local)?;
            let (largest, cursor) = &mut search.largest;
            reader.raise_to_max_timestamp(largest, cursor)?;
            match Some(*largest).filter(|remote| local.map_or(0, |local| local.timestamp) <= *remote) {
                Some(largest) => Ok(reader.find_time(largest, &mut search.cursor)?.or(local)),
                None => Ok(local),
            }
        });
        found.map(|(found, _)| found)
    }

    /// Runs `read` on the cached parts of the remote log, and returns its result with the list of segments that it has
    /// used. After a miss, starts whatever a later attempt needs.
    fn with_remote<T>(
        &self,
        now: MonoTime,
        read: impl FnOnce(&mut RemoteReader<'_>) -> Result<T, Miss>,
    ) -> Result<(T, Arc<RemoteLog>), Delay> {
        let tiers = self.tiers.get().ok_or(Delay::Failing)?;
        let Some(remote) = tiers.remote_log(self.replica()) else {
            return Err(tiers.refresh(self.replica(), self.reader().ends().log_start));
        };

        let mut lookup = Lookup { tiers, used: Vec::new(), missing: Vec::new(), now };
        let result = read(&mut RemoteReader::new(self.reader(), &remote, &mut lookup));
        let Lookup { used, missing, .. } = lookup;

        // A read that must wait keeps the parts that it has found, because it needs them all at once.
        tiers.cache.lock().set_pinned(&used, matches!(result, Err(Miss::NotCached)), now);

        match result {
            Ok(found) => Ok((found, remote)),

            // No known segment has this offset, so the metadata topic is read again.
            Err(Miss::Hole(offset)) => Err(tiers.refresh(self.replica(), offset)),
            Err(Miss::Local(error)) => {
                self.read_failed(&error);
                Err(Delay::Failing)
            }
            Err(Miss::Corrupt(id, reason)) => {
                // `reject` drops the corrupt segment from the cache, and has it downloaded again after a pause.
                tiers.reject(self, id, reason);
                Err(Delay::Failing)
            }

            // A part is not cached. `true` marks its download as awaited by a read, so that it may queue behind the
            // running ones.
            Err(_) => {
                let is_failing = missing.iter().any(|download| tiers.cache.lock().has_failed(download.key()));
                for download in missing {
                    tiers.download(download, true);
                }
                Err(if is_failing { Delay::Failing } else { Delay::Loading })
            }
        }
    }
}

impl TieredStorage {
    /// Repeats a search until it has a result or its deadline has passed.
    pub(crate) fn search_later(
        &self,
        shared: Arc<PartitionShared>,
        mut search: RemoteSearch,
        deadline: MonoTime,
        finish: impl FnOnce(Result<Option<TimestampOffset>, ErrorCode>) + Send + 'static,
    ) {
        self.spawn(move |context| async move {
            let found = loop {
                let loaded = context.tiers.loaded.listen();
                if let Ok(found) = shared.search_remote(&mut search, context.now().mono) {
                    break Ok(found);
                }
                if context.clock.until(deadline, loaded).await.is_none() || deadline <= context.now().mono {
                    break Err(ErrorCode::REQUEST_TIMED_OUT);
                }
            };
            finish(found);
        });
    }

    /// Catches up on the metadata topic, because no known segment has `offset`.
    fn refresh(&self, replica: TopicIdPartition, offset: Offset) -> Delay {
        self.spawn_once(Activity::Of(replica, Kind::ReadMetadata), move |context| async move {
            let caught_up = context.catch_up_on(replica).await;
            let Some(handle) = context.broker.hosted(replica.0, replica.1) else { return };
            let (shared, tiers) = (&handle.shared, &context.tiers);
            let is_found = || {
                tiers
                    .remote_log(replica)
                    .is_some_and(|remote| remote.find(&shared.reader().history(), offset).is_some())
            };
            if shared.is_remote(offset) && !is_found() {
                let hole = Failure::Other(format!("no remote segment has offset {offset}"));
                tiers.record_outcome(shared, Kind::Download, &caught_up.and(Err::<(), _>(hole)));
                context.clock.sleep_ms(RETRY_MS).await;
                tiers.trigger_round();
            }

            // The readers are woken in a separate task, so that a reader that misses again finds this activity
            // finished and can restart it.
            tiers.spawn(move |context| async move { context.wake_readers(replica) });
        });
        if self.partitions.has_failed(replica, Kind::Download) { Delay::Failing } else { Delay::Loading }
    }

    /// Drops a segment without checksums from the cache, because a read has found it corrupt. The segment is
    /// downloaded again after a pause.
    fn reject(&self, shared: &PartitionShared, id: base::uuid::Uuid, reason: String) {
        self.counters.download_errors.fetch_add(1, Relaxed);
        self.record_outcome(
            shared,
            Kind::Download,
            &Err::<(), _>(Failure::Other(format!("segment {id} is corrupt: {reason}"))),
        );

        let (key, replica, mut cache) = ((id, None), shared.replica(), self.cache.lock());
        cache.remove_segment(id);
        cache.set_failed(key);
        if cache.begin_load(key, 0, usize::MAX) {
            drop(cache);
            self.spawn(move |context| async move { context.retry_later(key, replica).await });
        }
    }

    /// Starts a download, unless it is in flight or the limit is reached. Returns whether it was started.
    fn download(&self, download: Download, is_awaited: bool) -> bool {
        let (running, queued) = *self.downloads_max.lock();
        let is_new = self.cache.lock().begin_load(
            download.key(),
            download.size(),
            if is_awaited { running + queued } else { running },
        );
        if is_new {
            self.spawn(move |context| async move { context.load(download, is_awaited).await });
        }
        is_new
    }

    /// Prefetches from the byte `position` in a span's segment, as far as the settings and the cache allow.
    fn prefetch(
        &self,
        shared: &PartitionShared,
        remote: &RemoteLog,
        span: Span,
        mut position: u64,
        now: MonoTime,
    ) {
        let (history, local_start) = (shared.reader().history(), shared.reader().ends().local_log_start);
        let later = remote.spans(&history, span.end).take_while(|span| span.start < local_start);
        let mut left = self.settings.prefetch_size;

        for Span { segment, .. } in std::iter::once(span).chain(later).take(PREFETCH_SEGMENTS_MAX) {
            let end = (position + left).min(segment.size);

            // `None` stands for a segment's indexes rather than a chunk. The indexes come first, because they locate
            // and verify the chunks.
            let indexes = self.cache.lock().peek((segment.id, None)).cloned();
            let wanted: Vec<_> = match indexes {
                _ if position >= end => Vec::new(),
                Some(Part::Indexes(indexes)) => (indexes.chunk_of(position)..=indexes.chunk_of(end - 1))
                    .map(|chunk| Some((chunk, indexes.clone())))
                    .collect(),
                _ => vec![None],
            };

            for download in wanted.into_iter().map(|chunk| Download { segment: segment.clone(), chunk }) {
                let cache = self.cache.lock();
                if cache.is_absent(download.key()) {
                    let may_prefetch =
                        cache.may_prefetch(download.size(), now) && !cache.has_failed(download.key());
                    drop(cache);

                    // `false` says that no read awaits the download, so it starts only if it need not queue.
                    if !may_prefetch || !self.download(download, false) {
                        return;
                    }
                }
            }

            left -= end.saturating_sub(position);
            position = 0;
            if left == 0 {
                return;
            }
        }
    }
}

/// The maximum number of segments that one read prefetches from, which bounds its work when segments are tiny.
const PREFETCH_SEGMENTS_MAX: usize = 16;

impl Context {
    pub(super) async fn download_indexes(
        &self,
        segment: &RemoteSegment,
    ) -> Result<SegmentIndexes, StoreError> {
        SegmentIndexes::download(&*self.tiers.store, segment, &self.tiers.settings).await
    }

    async fn load(&self, download: Download, is_awaited: bool) {
        let RemotePartition { topic_id, index, .. } = download.segment.partition;
        let loaded = self.download_part(&download).await.map_err(Failure::from);
        if let Some(handle) = self
            .broker
            .hosted(topic_id, index)
            .filter(|handle| download.segment.end > handle.shared.reader().ends().log_start)
        {
            self.tiers.record_outcome(&handle.shared, Kind::Download, &loaded);
        }

        let Ok(part) = loaded else {
            self.tiers.suspect(&download.segment, download.key().1);
            self.tiers.counters.download_errors.fetch_add(1, Relaxed);
            self.tiers.cache.lock().set_failed(download.key());
            return self.retry_later(download.key(), (topic_id, index)).await;
        };

        self.tiers.cache.lock().insert(download.key(), part, is_awaited, self.now().mono);
        self.wake_readers((topic_id, index));
    }

    async fn download_part(&self, download: &Download) -> Result<Part, StoreError> {
        let _permit = self.limits.downloads.acquire(self.broker.config().remote_log_reader_threads).await;
        let Some((chunk, indexes)) = &download.chunk else {
            return Ok(Part::Indexes(Arc::new(self.download_indexes(&download.segment).await?)));
        };

        self.throttle(&self.limits.download_rate, download.size() as usize, |broker| {
            broker.config().remote_log_manager_fetch_max_bytes_per_second
        })
        .await;
        let bytes = indexes.download_chunk(&*self.tiers.store, &self.tiers.settings.key_prefix, *chunk).await;
        if matches!(bytes, Ok(_) | Err(StoreError::Unusable { .. })) {
            self.tiers.counters.downloaded_bytes.fetch_add(download.size(), Relaxed);
        }
        Ok(Part::Chunk(bytes?))
    }

    async fn retry_later(&self, key: Key, replica: TopicIdPartition) {
        self.clock.sleep_ms(RETRY_MS).await;
        self.tiers.cache.lock().end_backoff(key);
        self.wake_readers(replica);
    }

    pub(super) fn wake_readers(&self, (topic, index): TopicIdPartition) {
        self.tiers.loaded.notify();
        if let Some(handle) = self.broker.hosted(topic, index) {
            handle.shared.wake_readers();
        }
    }
}
