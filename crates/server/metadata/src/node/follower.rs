//! The follower side of the metadata log: appends and replays fetched batches, truncates, and installs
//! snapshots. Committed records are published as on the leader.
//!
//! Invariants:
//! - If a fetched record or snapshot cannot be decoded, the node stops without storing it. So the log stays
//!   readable, and an upgraded binary fetches it again. Tested by `an_undecodable_record_is_not_appended` and
//!   `an_undecodable_snapshot_is_not_stored`. A record that decodes but fails to replay is already in the log
//!   when the node stops.
//! - The node halts rather than truncate below its high watermark, or install a snapshot that ends below it.
//!   It then refuses to restart until an operator has run a command of [`super::recovery`]. Tested by
//!   `committed_records_are_never_discarded`. After a restart, the check uses the `committed-offset` file,
//!   which can lag, so committed records above its offset can be truncated. Until the high watermark is known
//!   again, a truncation quarantines records from before the restart (see `committed`, which also halts the
//!   node for other conflicts).
//! - While the process runs, the offset of the published image never decreases. `ReplicaManager::publish` asserts it
//!   on a broker, and `no_topic_seems_deleted_during_truncation_or_voter_changes` checks that no delta
//!   deletes a topic.

use base::ids::{LeaderEpoch, Offset};
use base::time::Now;
use bytes::Bytes;
use machine::Stamp;
use protocol::metadata_record::MetadataRecord;
use protocol::request::{Request, Response};
use quorum::fetch_messages::Payload;
use quorum::{
    Content, Endpoint, LogBatch, LogBatches, OutboundRequest, RaftResponse, RequestFailure, RequestSender,
    Snapshot, SnapshotId, log_divergence,
};

use super::committed::find_regression;
use super::load::{self, whole_batches};
use super::{MetadataReplica, UnpublishedBatch};
use crate::delta::Delta;
use crate::error::Error;
use crate::image::{Image, ReplayError};
use crate::state::State;

/// How long the leader may delay a Fetch that has no new data, as in Kafka.
const MAX_WAIT_MS: i32 = 500;

/// An outbound Raft request.
#[derive(Clone, Debug, PartialEq)]
pub struct Message {
    /// The request number, to pass back with the response or failure.
    pub number: u64,
    /// The destination.
    pub to: Endpoint,
    /// The request.
    pub request: Request,
}

impl MetadataReplica {
    /// Returns the next Raft request to send; call it until it returns `None`. Report each result to
    /// [`MetadataReplica::on_response`].
    pub fn next_request(&mut self, now: Now) -> Option<Message> {
        let OutboundRequest { number, recipient: to, mut body } = self.quorum.next_request(now)?;
        self.committed.redirect(number, &mut body, &self.log);
        let sender = RequestSender {
            cluster_id: self.settings.cluster_id.clone(),
            key: self.quorum.local().key,
            max_wait_ms: MAX_WAIT_MS,
            max_bytes: self.settings.fetch_max_bytes,
        };
        Some(Message { number, to, request: body.to_request(&sender) })
    }

    /// Handles the response to request `number`, or its failure.
    ///
    /// # Errors
    /// A fatal error: the process must halt.
    pub fn on_response(
        &mut self,
        number: u64,
        reply: Result<Response, RequestFailure>,
        now: Now,
    ) -> Result<(), Error> {
        let reply = reply.and_then(|response| {
            RaftResponse::from_response(response).map_err(|reason| {
                tracing::warn!(reason, "invalid response from a controller");
                RequestFailure::Unknown
            })
        });

        let mut effects = Vec::new();
        let mut reply = match reply {
            Ok(reply) => reply,
            Err(failure) => {
                self.quorum.on_request_failure(number, failure, now, &mut effects);
                return self.apply(effects, now);
            }
        };

        // A probe is a Fetch that checks whether the leader has a batch that was committed here. If this is its
        // response, the content is checked and removed.
        self.committed.check_probe(number, &mut reply)?;

        // If the leader's log diverges below the high watermark, the replica halts durably, so that a restart fails
        // too.
        let diverges = matches!(reply.content, Payload::Diverges { .. });
        self.quorum.on_response(number, reply, now, &mut effects).map_err(|error| {
            if diverges {
                self.committed.halt(&error.to_string())
            } else {
                Error::Quorum { path: self.log.dir().to_path_buf(), error }
            }
        })?;
        self.apply(effects, now)
    }

