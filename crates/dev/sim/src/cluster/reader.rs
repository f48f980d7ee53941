//! A `read_committed` consumer that reads the transactional topic from its first offset to its end.

use std::collections::{BTreeMap, BTreeSet};

use base::error_code::ErrorCode;
use base::time::{MonoTime, Now};
use bytes::Bytes;
use protocol::api::ApiKey;
use protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use protocol::messages::fetch_response::{FetchResponse, PartitionData};
use protocol::messages::metadata_response::MetadataResponse;
use wire::batch::Batch;
use wire::compress::Decompressors;
use wire::control::ControlRecordType;
use wire::reader::Reader;
use wire::record::Records;

use super::client::{frame, read};
use super::ledger::Ledger;
use super::machine::Machine;
use super::transactor::{METADATA, PARTITIONS, TOPIC, everything};
use crate::check::Violation;
use crate::content;
use crate::network::ConnectionId;
use crate::random::Random;

const FETCH: (ApiKey, i16) = (ApiKey::FETCH, 12);
const READ_COMMITTED: i8 = 1;
const PATIENCE_MS: i64 = 40_000;

/// A simulated `read_committed` consumer.
pub(super) struct CommittedReader {
    random: Random,
    leaders: BTreeMap<i32, usize>,
    positions: BTreeMap<i32, i64>,
    /// The partitions that were read to the high watermark with no transaction open, after the producers
    /// finished.
    finished: BTreeSet<i32>,
    /// Whether the producers have finished.
    ends: bool,
    asked: Option<(usize, ConnectionId, Option<i32>, MonoTime)>,
    not_before: MonoTime,
}

impl CommittedReader {
    pub(super) fn new(random: Random) -> Self {
        let (leaders, positions, finished) = Default::default();
        Self { random, leaders, positions, finished, ends: false, asked: None, not_before: MonoTime(0) }
    }

    /// Reports that the producers have finished, so that the consumer stops at the end of each partition.
    pub(super) fn wind_down(&mut self) {
        self.ends = true;
    }

    /// Continues at its positions after it has wound down.
    pub(super) fn resume(&mut self) {
        self.ends = false;
        self.finished.clear();
    }

    fn is_done(&self) -> bool {
        self.finished.len() == PARTITIONS as usize
    }

    pub(super) fn waits_for(&self) -> Option<String> {
        (!self.is_done()).then(|| format!("a reader of committed records is at {:?}", self.positions))
    }

    pub(super) fn is_ready(&self, machines: &[Machine], now: Now) -> bool {
        match &self.asked {
            Some((to, connection, _, until)) => {
                machines[*to].network.readable(*connection) || *until <= now.mono
            }
            None => self.not_before <= now.mono && !self.is_done(),
        }
    }

    pub(super) fn next_timeout(&self) -> Option<MonoTime> {
        match &self.asked {
            Some((.., until)) => Some(*until),
            None => (!self.is_done()).then_some(self.not_before),
        }
    }

    pub(super) fn step(
        &mut self,
        machines: &mut [Machine],
        ledger: &mut Ledger,
        now: Now,
    ) -> Result<(), Violation> {
        let Some((to, connection, partition, _)) = self.asked.take() else {
            self.ask(machines, now);
            return Ok(());
        };
        let network = &mut machines[to].network;
        let answer = network.receive(connection);
        network.close_by_client(connection);
        self.not_before = now.mono.plus_ms(self.random.range(0, 50));
        let Some(mut body) = answer.map(Reader::new) else {
            self.leaders.clear();
            return Ok(());
        };
        let Some(partition) = partition else {
            let response: MetadataResponse = read(&mut body, METADATA);
            let topic = response.topics.iter().find(|topic| topic.name.as_deref() == Some(TOPIC));
            let led = topic.into_iter().flat_map(|topic| &topic.partitions);
            let led = led.filter(|partition| partition.leader_id > 0);
            self.leaders =
                led.map(|partition| (partition.partition_index, partition.leader_id as usize)).collect();
            return Ok(());
        };
        let response: FetchResponse = read(&mut body, FETCH);
        match response.responses.into_iter().flat_map(|topic| topic.partitions).next() {
            Some(data) if data.error_code == ErrorCode::NONE => self.take(partition, &data, ledger),
            _ => {
                self.leaders.clear();
                Ok(())
            }
        }
    }

