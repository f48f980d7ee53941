//! How far the records of a led partition have come on their way through the store.
//!
//! ```text
//!  ──── extents, or direct ────┬── uploading ──┬── held ──┐
//!                           released         taken       end
//! ```
//! The shard creates a [`RelayedLog`] for each leader epoch, and closes it before the log can be truncated. An upload
//! that ends later therefore changes nothing.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, Weak};

use base::ids::{LeaderEpoch, Offset};
use base::sync::Mutex;
use base::time::MonoTime;

use super::Relay;
use super::extent::{Extent, ExtentList};
use crate::partition::PartitionShared;

/// The progress of a led partition's records through the object store, in one leader epoch.
pub(crate) struct RelayedLog {
    pub(crate) epoch: LeaderEpoch,
    partition: Weak<PartitionShared>,
    state: Mutex<State>,
}

struct State {
    /// Followers that read the store are served up to here.
    released: Offset,
    /// The records below this offset have been taken for an upload.
    taken: Offset,
    end: Offset,
    /// The uploaded extents, in offset order. Committed ones are dropped, so a replica that is out of sync catches up
    /// directly.
    uploaded: VecDeque<Uploaded>,
    /// Whether the relay has this log among the logs for the next upload.
    is_held: bool,
    is_closed: bool,
}

/// Records that are in the store.
pub(super) struct Uploaded {
    pub(super) offsets: Range<Offset>,
    pub(super) extent: Extent,
    /// When the extent is no longer served, which is well before its object is deleted.
    pub(super) expires_at: MonoTime,
}

/// What an append consists of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    Records,
    /// Transaction markers alone. If markers were held, each commit would wait for a second interval.
    Markers,
}

/// What a follower that reads the store gets next.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Available {
    Extents(ExtentList),
    RecordsUpTo(Offset),
}

impl RelayedLog {
    pub(crate) fn new(partition: Weak<PartitionShared>, epoch: LeaderEpoch, end: Offset) -> Self {
        let state = State {
            released: end,
            taken: end,
            end,
            uploaded: VecDeque::new(),
            is_held: false,
            is_closed: false,
        };
        Self { epoch, partition, state: Mutex::new(state) }
    }

    pub(crate) fn close(&self) {
        let mut state = self.state.lock();
        state.is_closed = true;
        state.uploaded.clear();
    }

    pub(crate) fn released(&self) -> Offset {
        self.state.lock().released
    }

    /// Holds the append that ends at `end` for the next upload, or releases it to all followers at once. Wakes the
    /// followers that can fetch it.
    pub(crate) fn on_written(
        self: &Arc<Self>,
        relay: &Relay,
        partition: &PartitionShared,
        end: Offset,
        content: Content,
    ) {
        // The store is bypassed after it has failed.
        let uses_store = partition.has_store_readers() && !relay.is_bypassed();
        // The end cannot move while the lock is released, because only the shard moves it, and the shard is the
        // caller.
        let start = self.state.lock().end;
        let bytes = if uses_store { partition.reader().bytes_between(start, end) } else { 0 };

        let mut state = self.state.lock();
        state.end = end;

        // Records are released in order, so an append may skip the store only if nothing before it is held. Markers
        // skip it then, and so does any append while there is too little traffic for an upload to pay off.
        let is_next = state.released == start;
        if !uses_store || is_next && (content == Content::Markers || relay.pass_if_quiet(bytes as usize)) {
            state.released = end;
            drop(state);
            partition.written(start, end);
            return;
        }

        // The relay gets this log only with its first append since the last upload.
        let was_held = std::mem::replace(&mut state.is_held, true);
        drop(state);
        relay.hold((!was_held).then(|| self.clone()), bytes as usize);

        // This wakes only the followers that fetch directly. Those that read from the store wait for the upload.
        partition.written_and_held(bytes);
    }