    /// Decodes, appends and replays fetched batches.
    pub(super) fn replicate(&mut self, bytes: Bytes, now: Now) -> Result<(), Error> {
        // All batches are decoded before any is stored, so that the log never holds a record that this version
        // cannot read.
        let whole = bytes.slice(..whole_batches(&bytes));
        let mut batches = Vec::new();
        for batch in LogBatches::new(whole.clone()) {
            let batch = batch.map_err(|error| Error::Quorum { path: self.log.dir().to_path_buf(), error })?;
            let records = self.read(&batch)?;
            batches.push((batch, records));
        }

        let staged = self.log.stage_replicated(now, self.quorum.epoch(), whole);
        let staged = staged.map_err(|refusal| {
            let reason = refusal.message.unwrap_or(refusal.reason);
            Error::Refused(format!("{}: {reason}", self.log.dir().display()))
        })?;
        let Some(appended) = staged else { return Ok(()) };
        self.log.write_staged(now)?;

        let end = appended.last_offset.next();
        let mut last_epoch = LeaderEpoch(0);
        for (batch, records) in batches.into_iter().take_while(|(batch, _)| batch.end <= end) {
            last_epoch = batch.epoch;
            self.replay(batch, records)?;
        }
        self.quorum.on_log_replicated(end, last_epoch);
        Ok(())
    }

    /// Decodes the metadata records of a batch. Fails on an unknown record.
    fn read(&self, batch: &LogBatch) -> Result<Vec<MetadataRecord>, Error> {
        let Content::Data(values) = &batch.content else { return Ok(Vec::new()) };
        let read = |(offset, value): &(Offset, Bytes)| {
            let stamp = Stamp::new(*offset, batch.epoch);
            let record = MetadataRecord::decode(value.clone()).map_err(|error| Error::Replay {
                path: self.log.dir().to_path_buf(),
                error: ReplayError { stamp, reason: format!("it cannot be read: {error}") },
            });
            record.map(|(record, _)| record)
        };
        values.iter().map(read).collect()
    }

    /// Applies an appended batch: control records to the quorum, and metadata records to the state.
    fn replay(&mut self, batch: LogBatch, records: Vec<MetadataRecord>) -> Result<(), Error> {
        let path = || self.log.dir().to_path_buf();
        if let Content::Control(controls) = &batch.content {
            for (offset, record) in controls {
                let taken = self.quorum.apply_control_record(*offset, record);
                taken.map_err(|error| Error::Quorum { path: path(), error })?;
            }
            self.shard.skip_to(batch.end);
            self.sync_kraft_version();
            return Ok(());
        }

        let replayed = self.shard.replicated(Stamp::new(batch.base, batch.epoch), &records);
        replayed.map_err(|error| Error::Replay { path: path(), error })?;

        let mut delta = Delta::default();
        for record in &records {
            delta.note(&self.appended, record);
        }
        self.appended = self.shard.replicated_state().image().clone();
        let (end, timestamp, size) = (batch.end, batch.timestamp, batch.size as u64);
        self.unpublished.push_back(UnpublishedBatch { end, delta, timestamp, size });
        Ok(())
    }

    /// Truncates the log where it diverges from the leader's, and reloads the state.
    pub(super) fn truncate(&mut self, epoch: LeaderEpoch, end: Offset, now: Now) -> Result<(), Error> {
        let own = self.log.reader().end_offset_for_epoch(epoch);
        let to = log_divergence::truncation_offset(own, epoch, end, self.log.ends().log_start);
        self.check_keeps_committed(to)?;
        if self.quorum.high_watermark().is_none() && to < self.inherited_end {
            // The recorded high watermark may be stale, so an earlier process may have seen these records committed.
            let dir = self.log.quarantine_and_truncate(to, now)?;
            tracing::warn!(%to, quarantine = %dir.display(), "truncated metadata records that the leader lacks");
        } else {
            tracing::info!(%to, "truncated the metadata log where it diverges from the leader's");
            self.log.truncate_to(to, now)?;
        }
        self.reload(now)
    }