    fn take(&mut self, partition: i32, data: &PartitionData, ledger: &mut Ledger) -> Result<(), Violation> {
        let wrong = |what: String| Violation { check: "logs are intact", what };
        let position = self.positions.entry(partition).or_default();
        for (bytes, is_visible) in committed_batches(data).map_err(wrong)? {
            let end = content::end(&bytes).map_or(0, |end| end.0);
            if is_visible && end > *position {
                content::read(&bytes, false)
                    .map_err(wrong)?
                    .iter()
                    .try_for_each(|seen| ledger.read(seen.record))?;
            }
            *position = (*position).max(end);
        }
        let at_end = *position == data.high_watermark && data.last_stable_offset == data.high_watermark;
        if self.ends && at_end {
            self.finished.insert(partition);
        }
        Ok(())
    }

    fn ask(&mut self, machines: &mut [Machine], now: Now) {
        let open: Vec<(i32, usize)> = self
            .leaders
            .iter()
            .filter(|(partition, _)| !self.finished.contains(partition))
            .map(|(partition, leader)| (*partition, *leader))
            .collect();
        let is_known = self.leaders.len() == PARTITIONS as usize && !open.is_empty();
        let (to, frame, partition) = if is_known {
            let (partition, leader) = *self.random.pick(&open);
            let position = self.positions.get(&partition).copied().unwrap_or_default();
            (leader, frame(FETCH, &fetch(partition, position)), Some(partition))
        } else {
            let any = Machine::any_broker(machines, &mut self.random);
            (any, frame(METADATA, &everything()), None)
        };
        let Some(connection) = machines[to].network.connect() else {
            self.leaders.clear();
            self.not_before = now.mono.plus_ms(self.random.range(1, 200));
            return;
        };
        machines[to].network.send(connection, frame);
        self.asked = Some((to, connection, partition, now.mono.plus_ms(PATIENCE_MS)));
    }
}

/// Returns each batch of a response, and whether a consumer returns its records. It skips markers and aborted
/// transactions.
pub(super) fn committed_batches(data: &PartitionData) -> Result<Vec<(Bytes, bool)>, String> {
    let mut rest = data.records.clone().unwrap_or_default().to_bytes().map_err(|error| error.to_string())?;
    let mut aborted: Vec<(i64, i64)> = data
        .aborted_transactions
        .iter()
        .flatten()
        .map(|aborted| (aborted.first_offset, aborted.producer_id))
        .collect();
    aborted.sort_unstable_by(|a, b| b.cmp(a));
    let (mut left_out, mut batches) = (BTreeSet::new(), Vec::new());
    while let Ok(batch) = Batch::parse(&rest) {
        while let Some((_, producer)) = aborted.pop_if(|(first, _)| *first <= batch.last_offset().0) {
            left_out.insert(producer);
        }
        let (size, producer, is_control) =
            (batch.size(), batch.producer_id().0, batch.attributes().is_control());
        if is_control && is_abort(&rest) {
            left_out.remove(&producer);
        }
        batches.push((rest.split_to(size), !is_control && !left_out.contains(&producer)));
    }
    Ok(batches)
}

pub(super) fn fetch(partition: i32, fetch_offset: i64) -> FetchRequest {
    let partition =
        FetchPartition { partition, fetch_offset, partition_max_bytes: 4_000, ..FetchPartition::default() };
    FetchRequest {
        max_wait_ms: 100,
        min_bytes: 1,
        max_bytes: 1 << 20,
        isolation_level: READ_COMMITTED,
        topics: vec![FetchTopic {
            topic: TOPIC.to_owned(),
            partitions: vec![partition],
            ..FetchTopic::default()
        }],
        ..FetchRequest::default()
    }
}

/// Whether a control batch is an abort marker.
fn is_abort(bytes: &Bytes) -> bool {
    let records = Records::new(bytes, &mut Decompressors::new(), 1 << 16);
    let key = records.ok().and_then(|mut records| records.next()?.ok()?.key);
    key.is_some_and(|key| ControlRecordType::of_key(&key) == Ok(Some(ControlRecordType::Abort)))
}
