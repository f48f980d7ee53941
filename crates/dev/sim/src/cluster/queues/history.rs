//! The history of a share group's deliveries and acknowledgements, and its invariants.
//!
//! - A record is not delivered after its accept or reject was confirmed, and its delivery count grows after a
//!   confirmed release.
//! - A locked record is not delivered to another member.
//! - No record is delivered before its time, or more often than the limit.
//! - Every record ends accepted or in the dead-letter topic, and only rejected or exhausted records are
//!   there.
//!
//! A deposed leader that has not learned of its successor may still deliver from its own state, as in Apache
//! Kafka. Such a delivery is not compared with what a later leader confirmed.

use std::collections::{BTreeMap, BTreeSet};

use base::ids::PartitionIndex;
use base::time::{MonoTime, Now};
use bytes::Bytes;
use protocol::messages::share_fetch_response::PartitionData;
use wire::batch::Batches;
use wire::compress::Decompressors;
use wire::record::{Record, Records};

use super::{DEAD_LETTERS, LOCK_MS, QueuePlan, TIME_HEADER};
use crate::check::Violation;
use crate::cluster::CONTROLLER;
use crate::cluster::link::Connection;
use crate::cluster::machine::Machine;
use crate::record::RecordId;

pub(super) const ACCEPT: i8 = 1;
pub(super) const RELEASE: i8 = 2;
pub(super) const REJECT: i8 = 3;

/// A partition and an offset.
pub(super) type Position = (i32, i64);
/// A leader epoch.
pub(super) type Leader = i32;

#[derive(Clone, Copy, Debug)]
pub(super) struct Delivered {
    pub(super) position: Position,
    pub(super) record: RecordId,
    count: i16,
}

struct Confirmed {
    kind: i8,
    count: i16,
    leader: Leader,
    at: MonoTime,
}

/// The locks of a worker that has not sent anything since it got them.
struct Locks {
    positions: BTreeSet<Position>,
    connection: Connection,
    leader: Leader,
    until: MonoTime,
}

#[derive(Default)]
pub(super) struct History {
    produced: BTreeMap<Position, RecordId>,
    /// Produced, and neither accepted nor seen as a dead letter.
    open: BTreeSet<Position>,
    /// The lowest delivered offset of each partition.
    first_delivered: BTreeMap<i32, i64>,
    accepted: BTreeSet<Position>,
    rejected: BTreeSet<Position>,
    confirmed: BTreeMap<Position, Vec<Confirmed>>,
    locks: BTreeMap<usize, Locks>,
    /// The high watermark of the dead-letter topic when it was last read.
    dead_letters_read: i64,
}

fn broken(check: &'static str, what: String) -> Result<(), Violation> {
    Err(Violation { check, what })
}

fn records(bytes: &Bytes) -> Vec<Record> {
    let (mut batches, mut records, mut position) = (Batches::new(bytes), Vec::new(), 0);
    while let Some(batch) = batches.next() {
        batch.expect("only whole batches are sent");
        let decoded = Records::new(&bytes.slice(position..), &mut Decompressors::new(), usize::MAX)
            .expect("a batch can be decoded");
        records.extend(decoded.map(|record| record.expect("a record can be decoded")));
        position = batches.position();
    }
    records
}

fn number(record: &Record, header: &str) -> Option<i64> {
    str::from_utf8(&record.headers.last(header)??).ok()?.parse().ok()
}

fn source(letter: &Record) -> Position {
    let number = |name| number(letter, name).expect("a dead letter names its source");
    (number("__dlq.errors.partition") as i32, number("__dlq.errors.offset"))
}

/// The committed dead letters from an offset on, and the offset after them.
fn dead_letters(machines: &[Machine], mut from: i64) -> Option<(Vec<Record>, i64)> {
    let leader =
        machines[CONTROLLER].image()?.topic_by_name(DEAD_LETTERS)?.partition(PartitionIndex(0))?.leader;
    let handle =
        machines.get(usize::try_from(leader.0).ok()?)?.node()?.hosted(DEAD_LETTERS, PartitionIndex(0))?;
    let (reader, mut letters) = (handle.shared.reader(), Vec::new());
    while let Some(piece) =
        reader.read(base::ids::Offset(from), reader.ends().high_watermark, 1, true).ok()?.records
    {
        letters.extend(records(&piece.to_bytes().ok()?));
        from = letters.last()?.offset.0 + 1;
    }
    Some((letters, from))
}

impl History {
    /// The numbers of records that were produced, and that were accepted.
    pub(super) fn counts(&self) -> (u64, u64) {
        (self.produced.len() as u64, self.accepted.len() as u64)
    }

    pub(super) fn produced(&mut self, position: Position, record: RecordId) {
        self.produced.insert(position, record);
        if !self.accepted.contains(&position) {
            self.open.insert(position);
        }
    }

    /// An acknowledgement is about to be sent. It may take effect even if no response comes.
    pub(super) fn acknowledging(&mut self, delivered: &Delivered, kind: i8) {
        match kind {
            ACCEPT => {
                self.accepted.insert(delivered.position);
                self.open.remove(&delivered.position);
            }
            REJECT => drop(self.rejected.insert(delivered.position)),
            _ => {}
        }
    }