    /// Installs a snapshot fetched from the leader, whose log starts after this one ends, and reloads the
    /// state.
    pub(super) fn install_snapshot(&mut self, id: SnapshotId, bytes: Vec<u8>, now: Now) -> Result<(), Error> {
        let path = self.log.dir().join(id.file_name());
        let size = bytes.len();
        let bytes = Bytes::from(bytes);
        self.check_keeps_committed(id.end_offset)?;
        self.check_same_history(id)?;

        let snapshot =
            Snapshot::read(bytes.clone()).map_err(|error| Error::Quorum { path: path.clone(), error })?;
        // A stored snapshot that cannot be replayed would prevent every later start.
        let empty = Image::empty(self.settings.cluster_id.as_str());
        let mut state = State::new(empty);
        load::replay_snapshot(&mut state, id, snapshot.records, &path)?;

        if self.committed.is_unconfirmed() {
            self.check_and_quarantine(state.image(), now)?;
        }
        self.files.write_snapshot(id, &bytes)?;
        tracing::info!(
            end_offset = id.end_offset.0,
            bytes = size,
            "installed a metadata snapshot from the leader"
        );
        self.reload(now)
    }

    /// Halts if `snapshot` is older than what is committed here. Otherwise copies the log, which the snapshot will
    /// replace, to a quarantine folder.
    fn check_and_quarantine(&self, snapshot: &Image, now: Now) -> Result<(), Error> {
        // After a restart, the shard counts only the latest snapshot as committed.
        let is_all_committed = self.log.ends().log_end <= self.committed.offset();
        let committed = if is_all_committed { &self.appended } else { self.shard.committed().image() };
        if let Some(what) = find_regression(committed, snapshot) {
            return Err(self.committed.halt(&format!(
                "the leader's snapshot has an older state of {what} than the one that was committed here"
            )));
        }

        let dir = self.files.copy_to_quarantine(now)?;
        let missing = self.appended.topics().filter(|topic| snapshot.topic_by_id(topic.id).is_none());
        let missing_topics: Vec<_> = missing.map(|topic| &topic.name).collect();
        tracing::warn!(quarantine = %dir.display(), ?missing_topics, "the leader no longer has the log that would confirm this node's metadata; keeping a copy");
        Ok(())
    }

    /// Checks that discarding the log from offset `end` on loses no committed record. Otherwise halts.
    fn check_keeps_committed(&self, end: Offset) -> Result<(), Error> {
        let committed = self.shard.high_watermark().max(self.committed.offset());
        if end < committed {
            return Err(self.committed.halt(&format!(
                "following the leader would discard the log from offset {end}, but the records below \
                 {committed} were committed here"
            )));
        }
        Ok(())
    }

    /// Halts if the snapshot `id` ends with a record that is committed here in another epoch.
    fn check_same_history(&self, id: SnapshotId) -> Result<(), Error> {
        let committed = self.shard.high_watermark().max(self.committed.offset());
        if id.end_offset > committed.min(self.log.ends().log_end) {
            return Ok(());
        }
        let last = Offset(id.end_offset.0 - 1);
        match self.log.reader().epoch_of(last) {
            Some(own) if own != id.epoch => Err(self.committed.halt(&format!(
                "the leader's record at offset {last} has epoch {}, but one of epoch {own} was committed here",
                id.epoch
            ))),
            _ => Ok(()),
        }
    }

    /// Reloads the state from disk, as at startup.
    fn reload(&mut self, now: Now) -> Result<(), Error> {
        let settings = &self.settings;
        let loaded = load::load(
            &mut self.log,
            &self.files,
            &settings.cluster_id,
            settings.static_voters.as_ref(),
            now,
        )?;

        let log_end = self.log.ends().log_end;
        self.quorum.reloaded(loaded.history, log_end, loaded.last_epoch);
        self.appended = loaded.state.image().clone();
        self.unpublished.clear();
        self.needs_image_diff = true;
        self.loaded_end = log_end;
        self.inherited_end = self.inherited_end.min(log_end);

        self.shard.load(loaded.committed, loaded.committed_end, loaded.state, log_end);
        self.snapshots.reloaded(loaded.snapshots, loaded.bytes_since_snapshot, loaded.last_timestamp);
        if let Some(offset) = self.quorum.high_watermark() {
            self.commit(offset);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
