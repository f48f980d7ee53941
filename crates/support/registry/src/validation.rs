//! Checks a record batch for a broker: each key or value must match a live version of its subject.
//!
//! Invariant: the registry's state is locked to find a schema, never while data is decoded.

mod compiled_schema;
mod permits;
mod subjects;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use base::config::schema_validation::SubjectNameStrategy;
use bytes::Bytes;
use formats::interruption::interruptible;
use http_server::Caller;
use serde::Serialize;
use service_runtime::blocking::off_workers;
use tokio::sync::{Semaphore, SemaphorePermit};
use wire::compress::{DecompressError, Decompressors};
use wire::record::{Record, Records, RecordsError};
use wire::schema_id::{Frame, FrameError, Part, SchemaId};

use crate::error::{Error, Result};
use crate::schemas_topic::SchemaRegistry;
pub(crate) use compiled_schema::CompiledSchema;
use permits::TimeLimit;
use subjects::{Expected, SubjectRule};

/// The most bytes of a batch, also after decompression.
pub(crate) const BATCH_BYTES_MAX: usize = 64 << 20;
const LIGHT_BATCH_BYTES_MAX: usize = 256 << 10;
const BAD_RECORDS_MAX: usize = 1000;
const REASON_BYTES_MAX: usize = 400;
/// How long a check may take. The broker waits a little longer.
const DURATION_MAX: Duration = Duration::from_secs(4);
/// A record that has taken this long when the time is up is refused. Otherwise the batch may be sent again.
const RECORD_DURATION_MAX: Duration = Duration::from_secs(3);

thread_local! {
    static DECOMPRESSORS: RefCell<Decompressors> = RefCell::default();
}

/// A batch, and how to check it.
pub(crate) struct BatchCheck<'a> {
    pub(crate) registry: &'a SchemaRegistry,
    pub(crate) caller: &'a Caller,
    pub(crate) topic: &'a str,
    /// The strategy of keys, if they are checked.
    pub(crate) key: Option<SubjectNameStrategy>,
    /// The strategy of values, if they are checked.
    pub(crate) value: Option<SubjectNameStrategy>,
    pub(crate) batch: &'a Bytes,
}

#[derive(Serialize)]
#[serde(tag = "result", rename_all = "snake_case")]
pub(crate) enum Verdict {
    Valid,
    Invalid { bad_records: Vec<BadRecord>, omitted: u64 },
    TooLarge,
    Unreadable,
}

#[derive(Serialize)]
pub(crate) struct BadRecord {
    index: usize,
    fault: Fault,
    reason: String,
}

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
enum Fault {
    NoId,
    NotRegistered,
    InvalidBody,
}

/// Where a check runs. Handing a worker's tasks to another thread costs more than checking a small batch of Avro or
/// Protobuf.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Effort {
    /// On a worker of the runtime, for small batches.
    Light,
    /// Off the runtime's workers, for batches of any size and for JSON Schema, whose patterns can take long.
    Heavy,
}

/// How a [`Scan`] has ended.
enum Scanned {
    Verdict(Verdict),
    /// The batch needs more [`Effort`] than the scan had.
    TooHeavy,
    /// The deadline has passed, after so long in the record with this index.
    OutOfTime {
        index: usize,
        in_record: Duration,
    },
}

impl Scanned {
    /// Adds the time that the `earlier` pass spent in the same record. On a busy machine, that is much of the whole.
    fn after(self, earlier: &Self) -> Self {
        match (self, earlier) {
            (Self::OutOfTime { index, in_record }, Self::OutOfTime { index: same, in_record: before })
                if index == *same =>
            {
                Self::OutOfTime { index, in_record: in_record + *before }
            }
            (scanned, _) => scanned,
        }
    }
}

/// Why a record was not accepted.
enum Objection {
    Invalid(Fault, String),
    OutOfTime,
    /// The record needs [`Effort::Heavy`].
    TooHeavy,
    NoVerdict(Error),
}

