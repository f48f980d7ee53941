//! Serves the Raft requests of other replicas: Fetch, FetchSnapshot, Vote, BeginQuorumEpoch and
//! EndQuorumEpoch.
//!
//! Invariant: a Fetch is delayed only while its response would have no error, no records, no diverging epoch,
//! no snapshot id and no higher high watermark than the request's, and for at most its `max_wait_ms`. If the
//! request omits its high watermark, a higher one does not end the delay.
//! `a_fetch_is_delayed_until_new_records_or_its_deadline` tests only new records and the deadline.

use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, Offset};
use base::time::{MonoTime, Now};
use quorum::fetch_messages::Payload;
use quorum::log_divergence::LogRange;
use quorum::{InboundRequest, RaftRequest, RaftResponse, SnapshotId};
use wire::piece::Piece;

use super::MetadataReplica;
use crate::error::Error;

/// The callback that sends a response.
pub type ResponseCallback = Box<dyn FnOnce(RaftResponse) + Send>;

/// A Fetch that waits for new data.
pub(super) struct DelayedFetch {
    request: InboundRequest,
    deadline: MonoTime,
    on_response: ResponseCallback,
}

/// The state whose change may complete a delayed fetch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct LogState {
    log_end: Offset,
    high_watermark: Option<Offset>,
    epoch: LeaderEpoch,
    is_leader: bool,
}

impl MetadataReplica {
    /// Handles a Raft request. `on_response` is called at once, or later for a delayed Fetch.
    ///
    /// # Errors
    /// The disk failed: the process must halt.
    pub fn respond_to(
        &mut self,
        request: InboundRequest,
        on_response: ResponseCallback,
        now: Now,
    ) -> Result<(), Error> {
        if !matches!(request.body, RaftRequest::Fetch { .. } | RaftRequest::Snapshot { .. }) {
            let mut effects = Vec::new();
            let response = self.quorum.on_request(&request, now, &mut effects);
            // The vote and epoch must be persisted before the response is sent.
            self.apply(effects, now)?;
            on_response(response);
            return Ok(());
        }

        let deadline = now.mono.plus_ms(i64::from(request.max_wait_ms));
        let fetch = DelayedFetch { request, deadline, on_response };
        self.complete_or_delay(fetch, now)
    }

    /// Retries the delayed fetches if the log state has changed or a deadline has passed.
    pub(super) fn retry_delayed_fetches(&mut self, now: Now) -> Result<(), Error> {
        let state = LogState {
            log_end: self.log.ends().log_end,
            high_watermark: self.quorum.high_watermark(),
            epoch: self.quorum.epoch(),
            is_leader: self.quorum.is_leader(),
        };

        let has_moved = self.last_log_state != state;
        self.last_log_state = state;
        if has_moved || self.next_fetch_deadline().is_some_and(|at| at <= now.mono) {
            for fetch in std::mem::take(&mut self.delayed_fetches) {
                self.complete_or_delay(fetch, now)?;
            }
        }
        Ok(())
    }

    /// Returns the earliest deadline of a delayed fetch.
    pub(super) fn next_fetch_deadline(&self) -> Option<MonoTime> {
        self.delayed_fetches.iter().map(|fetch| fetch.deadline).min()
    }

    /// Responds to a fetch if there is something new for it or its deadline has passed, and otherwise delays it.
    fn complete_or_delay(&mut self, fetch: DelayedFetch, now: Now) -> Result<(), Error> {
        let response = self.build_response(&fetch.request, now)?;
        let is_ready = match (&response.content, &fetch.request.body) {
            (
                Payload::Batches { bytes, high_watermark },
                RaftRequest::Fetch { high_watermark: known, .. },
            ) => !bytes.is_empty() || high_watermark > known,
            _ => true,
        };
        if is_ready || fetch.deadline <= now.mono {
            (fetch.on_response)(response);
        } else {
            self.delayed_fetches.push(fetch);
        }
        Ok(())
    }

