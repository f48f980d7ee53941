//! Staging appends: a leader assigns offsets, and a follower keeps the leader's.

use base::error_code::ErrorCode;
use base::ids::LeaderEpoch;
use base::time::{Now, WallTime};
use bytes::Bytes;
use wire::batch::{BATCH_HEADER_SIZE, Batch, BatchHeader, Batches, TimestampType};

use super::validate::{ValidatedBatch, validate};
use super::{AppendRefusal, Appended, Origin, marker_of};
use crate::log::Log;
use crate::producers::{BatchEntry, Marker, ProducerBatch};

impl Log {
    /// Validates one batch, assigns its offsets and queues it for the next [`Log::write_staged`]. Does no
    /// I/O, except to roll the segment or to scan for a duplicate that the producer snapshot omitted.
    ///
    /// # Errors
    /// The batch was rejected and is not staged.
    pub fn stage(
        &mut self,
        now: Now,
        leader_epoch: LeaderEpoch,
        batch: Bytes,
        origin: Origin,
    ) -> Result<Appended, AppendRefusal> {
        match self.admit(now, leader_epoch, &batch, origin)? {
            Admitted::Duplicate(original) => Ok(original),
            Admitted::New { header, payload, producer } => {
                self.maybe_roll(now, &header)?;
                Ok(self.enqueue(now, header, payload, producer))
            }
        }
    }

    /// Like [`Log::stage`], but stages nothing and returns `None` if the batch or its write would create, sync or remove a
    /// file.
    ///
    /// # Errors
    /// The batch was rejected and is not staged.
    pub fn stage_in_place(
        &mut self,
        now: Now,
        leader_epoch: LeaderEpoch,
        batch: &Bytes,
        origin: Origin,
    ) -> Result<Option<Appended>, AppendRefusal> {
        match self.admit(now, leader_epoch, batch, origin)? {
            Admitted::Duplicate(original) => Ok(Some(original)),
            Admitted::New { header, payload, producer } => {
                let is_abort = matches!(&producer, Some(ProducerUpdate::Marker(marker)) if !marker.committed);
                if !self.grows_in_place(&mut self.staged_growth(), &header.view(), is_abort, now) {
                    return Ok(None);
                }
                Ok(Some(self.enqueue(now, header, payload, producer)))
            }
        }
    }

    /// Validates a batch, stamps its header and checks it against the producer state. Nothing is staged yet.
    fn admit(
        &mut self,
        now: Now,
        leader_epoch: LeaderEpoch,
        batch: &Bytes,
        origin: Origin,
    ) -> Result<Admitted, AppendRefusal> {
        self.check_online()?;
        let valid = validate(&self.topic_partition, &self.config, now, batch, origin)?;
        let ValidatedBatch { mut header, payload } = valid;

        header.stamp(self.next_offset, leader_epoch);
        let last_offset = header.view().last_offset();
        if last_offset < self.next_offset || last_offset.0 == i64::MAX {
            return Err(AppendRefusal::because(ErrorCode::UNKNOWN_SERVER_ERROR, "the offset would overflow"));
        }

        let producer = producer_update(&header, batch)?;
        match &producer {
            Some(ProducerUpdate::Data(batch)) => {
                if origin == Origin::Client
                    && let Some(original) = self.producers.duplicate(batch)
                {
                    return Ok(self.duplicate(original));
                }
                if let Err(refusal) = self.producers.check(batch, origin) {
                    // The batch may still be a retry of an older batch that the producer snapshot omitted.
                    let original =
                        if origin == Origin::Client { self.find_duplicate_in_log(batch)? } else { None };
                    return original.map(|original| self.duplicate(original)).ok_or(refusal.into());
                }
            }
            Some(ProducerUpdate::Marker(marker)) => self.producers.check_marker(marker, origin)?,
            None => {}
        }

        // Replicated batches do not pass through this function, and have no such check, because the leader may have
        // accepted a batch before `segment.bytes` was lowered.
        let size = header.view().size();
        if size > self.config.segment_bytes as usize {
            let reason = format!("batch of {size} bytes exceeds segment.bytes={}", self.config.segment_bytes);
            return Err(AppendRefusal::because(ErrorCode::RECORD_LIST_TOO_LARGE, reason));
        }
        Ok(Admitted::New { header, payload, producer })
    }

    fn duplicate(&self, original: BatchEntry) -> Admitted {
        Admitted::Duplicate(Appended {
            first_offset: original.base_offset(),
            last_offset: original.last_offset,
            log_append_time: Some(WallTime(original.timestamp)),
            log_start_offset: self.ends.log_start,
            duplicate: true,
        })
    }

    /// Stages batches fetched from the leader, keeping their offsets and leader epochs. Stops at the first
    /// batch with an epoch above `leader_epoch`, which this replica has not yet learned from the metadata.
    /// Returns `None` if nothing was staged.
    ///
    /// # Errors
    /// A batch fails its CRC or starts below the log end offset: nothing is staged. If a transaction marker
    /// is malformed or a roll fails, the preceding batches stay staged.
    pub fn stage_replicated(
        &mut self,
        now: Now,
        leader_epoch: LeaderEpoch,
        batches: Bytes,
    ) -> Result<Option<Appended>, AppendRefusal> {
        self.check_online()?;
        let checked_bytes = self.check_replicated(leader_epoch, &batches)?;

        let mut appended: Option<Appended> = None;
        let mut position = 0;
        while position < checked_bytes {
            let batch = Batch::parse(&batches[position..]).expect("it was parsed before");
            let header = batch.header();
            let bytes = batches.slice(position..position + batch.size());
            position += bytes.len();

            let producer = producer_update(&header, &bytes)?;
            self.maybe_roll(now, &header)?;
            let staged = self.enqueue(now, header, bytes.slice(BATCH_HEADER_SIZE..), producer);
            let first_offset = appended.map_or(staged.first_offset, |earlier| earlier.first_offset);
            appended = Some(Appended { first_offset, ..staged });
        }
        Ok(appended)
    }