    /// Returns what a follower can be sent from offset `from` on. The extents exceed `max_bytes` by at most the last
    /// extent.
    pub(crate) fn available(&self, from: Offset, max_bytes: usize, now: MonoTime) -> Available {
        let state = self.state.lock();
        let is_usable = |uploaded: &&Uploaded| uploaded.offsets.start >= from && now < uploaded.expires_at;
        let mut usable = state.uploaded.iter().filter(is_usable).peekable();
        let direct_end = usable.peek().map_or(state.released, |first| first.offsets.start);

        let mut extents = Vec::new();
        let mut next = from;
        let mut bytes = 0;
        while let Some(uploaded) =
            usable.next_if(|uploaded| uploaded.offsets.start == next && bytes < max_bytes)
        {
            extents.push(uploaded.extent);
            next = uploaded.offsets.end;
            bytes += uploaded.extent.length as usize;
        }

        if extents.is_empty() {
            Available::RecordsUpTo(direct_end)
        } else {
            Available::Extents(ExtentList(extents))
        }
    }

    pub(super) fn partition(&self) -> Option<Arc<PartitionShared>> {
        self.partition.upgrade()
    }

    /// Returns the held offsets, which the caller must release.
    pub(super) fn take_held(&self) -> Range<Offset> {
        let mut state = self.state.lock();
        let start = if state.is_closed { state.end } else { state.taken.max(state.released) };
        state.is_held = false;
        state.taken = state.end;
        start..state.end
    }

    /// Lets followers have the records below `end`.
    pub(super) fn release(
        &self,
        end: Offset,
        uploaded: Option<Uploaded>,
        high_watermark: Offset,
        now: MonoTime,
    ) {
        let mut state = self.state.lock();
        if state.is_closed {
            return;
        }
        state.uploaded.retain(|earlier| earlier.offsets.end > high_watermark && now < earlier.expires_at);
        if let Some(uploaded) = uploaded {
            let is_in_order =
                state.uploaded.back().is_none_or(|last| last.offsets.end <= uploaded.offsets.start);
            assert!(is_in_order, "extents are released in offset order");
            state.uploaded.push_back(uploaded);
        }
        state.released = state.released.max(end);
    }
}

#[cfg(test)]
mod tests {
    use base::ids::NodeId;

    use super::*;
    use crate::relay::extent::ObjectId;

    #[test]
    fn a_follower_gets_consecutive_extents_and_the_records_between_them() {
        let object = ObjectId { broker: NodeId(1), run: 0, number: 0 };
        let extent = |start: &i64| Extent { object, position: *start as u32, length: 100, crc: 0 };
        let log = RelayedLog::new(Weak::new(), LeaderEpoch(0), Offset(10));
        for start in [10, 20, 40] {
            let end = Offset(start + 10);
            let uploaded =
                Uploaded { offsets: Offset(start)..end, extent: extent(&start), expires_at: MonoTime(9) };
            log.release(end, Some(uploaded), Offset(10), MonoTime(0));
        }
        let extents = |starts: &[i64]| Available::Extents(ExtentList(starts.iter().map(extent).collect()));
        let records = |end| Available::RecordsUpTo(Offset(end));
        for (from, max_bytes, now, expect) in [
            (0, 999, 0, records(10)),
            (10, 999, 0, extents(&[10, 20])),
            (10, 1, 0, extents(&[10])),
            (10, 0, 0, records(10)),
            (10, 999, 9, records(50)),
            (15, 999, 0, records(20)),
            (30, 999, 0, records(40)),
            (45, 999, 0, records(50)),
        ] {
            assert_eq!(
                log.available(Offset(from), max_bytes, MonoTime(now)),
                expect,
                "{from} {max_bytes} {now}"
            );
        }
        log.release(Offset(60), None, Offset(30), MonoTime(0));
        assert_eq!(log.available(Offset(10), 999, MonoTime(0)), records(40), "committed extents are dropped");
    }
}