    fn build_response(&mut self, request: &InboundRequest, now: Now) -> Result<RaftResponse, Error> {
        let (code, content) = match request.body {
            RaftRequest::Fetch { epoch, offset, last_epoch, .. } => match self.quorum.check_epoch(epoch) {
                ErrorCode::NONE => (ErrorCode::NONE, self.read_log(request, offset, last_epoch, now)?),
                code => (code, Payload::Nothing),
            },
            RaftRequest::Snapshot { epoch, id, position } => match self.quorum.check_epoch(epoch) {
                ErrorCode::NONE => {
                    self.record_fetch(request, None, now)?;
                    match self.files.read_chunk(id, position, request.max_bytes)? {
                        Ok((size, bytes)) => {
                            (ErrorCode::NONE, Payload::SnapshotChunk { id, size, position, bytes })
                        }
                        Err(code) => (code, Payload::Nothing),
                    }
                }
                code => (code, Payload::Nothing),
            },
            _ => unreachable!("only fetches are delayed"),
        };
        Ok(RaftResponse { leadership: self.quorum.leadership(code), content })
    }

    /// Reports a replica's fetch to the Raft state machine.
    fn record_fetch(&mut self, request: &InboundRequest, end: Option<Offset>, now: Now) -> Result<(), Error> {
        let mut effects = Vec::new();
        self.quorum.on_fetch_from(request.key, end, now, &mut effects);
        self.apply(effects, now)
    }

    /// Returns the content of a Fetch response: batches from `offset` on, or else the point of divergence or the
    /// snapshot that the replica needs.
    fn read_log(
        &mut self,
        request: &InboundRequest,
        offset: Offset,
        last_epoch: LeaderEpoch,
        now: Now,
    ) -> Result<Payload, Error> {
        let ends = self.log.ends();
        let snapshots = self.snapshots.ids();
        // A snapshot installed from an earlier leader leaves a gap with unknown epochs after the older snapshots, so
        // those older snapshots are skipped.
        let oldest = snapshots.iter().find(|id| id.end_offset >= ends.log_start);
        let snapshots = oldest.copied().zip(snapshots.last().copied());
        let log_range = LogRange { log_start: ends.log_start, log_end: ends.log_end, snapshots };

        let reader = self.log.reader();
        if let Some(redirect) =
            log_range.divergence(offset, last_epoch, |epoch| reader.end_offset_for_epoch(epoch))
        {
            // The fetch is reported without an offset, because the replica's log is not known to match this one.
            self.record_fetch(request, None, now)?;
            return Ok(redirect);
        }

        let max_bytes = request.max_bytes.min(usize::try_from(self.settings.fetch_max_bytes).unwrap_or(0));

        // `true` returns the first batch even if it exceeds `max_bytes`.
        let read = self.log.reader().read(offset, ends.log_end, max_bytes, true);
        let bytes = match read {
            Ok(read) => read.records.as_ref().map_or_else(|| Ok(Default::default()), Piece::to_bytes),
            // The fetch offset is beyond the log end offset. The logs may still match up to there.
            Err(storage::read::ReadError::OffsetOutOfRange { .. }) => {
                let epoch = self.log.reader().latest_epoch().unwrap_or_default();
                return Ok(Payload::Diverges { epoch, end: ends.log_end });
            }
            Err(storage::read::ReadError::Storage(error)) => return Err(Error::Storage(error)),
        };
        let bytes = bytes.map_err(|error| super::io_error("read", &self.log.dir(), error))?;
        self.record_fetch(request, Some(offset), now)?;
        Ok(Payload::Batches { bytes, high_watermark: self.quorum.leader_high_watermark() })
    }
}

/// Returns whether other replicas may fetch this snapshot. The bootstrap snapshot is excluded.
pub(super) fn is_fetchable(id: SnapshotId) -> bool {
    id != SnapshotId::BOOTSTRAP
}
