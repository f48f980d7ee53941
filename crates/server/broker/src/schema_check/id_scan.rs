//! Reads the schema ids of a batch, and judges them with the verdicts that are at hand.
//!
//! Records are read strictly, as consumers read them. No lookup follows an id that is not registered, because random
//! data looks like many ids; the later records with unknown ids are then not listed.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use base::config::schema_validation::SubjectNameStrategy;
use base::time::MonoTime;
use bytes::Bytes;
use wire::compress::{DecompressError, Decompressors};
use wire::record::{Record, Records, RecordsError};
use wire::schema_id::{Frame, FrameError, Part};

use super::checked_topic::{CheckedTopic, UsedId};
use super::registry::{BAD_RECORDS_MAX, BadRecord, BodyVerdict, DECOMPRESSED_BYTES_MAX, Fault, IdVerdict};

thread_local! {
    /// This thread's codec contexts, which keep no state between batches.
    static DECOMPRESSORS: RefCell<Decompressors> = RefCell::default();
}

/// The batch cannot be judged before this id is looked up.
pub(super) struct NeedsLookup(pub(super) UsedId);

/// One pass over a batch.
pub(super) struct IdScan<'a> {
    topic: &'a Arc<CheckedTopic>,
    /// The verdicts that were looked up for this batch. Only these can refuse a record.
    looked_up: &'a BTreeMap<UsedId, IdVerdict>,
    now: MonoTime,
    /// The last cached verdict of a key and of a value. Most batches have one id for each.
    last_cached: [Option<(UsedId, IdVerdict)>; 2],
    has_unregistered_id: bool,
    bad_records: Vec<BadRecord>,
    omitted: u64,
}

impl<'a> IdScan<'a> {
    pub(super) fn new(
        topic: &'a Arc<CheckedTopic>,
        looked_up: &'a BTreeMap<UsedId, IdVerdict>,
        now: MonoTime,
    ) -> Self {
        Self {
            topic,
            looked_up,
            now,
            last_cached: [None, None],
            has_unregistered_id: false,
            bad_records: Vec::new(),
            omitted: 0,
        }
    }

    pub(super) fn run(mut self, batch: &Bytes) -> Result<BodyVerdict, NeedsLookup> {
        let records =
            DECOMPRESSORS.with_borrow_mut(|codecs| Records::new(batch, codecs, DECOMPRESSED_BYTES_MAX));
        let records = match records {
            Ok(records) => records,
            Err(RecordsError::Decompress(DecompressError::TooLarge(_))) => return Ok(BodyVerdict::TooLarge),
            Err(_) => return Ok(BodyVerdict::Unreadable),
        };

        for (index, record) in (0..).zip(records) {
            let Ok(record) = record else { return Ok(BodyVerdict::Unreadable) };
            if self.passes(index, &record, Part::Key)? {
                self.passes(index, &record, Part::Value)?;
            }
        }
        Ok(BodyVerdict::Checked { bad_records: self.bad_records, omitted: self.omitted })
    }

    /// Returns whether a key or value is valid, and lists the record, which has this `index` in the batch, if it is
    /// known not to be. The error names an id that must be looked up first. A null passes, and so does a part that the
    /// topic does not validate.
    #[inline]
    fn passes(&mut self, index: i32, record: &Record, part: Part) -> Result<bool, NeedsLookup> {
        let Some(strategy) = self.topic.strategy(part) else { return Ok(true) };
        let data = match part {
            Part::Key => &record.key,
            Part::Value => &record.value,
        };
        let Some(data) = data else { return Ok(true) };

        let header =
            if record.headers.is_empty() { None } else { record.headers.last(part.header_name()).flatten() };
        let frame = match Frame::parse(data, header.as_deref()) {
            Ok(frame) => frame,
            Err(error) => {
                let topic = self.topic;
                self.list(index, Fault::NoId, || {
                    missing_id_reason(&topic.name, part, strategy, error).into()
                });
                return Ok(false);
            }
        };

        let used = UsedId { part, id: frame.id };
        match self.looked_up.get(&used) {
            Some(verdict) if allows(verdict, &frame) => Ok(true),
            Some(verdict) => {
                self.has_unregistered_id = true;
                self.list(index, Fault::NotRegistered, || unregistered_reason(used, verdict, strategy));
                Ok(false)
            }
            None if self.cache_allows(used, &frame) => Ok(true),

            // The batch has failed already, so this id is not looked up, and its record is not listed.
            None if self.has_unregistered_id => Ok(false),
            None => Err(NeedsLookup(used)),
        }
    }

    fn cache_allows(&mut self, used: UsedId, frame: &Frame<'_>) -> bool {
        let last = &mut self.last_cached[used.part as usize];
        if last.as_ref().is_none_or(|(last_used, _)| *last_used != used) {
            *last = self.topic.positive_verdict(used, self.now).map(|verdict| (used, verdict));
        }
        last.as_ref().is_some_and(|(_, verdict)| allows(verdict, frame))
    }

    #[cold]
    fn list(&mut self, index: i32, fault: Fault, reason: impl FnOnce() -> Arc<str>) {
        if self.bad_records.len() < BAD_RECORDS_MAX {
            self.bad_records.push(BadRecord::new(index, fault, reason()));
        } else {
            self.omitted += 1;
        }
    }
}

fn allows(verdict: &IdVerdict, frame: &Frame<'_>) -> bool {
    match verdict {
        IdVerdict::Registered => true,
        IdVerdict::RegisteredMessages(messages) => {
            let Ok((indexes, _)) = frame.protobuf() else { return false };
            messages.iter().any(|message| indexes.iter().eq(message.iter().copied()))
        }
        IdVerdict::NotRegistered(_) => false,
    }
}

fn missing_id_reason(topic: &str, part: Part, strategy: SubjectNameStrategy, error: FrameError) -> String {
    let problem = if error == FrameError::InvalidHeader {
        format!("the header {} holds no schema id", part.header_name())
    } else {
        format!("the {part} has no schema id")
    };
    if strategy == SubjectNameStrategy::TopicName {
        format!("{problem}; it needs one of the subject {topic}-{part}")
    } else {
        format!("{problem}; it needs one of the subject that {} gives it", strategy.name())
    }
}

fn unregistered_reason(used: UsedId, verdict: &IdVerdict, strategy: SubjectNameStrategy) -> Arc<str> {
    if let IdVerdict::NotRegistered(reason) = verdict {
        return reason.clone();
    }
    let UsedId { part, id } = used;
    format!(
        "the {part} names no Protobuf message of schema {id} that is registered under {}",
        strategy.name()
    )
    .into()
}