impl From<Error> for Objection {
    fn from(error: Error) -> Self {
        Self::NoVerdict(error)
    }
}

impl BatchCheck<'_> {
    /// Checks the batch. A refusal reflects all registrations that completed before the call, on any instance.
    pub(crate) async fn run(&self) -> Result<Verdict> {
        let deadline = Instant::now() + DURATION_MAX;
        let verdict = self.on_current_state(deadline).await?;
        if !matches!(verdict, Verdict::Invalid { .. }) || deadline <= Instant::now() {
            return Ok(verdict);
        }

        // The schema may have been registered on another instance, so catch up with the topic and check again.
        self.registry.catch_up().await?;
        self.on_current_state(deadline).await
    }

    /// Checks the batch against the schemas that this instance knows now.
    async fn on_current_state(&self, deadline: Instant) -> Result<Verdict> {
        let scan =
            |effort, time_limit| Scan { check: self, effort, time_limit, known: BTreeMap::new() }.run();

        // A small batch is first checked on the runtime's own thread. If that gives no verdict, the heavy check
        // follows.
        if self.batch.len() <= LIGHT_BATCH_BYTES_MAX
            && let Scanned::Verdict(verdict) = scan(Effort::Light, TimeLimit::until(deadline))?
        {
            return Ok(verdict);
        }

        // A heavy check runs off the runtime's threads. It needs a permit of its topic, so that one topic cannot fill
        // the lanes, and each lane limits how many checks run at once. A check starts in the quick lane. If its time
        // there runs out, it starts again in the slow lane, and `after` adds up the time that both passes spent in the
        // same record.
        let of_topic = permits::of_topic(self.topic);
        let _of_topic = acquire(&of_topic, deadline).await?;
        let quick = acquire(&permits::QUICK_LANE, deadline).await?;
        let mut scanned = off_workers(|| scan(Effort::Heavy, TimeLimit::quick(deadline)))?;
        drop(quick);
        if matches!(scanned, Scanned::OutOfTime { .. }) {
            let _slow = acquire(&permits::SLOW_LANE, deadline).await?;
            scanned = off_workers(|| scan(Effort::Heavy, TimeLimit::until(deadline)))?.after(&scanned);
        }

        match scanned {
            Scanned::Verdict(verdict) => Ok(verdict),
            Scanned::TooHeavy => Ok(Verdict::TooLarge),

            // A single record that takes this long is invalid. Otherwise running out of time is no verdict on the
            // batch.
            Scanned::OutOfTime { index, in_record } if in_record >= RECORD_DURATION_MAX => {
                let seconds = RECORD_DURATION_MAX.as_secs();
                let reason = format!("checking it against its schema takes more than {seconds} s");
                Ok(Verdict::Invalid {
                    bad_records: vec![BadRecord { index, fault: Fault::InvalidBody, reason }],
                    omitted: 0,
                })
            }
            Scanned::OutOfTime { .. } => Err(too_long()),
        }
    }
}

/// Returns the error for a check that ran out of time. The error has a code of its own, because the registry has not
/// failed.
fn too_long() -> Error {
    Error::new(50090, "Checking the batch takes too long.")
}

async fn acquire(permits: &Semaphore, deadline: Instant) -> Result<SemaphorePermit<'_>> {
    let permit = tokio::time::timeout_at(deadline.into(), permits.acquire()).await.map_err(|_| too_long())?;
    Ok(permit.expect("it is never closed"))
}

/// One pass over a batch.
struct Scan<'a> {
    check: &'a BatchCheck<'a>,
    effort: Effort,
    time_limit: TimeLimit,
    /// The schema that was last accepted for each id. Plain JSON has no id.
    known: BTreeMap<(Part, Option<SchemaId>), Expected>,
}

