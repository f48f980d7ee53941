//! The schema check of one batch: obtains the batch's verdict, and turns that into the producer's result.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Poll, Waker, ready};

use base::config::schema_validation::{ValidationAction, ValidationLevel};
use base::error_code::ErrorCode;
use base::time::{MonoTime, Now};
use bytes::Bytes;
use storage::append::{AppendRefusal, RecordError};
use wire::batch::Batch;

use super::checked_topic::{BodyResult, CheckedTopic, LookupNumber, UsedId};
use super::id_scan::{IdScan, NeedsLookup};
use super::registry::{BadRecord, BodyVerdict, DECOMPRESSED_BYTES_MAX, IdVerdict, Unavailable};
use super::statistics::Sender;

/// The check of one batch.
pub(crate) struct BatchCheck {
    topic: Arc<CheckedTopic>,
    stage: Stage,
    looked_up: BTreeMap<UsedId, IdVerdict>,
    /// The number of the topic's next lookup when this batch first needed one.
    arrival: Option<LookupNumber>,
}

/// The stages of a check. Which path it takes depends on whether the topic validates only ids, or the data too.
///
/// ```text
///   ReadingIds ⇄ AwaitingId         SendingBodies ─► AwaitingBodies
///        └───────────┴─────► Done ◄───────┴───────────────┘
/// ```
enum Stage {
    ReadingIds,
    AwaitingId(UsedId),
    SendingBodies,
    AwaitingBodies(BodyResult),
    Done(Result<BodyVerdict, Unavailable>),
}

impl BatchCheck {
    pub(crate) fn new(topic: Arc<CheckedTopic>) -> Self {
        let stage = match topic.rules.level {
            ValidationLevel::Id => Stage::ReadingIds,
            ValidationLevel::Body => Stage::SendingBodies,
        };
        Self { topic, stage, looked_up: BTreeMap::new(), arrival: None }
    }

    /// Advances the check. If the result is pending, `waker` is woken when the check can go on. A check either reads
    /// the records' schema ids and looks up the unknown ones, or sends the records' bodies to the registry.
    pub(crate) fn poll(&mut self, batch: &Bytes, waker: &Waker, now: MonoTime) -> Poll<()> {
        loop {
            self.stage = match &self.stage {
                Stage::ReadingIds => match IdScan::new(&self.topic, &self.looked_up, now).run(batch) {
                    Ok(verdict) => Stage::Done(Ok(verdict)),
                    Err(NeedsLookup(used)) => Stage::AwaitingId(used),
                },
                Stage::AwaitingId(used) => {
                    // `since` numbers the first lookup that begins after the batch's arrival. An earlier negative
                    // verdict does not count.
                    let since = *self.arrival.get_or_insert_with(|| self.topic.next_lookup());
                    match ready!(self.topic.poll_lookup(*used, since, waker, now)) {
                        Ok(verdict) => {
                            let before = self.looked_up.insert(*used, verdict);
                            assert!(before.is_none(), "a batch waits once for each id");
                            Stage::ReadingIds
                        }
                        Err(cause) => Stage::Done(Err(cause)),
                    }
                }
                Stage::SendingBodies => match ready!(self.topic.poll_start_body_check(batch, waker, now)) {
                    Ok(result) => Stage::AwaitingBodies(result),
                    Err(cause) => Stage::Done(Err(cause)),
                },
                Stage::AwaitingBodies(result) => {
                    let Some(result) = result.lock().take() else { return Poll::Pending };
                    Stage::Done(result)
                }
                Stage::Done(_) => return Poll::Ready(()),
            };
        }
    }

    /// Ends a pending check without a verdict.
    pub(crate) fn give_up(&mut self, cause: &str) {
        if !matches!(self.stage, Stage::Done(_)) {
            self.stage = Stage::Done(Err(Unavailable(cause.to_owned())));
        }
    }

    /// Counts the batch's faults, and returns whether the batch may be appended.
    pub(crate) fn finish(self, batch: &Bytes, sender: Sender<'_>, now: Now) -> Result<(), AppendRefusal> {
        let Stage::Done(result) = self.stage else {
            unreachable!("a check is ready or given up before it is finished")
        };
        if matches!(&result, Ok(BodyVerdict::Checked { bad_records, .. }) if bad_records.is_empty()) {
            return Ok(());
        }

        // Damage in transit is retriable, so it must not look like an invalid record. The shard verifies the CRC of
        // the batches that pass.
        let Some(batch) = Batch::parse(batch).ok().filter(Batch::is_crc_valid) else {
            return Err(AppendRefusal::of(ErrorCode::CORRUPT_MESSAGE));
        };

        let topic = &self.topic;
        let action = topic.rules.action;
        let unchecked = |code, cause: &str| {
            let reason = format!("schemas cannot be validated: {cause}");
            let records = batch.record_count().unsigned_abs().into();
            topic.statistics.lock().add_unchecked(action, &reason, records, sender, now.wall);
            AppendRefusal::new(code, reason)
        };
        let refusal = match result {
            Ok(BodyVerdict::Checked { bad_records, omitted }) => {
                topic.statistics.lock().add_invalid(action, &bad_records, omitted, sender, now.wall);
                invalid_records(&bad_records)
            }
            Ok(BodyVerdict::TooLarge) => {
                let cause =
                    format!("the batch has more than {} MiB uncompressed", DECOMPRESSED_BYTES_MAX >> 20);
                unchecked(ErrorCode::MESSAGE_TOO_LARGE, &cause)
            }
            Ok(BodyVerdict::Unreadable) => unchecked(ErrorCode::INVALID_RECORD, "the batch is malformed"),
            // Clients retry this error without refreshing metadata.
            Ok(BodyVerdict::TooSlow) => unchecked(
                ErrorCode::NOT_ENOUGH_REPLICAS,
                "checking the batch against its schema takes too long",
            ),
            Err(Unavailable(cause)) => unchecked(ErrorCode::NOT_ENOUGH_REPLICAS, &cause),
        };

        if topic.statistics.lock().is_log_due(now.mono) {
            tracing::warn!(
                topic = %topic.name,
                action = action.name(),
                client_id = sender.client_id,
                principal = sender.principal.to_string(),
                reason = refusal.reason,
                "a batch failed schema validation"
            );
        }

        match action {
            ValidationAction::Refuse => Err(refusal),
            ValidationAction::Count => Ok(()),
        }
    }
}

/// Returns the refusal of a batch with invalid records. Some clients show only the partition's message, so that
/// message repeats the first record's reason.
fn invalid_records(bad_records: &[BadRecord]) -> AppendRefusal {
    let message = format!("a record is invalid: {}", bad_records[0].reason);
    let error = |record: &BadRecord| RecordError {
        batch_index: record.index,
        message: Some(record.reason.to_string()),
    };
    AppendRefusal {
        record_errors: bad_records.iter().map(error).collect(),
        ..AppendRefusal::new(ErrorCode::INVALID_RECORD, message)
    }
}