    pub(super) fn confirmed(&mut self, delivered: &Delivered, kind: i8, leader: Leader, at: MonoTime) {
        self.confirmed.entry(delivered.position).or_default().push(Confirmed {
            kind,
            count: delivered.count,
            leader,
            at,
        });
    }

    pub(super) fn let_go(&mut self, worker: usize) {
        self.locks.remove(&worker);
    }

    /// Checks the records of a response to a fetch that was sent at `sent`, and returns them.
    pub(super) fn delivered(
        &mut self,
        worker: usize,
        data: &PartitionData,
        connection: Connection,
        (sent, leader): (MonoTime, Leader),
        (machines, plan, now): (&[Machine], QueuePlan, Now),
    ) -> Result<Vec<Delivered>, Violation> {
        let records: BTreeMap<i64, Record> =
            records(&data.records.to_bytes().expect("a response is in memory"))
                .into_iter()
                .map(|record| (record.offset.0, record))
                .collect();
        let mut all = Vec::new();
        for (offset, count) in data.acquired_records.iter().flat_map(|range| {
            (range.first_offset..=range.last_offset).map(|offset| (offset, range.delivery_count))
        }) {
            let position = (data.partition_index, offset);
            let Some(record) = records.get(&offset) else {
                return broken("acquired records are sent", format!("{position:?} is missing")).map(|()| all);
            };
            let delivered = Delivered {
                position,
                record: RecordId::of_value(record.value.as_ref()).expect("a job has an id"),
                count,
            };
            if count > plan.delivery_limit {
                broken("delivery limit", format!("{position:?} has delivery count {count}"))?;
            }
            // A redelivery may come from a leader whose clock is behind that of the first.
            let clock = machines[connection.0].clock(now).wall.0;
            if count == 1 && number(record, TIME_HEADER).is_some_and(|due| clock < due) {
                broken("no early delivery", format!("{position:?} came before its time"))?;
            }
            self.check_confirmed(&delivered, sent, leader)?;
            let is_alive = |(to, id): Connection| to == connection.0 && !machines[to].network.readable(id);
            let epoch_now = machines[connection.0].image().and_then(|image| {
                Some(image.topic_by_name(super::TOPIC)?.partition(PartitionIndex(position.0))?.leader_epoch.0)
            });
            let holds = |locks: &Locks| {
                locks.positions.contains(&position)
                    && now.mono < locks.until
                    && Some(locks.leader) == epoch_now
                    && is_alive(locks.connection)
            };
            if let Some((holder, _)) = self.locks.iter().find(|(_, locks)| holds(locks)) {
                broken("one lock per record", format!("workers {holder} and {worker} hold {position:?}"))?;
            }
            self.first_delivered
                .entry(position.0)
                .and_modify(|first| *first = offset.min(*first))
                .or_insert(offset);
            all.push(delivered);
        }
        self.locks.insert(
            worker,
            Locks {
                positions: all.iter().map(|delivered| delivered.position).collect(),
                connection,
                leader,
                // The broker's clock may run 500 ppm fast.
                until: sent.plus_ms(LOCK_MS - 1),
            },
        );
        Ok(all)
    }

    fn check_confirmed(
        &self,
        Delivered { position, count, .. }: &Delivered,
        sent: MonoTime,
        leader: Leader,
    ) -> Result<(), Violation> {
        for earlier in self
            .confirmed
            .get(position)
            .into_iter()
            .flatten()
            .filter(|earlier| earlier.at < sent && earlier.leader <= leader)
        {
            if earlier.kind != RELEASE {
                broken(
                    "no redelivery",
                    format!(
                        "{position:?} was delivered after acknowledgement {} was confirmed",
                        earlier.kind
                    ),
                )?;
            } else if *count <= earlier.count {
                broken(
                    "delivery counts grow",
                    format!("{position:?} has count {count} after a confirmed release at {}", earlier.count),
                )?;
            }
        }
        Ok(())
    }

    /// A record that is neither accepted nor dead-lettered yet.
    pub(super) fn unsettled(&mut self, machines: &[Machine], plan: QueuePlan) -> Option<String> {
        if let Some((letters, end)) = dead_letters(machines, self.dead_letters_read) {
            self.dead_letters_read = end;
            letters.iter().for_each(|letter| _ = self.open.remove(&source(letter)));
        }
        if plan.starts_at_latest {
            self.open.retain(|(partition, offset)| {
                self.first_delivered.get(partition).is_some_and(|first| first <= offset)
            });
        }
        self.open.first().map(|position| format!("{position:?} is neither accepted nor dead-lettered"))
    }

    pub(super) fn check_dead_letters(&self, machines: &[Machine], plan: QueuePlan) -> Result<(), Violation> {
        let Some((letters, _)) = dead_letters(machines, 0) else {
            return broken("dead letters", "the topic cannot be read".to_owned());
        };
        for letter in letters {
            let position = source(&letter);
            if !self.rejected.contains(&position)
                && number(&letter, "__dlq.errors.delivery.count") < Some(plan.delivery_limit.into())
            {
                broken("dead letters", format!("{position:?} was neither rejected nor exhausted"))?;
            }
            if self
                .produced
                .get(&position)
                .is_some_and(|record| letter.value.as_deref() != Some(&record.value()[..]))
            {
                broken("dead letters", format!("the copy of {position:?} differs from the original"))?;
            }
        }
        Ok(())
    }
}