impl Scan<'_> {
    /// Checks each record of the batch. `TooHeavy` means that the batch needs more than this scan's effort allows.
    /// Beyond `BAD_RECORDS_MAX`, bad records are only counted.
    fn run(mut self) -> Result<Scanned> {
        let limit = match self.effort {
            Effort::Light => LIGHT_BATCH_BYTES_MAX,
            Effort::Heavy => BATCH_BYTES_MAX,
        };
        let records =
            match DECOMPRESSORS.with_borrow_mut(|codecs| Records::new(self.check.batch, codecs, limit)) {
                Ok(records) => records,
                Err(RecordsError::Decompress(DecompressError::TooLarge(_))) => return Ok(Scanned::TooHeavy),
                Err(_) => return Ok(Scanned::Verdict(Verdict::Unreadable)),
            };

        let mut bad_records = Vec::new();
        let mut omitted = 0;
        for (index, record) in records.enumerate() {
            let Ok(record) = record else { return Ok(Scanned::Verdict(Verdict::Unreadable)) };
            let began = Instant::now();
            if self.time_limit.is_exceeded(began) {
                return Ok(Scanned::OutOfTime { index, in_record: Duration::ZERO });
            }
            match self.part(&record, Part::Key).and_then(|()| self.part(&record, Part::Value)) {
                Ok(()) => {}
                Err(Objection::Invalid(..)) if bad_records.len() == BAD_RECORDS_MAX => omitted += 1,
                Err(Objection::Invalid(fault, reason)) => {
                    let reason = reason[..reason.floor_char_boundary(REASON_BYTES_MAX)].to_owned();
                    bad_records.push(BadRecord { index, fault, reason });
                }
                Err(Objection::OutOfTime) => {
                    return Ok(Scanned::OutOfTime { index, in_record: began.elapsed() });
                }
                Err(Objection::TooHeavy) => return Ok(Scanned::TooHeavy),
                Err(Objection::NoVerdict(error)) => return Err(error),
            }
        }

        Ok(Scanned::Verdict(if bad_records.is_empty() {
            Verdict::Valid
        } else {
            Verdict::Invalid { bad_records, omitted }
        }))
    }

    /// Checks a record's key or value, unless that part is null or has no subject name strategy, which means that it
    /// is not validated.
    fn part(&mut self, record: &Record, part: Part) -> Result<(), Objection> {
        let (strategy, data) = match part {
            Part::Key => (self.check.key, &record.key),
            Part::Value => (self.check.value, &record.value),
        };
        let (Some(strategy), Some(data)) = (strategy, data) else { return Ok(()) };
        let header = record.headers.last(part.header_name()).flatten();
        let frame = match Frame::parse(data, header.as_deref()) {
            Ok(frame) => Some(frame),
            Err(FrameError::NoId) => None,
            Err(_) => {
                let reason = format!("the header {} holds no schema id", part.header_name());
                return Err(Objection::Invalid(Fault::NoId, reason));
            }
        };

        // The schema of each id is looked up once for the batch. It is looked up again if this record is another
        // message of the same Protobuf schema, which may have another subject.
        let key = (part, frame.map(|frame| frame.id));
        if !self.known.get(&key).is_some_and(|known| known.applies_to(frame)) {
            let rule = SubjectRule { caller: self.check.caller, topic: self.check.topic, part, strategy };
            self.known.insert(key, self.check.registry.read(|registry| rule.find(registry, frame))?);
        }

        let Expected { schema, id, subject, .. } = &self.known[&key];

        // The patterns of a JSON Schema can take long, so they are left to the heavy check.
        if schema.is_json() && self.effort == Effort::Light {
            return Err(Objection::TooHeavy);
        }
        let time_limit = self.time_limit;
        let checked =
            interruptible(move || time_limit.is_exceeded(Instant::now()), || schema.check(data, frame));

        // The outer error is an interruption, and the inner one a mismatch with the schema.
        checked.map_err(|_| Objection::OutOfTime)?.map_err(|problem| {
            let reason = format!("the {part} does not match schema {id} of the subject {subject}: {problem}");
            Objection::Invalid(Fault::InvalidBody, reason)
        })
    }
}
