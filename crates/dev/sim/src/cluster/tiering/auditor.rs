//! A client that enables tiering, and then reads committed records again and again, from any offset and any
//! replica. It also searches by timestamp, and deletes records that it has read.
//!
//! Every read of an offset must return the bytes of the first one, and agree with it on whether the record is
//! aborted.

use base::error_code::ErrorCode;
use base::ids::{Offset, PartitionIndex};
use bytes::Bytes;
use metadata::image::ResourceType;
use protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use protocol::messages::fetch_response::PartitionData;
use protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use protocol::request::{Request, Response};
use wire::batch::Batch;

use crate::builders;
use crate::check::Violation;
use crate::cluster::ledger::Ledger;
use crate::cluster::link::{Link, Stage, leader};
use crate::cluster::machine::Machine;
use crate::cluster::reader::{committed_batches, fetch};
use crate::cluster::transactor::{PARTITIONS, TOPIC};
use crate::content;
use crate::random::Random;

pub(super) struct Auditor {
    pub(super) link: Link,
    /// The topic's configs, until they are set.
    configs: Option<Vec<(&'static str, i64)>>,
    deletes: bool,
    partitions: Vec<Partition>,
    asked: Asked,
    /// At the end: each replica's partition and machine, and the next offset to read there.
    last_pass: Option<Vec<(i32, usize, i64)>>,
    /// Records that a replica served although it had deleted them locally.
    pub(super) remote_records: u64,
    pub(super) last_pass_records: u64,
}

#[derive(Clone, Default)]
struct Partition {
    /// Each batch, which has one record, and whether a consumer sees it.
    batches: Vec<(Bytes, bool)>,
    /// The highest offset that DeleteRecords was sent with.
    deleted_to: i64,
}

#[derive(Clone, Copy)]
enum Asked {
    Other,
    Fetch { partition: i32, offset: i64, local_start: i64 },
    Search { partition: i32, timestamp: i64 },
}

fn broken(check: &'static str, what: String) -> Result<(), Violation> {
    Err(Violation { check, what })
}

fn timestamp_of(bytes: &Bytes) -> i64 {
    Batch::parse(bytes).expect("it was parsed before").max_timestamp()
}

impl Auditor {
    pub(super) fn new(random: &mut Random) -> Self {
        let local = *random.pick(&[
            ("local.retention.bytes", 0),
            ("local.retention.ms", 1),
            ("local.retention.ms", 500),
        ]);
        let configs = vec![
            local,
            ("internal.segment.bytes", *random.pick(&[350, 700, 2_000])),
            ("file.delete.delay.ms", 100),
        ];
        let partitions = vec![Partition::default(); PARTITIONS as usize];
        Self {
            link: Link::default(),
            configs: Some(configs),
            deletes: random.chance(1, 2),
            partitions,
            asked: Asked::Other,
            last_pass: None,
            remote_records: 0,
            last_pass_records: 0,
        }
    }

    pub(super) fn deleted_to(&self, partition: i32) -> i64 {
        self.partitions[partition as usize].deleted_to
    }

    pub(super) fn wind_down(&mut self) {
        self.deletes = false;
    }

    pub(super) fn is_configured(&self) -> bool {
        self.configs.is_none()
    }

    pub(super) fn is_in_last_pass(&self) -> bool {
        self.last_pass.is_some()
    }

    pub(super) fn begin_last_pass(&mut self, replicas: Vec<(i32, usize)>) {
        self.asked = Asked::Other;
        self.last_pass = Some(
            replicas
                .into_iter()
                .map(|(partition, place)| (partition, place, self.deleted_to(partition)))
                .collect(),
        );
    }

    pub(super) fn waits_for(&self) -> Option<String> {
        let (partition, place, offset) = self.last_pass.as_ref()?.last()?;
        Some(format!("m{place} does not serve offset {offset} of {TOPIC}-{partition}"))
    }

    pub(super) fn step(&mut self, stage: &mut Stage<'_>, ledger: &mut Ledger) -> Result<(), Violation> {
        if self.link.is_in_flight() {
            let response = self.link.receive(stage, false);
            if self.last_pass.is_none() {
                self.link.pause(stage, 100);
            }
            return response.map_or(Ok(()), |response| self.take(response, ledger));
        }
        let (to, version, request) = self.next(stage);
        if let Some(connection) = self.link.connect(stage, to) {
            self.link.send(stage, connection, version, &request);
        }
        Ok(())
    }

