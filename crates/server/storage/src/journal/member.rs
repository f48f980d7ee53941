//! One log's use of the journal.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use base::ids::Offset;
use base::sync::Mutex;

use super::format::Target;
use super::{Journal, JournaledSegment, Ticket};
use crate::disk::read_full;
use crate::error::Error;
use crate::log::Log;

/// The size of the largest write that is copied to the journal. For a larger write, the copy costs more than an fsync
/// of the segment.
const WRITE_BYTES_MAX: u64 = 1 << 20;

/// Whether the journal has all of a log's writes since the last job that fsyncs its active segment.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Coverage {
    /// The journal lacks some writes, so the log must fsync its own segment.
    #[default]
    Incomplete,
    /// An fsync of the active segment is in flight, and covers the segment up to this position. Later writes are not
    /// journaled yet, because a replay could not place them before that fsync is done.
    AfterSync(u64),
    /// The journal has all writes, in the entries up to this ticket.
    Complete(Ticket),
}

/// A log's link to the journal of its directory.
pub(crate) struct Member {
    journal: Arc<Journal>,
    /// This lock is never held during I/O.
    state: Mutex<MemberState>,
    /// This lock is held during a withdrawal, because a thread other than the log's owner may rename the log's
    /// directory.
    withdrawing: Mutex<()>,
}

#[derive(Default)]
struct MemberState {
    /// The active segment, if it has valid entries.
    segment: Option<Arc<JournaledSegment>>,
    /// Whether the log's directory is being renamed, so that another log may take its name.
    is_retired: bool,
}

impl Member {
    /// Makes the log independent of the journal until the log's next write. A withdrawal must precede a roll, a
    /// truncation and a rename, because a replay would otherwise undo them.
    pub(crate) fn withdraw(&self) -> Result<(), Error> {
        let _withdrawing = self.withdrawing.lock();
        let Some(segment) = self.state.lock().segment.clone() else { return Ok(()) };
        self.journal.withdraw(&segment)?;
        self.state.lock().segment = None;
        Ok(())
    }

    /// Withdraws the log from the journal permanently.
    pub(crate) fn retire(&self) -> Result<(), Error> {
        self.state.lock().is_retired = true;
        self.withdraw()
    }

    pub(crate) fn commit(&self, ticket: Ticket) -> Result<(), Error> {
        self.journal.commit(ticket)
    }

    /// Returns the offset up to which a trim has fsynced the log.
    pub(crate) fn synced_end(&self) -> Offset {
        let state = self.state.lock();
        Offset(state.segment.as_ref().map_or(0, |segment| segment.synced_end.load(Ordering::Acquire)))
    }

    /// Fails the journal after a failed fsync of the log, which keeps the log's entries: they may now be the only
    /// copies. A log that was deleted while its job was queued has no entries, and leaves the journal intact.
    pub(crate) fn on_failed_sync(&self) {
        if self.state.lock().segment.is_some() {
            self.journal.fail();
        }
    }
}

impl Log {
    /// Lets the log use the journal of its log directory whenever the log has `flush.messages=1`. Call this again
    /// after a move to another directory.
    pub fn use_journal(&mut self, journal: &Arc<Journal>) {
        assert_eq!(
            self.location.dir().parent(),
            Some(&*journal.dir),
            "a journal serves only its own directory"
        );
        self.location.join_journal(&self.topic_partition, || Member {
            journal: journal.clone(),
            state: Mutex::default(),
            withdrawing: Mutex::default(),
        });
    }

    /// Copies to the journal what was just written to the active segment, from `position` to its end.
    pub(crate) fn copy_to_journal<'a>(
        &mut self,
        position: u64,
        parts: impl Iterator<Item = &'a [u8]> + Clone,
    ) {
        if matches!(self.durability.coverage, Coverage::Complete(_)) {
            let ticket = self.try_copy_to_journal(position, parts);
            self.durability.coverage = ticket.map_or(Coverage::Incomplete, Coverage::Complete);
        }
    }

    /// Copies to the journal what was written while the active segment's fsync was in flight.
    pub(crate) fn catch_up_journal(&mut self) {
        let Coverage::AfterSync(position) = self.durability.coverage else { return };
        let last = match self.active.segment.size().checked_sub(position) {
            Some(0) => Some(Ticket::default()),
            Some(length @ ..=WRITE_BYTES_MAX) => self
                .read_active(position, length as usize)
                .and_then(|bytes| self.try_copy_to_journal(position, std::iter::once(&bytes[..]))),
            _ => None,
        };
        self.durability.coverage = last.map_or(Coverage::Incomplete, Coverage::Complete);
    }

    /// Reads a range of the active segment. Returns `None` after an error, which the segment's own fsync then reports.
    fn read_active(&self, position: u64, length: usize) -> Option<Vec<u8>> {
        let mut bytes = vec![0; length];
        let filled = read_full(&*self.active.segment.opened().ok()?, &mut bytes, position).ok()?;
        (filled == length).then_some(bytes)
    }

    /// Adds a write to the journal. Returns `None` if the log or the write is not eligible, or the journal has no
    /// room.
    fn try_copy_to_journal<'a>(
        &self,
        position: u64,
        parts: impl Iterator<Item = &'a [u8]> + Clone,
    ) -> Option<Ticket> {
        let member = self.location.journal()?;
        let topic_id = self.topic_id?;
        let active = &self.active.segment;
        let mut state = member.state.lock();
        if state.is_retired || self.config.flush_messages > 1 || active.size() - position > WRITE_BYTES_MAX {
            return None;
        }

        let journal = &member.journal;
        let segment = state.segment.get_or_insert_with(|| {
            let target = Target { topic_id, partition: self.topic_partition.clone(), base: active.base() };
            Arc::new(JournaledSegment {
                id: journal.next_segment_id.fetch_add(1, Ordering::Relaxed),
                path: target.segment_path(&journal.dir),
                target: target.encode(),
                synced_end: AtomicI64::default(),
            })
        });
        journal.append(segment, position, self.ends.log_end, parts)
    }

    /// See [`Member::withdraw`].
    pub(crate) fn withdraw_from_journal(&mut self) -> Result<(), Error> {
        let Some(member) = self.location.journal() else { return Ok(()) };
        member.withdraw()?;
        // A new segment gets no entries before its own fsync, because a replay could not place them.
        self.durability.coverage = Coverage::Incomplete;
        self.recovery_point = self.recovery_point.max(self.ends.durable_end);
        Ok(())
    }
}