    /// Starts a leader epoch at the log end offset, so that followers can query the epoch before the leader's first
    /// append. The leader epoch checkpoint is persisted after the next write.
    pub fn begin_epoch(&mut self, epoch: LeaderEpoch) {
        self.assign_epoch(epoch, self.next_offset);
    }

    /// Validates replicated batches, and returns how many bytes at the start of `batches` are to be appended. A
    /// trailing partial batch, truncated by the fetch size limit, is ignored.
    fn check_replicated(&self, leader_epoch: LeaderEpoch, batches: &Bytes) -> Result<usize, AppendRefusal> {
        let mut checked_bytes = 0;
        let mut next = self.next_offset;
        for batch in Batches::new(batches) {
            let batch = match batch {
                Ok(batch) => batch,
                Err(tail) if tail.is_torn() => break,
                Err(tail) => {
                    return Err(AppendRefusal::because(ErrorCode::CORRUPT_MESSAGE, tail.to_string()));
                }
            };

            // The batches of a later epoch than `leader_epoch` are left out, without an error, because this replica
            // has not yet learned of that epoch from the metadata.
            if batch.partition_leader_epoch() > leader_epoch {
                break;
            }

            if !batch.is_crc_valid() {
                let reason =
                    format!("checksum of the batch at offset {} does not match", batch.base_offset());
                return Err(AppendRefusal::because(ErrorCode::CORRUPT_MESSAGE, reason));
            }
            let (base, last) = (batch.base_offset(), batch.last_offset());
            if base < next || last < base || last.0 == i64::MAX {
                let reason = format!("batch [{base}, {last}] does not follow log end offset {next}");
                return Err(AppendRefusal::because(ErrorCode::UNKNOWN_SERVER_ERROR, reason));
            }

            next = last.next();
            checked_bytes += batch.size();
        }
        Ok(checked_bytes)
    }

    /// Rolls the active segment if the batch requires it.
    fn maybe_roll(&mut self, now: Now, header: &BatchHeader) -> Result<(), AppendRefusal> {
        let view = header.view();
        let (base, last) = (view.base_offset(), view.last_offset());
        if self.must_roll(now, self.staged.bytes(), &view) {
            self.write_staged(now)?;
            // To recovery, an offset gap between two segments would look like a lost tail. So the new segment starts
            // at the next offset and contains the gap, unless its relative offsets would then overflow.
            let fits = last.0 - self.next_offset.0 <= i64::from(i32::MAX);
            self.roll_at(if fits { self.next_offset } else { base }, now)?;
        }
        Ok(())
    }

    /// Queues a validated batch, and updates the leader epoch cache, the producer state and the next offset.
    fn enqueue(
        &mut self,
        now: Now,
        header: BatchHeader,
        payload: Bytes,
        producer: Option<ProducerUpdate>,
    ) -> Appended {
        let view = header.view();
        let (first_offset, last_offset) = (view.base_offset(), view.last_offset());
        assert!(first_offset >= self.next_offset, "a batch must not start below the log end offset");
        self.assign_epoch(view.partition_leader_epoch(), first_offset);
        let is_log_append = view.attributes().timestamp_type() == TimestampType::LogAppendTime;

        match producer {
            Some(ProducerUpdate::Data(batch)) => self.producers.apply(&batch),
            Some(ProducerUpdate::Marker(marker)) => {
                // A marker that aborts a transaction yields an entry for the transaction index.
                let completed = self.producers.apply_marker(&marker);
                self.staged.aborted.extend(completed.and_then(|completed| completed.aborted()));
            }

            // A batch without a producer only moves the producer state's end offset.
            None => self.producers.advance(last_offset.next()),
        }

        self.staged.push(header, payload);
        self.next_offset = last_offset.next();
        Appended {
            first_offset,
            last_offset,
            log_append_time: is_log_append.then_some(now.wall),
            log_start_offset: self.ends.log_start,
            duplicate: false,
        }
    }
}

/// A batch that has passed validation.
enum Admitted {
    /// A producer's retry, with the offsets of the original.
    Duplicate(Appended),
    New {
        header: BatchHeader,
        payload: Bytes,
        producer: Option<ProducerUpdate>,
    },
}

/// A batch's effect on the producer state.
enum ProducerUpdate {
    Data(ProducerBatch),
    Marker(Marker),
}

/// Returns the batch's effect on the producer state; `None` if it has none.
fn producer_update(header: &BatchHeader, bytes: &Bytes) -> Result<Option<ProducerUpdate>, AppendRefusal> {
    let view = header.view();
    if !view.has_producer_id() {
        return Ok(None);
    }
    if !view.attributes().is_control() {
        return Ok(ProducerBatch::of(&view).map(ProducerUpdate::Data));
    }
    let marker =
        marker_of(bytes).map_err(|reason| AppendRefusal::because(ErrorCode::CORRUPT_MESSAGE, reason))?;
    // `bytes` still has the writer's base offset; only `header` has the assigned base offset.
    Ok(marker.map(|marker| ProducerUpdate::Marker(Marker { offset: view.base_offset(), ..marker })))
}