    fn next(&mut self, stage: &mut Stage<'_>) -> (Option<usize>, i16, Request) {
        self.asked = Asked::Other;
        if let Some(configs) = &self.configs {
            let configs = configs
                .iter()
                .map(|(name, value)| (*name, value.to_string()))
                .chain([("remote.storage.enable", true.to_string())]);
            let request = Request::IncrementalAlterConfigs(builders::alter_configs(
                ResourceType::Topic,
                TOPIC,
                configs,
            ));
            return (Some(Machine::any_broker(stage.machines, stage.random)), 1, request);
        }
        if let Some(&(partition, place, offset)) = self.last_pass.as_ref().and_then(|pass| pass.last()) {
            return self.fetch(stage, partition, place, offset);
        }
        let index = stage.random.below(PARTITIONS as u64) as i32;
        let (to, partition) =
            (leader(stage, TOPIC, index).map(|(_, place)| place), &mut self.partitions[index as usize]);
        let end = partition.batches.len() as i64;
        let offset =
            if stage.random.chance(1, 3) { end } else { stage.random.range(partition.deleted_to, end) };
        match (stage.random.below(12), partition.batches.get(offset as usize)) {
            (0, Some(_)) if self.deletes => {
                partition.deleted_to = offset.min(partition.deleted_to + 5);
                let topics = vec![DeleteRecordsTopic {
                    name: TOPIC.to_owned(),
                    partitions: vec![DeleteRecordsPartition {
                        partition_index: index,
                        offset: partition.deleted_to,
                    }],
                }];
                (to, 2, Request::DeleteRecords(DeleteRecordsRequest { topics, timeout_ms: 500 }))
            }
            (1 | 2, Some((bytes, _))) => {
                let timestamp = timestamp_of(bytes);
                self.asked = Asked::Search { partition: index, timestamp };
                let topics = vec![ListOffsetsTopic {
                    name: TOPIC.to_owned(),
                    partitions: vec![ListOffsetsPartition {
                        partition_index: index,
                        current_leader_epoch: -1,
                        timestamp,
                    }],
                }];
                (
                    to,
                    7,
                    Request::ListOffsets(ListOffsetsRequest { replica_id: -1, topics, ..Default::default() }),
                )
            }
            (draw, _) => {
                let place = to
                    .filter(|_| draw < 8)
                    .unwrap_or_else(|| Machine::any_broker(stage.machines, stage.random));
                self.fetch(stage, index, place, offset)
            }
        }
    }

    fn fetch(
        &mut self,
        stage: &Stage<'_>,
        partition: i32,
        place: usize,
        offset: i64,
    ) -> (Option<usize>, i16, Request) {
        let replica =
            stage.machines[place].node().and_then(|node| node.hosted(TOPIC, PartitionIndex(partition)));
        let local_start =
            replica.map_or(Offset::ZERO, |handle| handle.shared.reader().ends().local_log_start).0;
        self.asked = Asked::Fetch { partition, offset, local_start };
        (Some(place), 12, Request::Fetch(fetch(partition, offset)))
    }

    fn take(&mut self, response: Response, ledger: &mut Ledger) -> Result<(), Violation> {
        match (response, self.asked) {
            (Response::IncrementalAlterConfigs(response), _)
                if response.responses[0].error_code == ErrorCode::NONE =>
            {
                self.configs = None
            }
            (Response::ListOffsets(response), Asked::Search { partition, timestamp }) => {
                let (Partition { batches, deleted_to }, found) =
                    (&self.partitions[partition as usize], response.topics[0].partitions[0].offset);
                let is_match = |offset: i64| {
                    batches.get(offset as usize).map(|(bytes, _)| timestamp_of(bytes) >= timestamp)
                };
                if found >= 0
                    && (is_match(found) == Some(false)
                        || (*deleted_to..found).any(|offset| is_match(offset) == Some(true)))
                {
                    return broken(
                        "searches find the first record",
                        format!("{found} is not the first of {TOPIC}-{partition} from {timestamp} on"),
                    );
                }
            }
            (Response::Fetch(response), Asked::Fetch { partition, offset, local_start }) => {
                let Some(data) = response
                    .responses
                    .iter()
                    .flat_map(|topic| &topic.partitions)
                    .find(|data| data.error_code == ErrorCode::NONE)
                else {
                    return Ok(());
                };
                let next = self.compare(partition, offset, data, ledger)?;
                self.remote_records += (next.min(local_start) - offset).max(0) as u64;
                if let Some(pass) = &mut self.last_pass {
                    self.last_pass_records += (next - offset) as u64;
                    pass.last_mut().into_iter().for_each(|(.., offset)| *offset = next);
                    pass.pop_if(|_| next == data.high_watermark);
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the offset after the batches.
    fn compare(
        &mut self,
        partition: i32,
        mut next: i64,
        data: &PartitionData,
        ledger: &mut Ledger,
    ) -> Result<i64, Violation> {
        let wrong = |what: String| Violation {
            check: "the same bytes",
            what: format!("{TOPIC}-{partition}: {what}"),
        };
        let known = &mut self.partitions[partition as usize].batches;
        for (bytes, is_visible) in committed_batches(data).map_err(wrong)? {
            let (records, base) = (
                content::read(&bytes, false).map_err(wrong)?,
                Batch::parse(&bytes).map_err(|error| wrong(error.to_string()))?.base_offset().0,
            );
            match known.get(next as usize) {
                _ if base != next => return Err(wrong(format!("offset {base} comes in place of {next}"))),
                Some((first, _)) if *first != bytes => {
                    return Err(wrong(format!("the batch at offset {next} has changed")));
                }
                Some((_, was_visible)) if *was_visible != is_visible => {
                    broken(
                        "no aborted read",
                        format!(
                            "{TOPIC}-{partition}: offset {next} was visible: {was_visible}; now: {is_visible}"
                        ),
                    )?;
                }
                Some(_) => {}
                None => {
                    records.iter().filter(|_| is_visible).try_for_each(|seen| ledger.read(seen.record))?;
                    known.push((bytes, is_visible));
                }
            }
            next += 1;
        }
        Ok(next)
    }
}
